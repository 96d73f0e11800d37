//! Producers at the end of the epochs of their producer id.

use proptest::prelude::*;

use super::scene::{ID, Scene};
use crate::{Phase, Producer, Protocol, TransactionError::*};

const LAST: i16 = i16::MAX - 1;
/// Longer than the transaction timeout and the interval at which it is checked.
const STALL_MS: i64 = 75_000;

/// A coordinator whose producer has this epoch.
fn at_epoch(protocol: Protocol, epoch: i16) -> (Scene, Producer) {
    let mut scene = Scene::new(protocol);
    let producer = Producer { epoch, ..scene.init(None).expect("a new one") };
    scene.shard.transactions.get_mut(ID).expect("known").producer = producer;
    (scene, producer)
}

/// Opens a transaction and lets the coordinator abort it.
fn time_out(scene: &mut Scene, producer: Producer) {
    scene.join(producer, 0).expect("joined");
    scene.advance(STALL_MS);
    assert!(!scene.send_markers().remove(0).commit);
}

#[test]
fn an_abort_after_a_timeout_in_the_last_epoch_returns_a_new_producer_id() {
    for restarts in [false, true] {
        let (mut scene, old) = at_epoch(Protocol::Two, LAST);
        time_out(&mut scene, old);
        if restarts {
            scene.restart();
        }
        let new = scene.end(old, false).expect("aborted");
        assert!(new.id != old.id && new.epoch == 0, "{new:?}");
        scene.restart();
        assert_eq!(scene.end(old, false), Ok(new), "a retry");
        time_out(&mut scene, new);
        assert_eq!(scene.join(new, 0), Err(ProducerFenced), "the second timeout fences it too");
    }
}

#[test]
fn init_after_a_timeout_in_the_last_epoch_returns_a_new_producer_id_and_can_be_retried() {
    let (mut scene, old) = at_epoch(Protocol::Two, LAST);
    time_out(&mut scene, old);
    let new = scene.init(Some(old)).expect("it continues");
    assert!(new.id != old.id && new.epoch == 0, "{new:?}");
    assert_eq!([scene.init(Some(old)), scene.init(Some(old))], [Ok(new); 2]);
}

#[test]
fn a_retried_init_that_returned_the_last_epoch_returns_it_again() {
    let (mut scene, old) = at_epoch(Protocol::One, LAST - 1);
    let last = Producer { epoch: LAST, ..old };
    assert_eq!([scene.init(Some(old)), scene.init(Some(old))], [Ok(last); 2]);
}

/// Earlier releases handed that epoch out.
#[test]
fn a_producer_that_holds_the_reserved_epoch_cannot_reopen_an_aborted_transaction() {
    let (mut scene, producer) = at_epoch(Protocol::Two, i16::MAX);
    let mut known = scene.shard.transactions[ID].clone();
    known.phase = Phase::Ongoing;
    scene.shard.insert(ID.to_owned(), known);
    time_out(&mut scene, producer);
    assert_eq!(scene.join(producer, 0), Err(ProducerFenced));
    assert_eq!(scene.end(producer, true), Err(ProducerFenced));
    let new = scene.end(producer, false).expect("aborted");
    assert!(new.id != producer.id && new.epoch == 0, "{new:?}");
}

proptest! {
    #[test]
    fn a_transaction_that_timed_out_never_continues(
        second in any::<bool>(),
        steps in prop::collection::vec(0..6_u8, 1..40),
    ) {
        let protocol = if second { Protocol::Two } else { Protocol::One };
        let (mut scene, mut producer) = at_epoch(protocol, LAST - 2);
        for step in steps {
            let is_open = scene.join(producer, 0).is_ok();
            let next = match step {
                0 => scene.init(None),
                1 => scene.init(Some(producer)),
                2 => scene.end(producer, true),
                3 => scene.end(producer, false),
                _ if is_open => {
                    time_out(&mut scene, producer);
                    prop_assert!(scene.join(producer, 1).is_err());
                    prop_assert_eq!(scene.end(producer, true), Err(ProducerFenced));
                    continue;
                }
                _ => continue,
            };
            if scene.describe().is_some_and(|known| known.phase.is_ending()) {
                scene.send_markers();
            }
            producer = next.unwrap_or(producer);
            prop_assert!(producer.epoch <= LAST);
        }
    }
}
