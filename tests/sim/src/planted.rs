//! Bugs planted on purpose, to see that the checkers find them.
//!
//! The bugs are in the test code: simulated components that break their contracts, and clients or nodes that
//! are wired incorrectly. The product has no code for them.

use std::str::FromStr;

use crate::groups::GroupType;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// The disks acknowledge writes that a power cut then loses.
    LyingDisk,
    /// The quorum's log loses its last synced writes in a power cut.
    ForgetfulLog,
    /// The store loses objects that it has acknowledged.
    LosingStore,
    /// The store damages objects.
    RottingStore,
    /// A store that passes every check receives the spool, and is then discarded.
    UndetectedSubstitute,
    /// A mirror's disk is replaced by an empty disk with the same id.
    BlankMirror,
    /// A takeover trusts one copy that was read from its disk after a restart.
    TrustedRestart,
    /// Produce is answered before the records are durable.
    EarlyAnswer,
    /// Uncommitted objects are deleted from the store immediately.
    EagerSweeper,
    /// The objects of abandoned uploads are never deleted.
    IdleSweeper,
    /// A producer uses a sequence again for other records.
    ReusedSequence,
    /// A producer retries an unacknowledged batch without a sequence number.
    UnmarkedRetry,
    /// A former leader sends a forwarded request twice.
    RepeatedForward,
    /// Two producers are given the same id.
    SharedProducerId,
    /// A controller whose disk was replaced returns with its old voter identity.
    BlankVoter,
    /// A controller does not notice that its log was shortened, and votes.
    NoWitness,
    /// The active controller does nothing about brokers that leave.
    IdleController,
    /// The leader of a group gives a partition to two members.
    CarelessAssignor,
    /// Committed offsets are subject to retention, like ordinary records.
    ExpiringOffsets,
    /// A reader of committed records ignores the list of aborted transactions.
    CredulousReader,
    /// Two writers use the same keys of a compacted topic.
    SharedKeys,
    /// Mirrors take fewer segments than placement assumes, and readiness ignores whether the WAL commits.
    FullMirrors,
    /// Compaction removes abort markers that the stored checkpoint still lists.
    ErasedMarkers,
    /// Nodes of an older release claim to support the features of the new release.
    BoastfulRelease,
    /// The spool disks acknowledge writes that a power cut then loses.
    LyingSpool,
    /// The directory of the disk cache ignores syncs.
    LyingCache,
    /// The disk cache evicts a file without looking up its object in the store.
    BlindEviction,
    /// An object is spooled although only one node has space for it.
    SingleCopy,
    /// Nodes are wired without a spool.
    NoSpool,
    /// Excerpts are erased as soon as they are written.
    ErasedExcerpts,
    /// A merge writes header blocks that lack the producer ids of their batches.
    AnonymousHeaders,
    /// Spooled objects are marked as stored without an upload.
    HastyMark,
    /// A sweeper deletes objects whose live ranges are all sealed.
    SealedObjectsDeleted,
    /// A sweeper deletes objects that contain manifests.
    ManifestsDeleted,
    /// A stored manifest lacks a range that its summary in the image includes.
    IncompleteManifest,
    /// A range is unsealed with the wrong object, so the reference counts of two objects are wrong.
    WrongRangeUnsealed,
    /// A revocation is confirmed while the member still uses the partition, so the coordinator grants the partition too early.
    EarlyGrant,
    /// An active task of a streams group is reported as revoked while the member still uses it.
    EarlyTaskGrant,
    /// An outdated commit is checked with the member's current epoch.
    RefreshedEpoch,
    /// A member joins again when its coordinator has moved.
    RejoinAfterMove,
    /// A share consumer's acknowledgement is answered before it is durable.
    EarlyAcknowledgement,
    /// A leader that loads the window of a share partition skips a record.
    SkippingLoad,
    /// Acquisition locks expire too early.
    ShortLocks,
    /// Records that are given up by an acknowledgement are archived without a dead letter.
    NoDeadLetters,
    /// A restore point includes commits that some brokers made after their cut, while the coordinators were running again.
    LateBoundary,
    /// A restore point lacks the upload with which some brokers completed their cut.
    EarlyBoundary,
    /// A sweeper deletes objects that the newest restore point protects.
    UnprotectedPoint,
    /// Some brokers report their pause before they pause, so their coordinators write after the cuts of the others.
    EarlyBarrier,
    /// A transaction begins on a slow broker that has not cut yet, although its coordinator has already continued.
    UnpausedBegin,
    /// A sweeper deletes objects that only kept points need.
    UnheldObjects,
    /// The restore of a topic finds no transaction log in its point, and therefore writes abort markers for decided commits.
    ForgottenCommits,
    /// The quorum accepts the commit of a table's former owner.
    UnfencedTableCommit,
    /// A sweeper deletes the data files of a table's undecided commits.
    HastyTableSweep,
    /// The source of a link lists the ACL that fences a topic, but does not apply it.
    IgnoredFence,
    /// A batch that could not be forwarded to the source of a link is acknowledged.
    AssumedForward,
    /// The markers that fill offsets on the source of a link are sent twice.
    RepeatedMarkers,
    /// A group that moves over a link gets the last periodic copy of its positions.
    StalePositions,
    /// A partition that follows its source reports the end of the copy.
    StaleEnds,
}

