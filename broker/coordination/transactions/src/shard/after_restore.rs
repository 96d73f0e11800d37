//! Producers that outlive a restore of the cluster.

use super::scene::{ID, Scene, partitions};
use crate::{
    Phase, Producer, Protocol, TransactionConfig,
    TransactionError::*,
    event::{Query, View},
};

const BOTH: [Protocol; 2] = [Protocol::One, Protocol::Two];

/// A coordinator that was restored while the producer had a transaction open, and has aborted it.
fn restored_in_transaction(protocol: Protocol) -> (Scene, Producer) {
    let mut scene = Scene::new(protocol);
    scene.init(None).expect("an earlier instance");
    let producer = scene.init(None).expect("a new one");
    scene.join(producer, 0).expect("joined");
    scene.restore();
    let ending = scene.send_markers().remove(0);
    assert_eq!((ending.commit, ending.partitions), (false, partitions("t", &[0])));
    (scene, producer)
}

/// The clients that may exist after the lost writes: unchanged, many epochs ahead, or with another producer id.
fn successors(old: Producer) -> [Producer; 3] {
    [old, Producer { epoch: old.epoch + 40, ..old }, Producer { id: old.id + 7, epoch: 0 }]
}

fn assert_works(scene: &mut Scene, new: Producer) {
    assert!(!scene.shard.is_stale(new), "{new:?}");
    scene.join(new, 0).expect("joined");
    scene.end(new, true).expect("committed");
    assert!(scene.send_markers().remove(0).commit);
}

#[test]
fn a_stale_producer_can_neither_write_nor_commit() {
    for protocol in BOTH {
        let (mut scene, old) = restored_in_transaction(protocol);
        for producer in successors(old) {
            assert_eq!(scene.join(producer, 0), Err(FromBeforeRestore));
            assert_eq!(scene.end(producer, true), Err(FromBeforeRestore));
            let verify = Query::Verify { id: ID.to_owned(), producer, partitions: partitions("t", &[0]) };
            assert_eq!(scene.run_query(verify), View::Verify(Some(Err(FromBeforeRestore))));
        }
    }
}

#[test]
fn the_first_protocol_continues_with_a_new_id_from_init() {
    for index in 0..3 {
        let (mut scene, old) = restored_in_transaction(Protocol::One);
        let client = successors(old)[index];
        assert_eq!(scene.end(client, false), Ok(client));
        let new = scene.init(Some(client)).expect("it continues");
        assert_eq!(scene.init(Some(client)), Ok(new), "a retry");
        assert_works(&mut scene, new);
    }
}

#[test]
fn the_second_protocol_continues_with_a_new_id_from_the_abort() {
    for index in 0..3 {
        let (mut scene, old) = restored_in_transaction(Protocol::Two);
        let client = successors(old)[index];
        let new = scene.end(client, false).expect("aborted");
        assert_eq!(scene.end(client, false), Ok(new), "a retry");
        scene.restart();
        let newer = scene.end(client, false).expect("a retry at the next coordinator");
        assert_eq!(scene.describe().expect("known").timeout_ms, 60_000);
        assert_works(&mut scene, newer);
    }
}

#[test]
fn a_transactional_id_that_the_restore_has_lost_continues() {
    for protocol in BOTH {
        let mut scene = Scene::new(protocol);
        scene.restore();
        let client = Producer { id: 5, epoch: 3 };
        assert_eq!(scene.join(client, 0), Err(FromBeforeRestore));
        let mut new = scene.end(client, false).expect("aborted");
        if protocol == Protocol::One {
            new = scene.init(Some(client)).expect("it continues");
        }
        assert_works(&mut scene, new);
    }
}

#[test]
fn a_new_instance_fences_the_stale_one() {
    for protocol in BOTH {
        let (mut scene, old) = restored_in_transaction(protocol);
        let new = scene.init(None).expect("a new instance");
        assert_eq!([scene.end(old, false), scene.init(Some(old))], [Err(ProducerFenced); 2]);
        assert_works(&mut scene, new);
    }
}

#[test]
fn an_instance_that_was_fenced_before_the_restore_stays_fenced() {
    for protocol in BOTH {
        let (mut scene, old) = restored_in_transaction(protocol);
        let zombie = Producer { epoch: old.epoch - 1, ..old };
        assert_eq!([scene.end(zombie, false), scene.init(Some(zombie))], [Err(ProducerFenced); 2]);
        let new = scene.init(Some(old)).expect("it continues");
        assert_eq!(scene.init(Some(zombie)), Err(ProducerFenced));
        assert_works(&mut scene, new);
    }
}

#[test]
fn a_prepared_commit_is_completed_and_only_its_own_retry_succeeds() {
    for protocol in BOTH {
        let mut scene = Scene::new(protocol);
        let old = scene.init(None).expect("a new one");
        scene.join(old, 0).expect("joined");
        let next = scene.end(old, true).expect("committed");
        scene.restore();
        assert_eq!(scene.init(Some(next)), Err(ConcurrentTransactions));
        assert!(scene.send_markers().remove(0).commit);
        assert_eq!(scene.end(next, true), Err(FromBeforeRestore), "a later transaction is lost");
        if protocol == Protocol::Two {
            assert_eq!(scene.end(old, true), Ok(next));
        }
    }
}

#[test]
fn an_abort_that_the_log_refused_at_the_load_is_repeated() {
    let mut scene = Scene::new(Protocol::One);
    let old = scene.init(None).expect("a new one");
    scene.join(old, 0).expect("joined");
    scene.refuse_writes = true;
    scene.restore();
    assert_eq!(scene.end(old, true), Err(FromBeforeRestore));
    scene.refuse_writes = false;
    scene.advance(TransactionConfig::default().abort_interval_ms);
    assert_eq!(scene.describe().expect("known").phase, Phase::PrepareAbort);
}

#[test]
fn an_instance_that_was_fenced_in_the_lost_writes_is_fenced_again_by_its_successor() {
    for protocol in BOTH {
        let (mut scene, zombie) = restored_in_transaction(protocol);
        let successor = Producer { epoch: zombie.epoch + 2, ..zombie };
        let renewed = scene.init(Some(zombie)).expect("the log does not know its successor");
        assert_works(&mut scene, renewed);
        let new = scene.init(Some(successor)).expect("it takes the id back");
        assert_works(&mut scene, new);
        assert_eq!([zombie, renewed, successor].map(|old| scene.init(Some(old))), [Err(ProducerFenced); 3]);
        scene.init(None).expect("a new instance");
        assert_eq!(scene.init(Some(Producer { epoch: 99, ..zombie })), Err(ProducerFenced));
    }
}
