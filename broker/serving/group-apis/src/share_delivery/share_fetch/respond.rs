//! The ShareFetch response, which is written by hand so that records are sent without a copy.

use std::collections::BTreeMap;

use aquifer_server::handler::{ApiError, Call, FatalRequestError, MemoryClaim, NONE, Reply, ResponseWriter};
use aquifer_shares::{AcquiredRange, Delivered, DeliveryRules};
use bytes::BufMut;

use super::pass::Slot;
use crate::share_delivery::PartitionKey;
use crate::share_delivery::acknowledgements::AckResults;
use crate::share_delivery::leaders::LeaderHints;

/// The usual size of a partition's fields, without its records.
const PARTITION_BYTES: usize = 64;

/// What a response reports about one partition.
#[derive(Clone, Copy, Default)]
struct Entry<'a> {
    error: Option<&'a ApiError>,
    ack_error: Option<&'a ApiError>,
    delivered: Option<&'a Delivered>,
}

/// The response to a request that failed as a whole.
pub(super) fn failed(call: &Call, error: &ApiError) -> Result<Reply, FatalRequestError> {
    let mut writer = ResponseWriter::new(call, PARTITION_BYTES);
    write_error(&mut writer, Some(error));
    writer.out().put_i32(0);
    writer.length(0);
    writer.length(0);
    writer.end_struct();
    writer.finish(Default::default())
}

/// Lists the partitions that have records, errors or acknowledgements, and those that must be reported in any case.
pub(super) fn respond(
    call: &Call,
    rules: &DeliveryRules,
    slots: &[Slot],
    acks: &AckResults,
    claims: [MemoryClaim; 2],
) -> Result<Reply, FatalRequestError> {
    let has_news =
        |slot: &&Slot| slot.must_report || slot.error.is_some() || !slot.delivered.ranges.is_empty();
    let mut entries: BTreeMap<PartitionKey, Entry<'_>> = BTreeMap::new();
    for slot in slots.iter().filter(has_news) {
        entries.insert(
            slot.key,
            Entry { error: slot.error.as_ref(), ack_error: None, delivered: Some(&slot.delivered) },
        );
    }
    for (key, result) in acks {
        entries.entry(*key).or_default().ack_error = result.as_ref().err();
    }
    let entries: Vec<_> = entries.into_iter().collect();
    let topics: Vec<_> = entries.chunk_by(|(a, _), (b, _)| a.0 == b.0).collect();

    let mut leaders = LeaderHints::new(call);
    let mut writer = ResponseWriter::new(call, (1 + entries.len()) * PARTITION_BYTES);
    write_error(&mut writer, None);
    writer.out().put_i32(i32::try_from(rules.lock_duration.as_millis()).unwrap_or(i32::MAX));
    writer.length(topics.len());
    for partitions in topics {
        let ((topic, _), _) = partitions[0];
        writer.out().put_slice(topic.0.as_bytes());
        writer.length(partitions.len());
        for (key, entry) in partitions {
            write_partition(&mut writer, key.1, entry, leaders.for_partition(*key, entry.error));
        }
        writer.end_struct();
    }
    let endpoints = leaders.endpoints();
    writer.length(endpoints.len());
    for (node_id, broker, endpoint) in endpoints {
        writer.out().put_i32(node_id);
        writer.text(Some(&endpoint.host));
        writer.out().put_i32(endpoint.port.into());
        writer.text(broker.rack.as_deref());
        writer.end_struct();
    }
    writer.end_struct();
    writer.finish(claims)
}

fn write_partition(
    writer: &mut ResponseWriter<'_>,
    index: i32,
    entry: &Entry<'_>,
    (leader, epoch): (i32, i32),
) {
    writer.out().put_i32(index);
    write_error(writer, entry.error);
    write_error(writer, entry.ack_error);
    writer.out().put_i32(leader);
    writer.out().put_i32(epoch);
    writer.end_struct();
    let nothing = Delivered::default();
    let Delivered { ranges, batches, .. } = entry.delivered.unwrap_or(&nothing);
    writer.records(batches);
    writer.length(ranges.len());
    for AcquiredRange { offsets, delivery_count } in ranges {
        let out = writer.out();
        out.put_i64(offsets.start);
        out.put_i64(offsets.end - 1);
        out.put_i16(*delivery_count);
        writer.end_struct();
    }
    writer.end_struct();
}

fn write_error(writer: &mut ResponseWriter<'_>, error: Option<&ApiError>) {
    writer.out().put_i16(error.map_or(NONE, |error| error.code));
    writer.text(error.map(|error| error.message.as_str()));
}
