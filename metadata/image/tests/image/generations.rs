//! Store generations: reserved, confirmed, and compared with those in a store.

use aquifer_image::*;
use aquifer_types::NodeId;
use uuid::Uuid;

use crate::fixture::{Cluster, NODE, OTHER, range};

fn reserve(cluster: &mut Cluster, node: NodeId, number: u64) -> Option<Generation> {
    cluster.ok(ReserveGeneration { node, broker_epoch: cluster.epoch(node), number });
    cluster.image.generations().pending
}

fn confirm(cluster: &mut Cluster, generation: Generation) -> Generations {
    cluster.ok(ConfirmGeneration { node: OTHER, broker_epoch: cluster.epoch(OTHER), generation });
    cluster.image.generations()
}

#[test]
fn repeated_and_late_commands_do_not_change_generations() {
    let mut cluster = Cluster::new();
    let first = reserve(&mut cluster, NODE, 1).expect("reserved");
    assert_eq!(reserve(&mut cluster, OTHER, 1), Some(first));
    assert_eq!(confirm(&mut cluster, first), Generations { confirmed: Some(first), pending: None });
    assert_eq!(reserve(&mut cluster, OTHER, 1), None);

    let second = reserve(&mut cluster, NODE, 2).expect("reserved");
    let ninth = reserve(&mut cluster, NODE, 9).expect("a higher number replaces the pending one");
    assert_eq!(confirm(&mut cluster, second), Generations { confirmed: Some(first), pending: Some(ninth) });
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).as_ref(), Ok(&cluster.image));
}

#[test]
fn only_an_unknown_generation_that_is_not_older_supersedes_the_metadata() {
    let generation = |number, token| Generation { number, token: Uuid::from_u128(token) };
    let known = Generations { confirmed: Some(generation(5, 1)), pending: Some(generation(6, 1)) };
    for (number, token, supersedes) in
        [(4, 2, false), (5, 1, false), (6, 1, false), (5, 2, true), (6, 2, true), (7, 1, true)]
    {
        assert_eq!(known.is_superseded_by(generation(number, token)), supersedes, "{number}, {token}");
    }
    assert!(Generations::default().is_superseded_by(generation(1, 1)));
}

#[test]
fn generations_need_their_feature_level() {
    let mut cluster = Cluster::of_first_release();
    let refused =
        cluster.refused(ReserveGeneration { node: NODE, broker_epoch: cluster.epoch(NODE), number: 1 });
    assert!(matches!(refused, Rejection::LevelTooLow { needed: Level::GENERATIONS, .. }), "{refused}");
}

#[test]
fn prepared_objects_are_not_expected_in_the_store() {
    let mut cluster = Cluster::new();
    let stream = cluster.data(0);
    let older = cluster.commit(vec![range(stream, 0, 10)]);
    let newer = cluster.commit(vec![range(stream, 10, 20)]);
    cluster.prepare();
    assert_eq!(cluster.image.newest_stored().collect::<Vec<_>>(), [newer, older]);
}
