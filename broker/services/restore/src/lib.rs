//! The restore of topics from a restore point, while the cluster is serving.
//!
//! ```text
//!   request ──> choice ──> plan ──> Begin ──> one broker: records ──> endings ──> Finish
//!               a point    offsets,           objects     copies the  ends open transactions,
//!                          missing objects                batches     writes checkpoints
//! ```
//!
//! A new topic shares no object with its original, because blocks and indexes name their streams. All progress is in the metadata, so
//! any broker can continue. Every broker also declares its options for kept points, and one of them lets the points expire.
//!
//! Out of scope: which objects a kept point holds (`aquifer-image`), the journal (`aquifer-recovery`), and how results are displayed.

mod choice;
mod copy;
mod error;
mod original;
mod plan;
mod reports;
mod survey;
mod upkeep;
mod worker;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Configs, Image, KeepPoints, KeepStep, KeptPoint, Level, RestoreStep, RestoreTopics};
use aquifer_partition::PartitionsConfig;
use aquifer_partition::config::{ConfigSources, TopicConfig};
use aquifer_recovery::{JournalConfig, Recovery};
use aquifer_runtime::{OnEnd, Random, TaskGroup, boxed};
use aquifer_tier::{Context, Tier};
use aquifer_types::LogIndex;
use aquifer_types::restores::{PointsReport, RestorePhase, RestorePlanReport, RestoreRequest, RestoreStatus};

pub use self::error::RestoreError;
use self::error::Result;

const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// The dependencies of [`Restorer`].
#[derive(Debug)]
pub struct RestorerParts {
    /// The options of restore points.
    pub journal: JournalConfig,
    /// The defaults of topics.
    pub partitions: PartitionsConfig,
    /// Reads and writes objects.
    pub tier: Tier,
    /// Reads the journal.
    pub recovery: Recovery,
    /// The source of topic ids.
    pub random: Random,
}

/// A broker's part in restores of topics, and the operations that an administrator starts on it. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Restorer(Arc<RestorerParts>);

impl Restorer {
    /// Starts the tasks, which end when `tasks` stops.
    pub fn start(parts: RestorerParts, tasks: &TaskGroup) -> Self {
        let restorer = Self(Arc::new(parts));
        let (task, stopping) = (restorer.clone(), tasks.stopping().clone());
        tasks.spawn("topic-restores", OnEnd::StopGroup, async move {
            let work = futures::future::join(Box::pin(upkeep::run(&task)), Box::pin(worker::run(&task)));
            stopping.run_until_cancelled(work).await;
            Ok::<_, Infallible>(())
        });
        restorer
    }

    /// The points from which topics can be restored.
    ///
    /// # Errors
    /// The quorum is unavailable, or the feature level is too low.
    #[boxed]
    pub async fn points(&self) -> Result<PointsReport> {
        let image = self.current_image().await?;
        Ok(aquifer_runtime::in_place(|| reports::points(&image, self.context().clock.wall_ms())))
    }

    /// Stops keeping the points up to `through`, or only their claims for a topic. Returns the remaining points.
    ///
    /// # Errors
    /// No point is kept for that topic, a restore uses one of the points, or the quorum is unavailable.
    #[boxed]
    pub async fn drop_points(&self, through: u64, topic: Option<&str>) -> Result<PointsReport> {
        let (image, through) = (self.current_image().await?, LogIndex(through));
        let topics: Vec<_> = match topic {
            Some(name) => choice::claimed_ids(&image, name).into_iter().map(Some).collect(),
            None => vec![None],
        };
        if let Some(name) = topic.filter(|_| topics.is_empty()) {
            return Err(
                format!("no point is kept for topic '{name}' alone; see `aquifer store points`").into()
            );
        }
        let is_dropped = |point: LogIndex| {
            let has_claim = |kept: &KeptPoint| kept.claims.iter().any(|it| topics.contains(&it.topic));
            point <= through && (topic.is_none() || image.kept_point(point).is_some_and(has_claim))
        };
        if let Some((_, restore)) = image.running_restores().find(|(_, it)| is_dropped(it.point.id)) {
            let point = restore.point.id;
            return Err(format!("a restore is reading point {point}; wait for it, or cancel it").into());
        }
        for topic in topics {
            self.keep(KeepStep::Drop { through, topic }, self.context().clock.wall_ms()).await?;
        }
        self.points().await
    }

