use std::sync::Arc;
use std::time::Duration;

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use rdkafka::client::ClientContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use tokio::time::Instant;

use super::{Topic, options, payload::Payload};
use crate::BenchError;
use crate::scenario::Produce;

/// Latencies from a microsecond to a minute, to three digits.
const LATENCY_US: (u64, u64) = (1, 60_000_000);
const DIGITS: u8 = 3;
/// With many producers, the number of consecutive records that each one sends.
const BURST: u64 = 100;
/// Records that follow each other with the same key, where they have keys.
const RECORDS_OF_A_KEY: u64 = 2;
/// The pause when the client's queue is full. Only about 1 % of the queue drains in this time.
const FULL_QUEUE_PAUSE: Duration = Duration::from_millis(1);
/// Time limit for the outstanding acknowledgements.
const FLUSH_LIMIT: Duration = Duration::from_secs(120);

/// Statistics of the delivery reports.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    /// Records acknowledged since the start.
    pub(crate) acknowledged: u64,
    /// Transaction markers, each of which takes an offset.
    pub(crate) markers: u64,
    /// Records that were rejected or timed out.
    pub(crate) failed: u64,
    /// The first error.
    pub(crate) failure: Option<String>,
    /// From produce() to the delivery report in microseconds, of what was sent since [`Producers::measure`].
    pub(crate) latency_us: Histogram<u64>,
    /// Records sent before this many microseconds are part of the warm-up.
    measured_from_us: u64,
}

/// Producers that share a load, fed by the thread that calls [`Producers::run`].
pub(crate) struct Producers {
    produce: Produce,
    topic: Topic,
    producers: Vec<ThreadedProducer<Reports>>,
    tally: Arc<Mutex<Tally>>,
    payload: Payload,
    begun: Instant,
    sent: u64,
    transaction: Option<Transaction>,
}

/// An open transaction.
struct Transaction {
    begun: Instant,
    /// Records that were sent before it.
    first: u64,
}

impl Producers {
    /// Connects the producers; nothing is sent yet.
    pub(crate) fn open(topic: &Topic, produce: &Produce) -> Result<Self, BenchError> {
        let begun = Instant::now();
        let latency_us = Histogram::new_with_bounds(LATENCY_US.0, LATENCY_US.1, DIGITS)
            .expect("the bounds are in order and the digits few");
        let tally =
            Tally { acknowledged: 0, markers: 0, failed: 0, failure: None, latency_us, measured_from_us: 0 };
        let tally = Arc::new(Mutex::new(tally));
        let config = options::producer(topic, produce);
        let producers: Result<Vec<ThreadedProducer<Reports>>, KafkaError> = (0..produce.connections)
            .map(|_| config.create_with_context(Reports { tally: Arc::clone(&tally), begun }))
            .collect();
        let producers = producers.map_err(BenchError::client("create a producer"))?;
        for producer in &producers {
            // The first record must not wait for connection and metadata.
            let known = producer.client().fetch_metadata(Some(&topic.name), FLUSH_LIMIT);
            known
                .map_err(BenchError::client(format!("connect a producer to {}", topic.address.bootstrap)))?;
            if produce.commit_every.is_some() {
                producer
                    .init_transactions(FLUSH_LIMIT)
                    .map_err(BenchError::client("ask for transactions"))?;
            }
        }
        let payload = Payload::new(produce.record_bytes);
        let (produce, topic) = (*produce, topic.clone());
        Ok(Self { produce, topic, producers, tally, payload, begun, sent: 0, transaction: None })
    }

    /// Sends for this long.
    pub(crate) fn run(&mut self, span: Duration) -> Result<(), BenchError> {
        self.run_up_to(span, u64::MAX)
    }

    /// Sends for this long, or until it has sent `bytes`.
    pub(crate) fn run_up_to(&mut self, span: Duration, bytes: u64) -> Result<(), BenchError> {
        let (begun, first) = (Instant::now(), self.sent);
        let records = bytes / self.produce.record_bytes as u64;
        while begun.elapsed() < span && self.sent - first < records {
            if let Some(rate) = self.produce.rate {
                let due = Duration::from_secs_f64((self.sent - first) as f64 / f64::from(rate));
                pause(due.saturating_sub(begun.elapsed()));
            }
            self.send()?;
        }
        Ok(())
    }

    /// Sends this many bytes, and waits until they are acknowledged.
    pub(crate) fn fill(&mut self, bytes: u64) -> Result<(), BenchError> {
        let until = self.sent + bytes.div_ceil(self.produce.record_bytes as u64);
        while self.sent < until {
            self.send()?;
        }
        self.flush()
    }

