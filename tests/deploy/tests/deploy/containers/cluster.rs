//! Clusters that run the image with the configuration, commands and probes of an installed release.

use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use aquifer_harness::aquifer;
use aquifer_services::Minio;
use serde_json::json;

use super::api::{ApiServer, NAMESPACE, helm};
use super::image::Image;
use super::network::{GATEWAY, address};
use super::pods::{Kubelet, Objects, Pod};
use super::{Directories, assert_fails_with, isolated, output, run, until};

const SET: &str = "aquifer";
const PASSWORD: &str = "a+long/password=";
const RECORDS_PER_ROUND: usize = 60;
/// Longer than a broker's session, and than one round of the preStop hook.
const SETTLING_TIME: Duration = Duration::from_secs(3);

struct Site {
    directories: Directories,
    api: ApiServer,
    kubelet: Kubelet,
    pods: Vec<Pod>,
    produced: Vec<String>,
}

#[tokio::test]
#[ignore = "needs root, MinIO and the container tools"]
async fn the_chart_forms_a_cluster_that_restarts_and_scales() {
    let Some(directories) = isolated() else {
        return;
    };
    let mut api = ApiServer::start(&directories);
    let kubelet = Kubelet::new(Image::build(&directories), &directories.test);
    let mut store = Minio::start_at(GATEWAY).await.expect("MinIO starts");
    store.create_bucket("aquifer");
    api.prepare();
    let mut site = Site { directories, api, kubelet, pods: Vec::new(), produced: Vec::new() };
    site.install(&store.endpoint());
    site.start_before_the_names_resolve();
    site.produce_and_verify();

    store.kill();
    site.produce_and_verify();
    for pod in &site.pods {
        assert_eq!((pod.probe("livenessProbe"), pod.probe("readinessProbe")), (Some(200), Some(200)));
    }
    store.restart().await.expect("MinIO starts again");

    site.restart_with_another_address();
    site.produce_and_verify();
    site.scale_out_and_in();
    site.produce_and_verify();
    site.check_upgrades();
    site.check_upgrades_while_a_pod_is_down();
    site.run_a_single_pod_with_existing_certificates();

    // Without a quorum, as during an uninstallation, the hook must not wait for its time limit.
    site.pods.truncate(1);
    run(&mut site.pods[0].pre_stop());
    assert!(!site.pods[0].node.log().contains("safeToStopSeconds"));
}

impl Site {
    fn upgrade(&self, changes: &str) -> Command {
        let mut command = helm(&self.directories, "upgrade --install aquifer", "secured");
        command.args(["--values=site.json", "--set", changes]);
        command
    }

    fn aquifer(&self, arguments: &str) -> Command {
        let mut command = Command::new(aquifer());
        command.current_dir(&self.directories.test).args(arguments.split(' '));
        command
    }

    /// A client outside Kubernetes: it cannot resolve the names of the pods.
    fn client(&self, arguments: &str) -> Command {
        self.aquifer(&format!("{arguments} -b {}:31090 --command-config admin.properties", address(100)))
    }

    /// Writes `tls.key` and `tls.crt` from a keystore of `aquifer certs`.
    fn split_keystore(&self, name: &str) {
        let dir = &self.directories.test;
        let keystore =
            fs::read_to_string(dir.join(format!("certs/{name}/keystore.pem"))).expect("it was created");
        let (key, certificate) =
            keystore.split_at(keystore.find("-----BEGIN CERTIFICATE").expect("it has one"));
        fs::write(dir.join("tls.key"), key.trim_end()).expect("written");
        fs::write(dir.join("tls.crt"), certificate).expect("written");
    }

    fn install(&self, endpoint: &str) {
        let write =
            |name: &str, text: &str| fs::write(self.directories.test.join(name), text).expect("written");
        let hosts = [100, 101, 102, 103].map(|number| address(number).to_string()).join(",");
        run(&mut self
            .aquifer(&format!("certs --host {hosts},*.{SET}-headless.{NAMESPACE}.svc.cluster.local")));
        self.split_keystore(&format!("host-{}", address(100)));
        let key = Minio::ACCESS_KEY;
        for contents in [
            "aquifer-tls --from-file=tls.key --from-file=tls.crt --from-file=ca.crt=certs/ca.pem".to_owned(),
            format!("aquifer-users --from-literal=admin={PASSWORD} --from-literal=alice={PASSWORD}"),
            format!("aquifer-store --from-literal=access-key={key} --from-literal=secret-key={key}"),
        ] {
            run(&mut self.api.kubectl(&format!("create secret generic {contents}")));
        }
        let client = format!(
            "security.protocol=SASL_SSL\nssl.ca.location=certs/ca.pem\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.username=admin\nsasl.password={PASSWORD}\n"
        );
        write("admin.properties", &client);
        let values = json!({
            "store": {"s3": {"endpoint": endpoint}},
            "racks": {"byNode": {"worker-0": "a", "worker-1": "b", "worker-2": "c", "worker-3": "a"}},
            "config": {"wal.size": "512MiB", "wal.mirror.size": "128MiB", "log.retention.ms": 86_400_000},
        });
        write("site.json", &values.to_string());
        let notes = run(&mut self.upgrade("replicas=3"));
        assert!(notes.contains("bootstrap.servers=aquifer.streaming.svc.cluster.local:9092"), "{notes}");
    }

