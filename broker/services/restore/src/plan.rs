//! Turns a request into the step that begins its restore, and into a report for the operator. It changes nothing.

use aquifer_image::retention::{Expiry, Retention, expiry};
use aquifer_image::{
    Image, LinkState, MAX_RESTORED_TOPICS, NewCopy, Point, Rejection, RestoreStep, RestoreTopics, Topic,
    is_internal,
};
use aquifer_types::restores::{PlannedPartition, PlannedTopic, RestorePlanReport, RestoreRequest};
use aquifer_types::{Counted, TopicId, time_text};

use crate::error::{RestoreError, Result};
use crate::original::Original;
use crate::{Restorer, choice, survey};

/// The restored records stay for at least this long, so that the operator has time to use them.
const SAFE_FOR_MS: i64 = 24 * 3_600_000;
/// The number of older points that are searched for a complete one.
const OLDER_POINTS_TRIED: usize = 8;

pub(crate) struct Plan {
    pub(crate) report: RestorePlanReport,
    pub(crate) step: RestoreStep,
    /// The id of the first new topic, which identifies the restore.
    pub(crate) first_topic: TopicId,
}

/// The plan of the topics so far.
struct Planner<'a> {
    restorer: &'a Restorer,
    request: &'a RestoreRequest,
    running: &'a Image,
    original: &'a Original,
    warnings: Vec<String>,
}

pub(crate) async fn make(restorer: &Restorer, request: &RestoreRequest) -> Result<Plan> {
    check_request(request)?;
    let running = restorer.current_image().await?;
    let names: Vec<_> = request.topics.iter().map(|(name, _)| name.as_str()).collect();
    let candidates = choice::candidates(&running, &names);
    let point = choice::select(&running, &candidates, request.point, &names)?;
    let (mut original, topics) = open(restorer, &running, point, &names).await?;

    let sources: Vec<_> = topics.iter().map(|topic| original.image.first_topic_id(topic.id)).collect();
    let warnings = choice::better_points(&running, point, &sources);
    let mut planner = Planner { restorer, request, running: &running, original: &original, warnings };
    let (mut copies, mut planned) = (Vec::new(), Vec::new());
    for (topic, (_, new_name)) in topics.iter().zip(&request.topics) {
        let (copy, report) = planner.plan_topic(topic, new_name)?;
        copies.push(copy);
        planned.push(report);
    }
    let mut warnings = planner.warnings;
    let first_topic = copies[0].id;
    let step =
        RestoreStep::Begin { point: point.id, topics: copies, accepts_missing: request.accepts_missing };

    let found = survey::look_up(restorer, &mut original, &topics).await?;
    drop(original);
    let mut refusal = rejection(&running, &step);
    if !found.missing.is_empty() && request.accepts_missing {
        warnings.push("the missing objects become permanent gaps, which can tear transactions".to_owned());
    } else if !found.missing.is_empty() {
        let older = candidates.iter().copied().filter(|older| older.id < point.id).collect();
        let complete = newest_complete(restorer, &running, older, &names).await?;
        refusal = Some(lacks_objects(point, found.missing.len(), complete));
    }
    let report = RestorePlanReport {
        point: point.id.get(),
        point_time_ms: point.at_ms,
        topics: planned,
        checked_objects: found.checked_objects,
        missing_objects: found.missing.len(),
        gaps: found.gaps,
        warnings,
        refusal,
        restore: None,
    };
    Ok(Plan { report, step, first_topic })
}

fn check_request(request: &RestoreRequest) -> Result<()> {
    if !(1..=MAX_RESTORED_TOPICS).contains(&request.topics.len()) {
        return Err(format!("a restore has between 1 and {MAX_RESTORED_TOPICS} topics").into());
    }
    if let Some((name, _)) = request.topics.iter().find(|(name, _)| is_internal(name)) {
        return Err(format!("'{name}' is an internal topic, which only `aquifer restore` can restore").into());
    }
    if request.retention_ms.is_some_and(|ms| ms < -1) {
        return Err("retention.ms must be at least -1, which means no limit".to_owned().into());
    }
    Ok(())
}

async fn open(
    restorer: &Restorer,
    running: &Image,
    point: Point,
    names: &[&str],
) -> Result<(Original, Vec<Topic>)> {
    let original = Original::load(restorer, point).await?;
    let topics = names.iter().map(|name| choice::find_topic(running, point, &original.image, name));
    let topics = topics.collect::<std::result::Result<_, _>>()?;
    Ok((original, topics))
}

/// Why the quorum would reject the step.
fn rejection(running: &Image, step: &RestoreStep) -> Option<String> {
    let command = RestoreTopics { now_ms: 0, step: step.clone() }.into();
    let rejection = running.clone().apply(running.applied().next(), &command).err()?;
    Some(match rejection {
        Rejection::TopicExists { name, .. } => {
            format!("topic '{name}' already exists; choose another name, or delete that topic first")
        }
        other => other.to_string(),
    })
}

async fn newest_complete(
    restorer: &Restorer,
    running: &Image,
    points: Vec<Point>,
    names: &[&str],
) -> Result<Option<Point>> {
    for point in points.into_iter().take(OLDER_POINTS_TRIED) {
        let (mut original, topics) = match open(restorer, running, point, names).await {
            Err(RestoreError::Refused(_)) => continue,
            opened => opened?,
        };
        if survey::look_up(restorer, &mut original, &topics).await?.missing.is_empty() {
            return Ok(Some(point));
        }
    }
    Ok(None)
}

