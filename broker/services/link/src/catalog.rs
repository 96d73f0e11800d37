//! Follows the source's topics, partitions and topic configs.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_controller::{place, place_more};
use aquifer_groups::OFFSETS_TOPIC;
use aquifer_image::{
    ChangeLink, CreateTopic, FollowedTopic, Image, Level, LinkChange, LinkState, LinkStop, Topic,
};
use aquifer_kafka_client::ResourceKind;
use aquifer_partition::config::{ConfigSources, TopicConfig};
use aquifer_types::{LeaderEpoch, TopicId};
use kafka_protocol::ResponseError as Code;
use tokio::time::Instant;

use crate::context::Context;
use crate::fence::SIZE_LIMIT;
use crate::progress::{PartitionProgress, Reporter};
use crate::topic_configs::{self, Described, translate};
use crate::topics::{check_clashes, clashes, is_first_copy, is_selected, tombstone_lifetime_ms};
use crate::view::{SourceTopic, View};
use crate::{LinkError, Result, other};

/// The distance between a new topic's leader epoch and the source's. The source would need this many elections to reach it.
pub(crate) const EPOCH_DISTANCE: i32 = 1_000_000;
/// The limits of one metadata command.
const TOPICS_PER_COMMAND: usize = 200;
const PARTITIONS_PER_COMMAND: usize = 10_000;
/// A topic counts as deleted after this many rounds without it, because a broker that has just started may know no topics.
const MISSING_ROUNDS: u32 = 2;
/// How often the image records that a topic is current. A new leader that cannot reach the source knows only that time.
const SYNC_INTERVAL_MS: i64 = 300_000;
const RECENT_MS: i64 = 5_000;

const TASK: &str = "topics";
const NAMES_TASK: &str = "topic names";

pub(crate) async fn run(context: Arc<Context>, reporter: Arc<Reporter>) {
    let mut missing = BTreeMap::new();
    context.source.connected().await;
    loop {
        let began = Instant::now();
        let result = if context.broker.supervises(&context.broker.image()) {
            round(&context, &reporter, &mut missing).await
        } else {
            context.report(NAMES_TASK, Ok(()));
            Ok(())
        };
        context.report(TASK, result);
        context.pause_after(began).await;
    }
}

/// `missing` counts the rounds in which the source has lacked each topic.
async fn round(context: &Context, reporter: &Reporter, missing: &mut BTreeMap<TopicId, u32>) -> Result<()> {
    let (view, image) = (context.view()?, context.broker.image());
    context.report(NAMES_TASK, check_clashes(&clashes(&image, context.link(&image)?, &view)));
    create_offsets_topic(context).await?;
    let mut failures = match follow(context, &view).await {
        // The request of a client may have created one of the copies first.
        Err(_) if context.broker.image().changed().topics != image.changed().topics => {
            follow(context, &view).await?
        }
        followed => followed?,
    };
    failures.extend(stop_replaced(context, &view, missing).await.err());
    failures.extend(grow_source(context, &view).await.err());
    failures.extend(record_current(context, reporter).await.err());
    LinkError::join(failures)
}

/// Groups need their coordinators before a client has asked for one.
async fn create_offsets_topic(context: &Context) -> Result<()> {
    let (broker, image) = (&context.broker, context.broker.image());
    if image.topic_by_name(OFFSETS_TOPIC).is_some() {
        return Ok(());
    }
    let (partitions, replication_factor) = broker.config.offsets_topic;
    let command = CreateTopic {
        name: OFFSETS_TOPIC.to_owned(),
        id: TopicId(broker.parts.random.uuid()),
        replication_factor,
        configs: vec![("cleanup.policy".to_owned(), "compact".to_owned())],
        leaders: place(&image, partitions.unsigned_abs() as usize).map_err(other)?,
    };
    broker.parts.metadata.propose(command).await.map(drop).map_err(other)
}

