//! The uploader's work on checkpoints outside of cuts: the deadlines of deferred checkpoints, and the cleanup of meta streams.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::MAX_TRIMS_PER_COMMAND;
use aquifer_runtime::OnEnd;
use aquifer_types::StreamId;
use tokio::time::Instant;
use tracing::debug;

use crate::shared::Shared;
use crate::stream::{Cut, StreamInner};

/// How long a requested checkpoint waits for others, so that they share an object.
const RENEWAL_DELAY: Duration = Duration::from_millis(500);
/// The checkpoint of an idle stream is written up to this much earlier than its deadline, for the same reason.
const IDLE_BATCHING: Duration = Duration::from_secs(60);

/// The times at which checkpoints need an upload although no batches do.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    /// For the streams in [`Shared::renewing`].
    renewal: Option<Instant>,
    /// For the streams whose last upload deferred its checkpoint.
    idle: BTreeMap<StreamId, Instant>,
    /// The same deadlines, ordered by time.
    idle_by_time: BTreeSet<(Instant, StreamId)>,
}

impl Deadlines {
    /// A stream was added to [`Shared::renewing`].
    pub(super) fn renew_soon(&mut self, now: Instant) {
        self.renewal.get_or_insert(now + RENEWAL_DELAY);
    }

    /// Replaces the deadline of a stream.
    pub(super) fn set_idle(&mut self, stream: StreamId, deadline: Option<Instant>) {
        if let Some(old) = self.idle.remove(&stream) {
            self.idle_by_time.remove(&(old, stream));
        }
        if let Some(deadline) = deadline {
            self.idle.insert(stream, deadline);
            self.idle_by_time.insert((deadline, stream));
        }
    }

    /// The earliest deadline.
    pub(super) fn next(&self) -> Option<Instant> {
        self.renewal.into_iter().chain(self.idle_by_time.first().map(|(at, _)| *at)).min()
    }

    /// Requests the checkpoints that are due. Returns whether they need an upload.
    pub(super) fn take_due(&mut self, shared: &Shared, now: Instant) -> bool {
        if self.next().is_none_or(|next| next > now) {
            return false;
        }
        self.renewal = None;
        while let Some(&(_, id)) = self.idle_by_time.first().filter(|(at, _)| *at <= now + IDLE_BATCHING) {
            self.set_idle(id, None);
            let stream = shared.streams.lock().get(&id).cloned();
            if let Some(stream) = stream {
                stream.want_checkpoint(u64::MAX);
            }
        }
        !shared.renewing.lock().is_empty()
    }
}

/// The work on meta streams that follows the commit of checkpoints with attachments.
#[derive(Default)]
pub(super) struct Cleanup {
    /// Meta streams and their new starts.
    trims: Vec<(StreamId, u64)>,
    /// Attachments that their owners want to write again, by meta stream and entry.
    loads: Vec<(Arc<StreamInner>, StreamId, u64)>,
}

impl Cleanup {
    /// Reports a committed cut to its owner, and notes the work that follows from it.
    pub(super) fn committed(&mut self, shared: &Shared, cut: &Cut) {
        let Some(checkpoint) = &cut.checkpoint else { return };
        let meta = checkpoint.meta;
        if let Some(start) = checkpoint.keeps_from
            && shared.context.metadata.image().stream(meta).is_some_and(|stream| stream.start < start)
        {
            self.trims.push((meta, start));
        }
        let entries = cut.stream.checkpoint_committed(cut.end, checkpoint.end_entry());
        // During an outage, a rewrite would move attachments from the store to the spool.
        if !shared.tier.access.outage.is_on() {
            self.loads.extend(entries.into_iter().map(|entry| (Arc::clone(&cut.stream), meta, entry)));
        }
    }

    /// Does the work in the background. After a failure, the stream's next checkpoint repeats it.
    pub(super) fn start(self, shared: &Arc<Shared>) {
        if self.trims.is_empty() && self.loads.is_empty() {
            return;
        }
        let task = Arc::clone(shared);
        shared.context.tasks.spawn("checkpoint-cleanup", OnEnd::Continue, async move {
            task.context.stop.run_until_cancelled(Box::pin(self.run(&task))).await;
            Ok::<_, Infallible>(())
        });
    }

    async fn run(self, shared: &Shared) {
        for part in self.trims.chunks(MAX_TRIMS_PER_COMMAND / 10) {
            if let Err(error) = crate::trim::propose(shared, &mut part.to_vec(), &mut Vec::new()).await {
                debug!(%error, "could not delete outdated checkpoints");
            }
        }
        for (stream, meta, entry) in self.loads {
            match (stream.load_attachment(meta, entry).await, stream.owner()) {
                (Ok(Some(payload)), Some(owner)) => owner.attachment_loaded(entry, payload),
                (Ok(_), _) => {}
                (Err(error), _) => debug!(%error, "could not read an attachment of a checkpoint"),
            }
        }
    }
}
