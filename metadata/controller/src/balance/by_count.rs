//! Plans the moves that even out the number of partitions. This is the weakest goal: no such move may make the load less even.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::Image;
use aquifer_types::{MoveReason, NodeId, TopicId};

use super::by_load::improves;
use super::round::Transfer;
use super::shares::{Band, Mobility, NEGLIGIBLE_LOAD, Standing, shift};
use crate::PartitionKey;
use crate::placement::InternalTopics;
use crate::spread::Spread;

/// The maximum number of partitions that move in one round to even out the counts.
pub(super) const MOST_MOVES: usize = 1_000;

/// The number of a donor's lightest partitions from which one is chosen by topic.
const CHOICES: usize = 16;

/// Partitions below this load are equally light.
const LIGHT_LOAD: f64 = NEGLIGIBLE_LOAD / 20.0;

/// Partitions with traffic move to even out the counts if two brokers differ by more than this fraction of a
/// fair count, and two more.
const TOLERATED_GAP: f64 = 0.5;

/// Some clients rebalance their group when its coordinator moves. Internal topics are therefore evened out only if one broker leads
/// this multiple of its share of their partitions.
const CROWDED: f64 = 2.5;

/// Plans moves between the brokers of `standings`, after those that are `planned` already. `standings` includes the effect of these.
pub(super) fn plan(
    image: &Image,
    standings: &[Standing],
    planned: &[Transfer],
    load_of: impl Fn(NodeId, PartitionKey) -> f64,
) -> Vec<Transfer> {
    let (internal, mobility) = (InternalTopics::of(image), Mobility::new(image));
    let coordinators = internal.leaders(image);
    let coordinated = |node| coordinators.get(&node).copied().unwrap_or(0);

    let mut counts = Counts::new(image, standings, |node| image.led_count(node) - coordinated(node));
    planned.iter().filter(|it| !internal.contains(it.key.0)).for_each(|transfer| counts.record(transfer));
    let taken: BTreeSet<PartitionKey> = planned.iter().map(|transfer| transfer.key).collect();
    counts.even_out(image, |key| mobility.allows(key) && !taken.contains(&key), load_of)
}

/// Plans the moves that even out the partitions of internal topics, if one broker leads far too many.
pub(super) fn coordinators(image: &Image, standings: &[Standing]) -> Vec<Transfer> {
    let internal = InternalTopics::of(image);
    let coordinators = internal.leaders(image);
    let counts = Counts::new(image, standings, |node| coordinators.get(&node).copied().unwrap_or(0));
    let is_free =
        |(topic, index)| internal.contains(topic) && image.assigned_replicas(topic, index).is_none();
    if counts.is_crowded() { counts.even_out(image, is_free, |_, _| 0.0) } else { Vec::new() }
}

/// How many partitions of one kind each broker leads. All vectors follow the order of `standings`.
struct Counts<'a> {
    spread: Spread<'a>,
    standings: Vec<Standing>,
    fair: Vec<f64>,
    surplus: Vec<f64>,
}

impl<'a> Counts<'a> {
    fn new(image: &'a Image, standings: &[Standing], count: impl Fn(NodeId) -> usize) -> Self {
        let nodes = || standings.iter().map(|standing| standing.node);
        let weight = |node| image.broker(node).map_or(0.0, |broker| f64::from(broker.weight()));
        let per_weight = nodes().map(&count).sum::<usize>() as f64 / nodes().map(weight).sum::<f64>();
        let fair: Vec<f64> = nodes().map(|node| per_weight * weight(node)).collect();
        let surplus = nodes().zip(&fair).map(|(node, fair)| count(node) as f64 - fair).collect();
        Self { spread: Spread::new(image, nodes()), standings: standings.to_vec(), fair, surplus }
    }

    fn record(&mut self, transfer: &Transfer) {
        if let Some((from, to)) = self.spread.position(transfer.from).zip(self.spread.position(transfer.to)) {
            self.surplus[from] -= 1.0;
            self.surplus[to] += 1.0;
            self.spread.shift(transfer.key.0, from, to);
        }
    }

    fn is_crowded(&self) -> bool {
        self.fair.iter().zip(&self.surplus).any(|(fair, surplus)| fair + surplus > fair * CROWDED + 1.0)
    }

