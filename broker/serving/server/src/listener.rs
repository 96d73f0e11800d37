//! Listeners and their connection limits.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use aquifer_runtime::{ExpectedBytes, PendingConnections, PendingSlot};
use aquifer_sasl::Principal;
use aquifer_tls::Tls;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::config::{ConnectionLimits, ListenerLimits};
use crate::login::Sasl;
use crate::peer::{Activity, Peer};

/// A bound socket and its listener name, which selects the addresses that are advertised to its clients.
#[derive(Debug)]
pub struct Listener {
    /// Name as in `listeners`, e.g. `PLAINTEXT`.
    pub name: String,
    /// Bound and listening.
    pub socket: TcpListener,
    /// The listener's certificate and trusted CAs; `None` disables encryption.
    pub tls: Option<Arc<Tls>>,
    /// The SASL configuration; `None` if the listener requires no login.
    pub sasl: Option<Arc<Sasl>>,
}

/// An accepted connection from which nothing was read yet.
#[derive(Clone, Debug)]
pub(crate) struct NewConnection {
    /// Name of the listener that accepted it.
    pub(crate) listener: Arc<str>,
    /// The client's address.
    pub(crate) ip: IpAddr,
    /// The listener's SASL configuration.
    pub(crate) sasl: Option<Arc<Sasl>>,
    pub(crate) activity: Arc<Activity>,
    /// Tells the socket how much of a large request is still to come.
    pub(crate) expected: ExpectedBytes,
    /// Whether it begins with a TLS handshake.
    pub(crate) encrypted: bool,
    /// The principal of the client certificate, set by the TLS handshake.
    pub(crate) certified: Arc<OnceLock<Principal>>,
}

impl NewConnection {
    pub(crate) fn new(listener: Arc<str>, ip: IpAddr, sasl: Option<Arc<Sasl>>) -> Self {
        Self {
            listener,
            ip,
            sasl,
            activity: Arc::default(),
            expected: ExpectedBytes::default(),
            encrypted: false,
            certified: Arc::default(),
        }
    }

    /// The client before its first request. Call this after the TLS handshake.
    pub(crate) fn peer(&self) -> Peer {
        let (listener, activity) = (self.listener.clone(), self.activity.clone());
        match self.sasl {
            Some(_) => Peer::before_login(listener, self.ip, activity),
            None => Peer::without_sasl(listener, self.ip, self.certified.get().cloned(), activity),
        }
    }

    /// Whether a TLS handshake or a SASL login must succeed before requests are served.
    fn must_authenticate(&self) -> bool {
        self.encrypted || self.sasl.is_some()
    }
}

/// Open connections: in total, per listener and per address.
#[derive(Debug, Default)]
pub(crate) struct Open {
    inner: Mutex<OpenCounts>,
}

#[derive(Debug, Default)]
struct OpenCounts {
    total: usize,
    per_listener: HashMap<Arc<str>, usize>,
    per_ip: HashMap<IpAddr, usize>,
    /// Connections that have not authenticated yet, by listener.
    pending: HashMap<Arc<str>, PendingConnections>,
}

/// Counts a connection as open until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenGuard {
    open: Arc<Open>,
    listener: Arc<str>,
    ip: IpAddr,
    /// Present on listeners where clients authenticate; the connection takes it.
    pub(crate) slot: Option<PendingSlot>,
}

/// The open connections that count towards one `max.connections` limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionUsage {
    /// The listener that the limit applies to, or `None` for the whole broker.
    pub listener: Option<Arc<str>>,
    /// The number of open connections.
    pub open: usize,
    /// The limit.
    pub limit: usize,
}

impl ConnectionUsage {
    /// The part of the limit that is in use.
    pub fn percent(&self) -> usize {
        100 * self.open / self.limit.max(1)
    }
}

impl Open {
    /// The number of open connections, in total and by listener.
    pub(crate) fn counts(&self) -> (usize, HashMap<Arc<str>, usize>) {
        let counts = self.inner.lock();
        (counts.total, counts.per_listener.clone())
    }

