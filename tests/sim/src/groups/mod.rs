//! Consumer groups (KIP-848), streams groups and share groups. A share of the runs has one such group, beside the other clients.
//!
//! ```text
//!   member: joins, heartbeats, revokes, commits, stalls, crashes ──> Roster ──> share consumers: fetch and acknowledge
//!                                                                      └──────> calm: settles? drains? survives a move?
//! ```

mod calm;
mod classic;
mod heartbeats;
mod member;
mod share_consumer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_group_configs::GroupOptions;
use aquifer_image::features::SHARE_VERSION;
use aquifer_image::{AlterConfigs, ConfigResource, CreateTopic};
use aquifer_runtime::Random;
use aquifer_types::TopicId;
use tokio::time::sleep;
use uuid::Uuid;

pub(crate) use self::calm::{audit, check_progress, in_calm};
use self::member::Member;
use self::share_consumer::ShareConsumer;
use crate::operator::propose;
use crate::planted::Planted;
use crate::world::World;

const GROUP: &str = "workers";
/// The topic whose partitions consumer and streams groups assign. It has no records. A share group consumes the main topic.
pub(crate) const JOBS: &str = "jobs";
/// The changelog of the streams application. It makes the tasks stateful, so that they have standby replicas.
const CHANGELOG: &str = "workers-changelog";
const JOBS_PARTITIONS: i32 = 5;
const DEAD_LETTERS: &str = "dlq.orders";
const DEAD_LETTER_PARTITIONS: i32 = 2;
/// The session timeout, and the rebalance timeout, of all members.
const SESSION_MS: i32 = 3_000;
/// `share.record.lock.duration.ms`
const LOCK_MS: i32 = 1_000;
pub(crate) const LOCK_DURATION: Duration = Duration::from_millis(LOCK_MS as u64);
/// `share.delivery.count.limit`
pub(crate) const DELIVERY_LIMIT: i16 = 4;
/// `share.coordinator.write.timeout.ms`
const SHARE_STATE_TIMEOUT_MS: u64 = 2_000;

/// The kind of a run's group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupType {
    /// All members use the consumer protocol.
    Consumer,
    /// Each member chooses the classic or the consumer protocol whenever it starts, so the group migrates in both directions.
    Migrating,
    /// The members run a Kafka Streams application with standby tasks.
    Streams,
    /// The members share the records of the main topic.
    Share,
}

/// The group with epochs that a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupPlan {
    /// The protocols of the members.
    pub kind: GroupType,
    /// The number of members.
    pub members: u64,
    /// How many of them have a `group.instance.id`.
    pub static_members: u64,
}

impl GroupPlan {
    /// Drawn separately, so that the rest of a seed's scenario does not depend on it.
    pub(crate) fn draw(seed: u64, planted: Option<Planted>) -> Option<Self> {
        let random = Random::seeded(seed.wrapping_mul(41).wrapping_add(31));
        let kind = match (planted, random.below(16)) {
            (Some(planted), _) => planted.needs_group()?,
            (None, 0) => GroupType::Consumer,
            (None, 1 | 2) => GroupType::Migrating,
            (None, 3) => GroupType::Streams,
            (None, 4 | 5) => GroupType::Share,
            (None, _) => return None,
        };
        let members = 2 + random.below(2);
        let static_members = if kind == GroupType::Share { 0 } else { random.below(members + 1) };
        Some(Self { kind, members, static_members })
    }
}

/// How far a run has advanced, as far as the members are concerned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// Members crash, stall and restart.
    #[default]
    Faulty,
    /// Members run without faults.
    Calm,
    /// Members only send heartbeats, and no request of any client is lost.
    Quiet,
    /// Members have stopped.
    Over,
}

/// A member's view of itself after its latest successful heartbeat.
#[derive(Clone, Debug)]
struct Status {
    member_id: Arc<str>,
    epoch: i32,
    /// The partitions or active tasks that it uses.
    partitions: BTreeSet<i32>,
    /// When it sent the heartbeat.
    sent: Duration,
    coordinator_epoch: i32,
}

/// What the members of the group publish.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    stage: Stage,
    /// By the number of the member. A member that has to join has no entry.
    members: BTreeMap<u64, Status>,
    /// When the latest accepted commit was sent.
    committed: Duration,
}

