//! The handover of excerpts before a broker is forgotten.
//!
//! The metadata does not list excerpts, and during an outage of the store they are the only way to open partitions. Brokers fetch the
//! excerpts that they should keep by themselves. The active controller compares the brokers' lists, and forgets a decommissioned broker
//! only when others have fetched what it holds.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{Image, Level, ObjectState};
use aquifer_peer::Peers;
use aquifer_types::{Counted, NodeId, ObjectId};
use futures::future::{BoxFuture, join_all};

use crate::{placement, remote};

/// The number of other brokers that must have each excerpt, if the cluster is large enough. It is the same as
/// for spooled objects.
const OTHER_COPIES: usize = 2;

/// The excerpts on one broker. `None` if its release cannot list them.
type Listing = Option<BTreeSet<ObjectId>>;

/// Checks that other brokers have the excerpts of `node`, which is being decommissioned. A dead broker has none to hand over.
///
/// # Errors
/// Why the broker must not be forgotten yet, as a sentence about it.
pub fn check_handover<'a>(
    peers: &'a Peers,
    image: &'a Image,
    node: NodeId,
) -> BoxFuture<'a, Result<(), String>> {
    Box::pin(async move {
        if image.level() < Level::SPOOL || !image.is_live(node) {
            return Ok(());
        }
        let own = remote::excerpts(peers, node).await;
        let own = own.map_err(|reason| {
            format!("the node did not report which checkpoints its spool holds: {reason}")
        })?;
        let is_committed =
            |object: &ObjectId| matches!(image.object(*object), Some(ObjectState::Committed { .. }));
        let objects = own.into_iter().flatten().filter(is_committed);
        let keepers: Vec<_> = objects.map(|object| (object, placement::keepers(image, object))).collect();
        let brokers: BTreeSet<NodeId> = keepers.iter().flat_map(|(_, keepers)| keepers).copied().collect();
        let list = async |broker| Some((broker, remote::excerpts(peers, broker).await.ok()?));
        // A broker that does not answer counts as having no excerpts.
        let listings: BTreeMap<_, _> =
            join_all(brokers.into_iter().map(list)).await.into_iter().flatten().collect();
        match keepers.iter().filter(|(object, keepers)| !is_handed_over(*object, keepers, &listings)).count()
        {
            0 => Ok(()),
            left => Err(format!(
                "its spool holds the checkpoints of {} that have not been copied to enough other brokers yet",
                Counted(left, "object")
            )),
        }
    })
}

fn is_handed_over(object: ObjectId, keepers: &[NodeId], listings: &BTreeMap<NodeId, Listing>) -> bool {
    // An older release cannot confirm a copy, and must not block the decommission.
    let has_it = |listing: &&Listing| listing.as_ref().is_none_or(|objects| objects.contains(&object));
    let copies = keepers.iter().filter_map(|keeper| listings.get(keeper)).filter(has_it).count();
    copies >= OTHER_COPIES.min(keepers.len())
}

#[cfg(test)]
mod tests {
    use aquifer_disk::{SimulatedDisk, SimulatedFaults};
    use aquifer_image::{CommitObject, CreateTopic, DrainBroker, FenceBroker, PrepareObjects, StreamRange};
    use aquifer_peer::channels::{ALL, SPOOL_PUT, SPOOL_READ, SPOOL_ROOM};
    use aquifer_peer::{Channel, Listener, SimulatedNetwork};
    use aquifer_runtime::{Random, TaskGroup};
    use aquifer_types::{ClusterId, TopicId};
    use bytes::Bytes;
    use futures::{StreamExt as _, stream};
    use uuid::Uuid;

    use super::*;
    use crate::content::Key;
    use crate::placement::tests::{apply, cluster};
    use crate::{Excerpt, Quota, SpoolConfig, SpoolFiles};

    const LEAVER: NodeId = NodeId(4);
    const OBJECT: ObjectId = ObjectId(1);

