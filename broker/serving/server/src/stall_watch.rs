//! Helps librdkafka clients that would stop looking for their group coordinator (librdkafka issue 5511).
//!
//! `send_offsets_to_transaction` stalls beyond its timeout if three lookups of the coordinator fail, or if librdkafka has discarded its
//! handle of the cached coordinator. It discards the handle of a broker that leaves the metadata, and all handles when all brokers are
//! down. The client looks for the coordinator again only when one of its connections opens or closes.
//!
//! The broker therefore closes a connection that is silent between AddOffsetsToTxn and EndTxn, or after a failed lookup. The client
//! reconnects, and its transaction is unaffected, also if the producer was merely busy.
//!
//! An admin client stalls in the same way, but its requests do not reveal it. [`StallWatch::broker_list_delay`] removes one cause.

use std::future::pending;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_coordinator::{OFFSETS_TOPIC, partition_for};
use aquifer_image::Image;
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::debug;

use crate::moves::{Key, MoveHistory};
use crate::view;

/// librdkafka ignores a closed connection for one second after it has looked for the coordinator.
const SILENCE: Duration = Duration::from_secs(3);
/// How long librdkafka caches an unused coordinator by default. An earlier change of the brokers cannot cause a stall.
const CACHE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Clients reconnect within this time. By default, librdkafka waits at most 10 s between attempts.
const RECONNECTION_PERIOD: Duration = Duration::from_secs(30);
/// How long librdkafka may need to send a pending lookup on a new connection.
const LOOKUP_DELAY: Duration = Duration::from_millis(10);

/// What the requests of one connection reveal about a stall.
#[derive(Debug, Default)]
pub(crate) struct StallWatch(Mutex<Client>);

#[derive(Debug, Default)]
struct Client {
    is_librdkafka: bool,
    is_transactional: bool,
    has_listed_brokers: bool,
    /// The partition of `__consumer_offsets` whose leader the client needs.
    awaited: Option<Key>,
}

impl StallWatch {
    /// Bindings of librdkafka replace its name, but most keep it in the version.
    pub(crate) fn set_software(&self, name: &str, version: &str) {
        self.0.lock().is_librdkafka =
            name.contains("rdkafka") || version.contains("rdkafka") || name.starts_with("confluent-kafka");
    }

    pub(crate) fn set_transactional(&self) {
        self.0.lock().is_transactional = true;
    }

    /// How long to hold back a Metadata response that lists only the brokers.
    ///
    /// librdkafka closes its bootstrap connection when it reads the first such response, and does not reliably repeat a coordinator
    /// lookup that it has sent in the meantime. The delay lets both responses leave in one write.
    ///
    /// The delay can cost a new idempotent producer up to a second, so it applies only while clients return to a restarted broker.
    pub(crate) fn broker_list_delay(&self, moves: &MoveHistory) -> Option<Duration> {
        let mut client = self.0.lock();
        let is_first = !std::mem::replace(&mut client.has_listed_brokers, true);
        (client.is_librdkafka && is_first && moves.since_start_with_groups()? < RECONNECTION_PERIOD)
            .then_some(LOOKUP_DELAY)
    }

    /// The client needs the coordinator of this group next.
    pub(crate) fn begin(&self, image: &Image, group_id: &str) {
        let mut client = self.0.lock();
        if client.is_librdkafka && client.is_transactional {
            let topic = image.topic_by_name(OFFSETS_TOPIC);
            client.awaited =
                topic.map(|topic| (topic.id, partition_for(group_id, topic.partition_count.unsigned_abs())));
        }
    }

    /// The client has made progress.
    pub(crate) fn end(&self) {
        self.0.lock().awaited = None;
    }

    /// Completes when the connection should be closed. The caller drops the future when the next request arrives.
    pub(crate) async fn until_stalled(&self, moves: &MoveHistory, metadata: &MetadataClient) {
        let awaited = self.0.lock().awaited;
        let Some((topic, index)) = awaited else { return pending().await };
        loop {
            sleep(SILENCE).await;
            let image = metadata.image();
            let coordinator = image.partition(topic, index).and_then(|it| view::live_leader(&image, it));
            // After a more recent change, the client may just have looked for the coordinator.
            if coordinator.is_some() && (SILENCE..CACHE_LIFETIME).contains(&moves.since_brokers_changed()) {
                return debug!(
                    "closing the connection of a producer that may have lost its group coordinator"
                );
            }
        }
    }
}
