//! The order in which an idempotent producer's batches may be forwarded to the source of a link.
//!
//! A batch that overtakes a refused one must not reach the source. A source that knows the producer reports the gap, whereupon librdkafka
//! raises its epoch and duplicates its unacknowledged batches. Any other source stores the batch, and can then never store the earlier one.

use std::collections::BTreeMap;

use aquifer_record::{BatchHeader, Origin};
use tokio::time::Instant;

use crate::error::AppendError;
use crate::partition::{Acks, Appended, Partition};
use crate::producers::{Producers, Verdict, is_later, next_sequence};
use crate::recent_rejections::is_recent;

/// The limit of [`SourceSequences`]. A producer that is forgotten while the copy lags has to retry a batch.
const MAX_PRODUCERS: usize = 10_000;

/// The epoch and the next sequence that the source expects of each producer for which it has stored a batch of this leader.
#[derive(Debug, Default)]
pub(crate) struct SourceSequences(BTreeMap<i64, (i16, i32)>);

impl SourceSequences {
    fn expected(&self, header: &BatchHeader) -> Option<i32> {
        let (epoch, next) = *self.0.get(&header.producer_id)?;
        (epoch == header.producer_epoch).then_some(next)
    }

    fn note_stored(&mut self, header: &BatchHeader) {
        if self.0.len() >= MAX_PRODUCERS && !self.0.contains_key(&header.producer_id) {
            self.0.pop_first();
        }
        let (epoch, next) = (header.producer_epoch, next_sequence(header.last_sequence()));
        let known = self.0.entry(header.producer_id).or_insert((epoch, next));
        // The source also acknowledges the retry of an earlier batch.
        if epoch > known.0 || (epoch == known.0 && is_later(next, known.1)) {
            *known = (epoch, next);
        }
    }

    /// Forgets the producers that the log does not know, because they may have expired on the source too.
    pub(crate) fn retain(&mut self, producers: &Producers) {
        self.0.retain(|id, _| producers.get(*id).is_some());
    }
}

impl Partition {
    /// Checks an idempotent batch before it is forwarded to the source. Returns the original if the log already has the batch, which the
    /// source may not recognize after a revert.
    ///
    /// # Errors
    /// The batch must not be forwarded, for example because it may overtake one that this leader or a former one has rejected.
    pub fn check_forward(&self, header: &BatchHeader) -> Result<Option<Appended>, AppendError> {
        let mut state = self.state();
        state.check_producer_id(header.producer_id)?;
        let is_ahead_of_log = match state.producers().check(header, Origin::Client) {
            Ok(Verdict::Duplicate(old)) => {
                state.refused_batches().forget_duplicate(header);
                return Ok(Some(self.duplicate(&state, &old, Acks::All)));
            }
            Ok(Verdict::Fresh) => state.producers().begins_late(header),
            Err(error) => matches!(error, AppendError::OutOfOrderSequence { .. }),
        };
        let expected = state.source_sequences.expected(header);
        if is_ahead_of_log && expected.is_none_or(|next| is_later(header.base_sequence, next)) {
            // A former leader may have forwarded the missing batches. Producers retry their oldest batch first, so a retry may skip.
            let behind_refused = state.refused_at().is_some_and(|at| is_recent(at, Instant::now()));
            let skip = state.check_skip(header, behind_refused);
            skip.inspect_err(|_| state.refused_batches().note(header, self.now_ms()))?;
        }
        Ok(None)
    }

    /// Whether `next` may be forwarded while `previous` is in flight, because the source stores it only after `previous`.
    pub fn may_forward_behind(&self, previous: &BatchHeader, next: &BatchHeader) -> bool {
        (previous.producer_id, previous.producer_epoch) == (next.producer_id, next.producer_epoch)
            && next_sequence(previous.last_sequence()) == next.base_sequence
            && self.state().source_sequences.expected(next).is_some()
    }

    /// Records that the source has stored or finally rejected a forwarded batch, so that later batches need not wait for its retry.
    pub fn note_forwarded(&self, header: &BatchHeader, is_stored: bool) {
        let mut state = self.state();
        state.refused_batches().forget_duplicate(header);
        if is_stored {
            state.source_sequences.note_stored(header);
        }
    }
}
