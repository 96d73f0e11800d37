//! What the image records about balancing.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The reason why a broker is marked as degraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Symptom {
    /// Writes to its WAL disk take much longer than on the other brokers.
    SlowDisk,
    /// Its process is paused much more often than the other brokers' processes.
    Stalls,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::SlowDisk => "slow disk",
            Self::Stalls => "stalls",
        })
    }
}