    /// Shows what a restore would create, and changes nothing.
    ///
    /// # Errors
    /// No point has the topics, they must not be restored, or a dependency is unavailable.
    #[boxed]
    pub async fn plan(&self, request: &RestoreRequest) -> Result<RestorePlanReport> {
        Ok(plan::make(self, request).await?.report)
    }

    /// Begins a restore, unless the report has a refusal. The brokers complete it.
    ///
    /// # Errors
    /// As for [`plan`](Self::plan).
    #[boxed]
    pub async fn begin(&self, request: &RestoreRequest) -> Result<RestorePlanReport> {
        let plan::Plan { report, step, first_topic } = plan::make(self, request).await?;
        if report.refusal.is_some() {
            return Ok(report);
        }
        self.propose(step).await?;
        let image = self.context().metadata.image();
        let begun = image.topic_restores().find(|(_, restore)| restore.copies[0].topic.id == first_topic);
        Ok(RestorePlanReport { restore: begun.map(|(id, _)| id.get()), ..report })
    }

    /// The running restores and the last ones that have ended, oldest first.
    ///
    /// # Errors
    /// The quorum is unavailable, or the feature level is too low.
    #[boxed]
    pub async fn restores(&self) -> Result<Vec<RestoreStatus>> {
        let image = self.current_image().await?;
        Ok(image.topic_restores().map(|(id, restore)| reports::status(&image, id, restore)).collect())
    }

    /// Cancels the running restore that creates a topic of this name, together with its other topics.
    ///
    /// # Errors
    /// There is no such restore, or the quorum is unavailable.
    #[boxed]
    pub async fn cancel(&self, new_name: &str) -> Result<RestoreStatus> {
        let image = self.current_image().await?;
        let found = image
            .running_restores()
            .find(|(_, it)| it.copies.iter().any(|copy| *copy.topic.name == *new_name));
        let (id, restore) = found.ok_or_else(|| {
            format!("no running restore creates a topic '{new_name}'; see `aquifer topic restores`")
        })?;
        self.propose(RestoreStep::Abort { restore: id, reason: None }).await?;
        let status = reports::status(&image, id, restore);
        Ok(RestoreStatus { state: RestorePhase::Cancelled, reason: None, ..status })
    }

    fn context(&self) -> &Context {
        &self.0.tier.context
    }

    /// The effective configs of a topic with these own configs.
    fn topic_config(&self, image: &Image, own: Option<&Configs>) -> TopicConfig {
        TopicConfig::new(&ConfigSources::new(image, self.context().node, &self.0.partitions.options, own))
    }

    async fn current_image(&self) -> Result<Arc<Image>> {
        let metadata = &self.context().metadata;
        metadata
            .catch_up(CATCH_UP_LIMIT)
            .await
            .map_err(|behind| RestoreError::Transient(behind.to_string()))?;
        let image = metadata.image();
        if image.level() < Level::KEPT_POINTS {
            let needed = Level::KEPT_POINTS.0;
            return Err(format!(
                "kept points and restores of topics require aquifer.version {needed}; raise the level with `aquifer feature upgrade --all`"
            )
            .into());
        }
        Ok(image)
    }

    async fn propose(&self, step: RestoreStep) -> Result<()> {
        let command = RestoreTopics { now_ms: self.context().clock.wall_ms(), step };
        Ok(self.context().metadata.propose(command).await.map(drop)?)
    }

    async fn keep(&self, step: KeepStep, now_ms: i64) -> Result<()> {
        Ok(self.context().metadata.propose(KeepPoints { now_ms, step }).await.map(drop)?)
    }
}
