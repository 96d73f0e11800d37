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
        let (done, counter) = match write(shares, share, &letters).await {
            Ok(written) => (&letters[..written], &shares.counters.dead_letters),
            Err(WriteError::Permanent(reason)) => {
                let (topic, partition, records) = (&*id.topic, id.index, letters.len());
                warn!(group, topic, partition, records, reason, "archiving records without a dead letter");
                (&letters[..], &shares.counters.dropped_dead_letters)
            }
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
        let archive =
            |window: &mut Window| done.iter().map(|it| window.archive(it.offset..it.offset + 1)).sum();
        counter.add(share.change(&shares.rules(group), archive).unwrap_or(0));
    }
}

fn pending(window: &Window) -> Vec<Letter> {
    let letters = window.dead_letters().flat_map(|range| {
        let (delivery_count, cause) = (range.delivery_count, range.cause);
        range.offsets.map(move |offset| Letter { offset, delivery_count, cause })
    });
    letters.take(MAX_LETTERS).collect()
}

/// Writes as many of the first letters as fit in one batch, and returns their number.
async fn write(shares: &Inner, share: &SharePartition, letters: &[Letter]) -> Result<usize, WriteError> {
    let Some(settings) = shares.settings(&share.group_id).dead_letter else {
        return Err(WriteError::Permanent("the group no longer has a dead-letter topic".to_owned()));
    };
    let target = topic::resolve(shares, &settings, share.partition.id().index).await?;
    let now_ms = shares.parts.clock.wall_ms();
    let builder =
        batch::build(share, letters, settings.copy_record_enable, target.max_batch_bytes, now_ms).await?;
    let written = builder.len();
    topic::append(shares, &target, builder.build()).await.map(|()| written)
}
