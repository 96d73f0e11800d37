//! Encodes the Fetch response without `kafka-protocol`, so that records are sent without a copy.

use std::collections::BTreeSet;

use aquifer_image::Image;
use aquifer_partition::{AbortedTransaction, ReadResult};
use aquifer_types::NodeId;
use bytes::{BufMut, BytesMut};
use kafka_protocol::ResponseError as Code;

use super::hints::{HINTS_FROM, takes_hints};
use super::legacy::BATCHES_FROM;
use super::local::count_sent;
use super::outcome::{Outcome, PartitionFailure, is_early};
use super::read::ReadPass;
use crate::call::Call;
use crate::errors::{FatalRequestError, NONE, without_storage_error};
use crate::reply::{Reply, ReplyBuilder};
use crate::sessions::{FetchPlan, PartitionUpdate, RequestedPartition, TopicKey};
use crate::view;
use crate::wire;

const THROTTLE_TIME_FROM: i16 = 1;
const LOG_START_FROM: i16 = 5;
const STORAGE_ERROR_FROM: i16 = 6;
const SESSIONS_FROM: i16 = 7;
const REPLICAS_FROM: i16 = 11;
const FLEXIBLE_FROM: i16 = 12;

/// A generous estimate of the size of a partition's fields, without its records.
const PARTITION_BYTES: usize = 80;

/// The response to a request that failed as a whole.
pub(super) fn failed(call: &Call, code: Code) -> Result<Reply, FatalRequestError> {
    // Only session errors fail a whole request, and all versions with sessions have the error field.
    empty(call, code.code(), 0)
}

/// The empty response to a throttled consumer.
pub(super) fn nothing(call: &Call, session: i32) -> Result<Reply, FatalRequestError> {
    empty(call, NONE, session)
}

fn empty(call: &Call, code: i16, session: i32) -> Result<Reply, FatalRequestError> {
    let mut writer = Writer::new(call, 0);
    writer.head(code, session);
    writer.length(0);
    writer.finish(&BTreeSet::new())
}

fn audit(call: &Call, fetching: &FetchPlan, pass: &ReadPass) {
    for (outcome, partition) in pass.outcomes.iter().zip(&pass.partitions) {
        let (Ok(ReadResult { records, .. }), Some(partition)) = (outcome, partition) else { continue };
        let (topic, index) = (&partition.id().topic, partition.id().index);
        match call.version < BATCHES_FROM {
            true => records.iter().for_each(|messages| call.audit_messages(topic, index, messages)),
            false => call.audit_batches(topic, index, records),
        }
    }
    for (position, topic) in &pass.relayed {
        if let Ok(ReadResult { records, .. }) = &pass.outcomes[*position] {
            call.audit_batches(topic, fetching.wanted[*position].index, records);
        }
    }
}

/// The answer with the outcomes of a pass, in the order of `fetching`.
pub(super) fn respond(call: &Call, fetching: &FetchPlan, pass: ReadPass) -> Result<Reply, FatalRequestError> {
    count_sent(&pass.partitions, &pass.outcomes);
    pass.record_turns(call);
    if call.context.services.audit.has_topics() {
        audit(call, fetching, &pass);
    }
    let ReadPass { outcomes, bytes, claims, hold, partitions, .. } = pass;
    let updates = fetching.wanted.iter().zip(&outcomes).zip(&partitions);
    let news = fetching.record_response(updates.map(|((wanted, outcome), partition)| PartitionUpdate {
        wanted,
        result: outcome.as_ref().ok(),
        partition: partition.as_ref(),
    }));
    let is_held = |outcome: &Outcome| hold.is_some() && is_early(outcome);
    let told: Vec<(&TopicKey, &RequestedPartition, &Outcome)> = fetching
        .wanted
        .iter()
        .zip(&outcomes)
        .zip(news)
        .filter(|((_, outcome), new)| !fetching.incremental || (*new && !is_held(outcome)))
        .map(|((wanted, outcome), _)| (&wanted.topic, wanted, outcome))
        .collect();
    call.context.metrics.fetched_bytes.add(bytes);
    let code = |outcome: &Outcome| outcome.as_ref().map_or_else(|refused| refused.failure.code, |_| NONE);
    call.context.metrics.fetch_errors.add(told.iter().map(|(.., outcome)| code(outcome)));
    let mut writer = Writer::new(call, told.len());
    writer.head(NONE, fetching.session);
    let topics: Vec<_> = told.chunk_by(|a, b| a.0 == b.0).collect();
    writer.length(topics.len());
    let mut leaders = BTreeSet::new();
    for partitions in topics {
        writer.topic(partitions[0].0);
        writer.length(partitions.len());
        for (_, wanted, outcome) in partitions {
            writer.partition(wanted, outcome, &mut leaders);
        }
        writer.no_tags();
    }
    let mut reply = writer.finish(&leaders)?;
    reply.claims = claims;
    Ok(reply)
}

struct Writer<'a> {
    call: &'a Call,
    flexible: bool,
    reply: ReplyBuilder,
}

impl<'a> Writer<'a> {
    fn new(call: &'a Call, partitions: usize) -> Self {
        let reply = ReplyBuilder::new(call.header, 64 + partitions * PARTITION_BYTES).pause(call.pause());
        Self { call, flexible: call.version >= FLEXIBLE_FROM, reply }
    }

    fn out(&mut self) -> &mut BytesMut {
        self.reply.tail()
    }

