//! The output of `aquifer group describe`.

use aquifer_kafka_client::{Assignment, Group, GroupKind, GroupLag, Member, PartitionLag};
use serde::Serialize;

use crate::table::{Table, cell};

#[derive(Debug, Serialize)]
pub(super) struct Described {
    group: String,
    kind: &'static str,
    state: String,
    assignor: String,
    group_epoch: Option<i32>,
    assignment_epoch: Option<i32>,
    members: usize,
    /// Over all partitions whose lag is known; absent if none is.
    lag: Option<i64>,
    /// Partitions that `lag` leaves out: they have no offset, or their end is unknown.
    partitions_without_lag: usize,
    #[serde(skip)]
    caveat: Option<String>,
    /// All partitions of the topics that the group reads.
    partitions: Vec<DescribedPartition>,
    member_details: Vec<DescribedMember>,
}

#[derive(Debug, Serialize)]
struct DescribedPartition {
    topic: String,
    partition: i32,
    /// Absent in a share group.
    committed: Option<i64>,
    /// Only in a share group.
    start: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    /// The number of members that read the partition.
    members: usize,
    /// The partition's owner. The partitions of a share group have none.
    member: Option<String>,
    client: Option<String>,
    host: Option<String>,
}

#[derive(Debug, Serialize)]
struct DescribedMember {
    member: String,
    instance: Option<String>,
    client: String,
    host: String,
    /// Differs from the group's kind while the group migrates from or to the classic protocol.
    protocol: &'static str,
    epoch: Option<i32>,
    assignment: Assignment,
    target_assignment: Option<Assignment>,
}

impl DescribedPartition {
    fn new(row: PartitionLag<'_>, is_share: bool) -> Self {
        let owner = row.members.first().filter(|_| !is_share);
        Self {
            topic: row.partition.topic,
            partition: row.partition.partition,
            committed: row.offset.filter(|_| !is_share),
            start: row.offset.filter(|_| is_share),
            end: row.end,
            lag: row.lag,
            members: row.members.len(),
            member: owner.map(|member| member.id.clone()),
            client: owner.map(|member| member.client_id.clone()),
            host: owner.map(|member| member.host.clone()),
        }
    }
}

impl DescribedMember {
    fn new(member: &Member, kind: GroupKind) -> Self {
        Self {
            member: member.id.clone(),
            instance: member.instance_id.clone(),
            client: member.client_id.clone(),
            host: member.host.clone(),
            protocol: if member.is_classic { GroupKind::Classic.name() } else { kind.name() },
            epoch: member.epoch,
            assignment: member.assignment.clone(),
            target_assignment: member.target.clone(),
        }
    }
}

impl Described {
    pub(super) fn new(group: &Group, lag: GroupLag<'_>) -> Self {
        let is_share = group.kind == GroupKind::Share;
        Self {
            group: group.id.clone(),
            kind: group.kind.name(),
            state: group.state.clone(),
            assignor: group.assignor.clone(),
            group_epoch: group.group_epoch,
            assignment_epoch: group.assignment_epoch,
            members: group.members.len(),
            lag: lag.total.records,
            partitions_without_lag: lag.total.without_commit + lag.total.without_end,
            caveat: lag.total.caveat(),
            partitions: lag
                .partitions
                .into_iter()
                .map(|row| DescribedPartition::new(row, is_share))
                .collect(),
            member_details: group.members.iter().map(|it| DescribedMember::new(it, group.kind)).collect(),
        }
    }

    /// One summary line, and a table of the members or the partitions.
    pub(super) fn text(&self, shows_members: bool) -> String {
        let table = match (shows_members, self.is_share()) {
            (true, _) => self.member_table(),
            (false, true) => self.share_table(),
            (false, false) => self.partition_table(),
        };
        format!("{}\n{table}", self.summary())
    }

    fn is_share(&self) -> bool {
        self.kind == GroupKind::Share.name()
    }

    fn summary(&self) -> String {
        let Self { group, kind, state, members, lag, caveat, .. } = self;
        // The epochs follow in parentheses.
        let unknown = |reason: &str| match self.group_epoch {
            Some(_) => format!("unknown, {reason}"),
            None => format!("unknown ({reason})"),
        };
        let lag = match (lag, caveat) {
            (None, None) if self.is_share() => unknown("no start offsets"),
            (None, None) => unknown("no committed offsets"),
            (None, Some(caveat)) => unknown(caveat),
            (Some(lag), None) => lag.to_string(),
            (Some(lag), Some(caveat)) => format!("{lag}, {caveat}"),
        };
        let summary = format!("group '{group}': {state}, members: {members}, lag: {lag}");
        match self.group_epoch.zip(self.assignment_epoch) {
            Some((group, assignment)) => {
                format!("{summary} ({kind} group, group epoch {group}, assignment epoch {assignment})")
            }
            None => summary,
        }
    }

