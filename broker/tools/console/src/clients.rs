//! Keeps one Kafka client for each browser address, because brokers check that address against the hosts of ACLs.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use aquifer_kafka_client::{Client, ClientConfig, ClientError, console_client_id};
use parking_lot::Mutex;

/// The maximum number of cached clients. The least recently used one is evicted.
const MOST_CLIENTS: usize = 16;

/// The clients of one session, or of all visitors of an open cluster. A session's cookie can arrive from several addresses.
pub(crate) struct Clients {
    config: ClientConfig,
    recent: Mutex<VecDeque<(IpAddr, Arc<Client>)>>,
}

impl Clients {
    pub(crate) fn new(config: ClientConfig) -> Self {
        Self { config, recent: Mutex::default() }
    }

    /// The client for a browser at `address`.
    pub(crate) fn for_browser(&self, address: IpAddr) -> Result<Arc<Client>, ClientError> {
        let mut recent = self.recent.lock();
        let known = recent.iter().position(|(known, _)| *known == address);
        let client = match known.and_then(|at| recent.remove(at)) {
            Some((_, client)) => client,
            None => {
                let mut config = self.config.clone();
                config.options.client_id = console_client_id(address);
                Arc::new(Client::new(&config)?)
            }
        };
        recent.push_front((address, client.clone()));
        recent.truncate(MOST_CLIENTS);
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_client() {
        let clients = Clients::new(ClientConfig::default());
        let from = |last| clients.for_browser(IpAddr::from([192, 0, 2, last])).expect("valid");
        let first = from(1);
        assert!(!Arc::ptr_eq(&first, &from(2)) && Arc::ptr_eq(&first, &from(1)));
        (2..100).for_each(|last| drop(from(last)));
        assert_eq!(Arc::strong_count(&first), 1, "old clients are dropped");
    }
}
