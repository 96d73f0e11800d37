//! S3 stores other than MinIO, and the proxies that sites put in front of them.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::{Artifact, PORT_BLOCK, Process, free_port, free_ports, http, ready};

/// The timeout of a start or a command, with a wide margin for a busy machine.
const READY: Duration = Duration::from_secs(120);
/// The id of the Ceph cluster, and of its OSD.
const UUID: &str = "6f1c1b0e-5a3d-4c7e-9b52-0d8a4e2f7c31";

/// An S3 endpoint on loopback. A store has the bucket `aquifer`. All functions panic if a program fails.
#[derive(Debug)]
pub struct S3Server {
    processes: Vec<Process>,
    port: u16,
    directory: TempDir,
}

impl S3Server {
    /// The access key that can read and write the bucket. Garage accepts only keys of this form.
    pub const ACCESS_KEY: &str = "GK0123456789abcdef01234567";
    /// The secret key that belongs to [`Self::ACCESS_KEY`].
    pub const SECRET_KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    /// Starts one Garage node that syncs its writes.
    pub async fn garage() -> Self {
        let (mut server, garage, rpc) = (Self::new(), Artifact::Garage.path(), free_port());
        let (port, key, secret) = (server.port, Self::ACCESS_KEY, Self::SECRET_KEY);
        let settings = format!(
            "metadata_dir = 'metadata'
            data_dir = 'data'
            metadata_fsync = true
            data_fsync = true
            replication_factor = 1
            rpc_secret = '{secret}'
            rpc_bind_addr = '127.0.0.1:{rpc}'
            rpc_public_addr = '127.0.0.1:{rpc}'
            [s3_api]
            s3_region = 'us-east-1'
            api_bind_addr = '127.0.0.1:{port}'"
        );
        server.write("garage.toml", &settings);
        server.serve(&garage, "-c garage.toml server", port).await;
        let run = |arguments: &str| server.run(&garage, &format!("-c garage.toml {arguments}"));
        run(&format!("layout assign -z zone -c 10G {}", &run("node id -q")[..16]));
        run("layout apply --version 1");
        run("bucket create aquifer");
        run(&format!("key import --yes -n aquifer {key} {secret}"));
        run("bucket allow --read --write aquifer --key aquifer");
        server
    }

    /// Starts all roles of SeaweedFS in one process. No setting makes it sync the writes of S3 clients.
    pub async fn seaweedfs() -> Self {
        let (mut server, weed) = (Self::new(), Artifact::Seaweedfs.path());
        let [master, volume, filer] = free_ports();
        let mut arguments = "-logtostderr server -dir=. -s3 -ip=127.0.0.1 -ip.bind=127.0.0.1 \
            -master.telemetry=false -master.volumeSizeLimitMB=128 -volume.max=30 -s3.port.iceberg=0 \
            -filer.localSocket=filer.sock -s3.localSocket=s3.sock"
            .to_owned();
        for (role, port) in [("master", master), ("volume", volume), ("filer", filer), ("s3", server.port)] {
            arguments += &format!(" -{role}.port={port} -{role}.port.grpc={}", port + 1);
        }
        server.serve(&weed, &arguments, server.port).await;
        let (key, secret) = (Self::ACCESS_KEY, Self::SECRET_KEY);
        let script = format!(
            "s3.bucket.create -name aquifer\n\
             s3.configure -user aquifer -access_key {key} -secret_key {secret} \
             -buckets aquifer -actions Read,Write,List -apply\n"
        );
        server.run_with_input(
            &weed,
            &format!("-logtostderr shell -master=127.0.0.1:{master}.{}", master + 1),
            &script,
        );
        // The gateway accepts anonymous requests until it has loaded its first user.
        let has_user = async || http::get(server.port, "/aquifer").await.is_ok_and(|it| it.status == 403);
        ready::wait(&mut server.processes[0], READY, has_user).await.expect("the user is loaded");
        server
    }

    /// Starts nginx with the content of its `http` block, in which the address `listen` is replaced.
    pub async fn nginx(settings: &str, listen: &str) -> Self {
        let mut server = Self::new();
        let settings = settings.replace(listen, &server.address());
        let paths =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path {it};"));
        // Worker processes would outlive a master that is killed.
        let main = "daemon off; master_process off; pid nginx.pid; events {}";
        server
            .write("nginx.conf", &format!("{main} http {{ access_log off; {} {settings} }}", paths.concat()));
        server.serve(Artifact::Nginx.path(), "-e stderr -p . -c nginx.conf", server.port).await;
        server
    }

    /// Starts HAProxy with a configuration in which the address `listen` is replaced.
    pub async fn haproxy(settings: &str, listen: &str) -> Self {
        let mut server = Self::new();
        server.write("haproxy.cfg", &settings.replace(listen, &server.address()));
        server.serve(Artifact::Haproxy.path(), "-db -n 400 -f haproxy.cfg", server.port).await;
        server
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn new() -> Self {
        Self {
            processes: Vec::new(),
            port: free_port(),
            directory: tempfile::tempdir().expect("a directory"),
        }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).expect("the file can be written");
    }

    /// The environment keeps the programs from reading the configuration of a real store on this host.
    fn command(&self, program: impl AsRef<Path>) -> Command {
        let (mut command, directory) = (Command::new(program.as_ref()), self.directory.path());
        command.current_dir(directory).env("HOME", directory).env("CEPH_CONF", directory.join("ceph.conf"));
        command
    }

    fn run(&self, program: impl AsRef<Path>, arguments: &str) -> String {
        self.run_with_input(program, arguments, "")
    }

