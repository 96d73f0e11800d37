//! Records what each topic contains at each kept point, straight from the store, and checks that the objects stay there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, KeptPoint};
use aquifer_record::{BatchHeader, Records};
use aquifer_tier::object_key;
use aquifer_types::{LogIndex, ObjectId, StreamId, TopicId};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::event;
use crate::inventory::StoreReader;
use crate::planted::Planted;
use crate::restore::Record;
use crate::world::World;

const RULE: &str = "kept points are complete";
const INTERVAL: Duration = Duration::from_millis(300);

/// A partition in a point.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    pub(super) start: i64,
    pub(super) end: i64,
    /// By offset, including the records of aborted and open transactions.
    pub(super) records: BTreeMap<i64, Record>,
}

/// A topic in a point.
#[derive(Debug)]
struct Recording {
    id: TopicId,
    partitions: Vec<Content>,
    /// The objects of its ranges and manifests.
    objects: BTreeSet<ObjectId>,
}

/// The recordings of all points that are kept, or that have been kept.
#[derive(Debug, Default)]
pub(super) struct Recordings {
    topics: BTreeMap<(LogIndex, &'static str), Recording>,
    /// The images of the points that are still kept.
    images: BTreeMap<LogIndex, Image>,
    reader: StoreReader,
}

impl Recordings {
    /// The partitions of a recorded topic.
    pub(super) fn content(&self, point: LogIndex, topic: &str) -> &[Content] {
        let found = self.topics.iter().find(|(key, _)| **key == (point, topic));
        &found.expect("only recorded topics are restored").1.partitions
    }

    /// The recorded topics that can be restored according to `running`, by their point.
    pub(super) fn restorable(&self, running: &Image) -> BTreeMap<LogIndex, Vec<&'static str>> {
        let mut points = BTreeMap::<_, Vec<_>>::new();
        for (&(point, name), recording) in &self.topics {
            if running.kept_point(point).is_some_and(|kept| kept.covers(recording.id)) {
                points.entry(point).or_default().push(name);
            }
        }
        points
    }

    /// Records the topics that a point has begun to keep, and checks the objects of all topics that it keeps.
    fn update(&mut self, world: &World, kept: &KeptPoint) -> Result<(), String> {
        let point = kept.point.id;
        let Some(image) = self.images.get(&point) else { return Ok(()) };
        for name in super::topics() {
            let Some(topic) = image.topic_by_name(name).filter(|it| kept.covers(it.id)) else { continue };
            let broken = |text| format!("{name} in point {point}: {text}");
            match self.topics.get(&(point, name)) {
                // The planted sweeper must be found by the restore that it spoils.
                Some(_) if world.scenario.planted == Some(Planted::UnheldObjects) => {}
                Some(recording) => check_objects(world, recording).map_err(broken)?,
                None => {
                    let recording = read_topic(&mut self.reader, world, image, topic.id).map_err(broken)?;
                    event!(world.trace, "point {point} keeps {name} in {} objects", recording.objects.len());
                    self.topics.insert((point, name), recording);
                }
            }
        }
        Ok(())
    }
}

/// Never returns.
pub(super) async fn record(world: Arc<World>, recordings: Arc<Mutex<Recordings>>) {
    loop {
        sleep(INTERVAL).await;
        load_next_point(&world, &recordings).await;
        let Some(running) = world.newest_image_ever() else { continue };
        let mut recordings = recordings.lock();
        recordings.images.retain(|point, _| running.kept_point(*point).is_some());
        if let Err(text) = running.kept_points().try_for_each(|kept| recordings.update(&world, kept)) {
            world.trace.violation(RULE, format_args!("{text}"));
        }
    }
}

/// Lets some node read a kept point from the journal. After a failure, the next call tries again.
async fn load_next_point(world: &World, recordings: &Mutex<Recordings>) -> Option<()> {
    let process = world.process(world.any_node())?;
    let running = process.metadata.image();
    let is_new = |point: &LogIndex| !recordings.lock().images.contains_key(point);
    let point = running.kept_points().map(|kept| kept.point.id).find(is_new)?;
    let loading = process.recovery.load_kept_point(point);
    let image = process.body.dead.run_until_cancelled(loading).await?.ok()?;
    recordings.lock().images.insert(point, image);
    Some(())
}

fn check_objects(world: &World, recording: &Recording) -> Result<(), String> {
    let lost = recording.objects.iter().find(|object| world.store.content(&object_key(**object)).is_none());
    lost.map_or(Ok(()), |object| Err(format!("object {object} was deleted")))
}

fn read_topic(
    reader: &mut StoreReader,
    world: &World,
    image: &Image,
    id: TopicId,
) -> Result<Recording, String> {
    let (mut partitions, mut objects) = (Vec::new(), BTreeSet::new());
    for (_, partition) in image.partitions_of(id) {
        reader.batches(image, &world.store, partition.meta, &mut objects)?;
        let batches = reader.batches(image, &world.store, partition.data, &mut objects)?;
        partitions.push(content(image, partition.data, batches)?);
    }
    Ok(Recording { id, partitions, objects })
}

fn content(image: &Image, stream: StreamId, batches: Vec<Bytes>) -> Result<Content, String> {
    let stream = image.stream(stream).expect("a partition has its streams");
    let (start, end) = (stream.start.cast_signed(), stream.end.cast_signed());
    let mut records = BTreeMap::new();
    for batch in batches {
        if BatchHeader::parse(&batch).map_err(|error| error.to_string())?.is_control() {
            continue;
        }
        for record in Records::new(&batch).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            records.insert(record.offset, Record::of(&record)?);
        }
    }
    Ok(Content { start, end, records: records.split_off(&start) })
}
