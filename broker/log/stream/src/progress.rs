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

/// What the WAL's notes say about the metadata.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MetadataNotes {
    counters: [u64; 8],
    /// The newest segment when an operator accepted older metadata, or 0.
    accepted_segment: u64,
    /// Up to that segment, the ids from this one on belong to streams that the metadata has lost.
    first_lost_stream: u64,
}

/// Values that only grow. The index of the metadata log would not do, because each refused start increases it.
fn counters(image: &Image) -> [u64; 8] {
    let Changed { brokers, topics, configs, features, security } = image.changed();
    let (streams, objects) = (image.next_stream().get(), image.next_object_serial());
    let producers = image.next_producer().get().unsigned_abs();
    [brokers.0, topics.0, configs.0, features.0, security.0, streams, objects, producers]
}

impl MetadataNotes {
    pub(crate) fn of(wal: &Opened) -> Self {
        let [accepted_segment, first_lost_stream, counters @ ..] = wal.notes;
        Self { counters, accepted_segment, first_lost_stream }
    }

    /// The notes of a WAL that has seen this image.
    pub(crate) fn at(self, image: &Image) -> Notes {
        let mut notes = Notes::default();
        notes[..2].copy_from_slice(&[self.accepted_segment, self.first_lost_stream]);
        notes[2..].copy_from_slice(&counters(image));
        notes
    }

    fn is_ahead_of(self, image: &Image) -> bool {
        // `aquifer quorum force` continues older metadata on purpose.
        let seen = LogIndex(self.counters[0]);
        let is_forced = seen < image.applied() && Image::is_recovery_between(seen, image.applied());
        !is_forced && self.counters.into_iter().zip(counters(image)).any(|(seen, now)| seen > now)
    }

    /// Drops the records that depend on metadata whose loss was accepted: those of lost streams, and those after a lost upload.
    pub(crate) fn drop_orphans(self, image: &Image, segments: &mut [RecoveredSegment]) {
        let mut ends = BTreeMap::new();
        for segment in segments.iter_mut().filter(|segment| segment.id <= self.accepted_segment) {
            segment.records.retain(|(_, record)| {
                let Some(stream) = image.stream(StreamId(record.stream)) else { return false };
                let end = ends.entry(record.stream).or_insert(stream.end);
                let continues = record.stream < self.first_lost_stream && record.first_offset == *end;
                if continues {
                    *end = record.end_offset;
                }
                continues
            });
        }
    }
}

/// Adds what the metadata knows about this node's WAL to its configuration.
pub fn wal_config(image: &Image, node: NodeId, config: WalConfig) -> WalConfig {
    let unmirrored = || image.segments_of(node).filter(|segment| segment.members.is_empty());
    let reached =
        unmirrored().filter(|it| it.reached_lsn > 0).map(|it| (it.id.get(), Lsn(it.reached_lsn))).max();
    let (needed, only_copy) = (crate::not_offloaded(image), unmirrored().next().is_some());
    WalConfig { needed, only_copy, reached, ..config }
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
    let (notes, segment) = (MetadataNotes::of(wal), wal.newest_segment());
    if segment <= image.applied().get() && !notes.is_ahead_of(image) {
        return Ok(());
    }
    if image.segment(SegmentId(segment)).is_none() {
        return Err(aquifer_wal::OpenError::StaleSegment { newest: segment }.into());
    }
    let value = LossPoint { segment, sequence: notes.counters.into_iter().fold(0, u64::wrapping_add) };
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
