//! Host name resolution that does not make connections depend on the name servers.
//!
//! A lookup takes 5 s if the first name server is dead, which exceeds the time limit of most connections. Lookups therefore run in the
//! background, and the last addresses of each name remain in use until a lookup returns others.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

/// A result is used without another lookup for this long.
const FRESH_FOR: Duration = Duration::from_millis(500);
/// How long after the start of a lookup its callers fall back to the last addresses.
const FALLBACK_AFTER: Duration = Duration::from_millis(100);
/// A lookup that takes this long is reported.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);
/// The time between two lookups that only check the name servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A slow or failed lookup is reported for this long, unless a later lookup of the same name succeeds in time.
const REPORTED_FOR: Duration = Duration::from_secs(30);
/// The number of names whose addresses are kept. The least recently used name is dropped first.
const MAX_NAMES: usize = 4_096;

/// The host has one resolver configuration, so all connections of the process share its results.
static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| Resolver::new(Arc::new(SystemNames)));

/// A source of addresses: the host's resolver, or a simulated one.
pub trait NameService: Send + Sync + 'static {
    /// Starts the lookup, and returns without waiting for it.
    fn start(&self, lookup: Lookup);
}

/// A lookup in progress. Dropping it without a result counts as a failure.
#[derive(Debug)]
pub struct Lookup {
    host: String,
    names: Weak<Mutex<Names>>,
    result: Result<Vec<IpAddr>, String>,
    /// Callers wait until this sender is dropped.
    _finished: watch::Sender<()>,
}

/// Resolves host names, and keeps their last addresses. Cheap to clone.
#[derive(Clone)]
pub struct Resolver {
    service: Arc<dyn NameService>,
    names: Arc<Mutex<Names>>,
}

/// A recent lookup that was slow, or that failed although the name had addresses before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookupTrouble {
    /// The name.
    pub host: String,
    /// How long the lookup took, or has taken so far.
    pub duration: Duration,
    /// The resolver's error, if the lookup failed.
    pub error: Option<String>,
}

#[derive(Debug, Default)]
struct Names {
    by_host: BTreeMap<String, Name>,
    /// Whether the log has a warning that no message of recovery has followed.
    has_warned: bool,
}

#[derive(Debug)]
struct Name {
    /// The result of the last successful lookup. Empty if there was none.
    addresses: Vec<IpAddr>,
    running: Option<Running>,
    last: Option<Finished>,
    used: Instant,
}

#[derive(Clone, Debug)]
struct Running {
    began: Instant,
    finished: watch::Receiver<()>,
}

#[derive(Debug)]
struct Finished {
    began: Instant,
    ended: Instant,
    error: Option<String>,
}

impl Resolver {
    /// The resolver of this host.
    pub fn system() -> Self {
        SYSTEM.clone()
    }

    /// A resolver that knows no name yet, and queries `service`.
    pub fn new(service: Arc<dyn NameService>) -> Self {
        Self { service, names: Arc::default() }
    }

