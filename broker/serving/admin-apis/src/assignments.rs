//! Replica assignments that a client requests, and the partition moves that apply them.

use std::collections::BTreeSet;

use aquifer_image::{Image, MovePartition, MovePartitions};
use aquifer_server::handler::{ApiError, Call};
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::BrokerId;

/// Validates the brokers that a client names as a partition's replicas.
pub(crate) fn replicas(image: &Image, ids: &[BrokerId]) -> Result<Vec<NodeId>, ApiError> {
    let wrong = |message: String| ApiError::new(Code::InvalidReplicaAssignment, message);
    if ids.is_empty() {
        return Err(wrong("The replica list of a partition cannot be empty.".to_owned()));
    }
    let distinct: BTreeSet<_> = ids.iter().collect();
    if distinct.len() != ids.len() {
        return Err(wrong("The replica list contains the same broker twice.".to_owned()));
    }
    let known = |id: &BrokerId| {
        let node = NodeId::from_kafka(id.0).filter(|node| image.broker(*node).is_some());
        node.ok_or_else(|| wrong(format!("Broker {} is not registered.", id.0)))
    };
    ids.iter().map(known).collect()
}

/// Proposes validated moves, in as few metadata entries as possible, and returns the result of each move in order. A failed entry
/// fails its own moves and all later ones.
pub(crate) async fn move_partitions(call: &Call, moves: Vec<MovePartition>) -> Vec<Result<(), ApiError>> {
    let (mut results, mut result) = (Vec::with_capacity(moves.len()), Ok(()));
    for command in MovePartitions::split(moves) {
        let end = results.len() + command.moves.len();
        if result.is_ok() {
            result = call.services().metadata.propose(command).await.map(drop).map_err(ApiError::from);
        }
        results.resize(end, result.clone());
    }
    results
}
