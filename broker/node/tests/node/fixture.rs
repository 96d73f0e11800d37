//! Processes of the `aquifer` binary, which end with their test.

use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use aquifer_services::free_port;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Duration, Instant, sleep};

/// The time limit of every wait. Only a bug reaches it.
pub(crate) const LIMIT: Duration = Duration::from_secs(180);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A stored cluster first tries its former ports on 127.0.0.1, where it must not find its copy from a concurrent run.
const HOST: &str = "127.0.0.2";
const LOG_TAIL_LINES: usize = 60;
/// Limits the memory and the temporary files on a machine that runs all tests concurrently.
static QUICKSTARTS: Semaphore = Semaphore::const_new(3);

/// A command that ignores the user's own options and profiles.
fn isolated(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AQUIFER_")) {
        command.env_remove(name);
    }
    command.env_remove("HOME").env_remove("XDG_CONFIG_HOME").stdin(Stdio::null());
    command
}

/// The binary with the words of `line` as its arguments.
pub(crate) fn aquifer(line: &str) -> Command {
    let mut command = isolated(env!("CARGO_BIN_EXE_aquifer"));
    command.args(line.split_whitespace());
    command
}

/// `aquifer serve`, in a process that first runs a line of shell builtins.
pub(crate) fn serve_after(setup: &str) -> Command {
    let mut command = isolated("/bin/sh");
    command.args(["-c", &format!("{setup} && exec \"$@\""), "sh", env!("CARGO_BIN_EXE_aquifer"), "serve"]);
    command
}

/// The standard output of a command that must succeed.
pub(crate) fn output(command: &mut Command) -> String {
    let output = command.output().expect("the binary runs");
    let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {text}{errors}");
    text.into_owned()
}

/// An address that no concurrent test uses.
pub(crate) fn free_address() -> String {
    format!("{HOST}:{}", free_port())
}

/// Writes the configuration of a single node in `dir`, and returns the argument that selects it.
pub(crate) fn configure(dir: &Path, options: &str) -> String {
    let at = dir.display();
    let paths = format!("metadata.dir={at}/metadata\nwal.dir={at}/wal\nstore.url=file://{at}/store");
    let text = format!("node.id=1\nwal.size=64MiB\n{paths}\n{options}");
    fs::write(dir.join("node.properties"), text).expect("written");
    format!("--config={at}/node.properties")
}

/// Polls until `poll` returns a value.
pub(crate) async fn until<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(value) = poll().await {
            return value;
        }
        assert!(Instant::now() < deadline, "{what}: not within {LIMIT:?}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends an HTTP request without waiting for its response.
pub(crate) fn send(http: &str, line: &str, form: &str) -> io::Result<TcpStream> {
    let mut socket = TcpStream::connect(http)?;
    socket.set_read_timeout(Some(LIMIT))?;
    let head =
        format!("{line} HTTP/1.1\r\nHost: node\r\nConnection: close\r\nContent-Length: {}", form.len());
    socket.write_all(format!("{head}\r\n\r\n{form}").as_bytes())?;
    Ok(socket)
}

/// The status code of the response.
pub(crate) fn status(socket: TcpStream) -> String {
    let response = io::read_to_string(socket).expect("a response");
    response.split(' ').nth(1).unwrap_or_default().to_owned()
}

pub(crate) fn get(http: &str, path: &str) -> Option<String> {
    io::read_to_string(send(http, &format!("GET {path}"), "").ok()?).ok()
}

pub(crate) fn is_ready(http: &str) -> bool {
    get(http, "/readyz").is_some_and(|response| response.starts_with("HTTP/1.1 200"))
}

/// A process that is killed when it is dropped.
pub(crate) struct Process {
    child: Child,
    /// The standard output and the standard error. A failed test prints their end.
    log: NamedTempFile,
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let log = NamedTempFile::new().expect("a file");
        let file = || log.as_file().try_clone().expect("a descriptor");
        Self { child: command.stdout(file()).stderr(file()).spawn().expect("the binary runs"), log }
    }

    /// Waits for a condition, and fails immediately if the process exits.
    async fn until(&mut self, what: &str, holds: impl Fn() -> bool) {
        until(what, async || {
            assert_eq!(self.child.try_wait().expect("a child"), None, "the process has exited");
            holds().then_some(())
        })
        .await;
    }

    pub(crate) async fn until_ready(&mut self, http: &str) {
        self.until("the node is ready", || is_ready(http)).await;
    }

    /// Waits until the process exits with an error, and returns its output.
    pub(crate) async fn until_refused(&mut self) -> String {
        assert_ne!(self.exit_code().await, Some(0));
        fs::read_to_string(self.log.path()).expect("readable")
    }

    pub(crate) async fn exit_code(&mut self) -> Option<i32> {
        until("it exits", async || self.child.try_wait().expect("a child")).await.code()
    }

    pub(crate) fn terminate(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        print_after_failure(self.log.path());
    }
}

