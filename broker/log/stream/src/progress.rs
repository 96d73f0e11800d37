//! A WAL without mirrors and the metadata each record how far the other has come, so that an older copy of either is refused.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{AdvanceSegment, Changed, Image, Level};
use aquifer_tier::Context;
use aquifer_types::{LogIndex, NodeId, SegmentId, StreamId};
use aquifer_wal::{LossPoint, Lsn, Notes, Opened, RecoveredSegment, Wal, WalConfig};
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::OpenError;
use crate::shared::Committed;

/// The least time between two metadata entries about the WAL.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The facts about the metadata that the WAL keeps in its notes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MetadataNotes {
    /// The newest segment when an operator accepted older metadata, or 0.
    accepted_segment: u64,
    /// Up to that segment, the ids from this one on belong to streams that the metadata has lost.
    first_lost_stream: u64,
    /// The counters of the newest image that the WAL's process has seen.
    seen: Counters,
}

/// Values of an image that only grow. The index of the metadata log would not do, because each refused start increases it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Counters {
    brokers_changed: u64,
    topics_changed: u64,
    configs_changed: u64,
    features_changed: u64,
    security_changed: u64,
    next_stream: u64,
    next_object: u64,
    next_producer: u64,
}

impl Counters {
    fn of(image: &Image) -> Self {
        let Changed { brokers, topics, configs, features, security } = image.changed();
        Self {
            brokers_changed: brokers.get(),
            topics_changed: topics.get(),
            configs_changed: configs.get(),
            features_changed: features.get(),
            security_changed: security.get(),
            next_stream: image.next_stream().get(),
            next_object: image.next_object_serial(),
            next_producer: image.next_producer().get().unsigned_abs(),
        }
    }

    /// In the order in which they are stored.
    fn values(self) -> [u64; 8] {
        [
            self.brokers_changed,
            self.topics_changed,
            self.configs_changed,
            self.features_changed,
            self.security_changed,
            self.next_stream,
            self.next_object,
            self.next_producer,
        ]
    }
}

impl MetadataNotes {
    pub(crate) fn of(wal: &Opened) -> Self {
        Self::decode(wal.notes)
    }

    /// The notes of a WAL that has seen this image.
    pub(crate) fn at(self, image: &Image) -> Notes {
        Self { seen: Counters::of(image), ..self }.encode()
    }

    fn decode(notes: Notes) -> Self {
        let [
            accepted_segment,
            first_lost_stream,
            brokers_changed,
            topics_changed,
            configs_changed,
            features_changed,
            security_changed,
            next_stream,
            next_object,
            next_producer,
        ] = notes;
        let seen = Counters {
            brokers_changed,
            topics_changed,
            configs_changed,
            features_changed,
            security_changed,
            next_stream,
            next_object,
            next_producer,
        };
        Self { accepted_segment, first_lost_stream, seen }
    }

    fn encode(self) -> Notes {
        let mut notes = Notes::default();
        notes[..2].copy_from_slice(&[self.accepted_segment, self.first_lost_stream]);
        notes[2..].copy_from_slice(&self.seen.values());
        notes
    }

    fn is_ahead_of(self, image: &Image) -> bool {
        // `aquifer quorum force` continues older metadata on purpose.
        let seen_index = LogIndex(self.seen.brokers_changed);
        let is_forced =
            seen_index < image.applied() && Image::is_recovery_between(seen_index, image.applied());
        let current = Counters::of(image).values();
        let has_higher_counter = self.seen.values().into_iter().zip(current).any(|(seen, now)| seen > now);
        has_higher_counter && !is_forced
    }

