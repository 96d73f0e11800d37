use std::env;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use aquifer_runtime::Random;

/// Below the ephemeral ports, so that an outgoing connection cannot take a port before the service binds it.
const PORTS: Range<u16> = 15_000..31_000;
/// Tests that nextest runs concurrently use separate shares of [`PORTS`]. Otherwise one test could take the port of another
/// test's node while that node restarts.
const SHARES: u16 = 8;
/// The distance between two candidates. It leaves room for a program that also binds the following ports, as
/// `aquifer quickstart` does. It has no common divisor with the size of a share, so every port is tried before one repeats.
const STRIDE: u64 = 21;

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
    // Shared by all calls, so that a port is not returned again while a slow service has not bound it yet.
    static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(Random::from_os().below(1 << 32)));
    let slot = env::var("NEXTEST_TEST_GLOBAL_SLOT").ok().and_then(|slot| slot.parse().ok());
    let range = share(slot);
    let size = range.len() as u64;
    let candidates =
        (0..size).map(|_| range.start + (NEXT.fetch_add(STRIDE, Ordering::Relaxed) % size) as u16);
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let ports: Vec<u16> = candidates.filter(is_free).take(count).collect();
    assert_eq!(ports.len(), count, "too few free ports in {range:?}");
    ports
}

fn share(slot: Option<u16>) -> Range<u16> {
    let Some(slot) = slot else { return PORTS };
    let size = (PORTS.end - PORTS.start) / SHARES;
    let start = PORTS.start + slot % SHARES * size;
    start..start + size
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
        assert_eq!([share(Some(0)), share(Some(1))], [15_000..17_000, 17_000..19_000]);
        assert_eq!(share(Some(SHARES - 1)).end, PORTS.end);
    }
}