    /// The addresses of `host`, which may be an IP address itself.
    ///
    /// | The name | The caller waits for the lookup |
    /// |---|---|
    /// | has never had an address | until it ends. If the caller gives up, the next caller finds the result. |
    /// | has addresses, and its last lookup was quick | for at most 100 ms |
    /// | has addresses, and its last lookup was slow | not at all |
    ///
    /// # Errors
    /// The lookup failed, and the name has never had an address.
    #[crate::boxed]
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Some(address) = literal(host) {
            return Ok(vec![address]);
        }
        let (is_fresh, has_addresses, was_slow) = {
            let mut names = self.names.lock();
            let name = names.mark_used(host);
            (name.is_fresh(), !name.addresses.is_empty(), name.was_slow())
        };
        if !is_fresh {
            let Running { began, mut finished } = self.look_up(host);
            // The only event on the channel is that it closes.
            if !has_addresses {
                let _ = finished.changed().await;
            } else if !was_slow {
                let _ = timeout_at(began + FALLBACK_AFTER, finished.changed()).await;
            }
        }
        self.names.lock().mark_used(host).result(host)
    }

    /// Like [`resolve`](Self::resolve), for `host:port`.
    ///
    /// # Errors
    /// `address` has no port, or its name cannot be resolved.
    #[crate::boxed]
    pub async fn resolve_with_port(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let (host, port) = split(address)?;
        Ok(self.resolve(host).await?.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }

    /// Connects to the first address of `host:port` that accepts the connection.
    ///
    /// # Errors
    /// The error of the lookup, or that of the last address.
    #[crate::boxed]
    pub async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        TcpStream::connect(&*self.resolve_with_port(address).await?).await
    }

    /// Starts the first lookup of `host`, so that a later connection finds its addresses even if the name servers have failed by then.
    pub fn prefetch(&self, host: &str) {
        if literal(host).is_none() && !self.names.lock().by_host.contains_key(host) {
            self.look_up(host);
        }
    }

    /// Like [`prefetch`](Self::prefetch), for `host:port`. A malformed address is left to the connection to report.
    pub fn prefetch_with_port(&self, address: &str) {
        if let Ok((host, _)) = split(address) {
            self.prefetch(host);
        }
    }

    /// The slowest of the recent lookups that were slow or failed.
    pub fn trouble(&self) -> Option<LookupTrouble> {
        let names = self.names.lock();
        let troubles = names.by_host.iter().filter_map(|(host, name)| name.trouble(host));
        troubles.max_by_key(|trouble| trouble.duration)
    }

    /// Looks up the known names in turn, so that slow name servers are reported before a connection needs them. Never returns.
    #[crate::boxed]
    pub async fn monitor(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let next = self.names.lock().next_to_check();
            if let Some(host) = next {
                self.look_up(&host);
            }
            self.log_change();
        }
    }

    fn log_change(&self) {
        let trouble = self.trouble();
        let has_warned = std::mem::replace(&mut self.names.lock().has_warned, trouble.is_some());
        match trouble {
            Some(trouble) if !has_warned => warn!(
                %trouble,
                "name resolution is slow or fails, so connections use the last known addresses; check the name servers in /etc/resolv.conf"
            ),
            None if has_warned => info!("name resolution works again"),
            _ => {}
        }
    }

    /// Starts a lookup of `host`, unless one is running.
    fn look_up(&self, host: &str) -> Running {
        let mut names = self.names.lock();
        let name = names.entry(host);
        if let Some(running) = &name.running {
            return running.clone();
        }
        let (sender, finished) = watch::channel(());
        let running = Running { began: Instant::now(), finished };
        name.running = Some(running.clone());
        // The service may finish the lookup immediately, which takes the lock.
        drop(names);
        self.service.start(Lookup {
            host: host.to_owned(),
            names: Arc::downgrade(&self.names),
            result: Err("the lookup could not be started".to_owned()),
            _finished: sender,
        });
        running
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Names {
    fn entry(&mut self, host: &str) -> &mut Name {
        if self.by_host.len() >= MAX_NAMES && !self.by_host.contains_key(host) {
            let oldest = self.by_host.iter().min_by_key(|(_, name)| name.used).map(|(host, _)| host.clone());
            self.by_host.remove(&oldest.expect("the table is full"));
        }
        let unknown = || Name { addresses: Vec::new(), running: None, last: None, used: Instant::now() };
        self.by_host.entry(host.to_owned()).or_insert_with(unknown)
    }

    fn mark_used(&mut self, host: &str) -> &mut Name {
        let name = self.entry(host);
        name.used = Instant::now();
        name
    }

    /// A name whose trouble is being reported, or else the one that was looked up least recently.
    fn next_to_check(&self) -> Option<String> {
        let idle = self.by_host.iter().filter(|(_, name)| name.running.is_none());
        let next = idle.min_by_key(|(host, name)| {
            (name.trouble(host).is_none(), name.last.as_ref().map(|last| last.ended))
        });
        next.map(|(host, _)| host.clone())
    }
}

impl Name {
    fn is_fresh(&self) -> bool {
        !self.addresses.is_empty() && self.last.as_ref().is_some_and(|last| last.ended.elapsed() < FRESH_FOR)
    }

    fn was_slow(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.ended - last.began >= SLOW_LOOKUP)
    }

    fn result(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        if !self.addresses.is_empty() {
            return Ok(self.addresses.clone());
        }
        let reason = self.last.as_ref().and_then(|last| last.error.as_deref());
        Err(io::Error::other(format!("could not resolve {host}: {}", reason.unwrap_or(NO_ADDRESS))))
    }

    fn trouble(&self, host: &str) -> Option<LookupTrouble> {
        let trouble = |duration, error| Some(LookupTrouble { host: host.to_owned(), duration, error });
        if let Some(last) = self.last.as_ref().filter(|last| last.ended.elapsed() < REPORTED_FOR) {
            // The name of a removed host fails forever, which matters only while connections need it.
            let is_needed = !self.addresses.is_empty() && self.used.elapsed() < REPORTED_FOR;
            if self.was_slow() || (last.error.is_some() && is_needed) {
                return trouble(last.ended - last.began, last.error.clone());
            }
        }
        let so_far = self.running.as_ref()?.began.elapsed();
        if so_far >= SLOW_LOOKUP { trouble(so_far, None) } else { None }
    }
}

const NO_ADDRESS: &str = "the name has no address";

impl Lookup {
    /// The name to look up.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Ends the lookup.
    pub fn finish(mut self, result: io::Result<Vec<IpAddr>>) {
        self.result = match result {
            Ok(addresses) if addresses.is_empty() => Err(NO_ADDRESS.to_owned()),
            Ok(addresses) => Ok(addresses),
            Err(error) => Err(error.to_string()),
        };
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        let Some(names) = self.names.upgrade() else { return };
        let mut names = names.lock();
        let name = names.entry(&self.host);
        let ended = Instant::now();
        let began = name.running.take().map_or(ended, |running| running.began);
        name.last = Some(Finished { began, ended, error: self.result.clone().err() });
        if let Ok(addresses) = &mut self.result {
            name.addresses = std::mem::take(addresses);
        }
    }
}

impl fmt::Display for LookupTrouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, duration, error } = self;
        match error {
            Some(error) => write!(f, "the lookup of {host} failed after {duration:.1?}: {error}"),
            None => write!(f, "the lookup of {host} took {duration:.1?}"),
        }
    }
}

/// The C library's resolver.
struct SystemNames;

impl NameService for SystemNames {
    /// The call cannot be cancelled. On a thread of its own, it delays neither a runtime's blocking work nor its shutdown.
    fn start(&self, lookup: Lookup) {
        let started = std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let found = (lookup.host(), 0).to_socket_addrs();
            lookup.finish(found.map(|addresses| addresses.map(|address| address.ip()).collect()));
        });
        if let Err(error) = started {
            warn!(%error, "could not start a thread for a name lookup");
        }
    }
}

/// The address, if `host` is one. URLs enclose IPv6 addresses in brackets.
fn literal(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("{address} is not host:port")))
}

#[cfg(test)]
mod tests;