    fn head(&mut self, code: i16, session: i32) {
        if self.call.version >= THROTTLE_TIME_FROM {
            self.reply.put_throttle_time();
        }
        if self.call.version >= SESSIONS_FROM {
            let out = self.out();
            out.put_i16(code);
            out.put_i32(session);
        }
    }

    fn length(&mut self, length: usize) {
        let flexible = self.flexible;
        wire::put_length(self.out(), flexible, length);
    }

    fn no_tags(&mut self) {
        if self.flexible {
            self.out().put_u8(0);
        }
    }

    fn topic(&mut self, key: &TopicKey) {
        let flexible = self.flexible;
        match key {
            TopicKey::Name(name) => wire::put_text(self.out(), flexible, name),
            TopicKey::Id(id) => self.out().put_slice(id.as_bytes()),
        }
    }

    fn partition(&mut self, wanted: &RequestedPartition, outcome: &Outcome, leaders: &mut BTreeSet<NodeId>) {
        match outcome {
            Ok(result) => self.records(wanted.index, result),
            Err(refused) => self.refused(wanted, refused, leaders),
        }
    }

    fn records(&mut self, index: i32, result: &ReadResult) {
        let (high_watermark, last_stable_offset) = result.reported_ends();
        let offsets = [high_watermark, last_stable_offset, result.log_start_offset];
        debug_assert!(
            (0..=high_watermark).contains(&last_stable_offset),
            "clients trust the offsets of a partition without an error: {offsets:?}"
        );
        self.fixed(index, NONE, offsets, result.aborted.as_deref());
        self.length(result.bytes);
        for records in &result.records {
            self.reply.share(records.clone());
        }
        if self.flexible {
            let out = self.out();
            match result.diverging_epoch {
                None => out.put_u8(0),
                Some(diverging) => {
                    out.put_slice(&[1, 0, 4 + 8 + 1]); // one tag, number 0, its size
                    out.put_i32(diverging.epoch);
                    out.put_i64(diverging.end_offset);
                    out.put_u8(0);
                }
            }
        }
    }

    fn refused(
        &mut self,
        wanted: &RequestedPartition,
        refused: &PartitionFailure,
        leaders: &mut BTreeSet<NodeId>,
    ) {
        let code = refused.failure.code;
        let code = if self.call.version >= STORAGE_ERROR_FROM { code } else { without_storage_error(code) };
        self.fixed(wanted.index, code, [-1; 3], None);
        self.length(0);
        if self.flexible {
            let takes_hints = takes_hints(self.call.version, wanted);
            let hint =
                refused.leader.filter(|(node, _)| takes_hints && view::serves(&self.call.image(), *node));
            let out = self.out();
            match hint {
                None => out.put_u8(0),
                Some((node, epoch)) => {
                    out.put_slice(&[1, 1, 4 + 4 + 1]); // one tag, number 1, its size
                    out.put_i32(node.to_kafka().unwrap_or(-1));
                    out.put_i32(epoch);
                    out.put_u8(0);
                    leaders.insert(node);
                }
            }
        }
    }

    /// Writes the fields of a partition that precede its records.
    fn fixed(
        &mut self,
        index: i32,
        code: i16,
        [high_watermark, last_stable, log_start]: [i64; 3],
        aborted: Option<&[AbortedTransaction]>,
    ) {
        let (version, flexible) = (self.call.version, self.flexible);
        let out = self.out();
        out.put_i32(index);
        out.put_i16(code);
        out.put_i64(high_watermark);
        if version < BATCHES_FROM {
            return;
        }
        out.put_i64(last_stable);
        if version >= LOG_START_FROM {
            out.put_i64(log_start);
        }
        match aborted {
            None => wire::put_null_list(out, flexible),
            Some(aborted) => {
                wire::put_length(out, flexible, aborted.len());
                for transaction in aborted {
                    out.put_i64(transaction.producer_id);
                    out.put_i64(transaction.first_offset);
                    if flexible {
                        out.put_u8(0);
                    }
                }
            }
        }
        if version >= REPLICAS_FROM {
            out.put_i32(-1); // preferred read replica
        }
    }

    fn finish(mut self, leaders: &BTreeSet<NodeId>) -> Result<Reply, FatalRequestError> {
        if self.flexible {
            if leaders.is_empty() || self.call.version < HINTS_FROM {
                self.out().put_u8(0);
            } else {
                let image = self.call.context.image();
                let endpoints = endpoints(&image, &self.call.peer.listener, leaders);
                let out = self.out();
                out.put_slice(&[1, 0]);
                wire::put_uvarint(out, endpoints.len());
                out.put_slice(&endpoints);
            }
        }
        self.reply.finish().ok_or_else(|| wire::too_large(self.call))
    }
}

/// Encodes the tagged field with the addresses of the leaders that the response names.
fn endpoints(image: &Image, listener: &str, leaders: &BTreeSet<NodeId>) -> BytesMut {
    let found: Vec<_> = leaders
        .iter()
        .filter_map(|node| image.broker(*node))
        .filter_map(|broker| Some((broker, broker.endpoint(listener)?)))
        .collect();
    let mut out = BytesMut::new();
    wire::put_length(&mut out, true, found.len());
    for (broker, endpoint) in found {
        out.put_i32(broker.node.to_kafka().unwrap_or(-1));
        wire::put_text(&mut out, true, &endpoint.host);
        out.put_i32(i32::from(endpoint.port));
        match &broker.rack {
            Some(rack) => wire::put_text(&mut out, true, rack),
            None => out.put_u8(0),
        }
        out.put_u8(0);
    }
    out
}
