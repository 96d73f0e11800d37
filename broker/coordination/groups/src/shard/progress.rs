//! The committed offsets of groups, for monitoring.

use super::GroupShard;
use crate::{CommittedOffset, GroupProgress, Progress, retained::retained_id};

impl GroupShard {
    /// Whole groups in name order, limited to `most` offsets in total.
    pub(super) fn progress(&self, most: usize) -> Progress {
        let mut progress = Progress::default();
        let mut left = most;
        for (group_id, group) in self.groups.iter().filter(|(_, group)| !group.is_hidden()) {
            let Some(rest) = left.checked_sub(group.offsets.len() - group.offsets.retained_len()) else {
                progress.left_out += 1;
                continue;
            };
            left = rest;
            let visible = group.offsets.iter().filter(|(key, _)| retained_id(&key.topic).is_none());
            let offsets = visible.map(|(partition, value)| CommittedOffset {
                partition,
                topic_id: value.topic_id,
                offset: value.offset,
            });
            progress.groups.push(GroupProgress {
                group_id: group_id.clone(),
                kind: group.kind(),
                members: group.member_count(),
                offsets: offsets.collect(),
            });
        }
        progress
    }
}

impl Progress {
    /// Merges the results of several `__consumer_offsets` partitions, again limited to `most` offsets in
    /// total.
    pub(crate) fn join(parts: impl IntoIterator<Item = Self>, most: usize) -> Self {
        let mut all = Self::default();
        for part in parts {
            all.groups.extend(part.groups);
            all.left_out += part.left_out;
        }
        all.groups.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
        let (before, mut left) = (all.groups.len(), most);
        all.groups.retain(|group| {
            let rest = left.checked_sub(group.offsets.len());
            left = rest.unwrap_or(left);
            rest.is_some()
        });
        all.left_out += before - all.groups.len();
        all
    }
}
