//! The source is lost, and the operator makes the copy writable while faults continue. The source then returns, so that the
//! [losses](super::losses) can be checked against its log.

use std::cell::RefCell;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, LinkState};
use aquifer_kafka_client::{At, Client, ClientError, Compression, Consumer, ProducedRecord, Producer};
use aquifer_link::Operation;
use futures::future::{join, try_join};
use kafka_protocol::ResponseError as Code;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::clients::{Clients, Log, Offsets, Writer, read_on};
use super::lag::{LOW_RATE, knows_leader};
use super::losses::{History, MOVED_GROUP, NO_SKIP, SOURCE_GROUP, audit};
use super::{LINK, Operator, PATIENCE, POLL, PROGRESS, STEP_LIMIT, Violation, forbid};
use crate::clients::TOPIC;
use crate::machine::Order;
use crate::operator::until;
use crate::scenario::Fault;
use crate::world::World;
use crate::{event, nemesis};

const READ_ONLY: &str = "a standby writes nothing to its source";
const FENCED: &str = "a source that returns after a failover is fenced";

/// The link copies the positions of groups at least once in this time.
const POSITIONS_TIME: Duration = Duration::from_secs(6);
/// The source's group is this far beyond its log, as if it had consumed a burst of which the link knows nothing.
const SOURCE_GROUP_LEAD: i64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    Standby,
    Following,
    Promotion,
    AfterRevert,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Crash,
    /// The source still serves its own clients.
    Silence,
    /// The operator replaces a source that works.
    Mistake,
}