/// Creates and updates the copies of topics. Returns why some of them cannot be.
pub(crate) async fn follow(context: &Context, view: &View) -> Result<Vec<LinkError>> {
    let image = context.broker.image();
    let link = context.link(&image)?;
    let (mut names, mut failures) = (Vec::new(), Vec::new());
    for (name, topic) in &view.topics {
        match image.topic_by_name(name).map(|local| local.link.as_ref().filter(|it| it.link == context.name))
        {
            Some(Some(local)) if local.state.follows() && !topic.replaces(local.source_id) => {
                names.push(&**name);
            }
            None if is_selected(link, name, topic) => names.push(&**name),
            Some(_) | None => {}
        }
    }
    let described = topic_configs::describe(&view.client, ResourceKind::Topic, &names).await?;
    // Each topic is placed with the earlier ones in mind, and one that the quorum would reject is left out.
    let (mut planned, mut topics) = (Image::clone(&context.broker.image()), Vec::new());
    let command = |topics| LinkChange::Follow { topics, now_ms: context.broker.now_ms() };
    for (name, configs) in described {
        let Some(source) = view.topics.get(&name) else { continue };
        let checked =
            configs.and_then(|configs| plan(context, &planned, &name, source, &configs)).and_then(|topic| {
                let Some(topic) = topic else { return Ok(()) };
                let change =
                    ChangeLink { name: context.name.to_string(), change: command(vec![topic.clone()]) };
                planned.apply(planned.applied().next(), &change.into()).map_err(other)?;
                topics.push(topic);
                Ok(())
            });
        failures.extend(
            checked.err().map(|error| error.about(format_args!("topic '{name}' is not copied or updated"))),
        );
        if topics.len() >= TOPICS_PER_COMMAND
            || topics.iter().map(|it| it.leaders.len()).sum::<usize>() >= PARTITIONS_PER_COMMAND
        {
            commit(context, std::mem::take(&mut topics)).await?;
        }
    }
    if !topics.is_empty() {
        commit(context, topics).await?;
    }
    Ok(failures)
}

/// A new copy begins like a resumed one, so that it skips the records that the source deletes before it is current.
async fn commit(context: &Context, topics: Vec<FollowedTopic>) -> Result<()> {
    let (image, now_ms) = (context.broker.image(), context.broker.now_ms());
    let new: Vec<_> = topics.iter().map(|it| it.id).filter(|id| image.topic(*id).is_none()).collect();
    context.change(LinkChange::Follow { topics, now_ms }).await?;
    if new.is_empty() { Ok(()) } else { context.change(LinkChange::Resume(new, now_ms)).await }
}

/// The change that makes a topic equal to the source's, if it is not.
fn plan(
    context: &Context,
    image: &Image,
    name: &str,
    source: &SourceTopic,
    configs: &Described,
) -> Result<Option<FollowedTopic>> {
    let broker = &context.broker;
    let defaults = ConfigSources::new(image, broker.parts.node, &broker.config.options, None);
    let configs = translate(configs, |definition| defaults.value(definition)).configs;
    // The fence of another standby would keep this one from replacing the source.
    if context.is_standby() && configs.iter().any(|(name, value)| (&**name, &**value) == SIZE_LIMIT) {
        return Err(other(
            "max.message.bytes is 1 on the source, so another standby has probably replaced it",
        ));
    }
    let replication_factor = i16::try_from(source.replicas.min(image.brokers().count()).max(1)).unwrap_or(1);
    let (id, leaders) = match image.topic_by_name(name) {
        Some(local) => {
            let added = source.leaders.len().saturating_sub(local.partition_count.unsigned_abs() as usize);
            let has_same_configs = local.configs.iter().eq(configs.iter().map(|(name, value)| (name, value)));
            let raises_factor =
                image.level() >= Level::REPLICATION_FACTOR && replication_factor > local.replication_factor;
            if added == 0 && has_same_configs && !raises_factor {
                return Ok(None);
            }
            (local.id, place_more(image, local.id, added).map_err(other)?)
        }
        None => {
            // An earlier copy keeps the id during its grace period, and after an undelete.
            let is_free = |id: &TopicId| *id != TopicId::ZERO && image.topic_with_any_id(*id).is_none();
            let id = Some(source.id).filter(is_free).unwrap_or_else(|| TopicId(broker.parts.random.uuid()));
            (id, place(image, source.leaders.len()).map_err(other)?)
        }
    };
    let epoch = source.leaders.iter().map(|(_, epoch)| *epoch).fold(0, i32::max);
    Ok(Some(FollowedTopic {
        name: name.to_owned(),
        id,
        source_id: source.id,
        replication_factor,
        first_epoch: LeaderEpoch(epoch.saturating_add(EPOCH_DISTANCE)),
        configs,
        total: i32::try_from(source.leaders.len()).map_err(other)?,
        leaders,
    }))
}