#[expect(clippy::print_stderr, reason = "the evidence of a failed test")]
fn print_after_failure(log: &Path) {
    if std::thread::panicking()
        && let Ok(text) = fs::read_to_string(log)
    {
        let lines: Vec<_> = text.lines().collect();
        eprintln!("{}:\n{}", log.display(), lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n"));
    }
}

/// `aquifer quickstart` in a temporary directory. Its nodes have the ids from 1 on, and keep their ports across restarts.
pub(crate) struct Quickstart {
    process: Option<Process>,
    dir: TempDir,
    nodes: u16,
    first_port: u16,
    _permit: SemaphorePermit<'static>,
}

impl Quickstart {
    pub(crate) async fn new(nodes: u16) -> Self {
        let _permit = QUICKSTARTS.acquire().await.expect("the semaphore is never closed");
        Self {
            process: None,
            dir: TempDir::new().expect("a directory"),
            nodes,
            first_port: free_port(),
            _permit,
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn kafka(&self, node: u16) -> String {
        format!("{HOST}:{}", self.first_port + node - 1)
    }

    pub(crate) fn bootstrap(&self) -> String {
        (1..=self.nodes).map(|node| self.kafka(node)).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn command(&self, arguments: &str) -> Command {
        let (nodes, listen) = (self.nodes, self.kafka(1));
        let sizes = "--set wal.size=64MiB --set wal.mirror.size=64MiB";
        let mut command =
            aquifer(&format!("quickstart --nodes {nodes} --listen {listen} {sizes} {arguments}"));
        command
            .arg(format!("--set=link.config.dir={}/links", self.dir().display()))
            .arg("--dir")
            .arg(self.dir());
        if nodes == 1 {
            command.arg(format!("--set=http.listen={HOST}:{}", self.first_port + 1));
        }
        command
    }

    /// Starts the nodes, and waits until all are ready.
    pub(crate) async fn start(&mut self, arguments: &str) {
        let process = self.process.insert(Process::spawn(&mut self.command(arguments)));
        let log = process.log.path().to_owned();
        let has_greeted = || fs::read_to_string(&log).is_ok_and(|text| text.contains("Aquifer is ready"));
        process.until("the nodes are ready", has_greeted).await;
    }

    /// Stops the quickstart process, which stops its nodes.
    pub(crate) async fn stop(&mut self) {
        let process = self.process.as_mut().expect("it was started");
        process.terminate();
        let status = until("it exits", async || process.child.try_wait().expect("a child")).await;
        assert!(status.success(), "{status}");
    }

    /// Starts one node of a cluster as a separate process.
    pub(crate) fn serve(&self, node: u16) -> Process {
        Process::spawn(
            aquifer("serve --config").arg(self.dir().join(format!("node-{node}/server.properties"))),
        )
    }

    /// The entry of a cluster's node in `quickstart.json`.
    fn entry(&self, node: u16) -> Value {
        let text = fs::read(self.dir().join("quickstart.json")).expect("the cluster was started");
        let state: Value = serde_json::from_slice(&text).expect("JSON");
        assert_eq!(state["nodes"].as_array().map(Vec::len), Some(self.nodes.into()));
        state["nodes"][usize::from(node - 1)].clone()
    }

    pub(crate) fn http(&self, node: u16) -> String {
        self.entry(node)["http"].as_str().expect("an address").to_owned()
    }

    /// Sends SIGKILL to a node that the quickstart process has started.
    pub(crate) fn kill(&self, node: u16) {
        let pid = self.entry(node)["pid"].as_i64().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        kill_process(pid.expect("a process id"), Signal::KILL).expect("the node is running");
    }

    /// Waits until one of `nodes` reports this line of metrics, and returns that node.
    pub(crate) async fn until_metric(&self, nodes: &[u16], line: &str) -> u16 {
        let reports = |node: &u16| {
            get(&self.http(*node), "/metrics").is_some_and(|page| page.lines().any(|it| it == line))
        };
        until(line, async || nodes.iter().copied().find(reports)).await
    }
}

impl Drop for Quickstart {
    fn drop(&mut self) {
        print_after_failure(&self.dir().join("log"));
        (1..=self.nodes).for_each(|node| print_after_failure(&self.dir().join(format!("node-{node}/log"))));
        // The nodes must exit before their files are removed. The quickstart process kills a node that does not stop.
        if self.nodes > 1
            && let Some(process) = &mut self.process
        {
            process.terminate();
            let _ = process.child.wait();
        }
    }
}