    /// Drops the records that depend on metadata whose loss was accepted: those of lost streams, and those after a lost upload.
    pub(crate) fn drop_orphans(self, image: &Image, segments: &mut [RecoveredSegment]) {
        let mut ends = BTreeMap::new();
        for segment in segments.iter_mut().filter(|segment| segment.id <= self.accepted_segment) {
            for (lsn, record) in std::mem::take(&mut segment.records) {
                let Some(stream) = image.stream(StreamId(record.stream)) else { continue };
                let end = ends.entry(record.stream).or_insert(stream.end);
                // The metadata may have assigned the id of a lost stream again.
                let is_stream_lost = record.stream >= self.first_lost_stream;
                let continues_stream = record.first_offset == *end;
                if continues_stream && !is_stream_lost {
                    *end = record.end_offset;
                    segment.records.push((lsn, record));
                }
            }
        }
    }
}

/// Adds what the metadata knows about this node's WAL to its configuration.
pub fn wal_config(image: &Image, node: NodeId, config: WalConfig) -> WalConfig {
    let unmirrored = || image.segments_of(node).filter(|segment| segment.members.is_empty());
    let reached =
        unmirrored().filter(|it| it.reached_lsn > 0).map(|it| (it.id.get(), Lsn(it.reached_lsn))).max();
    let only_copy = unmirrored().next().is_some();
    WalConfig { needed: crate::not_offloaded(image), only_copy, reached, ..config }
}

/// Checks that the metadata is not older than the WAL. The image must be current, and from before this process has registered.
///
/// # Errors
/// It is older, and `accepted` (`wal.accept.loss`) does not have the value from the error.
pub fn check_metadata_age(
    image: &Image,
    wal: &mut Opened,
    accepted: Option<LossPoint>,
) -> Result<(), OpenError> {
    let notes = MetadataNotes::of(wal);
    let segment = wal.newest_segment();
    // A segment's id is the index of the entry that opened it.
    let is_segment_ahead = segment > image.applied().get();
    if !is_segment_ahead && !notes.is_ahead_of(image) {
        return Ok(());
    }
    if image.segment(SegmentId(segment)).is_none() {
        return Err(aquifer_wal::OpenError::StaleSegment { newest: segment }.into());
    }
    let value = LossPoint { segment, sequence: notes.seen.values().into_iter().fold(0, u64::wrapping_add) };
    if accepted != Some(value) {
        return Err(OpenError::OlderMetadata { value });
    }
    warn!(
        "accepted metadata that is older than the WAL, because wal.accept.loss is set. Remove the option now"
    );
    let first_lost_stream = image.next_stream().get();
    wal.notes = MetadataNotes { accepted_segment: segment, first_lost_stream, ..notes }.at(image);
    Ok(())
}

/// Keeps both records current until the streams stop.
pub(crate) async fn run(
    context: Arc<Context>,
    wal: Wal<Committed>,
    (segment, base): (SegmentId, Lsn),
    notes: MetadataNotes,
) -> Result<(), Infallible> {
    let Context { ref metadata, ref stop, node, broker_epoch, .. } = *context;
    let in_wal = async {
        let mut changes = metadata.changes();
        wal.set_notes(notes.at(&metadata.image()));
        while changes.changed().await.is_ok() {
            wal.set_notes(notes.at(&metadata.image()));
        }
    };
    let in_metadata = async {
        let mut reported = base;
        while wal.refusal().is_none() {
            sleep(REPORT_INTERVAL).await;
            let end = wal.usage().committed;
            if end > reported && metadata.image().level() >= Level::INTEGRITY {
                match metadata
                    .propose(AdvanceSegment { segment, node, broker_epoch, reached_lsn: end.0 })
                    .await
                {
                    Ok(_) => reported = end,
                    Err(error) => debug!(%error, "could not record the end of the WAL in the metadata"),
                }
            }
        }
    };
    stop.run_until_cancelled(futures::future::join(in_wal, in_metadata)).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notes_keep_their_released_order() {
        let seen = Counters {
            brokers_changed: 3,
            topics_changed: 4,
            configs_changed: 5,
            features_changed: 6,
            security_changed: 7,
            next_stream: 8,
            next_object: 9,
            next_producer: 10,
        };
        let notes = MetadataNotes { accepted_segment: 1, first_lost_stream: 2, seen };
        assert_eq!(notes.encode(), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
        assert_eq!(MetadataNotes::decode(notes.encode()), notes);
    }
}