    /// Four brokers and one committed object. The fourth broker is being decommissioned.
    fn image() -> Image {
        let mut image = cluster(&["a"; 4]);
        let (node, id) = (NodeId(1), TopicId(Uuid::from_u128(9)));
        let broker_epoch = image.broker_epoch(node).unwrap();
        let (name, configs) = ("t".to_owned(), Vec::new());
        apply(&mut image, CreateTopic { name, id, replication_factor: 1, configs, leaders: vec![node] });
        apply(&mut image, PrepareObjects { node, broker_epoch, count: 1, now_ms: 0, time_limit_ms: 1_000 });
        let stream = image.partition(id, 0).unwrap().meta;
        let range = StreamRange {
            stream,
            first: 0,
            end: 1,
            records: 1,
            bytes: 9,
            max_timestamp_ms: -1,
            replaces_older: true,
        };
        let ranges = vec![range];
        apply(
            &mut image,
            CommitObject {
                node,
                broker_epoch,
                object: OBJECT,
                size_bytes: 99,
                now_ms: 0,
                ranges,
                index_bytes: 0,
                is_final: false,
            },
        );
        apply(&mut image, DrainBroker { node: LEAVER, for_good: true });
        image
    }

    /// Starts brokers 1 to 4; the last one knows only `leaver_channels`. Returns the port of the first one, and all spools.
    async fn brokers(network: &SimulatedNetwork, leaver_channels: &[Channel]) -> (Peers, Vec<SpoolFiles>) {
        let (tasks, mut ports, mut spools) = (TaskGroup::new(), Vec::new(), Vec::new());
        for node in (1..=4).map(NodeId) {
            let address = format!("host-{node}:1");
            let channels = if node == LEAVER { leaver_channels } else { ALL };
            let peers = Peers::new(node, 1, channels, network.transport(node, &address), &tasks);
            let disk = SimulatedDisk::new(1, SimulatedFaults::default()).attach().unwrap();
            let files =
                SpoolFiles::open(&SpoolConfig::default(), disk, ClusterId(Uuid::nil())).await.unwrap();
            let listener = Listener::start(&peers);
            if channels.len() == ALL.len() {
                crate::serve(&files, &listener);
            }
            ports.push(peers);
            ports[0].set_address(node, &address);
            spools.push(files);
        }
        (ports.swap_remove(0), spools)
    }

    async fn keep(files: &SpoolFiles, object: ObjectId) {
        let content = Excerpt::whole(vec![Bytes::from_static(b"checkpoint")]).into_content();
        let file = files.reserve(Key::Excerpt(object), content.length, Quota::Ordinary).await.unwrap();
        file.write(stream::iter(content.parts).map(Ok)).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_live_broker_stays_until_two_others_have_its_excerpts() {
        let (mut image, network) = (image(), SimulatedNetwork::new(Random::seeded(1)));
        let (peers, spools) = brokers(&network, ALL).await;
        keep(&spools[3], ObjectId(77)).await;
        assert_eq!(check_handover(&peers, &image, LEAVER).await, Ok(()), "no such object is committed");
        keep(&spools[3], OBJECT).await;
        for other in &spools[..2] {
            let reason = check_handover(&peers, &image, LEAVER).await.unwrap_err();
            assert!(reason.contains("checkpoints of 1 object"), "{reason}");
            keep(other, OBJECT).await;
        }
        assert_eq!(check_handover(&peers, &image, LEAVER).await, Ok(()));

        network.set_cut(NodeId(1), LEAVER, true);
        assert!(check_handover(&peers, &image, LEAVER).await.unwrap_err().contains("did not report"));
        let broker_epoch = image.broker_epoch(LEAVER).unwrap();
        apply(&mut image, FenceBroker { node: LEAVER, broker_epoch });
        assert_eq!(check_handover(&peers, &image, LEAVER).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_of_an_older_release_is_not_waited_for() {
        let network = SimulatedNetwork::new(Random::seeded(1));
        let (peers, spools) = brokers(&network, &[SPOOL_PUT, SPOOL_READ, SPOOL_ROOM]).await;
        keep(&spools[3], OBJECT).await;
        assert_eq!(check_handover(&peers, &image(), LEAVER).await, Ok(()));
    }
}