impl Planted {
    /// All planted bugs.
    pub const ALL: [Planted; 58] = [
        Planted::LyingDisk,
        Planted::ForgetfulLog,
        Planted::LosingStore,
        Planted::RottingStore,
        Planted::UndetectedSubstitute,
        Planted::BlankMirror,
        Planted::TrustedRestart,
        Planted::EarlyAnswer,
        Planted::EagerSweeper,
        Planted::IdleSweeper,
        Planted::ReusedSequence,
        Planted::UnmarkedRetry,
        Planted::RepeatedForward,
        Planted::SharedProducerId,
        Planted::BlankVoter,
        Planted::NoWitness,
        Planted::IdleController,
        Planted::CarelessAssignor,
        Planted::ExpiringOffsets,
        Planted::CredulousReader,
        Planted::SharedKeys,
        Planted::FullMirrors,
        Planted::ErasedMarkers,
        Planted::BoastfulRelease,
        Planted::LyingSpool,
        Planted::LyingCache,
        Planted::BlindEviction,
        Planted::SingleCopy,
        Planted::NoSpool,
        Planted::ErasedExcerpts,
        Planted::AnonymousHeaders,
        Planted::HastyMark,
        Planted::SealedObjectsDeleted,
        Planted::ManifestsDeleted,
        Planted::IncompleteManifest,
        Planted::WrongRangeUnsealed,
        Planted::EarlyGrant,
        Planted::EarlyTaskGrant,
        Planted::RefreshedEpoch,
        Planted::RejoinAfterMove,
        Planted::EarlyAcknowledgement,
        Planted::SkippingLoad,
        Planted::ShortLocks,
        Planted::NoDeadLetters,
        Planted::LateBoundary,
        Planted::EarlyBoundary,
        Planted::UnprotectedPoint,
        Planted::EarlyBarrier,
        Planted::UnpausedBegin,
        Planted::UnheldObjects,
        Planted::ForgottenCommits,
        Planted::UnfencedTableCommit,
        Planted::HastyTableSweep,
        Planted::IgnoredFence,
        Planted::AssumedForward,
        Planted::RepeatedMarkers,
        Planted::StalePositions,
        Planted::StaleEnds,
    ];

    /// Whether the bug takes effect during a store outage.
    pub(crate) fn needs_outage(self) -> bool {
        matches!(
            self,
            Self::LyingSpool
                | Self::SingleCopy
                | Self::NoSpool
                | Self::ErasedExcerpts
                | Self::HastyMark
                | Self::UndetectedSubstitute
        )
    }

    /// Whether the bug takes effect when a node's files are damaged.
    pub(crate) fn needs_damage(self) -> bool {
        matches!(self, Self::BlankVoter | Self::NoWitness | Self::TrustedRestart)
    }

    /// Whether only a [restore scenario](crate::Scenario::restore) can find it.
    pub fn needs_restore(self) -> bool {
        matches!(
            self,
            Self::LateBoundary
                | Self::EarlyBoundary
                | Self::UnprotectedPoint
                | Self::EarlyBarrier
                | Self::UnpausedBegin
        )
    }

    /// Whether only an [undo scenario](crate::Scenario::undo) can find it.
    pub fn needs_undo(self) -> bool {
        matches!(self, Self::UnheldObjects | Self::ForgottenCommits)
    }

    /// Whether only a [table scenario](crate::Scenario::table) can find it.
    pub fn needs_table(self) -> bool {
        matches!(self, Self::UnfencedTableCommit | Self::HastyTableSweep)
    }

