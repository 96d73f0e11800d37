//! Tests of producer initialization, commits, aborts and coordinator restarts.

use proptest::prelude::*;

use super::{
    scene::{ID, Scene, partitions},
    *,
};
use crate::{Phase, Producer, TransactionError::*};

const BOTH: [Protocol; 2] = [Protocol::One, Protocol::Two];

fn phase(scene: &Scene) -> Phase {
    scene.describe().expect("known").phase
}

/// The producer of the next transaction, which has a new epoch with the second protocol.
fn next(protocol: Protocol, producer: Producer) -> Producer {
    Producer { epoch: producer.epoch + i16::from(protocol == Protocol::Two), ..producer }
}

#[test]
fn a_commit_completes_when_all_its_markers_are_written() {
    for protocol in BOTH {
        let mut scene = Scene::new(protocol);
        let producer = scene.init(None).expect("a new one");
        assert_eq!(producer.epoch, 0);
        assert_eq!([scene.join(producer, 0), scene.join(producer, 1), scene.join(producer, 1)], [Ok(()); 3]);
        assert_eq!(phase(&scene), Phase::Ongoing);
        let successor = next(protocol, producer);
        assert_eq!(scene.end(producer, true), Ok(successor));
        assert_eq!(phase(&scene), Phase::PrepareCommit);
        assert_eq!(scene.join(successor, 0), Err(ConcurrentTransactions));
        assert_eq!(scene.end(producer, true), Err(ConcurrentTransactions), "sent again");
        let told = scene.send_markers().remove(0);
        assert_eq!(
            (told.producer, told.commit, told.partitions),
            (successor, true, partitions("t", &[0, 1]))
        );
        assert_eq!(phase(&scene), Phase::CompleteCommit);
        assert_eq!(scene.end(producer, true), Ok(successor), "sent again");
        assert_eq!(scene.end(producer, false), Err(InvalidState));
        assert_eq!(scene.join(successor, 0), Ok(()));
        assert_eq!(scene.end(successor, false), Ok(next(protocol, successor)));
        assert!(!scene.send_markers().remove(0).commit);
        assert_eq!(phase(&scene), Phase::CompleteAbort);
    }
}

#[test]
fn pending_markers_are_dispatched_once_and_again_after_a_restart() {
    let mut scene = Scene::new(Protocol::One);
    let waiting = scene.ask(Request::Endings);
    let producer = scene.init(None).expect("a new one");
    scene.join(producer, 0).expect("joined");
    assert_eq!(scene.take(waiting), None, "nothing has ended");
    scene.end(producer, true).expect("committed");
    assert!(matches!(scene.take(waiting), Some(Response::Endings(endings)) if endings[0].id == ID));
    assert!(scene.endings().is_empty(), "it was handed out");
    scene.restart();
    assert_eq!(scene.send_markers().len(), 1);
    scene.restart();
    assert!(scene.endings().is_empty(), "all know");
}

#[test]
fn adding_partitions_waits_for_the_markers_of_the_previous_transaction() {
    for protocol in BOTH {
        let mut scene = Scene::new(protocol);
        let producer = scene.init(None).expect("a new one");
        scene.join(producer, 0).expect("joined");
        let producer = scene.end(producer, true).expect("committed");
        let join = |index| {
            let partitions = partitions("t", &[index]);
            Request::Join { id: ID.to_owned(), producer, partitions, protocol }
        };
        let waiting = [scene.ask(join(1)), scene.ask(join(2)), scene.ask(join(1))];
        assert!(waiting.iter().all(|reply| scene.take(*reply).is_none()));
        scene.send_markers();
        for reply in waiting {
            assert_eq!(scene.take(reply), Some(Response::Join(Ok(()))));
        }
        assert_eq!(scene.describe().expect("known").partitions, partitions("t", &[1, 2]), "none is lost");
    }
}

#[test]
fn markers_are_dispatched_again_if_their_completion_cannot_be_written() {
    let mut scene = Scene::new(Protocol::Two);
    let producer = scene.init(None).expect("a new one");
    scene.join(producer, 0).expect("joined");
    scene.end(producer, true).expect("committed");
    let ending = scene.endings().remove(0);
    scene.refuse_writes = true;
    let refused = scene.ask(Request::MarkersWritten(ending.clone()));
    assert_eq!(scene.take(refused), Some(Response::Noted(Err(NotAvailable))));
    scene.refuse_writes = false;
    scene.ask(Request::RetryMarkers(ending.clone()));
    assert_eq!(scene.send_markers(), std::slice::from_ref(&ending));
    scene.ask(Request::RetryMarkers(ending));
    assert!(scene.endings().is_empty(), "all know by now");
}

