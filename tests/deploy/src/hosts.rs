use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use aquifer_services::{Artifact, Process};

use crate::playbook::connections;

/// Time limit from the start of a host until it responds over SSH.
const BOOT_LIMIT: Duration = Duration::from_secs(300);
const CLEANUP_LIMIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The subnets of the example inventories. They are in the test's own network namespace, and only the hosts have the second one.
const NETWORK: &str = "192.0.2";
const INTERNAL_NETWORK: &str = "198.51.100";
const BRIDGE: &str = "hosts";
/// Only cgroup v2 is mounted here: each guest's systemd needs its own tree, and with v1 all guests would
/// share one.
const CGROUPS: &str = "/sys/fs/cgroup";
/// Units that would only cost time.
const MASKED: &[&str] = &[
    "systemd-resolved.service",
    "systemd-timesyncd.service",
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "e2scrub_all.timer",
    "fstrim.timer",
    "console-getty.service",
];

/// Hosts on one bridge, with a directory that all of them see as `/srv/store`.
///
/// As at many sites, each host maps its own name to 127.0.1.1, and has a proxy in its environment.
#[derive(Debug)]
pub struct Hosts {
    dir: PathBuf,
    hosts: Vec<Host>,
}

/// One Debian host.
#[derive(Debug)]
pub struct Host {
    number: usize,
    dir: PathBuf,
    key: PathBuf,
    /// The root file system below its overlay.
    system: PathBuf,
    process: Option<Process>,
    /// Copies the host's journal, which has the node's log, into the test's evidence.
    journal: Option<Process>,
}

impl Hosts {
    /// The address at which the hosts reach the test's services. Its name is `s3.example.com`.
    pub const SERVICES: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

    /// Boots `count` hosts whose files lie under `dir`, and waits until they answer by ssh.
    ///
    /// # Panics
    /// If one does not come up; the text has its console.
    pub async fn boot(dir: &Path, count: usize) -> Self {
        Self::boot_from(&Artifact::Hosts.path(), dir, count).await
    }

    /// Like [`Self::boot`], with `system` as the root file system of the hosts.
    ///
    /// # Panics
    /// If a host does not come up.
    pub async fn boot_from(system: &Path, dir: &Path, count: usize) -> Self {
        let key = dir.join("key");
        run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key));
        fs::create_dir(dir.join("store")).expect("a new directory");
        fs::write(dir.join("names"), names(0)).expect("a new file");
        run(Command::new("mount").arg("--bind").arg(dir.join("names")).arg("/etc/hosts"));
        for line in [
            "ip link set lo up".to_owned(),
            // Without an address of its own, the bridge would change it when a host is powered off.
            format!("ip link add {BRIDGE} address 02:00:00:00:00:01 type bridge"),
            format!("ip address add {NETWORK}.1/24 dev {BRIDGE}"),
            format!("ip link set {BRIDGE} up"),
            format!("umount --lazy {CGROUPS}"),
            format!("mount -t cgroup2 aquifer-deploy {CGROUPS}"),
        ] {
            let mut words = line.split(' ');
            run(Command::new(words.next().expect("a command")).args(words));
        }
        let mut hosts = Vec::new();
        for number in 1..=count {
            let mut host = Host {
                number,
                dir: dir.join(format!("h{number}")),
                key: key.clone(),
                system: system.to_owned(),
                process: None,
                journal: None,
            };
            host.start();
            hosts.push(host);
        }
        for host in &mut hosts {
            host.until_up().await;
        }
        Self { dir: dir.to_owned(), hosts }
    }

    /// The host `h{number}`.
    pub fn host(&mut self, number: usize) -> &mut Host {
        &mut self.hosts[number - 1]
    }

    /// The hosts that are powered on.
    pub fn iter(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.process.is_some())
    }

    /// `address:port` of all hosts, for Kafka clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.hosts.iter().map(Host::kafka).collect::<Vec<_>>().join(",")
    }

    /// An inventory of the hosts as an operator would write it.
    ///
    /// # Panics
    /// If it cannot be written.
    #[must_use]
    pub fn inventory(&self, variables: &str) -> PathBuf {
        let mut text = "aquifer:\n  hosts:\n".to_owned();
        for host in &self.hosts {
            let (number, address) = (host.number, host.address());
            text += &format!("    h{number}: {{ ansible_host: {address}, aquifer_node_id: {number} }}\n");
        }
        text += "  vars:\n";
        for line in self.connection().lines().chain(variables.lines()) {
            text += &format!("    {line}\n");
        }
        let path = self.dir.join("inventory.yml");
        fs::write(&path, text).expect("the inventory is written");
        path
    }

    /// The variables with which Ansible connects to the hosts.
    pub(crate) fn connection(&self) -> String {
        format!(
            "ansible_user: root\nansible_become: false\nansible_python_interpreter: /usr/bin/python3\n\
             ansible_ssh_private_key_file: {}\nansible_ssh_common_args: {}\n",
            self.dir.join("key").display(),
            SSH_OPTIONS.join(" ")
        )
    }
}