    fn start_before_the_names_resolve(&mut self) {
        let objects = Objects::read(&self.api);
        assert_eq!(objects.find("StatefulSet", SET)["spec"]["podManagementPolicy"], "Parallel");
        self.pods = (0..3).map(|ordinal| self.kubelet.start(&objects, SET, ordinal)).collect();
        self.pods.iter_mut().for_each(|pod| pod.wait_for("startupProbe"));
        sleep(SETTLING_TIME);
        for pod in &self.pods {
            assert_eq!((pod.probe("livenessProbe"), pod.probe("readinessProbe")), (Some(200), Some(503)));
        }
        self.kubelet.publish_names(&self.pods);
        self.pods.iter_mut().for_each(|pod| pod.wait_for("readinessProbe"));
        let node = &self.pods[1].node;
        until("a healthy cluster", || {
            output(&mut node.exec(&["aquifer", "cluster", "status"])).status.success()
        });
        assert!(run(&mut node.exec(&["aquifer", "user", "list"])).contains("alice"));
        let options = run(&mut node.exec(&["cat", "/etc/aquifer/aquifer.properties"]));
        assert!(options.contains("\nbroker.rack=b\n") && options.contains("=86400000\n"), "{options}");
        assert_fails_with(&mut node.exec(&["ls", "/etc/aquifer-secrets/internal/tls.key"]), "No such file");
        run(&mut self.client("topic create orders --partitions 6"));
    }

    fn produce_and_verify(&mut self) {
        let first = self.produced.len();
        self.produced.extend((first..first + RECORDS_PER_ROUND).map(|number| format!("{number:04}")));
        let lines: Vec<_> =
            self.produced[first..].iter().map(|record| format!("{record}:{record}\n")).collect();
        fs::write(self.directories.test.join("records"), lines.concat()).expect("written");
        run(&mut self.client("produce orders records --key-separator :"));
        let consumed = run(&mut self.client("consume orders --from-beginning --until-end"));
        let mut consumed: Vec<_> = consumed.lines().collect();
        consumed.sort_unstable();
        assert_eq!(consumed, self.produced);
    }

    /// While pod 1 is down, the hook of pod 2 must delay a second shutdown. DNS learns the new address late.
    fn restart_with_another_address(&mut self) {
        let mut old = self.pods.remove(1);
        run(&mut old.pre_stop());
        old.node.stop();
        assert!(old.node.log().contains("uploaded all records"));
        drop(old);
        self.produce_and_verify();
        let other = &self.pods[1];
        until("the cluster to miss node 1", || {
            output(&mut other.node.exec(&["aquifer", "node", "safe-to-stop", "2"])).status.code() == Some(3)
        });
        let mut hook = other.pre_stop().spawn().expect("the hook starts");
        until("the hook to log its reason", || other.node.log().contains("pre-stop: waiting"));
        sleep(SETTLING_TIME);
        assert_eq!(hook.try_wait().expect("a child"), None, "the hook did not wait for node 1");
        self.pods.insert(1, self.kubelet.start(&Objects::read(&self.api), SET, 1));
        self.pods[1].wait_for("startupProbe");
        sleep(SETTLING_TIME);
        self.kubelet.publish_names(&self.pods);
        self.pods[1].wait_for("readinessProbe");
        until("the hook", || hook.try_wait().expect("a child").is_some());
        assert!(hook.wait().expect("a child").success());
    }

    fn scale_out_and_in(&mut self) {
        let before = Objects::read(&self.api);
        run(&mut self.upgrade("replicas=4"));
        let after = Objects::read(&self.api);
        for (kind, name, part) in
            [("StatefulSet", SET, "/spec/template"), ("Secret", "aquifer-internal-ca", "/data")]
        {
            let [before, after] = [&before, &after].map(|objects| objects.find(kind, name).pointer(part));
            assert!(before.is_some() && before == after, "scaling changed {part} of {name}");
        }
        self.pods.push(self.kubelet.start(&after, SET, 3));
        self.kubelet.publish_names(&self.pods);
        self.pods[3].wait_for("readinessProbe");
        run(&mut self.pods[3].node.exec(&[
            "grep",
            "-x",
            "process.roles=broker",
            "/etc/aquifer/aquifer.properties",
        ]));
        until("a healthy cluster", || output(&mut self.client("cluster status")).status.success());
        assert!(run(&mut self.client("cluster status")).contains(&format!("{}:31093", address(103))));

        assert_fails_with(&mut self.upgrade("replicas=3"), "aquifer-0 -- aquifer node decommission 3");
        run(&mut self.pods[0].node.exec(&["aquifer", "node", "decommission", "3"]));
        self.pods.remove(3).node.wait();
        run(&mut self.upgrade("replicas=3,decommissioned={3}"));
        run(&mut self.client("cluster status"));
    }

