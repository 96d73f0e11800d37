//! Link scenarios: two clusters with random faults, and an operator who promotes and reverts a topic while clients use both.
//!
//! ```text
//!   producers ──> source <── link ── local <── producers
//!                    └─ transactions, a group ─┘
//! ```
//!
//! At the end, both clusters must have every acknowledged record once, at the same offset. Every third seed [loses the source](failover)
//! instead.

mod clients;
mod failover;
mod lag;
mod losses;
mod wiring;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{LinkSettings, LinkState, Selection};
use aquifer_kafka_client::{Acl, AclOperation, AclPattern, AclPermission, AclResource, NewTopic};
use aquifer_lifecycle::WalMode;
use aquifer_link::{LinkStatus, Operation, Reply};
use futures::future::join;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::clients::Clients;
use self::wiring::Network;
pub(crate) use self::wiring::{LinkSource, LinkedBroker};
use crate::clients::TOPIC;
use crate::machine::Order;
use crate::planted::Planted;
use crate::scenario::{Fault, LARGE_SPOOL_BYTES, Scenario};
use crate::simulation::until_formed;
use crate::world::World;
use crate::{event, nemesis};

const PROGRESS: &str = "a link completes every change";
const NO_STOP: &str = "a link stops no partition of an intact source";

const LINK: &str = "old";
const RATE: u64 = 1 << 20;
/// The changes of direction while faults are injected.
const CHANGES: usize = 4;
/// How long the operator waits for a change while faults are injected, and after they have ended.
const PATIENCE: Duration = Duration::from_secs(12);
const STEP_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(20);
/// The report of a failover assumes that the clocks of two brokers differ by less than a second.
const MAX_SKEW_MS: u64 = 450;

/// The faults that lose no records and need no operator.
const FAULTS: [Fault; 13] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::Restart,
    Fault::Partition,
    Fault::OneWayCut,
    Fault::BreakingConnections,
    Fault::SlowNetwork,
    Fault::ClientCut,
    Fault::StoreTrouble,
    Fault::SlowDisk,
    Fault::Move,
    Fault::FalseFence,
    Fault::LeadTransfer,
];

/// The name of a broken rule, and the details.
type Violation = (&'static str, String);

/// Fails if there is a counterexample to a rule.
fn forbid(rule: &'static str, example: Option<impl std::fmt::Debug>) -> Result<(), Violation> {
    example.map_or(Ok(()), |example| Err((rule, format!("{example:?}"))))
}

impl Scenario {
    /// The link scenario of `seed`: three nodes in each cluster, with the latencies and some of the faults of its ordinary run.
    pub fn link(seed: u64, planted: Option<Planted>) -> Self {
        let ordinary = Self::new(seed, None);
        let mut scenario = Self {
            is_link: true,
            controllers: 3,
            brokers: 0,
            late: None,
            racks: Vec::new(),
            partitions: 3,
            wal_mode: WalMode::Mirror,
            spool_bytes: LARGE_SPOOL_BYTES,
            outage: None,
            group: None,
            upgrade: false,
            first_epoch: 0,
            faults: &ordinary.faults & &BTreeSet::from(FAULTS),
            calm: 4 * ordinary.calm,
            planted,
            ..ordinary
        };
        if scenario.loses_source() {
            (scenario.clock_skew_ms, scenario.clock_drift) = (scenario.clock_skew_ms.min(MAX_SKEW_MS), 0);
        }
        scenario
    }

    fn loses_source(&self) -> bool {
        self.seed % 3 == 2 && self.planted.is_none()
    }
}

pub(crate) async fn run(local: &Arc<World>) {
    let scenario = Scenario { seed: !local.scenario.seed, ..local.scenario.clone() };
    let source = World::start(scenario, local.trace.clone());
    let operator = Operator { source: &source, local, network: Arc::default() };
    let result = tokio::select! {
        biased;
        stop = operator.first_stop() => Err((NO_STOP, stop)),
        result = Box::pin(operator.migrate()) => result,
    };
    let failure = source.tasks.failure().map(|failure| ("the simulation itself", failure.to_string()));
    if let Some((rule, text)) = failure.or(result.err()) {
        local.trace.violation(rule, format_args!("{text}"));
    }
}

struct Operator<'a> {
    source: &'a Arc<World>,
    local: &'a Arc<World>,
    /// Between the link and its source.
    network: Arc<Network>,
}

