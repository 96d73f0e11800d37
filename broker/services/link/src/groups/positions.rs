//! Reads and writes the positions of a group on both clusters.
//!
//! Positions are copied without leader epochs. A Java consumer stalls if its committed epoch is above that of the partition.

use std::collections::BTreeMap;

use aquifer_groups::{
    CommitRequest, FetchOffsetsRequest, OffsetToCommit, PartitionId, TopicPartition as LocalPartition,
};
use aquifer_image::{Image, LinkState};
use aquifer_kafka_client::{TopicPartition, accepted};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;

use crate::catalog::is_selected;
use crate::source::by_topic;
use crate::worker::Worker;
use crate::{LinkError, Result, other};

/// The committed offset and its metadata, or the start offset of a share group, for each partition.
pub(super) type Positions = BTreeMap<TopicPartition, (i64, String)>;

pub(super) struct Group<'a> {
    pub(super) worker: &'a Worker,
    pub(super) id: &'a str,
    pub(super) is_share: bool,
}

impl Group<'_> {
    /// Copies the positions from the source. The `last` copy waits for open transactions, and for topics that are not copied yet.
    pub(super) async fn follow(&self, last: bool) -> Result<()> {
        let (mut theirs, ours) = (self.on_source(last).await?, self.here().await?);
        let (image, view) = (self.worker.broker.image(), self.worker.view()?);
        let link = self.worker.link(&image)?;
        let is_coming = |place: &&TopicPartition| match image.topic_by_name(&place.topic) {
            Some(topic) => {
                self.state(&image, place).is_none() && topic.link_state().is_some_and(LinkState::follows)
            }
            None => view.topics.get(&place.topic).is_some_and(|topic| is_selected(link, &place.topic, topic)),
        };
        if let Some(place) = theirs.keys().find(is_coming).filter(|_| last) {
            return Err(other(format!("the link has not created the partition {place} yet")));
        }
        theirs.retain(|place, position| match (self.state(&image, place), ours.get(place)) {
            (None, _) => false,
            // The source has none of the records since the promotion.
            (Some(LinkState::Promoted), Some(local)) => position.0 > local.0,
            (Some(_), local) => local != Some(position),
        });
        if theirs.is_empty() { Ok(()) } else { self.commit_here(&image, theirs).await }
    }

    /// Copies the positions to the source where they differ from `theirs`. Returns the source's positions afterwards.
    pub(super) async fn give_back(&self, mut theirs: Positions) -> Result<Positions> {
        let mut changed = self.returnable().await?;
        changed.retain(|place, position| theirs.get(place) != Some(position));
        if !changed.is_empty() {
            self.commit_on_source(changed.clone()).await?;
        }
        theirs.extend(changed);
        Ok(theirs)
    }

    /// Whether somebody else has advanced the positions on the source from `known` to `theirs`, and beyond the local ones.
    pub(super) async fn is_ahead_on_source(&self, known: &Positions, theirs: &Positions) -> Result<bool> {
        Ok(self.returnable().await?.iter().any(|(place, ours)| {
            theirs
                .get(place)
                .is_some_and(|it| it.0 > ours.0 && known.get(place).is_none_or(|known| it.0 > known.0))
        }))
    }

    /// Gives a moved group its positions in the topics that were linked later, or copied again.
    pub(super) async fn complete(&self, mut theirs: Positions) -> Result<()> {
        let (ours, image) = (self.here().await?, self.worker.broker.image());
        theirs.retain(|place, _| {
            !ours.contains_key(place) && self.state(&image, place).is_some_and(LinkState::follows)
        });
        if theirs.is_empty() { Ok(()) } else { self.commit_here(&image, theirs).await }
    }

    /// The local positions in the topics whose records the source has or gets.
    pub(super) async fn returnable(&self) -> Result<Positions> {
        let (mut ours, image) = (self.here().await?, self.worker.broker.image());
        ours.retain(|place, _| self.state(&image, place).is_some_and(|state| state != LinkState::Promoted));
        Ok(ours)
    }

    /// The state of a partition of the link.
    fn state(&self, image: &Image, place: &TopicPartition) -> Option<LinkState> {
        let topic =
            image.topic_by_name(&place.topic).filter(|topic| place.partition < topic.partition_count)?;
        topic.link.as_ref().filter(|link| link.link == self.worker.name).map(|link| link.state)
    }

    fn group_id(&self) -> GroupId {
        GroupId(StrBytes::from_string(self.id.to_owned()))
    }

    pub(super) async fn on_source(&self, stable: bool) -> Result<Positions> {
        let client = &self.worker.view()?.client;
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
        let client = &self.worker.view()?.client;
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

    async fn here(&self) -> Result<Positions> {
        let groups = &self.worker.broker.parts.groups;
        let mut positions = Positions::new();
        if self.is_share {
            let partitions =
                groups.share_partitions(self.id).await.map_err(|failure| other(failure.message))?;
            let image = self.worker.broker.image();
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

    async fn commit_here(&self, image: &Image, positions: Positions) -> Result<()> {
        let groups = &self.worker.broker.parts.groups;
        let positions = positions
            .into_iter()
            .filter_map(|(place, it)| Some((image.topic_by_name(&place.topic)?.id, place, it)));
        if self.is_share {
            let offsets = positions
                .map(|(topic_id, place, it)| (PartitionId { topic_id, index: place.partition }, it.0));
            return groups
                .alter_share_offsets(self.id, offsets.collect())
                .await
                .map_err(|failure| other(failure.message));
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
        groups
            .commit_offsets(request)
            .await
            .map_err(other)?
            .into_iter()
            .try_for_each(|one| one.result)
            .map_err(other)
    }
}
