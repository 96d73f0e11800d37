//! Opening the streams of a broker: checks the store, recovers the WAL, and opens a new segment.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use aquifer_client::MetadataClient;
use aquifer_image::Image;
use aquifer_runtime::{Clock, OnEnd, Pool, TaskGroup};
use aquifer_spool::Spool;
use aquifer_tier::marker::{StoreCheck, until_answered_or_missed};
use aquifer_tier::{Context, Tier, UnusableStore, fence};
use aquifer_types::{BrokerEpoch, DiskId, NodeId, SegmentId};
use aquifer_wal::{Ensemble, Recovered, RecoveredSegment};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::cold::readers::Readers;
use crate::mirroring::{self, Mirroring, Roller, RollerHandles};
use crate::moved_tails::MovedTails;
use crate::progress::{self, MetadataNotes};
use crate::recovery::{self, Gaps, Tails};
use crate::segment::{self, CopyLimits, Segments};
use crate::shared::{Committed, EVICTABLE_LIMIT, Shared};
use crate::signals::Signals;
use crate::stream::StreamInner;
use crate::upload::{OldSegments, Uploader};
use crate::{
    Describe, Durability, OpenError, StoreSet, Streams, StreamsConfig, catch_up, excerpts, points, readiness,
    retiring,
};

/// The services that streams use.
#[derive(Debug)]
pub struct StreamsParts {
    /// The WAL, opened and not started.
    pub wal: aquifer_wal::Opened,
    /// The object stores.
    pub stores: StoreSet,
    /// The spool. Without it, nothing is offloaded and no partition opens while the store is unavailable.
    pub spool: Option<Spool>,
    /// The metadata, with this broker registered.
    pub metadata: MetadataClient,
    /// This node.
    pub node: NodeId,
    /// The epoch of this broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// The WAL's disk.
    pub disk: DiskId,
    /// How the WAL is mirrored, if at all. The mirrored segments of this node's earlier processes must
    /// already have been taken over.
    pub mirroring: Option<Mirroring>,
    /// Extracts the batch metadata that the WAL does not store.
    pub describe: Describe,
    /// Wall time.
    pub clock: Clock,
    /// Runs the tasks. Shut the streams down before the group stops, as nothing is offloaded after that.
    pub tasks: TaskGroup,
}