#[test]
fn a_new_producer_fences_the_one_before_and_aborts_its_transaction() {
    for protocol in BOTH {
        let mut scene = Scene::new(protocol);
        let old = scene.init(None).expect("a new one");
        scene.join(old, 0).expect("joined");
        assert_eq!(scene.init(None), Err(ConcurrentTransactions));
        assert_eq!(phase(&scene), Phase::PrepareAbort);
        assert!(scene.end(old, true).is_err());
        assert_eq!(scene.init(None), Err(ConcurrentTransactions));
        let told = scene.send_markers().remove(0);
        assert_eq!((told.producer.epoch, told.commit), (1, false), "the marker fences the partition too");
        let new = scene.init(None).expect("all know");
        assert_eq!(new, Producer { epoch: 2, ..old });
        assert_eq!(scene.join(old, 0), Err(ProducerFenced));
        assert_eq!(scene.end(old, false), Err(ProducerFenced));
        assert_eq!(scene.join(Producer { id: 7, epoch: 2 }, 0), Err(InvalidProducerIdMapping));
        assert_eq!(scene.join(new, 0), Ok(()));
    }
}

#[test]
fn a_transaction_that_is_open_for_too_long_is_aborted() {
    for protocol in BOTH {
        let mut scene = Scene::new(protocol);
        let producer = scene.init(None).expect("a new one");
        scene.join(producer, 0).expect("joined");
        scene.advance(59_000);
        assert_eq!(phase(&scene), Phase::Ongoing);
        scene.advance(15_000);
        assert_eq!(phase(&scene), Phase::PrepareAbort);
        scene.send_markers();
        assert_eq!(scene.join(producer, 0), Err(ProducerFenced));
        assert_eq!(scene.end(producer, true), Err(ProducerFenced), "an error that applications survive");
        // The producer may continue only with the second protocol (KIP-360).
        let goes_on = scene.init(Some(producer));
        let raised = Producer { epoch: 1, ..producer };
        assert_eq!(goes_on, if protocol == Protocol::Two { Ok(raised) } else { Err(ProducerFenced) });
    }
}

#[test]
fn a_producer_can_bump_its_epoch_unless_another_instance_has_fenced_it() {
    let mut scene = Scene::new(Protocol::One);
    let first = scene.init(None).expect("a new one");
    let second = scene.init(Some(first)).expect("it goes on");
    assert_eq!(second, Producer { epoch: 1, ..first });
    assert_eq!(scene.init(Some(first)), Ok(second), "it did not hear the answer");
    assert_eq!(scene.init(None), Ok(Producer { epoch: 2, ..first }));
    assert_eq!(scene.init(Some(second)), Err(ProducerFenced));
    assert_eq!(scene.init(Some(Producer { id: 7, epoch: 2 })), Err(ProducerFenced));
}

#[test]
fn a_producer_gets_a_new_id_when_its_epochs_are_used_up() {
    const LAST: i16 = i16::MAX - 1;
    let mut scene = Scene::new(Protocol::Two);
    let mut producer = scene.init(None).expect("a new one");
    let known = scene.shard.transactions.get_mut(ID).expect("known");
    known.producer.epoch = LAST;
    producer.epoch = LAST;
    scene.join(producer, 0).expect("joined");
    let next = scene.end(producer, true).expect("committed");
    assert!(next.id != producer.id && next.epoch == 0);
    assert_eq!(scene.join(next, 0), Err(ConcurrentTransactions));
    assert_eq!(scene.send_markers()[0].producer, Producer { epoch: i16::MAX, ..producer }, "the old id ends");
    assert_eq!(scene.end(producer, true), Ok(next), "sent again");
    assert_eq!(scene.join(next, 0), Ok(()));

    let mut scene = Scene::new(Protocol::One);
    let old = scene.init(None).expect("a new one");
    scene.shard.transactions.get_mut(ID).expect("known").producer.epoch = LAST;
    let next = scene.init(None).expect("a new id");
    assert!(next.id != old.id && next.epoch == 0);
}

#[test]
fn only_protocol_2_can_abort_an_empty_transaction() {
    let mut scene = Scene::new(Protocol::Two);
    let producer = scene.init(None).expect("a new one");
    assert_eq!(scene.end(producer, true), Err(InvalidState));
    let next = scene.end(producer, false).expect("aborted");
    assert_eq!(next.epoch, 1);
    assert!(scene.send_markers()[0].partitions.is_empty());
    assert_eq!(scene.end(producer, false), Ok(next), "sent again");
    assert_eq!(scene.end(next, false).map(|next| next.epoch), Ok(2));

    let mut scene = Scene::new(Protocol::One);
    let producer = scene.init(None).expect("a new one");
    assert_eq!(scene.end(producer, false), Err(InvalidState));
}