    /// Whether one partition less on `from` and one more on `to` is closer to both fair counts.
    fn is_uneven(&self, from: usize, to: usize) -> bool {
        self.surplus[from] - self.surplus[to] > 1.0 + 1e-6
    }

    fn even_out(
        mut self,
        image: &Image,
        may_move: impl Fn(PartitionKey) -> bool,
        load_of: impl Fn(NodeId, PartitionKey) -> f64,
    ) -> Vec<Transfer> {
        let (mut transfers, mut stocks) = (Vec::new(), BTreeMap::new());
        let mut order: Vec<usize> = (0..self.standings.len()).collect();
        let mut satisfied = BTreeSet::new();
        while transfers.len() < MOST_MOVES {
            order.sort_by(|a, b| self.surplus[*a].total_cmp(&self.surplus[*b]).then(a.cmp(b)));
            let Some(to) = order.iter().copied().find(|to| !satisfied.contains(to)) else { break };
            let mut donors = order.iter().rev().copied().take_while(|from| self.is_uneven(*from, to));
            let found = donors.find_map(|from| {
                let node = self.standings[from].node;
                let stock = stocks.entry(from).or_insert_with(|| stock(image, node, &may_move, &load_of));
                let choice = self.choose(stock, from, to)?;
                Some((from, stock.remove(choice)))
            });
            let Some((from, (key, load))) = found else {
                satisfied.insert(to);
                continue;
            };
            let (from, to) = (self.standings[from].node, self.standings[to].node);
            let transfer = Transfer { key, from, to, load, reason: MoveReason::Count, is_for_topic: false };
            self.record(&transfer);
            shift(&mut self.standings, from, to, load);
            transfers.push(transfer);
        }
        transfers
    }

    /// The position of a light partition of the topic that is spread worst between the two brokers.
    fn choose(&self, stock: &[(PartitionKey, f64)], from: usize, to: usize) -> Option<usize> {
        let topic = |at: &usize| stock[*at].0.0;
        let led = |broker, at: &usize| self.spread.led(broker, topic(at)).cast_signed();
        let lightest =
            (0..stock.len()).rev().filter(|at| self.spread.has_capacity(to, topic(at))).take(CHOICES);
        lightest
            .filter(|at| self.may_take(from, to, stock[*at].1))
            .min_by_key(|at| led(to, at) - led(from, at))
    }

    /// Whether a partition with this load may move. Where the load matters, a partition with traffic does not move for a small
    /// difference of the counts. Otherwise every new examination could find such a move in the noise.
    fn may_take(&self, from: usize, to: usize, load: f64) -> bool {
        let (donor, receiver) = (&self.standings[from], &self.standings[to]);
        let improves = improves(load, donor.ratio(), receiver.counted(), receiver.share);
        let is_harmless = donor.counted() - load >= donor.share - NEGLIGIBLE_LOAD / 2.0
            && receiver.counted() + load <= receiver.share + NEGLIGIBLE_LOAD / 2.0;
        let is_load_uneven = donor.ratio() > Band::TOLERATED.high || receiver.ratio() < Band::TOLERATED.low;
        let counts_matter = donor.share < NEGLIGIBLE_LOAD
            || self.surplus[from] - self.surplus[to] > 2.0 + TOLERATED_GAP * self.fair[from];
        load < 1.0 || (improves && is_load_uneven) || (counts_matter && (improves || is_harmless))
    }
}

/// The partitions that a broker can give away. The lightest ones are last. Among equally light ones, those of the topics of which the
/// broker leads the most are last.
fn stock(
    image: &Image,
    node: NodeId,
    may_move: impl Fn(PartitionKey) -> bool,
    load_of: impl Fn(NodeId, PartitionKey) -> f64,
) -> Vec<(PartitionKey, f64)> {
    let mut of_topic = BTreeMap::<TopicId, u32>::new();
    let ranked = image.led_by(node).filter(|key| may_move(*key)).map(|key| {
        let (rank, load) = (of_topic.entry(key.0).or_default(), load_of(node, key));
        *rank += 1;
        (key, load, (Reverse((load / LIGHT_LOAD).ceil() as u64), *rank))
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_by_key(|(.., order)| *order);
    ranked.into_iter().map(|(key, load, _)| (key, load)).collect()
}
