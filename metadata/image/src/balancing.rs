//! What the image records about balancing.

use aquifer_types::{NodeId, Symptom};

use crate::entities::{Broker, Endpoint, SecurityProtocol};
use crate::image::Image;

/// The weight of a broker that does not set `broker.weight`, or whose release predates the option.
pub const DEFAULT_WEIGHT: u16 = 100;

/// The largest `broker.weight`. The smallest is 1.
pub const MAX_WEIGHT: u16 = 10_000;

impl Image {
    /// Whether an operator has paused automatic balancing.
    pub fn is_balancing_paused(&self) -> bool {
        self.balancing_paused
    }

    /// The reason why a broker is marked as degraded, or `None` if it has no mark.
    pub fn degraded(&self, node: NodeId) -> Option<Symptom> {
        self.degraded.get(&node).copied()
    }

    /// Whether a broker is marked with a symptom that [prevents its work](Symptom::prevents_work).
    pub fn is_unable_to_work(&self, node: NodeId) -> bool {
        self.degraded(node).is_some_and(Symptom::prevents_work)
    }

    /// The brokers that are marked as degraded, in order of node id. Fenced brokers are included.
    pub fn degraded_brokers(&self) -> impl Iterator<Item = (NodeId, Symptom)> + '_ {
        self.degraded.iter().map(|(node, symptom)| (*node, *symptom))
    }
}

impl Endpoint {
    /// The listener name of the pseudo-endpoint whose port is the broker's weight. Older releases keep unknown endpoints but drop
    /// unknown fields, so this form gives equal images on all releases.
    pub(crate) const WEIGHT: &str = "weight:";

    pub(crate) fn weight(weight: u16) -> Self {
        let (listener, host) = (Self::WEIGHT.to_owned(), String::new());
        Self { listener, host, port: weight, security: SecurityProtocol::Plaintext }
    }
}

impl Broker {
    /// The broker's `broker.weight`, from 1 to [`MAX_WEIGHT`]. Its share of the cluster's load is proportional to this number.
    pub fn weight(&self) -> u16 {
        self.endpoint(Endpoint::WEIGHT).map_or(DEFAULT_WEIGHT, |endpoint| endpoint.port.clamp(1, MAX_WEIGHT))
    }
}
