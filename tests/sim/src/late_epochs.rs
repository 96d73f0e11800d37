//! Runs in which transactional producers start near the end of their epochs, and stall there until their transactions time out.
//!
//! A producer reaches that end once in 32 767 transactions, which no run is long enough for.

use std::time::Duration;

use aquifer_runtime::Random;
use aquifer_transactions::Producer;
use tokio::time::sleep;

use crate::event;
use crate::world::World;

/// The last epoch that a producer may be given.
const LAST_EPOCH: i16 = i16::MAX - 1;
/// `transaction.timeout.ms` in these runs: several timeouts in a row have to fit into one.
pub(crate) const TIMEOUT_MS: i32 = 1_000;
/// Longer than the timeout and the interval at which the coordinator checks it.
const STALL: Duration = Duration::from_millis(1_800);

/// The epoch that new transactional ids start with: near the end in a third of the runs, otherwise 0.
pub(crate) fn first_epoch(seed: u64) -> i16 {
    // Drawn separately, so that the rest of a seed's scenario does not depend on it.
    let random = Random::seeded(seed.wrapping_mul(29).wrapping_add(17));
    if random.below(3) == 0 { LAST_EPOCH - i16::try_from(random.below(4)).expect("a few") } else { 0 }
}

/// Usually stalls a producer that has run out of epochs, in the middle of its transaction.
pub(crate) async fn stall(world: &World, producer: Producer) {
    if producer.epoch >= LAST_EPOCH && world.random.below(4) > 0 {
        event!(world.trace, "producer id {} stalls in epoch {}", producer.id, producer.epoch);
        sleep(STALL).await;
    }
}

/// Whether the producer has completed some transactions under a new producer id. It then takes a new transactional id, to reach the
/// end of the epochs again.
pub(crate) fn is_past_the_end(world: &World, producer: Producer) -> bool {
    (2..world.scenario.first_epoch / 2).contains(&producer.epoch)
}