    /// Whether only a [link scenario](crate::Scenario::link) can find it.
    pub fn needs_link(self) -> bool {
        matches!(
            self,
            Self::IgnoredFence
                | Self::AssumedForward
                | Self::RepeatedMarkers
                | Self::StalePositions
                | Self::StaleEnds
        )
    }

    /// The kind of group that the bug affects. Runs with any other planted bug have no group with epochs.
    pub(crate) fn needs_group(self) -> Option<GroupType> {
        match self {
            Self::EarlyGrant | Self::RefreshedEpoch | Self::RejoinAfterMove => Some(GroupType::Consumer),
            Self::EarlyTaskGrant => Some(GroupType::Streams),
            Self::EarlyAcknowledgement | Self::SkippingLoad | Self::ShortLocks | Self::NoDeadLetters => {
                Some(GroupType::Share)
            }
            _ => None,
        }
    }

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::LyingDisk => "lying-disk",
            Self::ForgetfulLog => "forgetful-log",
            Self::LosingStore => "losing-store",
            Self::RottingStore => "rotting-store",
            Self::UndetectedSubstitute => "undetected-substitute",
            Self::BlankMirror => "blank-mirror",
            Self::TrustedRestart => "trusted-restart",
            Self::EarlyAnswer => "early-answer",
            Self::EagerSweeper => "eager-sweeper",
            Self::IdleSweeper => "idle-sweeper",
            Self::ReusedSequence => "reused-sequence",
            Self::UnmarkedRetry => "unmarked-retry",
            Self::RepeatedForward => "repeated-forward",
            Self::SharedProducerId => "shared-producer-id",
            Self::BlankVoter => "blank-voter",
            Self::NoWitness => "no-witness",
            Self::IdleController => "idle-controller",
            Self::CarelessAssignor => "careless-assignor",
            Self::ExpiringOffsets => "expiring-offsets",
            Self::CredulousReader => "credulous-reader",
            Self::SharedKeys => "shared-keys",
            Self::FullMirrors => "full-mirrors",
            Self::ErasedMarkers => "erased-markers",
            Self::BoastfulRelease => "boastful-release",
            Self::LyingSpool => "lying-spool",
            Self::LyingCache => "lying-cache",
            Self::BlindEviction => "blind-eviction",
            Self::SingleCopy => "single-copy",
            Self::NoSpool => "no-spool",
            Self::ErasedExcerpts => "erased-excerpts",
            Self::AnonymousHeaders => "anonymous-headers",
            Self::HastyMark => "hasty-mark",
            Self::SealedObjectsDeleted => "sealed-objects-deleted",
            Self::ManifestsDeleted => "manifests-deleted",
            Self::IncompleteManifest => "incomplete-manifest",
            Self::WrongRangeUnsealed => "wrong-range-unsealed",
            Self::EarlyGrant => "early-grant",
            Self::EarlyTaskGrant => "early-task-grant",
            Self::RefreshedEpoch => "refreshed-epoch",
            Self::RejoinAfterMove => "rejoin-after-move",
            Self::EarlyAcknowledgement => "early-acknowledgement",
            Self::SkippingLoad => "skipping-load",
            Self::ShortLocks => "short-locks",
            Self::NoDeadLetters => "no-dead-letters",
            Self::LateBoundary => "late-boundary",
            Self::EarlyBoundary => "early-boundary",
            Self::UnprotectedPoint => "unprotected-point",
            Self::EarlyBarrier => "early-barrier",
            Self::UnpausedBegin => "unpaused-begin",
            Self::UnheldObjects => "unheld-objects",
            Self::ForgottenCommits => "forgotten-commits",
            Self::UnfencedTableCommit => "unfenced-table-commit",
            Self::HastyTableSweep => "hasty-table-sweep",
            Self::IgnoredFence => "ignored-fence",
            Self::AssumedForward => "assumed-forward",
            Self::RepeatedMarkers => "repeated-markers",
            Self::StalePositions => "stale-positions",
            Self::StaleEnds => "stale-ends",
        }
    }
}

impl FromStr for Planted {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = || Self::ALL.map(Self::name).join(", ");
        let found = Self::ALL.into_iter().find(|planted| planted.name() == text);
        found.ok_or_else(|| format!("'{text}' is none of {}", names()))
    }
}
