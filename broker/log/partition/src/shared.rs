//! What all partitions of a node have in common.

use aquifer_record::Decompressors;
use aquifer_runtime::Clock;

use crate::lead::Lead;
use crate::moment::Moments;
use crate::traffic::Topics;

/// One for all partitions.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    pub(crate) lead: Lead,
    /// `produce.check.compressed`
    pub(crate) check_compressed: bool,
    pub(crate) decompressors: Decompressors,
    pub(crate) moments: Moments,
    pub(crate) traffic: Topics,
}