    /// Counts a connection, or returns the option whose limit rejects it. At `max.connections`, it evicts an unauthenticated connection.
    pub(crate) fn admit(
        self: &Arc<Self>,
        incoming: &NewConnection,
        limits: &ConnectionLimits,
        own: ListenerLimits,
    ) -> Result<OpenGuard, &'static str> {
        let (ip, listener) = (incoming.ip, incoming.listener.clone());
        let counts = &mut *self.inner.lock();
        let of_ip = counts.per_ip.get(&ip).copied().unwrap_or(0);
        if of_ip >= limits.overrides.get(ip).unwrap_or(limits.per_ip) {
            return Err("max.connections.per.ip");
        }
        let pending = counts.pending.entry(listener.clone()).or_default().clone();
        let of_listener = counts.per_listener.entry(listener.clone()).or_default();
        // An evicted connection still counts until its task has closed it.
        let fits = if own.all.is_some_and(|most| *of_listener >= most) {
            pending.evict()
        } else if counts.total >= limits.all {
            counts
                .pending
                .values()
                .max_by_key(|pending| pending.count())
                .is_some_and(PendingConnections::evict)
        } else {
            true
        };
        if !fits {
            return Err("max.connections");
        }
        counts.per_ip.insert(ip, of_ip + 1);
        *of_listener += 1;
        counts.total += 1;
        let slot = incoming.must_authenticate().then(|| pending.add(Some(ip)));
        Ok(OpenGuard { open: self.clone(), listener, ip, slot })
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        let mut counts = self.open.inner.lock();
        counts.total -= 1;
        // The entry is kept, because listeners are few and permanent.
        if let Some(of_listener) = counts.per_listener.get_mut(&self.listener) {
            *of_listener -= 1;
        }
        if let Some(of_ip) = counts.per_ip.get_mut(&self.ip) {
            *of_ip -= 1;
            if *of_ip == 0 {
                counts.per_ip.remove(&self.ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use aquifer_options::Options;

    use super::*;

    fn from(listener: &str, last: u8) -> NewConnection {
        NewConnection::new(listener.into(), IpAddr::from([10, 0, 0, last]), None)
    }

    #[test]
    fn limits_hold_in_total_and_per_address_and_free_on_drop() {
        let open = Arc::new(Open::default());
        let limits = ConnectionLimits { all: 3, per_ip: 2, ..ConnectionLimits::default() };
        let admit = |last| open.admit(&from("A", last), &limits, ListenerLimits::default());
        let first = admit(1).expect("room");
        let _second = admit(1).expect("room");
        assert_eq!(admit(1).expect_err("full"), "max.connections.per.ip");
        let _third = admit(2).expect("room");
        assert_eq!(admit(2).expect_err("full"), "max.connections");
        drop(first);
        assert!(admit(1).is_ok());
    }

    #[test]
    fn a_full_listener_evicts_only_its_own_unauthenticated_connections() {
        let (open, limits) = (Arc::new(Open::default()), ConnectionLimits::default());
        let admit = |listener| {
            let mut incoming = from(listener, 1);
            incoming.encrypted = true;
            open.admit(&incoming, &limits, ListenerLimits { all: Some(1), creation_rate: None })
        };
        let (_other, first) = (admit("B").expect("room"), admit("A").expect("room"));
        let mut second = admit("A").expect("it replaces the first");
        drop((first, second.slot.take()));
        assert_eq!(admit("A").expect_err("the second has authenticated"), "max.connections");
    }

    #[test]
    fn a_listener_and_an_address_may_have_limits_of_their_own() {
        let open = Arc::new(Open::default());
        let texts = [
            ("max.connections.per.ip.overrides", "10.0.0.1:1, ::1:5"),
            ("listener.name.a.max.connections", "2"),
        ];
        let texts: std::collections::BTreeMap<_, _> =
            texts.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
        let limits = ConnectionLimits::read(&texts).expect("valid");
        let admit = |listener, last| {
            open.admit(&from(listener, last), &limits, ListenerLimits::read(&texts, listener))
        };
        let _first = admit("A", 1).expect("room");
        assert_eq!(admit("A", 1).expect_err("one"), "max.connections.per.ip");
        let _second = admit("A", 2).expect("room");
        assert_eq!(admit("A", 3).expect_err("two"), "max.connections");
        assert!(admit("B", 3).is_ok(), "another listener");
    }
}