impl Streams {
    /// Recovers the records of an earlier process from the WAL into memory, opens a segment for this one, and starts to offload.
    /// The caller then starts `aquifer-maintenance`, without which objects are neither merged nor deleted.
    ///
    /// Waits only briefly for the store. A node without a WAL that cannot do without the store waits up to [`StreamsConfig::store_wait`].
    ///
    /// # Errors
    /// The store check, the WAL recovery or the opening of the segment failed. The message states the remedy.
    pub fn open(
        config: StreamsConfig,
        parts: StreamsParts,
    ) -> BoxFuture<'static, Result<Streams, OpenError>> {
        Box::pin(Self::recover_and_start(config, parts))
    }

    async fn recover_and_start(config: StreamsConfig, parts: StreamsParts) -> Result<Streams, OpenError> {
        let StreamsParts {
            mut wal,
            stores,
            spool,
            metadata,
            node,
            broker_epoch,
            disk,
            mirroring,
            describe,
            clock,
            tasks,
        } = parts;
        let unlisted = config.durability == Durability::Store;
        assert!(!unlisted || mirroring.is_none(), "a WAL that is only a buffer has no mirrors");
        let image = metadata.image();
        let cluster = image.cluster_id().ok_or(OpenError::NotBootstrapped)?;
        let check = StoreCheck::new(&stores, &metadata, node, broker_epoch);
        let can_park = spool.as_ref().is_some_and(Spool::is_on);
        let needs_store = wal.blank
            && (!can_park || until_answered_or_missed(check.store, &metadata, config.store_wait).await?);
        let checked_at = Instant::now();
        let uses_cache = spool.as_ref().and_then(Spool::cache).is_some_and(|it| it.is_enabled(&image));
        let checked = match Box::pin(check.check_at_start(needs_store, can_park, config.store_wait)).await {
            // Some broker may have the missing objects in its cache, and can upload them only in a running cluster.
            Err(error @ UnusableStore::StaleStore { lacks_only_objects: true, .. })
                if can_park && uses_cache =>
            {
                Err(error.into())
            }
            checked => checked?,
        };
        if let Err(missing) = check_wal_is_present(&image, node, wal.blank) {
            if !config.accept_blank_wal {
                return Err(missing);
            }
            warn!(%missing, "accepted data loss because wal.accept.blank=true: records that had not been uploaded are lost. Remove the option now");
        } else if config.accept_blank_wal && image.backlog().next().is_none() {
            warn!(
                "wal.accept.blank=true is not needed; remove it, or starting without the WAL disk mounted will lose the records on that disk"
            );
        }
        let mut recovered = only_here(&image, node, std::mem::take(&mut wal.recovered))?;
        let notes = MetadataNotes::of(&wal);
        notes.drop_orphans(&image, &mut recovered);
        wal.notes = notes.at(&image);
        let old_segments = old_segments(&image, node, &recovered);
        let records = recovered.into_iter().flat_map(|segment| segment.records);
        let tails = recovery::split(&image, records, Gaps::Refused, describe)?;
        wal.confirm_blank().await?;
        let listed = match &mirroring {
            Some(mirroring) => mirroring.first_members(&metadata, node).await,
            None => Vec::new(),
        };
        let members: Vec<_> = listed.iter().map(mirroring::member).collect();
        let needed = mirroring.as_ref().map_or(1, |mirroring| mirroring.needed(members.len()));
        let needed = u32::try_from(needed).expect("a few copies");
        let segment = match config.durability {
            Durability::Wal => segment::open(&metadata, (node, broker_epoch), disk, listed, needed).await?,
            // This segment is never recovered, so the metadata need not list it. The index of the
            // registration entry serves as its id, because it exceeds all earlier segment ids.
            Durability::Store => SegmentId(broker_epoch.get()),
        };
        let sink: fn(&mut Vec<Committed>) = match config.durability {
            Durability::Wal => publish,
            // The uploader publishes their ends.
            Durability::Store => Vec::clear,
        };
        let ensemble = match &mirroring {
            Some(mirroring) => mirroring.ensemble(segment, &members),
            None => Ensemble::alone(),
        };
        let wal = wal.start_with(segment.get(), ensemble, sink, &tasks).await?;
        let unoffloaded_max_bytes = config.unoffloaded_max_bytes.min(wal.usage().capacity_bytes).max(1);
        let config = StreamsConfig {
            upload_bytes: config.upload_bytes.clamp(1, (unoffloaded_max_bytes / 4).max(1)),
            uploads_in_flight: config.uploads_in_flight.max(1),
            unoffloaded_max_bytes,
            ..config
        };
        let stop = tasks.stopping().child_token();
        let unfinished = aquifer_tier::Unfinished::default();
        let context = Arc::new(Context {
            config,
            metadata,
            clock,
            tasks,
            stop,
            node,
            broker_epoch,
            cluster,
            unfinished,
        });
        let shared = Arc::new(Shared {
            tier: Tier::new(Arc::clone(&context), stores, spool),
            readers: Readers::new(context.config.block_cache_bytes),
            encoders: Pool::background_unless_simulated("aquifer-upload").unwrap_or_else(|error| {
                warn!(%error, "could not start the threads that encode uploads; the main threads encode them");
                Pool::none()
            }),
            context,
            wal,
            segments: Arc::new(Segments::new(segment, members.len() + 1, CopyLimits::of(mirroring.as_ref()))),
            moved_tails: MovedTails::default(),
            streams: Mutex::new(HashMap::new()),
            dirty: Mutex::new(BTreeMap::new()),
            renewing: Mutex::new(BTreeMap::new()),
            evictable: Mutex::new(VecDeque::new()),
            evictable_limit: AtomicUsize::new(EVICTABLE_LIMIT),
            retiring: Mutex::default(),
            signals: Arc::new(Signals::new()),
            gauges: Arc::default(),
            #[cfg(test)]
            faults: Default::default(),
        });
        fence::record(&shared.tier.access, checked_at, &checked);
        restore(&shared, &image, tails);
        start_tasks(&shared, old_segments);
        if let Some(mirroring) = mirroring {
            let handles = RollerHandles {
                context: shared.context.clone(),
                wal: shared.wal.clone(),
                segments: shared.segments.clone(),
                signals: shared.signals.clone(),
            };
            let roller = Roller::new(handles, mirroring, disk, segment, members);
            shared.context.tasks.spawn("wal-roller", OnEnd::StopGroup, roller.run());
        } else if !unlisted {
            let begun = (segment, shared.wal.usage().committed);
            let recording = progress::run(shared.context.clone(), shared.wal.clone(), begun, notes);
            shared.context.tasks.spawn("wal-progress", OnEnd::StopGroup, recording);
        }
        Ok(Streams(shared))
    }
}

