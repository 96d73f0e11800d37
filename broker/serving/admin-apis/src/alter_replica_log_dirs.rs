//! AlterReplicaLogDirs: a broker has one log directory, so no replica has to move.
//!
//! `kafka-reassign-partitions.sh` sends this request when a plan names directories, as its rollback plans do.

use aquifer_server::handler::{Answer, ApiError, Call, NONE};
use aquifer_server::view;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};

pub(crate) fn handle(call: Call) -> Answer {
    call.now(|call, request: AlterReplicaLogDirsRequest| {
        let image = call.image();
        let results = request.dirs.into_iter().flat_map(|dir| {
            let is_ours = *dir.path == *call.config().log_dir;
            dir.topics.into_iter().map(move |topic| (is_ours, topic))
        });
        let results = results.map(|(is_ours, topic)| {
            let partitions = topic.partitions.into_iter().map(|index| {
                let code = match view::find_partition(&image, &topic.name, index) {
                    _ if !is_ours => Code::LogDirNotFound.code(),
                    Err(unknown) => unknown.code,
                    Ok(_) => NONE,
                };
                AlterReplicaLogDirPartitionResult::default().with_partition_index(index).with_error_code(code)
            });
            let partitions = partitions.collect();
            AlterReplicaLogDirTopicResult::default().with_topic_name(topic.name).with_partitions(partitions)
        });
        AlterReplicaLogDirsResponse::default().with_results(results.collect())
    })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, request: AlterReplicaLogDirsRequest| {
        let topics = request.dirs.into_iter().flat_map(|dir| dir.topics);
        let results = topics.map(|topic| {
            let partitions = topic.partitions.into_iter().map(|index| {
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(failure.code)
            });
            let partitions = partitions.collect();
            AlterReplicaLogDirTopicResult::default().with_topic_name(topic.name).with_partitions(partitions)
        });
        AlterReplicaLogDirsResponse::default().with_results(results.collect())
    })
}