impl Operator<'_> {
    async fn migrate(&self) -> Result<(), Violation> {
        let worlds = [self.source, self.local];
        if !until_formed(self.source).await || !until_formed(self.local).await {
            return Err((PROGRESS, "no cluster was formed".to_owned()));
        }
        let clients = Clients::new(worlds);
        if self.local.scenario.loses_source() {
            return Box::pin(self.survive_loss(&clients)).await;
        }
        self.create_link(&clients, false).await.map_err(|text| (PROGRESS, text))?;
        let (enough, told) = watch::channel(false);
        for world in worlds {
            world.spawn("nemesis", nemesis::run(world.clone(), told.clone()));
        }
        let operate = async {
            self.lag(&clients).await;
            for _ in 0..CHANGES {
                sleep(nemesis::random_duration(self.local)).await;
                if self.state() == Some(LinkState::Following) {
                    nemesis::pause_quorum(self.local);
                }
                sleep(2 * nemesis::random_duration(self.local)).await;
                self.change_direction().await;
            }
            enough.send_replace(true);
            worlds.into_iter().for_each(|world| nemesis::end_all_faults(world));
        };
        join(operate, clients.run(&told)).await;
        for wanted in [LinkState::Following, LinkState::KeepingCurrent, LinkState::Following] {
            if !self.reach(wanted, STEP_LIMIT).await {
                return Err((PROGRESS, format!("{wanted:?} is not reached: {:?}", self.status().await)));
            }
            clients.write_once().await.map_err(|text| (PROGRESS, format!("in {wanted:?}: {text}")))?;
        }
        clients.check_positions().await?;
        clients.audit().await?;
        self.check_priority(&clients).await
    }

    async fn create_link(&self, clients: &Clients<'_>, standby: bool) -> Result<(), String> {
        let partitions = Some(self.source.scenario.partitions);
        let topic = NewTopic { name: TOPIC.to_owned(), partitions, ..NewTopic::default() };
        let open = Acl {
            resource: AclResource::Topic,
            name: "*".to_owned(),
            pattern: AclPattern::Literal,
            principal: "User:*".to_owned(),
            host: "*".to_owned(),
            operation: AclOperation::All,
            permission: AclPermission::Allow,
        };
        clients.source().create_topic(&topic, false).await.map_err(|error| error.to_string())?;
        clients.source().create_acls(&[open]).await.map_err(|error| error.to_string())?;
        for machine in self.local.machines.values() {
            machine.link_source.iter().for_each(|link| link.lead_to(self.source, &self.network));
        }
        let all = Selection { include: vec!["*".to_owned()], exclude: Vec::new() };
        let settings = LinkSettings {
            topics: all.clone(),
            groups: all,
            copies_access: true,
            bytes_per_second: RATE,
            standby,
        };
        self.operate(Operation::Create(settings)).await?;
        self.reach(LinkState::Following, STEP_LIMIT)
            .await
            .then_some(())
            .ok_or("no topic is copied".to_owned())
    }

    /// Promotes or reverts the topic. Sometimes a broker is killed during the change, or the change is cancelled.
    async fn change_direction(&self) {
        let (random, before) = (&self.local.random, self.state());
        let wanted = match before {
            Some(LinkState::KeepingCurrent | LinkState::Reverting) => LinkState::Following,
            _ => LinkState::KeepingCurrent,
        };
        let victim_state = [LinkState::Fencing, LinkState::Draining, LinkState::Reverting, wanted];
        let victim_state = victim_state[random.below(4) as usize];
        let interfere = async {
            while self.state() != Some(victim_state) {
                sleep(POLL / 4).await;
            }
            let all = vec!["*".to_owned()];
            match [Some(self.source), Some(self.local), None][random.below(3) as usize] {
                Some(world) => {
                    world.machines[&world.any_node()]
                        .order(Order::Kill { down: nemesis::random_duration(world) });
                }
                None if wanted == LinkState::Following => {
                    drop(self.operate(Operation::CancelRevert(all)).await);
                }
                None => drop(self.operate(Operation::CancelPromotion(all)).await),
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = interfere => {}
            reached = self.reach(wanted, PATIENCE) => event!(self.local.trace, "{wanted:?} is reached: {reached}"),
        }
    }

    /// Repeats the command that leads to a state, until the topic is in it.
    async fn reach(&self, wanted: LinkState, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            let topics = vec!["*".to_owned()];
            let operation = match (self.state(), wanted) {
                (Some(state), _) if state == wanted => return true,
                (Some(LinkState::Following), _) => {
                    Some(Operation::Promote { topics, keeps_current: true, quiet_ms: 0 })
                }
                (Some(LinkState::KeepingCurrent), _) => Some(Operation::Revert(topics)),
                _ => None,
            };
            let is_refused = match operation {
                Some(operation) => self.operate(operation).await.is_err(),
                None => false,
            };
            sleep(if is_refused { 10 * POLL } else { POLL }).await;
        }
        false
    }

    /// The topic's state. `None` until the link has created the topic, and while it lifts the fence.
    fn state(&self) -> Option<LinkState> {
        let image = self.local.newest_image_ever()?;
        let link = image.topic_by_name(TOPIC)?.link.as_ref()?;
        Some(link.state).filter(|state| *state != LinkState::Following || !link.fenced)
    }

    async fn operate(&self, operation: Operation) -> Result<Reply, String> {
        let process = self.local.process(self.local.any_node()).ok_or("the node is down")?;
        let links = &process.server.as_ref().and_then(|server| server.links.clone()).expect("it has links");
        let result = process.body.dead.run_until_cancelled(links.operate(LINK, operation.clone())).await;
        event!(self.local.trace, "node {}: {operation:?}: {result:?}", process.node);
        result.ok_or("the node has died")?.map_err(String::from)
    }

    async fn status(&self) -> Option<Vec<LinkStatus>> {
        self.local.processes().next()?.server.as_ref()?.links.as_ref()?.status().await.ok()
    }

    /// Returns when the link has stopped a partition.
    async fn first_stop(&self) -> String {
        loop {
            sleep(10 * POLL).await;
            let Some(image) = self.local.newest_image_ever() else { continue };
            if let Some((_, link)) = image.linked_topics(LINK).find(|(_, link)| !link.stopped.is_empty()) {
                return format!("{:?} in the state {:?}", link.stopped, link.state);
            }
        }
    }
}
