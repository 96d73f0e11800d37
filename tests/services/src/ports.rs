//! Loopback ports that no concurrent test uses, even while their service is starting or restarting.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use aquifer_runtime::Random;
use parking_lot::Mutex;

/// Below the ephemeral ports, so that an outgoing connection cannot take a port before the service binds it.
const PORTS: Range<u16> = 15_000..31_000;
/// Each free port is the first of this many reserved ports, because `aquifer quickstart` also binds the following ones.
pub const PORT_BLOCK: u16 = 16;
const BLOCKS: u16 = (PORTS.end - PORTS.start) / PORT_BLOCK;
/// A process that starts many services, such as a benchmark, releases its oldest reservations.
const MAX_RESERVATIONS: usize = 256;

/// A loopback port on which nothing listens.
pub fn free_port() -> u16 {
    free_ports::<1>()[0]
}

/// Distinct loopback ports on which nothing listens.
///
/// # Panics
/// If too few ports are free.
pub fn free_ports<const N: usize>() -> [u16; N] {
    many_free_ports(N).try_into().expect("as many as were requested")
}

/// Like [`free_ports`], for a count that is known only at run time.
///
/// # Panics
/// If too few ports are free.
pub fn many_free_ports(count: usize) -> Vec<u16> {
    static RESERVATIONS: Mutex<VecDeque<(u16, UnixDatagram)>> = Mutex::new(VecDeque::new());
    let mut reservations = RESERVATIONS.lock();
    let start = match reservations.back() {
        Some((port, _)) => (port - PORTS.start) / PORT_BLOCK,
        None => Random::from_os().below(BLOCKS.into()) as u16,
    };
    let candidates = (start..start + BLOCKS).map(|block| PORTS.start + block % BLOCKS * PORT_BLOCK);
    let mut ports = Vec::new();
    for (port, reservation) in candidates.filter_map(|port| Some((port, reserve(port)?))).take(count) {
        if reservations.len() == MAX_RESERVATIONS {
            reservations.pop_front();
        }
        reservations.push_back((port, reservation));
        ports.push(port);
    }
    assert_eq!(ports.len(), count, "too few free ports in {PORTS:?}");
    ports
}

/// An abstract socket is the lock: like a port, it belongs to the network namespace, and the kernel releases it with the process.
fn reserve(first: u16) -> Option<UnixDatagram> {
    let name = SocketAddr::from_abstract_name(format!("aquifer-test-ports-{first}")).ok()?;
    let reservation = UnixDatagram::bind_addr(&name).ok()?;
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    (first..first + PORT_BLOCK).all(is_free).then_some(reservation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_ports_differ_between_calls_and_can_be_bound() {
        let ports = [free_ports::<20>(), free_ports()].concat();
        let listeners: Vec<_> =
            ports.iter().map(|&port| TcpListener::bind((Ipv4Addr::LOCALHOST, port))).collect();
        assert!(listeners.iter().all(Result::is_ok));
        assert!(ports.iter().all(|&port| port < 32_768));
    }

    #[test]
    fn concurrent_tests_have_separate_ports() {
        assert!(reserve(free_port()).is_none());
    }
}