impl Operator<'_> {
    pub(super) async fn survive_loss(&self, clients: &Clients<'_>) -> Result<(), Violation> {
        let moment = self.draw(&[Moment::Standby, Moment::Following, Moment::Promotion, Moment::AfterRevert]);
        let loss = self.draw(&[Loss::Crash, Loss::Crash, Loss::Silence, Loss::Silence, Loss::Mistake]);
        self.create_link(clients, moment == Moment::Standby).await.map_err(|text| (PROGRESS, text))?;
        let [end_faults, end_clients] = [false; 2].map(watch::Sender::new);
        for world in [self.source, self.local] {
            world.spawn("nemesis", nemesis::run(world.clone(), end_faults.subscribe()));
        }
        let (history, mut consumed) = (RefCell::new(History::default()), Log::new());
        let operate = async {
            let mut start: Offsets = clients.places().into_iter().map(|place| (place, 0)).collect();
            beside(self.await_moment(moment), commit_ends(clients, clients.local(), MOVED_GROUP, &mut start))
                .await;
            event!(
                self.local.trace,
                "the source is lost: {loss:?}, {moment:?}, {:?}, a consumer is at {start:?}",
                self.state()
            );
            let mut consumer = Consumer::new(clients.local(), start).committed_only();
            let recover = async {
                self.lose_source(loss).await;
                forbid(READ_ONLY, self.network.first_write.lock().filter(|_| moment == Moment::Standby))?;
                self.fail_over(loss, &history).await?;
                self.disturb();
                sleep(2 * nemesis::random_duration(self.local)).await;
                end_faults.send_replace(true);
                self.await_producers(clients).await
            };
            beside(Box::pin(recover), self.consume(&mut consumer, &mut consumed)).await?;
            end_clients.send_replace(true);
            self.return_source(clients).await.map(|()| consumer)
        };
        let write = async {
            clients.run(&end_clients.subscribe()).await;
            Ok(())
        };
        let mut on_source = Offsets::new();
        let background = join(
            self.observe(clients, &history),
            commit_ends(clients, clients.source(), SOURCE_GROUP, &mut on_source),
        );
        let (consumer, ()) = beside(Box::pin(try_join(operate, write)), background).await?;
        audit(self.local, clients, &history.into_inner(), (consumer, consumed)).await
    }

    fn draw<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.local.random.below(choices.len() as u64) as usize]
    }

    async fn await_moment(&self, moment: Moment) {
        sleep(nemesis::random_duration(self.local)).await;
        if moment == Moment::AfterRevert {
            self.reach(LinkState::KeepingCurrent, PATIENCE).await;
            sleep(nemesis::random_duration(self.local)).await;
            self.reach(LinkState::Following, PATIENCE).await;
        }
        if moment != Moment::Promotion && self.draw(&[true, true, false]) {
            self.alter(LOW_RATE, &[]).await;
            sleep(self.draw(&[Duration::ZERO, POSITIONS_TIME, POSITIONS_TIME])).await;
        }
        sleep(nemesis::random_duration(self.local)).await;
        if moment == Moment::Promotion {
            let state = self.draw(&[
                LinkState::Fencing,
                LinkState::Draining,
                LinkState::Draining,
                LinkState::KeepingCurrent,
            ]);
            beside(self.await_state(state), self.reach(LinkState::KeepingCurrent, PATIENCE)).await;
        }
    }

    /// Notices even a short state, and gives up after a while.
    async fn await_state(&self, state: LinkState) {
        let reached = async {
            while self.state() != Some(state) {
                sleep(POLL / 4).await;
            }
        };
        let _ = timeout(PATIENCE, reached).await;
    }

    async fn lose_source(&self, loss: Loss) {
        self.network.is_silent.send_replace(loss == Loss::Silence);
        for machine in self.source.machines.values().filter(|_| loss == Loss::Crash) {
            machine.order(Order::Halt);
        }
        if loss != Loss::Mistake {
            sleep(nemesis::random_duration(self.local)).await;
        }
    }

    /// Usually injects a fault into the local cluster.
    fn disturb(&self) {
        match self.local.random.below(4) {
            0 => {}
            1 => nemesis::pause_quorum(self.local),
            _ => nemesis::begin(self.local, self.draw(&[Fault::Kill, Fault::PowerCut, Fault::Move])),
        }
    }

    /// Repeats the command until it succeeds, or abandons it as soon as it has begun.
    async fn fail_over(&self, loss: Loss, history: &RefCell<History>) -> Result<(), Violation> {
        let operation = match self.draw(&[None, None, Some(0), Some(0), Some(0), Some(1_000)]) {
            Some(offset_gap) => {
                Operation::Failover { offset_gap, force: loss == Loss::Mistake, dry_run: false }
            }
            None => Operation::Delete { force: true },
        };
        let repeat = async {
            while self.image().link(LINK).is_some() {
                if let Ok(reply) = self.operate(operation.clone()).await {
                    history.borrow_mut().report = reply.failover;
                    return;
                }
                sleep(10 * POLL).await;
            }
        };
        let interfere = async {
            self.await_state(LinkState::FailingOver).await;
            sleep(self.local.scenario.network_delay * self.draw(&[0, 0, 2, 5])).await;
            self.disturb();
            if self.state() != Some(LinkState::FailingOver) || self.draw(&[true, true, true, false]) {
                pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = interfere => event!(self.local.trace, "the command is abandoned"),
            result = timeout(STEP_LIMIT, repeat) => forbid(PROGRESS, result.err().map(|_| &operation))?,
        }
        expect(PROGRESS, "the failover does not end", || is_final(&self.image())).await
    }

    /// The producers that ran before the loss must continue without the source.
    async fn await_producers(&self, clients: &Clients<'_>) -> Result<(), Violation> {
        nemesis::end_all_faults(self.local);
        let last = clients.last_value();
        let continues = |index| {
            clients
                .acknowledged
                .lock()
                .iter()
                .any(|it| it.writer == Writer::Pipelined && it.at.0 == index && it.value > last)
        };
        expect(PROGRESS, "a producer does not continue", || {
            (0..self.local.scenario.partitions).all(continues)
        })
        .await?;
        clients.write_once().await.map_err(|text| (PROGRESS, text))
    }

    async fn return_source(&self, clients: &Clients<'_>) -> Result<(), Violation> {
        nemesis::end_all_faults(self.source);
        self.network.is_silent.send_replace(false);
        for machine in self.source.machines.values() {
            machine.order(Order::Start);
        }
        let failover = || self.image().link(LINK)?.failover;
        if failover().is_none() {
            return Ok(());
        }
        expect(FENCED, "no fence is recorded", || failover().is_some_and(|it| it.is_source_fenced)).await?;
        let write = async {
            let mut producer = Producer::new(clients.source(), TOPIC, Compression::None).await?;
            producer.send(None, &[ProducedRecord::default()]).await
        };
        match write.await {
            Err(error) if error.code() == Some(Code::TopicAuthorizationFailed) => Ok(()),
            result => Err((FENCED, format!("{result:?}"))),
        }
    }

    async fn consume(&self, consumer: &mut Consumer<'_>, consumed: &mut Log) {
        let endless = consumer.positions().keys().map(|place| (place.clone(), i64::MAX)).collect();
        while let Err(error) = read_on(consumer, &endless, consumed).await {
            if error.downcast_ref().and_then(ClientError::code).is_some_and(|code| !code.is_retriable()) {
                self.local.trace.violation(NO_SKIP, format_args!("{error}"));
            }
            sleep(POLL).await;
        }
    }

    /// Records the beginning of the failover, and the changes of leaders until its end.
    async fn observe(&self, clients: &Clients<'_>, history: &RefCell<History>) {
        loop {
            sleep(POLL / 2).await;
            let (image, mut history) = (self.image(), history.borrow_mut());
            let has_begun = is_final(&image) || self.state() == Some(LinkState::FailingOver);
            for index in 0..self.local.scenario.partitions {
                let (known, leader) =
                    (history.partitions.entry(index).or_default(), leader_state(self.local, index));
                let epoch = leader.filter(|_| knows_leader(self.local, index)).map(|(epoch, _)| epoch);
                if epoch.is_none() || epoch != known.leader_epoch {
                    (known.leader_epoch, known.last_of_former_leaders) = (epoch, clients.last_value());
                }
                if has_begun && known.at_failover.is_none() {
                    let end = leader_state(self.source, index).map_or(i64::MAX, |(_, end)| end);
                    known.at_failover = Some((clients.last_value(), end));
                }
            }
            if is_final(&image) {
                return;
            }
        }
    }

    fn image(&self) -> Arc<Image> {
        self.local.newest_image_ever().expect("the cluster has formed")
    }
}

