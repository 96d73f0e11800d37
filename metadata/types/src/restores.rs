//! The requests and reports about kept restore points and restores of topics, as the command line and the console show them.

use serde::{Deserialize, Serialize};

/// The points from which topics can be restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointsReport {
    /// The effective `store.journal.keep.ms`.
    pub keep_ms: i64,
    /// The size of the objects that only kept points need.
    pub held_bytes: u64,
    /// The kept points and the newest point, oldest first.
    pub points: Vec<PointReport>,
    /// What limits these points, one sentence each. They name no topic.
    pub warnings: Vec<String>,
}

/// A point from which topics can be restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointReport {
    /// Its id.
    pub id: u64,
    /// It contains all writes that were acknowledged before this time.
    pub time_ms: i64,
    /// Whether it has all topics. Otherwise it has the topics of its claims.
    pub is_whole: bool,
    /// The bytes that are freed when it ends after all older points.
    pub held_bytes: u64,
    /// The number of objects that it may need, and that an erasure has deleted.
    pub erased_objects: u64,
    /// Why it is kept. Empty for the newest point, unless that is kept too.
    pub claims: Vec<ClaimReport>,
}

/// One reason for which a point is kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimReport {
    /// The topic's present or last name. `None` stands for all topics.
    pub topic: Option<String>,
    /// `schedule`, `delete-records`, `retention`, `cleanup-policy` or `restore`.
    pub reason: String,
    /// The time of the change.
    pub at_ms: i64,
    /// When the claim ends at the latest, unless a restore uses the point.
    pub ends_ms: i64,
}

impl PointsReport {
    /// Removes the points from which a topic cannot be restored, and the claims for other topics.
    pub fn retain_topic(&mut self, topic: &str) {
        for point in &mut self.points {
            point.claims.retain(|claim| claim.topic.as_deref().is_none_or(|claimed| claimed == topic));
        }
        self.points.retain(|point| point.is_whole || !point.claims.is_empty());
    }
}

impl PointReport {
    /// Why the point is listed, in a few words.
    pub fn purpose(&self) -> String {
        const NAMED: usize = 3;
        let mut reasons: Vec<_> = self.claims.iter().take(NAMED).map(ClaimReport::text).collect();
        if self.claims.len() > NAMED {
            reasons.push(format!("{} more", self.claims.len() - NAMED));
        }
        if reasons.is_empty() { "newest point".to_owned() } else { reasons.join(", ") }
    }

    /// When the point ends at the latest. `None` if it ends with the next point.
    pub fn ends_ms(&self) -> Option<i64> {
        self.claims.iter().map(|claim| claim.ends_ms).max()
    }
}

impl ClaimReport {
    /// The reason and the topic, in a few words.
    pub fn text(&self) -> String {
        let topic = self.topic.as_deref().unwrap_or("all topics");
        match self.reason.as_str() {
            "delete-records" => format!("before DeleteRecords on {topic}"),
            "retention" => format!("before a lower retention of {topic}"),
            "cleanup-policy" => format!("before a new cleanup policy of {topic}"),
            "restore" => "a running restore".to_owned(),
            other => other.to_owned(),
        }
    }
}

/// Selects a restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PointChoice {
    /// The newest point that has all requested topics, and is not later than this time.
    At(i64),
    /// The point with this id.
    Id(u64),
}

/// A request to restore topics from one point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// The name of each topic in the point, and the name of its copy.
    pub topics: Vec<(String, String)>,
    /// The point.
    pub point: PointChoice,
    /// The `retention.ms` of the copies. By default, they keep the original's unless it would delete restored records.
    pub retention_ms: Option<i64>,
    /// Whether missing objects become gaps.
    pub accepts_missing: bool,
}

/// What a restore of topics creates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePlanReport {
    /// The id of the point.
    pub point: u64,
    /// The time of the point.
    pub point_time_ms: i64,
    /// The new topics.
    pub topics: Vec<PlannedTopic>,
    /// The number of objects that were looked up in the store.
    pub checked_objects: usize,
    /// The number of them that the store lacks.
    pub missing_objects: usize,
    /// The first of the offsets that the missing objects contain.
    pub gaps: Vec<RestoreGap>,
    /// What the operator should know, one sentence each.
    pub warnings: Vec<String>,
    /// Why the restore is refused, although it could be planned.
    pub refusal: Option<String>,
    /// The id of the restore, unless this is a dry run.
    pub restore: Option<u64>,
}

/// One new topic of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedTopic {
    /// The name of the original.
    pub topic: String,
    /// The name of the copy.
    pub new_name: String,
    /// The configs of the copy.
    pub configs: Vec<(String, String)>,
    /// The partitions, by index.
    pub partitions: Vec<PlannedPartition>,
}

/// One partition in a restore point.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedPartition {
    /// The log start offset.
    pub start_offset: u64,
    /// The log end offset. The markers of the open transactions will follow it.
    pub end_offset: u64,
    /// The size of the records.
    pub bytes: u64,
}

/// Consecutive offsets that a restore cannot bring back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreGap {
    /// The name of the original.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub first_offset: u64,
    /// The last offset.
    pub last_offset: u64,
}

/// The progress or the result of a restore of topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreStatus {
    /// Its id.
    pub id: u64,
    /// The name of each original, and the name of its copy.
    pub topics: Vec<(String, String)>,
    /// The id of the point.
    pub point: u64,
    /// The time of the point.
    pub point_time_ms: i64,
    /// When the restore began.
    pub began_ms: i64,
    /// Its state.
    pub state: RestorePhase,
    /// Why it is stalled or has failed.
    pub reason: Option<String>,
    /// The size of the records to copy.
    pub bytes: u64,
    /// The part of it that has been copied.
    pub copied_bytes: u64,
}

/// The state of a restore of topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestorePhase {
    /// A broker is copying.
    Copying,
    /// The last attempt has failed, and will be repeated.
    Stalled,
    /// The new topics were created.
    Done,
    /// An operator has cancelled it.
    Cancelled,
    /// It could not be completed.
    Failed,
}

impl RestorePhase {
    /// Whether the restore has not ended.
    pub fn is_running(self) -> bool {
        matches!(self, Self::Copying | Self::Stalled)
    }

    /// Its name, as in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Stalled => "stalled",
            Self::Done => "done",
            Self::Cancelled => "cancelled",
            Self::Failed => "failed",
        }
    }
}