fn lacks_objects(point: Point, missing: usize, complete: Option<Point>) -> String {
    let alternative = match complete {
        Some(Point { id, at_ms }) => {
            format!("choose the complete point {id} of {} with --point {id}", time_text(at_ms))
        }
        None => "try another point".to_owned(),
    };
    format!(
        "the store lacks {} of restore point {}; {alternative}, or add --accept-missing to restore with gaps",
        Counted(missing, "object"),
        point.id
    )
}

impl Planner<'_> {
    fn plan_topic(&mut self, topic: &Topic, new_name: &str) -> Result<(NewCopy, PlannedTopic)> {
        let (original, name) = (self.original, &*topic.name);
        let source = original.image.first_topic_id(topic.id);
        self.check_erasure(topic, source)?;
        if name == new_name {
            self.warnings.push(format!(
                "'{name}' will assign the offsets after the point again; reset the offsets of its groups, and restart consumers that keep their own"
            ));
        }
        if topic.link_state().is_some_and(LinkState::follows) {
            self.warnings.push(format!(
                "'{name}' was a copy of a link, whose partitions have no common point, so transactions can be torn; restore it on the link's source if you can"
            ));
        }
        let (mut starts, mut partitions) = (Vec::new(), Vec::new());
        for (_, partition) in original.image.partitions_of(topic.id) {
            let (data, meta) = (original.stream(partition.data), original.stream(partition.meta));
            starts.push((data.start, meta.start));
            let bytes = if data.start < data.end { data.bytes } else { 0 };
            partitions.push(PlannedPartition { start_offset: data.start, end_offset: data.end, bytes });
        }
        let configs = self.configs(topic, new_name);
        let copy = NewCopy {
            source,
            source_name: name.to_owned(),
            id: TopicId(self.restorer.0.random.uuid()),
            name: new_name.to_owned(),
            replication_factor: topic.replication_factor,
            configs: configs.clone(),
            starts,
            bytes: partitions.iter().map(|partition| partition.bytes).sum(),
        };
        Ok((
            copy,
            PlannedTopic { topic: name.to_owned(), new_name: new_name.to_owned(), configs, partitions },
        ))
    }

    /// An erasure takes precedence, unless its deadline is merely implied by the very cleanup policy that the restore undoes.
    fn check_erasure(&mut self, topic: &Topic, source: TopicId) -> Result<()> {
        let (running, point, name) = (self.running, self.original.point, &topic.name);
        let had_deadline =
            self.original.image.topic_erasure(topic.id).is_some_and(|erasure| erasure.is_active);
        if !choice::defeats_erasure(running, point, topic.id) {
            return Ok(());
        }
        let present = running.topic_with_any_id(topic.id);
        let is_only_implied = present.is_some_and(|present| {
            self.restorer.topic_config(running, Some(&present.configs)).erase_delay_ms.is_none()
        });
        if !had_deadline && is_only_implied && choice::precedes_new_policy(running, point, source) {
            self.warnings.push(format!(
                "max.compaction.lag.ms has given '{name}' an erasure deadline, so the objects of this point will be deleted soon"
            ));
            return Ok(());
        }
        Err(format!(
            "topic '{name}' has an erasure deadline or was erased, so it cannot be restored; see `aquifer erase status`"
        )
        .into())
    }

    /// The configs of the original, without a retention or a new default that would remove the restored records again.
    fn configs(&mut self, topic: &Topic, new_name: &str) -> Vec<(String, String)> {
        let mut configs = topic.configs.clone();
        // A second table would store all rows again.
        configs.remove(aquifer_image::TABLE_ENABLE_CONFIG);
        if self.is_newly_compacted(topic) {
            configs.insert("cleanup.policy".to_owned(), "delete".to_owned());
            self.warnings.push(format!(
                "'{new_name}' gets cleanup.policy=delete, because the brokers' default has changed since the point, and would compact it"
            ));
        }
        let retention = self.restorer.topic_config(self.running, Some(&configs)).cleanup().retention();
        let (by_time, by_size) =
            (Retention { bytes: None, ..retention }, Retention { ms: None, ..retention });
        let mut limits = vec![("retention.bytes", by_size)];
        match self.request.retention_ms {
            Some(ms) => _ = configs.insert("retention.ms".to_owned(), ms.to_string()),
            None => limits.insert(0, ("retention.ms", by_time)),
        }
        for (config, retention) in limits {
            if self.deletes_soon(topic, retention) {
                configs.insert(config.to_owned(), "-1".to_owned());
                self.warnings.push(format!(
                    "'{new_name}' gets {config}=-1, because its retention would delete restored records within a day; set a limit when you no longer need them"
                ));
            }
        }
        configs.into_iter().collect()
    }

    /// Whether a topic would inherit a compaction that it did not have at the point.
    fn is_newly_compacted(&self, topic: &Topic) -> bool {
        let is_compacted_in = |image: &Image| self.restorer.topic_config(image, None).cleanup().is_compacted;
        let then = &self.original.image;
        // The point has the dynamic defaults, and what the brokers had declared of their configuration files.
        let mut declared = then.brokers().filter_map(|broker| then.keep_settings(broker.node));
        let is_file_changed =
            is_compacted_in(&Image::new()) && declared.any(|it| !it.default_cleanup.is_compacted);
        let was_compacted = is_compacted_in(then) && !is_file_changed;
        !topic.configs.contains_key("cleanup.policy") && is_compacted_in(self.running) && !was_compacted
    }

    fn deletes_soon(&self, topic: &Topic, retention: Retention) -> bool {
        let soon_ms = self.restorer.context().clock.wall_ms().saturating_add(SAFE_FOR_MS);
        let image = &self.original.image;
        let has_limit = retention != Retention::default();
        has_limit
            && image
                .partitions_of(topic.id)
                .any(|(_, it)| expiry(image, it.data, retention, 0, soon_ms) != Expiry::default())
    }
}