#[test]
fn partitions_are_verified_against_the_open_transaction() {
    let mut scene = Scene::new(Protocol::One);
    let producer = scene.init(None).expect("a new one");
    scene.join(producer, 0).expect("joined");
    let mut verify = |producer, index| {
        let partitions = partitions("t", &[index]);
        let query = Query::Verify { id: ID.to_owned(), producer, partitions: partitions.clone() };
        let reply = scene.ask(Request::Verify { id: ID.to_owned(), producer, partitions });
        match (scene.take(reply), scene.run_query(query)) {
            (Some(Response::Verify(verified)), View::Verify(seen)) => {
                assert_eq!(seen, Some(verified));
                verified
            }
            other => panic!("not verified: {other:?}"),
        }
    };
    assert_eq!(verify(producer, 0), Ok(()));
    assert_eq!(verify(producer, 1), Err(Abortable));
    assert_eq!(verify(Producer { epoch: 1, ..producer }, 0), Err(ProducerFenced));
    assert_eq!(verify(Producer { id: 7, ..producer }, 0), Err(InvalidProducerIdMapping));
    scene.durable = 0;
    let query = Query::Verify { id: ID.to_owned(), producer, partitions: partitions("t", &[0]) };
    assert_eq!(scene.run_query(query), View::Verify(None), "it may still be lost");
}

#[test]
fn an_unused_transactional_id_is_forgotten_and_an_open_transaction_is_not() {
    const DAY_MS: i64 = 24 * 60 * 60 * 1000;
    let mut scene = Scene::new(Protocol::One);
    let producer = scene.init(None).expect("a new one");
    scene.join(producer, 0).expect("joined");
    scene.advance(8 * DAY_MS);
    assert_eq!(phase(&scene), Phase::PrepareAbort, "its partitions were not told");
    scene.send_markers();
    scene.advance(8 * DAY_MS);
    assert_eq!(scene.describe(), None);
    scene.restart();
    assert_eq!(scene.describe(), None);
    assert_eq!(scene.join(producer, 0), Err(InvalidProducerIdMapping));
}

#[test]
fn a_change_that_the_log_rejects_has_no_effect() {
    let mut scene = Scene::new(Protocol::Two);
    let producer = scene.init(None).expect("a new one");
    scene.join(producer, 0).expect("joined");
    scene.refuse_writes = true;
    assert_eq!(scene.end(producer, true), Err(NotAvailable));
    assert_eq!(scene.join(producer, 1), Err(NotAvailable));
    scene.refuse_writes = false;
    assert_eq!(scene.describe().expect("known").partitions, partitions("t", &[0]));
    assert!(scene.end(producer, false).is_ok());
}

/// What a client does next.
#[derive(Debug, Clone)]
enum Step {
    Init,
    GoOn,
    Join(i32),
    End(bool),
    SendMarkers,
    Pass(i64),
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => Just(Step::Init),
        1 => Just(Step::GoOn),
        4 => (0..3).prop_map(Step::Join),
        4 => any::<bool>().prop_map(Step::End),
        4 => Just(Step::SendMarkers),
        1 => (0_i64..90_000).prop_map(Step::Pass),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    /// In any history, each transaction's outcome reaches its partitions once, epochs never decrease, and a
    /// restart changes nothing.
    #[test]
    fn each_transaction_ends_once(second in any::<bool>(), steps in prop::collection::vec(step(), 1..60)) {
        let protocol = if second { Protocol::Two } else { Protocol::One };
        let mut scene = Scene::new(protocol);
        let mut producer = scene.init(None).expect("a new one");
        let mut last = producer.epoch;
        for step in steps {
            match step {
                Step::Init => producer = scene.init(None).unwrap_or(producer),
                Step::GoOn => producer = scene.init(Some(producer)).unwrap_or(producer),
                Step::Join(index) => drop(scene.join(producer, index)),
                Step::End(commit) => {
                    let open = phase(&scene) == Phase::Ongoing;
                    if let Ok(next) = scene.end(producer, commit) {
                        prop_assert!(next.epoch >= producer.epoch);
                        let ended = if commit { Phase::PrepareCommit } else { Phase::PrepareAbort };
                        prop_assert!(!open || phase(&scene) == ended);
                        producer = next;
                    }
                }
                Step::SendMarkers => {
                    for ending in scene.send_markers() {
                        prop_assert!(ending.producer.epoch >= last);
                        last = ending.producer.epoch;
                    }
                    prop_assert!(scene.endings().is_empty());
                }
                Step::Pass(ms) => scene.advance(ms),
                Step::Restart => {
                    let before = scene.describe();
                    scene.restart();
                    let after = scene.describe();
                    // The log does not store `last_epoch`.
                    let known = |it: Option<Transaction>| it.map(|it| Transaction { last_epoch: -1, ..it });
                    prop_assert_eq!(known(before), known(after));
                }
            }
        }
    }
}
