//! The state shared by all partitions of a node.

use aquifer_record::Decompressors;
use aquifer_runtime::Clock;

use crate::compaction::Schedule;
use crate::lead::LeadershipCheck;
use crate::traffic::Topics;
use crate::usage::UsedPartitions;
use crate::verification::VerificationClock;

/// The services and settings that all partitions share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    pub(crate) lead: LeadershipCheck,
    /// `produce.check.compressed`
    pub(crate) check_compressed: bool,
    /// See [`crate::PartitionsConfig::aborted_per_chunk`].
    pub(crate) aborted_per_chunk: usize,
    pub(crate) decompressors: Decompressors,
    pub(crate) verification_clock: VerificationClock,
    pub(crate) traffic: Topics,
    pub(crate) used: UsedPartitions,
    pub(crate) compaction_schedule: Schedule,
}