/// The `/etc/hosts` of the host with the number `own`, or of the test for 0.
fn names(own: usize) -> String {
    let mut text = format!("127.0.0.1 localhost\n{} s3.example.com\n", Hosts::SERVICES);
    text += &format!("127.0.0.1 {}", fs::read_to_string("/proc/sys/kernel/hostname").expect("a host name"));
    for number in 1..=9 {
        let address = if number == own { "127.0.1.1".to_owned() } else { format!("{NETWORK}.1{number}") };
        text += &format!("{address} broker-{number}.example.com\n");
    }
    text
}

const SSH_OPTIONS: &[&str] = &[
    "-oStrictHostKeyChecking=no",
    "-oUserKnownHostsFile=/dev/null",
    "-oLogLevel=ERROR",
    "-oConnectTimeout=30",
];

impl Host {
    /// Its address.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{NETWORK}.1{}", self.number)
    }

    /// Where Kafka clients connect.
    #[must_use]
    pub fn kafka(&self) -> String {
        format!("{}:9092", self.address())
    }

    /// Runs a shell command as root on the host and gives what it printed.
    ///
    /// # Panics
    /// If it fails.
    #[must_use]
    pub fn shell(&self, command: &str) -> String {
        let output =
            self.ssh(&format!("unset http_proxy https_proxy; {command}")).output().expect("ssh starts");
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "h{}: {command}: {}: {text}\n{error}", self.number, output.status);
        text
    }

    /// Cuts the host's power.
    ///
    /// # Panics
    /// If its network interface remains.
    pub async fn power_off(&mut self) {
        self.process = None;
        let deadline = tokio::time::Instant::now() + BOOT_LIMIT;
        let link = format!("vb-h{}", self.number);
        // The kernel removes the old host's network asynchronously after its process exits.
        while Command::new("ip").args(["link", "show", &link]).output().expect("ip starts").status.success() {
            assert!(tokio::time::Instant::now() < deadline, "h{}: {link} does not go away", self.number);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Powers the host off, discards its disks, and boots an empty replacement.
    ///
    /// # Panics
    /// If that does not come up.
    pub async fn wipe(&mut self) {
        self.power_off().await;
        run(Command::new("umount").arg("--lazy").arg(self.dir.join("root")));
        fs::remove_dir_all(&self.dir).expect("its disk is removed");
        self.start();
        self.until_up().await;
    }

    fn ssh(&self, command: &str) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.arg("-i").arg(&self.key).args(SSH_OPTIONS).arg(format!("root@{}", self.address())).arg(command);
        ssh
    }

    fn start(&mut self) {
        let root = self.lay_disk();
        let group =
            cgroup(self.dir.parent().expect("the test's directory")).join(format!("h{}", self.number));
        fs::create_dir_all(&group).expect("a cgroup");
        // Use separate cgroup, PID and mount namespaces, so that nspawn sees this cgroup as the root.
        let mut command = Command::new("sh");
        command
            .args([
                "-c",
                r#"echo $$ >"$1/cgroup.procs" && shift && exec unshare --cgroup --mount --pid --fork --kill-child --mount-proc \
                   sh -c 'umount --lazy "$1" && mount -t cgroup2 aquifer-deploy "$1" && shift && exec "$@"' sh "$@""#,
                "sh",
            ])
            .arg(&group)
            .arg(CGROUPS)
            .args(["systemd-nspawn", "--quiet", "--boot", "--register=no", "--keep-unit", "--console=pipe"])
            .args(["--resolv-conf=off", "--timezone=off", "--link-journal=no"])
            .arg(format!("--network-bridge={BRIDGE}"))
            .arg(format!("--machine=h{}", self.number))
            .arg(format!("--directory={}", root.display()))
            .arg(format!("--bind={}:/srv/nvme0", self.dir.join("nvme").display()))
            .arg(format!("--bind={}:/srv/store", self.dir.with_file_name("store").display()));
        let console = self.console();
        self.process = Some(Process::start("systemd-nspawn", &command, &console).expect("nspawn starts"));
    }

    /// An overlay over the Debian root, with this host's own configuration.
    fn lay_disk(&self) -> PathBuf {
        let [root, upper, work] = ["root", "upper", "work"].map(|name| self.dir.join(name));
        for dir in [&root, &upper, &work, &self.dir.join("nvme")] {
            fs::create_dir_all(dir).expect("a directory of the overlay");
        }
        let options = format!(
            "lowerdir={},upperdir={},workdir={}",
            self.system.display(),
            upper.display(),
            work.display()
        );
        run(Command::new("mount").args(["-t", "overlay", "overlay", "-o", &options]).arg(&root));
        let write = |path: &str, text: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().expect("a file is in a directory")).expect("its directory");
            fs::write(&path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        };
        write("etc/hostname", &format!("h{}\n", self.number));
        write("etc/machine-id", "");
        write("etc/hosts", &names(self.number));
        write(
            "etc/environment",
            &format!("http_proxy=http://{0}:9\nhttps_proxy=http://{0}:9\n", Hosts::SERVICES),
        );
        write(
            "etc/systemd/network/10-host0.network",
            &format!(
                "[Match]\nName=host0\n[Network]\nAddress={NETWORK}.1{0}/24\nAddress={INTERNAL_NETWORK}.1{0}/24\n\
                 LinkLocalAddressing=no\nIPv6AcceptRA=no\n",
                self.number
            ),
        );
        write(
            "root/.ssh/authorized_keys",
            &fs::read_to_string(self.key.with_extension("pub")).expect("the public key"),
        );
        let units = root.join("etc/systemd/system");
        for unit in MASKED {
            run(Command::new("ln").args(["-sf", "/dev/null"]).arg(units.join(unit)));
        }
        run(Command::new("ln")
            .args(["-sf", "/lib/systemd/system/systemd-networkd.service"])
            .arg(units.join("multi-user.target.wants/systemd-networkd.service")));
        root
    }

    async fn until_up(&mut self) {
        let deadline = tokio::time::Instant::now() + BOOT_LIMIT;
        while !self.ssh("true").output().expect("ssh starts").status.success() {
            let process = self.process.as_mut().expect("it was started");
            assert!(
                process.ended().is_none(),
                "h{} ended while booting:\n{}",
                self.number,
                self.console_tail()
            );
            assert!(
                tokio::time::Instant::now() < deadline,
                "h{} does not answer:\n{}",
                self.number,
                self.console_tail()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let follow = self.ssh("journalctl --follow --no-tail --output=short-precise");
        self.journal =
            Some(Process::start("journal", &follow, &self.dir.join("journal")).expect("ssh starts"));
    }

    fn console(&self) -> PathBuf {
        self.dir.join("console")
    }

    fn console_tail(&self) -> String {
        let text = fs::read(self.console()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text).into_owned();
        text.lines().rev().take(20).collect::<Vec<_>>().into_iter().rev().collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Hosts {
    /// The kernel ends everything else with the namespaces; a cgroup stays until it is removed.
    fn drop(&mut self) {
        for host in &mut self.hosts {
            host.process = None;
        }
        let _ = fs::remove_dir_all(connections(&self.dir));
        // A cgroup can be removed only after the kernel has reaped its processes.
        let (group, deadline) = (cgroup(&self.dir), tokio::time::Instant::now() + CLEANUP_LIMIT);
        while group.exists() && tokio::time::Instant::now() < deadline {
            let _ = Command::new("find").arg(&group).args(["-depth", "-type", "d", "-delete"]).output();
            #[expect(clippy::disallowed_methods, reason = "a destructor cannot await")]
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// The parent cgroup of a test's hosts. All tests see the same hierarchy, and two hosts in the same cgroup would stop each
/// other's services. The process id cannot tell tests apart, because it is 1 in each test's namespace.
fn cgroup(test_dir: &Path) -> PathBuf {
    let number = fs::metadata(test_dir).expect("the test's directory exists").ino();
    Path::new(CGROUPS).join(format!("aquifer-deploy-{number}"))
}

/// Runs a command of the test's own that must succeed.
fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}: {error}", output.status);
}
