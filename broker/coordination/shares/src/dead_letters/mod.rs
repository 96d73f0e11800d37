//! Dead-letter topics (KIP-1191).
//!
//! A record that a group gives up is stored as archiving, then appended to the dead-letter topic, and then stored as archived. The
//! next leader resumes after a failure between these steps, so a dead letter is written at least once.

mod batch;
mod topic;

use std::convert::Infallible;
use std::time::Duration;

use aquifer_runtime::Backoff;
use tokio::time::sleep;
use tracing::warn;

use self::batch::Letter;
pub(crate) use self::topic::serve;
use crate::SharePartition;
use crate::shares::Inner;
use crate::window::Window;

/// The highest number of dead letters in one batch.
const MAX_LETTERS: usize = 1_000;
/// A batch is copied once, when it is compressed or sent to another broker.
const BATCH_COPIES: usize = 2;
const NO_KEY: &str = "the dead-letter topic is compacted, and the records have no key or were not copied; \
                      set cleanup.policy=delete on that topic";
const FIRST_RETRY: Duration = Duration::from_millis(100);
const LONGEST_RETRY: Duration = Duration::from_secs(5);

/// Why dead letters were not written.
#[derive(Debug)]
enum WriteError {
    /// A retry can succeed. The records stay in the window meanwhile.
    Transient(String),
    /// The configuration does not allow the write. As in Kafka, the records are archived without a dead letter.
    Permanent(String),
}

/// What became of the first pending letters.
struct Outcome {
    written: usize,
    dropped: usize,
    /// Why letters were dropped.
    reason: String,
}

/// Writes the dead letters of a share partition as they arise.
pub(crate) async fn run(shares: &Inner, share: &SharePartition) -> Infallible {
    let mut backoff = Backoff::new(FIRST_RETRY, LONGEST_RETRY);
    let (group, id) = (&*share.group_id, share.partition.id());
    loop {
        let letters = share.inspect(|window| pending(window)).unwrap_or_default();
        if letters.is_empty() {
            share.archiving.notified().await;
            continue;
        }
        share.stored().await;
        let Outcome { written, dropped, reason } = match write(shares, share, &letters).await {
            Ok(outcome) => outcome,
            Err(WriteError::Permanent(reason)) => Outcome { written: 0, dropped: letters.len(), reason },
            Err(WriteError::Transient(reason)) => {
                warn!(
                    group,
                    topic = &*id.topic,
                    partition = id.index,
                    reason,
                    "could not write dead letters; retrying"
                );
                // The retries end if the group was deleted or its offsets were reset, which no fetch may be left to notice.
                share.request_confirmation(&mut share.state.lock());
                sleep(backoff.next_delay()).await;
                continue;
            }
        };
        backoff.reset();
        if dropped > 0 {
            let (topic, partition, records) = (&*id.topic, id.index, dropped);
            warn!(group, topic, partition, records, reason, "archiving records without a dead letter");
        }
        shares.counters.dead_letters.add(written as u64);
        shares.counters.dropped_dead_letters.add(dropped as u64);
        // If the share partition has closed, its next owner repeats the letters.
        let _ = share.change(&shares.rules(group), |window| {
            for letter in &letters[..written + dropped] {
                window.archive(letter.offset..letter.offset + 1);
            }
        });
    }
}

fn pending(window: &Window) -> Vec<Letter> {
    let letters = window.dead_letters().flat_map(|range| {
        let (delivery_count, cause) = (range.delivery_count, range.cause);
        range.offsets.map(move |offset| Letter { offset, delivery_count, cause })
    });
    letters.take(MAX_LETTERS).collect()
}

/// Writes as many of the first letters as fit in one batch.
async fn write(
    shares: &Inner,
    share: &SharePartition,
    mut letters: &[Letter],
) -> Result<Outcome, WriteError> {
    let Some(settings) = shares.settings(&share.group_id).dead_letter else {
        return Err(WriteError::Permanent("the group no longer has a dead-letter topic".to_owned()));
    };
    let target = topic::resolve(shares, &settings, share.partition.id().index).await?;
    let copies = settings.copy_record_enable;
    let read_bytes = if copies { share.partition.config().rules.max_message_bytes } else { 0 };
    let most_bytes = u32::try_from(read_bytes + BATCH_COPIES * target.max_batch_bytes).unwrap_or(u32::MAX);
    loop {
        let claim = shares.dead_letter_memory.acquire_many(most_bytes.min(shares.config.dead_letter_bytes));
        let mut claim = claim.await.expect("the semaphore is never closed");
        let now_ms = shares.parts.clock.wall_ms();
        let (builder, covered) = batch::build(share, letters, copies, &target, now_ms).await?;
        drop(claim.split(claim.num_permits().saturating_sub(BATCH_COPIES * builder.plain_size())));
        let written = builder.len();
        let appended =
            if written == 0 { Ok(()) } else { topic::append(shares, &target, builder.build()).await };
        match appended {
            Ok(()) => return Ok(Outcome { written, dropped: covered - written, reason: NO_KEY.to_owned() }),
            // The topic may accept some of the letters, for example if its compression has made the batch too large.
            Err(WriteError::Permanent(_)) if written > 1 => letters = &letters[..covered / 2],
            Err(WriteError::Permanent(reason)) => {
                return Ok(Outcome { written: 0, dropped: covered, reason });
            }
            Err(error) => return Err(error),
        }
    }
}
