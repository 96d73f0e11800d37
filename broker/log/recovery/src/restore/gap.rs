//! Makes restored partitions skip offsets, so that the offsets of lost records are not assigned to other records.

use std::collections::BTreeSet;

use aquifer_format::{ObjectWriter, Origin, StreamKind, WrittenRange};
use aquifer_image::{Command, CommitObject, Image, PrepareObjects, StreamRange, is_internal};
use aquifer_objects::Store;
use aquifer_types::{NodeId, StreamId};
use bytes::Bytes;

use super::RestoreTarget;
use crate::damage::overwrite;
use crate::error::Result;

const STREAMS_PER_OBJECT: usize = 8_000;

/// Writes objects with batches that have no records, and commits them in the name of the partitions' new leaders.
pub(super) async fn insert(
    image: &mut Image,
    store: &Store,
    target: &RestoreTarget,
    now_ms: i64,
) -> Result<()> {
    for &node in target.brokers.iter().filter(|_| target.offset_gap > 0) {
        for streams in user_streams(image, node).chunks(STREAMS_PER_OBJECT) {
            let broker_epoch = image.broker_epoch(node).expect("a restored image has its brokers");
            let (object, cluster) = (image.next_object(), image.cluster_id().unwrap_or_default());
            apply(image, PrepareObjects { node, broker_epoch, count: 1, now_ms, time_limit_ms: 0 })?;
            let mut writer = ObjectWriter::new(Origin {
                object: object.get(),
                cluster: *cluster.get().as_bytes(),
                node: node.get().into(),
                broker_epoch: broker_epoch.get(),
                created_ms: now_ms,
            });
            for stream in streams.iter().filter_map(|id| image.stream(*id)) {
                for batch in (target.filler)(stream.end..stream.end.saturating_add(target.offset_gap)) {
                    writer.add(StreamKind::Data, stream.id.get(), batch);
                }
            }
            let written = writer.finish();
            let size_bytes = written.object_bytes;
            overwrite(store, object, written.parts.into_iter().map(Bytes::from).collect()).await?;
            let ranges = written.ranges.iter().map(stream_range).collect();
            apply(
                image,
                CommitObject {
                    node,
                    broker_epoch,
                    object,
                    size_bytes,
                    now_ms,
                    ranges,
                    index_bytes: 0,
                    is_final: false,
                },
            )?;
        }
    }
    Ok(())
}

/// The data streams that a broker leads, in the order of their ids. Only coordinators read the internal topics, from their start.
fn user_streams(image: &Image, node: NodeId) -> Vec<StreamId> {
    let led =
        image.led_by(node).filter(|(topic, _)| image.topic(*topic).is_some_and(|it| !is_internal(&it.name)));
    let streams: BTreeSet<_> =
        led.filter_map(|(topic, index)| Some(image.partition(topic, index)?.data)).collect();
    streams.into_iter().collect()
}

fn stream_range(range: &WrittenRange) -> StreamRange {
    let WrittenRange { stream, first, end, records, bytes, max_timestamp_ms, .. } = *range;
    StreamRange {
        stream: StreamId(stream),
        first,
        end,
        records,
        bytes,
        max_timestamp_ms,
        replaces_older: false,
    }
}

fn apply(image: &mut Image, command: impl Into<Command>) -> Result<()> {
    let applied = image.apply(image.applied().next(), &command.into());
    applied.map(drop).map_err(|rejection| format!("could not insert the offset gap: {rejection}").into())
}
