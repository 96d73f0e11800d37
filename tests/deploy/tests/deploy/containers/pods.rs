//! Runs the pods of an installed release, in place of the StatefulSet controller and the kubelet.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::Sender;

use serde_json::{Value, json};

use super::api::{ApiServer, NAMESPACE};
use super::image::{Container, Image, Spec};
use super::network::{self, Namespace};
use super::{run, until};

/// The objects of the namespace, as the API server has stored them.
pub(crate) struct Objects(Vec<Value>);

impl Objects {
    pub(crate) fn read(api: &ApiServer) -> Self {
        Self(list(&api.get("statefulsets,services,configmaps,secrets")["items"]).to_vec())
    }

    pub(crate) fn find(&self, kind: &str, name: &str) -> &Value {
        let found = self.0.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
        found.unwrap_or_else(|| panic!("there is no {kind} named {name}"))
    }

    fn secret(&self, name: &Value, key: &str) -> String {
        let encoded = string(&self.find("Secret", string(name))["data"][key]);
        run(Command::new("sh").args(["-c", "echo \"$0\" | base64 -d", encoded]))
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("expected a string: {value}"))
}

fn strings(value: &Value) -> Vec<&str> {
    list(value).iter().map(string).collect()
}

fn number<T: TryFrom<u64>>(value: &Value) -> T {
    value
        .as_u64()
        .and_then(|number| T::try_from(number).ok())
        .unwrap_or_else(|| panic!("not a number: {value}"))
}

fn container_port(container: &Value, name: &Value) -> u16 {
    let port = list(&container["ports"]).iter().find(|port| port["name"] == *name);
    number(&port.expect("the container declares the port")["containerPort"])
}

pub(crate) struct Pod {
    pub(crate) node: Container,
    /// The main container in the pod template.
    definition: Value,
    dns_name: String,
    network: Namespace,
}

impl Pod {
    pub(crate) fn probe(&self, name: &str) -> Option<u16> {
        let request = &self.definition[name]["httpGet"];
        assert_eq!(request["scheme"], "HTTP");
        let port = container_port(&self.definition, &request["port"]);
        network::http_status((self.network.address, port).into(), string(&request["path"]))
    }

    pub(crate) fn wait_for(&mut self, probe: &str) {
        until(probe, || {
            self.node.assert_running();
            self.probe(probe) == Some(200)
        });
    }

    pub(crate) fn pre_stop(&self) -> Command {
        self.node.exec(&strings(&self.definition["lifecycle"]["preStop"]["exec"]["command"]))
    }
}

pub(crate) struct Kubelet {
    image: Image,
    dir: PathBuf,
    last_address: u8,
    node_ports: BTreeMap<SocketAddr, Sender<SocketAddr>>,
}

impl Kubelet {
    pub(crate) fn new(image: Image, dir: &Path) -> Self {
        let kubelet = Self { image, dir: dir.to_owned(), last_address: 9, node_ports: BTreeMap::new() };
        kubelet.publish_names(&[]);
        kubelet
    }

    /// Replaces the DNS records. All pods share one hosts file, which the resolver reads for every lookup.
    pub(crate) fn publish_names(&self, pods: &[Pod]) {
        let lines: Vec<_> =
            pods.iter().map(|pod| format!("{} {}\n", pod.network.address, pod.dns_name)).collect();
        fs::write(self.dir.join("hosts"), lines.concat()).expect("written");
        fs::set_permissions(self.dir.join("hosts"), Permissions::from_mode(0o644)).expect("it is ours");
    }

