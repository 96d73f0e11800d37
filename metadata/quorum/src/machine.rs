//! The state machine: applies committed entries to the image, adds them to the feed, and responds to their
//! proposers.

use std::io;
use std::sync::Arc;

use aquifer_image::{Image, Level, Supported};
use aquifer_types::LogIndex;
use futures::{Stream, StreamExt as _};
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::feed::{Batch, Feed};
use crate::history::Checksums;
use crate::pacing::Pacing;
use crate::raft::{Entry, LogId, Reply, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::snapshot::{EncodedImage, Snapshots, last_index};

/// openraft's state machine. Clones share the image.
#[derive(Clone)]
pub(crate) struct Machine {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    /// The index of the last applied entry. Sent after the state has changed.
    applied: watch::Sender<LogIndex>,
    checksums: Mutex<Checksums>,
    pacing: Pacing,
    snapshots: Snapshots,
}

struct State {
    image: Image,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The entry of the last snapshot that was loaded. Up to this entry, the log may hold entries that were never committed.
    loaded: LogIndex,
    feed: Feed,
}

impl Machine {
    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.shared.snapshots
    }

    pub(crate) fn new(
        snapshots: Snapshots,
        opened: Option<(SnapshotMeta, Image)>,
        feed_bytes: usize,
    ) -> Self {
        let (meta, image) = opened.unwrap_or_else(|| (SnapshotMeta::default(), Image::new()));
        let index = last_index(&meta);
        let state = State {
            image,
            applied: meta.last_log_id,
            membership: meta.last_membership,
            loaded: index,
            feed: Feed::new(index, feed_bytes),
        };
        let (applied, pacing) = (watch::Sender::new(index), Pacing::default());
        let shared =
            Shared { state: Mutex::new(state), applied, checksums: Mutex::default(), pacing, snapshots };
        Self { shared: Arc::new(shared) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic inside `Image::apply` is our bug and stops raft; readers may still look at the image before it.
        self.shared.state.lock()
    }

    /// The image as of the last applied entry.
    pub(crate) fn image(&self) -> Image {
        self.state().image.clone()
    }

    pub(crate) fn level(&self) -> Level {
        self.state().image.level()
    }

    pub(crate) fn with_checksums<T>(&self, read: impl FnOnce(&Checksums) -> T) -> T {
        read(&self.shared.checksums.lock())
    }

    pub(crate) fn pacing(&self) -> &Pacing {
        &self.shared.pacing
    }

    /// Whether one response from memory brings a reader from `after` to the last applied entry.
    pub(crate) fn is_near(&self, after: LogIndex) -> bool {
        let state = self.state();
        let applied = state.image.applied();
        state.feed.after(after, applied).is_some_and(|batch| batch.through == applied)
    }

    /// Watches the index of the last applied entry.
    pub(crate) fn applied(&self) -> watch::Receiver<LogIndex> {
        self.shared.applied.subscribe()
    }

    /// The id of the last applied entry.
    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.state().applied
    }

    /// The next commands after entry `after`, unless the feed has dropped some of them.
    pub(crate) fn recent(&self, after: LogIndex) -> Option<Batch> {
        let state = self.state();
        state.feed.after(after, state.image.applied())
    }

    /// The last applied entry, if all entries from `after` to that entry were applied from this member's own log.
    pub(crate) fn applied_from_log(&self, after: LogIndex) -> Option<LogIndex> {
        let state = self.state();
        (after >= state.loaded).then(|| state.image.applied())
    }

    /// Stops a member whose release does not support the active levels, because it would misread later
    /// entries.
    fn check_release(&self) -> io::Result<()> {
        let lack = self.state().image.lacking(&Supported::here());
        lack.map_or(Ok(()), |lack| {
            Err(io::Error::new(io::ErrorKind::Unsupported, format!("this release {lack}")))
        })
    }

    fn apply_entry(&self, entry: Entry) -> Reply {
        let index = LogIndex(entry.log_id.index);
        let command = if let EntryPayload::Normal(it) = &entry.payload { &it.encoded()[..] } else { &[] };
        self.shared.checksums.lock().push(entry.log_id, command);
        // Declared first, so that the old image is freed after the lock is released.
        let mut next;
        let mut state = self.state();
        let previous = state.applied.map(|id| id.index);
        debug_assert!(previous < Some(entry.log_id.index), "each entry is applied once, in the log's order");
        let reply = match entry.payload {
            EntryPayload::Normal(proposal) => {
                // A large command takes milliseconds, in which readers would block the runtime's threads. The replay at
                // a start has no readers, and is faster without a copy.
                let result = if self.shared.applied.is_closed() {
                    state.image.apply(index, proposal.command())
                } else {
                    next = state.image.clone();
                    let result = MutexGuard::unlocked(&mut state, || next.apply(index, proposal.command()));
                    std::mem::swap(&mut state.image, &mut next);
                    result
                };
                state.feed.push(index, proposal.encoded().clone());
                Reply(Some(result))
            }
            EntryPayload::Blank => {
                state.pass(index);
                Reply(None)
            }
            EntryPayload::Membership(membership) => {
                state.pass(index);
                state.membership = StoredMembership::new(Some(entry.log_id), membership);
                Reply(None)
            }
        };
        state.applied = Some(entry.log_id);
        debug_assert_eq!(state.image.applied(), index, "a rejected command advances the image too");
        reply
    }
}

impl State {
    /// Advances past one of Raft's own entries. The first has index 0, which an empty image already covers.
    fn pass(&mut self, index: LogIndex) {
        if index > self.image.applied() {
            self.image.advance(index);
        }
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = EncodedImage;
    type SnapshotBuilder = View;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.state();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let index = LogIndex(entry.log_id.index);
            let is_routine = matches!(&entry.payload, EntryPayload::Normal(it) if it.command().is_routine());
            let reply = self.apply_entry(entry);
            if self.state().image.changed().features == index {
                self.check_release()?;
            }
            self.shared.applied.send_replace(index);
            if !is_routine {
                self.shared.pacing.flush(index);
            }
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> View {
        let state = self.state();
        let meta = SnapshotMeta { last_log_id: state.applied, last_membership: state.membership.clone() };
        View { meta, image: Some(state.image.clone()), snapshots: self.shared.snapshots.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: EncodedImage) -> io::Result<()> {
        let image = self.shared.snapshots.install(meta.clone(), snapshot).await?;
        let index = last_index(meta);
        let replaced = {
            let mut state = self.state();
            debug_assert!(state.applied <= meta.last_log_id, "a snapshot never undoes an applied entry");
            state.applied = meta.last_log_id;
            state.membership = meta.last_membership.clone();
            state.loaded = index;
            state.feed.restart_at(index);
            std::mem::replace(&mut state.image, image)
        };
        // Freeing a large image takes long.
        aquifer_runtime::in_place(|| drop(replaced));
        self.check_release()?;
        self.shared.applied.send_replace(index);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.shared.snapshots.current().map(Snapshot::from))
    }
}

/// A point-in-time image, which is written while further entries are applied.
pub(crate) struct View {
    meta: SnapshotMeta,
    /// Taken by the build, which releases the image as early as possible.
    image: Option<Image>,
    snapshots: Snapshots,
}

impl RaftSnapshotBuilder<TypeConfig> for View {
    type SnapshotData = EncodedImage;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let image = self.image.take().ok_or_else(|| io::Error::other("this snapshot was already built"))?;
        self.snapshots.build(self.meta.clone(), image).await
    }
}