fn is_final(image: &Image) -> bool {
    image.linked_topics(LINK).all(|(_, link)| link.state == LinkState::Promoted)
}

/// The leader epoch and the end of a partition, if its newest leader has opened it.
fn leader_state(world: &World, index: i32) -> Option<(i32, i64)> {
    let image = world.newest_image_ever()?;
    let newest = image.partition(image.topic_by_name(TOPIC)?.id, index)?;
    let partition = world.process(newest.leader?)?.partitions.get_by_name(TOPIC, index).ok()?;
    Some((partition.leader_epoch(), partition.log_end_offset()))
        .filter(|it| it.0 == newest.leader_epoch.get())
}

/// Keeps a group at the ends of the source, which may be beyond the copy.
async fn commit_ends(clients: &Clients<'_>, client: &Client, group: &str, committed: &mut Offsets) {
    let lead = if group == SOURCE_GROUP { SOURCE_GROUP_LEAD } else { 0 };
    loop {
        let ends = clients.source().offsets(&clients.places(), At::End).await;
        if let Ok(ends) =
            ends.map(|ends| ends.into_iter().map(|(place, end)| (place, end + lead)).collect::<Offsets>())
            && ends.iter().all(|(place, end)| Some(end) >= committed.get(place))
            && client.commit(group, &ends).await.is_ok()
        {
            *committed = ends;
        }
        sleep(25 * POLL).await;
    }
}

async fn expect(rule: &'static str, failure: &str, condition: impl Fn() -> bool) -> Result<(), Violation> {
    until(STEP_LIMIT, condition).await.then_some(()).ok_or_else(|| (rule, failure.to_owned()))
}

/// Runs `background` until `main` has ended.
async fn beside<T>(main: impl Future<Output = T>, background: impl Future) -> T {
    tokio::select! {
        biased;
        (_, never) = join(background, pending()) => never,
        result = main => result,
    }
}
