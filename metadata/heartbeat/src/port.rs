use aquifer_image::{Endpoint, Image};
use aquifer_peer::{Listener, Peers};
use uuid::Uuid;

/// The open internal port.
#[derive(Clone, Debug)]
pub struct Port {
    /// Sends requests to other nodes.
    pub peers: Peers,
    /// Serves requests from other nodes.
    pub listener: Listener,
    /// The listener's name and advertised address.
    pub endpoint: Endpoint,
}

impl Port {
    /// The advertised `host:port`.
    pub fn address(&self) -> String {
        address(&self.endpoint)
    }

    /// Makes all registered brokers reachable through this port.
    pub fn learn_addresses(&self, image: &Image) {
        for broker in image.brokers() {
            if let Some(endpoint) = broker.endpoint(&self.endpoint.listener) {
                self.peers.set_address(broker.node, &address(endpoint));
            }
        }
    }
}

/// `host:port` of an endpoint.
pub fn address(endpoint: &Endpoint) -> String {
    match endpoint.host.contains(':') {
        true => format!("[{}]:{}", endpoint.host, endpoint.port),
        false => format!("{}:{}", endpoint.host, endpoint.port),
    }
}

/// The id of a process on the internal port: the low half of its incarnation in the metadata.
pub fn instance(incarnation: Uuid) -> u64 {
    incarnation.as_u64_pair().1
}
