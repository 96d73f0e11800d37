//! The addresses of the NameNodes. Both client libraries would look up a name for each connection, so they receive addresses instead.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use aquifer_runtime::Resolver;
use parking_lot::Mutex;

use super::site::{self, Properties};

/// The last results of the lookups, which outlive the clients.
#[derive(Debug)]
pub(super) struct Addresses {
    pub(super) resolver: Resolver,
    /// By `host:port`. The first address is the one to use.
    known: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
    version: AtomicU64,
}

impl Addresses {
    pub(super) fn new(resolver: Resolver) -> Self {
        Self { resolver, known: Mutex::default(), version: AtomicU64::new(0) }
    }

    /// Increases whenever [`apply`](Self::apply) may have another result.
    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }

    /// The addresses of `host:port`, in the order in which to try them. There is at least one.
    pub(super) async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut addresses = self.resolver.resolve_with_port(name).await?;
        if name.parse::<SocketAddr>().is_ok() {
            return Ok(addresses);
        }
        // Hadoop prefers IPv4, which sorts first.
        addresses.sort_unstable();
        addresses.dedup();
        let in_use = self.known.lock().get(name).and_then(|known| known.first().copied());
        addresses.sort_by_key(|address| Some(*address) != in_use);
        self.set(name, addresses.clone());
        Ok(addresses)
    }

    /// Records the address at which the NameNode of `name` has responded.
    pub(super) fn prefer(&self, name: &str, responding: SocketAddr) {
        let Some(mut addresses) = self.known.lock().get(name).cloned() else { return };
        addresses.sort_by_key(|address| *address != responding);
        self.set(name, addresses);
    }

    fn set(&self, name: &str, addresses: Vec<SocketAddr>) {
        let mut known = self.known.lock();
        if known.get(name) != Some(&addresses) {
            known.insert(name.to_owned(), addresses);
            self.version.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Replaces the names of the NameNodes in the settings of `hdfs-native`, and returns the authority of its URL. A name without a
    /// known address stays.
    pub(super) fn apply(&self, config: &mut Properties, authority: &str) -> String {
        let (known, lists_namenodes) = (self.known.lock(), site::needs_resolving(config, authority));
        let addresses = |name: String| match known.get(&name) {
            Some(all) if lists_namenodes => all.iter().map(SocketAddr::to_string).collect(),
            Some(all) => vec![all[0].to_string()],
            None => vec![name],
        };
        let names = site::namenodes(config, authority);
        if names == [authority] {
            return addresses(authority.to_owned()).swap_remove(0);
        }
        let addresses: Vec<_> = names.into_iter().flat_map(addresses).collect();
        config.extend(site::name_service(authority, &addresses));
        config.remove(&format!("{}{authority}", site::RESOLVE_NEEDED));
        authority.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_receives_the_known_addresses_of_the_namenodes() {
        let addresses = Addresses::new(Resolver::system());
        let both = ["127.0.0.1:1", "127.0.0.2:1"].map(|address| address.parse().expect("an address"));
        addresses.set("a:1", both.into());
        addresses.prefer("a:1", both[1]);
        assert_eq!(addresses.apply(&mut Properties::new(), "a:1"), "127.0.0.2:1");
        for (needs_resolving, expected) in
            [("false", "127.0.0.2:1 b:1"), ("true", "127.0.0.2:1 127.0.0.1:1 b:1")]
        {
            let mut config: Properties =
                site::name_service("ns", &["a:1".into(), "b:1".into()]).into_iter().collect();
            config.insert(format!("{}ns", site::RESOLVE_NEEDED), needs_resolving.to_owned());
            assert_eq!(addresses.apply(&mut config, "ns"), "ns");
            assert_eq!(site::namenodes(&config, "ns").join(" "), expected);
            assert!(!site::needs_resolving(&config, "ns"));
        }
    }
}
