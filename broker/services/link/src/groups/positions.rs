//! Reads and writes the positions of a group on both clusters.
//!
//! Positions are copied without leader epochs. A Java consumer stalls if its committed epoch is above that of the partition.

use std::collections::BTreeMap;

use aquifer_groups::{
    CommitRequest, FetchOffsetsRequest, OffsetToCommit, PartitionId, TopicPartition as LocalPartition,
};
use aquifer_kafka_client::{TopicPartition, accepted};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use tracing::warn;

use super::LinkedGroups;
use super::ownership::{Comparison, Members, Merge, Stage};
use crate::text::listed;
use crate::topics::lost_source;
use crate::view::by_topic;
use crate::{LinkError, Result, other};

/// The committed offset and its metadata, or the start offset of a share group, for each partition.
pub(super) type Positions = BTreeMap<TopicPartition, (i64, String)>;

pub(super) struct Group<'a> {
    pub(super) groups: &'a LinkedGroups,
    pub(super) id: &'a str,
    pub(super) is_share: bool,
}

impl Group<'_> {
    /// The stage of each partition in the current image.
    pub(super) fn stages(&self) -> impl Fn(&TopicPartition) -> Stage + Sync {
        let (image, view) = (self.groups.context.broker.image(), self.groups.context.view().ok());
        move |place| {
            let link = image.link(&self.groups.context.name);
            link.map_or(Stage::Unrelated, |link| Stage::of(&image, link, view.as_deref(), place))
        }
    }

    /// Copies the positions from the source. The `last` copy waits for open transactions, and for topics that are not copied yet.
    pub(super) async fn follow(&self, last: bool) -> Result<()> {
        let (mut theirs, ours, stage) = (self.on_source(last).await?, self.here().await?, self.stages());
        let image = self.groups.context.broker.image();
        // After a final promotion, the later offsets of the two clusters have different records.
        for (place, (offset, _)) in theirs.iter_mut().filter(|it| stage(it.0) == Stage::Promoted) {
            let link = image.topic_by_name(&place.topic).and_then(|topic| topic.link.as_ref());
            let end = link.and_then(|link| link.promoted_ends.get(place.partition as usize));
            *offset = end.map_or(0, |end| *end.min(offset));
        }
        if let Some(place) = theirs.keys().find(|place| last && stage(place) == Stage::Coming) {
            return Err(other(format!("the link has not created the partition {place} yet")));
        }
        // After a switch, a standby can still have members of the group, which must not keep it from following.
        let ignores_members = self.groups.context.is_standby() && !self.is_share;
        let newer = Comparison { ours: &ours, theirs: &theirs, stage: &stage }.follow();
        self.copy_here(newer, ignores_members.then_some(&ours)).await?;
        if last {
            let mut agreed = theirs.clone();
            agreed.retain(|place, _| stage(place).is_shared());
            self.groups.table.update(self.id, |known| (known.agreed, known.theirs) = (agreed, Some(theirs)));
        }
        Ok(())
    }

    /// Whether the group has a position on the source in one of the link's topics.
    pub(super) async fn reads_source(&self) -> Result<bool> {
        let (theirs, stage) = (self.on_source(false).await?, self.stages());
        Ok(theirs.keys().any(|place| matches!(stage(place), Stage::Coming | Stage::Following)))
    }

    /// See [`Comparison::has_moved_before`]. The source is queried only if its positions matter.
    pub(super) async fn has_moved_before(&self, had_members: bool) -> Result<bool> {
        let (ours, stage) = (self.here().await?, self.stages());
        let decide = |theirs: &Positions| {
            Comparison { ours: &ours, theirs, stage: &stage }.has_moved_before(had_members)
        };
        let at_start = ours.keys().map(|place| (place.clone(), (0, String::new()))).collect();
        Ok(decide(&Positions::new()) || (decide(&at_start) && decide(&self.on_source(false).await?)))
    }

    /// Makes the positions of a moved group equal. Returns whether a change on the source has replaced a position here.
    pub(super) async fn merge(
        &self,
        both: &Comparison<'_>,
        agreed: &Positions,
        members: Members,
    ) -> Result<bool> {
        let Merge { take, give, overruled } = both.merge(agreed, members);
        let (table, replaces) = (&self.groups.table, take.keys().any(|place| both.ours.contains_key(place)));
        table.update(self.id, |known| {
            let equal = both.ours.iter().filter(|(place, ours)| both.theirs.get(place) == Some(ours));
            known.agreed.extend(equal.map(|(place, ours)| (place.clone(), ours.clone())));
            known.agreed.retain(|place, _| both.ours.contains_key(place) && (both.stage)(place).is_shared());
            known.theirs = Some(both.theirs.clone());
        });
        self.take(take, both.ours, members).await?;
        if !give.is_empty() {
            self.commit_on_source(give.clone()).await?;
            table.update(self.id, |known| known.agreed.extend(give));
        }
        if !overruled.is_empty() {
            let replaced =
                listed(overruled.iter().map(|place| format!("{place} at {}", both.theirs[place].0)));
            let (link, group) = (&*self.groups.context.name, self.id);
            warn!(
                link,
                group, replaced, "the positions of a moved group have replaced unexpected ones on the source"
            );
        }
        Ok(replaces)
    }

    /// Copies positions of a moved group from the source, unless clients have changed `ours` meanwhile.
    pub(super) async fn take(&self, mut theirs: Positions, ours: &Positions, members: Members) -> Result<()> {
        // The state of a share group can be replaced only while it has no members.
        theirs.retain(|place, _| !(self.is_share && members.here && ours.contains_key(place)));
        self.copy_here(theirs.clone(), (members.here || !self.is_share).then_some(ours)).await?;
        self.groups.table.update(self.id, |known| known.agreed.extend(theirs));
        Ok(())
    }

    fn group_id(&self) -> GroupId {
        GroupId(StrBytes::from_string(self.id.to_owned()))
    }

    pub(super) async fn on_source(&self, stable: bool) -> Result<Positions> {
        let client = &self.groups.context.view()?.client;
        if self.is_share {
            let offsets = client.group_offsets(self.id, true).await?.offsets;
            return Ok(offsets.into_iter().map(|(place, offset)| (place, (offset, String::new()))).collect());
        }
        let request = OffsetFetchRequest::default().with_group_id(self.group_id()).with_topics(None);
        let coordinator = client.coordinator(self.id).await?;
        let response = client.to(&coordinator, &request.with_require_stable(stable)).await?;
        accepted("the source", response.error_code, None)?;
        let mut positions = Positions::new();
        for topic in &response.topics {
            for found in &topic.partitions {
                let place = TopicPartition::new(topic.name.as_str(), found.partition_index);
                accepted(format_args!("{place} on the source"), found.error_code, None)?;
                let metadata = found.metadata.as_deref().unwrap_or_default().to_owned();
                positions.extend(
                    (found.committed_offset >= 0).then_some((place, (found.committed_offset, metadata))),
                );
            }
        }
        Ok(positions)
    }

    async fn commit_on_source(&self, positions: Positions) -> Result<()> {
        let client = &self.groups.context.view()?.client;
        if self.is_share {
            let offsets = positions.into_iter().map(|(place, (offset, _))| (place, offset)).collect();
            return client.reset_offsets(self.id, true, &offsets).await.map_err(LinkError::from);
        }
        let partitions = positions.iter().map(|(place, (offset, metadata))| {
            let partition = OffsetCommitRequestPartition::default().with_partition_index(place.partition);
            let metadata = Some(StrBytes::from_string(metadata.clone()));
            (&*place.topic, partition.with_committed_offset(*offset).with_committed_metadata(metadata))
        });
        let topics = by_topic(partitions)
            .map(|(name, it)| OffsetCommitRequestTopic::default().with_name(name).with_partitions(it));
        let request =
            OffsetCommitRequest::default().with_group_id(self.group_id()).with_topics(topics.collect());
        let coordinator = client.coordinator(self.id).await?;
        let response = client.to(&coordinator, &request.with_generation_id_or_member_epoch(-1)).await?;
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        results
            .try_for_each(|it| accepted("the commit on the source", it.error_code, None))
            .map_err(LinkError::from)
    }

    pub(super) async fn here(&self) -> Result<Positions> {
        let groups = &self.groups.context.broker.parts.groups;
        let mut positions = Positions::new();
        if self.is_share {
            let partitions =
                groups.share_partitions(self.id).await.map_err(|failure| other(failure.message))?;
            let image = self.groups.context.broker.image();
            for found in groups.share_offsets(self.id, &partitions).await {
                let start = found.progress.map_err(other)?.start_offset;
                let topic = image.topic(found.partition.topic_id);
                let place = topic.map(|topic| TopicPartition::new(&*topic.name, found.partition.index));
                positions.extend(place.zip(start.map(|start| (start, String::new()))));
            }
            return Ok(positions);
        }
        let request = FetchOffsetsRequest {
            group_id: self.id.to_owned(),
            partitions: None,
            require_stable: false,
            member: None,
        };
        for found in
            groups.fetch_offsets(request).await.map_err(other)?.into_iter().filter(|it| it.offset >= 0)
        {
            let place = TopicPartition::new(found.partition.topic, found.partition.partition);
            positions.insert(place, (found.offset, found.metadata));
        }
        Ok(positions)
    }

    /// Commits positions of the source, except in topics whose offsets no longer correspond to the source's.
    async fn copy_here(&self, mut positions: Positions, expected: Option<&Positions>) -> Result<()> {
        let (_copying, image) = (self.groups.table.copies.read().await, self.groups.context.broker.image());
        positions.retain(|place, _| !image.topic_by_name(&place.topic).is_some_and(lost_source));
        self.commit_here(positions, expected).await
    }

    /// Without the `expected` positions, the group must have no members.
    pub(super) async fn commit_here(&self, positions: Positions, expected: Option<&Positions>) -> Result<()> {
        if positions.is_empty() {
            return Ok(());
        }
        let (groups, image) = (&self.groups.context.broker.parts.groups, self.groups.context.broker.image());
        let positions = positions
            .into_iter()
            .filter_map(|(place, it)| Some((image.topic_by_name(&place.topic)?.id, place, it)));
        if self.is_share {
            let offsets = positions
                .map(|(topic_id, place, it)| (PartitionId { topic_id, index: place.partition }, it.0));
            let result = match expected {
                Some(_) => groups.import_share_offsets(self.id, offsets.collect()).await,
                None => groups.alter_share_offsets(self.id, offsets.collect()).await,
            };
            return result.map_err(|failure| other(failure.message));
        }
        let offsets = positions.map(|(topic_id, TopicPartition { topic, partition }, (offset, metadata))| {
            (
                LocalPartition { topic, partition },
                OffsetToCommit { topic_id, offset, leader_epoch: -1, metadata: Some(metadata) },
            )
        });
        let request = CommitRequest {
            group_id: self.id.to_owned(),
            generation_id: -1,
            member_id: String::new(),
            instance_id: None,
            retention_ms: None,
            understands_group_id_not_found: false,
            transaction: None,
            offsets: offsets.collect(),
        };
        let local = |it: &TopicPartition| LocalPartition { topic: it.topic.clone(), partition: it.partition };
        let expected = expected.map(|all| all.iter().map(|(place, it)| (local(place), it.0)).collect());
        let results = match expected {
            Some(expected) => groups.import_offsets(request, expected).await,
            None => groups.commit_offsets(request).await,
        };
        results.map_err(other)?.into_iter().try_for_each(|one| one.result).map_err(other)
    }
}