    fn run_with_input(&self, program: impl AsRef<Path>, arguments: &str, input: &str) -> String {
        self.write("input", input);
        let input = fs::File::open(self.directory.path().join("input")).expect("the file exists");
        let mut command = self.command("timeout");
        command.arg(READY.as_secs().to_string()).arg(program.as_ref()).args(arguments.split_whitespace());
        let output = command.stdin(input).output().expect("timeout starts");
        assert!(output.status.success(), "{command:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn spawn(&mut self, program: impl AsRef<Path>, arguments: &str) -> &mut Process {
        let name = program.as_ref().file_name().expect("a file name").to_string_lossy();
        let log = self.directory.path().join(format!("{name}-{}.log", self.processes.len()));
        let process = Process::start(&name, self.command(&program).args(arguments.split_whitespace()), &log);
        self.processes.push(process.expect("the program starts"));
        self.processes.last_mut().expect("a process was added")
    }

    async fn serve(&mut self, program: impl AsRef<Path>, arguments: &str, port: u16) -> &Process {
        let process = self.spawn(program, arguments);
        let responds = async || http::get(port, "/").await.is_ok();
        ready::wait(process, READY, responds).await.unwrap_or_else(|error| panic!("{error}"));
        process
    }
}

/// A Ceph cluster with one monitor and one OSD in memory. All functions panic if a program fails.
#[derive(Debug)]
pub struct Ceph(S3Server);

impl Ceph {
    /// Starts the cluster with one gateway. [`S3Server::ACCESS_KEY`] owns the bucket `aquifer`.
    pub async fn start() -> Self {
        // This reports a missing installation before the first program fails.
        Artifact::Ceph.path();
        let (mut server, [monitor, first]) = (S3Server::new(), free_ports());
        let (monitor, last) = (format!("[v2:127.0.0.1:{monitor}]"), first + PORT_BLOCK - 1);
        let directory = server.directory.path().display();
        let settings = format!(
            "[global]
            fsid = {UUID}
            mon host = {monitor}
            auth cluster required = none
            auth service required = none
            auth client required = none
            ms mon client mode = crc
            ms bind msgr1 = false
            ms bind port min = {first}
            ms bind port max = {last}
            admin socket =
            log file =
            mon cluster log to file = false
            run dir = {directory}
            crash dir = {directory}
            keyring = {directory}/keyring
            mon data = {directory}/mon
            osd data = {directory}/osd
            rgw data = {directory}
            mon data avail crit = 1
            paxos propose interval = 0.1
            osd objectstore = memstore
            memstore device bytes = 2G
            osd pool default size = 1
            osd pool default pg num = 4
            osd pool default pg autoscale mode = off
            osd crush chooseleaf type = 0
            rgw thread pool size = 32
            [osd]
            public addr = 127.0.0.1
            cluster addr = 127.0.0.1\n"
        );
        // Ceph cannot parse an indented section header.
        server.write("ceph.conf", &settings.replace("  ", ""));
        server.write("keyring", "");
        server.run("mkdir", "osd");
        server.run("monmaptool", &format!("--create --addv a {monitor} --fsid {UUID} map"));
        server.run("ceph-mon", "-i a --mkfs --monmap map");
        server.spawn("ceph-mon", "-i a -d");
        server.run("ceph", &format!("osd new {UUID}"));
        server.run("ceph-osd", &format!("-i 0 --mkfs --osd-uuid {UUID}"));
        server.spawn("ceph-osd", "-i 0 -d");
        let mut ceph = Self(server);
        ceph.add_user(S3Server::ACCESS_KEY, S3Server::SECRET_KEY);
        ceph.add_gateway(ceph.0.port).await;
        ceph.request("PUT", "", "");
        // The first write creates the data pool, which can outlast the timeout of a request.
        ceph.request("PUT", "/first", "");
        ceph.request("DELETE", "/first", "");
        ceph
    }

    /// The address of the first gateway.
    pub fn address(&self) -> String {
        self.0.address()
    }

    /// Starts a gateway on this loopback port.
    pub async fn add_gateway(&mut self, port: u16) -> &Process {
        let shared = fs::read_to_string(self.0.directory.path().join("ceph.conf")).expect("the file exists");
        self.0.write(
            "gateway.conf",
            &format!("{shared}[client]\nrgw frontends = beast endpoint=127.0.0.1:{port}\n"),
        );
        self.0.serve(Artifact::Ceph.path(), "-c gateway.conf -d", port).await
    }

    /// Creates a user whose name is also the access key.
    pub fn add_user(&self, name: &str, secret_key: &str) {
        let keys = format!("--access-key {name} --secret {secret_key}");
        self.0.run("radosgw-admin", &format!("user create --uid {name} --display-name {name} {keys}"));
    }

    /// Replaces the bucket's policy.
    pub fn set_policy(&self, policy_json: &str) {
        self.request("PUT", "?policy=", policy_json);
    }

    fn request(&self, method: &str, path: &str, body: &str) {
        let (address, key, secret) = (self.address(), S3Server::ACCESS_KEY, S3Server::SECRET_KEY);
        let arguments = format!(
            "-q -sS --fail-with-body --noproxy * --aws-sigv4 aws:amz:us-east-1:s3 --user {key}:{secret} \
             -H x-amz-content-sha256:UNSIGNED-PAYLOAD -H content-type:text/plain \
             -X {method} --data-binary @- http://{address}/aquifer{path}"
        );
        self.0.run_with_input("curl", &arguments, body);
    }
}
