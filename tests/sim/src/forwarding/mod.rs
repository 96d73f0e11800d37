//! Runs in which the brokers have their Kafka servers, and forward the batches of producers that stay with a former leader.
//!
//! These producers write to the main topic, so its checkers find a forwarded record that is lost, duplicated or reordered.

mod producer;
mod server;

pub(crate) use producer::produce;
pub(crate) use server::KafkaServer;

use crate::planted::Planted;
use crate::scenario::Scenario;

impl Scenario {
    /// Whether the run has Kafka servers. The first release cannot forward.
    pub(crate) fn has_forwarding(&self) -> bool {
        let is_drawn = self.planted.map_or(self.seed % 8 == 1, |bug| bug == Planted::RepeatedForward);
        is_drawn && !self.upgrade && self.pattern.is_none() && self.disaster.is_none() && !self.is_drill
    }
}