    fn check_upgrades(&self) {
        assert_fails_with(&mut self.upgrade("controllers=1"), "controllers cannot change");
        let checksum = || {
            let set = self.api.get("statefulset/aquifer");
            set["spec"]["template"]["metadata"]["annotations"]["checksum/config"].clone()
        };
        let before = checksum();
        run(&mut self.upgrade(r"config.num\.partitions=3"));
        assert_ne!(checksum(), before, "a change of the configuration must restart the pods");
    }

    fn check_upgrades_while_a_pod_is_down(&self) {
        run(&mut self.api.kubectl("create serviceaccount default"));
        let mut spec = self.api.get("statefulset/aquifer")["spec"]["template"]["spec"].take();
        spec["volumes"].as_array_mut().expect("a list").push(json!({"name": "data", "emptyDir": {}}));
        let report = |ordinal: usize, ready: &str| {
            let status = json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}});
            run(&mut self
                .api
                .kubectl(&format!("patch pod {SET}-{ordinal} --subresource=status -p {status}")));
        };
        for (ordinal, ready) in ["False", "True", "True"].into_iter().enumerate() {
            let name = format!("{SET}-{ordinal}");
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
            fs::write(self.directories.test.join("pod.json"), pod.to_string()).expect("written");
            run(&mut self.api.kubectl("create --filename=pod.json"));
            report(ordinal, ready);
        }
        assert_fails_with(&mut self.upgrade("image.tag=next"), "while aquifer-0 is not ready");
        // Neither of these upgrades restarts a pod.
        run(&mut self.upgrade(r"replicas=4,config.num\.partitions=3"));
        run(&mut self.upgrade("replicas=4,image.tag=next,updateStrategy=OnDelete"));
        // An update that has stopped at its first pod can be corrected.
        report(0, "True");
        report(2, "False");
        run(&mut self.upgrade("replicas=4"));
    }

    /// The pod requires client certificates, and has ids as OpenShift assigns them.
    fn run_a_single_pod_with_existing_certificates(&mut self) {
        run(&mut self.aquifer("certs --nodes 0"));
        let files = "--from-file=certs/ca.pem --from-file=node-0.pem=certs/node-0/keystore.pem";
        run(&mut self.api.kubectl(&format!("create secret generic internal {files}")));
        let host = format!("trial-aquifer-0.trial-aquifer-headless.{NAMESPACE}.svc.cluster.local");
        run(&mut self.aquifer(&format!("certs --host trial,{host}")));
        let files = "--from-file=ca.crt=certs/ca.pem --from-file=certs/host-trial/keystore.pem";
        run(&mut self.api.kubectl(&format!("create secret generic server {files}")));
        // Unlike a host's certificate, a node's certificate permits client authentication.
        self.split_keystore("node-0");
        run(&mut self.api.kubectl("create secret generic client --from-file=tls.key --from-file=tls.crt"));
        let mut install = helm(&self.directories, "install trial", "single-pod");
        install.args([
            "--set=tls.existingSecret=server,tls.keystoreKey=keystore.pem,tls.clientSecret=client",
            r"--set=config.ssl\.client\.auth=required,podSecurityContext.runAsGroup=0",
            "--set=podSecurityContext.runAsUser=1000660000,podSecurityContext.fsGroup=1000660000",
            r"--set=config.console\.schema\.registry\.basic\.auth\.user\.info=a:hidden",
            r"--set=config.console\.schema\.registry\.url=http://127.0.0.1:1",
        ]);
        run(install.arg(r"--set=internalTls.existingSecret=internal,config.wal\.size=512MiB"));
        self.pods.push(self.kubelet.start(&Objects::read(&self.api), "trial-aquifer", 0));
        self.kubelet.publish_names(&self.pods);
        let pod = self.pods.last_mut().expect("it was added");
        pod.wait_for("readinessProbe");
        run(&mut pod.node.exec(&["aquifer", "topic", "create", "trial"]));
        assert!(run(&mut pod.node.exec(&["cat", "/etc/aquifer/aquifer.properties"])).contains("=a:hidden\n"));
        run(&mut pod.pre_stop());
        pod.node.stop();
    }
}