/// Starts the background tasks, each with the handles that it uses.
fn start_tasks(shared: &Arc<Shared>, old_segments: Option<OldSegments>) {
    let Shared { context, tier: Tier { access, cold, .. }, wal, segments, signals, gauges, .. } = &**shared;
    let tasks = &context.tasks;
    tasks.spawn("uploader", OnEnd::StopGroup, Uploader::new(shared.clone(), old_segments).run());
    tasks.spawn("store-fence", OnEnd::StopGroup, fence::run(access.clone()));
    let participant = points::Participant { context: context.clone(), signals: signals.clone() };
    tasks.spawn("restore-points", OnEnd::StopGroup, points::run(participant));
    tasks.spawn("retiring-streams", OnEnd::StopGroup, retiring::run(Streams(shared.clone())));
    let monitor = readiness::Monitor {
        context: context.clone(),
        wal: wal.clone(),
        segments: segments.clone(),
        gauges: gauges.clone(),
    };
    tasks.spawn("commit-monitor", OnEnd::StopGroup, readiness::run(monitor));
    if let Some(spool) = &access.spool {
        let uploader = catch_up::SpoolUploader {
            context: context.clone(),
            access: access.clone(),
            cold: cold.clone(),
            gauges: gauges.clone(),
        };
        tasks.spawn("catch-up", OnEnd::StopGroup, catch_up::run(uploader, spool.clone()));
        tasks.spawn("excerpts", OnEnd::StopGroup, excerpts::run(cold.clone(), spool.clone()));
        tasks.spawn("spooled-batches", OnEnd::StopGroup, shared.clone().cover_spooled());
    }
}

/// The WAL's sink: publishes the durable ends of streams. Of adjacent records of a stream only the last one counts.
fn publish(committed: &mut Vec<Committed>) {
    let mut committed = committed.drain(..).peekable();
    while let Some(Committed { stream, end }) = committed.next() {
        if committed.peek().is_none_or(|next| !Arc::ptr_eq(&next.stream, &stream)) {
            stream.publish(end);
        }
    }
}

/// Rejects an empty WAL if the metadata lists a segment that only this node's disk had. The disk was
/// replaced, wiped or not mounted.
fn check_wal_is_present(image: &Image, node: NodeId, blank: bool) -> Result<(), OpenError> {
    // Include closed segments, which are listed until they are fully offloaded.
    match image.segments_of(node).filter(|segment| segment.members.is_empty()).last() {
        Some(segment) if blank => Err(OpenError::BlankWal { segment: segment.id, disk: segment.disk }),
        _ => Ok(()),
    }
}

/// The recovered segments that only this WAL has: those that the metadata lists. The others are fully offloaded, and this copy may have
/// records that were never acknowledged.
fn only_here(image: &Image, node: NodeId, recovered: Recovered) -> Result<Vec<RecoveredSegment>, OpenError> {
    if let Some(left) = image.segments_left_by(node).next() {
        return Err(OpenError::NotTakenOver { segment: left.id });
    }
    let mut segments = recovered.segments;
    segments.retain(|segment| image.segment(SegmentId(segment.id)).is_some_and(|known| known.owner == node));
    Ok(segments)
}

fn old_segments(image: &Image, node: NodeId, recovered: &[RecoveredSegment]) -> Option<OldSegments> {
    let end_lsn = recovered.iter().map(|segment| segment.end.0).max().unwrap_or(0);
    let ends: HashMap<_, _> =
        recovered.iter().map(|segment| (SegmentId(segment.id), segment.end.0)).collect();
    // The end of a trimmed segment is unknown, but the end of the log is an upper bound.
    let end_of = |id| ends.get(&id).copied().filter(|end| *end > 0).unwrap_or(end_lsn);
    let segments: Vec<_> = image.segments_of(node).map(|segment| (segment.id, end_of(segment.id))).collect();
    (!segments.is_empty()).then_some(OldSegments { end_lsn, segments })
}

/// Puts recovered records into the log caches.
fn restore(shared: &Arc<Shared>, image: &Image, tails: Tails) {
    let (mut records, mut bytes) = (0, 0);
    let streams = tails.len();
    for (id, tail) in tails {
        let known = image.stream(id).expect("recovery keeps only streams that exist");
        let stream = Arc::new(StreamInner::new(id, known.start, known.end, Arc::clone(shared)));
        for (lsn, batch) in tail {
            records += 1;
            bytes += batch.payload.len();
            stream.recover(batch, lsn);
        }
        shared.streams.lock().insert(id, stream);
    }
    if records > 0 {
        info!(records, bytes, streams, "recovered records from the WAL that had not been uploaded");
    }
}