impl Roster {
    /// Whether clients must not lose requests now. A lost request costs a member its session.
    pub(crate) fn is_quiet(&self) -> bool {
        self.stage == Stage::Quiet
    }
}

fn stage(world: &World) -> Stage {
    let stage = world.roster().stage;
    if world.mended.is_cancelled() { stage.max(Stage::Calm) } else { stage }
}

/// Short timeouts and small windows, so that they matter in a short run.
pub(crate) fn options() -> Arc<GroupOptions> {
    let mut options = GroupOptions::default();
    let GroupOptions { consumer, share, share_state, streams, .. } = &mut options;
    (consumer.session_timeout_ms, consumer.assignment_interval_ms) = (SESSION_MS, 300);
    (streams.session_timeout_ms, streams.assignment_interval_ms) = (SESSION_MS, 300);
    (streams.initial_rebalance_delay_ms, streams.num_standby_replicas) = (300, 1);
    (share.session_timeout_ms, share.assignment_interval_ms) = (SESSION_MS, 300);
    (share.record_lock_duration_ms, share.delivery_count_limit) = (LOCK_MS, DELIVERY_LIMIT);
    (share.partition_max_record_locks, share.initialize_retry_interval_ms) = (200, 1_000);
    share.dead_letter_auto_create = true;
    (share_state.num_partitions, share_state.replication_factor) = (2, 1);
    share_state.write_timeout_ms = SHARE_STATE_TIMEOUT_MS;
    Arc::new(options)
}

/// The configuration of the share partitions of every broker.
pub(crate) fn shares_config() -> aquifer_shares::SharesConfig {
    aquifer_shares::SharesConfig {
        options: options(),
        default_partitions: DEAD_LETTER_PARTITIONS,
        idle_limit: Duration::from_secs(3),
        ..aquifer_shares::SharesConfig::default()
    }
}

fn jobs_id(world: &World) -> TopicId {
    TopicId(Uuid::from_u128(u128::from(world.scenario.seed) | 0x10b5 << 64))
}

/// The topics that the run's group needs, apart from `__consumer_offsets`. The brokers create those of share groups.
pub(crate) fn topics(world: &World) -> Vec<CreateTopic> {
    let topic = |name: &str, id| CreateTopic {
        name: name.to_owned(),
        id,
        replication_factor: 1,
        configs: Vec::new(),
        leaders: (0..JOBS_PARTITIONS).map(|_| world.first_node()).collect(),
    };
    let changelog_id = TopicId(Uuid::from_u128(u128::from(world.scenario.seed) | 0x10b6 << 64));
    match world.scenario.group.map(|plan| plan.kind) {
        Some(GroupType::Consumer | GroupType::Migrating) => vec![topic(JOBS, jobs_id(world))],
        Some(GroupType::Streams) => vec![topic(JOBS, jobs_id(world)), topic(CHANGELOG, changelog_id)],
        Some(GroupType::Share) | None => Vec::new(),
    }
}

/// Starts the members. In an upgrade run, the brokers reject them until the features are raised.
pub(crate) fn start(world: &Arc<World>) {
    let Some(plan) = world.scenario.group else { return };
    let held = world.clone();
    world.spawn("a group's start", async move {
        let world = held;
        let is_share = plan.kind == GroupType::Share;
        if is_share {
            configure_share_group(&world).await;
        }
        for number in 0..plan.members {
            world.spawn("group member", Box::pin(Member::new(&world, plan, number).run()));
            for partition in (0..world.scenario.partitions).filter(|_| is_share) {
                world.spawn("share consumer", Box::pin(ShareConsumer::new(&world, number, partition).run()));
            }
        }
    });
}

async fn configure_share_group(world: &World) {
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let command = AlterConfigs {
        resource: ConfigResource::Group(GROUP.to_owned()),
        changes: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
        expected: Vec::new(),
    };
    let is_enabled = || world.newest_image().is_some_and(|image| image.group_feature(SHARE_VERSION) > 0);
    while !(is_enabled() && propose(world, command.clone()).await) {
        sleep(Duration::from_millis(250)).await;
    }
}