    /// Starts a pod with a new address, on the Kubernetes node `worker-ORDINAL` at the address 100 + ORDINAL.
    pub(crate) fn start(&mut self, objects: &Objects, set: &str, ordinal: u8) -> Pod {
        let name = format!("{set}-{ordinal}");
        let set = &objects.find("StatefulSet", set)["spec"];
        let template = &set["template"]["spec"];
        let service = string(&set["serviceName"]);
        assert_eq!(objects.find("Service", service)["spec"]["publishNotReadyAddresses"], true);
        self.last_address += 1;
        let network = Namespace::create(self.last_address);
        let host = network::address(100 + ordinal);
        network::add_host(host);
        let instance = format!("{name}.{}", self.last_address);
        let fields = json!({
            "metadata.name": name, "spec.nodeName": format!("worker-{ordinal}"),
            "status.podIP": network.address, "status.hostIP": host,
        });
        let mut volumes = BTreeMap::new();
        let group = number(&template["securityContext"]["fsGroup"]);
        for claim in list(&set["volumeClaimTemplates"]) {
            let claim = string(&claim["metadata"]["name"]);
            volumes.insert(claim, directory(self.dir.join(format!("{claim}-{name}")), group));
        }
        for volume in list(&template["volumes"]) {
            let path = directory(self.dir.join(&instance).join(string(&volume["name"])), group);
            fill(&path, volume, objects);
            volumes.insert(string(&volume["name"]), path);
        }
        let start = |container: &Value| {
            let mut spec = self.image.spec(&network);
            spec.mount(&self.dir.join("hosts"), "/etc/hosts", true);
            for mount in list(&container["volumeMounts"]) {
                spec.mount(
                    &volumes[string(&mount["name"])],
                    string(&mount["mountPath"]),
                    mount["readOnly"] == true,
                );
            }
            set_process(&mut spec, template, container);
            set_environment(&mut spec, container, &fields, objects);
            spec.start(&self.dir.join(format!("{instance}.{}", string(&container["name"]))))
        };
        for container in list(&template["initContainers"]) {
            let mut container = start(container);
            assert!(container.wait().success(), "an init container of {name} failed");
        }
        let definition = template["containers"][0].clone();
        let dns_name = format!("{name}.{service}.{NAMESPACE}.svc.cluster.local");
        let pod = Pod { node: start(&definition), definition, dns_name, network };
        self.publish_node_ports(objects, &name, host, &pod);
        pod
    }

    fn publish_node_ports(&mut self, objects: &Objects, name: &str, host: Ipv4Addr, pod: &Pod) {
        let selects =
            |service: &&Value| service["spec"]["selector"]["statefulset.kubernetes.io/pod-name"] == name;
        for port in objects.0.iter().filter(selects).flat_map(|service| list(&service["spec"]["ports"])) {
            let from = SocketAddr::from((host, number::<u16>(&port["nodePort"])));
            let to =
                SocketAddr::from((pod.network.address, container_port(&pod.definition, &port["targetPort"])));
            let destination = self.node_ports.entry(from).or_insert_with(|| network::publish(from, to));
            destination.send(to).expect("the port is still published");
        }
    }
}

/// Creates a volume as `fsGroup` leaves it: root owns it, and its files inherit the group.
fn directory(path: PathBuf, group: u32) -> PathBuf {
    fs::create_dir_all(&path).expect("a directory");
    chown(&path, None, Some(group)).expect("the test is root");
    fs::set_permissions(&path, Permissions::from_mode(0o2775)).expect("it is ours");
    path
}

fn fill(path: &Path, volume: &Value, objects: &Objects) {
    let write = |name: &str, text: &str, source: &Value| {
        fs::write(path.join(name), text).expect("written");
        let mode = Permissions::from_mode(number(&source["defaultMode"]));
        fs::set_permissions(path.join(name), mode).expect("it is ours");
    };
    if let Some(source) = volume.get("configMap") {
        let data = &objects.find("ConfigMap", string(&source["name"]))["data"];
        for (key, text) in data.as_object().expect("a map") {
            write(key, string(text), source);
        }
    } else if let Some(source) = volume.get("secret") {
        let data = &objects.find("Secret", string(&source["secretName"]))["data"];
        let files: Vec<(&str, &str)> = match list(&source["items"]) {
            [] => data.as_object().expect("a map").keys().map(|key| (key.as_str(), key.as_str())).collect(),
            items => items.iter().map(|item| (string(&item["key"]), string(&item["path"]))).collect(),
        };
        for (key, name) in files {
            write(name, &objects.secret(&source["secretName"], key), source);
        }
    } else {
        assert!(volume.get("emptyDir").is_some(), "unsupported volume: {volume}");
    }
}

fn set_process(spec: &mut Spec, pod: &Value, container: &Value) {
    let context = &pod["securityContext"];
    spec.0["process"]["user"] = json!({"uid": context["runAsUser"], "gid": context["runAsGroup"], "additionalGids": [context["fsGroup"]]});
    assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
    match container.get("command") {
        Some(command) => spec.0["process"]["args"] = command.clone(),
        None => spec.set_arguments(&strings(&container["args"])),
    }
}

fn set_environment(spec: &mut Spec, container: &Value, fields: &Value, objects: &Objects) {
    for variable in list(&container["env"]) {
        let source = &variable["valueFrom"];
        let value = if let Some(field) = source.get("fieldRef") {
            string(&fields[string(&field["fieldPath"])]).to_owned()
        } else if let Some(secret) = source.get("secretKeyRef") {
            objects.secret(&secret["name"], string(&secret["key"]))
        } else {
            string(&variable["value"]).to_owned()
        };
        spec.set_env(string(&variable["name"]), &value);
    }
}
