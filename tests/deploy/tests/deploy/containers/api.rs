//! A Kubernetes API server with etcd, and with a namespace that enforces the restricted Pod Security Standard.

use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use aquifer_services::Process;
use serde_json::{Value, json};

use super::network::GATEWAY;
use super::{Directories, helm_path, output, run, until};

pub(crate) const NAMESPACE: &str = "streaming";
/// Each check starts kubectl, which competes with the server for the CPU.
const READY_INTERVAL: Duration = Duration::from_millis(500);
const TOKEN: &str = "administrator";

pub(crate) struct ApiServer {
    directories: Directories,
    processes: [Process; 2],
}

impl ApiServer {
    /// Starts the processes without waiting for them.
    pub(crate) fn start(directories: &Directories) -> Self {
        let dir = &directories.test;
        run(Command::new("openssl").args(["genrsa", "-out"]).arg(dir.join("accounts.key")));
        fs::write(dir.join("tokens"), format!("{TOKEN},admin,1,system:masters\n")).expect("written");
        let cluster =
            json!({"server": "https://127.0.0.1:6443", "certificate-authority": "tls/apiserver.crt"});
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
        });
        fs::write(dir.join("kubeconfig"), config.to_string()).expect("written");
        let start = |name: &str, arguments: &str| {
            let mut command = Command::new(directories.tools.join("bin").join(name));
            command.args(arguments.split_whitespace()).current_dir(dir);
            Process::start(name, &command, &dir.join(format!("{name}.log"))).expect("it starts")
        };
        let server = format!(
            "--etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address={GATEWAY}
             --cert-dir=tls --token-auth-file=tokens --service-cluster-ip-range=10.96.0.0/16
             --service-account-issuer=https://127.0.0.1:6443 --service-account-key-file=accounts.key
             --service-account-signing-key-file=accounts.key"
        );
        let processes = [start("etcd", "--data-dir=/run/etcd"), start("kube-apiserver", &server)];
        Self { directories: directories.clone(), processes }
    }

    /// Waits until the server is ready, and creates the namespace.
    pub(crate) fn prepare(&mut self) {
        until("the API server", || {
            for process in &mut self.processes {
                assert!(process.ended().is_none(), "{}", process.ended_error());
            }
            sleep(READY_INTERVAL);
            output(&mut self.kubectl("get --raw /readyz")).status.success()
        });
        run(&mut self.kubectl(&format!("create namespace {NAMESPACE}")));
        let labels = ["enforce", "warn"].map(|mode| format!("pod-security.kubernetes.io/{mode}=restricted"));
        run(self.kubectl("label namespace").arg(NAMESPACE).args(labels));
    }

    pub(crate) fn kubectl(&self, arguments: &str) -> Command {
        tool(&self.directories, "kubectl", arguments)
    }

    pub(crate) fn get(&self, object: &str) -> Value {
        serde_json::from_str(&run(self.kubectl("get --output=json").arg(object))).expect("it is JSON")
    }
}

fn tool(directories: &Directories, name: &str, arguments: &str) -> Command {
    let mut command = Command::new(directories.tools.join("bin").join(name));
    command.env_clear().env("HOME", &directories.test).env("KUBECONFIG", directories.test.join("kubeconfig"));
    command.current_dir(&directories.test).args(arguments.split_whitespace());
    command
}

/// `helm ARGUMENTS CHART --values EXAMPLE`.
pub(crate) fn helm(directories: &Directories, arguments: &str, example: &str) -> Command {
    let mut command = tool(directories, "helm", arguments);
    command
        .arg(helm_path("aquifer"))
        .arg("--values")
        .arg(helm_path(&format!("examples/{example}.values.yaml")));
    command
}
