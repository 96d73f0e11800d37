//! Writes records to the partition, and delays each reply until the state that it reports is durable.

use std::{
    collections::{HashMap, VecDeque},
    fmt,
    sync::Arc,
};

use aquifer_partition::{
    AppendError, AppendRequest, Appended, CommitTicket, Partition, Unsettled, VerificationGuard,
};
use aquifer_record::{BatchBuilder, Compression, EndMarker, NO_SEQUENCE, NewRecord};
use tokio::sync::oneshot;

use crate::{LogRecord, Refusal, ReplyId, TransactionalProducer};

/// The channel for the response to a caller.
pub(super) type Reply<R> = oneshot::Sender<Result<R, Refusal>>;

/// Batches are closed beyond this size, or the topic's `max.message.bytes` if that is less. A single record may be larger.
pub(super) const BATCH_BYTES: usize = 256 * 1024;

/// An entry to append.
#[derive(Debug, Clone, Copy)]
pub(super) enum Entry<'a> {
    Records(&'a [LogRecord]),
    /// Records that belong to a transaction.
    Open(TransactionalProducer, &'a [LogRecord]),
    /// A transaction marker, its `transaction.version`, and the records that precede it.
    End(EndMarker, i16, &'a [LogRecord]),
}

impl<'a> Entry<'a> {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Records(records) | Self::Open(_, records) => records.len(),
            Self::End(_, _, before) => before.len() + 1,
        }
    }
}

/// An appended batch that is not known to be durable, and the replies that wait for it.
struct InFlight<R> {
    end_offset: i64,
    ticket: CommitTicket,
    replies: Vec<(Reply<R>, R)>,
}

pub(super) struct Log<R> {
    partition: Arc<Partition>,
    compression: Compression,
    in_flight: VecDeque<InFlight<R>>,
    /// The callers that wait for a response from the shard.
    waiting: HashMap<ReplyId, Reply<R>>,
    /// The size of all records that were read or appended.
    bytes: usize,
}

impl<R> Log<R> {
    pub(super) fn new(partition: Arc<Partition>, compression: Compression) -> Self {
        Self { partition, compression, in_flight: VecDeque::new(), waiting: HashMap::new(), bytes: 0 }
    }

    pub(super) fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    pub(super) fn name(&self) -> impl fmt::Display {
        name(&self.partition)
    }

    /// About how many bytes of records were read and appended since the owner began.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records the size of the records that the load has read.
    pub(super) fn loaded(&mut self, bytes: usize) {
        self.bytes = bytes;
    }

    /// Appends the entry, in several batches if necessary, and returns its end offset. After an error, the
    /// first batches may be in the log, so an error response means that the outcome is unknown.
    pub(super) fn append(&mut self, entry: Entry<'_>, now_ms: i64) -> Result<i64, AppendError> {
        match entry {
            Entry::Records(records) => {
                self.append_records(records, now_ms, None)?;
            }
            Entry::Open(producer, records) => self.append_records(records, now_ms, Some(producer))?,
            Entry::End(marker, transaction_version, before) => {
                if !before.is_empty() {
                    // A stale marker is rejected, and the records that it would commit must then not be
                    // written either.
                    self.partition.check_end(&marker, transaction_version)?;
                    self.append_records(before, now_ms, None)?;
                }
                let appended = self.partition.append_end(marker, transaction_version)?;
                self.expect_durable(appended);
            }
        }
        // Only the owner writes here.
        Ok(self.partition.log_end_offset())
    }

    fn append_records(
        &mut self,
        records: &[LogRecord],
        now_ms: i64,
        transaction_of: Option<TransactionalProducer>,
    ) -> Result<(), AppendError> {
        let compression = self.compression;
        let new_batch = || match (BatchBuilder::new(compression), transaction_of) {
            (batch, None) => batch,
            (batch, Some(TransactionalProducer { id, epoch, .. })) => {
                batch.producer(id, epoch, NO_SEQUENCE).transactional()
            }
        };
        let admitted = transaction_of.map(|producer| producer.admitted);
        let most = self.partition.config().rules.max_message_bytes.min(BATCH_BYTES);
        let mut batch = new_batch();
        for record in records {
            if !batch.is_empty() && batch.plain_size() + record.size() > most {
                let full = std::mem::replace(&mut batch, new_batch());
                self.append_batch(full, admitted)?;
            }
            self.bytes += record.size();
            let header =
                record.topic_id.as_ref().map(|id| (LogRecord::TOPIC_ID_HEADER, Some(&id.0.as_bytes()[..])));
            batch.push(NewRecord {
                timestamp_ms: now_ms,
                key: Some(&record.key),
                value: record.value.as_deref(),
                headers: header.as_slice(),
            });
        }
        if !batch.is_empty() {
            self.append_batch(batch, admitted)?;
        }
        Ok(())
    }

    fn append_batch(
        &mut self,
        batch: BatchBuilder,
        admitted: Option<VerificationGuard>,
    ) -> Result<(), AppendError> {
        let request = AppendRequest { admitted: admitted.map(Into::into), ..AppendRequest::coordinator() };
        let appended = self.partition.append(batch.build(), &request)?;
        self.expect_durable(appended);
        Ok(())
    }

    fn expect_durable(&mut self, appended: Appended) {
        let end_offset = appended.last_offset + 1;
        self.in_flight.push_back(InFlight { end_offset, ticket: appended.ticket, replies: Vec::new() });
    }

    /// Registers a caller that waits for a reply.
    pub(super) fn expect(&mut self, id: ReplyId, reply: Reply<R>) {
        self.waiting.insert(id, reply);
    }

    /// Sends the reply once all records appended so far are durable.
    pub(super) fn reply(&mut self, to: ReplyId, response: R) {
        let Some(reply) = self.waiting.remove(&to) else { return };
        match self.in_flight.back_mut() {
            Some(last) => last.replies.push((reply, response)),
            None => send(reply, response),
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Waits until the oldest batch in flight is durable. Cancel-safe.
    pub(super) fn durable(&self) -> impl Future<Output = Result<(), Unsettled>> + use<R> {
        let oldest = self.in_flight.front().map(|oldest| oldest.ticket.clone());
        async move {
            match oldest {
                Some(ticket) => ticket.wait().await,
                None => Ok(()),
            }
        }
    }

    /// Sends the replies whose records are below the high watermark, and have enough copies.
    pub(super) fn release(&mut self) {
        let high_watermark = self.partition.high_watermark();
        let is_durable = |it: &mut InFlight<R>| it.end_offset <= high_watermark && !it.ticket.lacks_copies();
        while let Some(oldest) = self.in_flight.pop_front_if(is_durable) {
            oldest.replies.into_iter().for_each(|(reply, response)| send(reply, response));
        }
    }

    /// Fails all pending replies when the owner exits: those that wait for batches in flight, which may or
    /// may not be durable, and those that wait for the shard.
    pub(super) fn fail(&mut self, why: Refusal) {
        self.release();
        let lost = self.in_flight.drain(..).flat_map(|lost| lost.replies).map(|(reply, _)| reply);
        for reply in lost.chain(self.waiting.drain().map(|(_, reply)| reply)) {
            let _ = reply.send(Err(why));
        }
    }
}

/// The caller may have been cancelled.
fn send<R>(reply: Reply<R>, response: R) {
    let _ = reply.send(Ok(response));
}

/// The partition's name for log messages, such as `__consumer_offsets-7`.
pub(super) fn name(partition: &Partition) -> impl fmt::Display {
    format!("{}-{}", partition.id().topic, partition.id().index)
}
