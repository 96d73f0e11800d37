//! Snapshots contain an image's primary state. The derived indexes are rebuilt when a snapshot is read.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_types::{ClusterId, LogIndex, NodeId, ObjectId, SegmentId, StoreId, StreamId, Symptom, TopicId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::command::ConfigResource;
use crate::disks::NodeDisks;
use crate::entities::{
    Broker, CommittedRange, ObjectState, Parked, Partition, Reassignment, Segment, Stream, Topic, is_default,
};
use crate::erasure::Erasures;
use crate::features::Level;
use crate::generations::Generations;
use crate::image::{Changed, Configs, Image};
use crate::kept::Held;
use crate::links::Link;
use crate::manifests::Manifest;
use crate::packed::{Packing, Unpacked};
use crate::recovery::Recovery;
use crate::security::Security;
use crate::stream_rows::{NewRows, RangeRow, Runs, StreamRows};
use crate::table::Pair;
use crate::tables::Tables;

/// The serialized form, which borrows from the image. Its fields match [`SnapshotRead`].
#[derive(Serialize)]
pub(crate) struct SnapshotWritten<'a> {
    applied: LogIndex,
    cluster_id: Option<ClusterId>,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    features: &'a OrdMap<String, i16>,
    #[serde(skip_serializing_if = "Security::is_empty")]
    security: &'a Security,
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<StoreId>,
    #[serde(skip_serializing_if = "is_default")]
    generations: Generations,
    #[serde(skip_serializing_if = "Option::is_none")]
    recovery: Option<&'a Recovery>,
    changed: Changed,
    next_stream: u64,
    next_object: u64,
    next_producer: i64,
    brokers: &'a OrdMap<NodeId, Arc<Broker>>,
    #[serde(skip_serializing_if = "OrdSet::is_empty")]
    decommissioned: &'a OrdSet<NodeId>,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    degraded: &'a OrdMap<NodeId, Symptom>,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    disks: &'a OrdMap<NodeId, NodeDisks>,
    #[serde(skip_serializing_if = "is_default")]
    balancing_paused: bool,
    topics: &'a OrdMap<TopicId, Arc<Topic>>,
    partitions: &'a OrdMap<(TopicId, i32), Partition>,
    assigned: &'a OrdMap<(TopicId, i32), Arc<[NodeId]>>,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    reassignments: &'a OrdMap<(TopicId, i32), Reassignment>,
    configs: &'a OrdMap<ConfigResource, Configs>,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    links: &'a OrdMap<Arc<str>, Arc<Link>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    erasures: Option<&'a Erasures>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tables: Option<&'a Tables>,
    streams: NewRows<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ranges: Option<NewRows<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    objects: Option<&'a OrdMap<ObjectId, ObjectState>>,
    /// Replaces `ranges` and `objects` from [`Level::SCALE`] on.
    #[serde(skip_serializing_if = "Option::is_none")]
    packed: Option<(NewRows<'a>, Packing<'a, ObjectState>, Packing<'a, Manifest>)>,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    parked: &'a OrdMap<ObjectId, Arc<Parked>>,
    segments: &'a OrdMap<SegmentId, Arc<Segment>>,
}

/// The deserialized form. A later release adds its fields here with `#[serde(default)]`.
#[derive(Deserialize)]
pub(crate) struct SnapshotRead {
    applied: LogIndex,
    cluster_id: Option<ClusterId>,
    #[serde(default)]
    features: OrdMap<String, i16>,
    #[serde(default)]
    security: Security,
    #[serde(default)]
    store: Option<StoreId>,
    #[serde(default)]
    generations: Generations,
    #[serde(default)]
    recovery: Recovery,
    changed: Changed,
    next_stream: u64,
    next_object: u64,
    next_producer: i64,
    brokers: OrdMap<NodeId, Arc<Broker>>,
    #[serde(default)]
    decommissioned: OrdSet<NodeId>,
    #[serde(default)]
    degraded: OrdMap<NodeId, Symptom>,
    #[serde(default)]
    disks: OrdMap<NodeId, NodeDisks>,
    #[serde(default)]
    balancing_paused: bool,
    topics: OrdMap<TopicId, Arc<Topic>>,
    partitions: OrdMap<(TopicId, i32), Partition>,
    #[serde(default)]
    assigned: OrdMap<(TopicId, i32), Arc<[NodeId]>>,
    #[serde(default)]
    reassignments: OrdMap<(TopicId, i32), Reassignment>,
    configs: OrdMap<ConfigResource, Configs>,
    #[serde(default)]
    links: OrdMap<Arc<str>, Arc<Link>>,
    #[serde(default)]
    erasures: Erasures,
    #[serde(default)]
    tables: Tables,
    streams: BTreeMap<StreamId, Stream>,
    #[serde(default)]
    ranges: BTreeMap<(StreamId, u64), RangeRow>,
    #[serde(default)]
    objects: OrdMap<ObjectId, ObjectState>,
    packed: Option<UnpackedTables>,
    #[serde(default)]
    parked: OrdMap<ObjectId, Arc<Parked>>,
    segments: OrdMap<SegmentId, Arc<Segment>>,
}

type UnpackedTables = (Unpacked<CommittedRange, Runs>, Unpacked<ObjectState>, Unpacked<Manifest>);