/// Stops the topics that the source has deleted or created again. Their copies are never deleted automatically.
async fn stop_replaced(context: &Context, view: &View, missing: &mut BTreeMap<TopicId, u32>) -> Result<()> {
    let (image, earlier) = (context.broker.image(), std::mem::take(missing));
    let mut stops = Vec::new();
    for (topic, link) in image.linked_topics(&context.name) {
        if link.state == LinkState::Promoted
            || link.stopped.len() >= topic.partition_count.unsigned_abs() as usize
        {
            continue;
        }
        if view.topics.get(&*topic.name).is_some_and(|found| !found.replaces(link.source_id)) {
            continue;
        }
        // The view may be older than the copy. It also lacks the topics that the link's user may not describe.
        let is_other = |id| ![TopicId::ZERO, TopicId(id)].contains(&link.source_id);
        let stop = match view.client.metadata(Some(&[&topic.name])).await {
            Ok(found) if found.topics.iter().filter_map(|it| it.id).any(is_other) => LinkStop::Recreated,
            Err(error) if error.code() == Some(Code::UnknownTopicOrPartition) => {
                let rounds = earlier.get(&topic.id).unwrap_or(&0) + 1;
                missing.insert(topic.id, rounds);
                if rounds < MISSING_ROUNDS {
                    continue;
                }
                LinkStop::Deleted
            }
            _ => continue,
        };
        tracing::error!(
            link = &*context.name,
            topic = &*topic.name,
            ?stop,
            "the source no longer has a linked topic"
        );
        stops.extend((0..topic.partition_count).map(|index| ((topic.id, link.since), index, stop)));
    }
    for stops in stops.chunks(PARTITIONS_PER_COMMAND) {
        context.change(LinkChange::Stop(stops.to_vec())).await?;
    }
    Ok(())
}

/// Adds the partitions that a promoted topic has gained to the source that is kept current.
async fn grow_source(context: &Context, view: &View) -> Result<()> {
    let image = context.broker.image();
    for (topic, _) in image.linked_topics(&context.name).filter(|(_, link)| link.state.returns()) {
        let count = topic.partition_count;
        if view
            .topics
            .get(&*topic.name)
            .is_some_and(|found| found.leaders.len() < count.unsigned_abs() as usize)
        {
            let grown = view.client.grow_topic(&topic.name, count).await;
            context.source.refresh();
            grown.or_else(|error| {
                if error.code() == Some(Code::InvalidPartitions) {
                    Ok(())
                } else {
                    Err(LinkError::from(error))
                }
            })?;
        }
    }
    Ok(())
}

/// Records that topics are current, so that a later leader knows that their first copy is complete, and how long they have been
/// behind.
async fn record_current(context: &Context, reporter: &Reporter) -> Result<()> {
    let (broker, image, now_ms) = (&context.broker, context.broker.image(), context.broker.now_ms());
    let is_due = |topic: &Topic, synced_ms: i64| {
        let sources =
            ConfigSources::new(&image, broker.parts.node, &broker.config.options, Some(&topic.configs));
        now_ms / SYNC_INTERVAL_MS > synced_ms / SYNC_INTERVAL_MS
            || tombstone_lifetime_ms(&TopicConfig::new(&sources))
                .is_some_and(|limit| now_ms - synced_ms > limit / 4)
    };
    let following = image.linked_topics(&context.name).filter(|(_, link)| link.state.follows());
    let due: Vec<_> = following
        .filter(|(topic, link)| is_first_copy(link) || is_due(topic, link.synced_ms))
        .map(|it| it.0)
        .collect();
    if due.is_empty() {
        return Ok(());
    }
    let progress = reporter.gather(Some(due.iter().map(|topic| topic.id).collect()), &image).await;
    // A copy also looks current while a fetch waits for a source that has gone silent.
    let recent_ms = |it: &PartitionProgress| {
        Some(it.complete_ms.unwrap_or(now_ms)).filter(|at_ms| it.is_current && now_ms - at_ms < RECENT_MS)
    };
    let complete_ms = |topic| progress.of(topic).map(|(_, it)| recent_ms(it?)).min().flatten();
    let (topics, times): (Vec<_>, Vec<_>) =
        due.into_iter().filter_map(|it| Some((it.id, complete_ms(it)?))).unzip();
    match times.into_iter().min() {
        Some(at_ms) => context.change(LinkChange::Synced(topics, at_ms)).await,
        None => Ok(()),
    }
}
