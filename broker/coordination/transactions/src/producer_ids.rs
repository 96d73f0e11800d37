//! Producer ids, which the quorum allocates to each broker in blocks.

use std::{collections::VecDeque, ops::Range};

use aquifer_client::MetadataClient;
use aquifer_image::{AllocateProducerIds, Outcome};
use aquifer_types::{NodeId, ProducerId};
use parking_lot::Mutex;

/// The number of ids in each block from the quorum, as in Kafka.
const BLOCK: u32 = 1_000;

/// Producer ids that the quorum handed to this broker and that are not used yet.
#[derive(Debug, Default)]
pub(crate) struct ProducerIds(Mutex<VecDeque<Range<i64>>>);

impl ProducerIds {
    /// Blocks below `lowest` were allocated before a link was created.
    fn take(&self, lowest: i64) -> Option<i64> {
        let mut blocks = self.0.lock();
        blocks.retain(|block| block.start >= lowest);
        let block = blocks.front_mut()?;
        let id = block.next();
        if block.is_empty() {
            blocks.pop_front();
        }
        id
    }

    fn add(&self, ProducerId(first): ProducerId, count: u32) {
        let block = first..first.saturating_add(i64::from(count));
        if !block.is_empty() {
            self.0.lock().push_back(block);
        }
    }

    /// Returns the next id, and requests a new block if necessary. If two callers each request a block, both
    /// blocks are used.
    ///
    /// # Errors
    /// The quorum did not allocate a block.
    pub(crate) async fn next(&self, node: NodeId, metadata: &MetadataClient) -> Result<i64, String> {
        loop {
            if let Some(id) = self.take(metadata.image().lowest_usable_producer()) {
                return Ok(id);
            }
            let broker_epoch = metadata.image().broker_epoch(node);
            let broker_epoch = broker_epoch.ok_or("this broker is not registered yet")?;
            let command = AllocateProducerIds { node, broker_epoch, count: BLOCK };
            let outcome = metadata.propose(command).await.map_err(|error| error.to_string())?;
            if let Outcome::ProducerIds { first, count } = outcome {
                self.add(first, count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_of_each_block_is_allocated_once() {
        let ids = ProducerIds::default();
        assert_eq!(ids.take(0), None);
        ids.add(ProducerId(10), 2);
        ids.add(ProducerId(30), 0);
        ids.add(ProducerId(20), 1);
        assert_eq!([0; 4].map(|lowest| ids.take(lowest)), [Some(10), Some(11), Some(20), None]);
        ids.add(ProducerId(40), 2);
        assert_eq!(ids.take(100), None);
    }
}