    fn partition_table(&self) -> String {
        let mut table = Table::new(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "CLIENT", "HOST"]);
        for partition in &self.partitions {
            table.row([
                partition.topic.clone(),
                partition.partition.to_string(),
                cell(partition.committed),
                cell(partition.end),
                cell(partition.lag),
                cell(partition.client.as_ref()),
                cell(partition.host.as_ref()),
            ]);
        }
        table.to_string()
    }

    fn share_table(&self) -> String {
        let mut table = Table::new(["TOPIC", "PARTITION", "START", "END", "LAG", "MEMBERS"]);
        for partition in &self.partitions {
            table.row([
                partition.topic.clone(),
                partition.partition.to_string(),
                cell(partition.start),
                cell(partition.end),
                cell(partition.lag),
                partition.members.to_string(),
            ]);
        }
        table.to_string()
    }

    fn member_table(&self) -> String {
        let mut table =
            Table::new(["MEMBER", "INSTANCE", "CLIENT", "HOST", "PROTOCOL", "EPOCH", "ASSIGNMENT", "TARGET"]);
        for member in &self.member_details {
            let target = match &member.target_assignment {
                Some(target) if *target == member.assignment => "same".to_owned(),
                target => cell(target.as_ref()),
            };
            table.row([
                member.member.clone(),
                cell(member.instance.as_ref()),
                member.client.clone(),
                member.host.clone(),
                member.protocol.to_owned(),
                cell(member.epoch),
                member.assignment.to_string(),
                target,
            ]);
        }
        table.to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use aquifer_kafka_client::{TopicPartition, TotalLag};
    use serde_json::json;

    use super::*;

    /// A group whose only member is giving up its only partition.
    fn described(kind: GroupKind) -> Described {
        let epoch = (kind != GroupKind::Classic).then_some(3);
        let partitions = BTreeMap::from([("t".to_owned(), BTreeSet::from([0]))]);
        let member = Member {
            id: "m".to_owned(),
            client_id: "c".to_owned(),
            host: "h".to_owned(),
            epoch,
            assignment: Assignment::Partitions { partitions },
            target: Some(Assignment::default()),
            ..Member::default()
        };
        let group = Group {
            id: "g".to_owned(),
            kind,
            state: "Stable".to_owned(),
            assignor: String::new(),
            group_epoch: epoch,
            assignment_epoch: epoch,
            members: vec![member],
            subtopologies: BTreeMap::new(),
        };
        let row = PartitionLag {
            partition: TopicPartition::new("t", 0),
            offset: Some(10),
            end: Some(30),
            lag: Some(20),
            members: group.members.iter().collect(),
        };
        let mut total = TotalLag::default();
        total.records = Some(20);
        Described::new(&group, GroupLag { partitions: vec![row], total })
    }

    #[test]
    fn the_text_of_a_classic_group_is_stable_for_scripts() {
        assert_eq!(
            described(GroupKind::Classic).text(false),
            "group 'g': Stable, members: 1, lag: 20\n\
             TOPIC  PARTITION  COMMITTED  END  LAG  CLIENT  HOST\n\
             t              0         10   30   20  c       h\n"
        );
    }

    #[test]
    fn an_unknown_lag_is_explained_without_adjacent_parentheses() {
        let summary = |kind| Described { lag: None, ..described(kind) }.summary();
        assert!(summary(GroupKind::Classic).ends_with("lag: unknown (no committed offsets)"));
        assert!(summary(GroupKind::Share).contains("lag: unknown, no start offsets (share group, "));
    }

    #[test]
    fn members_are_shown_with_both_assignments() {
        let described = described(GroupKind::Consumer);
        let text = described.text(true);
        assert!(text.contains("lag: 20 (consumer group, group epoch 3, assignment epoch 3)\n"), "{text}");
        let row: Vec<_> = text.lines().last().expect("a row").split_whitespace().collect();
        assert_eq!(row, ["m", "-", "c", "h", "consumer", "3", "t:0", "none"]);
        assert_eq!(json!(described)["member_details"][0]["assignment"], json!({"partitions": {"t": [0]}}));
    }

    #[test]
    fn a_share_partition_has_a_start_offset_and_no_owner() {
        let described = described(GroupKind::Share);
        assert!(described.text(false).contains("START  END  LAG  MEMBERS"));
        let row = &described.partitions[0];
        assert_eq!((row.start, row.committed, row.members, &row.member), (Some(10), None, 1, &None));
    }
}