impl<'a> SnapshotWritten<'a> {
    /// `streams` compares the image's streams with those of the base.
    pub(crate) fn of(image: &'a Image, streams: &'a [Pair<'a>]) -> Self {
        let is_packed = image.level() >= Level::SCALE;
        Self {
            applied: image.applied,
            cluster_id: image.cluster_id,
            features: &image.features,
            security: &image.security,
            store: image.store,
            generations: image.generations,
            recovery: (!is_default(&image.recovery)).then_some(&image.recovery),
            changed: image.changed,
            next_stream: image.next_stream,
            next_object: image.next_object,
            next_producer: image.next_producer,
            brokers: &image.brokers,
            decommissioned: &image.decommissioned,
            degraded: &image.degraded,
            disks: &image.disks,
            balancing_paused: image.balancing_paused,
            topics: &image.topics,
            partitions: &image.partitions,
            assigned: &image.assigned,
            reassignments: &image.reassignments,
            configs: &image.configs,
            links: &image.links,
            erasures: (!is_default(&image.erasures)).then_some(&image.erasures),
            tables: (!is_default(&image.tables)).then_some(&image.tables),
            streams: NewRows::Streams(streams),
            ranges: (!is_packed).then_some(NewRows::Ranges(streams)),
            objects: (!is_packed).then_some(&image.objects),
            packed: is_packed.then_some((
                NewRows::PackedRanges(streams),
                Packing(&image.objects),
                Packing(&image.manifests),
            )),
            parked: &image.parked,
            segments: &image.segments,
        }
    }
}

impl SnapshotRead {
    /// The image without its streams and its derived indexes, and the rows of its streams. Both are unchecked.
    pub(crate) fn into_facts(self) -> (Image, StreamRows) {
        let (ranges, objects, manifests) = match self.packed {
            Some((ranges, objects, manifests)) => (ranges.0, objects.0, manifests.0),
            None => {
                let mut ranges = Runs::default();
                ranges.extend(self.ranges.into_iter().map(|(key, row)| ((), row.at(key))));
                (ranges, self.objects, OrdMap::new())
            }
        };
        let image = Image {
            applied: self.applied,
            cluster_id: self.cluster_id,
            features: self.features,
            security: self.security,
            store: self.store,
            generations: self.generations,
            recovery: self.recovery,
            changed: self.changed,
            next_stream: self.next_stream,
            next_object: self.next_object,
            next_producer: self.next_producer,
            brokers: self.brokers,
            decommissioned: self.decommissioned,
            degraded: self.degraded,
            disks: self.disks,
            balancing_paused: self.balancing_paused,
            topics: self.topics,
            partitions: self.partitions,
            assigned: self.assigned,
            reassignments: self.reassignments,
            configs: self.configs,
            links: self.links,
            erasures: self.erasures,
            tables: self.tables,
            manifests,
            objects,
            parked: self.parked,
            segments: self.segments,
            ..Image::default()
        };
        (image, StreamRows { streams: self.streams, ranges })
    }
}

/// Adds the rows of the streams, rebuilds the derived indexes, and checks the image's invariants.
pub(crate) fn complete(mut image: Image, rows: StreamRows) -> Result<Image, String> {
    rows.load_into(&mut image)?;
    derive(&mut image);
    image.check().map(|()| image).map_err(|violation| violation.to_string())
}

/// Fills the derived indexes from the primary state.
pub(crate) fn derive(image: &mut Image) {
    image.topic_names = image.topics.values().map(|topic| (Arc::clone(&topic.name), topic.id)).collect();
    image.canonical_names =
        image.topics.values().map(|topic| (crate::names::canonical(&topic.name), topic.id)).collect();
    image.moving = image.partitions.iter().filter_map(|(key, it)| Some((*key, it.moving?.to))).collect();
    let mut led: BTreeMap<NodeId, OrdSet<(TopicId, i32)>> = BTreeMap::new();
    for (&key, partition) in &image.partitions {
        if let Some(leader) = partition.leader {
            led.entry(leader).or_default().insert(key);
        }
    }
    image.led = led.into_iter().collect();
    let deleted = image.recovery.deleted.values().flat_map(|deleted| &deleted.partitions);
    for partition in image.partitions.values().chain(deleted) {
        image.streams.follow_leader(partition);
    }
    image.prepared.clear();
    image.marked.clear();
    image.sparse.clear();
    image.held = Held::default();
    for (.., object) in image.recovery.kept.holds.keys() {
        *image.held.counts.entry(*object).or_default() += 1;
    }
    for (&id, state) in &image.objects.clone() {
        match *state {
            ObjectState::Prepared { deadline_ms, .. } => {
                image.prepared.insert((deadline_ms, id));
            }
            ObjectState::Marked { .. } => image.index_marked(id),
            ObjectState::Committed { .. } if state.is_sparse() => {
                image.sparse.insert(id);
            }
            ObjectState::Committed { .. } => {}
        }
    }
    let mut sealed: Vec<_> = image.all_manifests().map(|manifest| manifest.stream).collect();
    sealed.dedup();
    image.releasable = sealed.into_iter().filter(|stream| image.is_releasable(*stream)).collect();
}
