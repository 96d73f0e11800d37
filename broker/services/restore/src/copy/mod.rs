//! Copies the topics of one restore, one object after the other.
//!
//! Each step derives its work from the ends of the new streams, so a step may be repeated by any broker.

mod endings;
mod object;
mod records;

use aquifer_controller::place;
use aquifer_image::{
    Image, MAX_TRIMS_PER_COMMAND, MarkCompacted, Partition, RestoreStep, Topic, TopicRestore,
};
use aquifer_runtime::Pool;
use aquifer_transactions::DecidedCommits;
use aquifer_types::LogIndex;
use tracing::{info, warn};

use crate::error::{RestoreError, Result};
use crate::original::Original;
use crate::{Restorer, survey};

/// One broker's work on a restore.
pub(crate) struct Copier {
    restorer: Restorer,
    id: LogIndex,
    original: Original,
    topics: Vec<CopiedTopic>,
    accepts_missing: bool,
    /// Read when the first open transaction is found.
    decided: Option<DecidedCommits>,
}

/// A new topic and its original.
struct CopiedTopic {
    source: Topic,
    new: Topic,
    /// By index.
    partitions: Vec<Pair>,
}

/// A partition in the point, and its copy.
#[derive(Clone, Copy)]
struct Pair {
    index: i32,
    source: Partition,
    new: Partition,
}

impl Copier {
    /// Reads the point of a restore.
    pub(crate) async fn open(
        restorer: Restorer,
        id: LogIndex,
        restore: TopicRestore,
        threads: Pool,
    ) -> Result<Self> {
        let mut original = Original::load(&restorer, restore.point).await?;
        original.threads = threads;
        let mut topics = Vec::new();
        for copy in &restore.copies {
            let name = &copy.source_name;
            let source = original
                .image
                .topic_by_name(name)
                .ok_or_else(|| format!("the point has no topic '{name}'"))?;
            let pairs = original.image.partitions_of(source.id).zip(&copy.partitions);
            let partitions =
                pairs.map(|((index, source), new)| Pair { index, source: *source, new: *new }).collect();
            topics.push(CopiedTopic { source: source.clone(), new: Topic::clone(&copy.topic), partitions });
        }
        if restore.accepts_missing {
            let sources: Vec<_> = topics.iter().map(|topic| topic.source.clone()).collect();
            survey::look_up(&restorer, &mut original, &sources).await?;
        }
        Ok(Self { restorer, id, original, topics, accepts_missing: restore.accepts_missing, decided: None })
    }

    /// Commits the next object, or finishes the restore.
    pub(crate) async fn step(&mut self) -> Result<()> {
        match self.try_step().await {
            Err(RestoreError::Lost { object, reason }) => {
                // A store that is not mounted lacks all objects.
                let checked = aquifer_tier::fence::check(&self.restorer.0.tier.access).await;
                checked.map_err(|error| RestoreError::Transient(error.to_string()))?;
                if !self.accepts_missing || !self.original.lost.insert(object) {
                    return Err(format!("{reason}; choose another point, or add --accept-missing").into());
                }
                warn!(restore = %self.id, reason, "a restore of topics leaves a gap for a missing or damaged object");
                Ok(())
            }
            result => result,
        }
    }

    async fn try_step(&mut self) -> Result<()> {
        let image = self.restorer.context().metadata.image();
        let is_incomplete =
            |topic: &CopiedTopic| topic.partitions.iter().any(|pair| !image.is_copied(&pair.new));
        let Some(topic) = self.topics.iter().position(is_incomplete) else {
            return self.finish(&image).await;
        };
        let runs = self.next_runs(&image, &self.topics[topic]).await?;
        if runs.is_empty() {
            let open = self.topics[topic].partitions.iter().filter(|pair| !image.is_copied(&pair.new));
            let open = open.copied().collect();
            drop(image);
            return self.end_partitions(topic, open).await;
        }
        drop(image);
        self.copy_runs(runs).await
    }

    async fn finish(&self, image: &Image) -> Result<()> {
        let context = self.restorer.context();
        let pairs = || self.topics.iter().flat_map(|topic| &topic.partitions);
        let compacted = pairs().map(|pair| (pair.new.data, self.original.stream(pair.source.data).compacted));
        let compacted: Vec<_> = compacted.filter(|(_, offset)| *offset > 0).collect();
        for streams in compacted.chunks(MAX_TRIMS_PER_COMMAND / 10) {
            let (node, broker_epoch, streams) = (context.node, context.broker_epoch, streams.to_vec());
            context.metadata.propose(MarkCompacted { node, broker_epoch, streams }).await?;
        }
        let leaders =
            place(image, pairs().count()).map_err(|error| RestoreError::Transient(error.to_string()))?;
        self.restorer.propose(RestoreStep::Finish { restore: self.id, leaders }).await?;
        for CopiedTopic { source, new, .. } in &self.topics {
            info!(topic = %new.name, original = %source.name, point = %self.original.point.id, "restored a topic");
        }
        Ok(())
    }
}
