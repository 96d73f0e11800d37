//! Builds and unpacks the image, and runs containers from it with crun.

use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::thread;

use aquifer_harness::aquifer;
use aquifer_services::{Process, evidence};
use serde_json::{Value, json};

use super::network::Namespace;
use super::{DEPLOY, Directories, run, until};

pub(crate) struct Image {
    pub(crate) archive: PathBuf,
    bundle: PathBuf,
}

impl Image {
    pub(crate) fn build(directories: &Directories) -> Self {
        let (archive, bundle) = (directories.test.join("image.tar"), directories.test.join("bundle"));
        let mut build = Command::new(Path::new(DEPLOY).join("container/build"));
        build.arg("--binary").arg(aquifer()).arg("--packages").arg(directories.tools.join("packages"));
        run(build.arg("--output").arg(&archive));
        let layout = format!("{}:image", directories.test.join("layout").display());
        let source = format!("oci-archive:{}", archive.display());
        run(Command::new("skopeo").args(["--insecure-policy", "copy", &source, &format!("oci:{layout}")]));
        run(Command::new("umoci").args(["unpack", "--image", &layout]).arg(&bundle));
        Self { archive, bundle }
    }

    /// The image's own runtime configuration, with a read-only root, no capabilities and no io_uring.
    pub(crate) fn spec(&self, network: &Namespace) -> Spec {
        let text = fs::read_to_string(self.bundle.join("config.json")).expect("umoci wrote it");
        let mut spec: Value = serde_json::from_str(&text).expect("it is JSON");
        spec["root"] = json!({"path": self.bundle.join("rootfs"), "readonly": true});
        spec["process"]["terminal"] = json!(false);
        spec["process"]["capabilities"] = json!({});
        spec["process"]["noNewPrivileges"] = json!(true);
        spec["linux"] = json!({
            "namespaces": [
                {"type": "pid"}, {"type": "ipc"}, {"type": "uts"}, {"type": "mount"},
                {"type": "network", "path": network.path()},
            ],
            // The default seccomp profiles of Docker and containerd block these calls.
            "seccomp": {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
                {"names": ["io_uring_setup", "io_uring_enter", "io_uring_register"], "action": "SCMP_ACT_ERRNO"},
            ]},
        });
        let mounts = spec["mounts"].as_array_mut().expect("a list");
        mounts.retain(|mount| ["/proc", "/dev", "/sys"].iter().any(|kept| mount["destination"] == *kept));
        Spec(spec)
    }
}

/// The `config.json` of a container.
#[derive(Clone)]
pub(crate) struct Spec(pub(crate) Value);

impl Spec {
    pub(crate) fn mount(&mut self, source: &Path, destination: &str, read_only: bool) {
        let options = ["bind", if read_only { "ro" } else { "rw" }];
        let mount = json!({"type": "bind", "source": source, "destination": destination, "options": options});
        self.0["mounts"].as_array_mut().expect("a list").push(mount);
    }

    pub(crate) fn set_env(&mut self, name: &str, value: &str) {
        self.0["process"]["env"].as_array_mut().expect("a list").push(json!(format!("{name}={value}")));
    }

    /// Replaces the image's command, and keeps its entry point.
    pub(crate) fn set_arguments(&mut self, arguments: &[&str]) {
        let all = self.0["process"]["args"].as_array_mut().expect("a list");
        all.truncate(1);
        all.extend(arguments.iter().map(|argument| json!(argument)));
    }

    /// Starts a container whose id is the name of `directory`.
    pub(crate) fn start(self, directory: &Path) -> Container {
        fs::create_dir_all(directory).expect("a directory");
        fs::write(directory.join("config.json"), self.0.to_string()).expect("written");
        let id = directory.file_name().expect("a name").to_string_lossy().into_owned();
        let mut command = crun();
        command.args(["run", "--no-new-keyring", "--bundle"]).arg(directory).arg(&id);
        evidence::copy(&directory.join("config.json"));
        evidence::redirect(&directory.join("log"));
        // A runtime gives the standard streams to the container's user, who can then open them through /proc.
        fs::write(directory.join("log"), "").expect("written");
        let user = self.0["process"]["user"]["uid"].as_u64().and_then(|user| u32::try_from(user).ok());
        chown(directory.join("log"), user, None).expect("the test is root");
        let process = Process::start(&id, &command, &directory.join("log")).expect("crun starts");
        Container { id, directory: directory.to_owned(), spec: self, process }
    }
}

fn crun() -> Command {
    let mut command = Command::new("crun");
    command.args(["--root=/run/crun", "--cgroup-manager=disabled"]);
    command
}

/// A container. It ends with the test's namespaces at the latest.
pub(crate) struct Container {
    id: String,
    directory: PathBuf,
    spec: Spec,
    process: Process,
}

impl Container {
    /// A command that runs in the container, with the user and the environment of its main process.
    pub(crate) fn exec(&self, arguments: &[&str]) -> Command {
        let mut process = self.spec.0["process"].clone();
        process["args"] = json!(arguments);
        let file = tempfile::NamedTempFile::new_in(&self.directory).expect("a file");
        let path = file.into_temp_path().keep().expect("kept");
        fs::write(&path, process.to_string()).expect("written");
        let mut command = crun();
        command.args(["exec", "--process"]).arg(path).arg(&self.id);
        command
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.process.log()).expect("the log is readable")
    }

    pub(crate) fn assert_running(&mut self) {
        assert_eq!(self.process.ended(), None, "{} exited", self.id);
    }

    pub(crate) fn wait(&mut self) -> ExitStatus {
        until("the container to exit", || self.process.ended().is_some());
        self.process.ended().expect("it has exited")
    }

    /// Sends SIGTERM, and expects a graceful shutdown.
    pub(crate) fn stop(&mut self) {
        run(crun().args(["kill", &self.id, "TERM"]));
        assert!(self.wait().success(), "{} did not shut down gracefully", self.id);
    }
}

impl Drop for Container {
    #[expect(clippy::print_stderr, reason = "the output of a failed test")]
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("log of {}:\n{}", self.id, fs::read_to_string(self.process.log()).unwrap_or_default());
        }
    }
}
