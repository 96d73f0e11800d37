//! A name service that can be slow or silent.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{Lookup, NameService, OnEnd, Resolver, TaskGroup};
use parking_lot::Mutex;

/// The duration of a lookup if the first name server is dead.
pub(crate) const SLOW: Duration = Duration::from_millis(5_100);
/// Longer than any test.
pub(crate) const SILENT: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Names {
    records: Mutex<Vec<(String, Vec<IpAddr>)>>,
    delay: Mutex<Duration>,
    tasks: TaskGroup,
}

impl Names {
    pub(crate) fn start() -> (Arc<Self>, Resolver) {
        let names = Arc::<Self>::default();
        (Arc::clone(&names), Resolver::new(names))
    }

    /// Gives `host` the loopback addresses that end in these numbers.
    pub(crate) fn set(&self, host: &str, numbers: &[u8]) {
        let addresses = numbers.iter().map(|number| IpAddr::from([127, 0, 0, *number])).collect();
        self.records.lock().insert(0, (host.to_owned(), addresses));
    }

    pub(crate) fn set_delay(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }
}

impl NameService for Names {
    fn start(&self, lookup: Lookup) {
        let record = self.records.lock().iter().find(|(host, _)| host == lookup.host()).cloned();
        let delay = *self.delay.lock();
        self.tasks.spawn("lookup", OnEnd::Continue, async move {
            tokio::time::sleep(delay).await;
            lookup.finish(record.map(|(_, addresses)| addresses).ok_or(io::Error::other("unknown name")));
            Ok::<_, Infallible>(())
        });
    }
}