    /// Ends the warm-up, and returns the number of records acknowledged during it.
    pub(crate) fn measure(&self) -> u64 {
        let mut tally = self.tally.lock();
        tally.latency_us.reset();
        tally.measured_from_us = self.begun.elapsed().as_micros() as u64;
        tally.acknowledged
    }

    /// What was acknowledged so far.
    pub(crate) fn tally(&self) -> Tally {
        self.tally.lock().clone()
    }

    /// Waits until all sent records are acknowledged and, with transactions, committed.
    pub(crate) fn flush(&mut self) -> Result<(), BenchError> {
        self.commit()?;
        for producer in &self.producers {
            producer.flush(FLUSH_LIMIT).map_err(BenchError::client("wait for the last acknowledgements"))?;
        }
        Ok(())
    }

    /// Ends the open transaction if it is time, and begins the next one.
    fn transact(&mut self, every: Duration) -> Result<(), BenchError> {
        if self.transaction.as_ref().is_some_and(|transaction| transaction.begun.elapsed() >= every) {
            self.commit()?;
        }
        if self.transaction.is_none() {
            let begun = self.producers[0].begin_transaction();
            begun.map_err(BenchError::client("begin a transaction"))?;
            self.transaction = Some(Transaction { begun: Instant::now(), first: self.sent });
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<(), BenchError> {
        let Some(transaction) = self.transaction.take() else { return Ok(()) };
        let committed = self.producers[0].commit_transaction(FLUSH_LIMIT);
        committed.map_err(BenchError::client("commit a transaction"))?;
        // Records are sent round-robin, so the transaction includes this many partitions.
        let partitions = (self.sent - transaction.first).min(self.topic.partitions as u64);
        self.tally.lock().markers += partitions;
        Ok(())
    }

    fn send(&mut self) -> Result<(), BenchError> {
        if let Some(every) = self.produce.commit_every {
            self.transact(every)?;
        }
        let (producer, partition) = self.turn();
        let producer = &self.producers[producer];
        let payload = self.payload.next();
        let key = (self.sent / RECORDS_OF_A_KEY).to_be_bytes();
        loop {
            // Add 1, because 0 is indistinguishable from a missing value.
            let now_us = self.begun.elapsed().as_micros() as usize + 1;
            let record = BaseRecord::<[u8], [u8], usize>::with_opaque_to(&self.topic.name, now_us)
                .payload(payload)
                .partition(partition);
            let record = if self.produce.keyed { record.key(&key) } else { record };
            match producer.send(record) {
                Ok(()) => break,
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                    pause(FULL_QUEUE_PAUSE);
                }
                Err((error, _)) => return Err(BenchError::client("send a record")(error)),
            }
        }
        self.sent += 1;
        Ok(())
    }

    /// The next producer and partition, in round-robin order. With many producers, each sends a burst to one
    /// partition, like a real application. Single records would measure only thread wake-ups.
    fn turn(&self) -> (usize, i32) {
        let (producers, partitions) = (self.producers.len() as u64, self.topic.partitions as u64);
        let turn = if producers == 1 { self.sent } else { self.sent / BURST };
        ((turn % producers) as usize, (turn % partitions) as i32)
    }
}

/// The load has a thread of its own and keeps a schedule that tokio's timer is too coarse for.
#[expect(clippy::disallowed_methods, reason = "a schedule of tenths of milliseconds, on a thread of its own")]
pub(crate) fn pause(span: Duration) {
    if !span.is_zero() {
        std::thread::sleep(span);
    }
}

impl Tally {
    /// Returns an error if any record was not acknowledged.
    pub(crate) fn complete(self) -> Result<Self, BenchError> {
        match &self.failure {
            Some(failure) => {
                Err(BenchError::Wrong(format!("{} records were not acknowledged: {failure}", self.failed)))
            }
            None => Ok(self),
        }
    }

    /// Offsets that the topic must have by now.
    pub(crate) fn offsets(&self) -> u64 {
        self.acknowledged + self.markers
    }
}

/// Receives delivery reports, on librdkafka's polling thread.
struct Reports {
    tally: Arc<Mutex<Tally>>,
    begun: Instant,
}

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    /// The send time in microseconds since the start, plus 1.
    type DeliveryOpaque = usize;

    fn delivery(&self, report: &DeliveryResult<'_>, sent_us: usize) {
        let now_us = self.begun.elapsed().as_micros() as u64;
        let sent_us = sent_us as u64 - 1;
        let mut tally = self.tally.lock();
        match report {
            Ok(_) => {
                tally.acknowledged += 1;
                if sent_us >= tally.measured_from_us {
                    tally.latency_us.saturating_record((now_us - sent_us).max(LATENCY_US.0));
                }
            }
            Err((error, _)) => {
                tally.failed += 1;
                tally.failure.get_or_insert_with(|| error.to_string());
            }
        }
    }
}
