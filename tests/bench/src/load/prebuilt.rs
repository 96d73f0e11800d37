//! A load generator that costs little CPU: it sends the same Produce requests repeatedly, on one connection per leader.

mod request;
pub(super) mod rounds;
mod socket;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use aquifer_runtime::Clock;
use tokio::time::Instant;

use self::request::{BATCH_RECORDS, PartitionRequest, RECORD_BYTES, Verdict};
use self::socket::Socket;
use super::Topic;
use super::produce::pause;
use crate::BenchError;

/// The number of requests per connection that await a response, as in Kafka's Java producer.
const IN_FLIGHT: usize = 5;
const BATCH_BYTES: u64 = BATCH_RECORDS * RECORD_BYTES;
/// The time that a new leader gets before the generator requests the metadata again.
const MOVE_BACKOFF: Duration = Duration::from_millis(50);

/// The generator for one topic. No other producer may write to the topic.
pub(crate) struct Prebuilt {
    topic: Topic,
    /// One request for each partition.
    requests: Vec<PartitionRequest>,
    /// The host and port of each partition's leader.
    leaders: Vec<(String, u16)>,
}

/// The records that the brokers acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acknowledged {
    pub(crate) records: u64,
    /// The size of their values.
    pub(crate) bytes: u64,
}

/// The state that the connections of one run share.
struct Run {
    deadline: Instant,
    batch_limit: u64,
    sent: AtomicU64,
    acknowledged: AtomicU64,
    /// Set when a connection has failed or a partition has moved.
    interrupted: AtomicBool,
}

impl Run {
    fn is_over(&self) -> bool {
        Instant::now() >= self.deadline || self.sent.load(Ordering::Relaxed) >= self.batch_limit
    }
}

impl Prebuilt {
    /// Builds the requests. Nothing is sent yet.
    pub(crate) fn open(topic: &Topic) -> Result<Self, BenchError> {
        let batch = request::batch(Clock::system().wall_ms())?;
        let requests = (0..)
            .zip(topic.watermarks()?)
            .map(|(partition, (_, end))| PartitionRequest::new(&topic.name, partition, &batch, end))
            .collect::<Result<_, _>>()?;
        Ok(Self { topic: topic.clone(), requests, leaders: topic.watch()?.leaders()? })
    }

    /// Sends for `span`, or until it has sent `byte_limit`, and then waits for all responses.
    pub(crate) fn run(&mut self, span: Duration, byte_limit: u64) -> Result<Acknowledged, BenchError> {
        let run = Run {
            deadline: Instant::now() + span,
            batch_limit: byte_limit / BATCH_BYTES,
            sent: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
            interrupted: AtomicBool::new(false),
        };
        while !run.is_over() {
            self.send_to_all_leaders(&run)?;
            if run.interrupted.swap(false, Ordering::Relaxed) {
                pause(MOVE_BACKOFF);
                // The requests wait until every partition has a leader that answers.
                self.topic.watermarks()?;
                self.leaders = self.topic.watch()?.leaders()?;
            }
        }
        let batches = run.acknowledged.into_inner();
        Ok(Acknowledged { records: batches * BATCH_RECORDS, bytes: batches * BATCH_BYTES })
    }

    fn send_to_all_leaders(&mut self, run: &Run) -> Result<(), BenchError> {
        let mut by_leader: BTreeMap<&(String, u16), Vec<&mut PartitionRequest>> = BTreeMap::new();
        for (leader, request) in self.leaders.iter().zip(&mut self.requests) {
            by_leader.entry(leader).or_default().push(request);
        }
        let authority = self.topic.address.authority.as_deref();
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for ((host, port), mut requests) in by_leader {
                threads.push(scope.spawn(move || {
                    Socket::connect(host, *port, authority)
                        .and_then(|mut socket| send(&mut socket, &mut requests, run))
                        .inspect_err(|_| run.interrupted.store(true, Ordering::Relaxed))
                }));
            }
            threads.into_iter().try_for_each(|thread| thread.join().expect("a sender does not panic"))
        })
    }
}

/// Sends the requests in turn until the run ends, and checks every response.
fn send(socket: &mut Socket, requests: &mut [&mut PartitionRequest], run: &Run) -> Result<(), BenchError> {
    let mut in_flight = VecDeque::with_capacity(IN_FLIGHT);
    let mut next_id: i32 = 0;
    loop {
        while in_flight.len() < IN_FLIGHT && !run.is_over() && !run.interrupted.load(Ordering::Relaxed) {
            run.sent.fetch_add(1, Ordering::Relaxed);
            socket.send(requests[next_id as usize % requests.len()].frame(next_id))?;
            in_flight.push_back(next_id);
            next_id += 1;
        }
        let Some(id) = in_flight.pop_front() else { return Ok(()) };
        match requests[id as usize % requests.len()].check(id, socket.receive()?)? {
            Verdict::Appended => _ = run.acknowledged.fetch_add(1, Ordering::Relaxed),
            Verdict::Moved => run.interrupted.store(true, Ordering::Relaxed),
        }
    }
}

/// The generator's settings, for a report.
pub(super) fn shown() -> String {
    format!(
        "acks=all, one batch of {BATCH_RECORDS} records per request, one connection per leader, {IN_FLIGHT} requests in flight"
    )
}
