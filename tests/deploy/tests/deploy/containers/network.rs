//! A bridge with one network namespace for each container, and the ports that are published from it.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use aquifer_services::http;

use super::run;

/// The address of the test on the bridge.
pub(crate) const GATEWAY: Ipv4Addr = address(1);
const BRIDGE: &str = "pods";
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);

pub(crate) const fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 88, 0, number)
}

fn shell(script: &str) {
    run(Command::new("sh").args(["-ec", script]));
}

/// Prepares the test's own namespaces. crun refuses a mix of both cgroup versions, even if it creates no cgroup.
pub(crate) fn prepare() {
    shell(&format!(
        "mount -t tmpfs run /run
         umount --lazy /sys/fs/cgroup
         mount -t cgroup2 -o ro cgroups /sys/fs/cgroup
         ip link set lo up
         ip link add {BRIDGE} address 02:00:00:00:00:01 type bridge
         ip address add {GATEWAY}/24 dev {BRIDGE}
         ip link set {BRIDGE} up"
    ));
}

/// Gives the test another address, which stands for a Kubernetes node.
pub(crate) fn add_host(address: Ipv4Addr) {
    shell(&format!("ip address replace {address}/24 dev {BRIDGE}"));
}

/// A network namespace on the bridge. Its address disappears when it is dropped.
pub(crate) struct Namespace {
    name: String,
    pub(crate) address: Ipv4Addr,
}

impl Namespace {
    pub(crate) fn create(number: u8) -> Self {
        let (name, address) = (format!("pod{number}"), address(number));
        shell(&format!(
            "ip netns add {name}
             ip link add {name} type veth peer name eth0 netns {name}
             ip link set {name} master {BRIDGE} up
             ip -n {name} address add {address}/24 dev eth0
             ip -n {name} link set eth0 up
             ip -n {name} link set lo up"
        ));
        Self { name, address }
    }

    pub(crate) fn path(&self) -> String {
        format!("/run/netns/{}", self.name)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["link", "delete", &self.name]).status();
    }
}

/// Forwards the connections to `from`. Sending an address to the result changes the destination.
pub(crate) fn publish(from: SocketAddr, mut to: SocketAddr) -> Sender<SocketAddr> {
    let listener = TcpListener::bind(from).expect("the port is free");
    let (sender, changes) = mpsc::channel();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            to = changes.try_iter().last().unwrap_or(to);
            if let Ok(server) = TcpStream::connect_timeout(&to, CONNECT_LIMIT) {
                relay(&client, &server);
                relay(&server, &client);
            }
        }
    });
    sender
}

fn relay(from: &TcpStream, to: &TcpStream) {
    let (mut from, mut to) = (from.try_clone().expect("a socket"), to.try_clone().expect("a socket"));
    thread::spawn(move || {
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Returns the status code of a GET request, or `None` if there is no response.
pub(crate) fn http_status(address: SocketAddr, path: &str) -> Option<u16> {
    let request = async { tokio::time::timeout(RESPONSE_LIMIT, http::get_from(address, path)).await };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    // The caller may be blocking another runtime, and runtimes cannot be nested on one thread.
    let response = thread::scope(|scope| scope.spawn(move || runtime.block_on(request)).join());
    Some(response.expect("the request does not panic").ok()?.ok()?.status)
}
