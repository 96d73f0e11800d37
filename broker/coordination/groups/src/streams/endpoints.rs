//! Tells members where the state of each partition can be queried (interactive queries).

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use aquifer_coordinator::Now;

use super::{
    EndpointPartitions, PartitionsByTopic, TaskRole, UserEndpoint,
    records::{MemberMetadata, StreamsModel},
    topology::Layout,
};
use crate::epochs::{EpochGroup, StoredRecords};

/// The endpoint information of a group, and its version.
#[derive(Debug, Default)]
pub(super) struct Endpoints {
    epoch: i32,
    /// The information at `epoch`, once a member has needed it.
    cached: Option<Arc<[EndpointPartitions]>>,
}

impl Endpoints {
    /// The epoch is not stored, and must differ from the epochs that members hold. A new coordinator derives it from a hash. The clock
    /// alone would not do, because the previous coordinator has counted up from its own start.
    pub(super) fn after_load(group: &EpochGroup<StreamsModel>, stored: &StoredRecords, now: Now) -> Self {
        if !has_endpoints(group) {
            return Self::default();
        }
        let mut hasher = DefaultHasher::new();
        now.wall_ms.hash(&mut hasher);
        stored.records().for_each(|record| record.value.hash(&mut hasher));
        Self { epoch: (hasher.finish() & 0x3fff_ffff) as i32 + 1, cached: None }
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Makes all members fetch the information again.
    pub(super) fn invalidate(&mut self) {
        *self = Self { epoch: self.epoch.checked_add(1).unwrap_or(1), cached: None };
    }

    pub(super) fn get(
        &mut self,
        group: &EpochGroup<StreamsModel>,
        layout: &Layout,
    ) -> Arc<[EndpointPartitions]> {
        Arc::clone(self.cached.get_or_insert_with(|| collect(group, layout)))
    }
}

pub(super) fn has_endpoints(group: &EpochGroup<StreamsModel>) -> bool {
    group.members().values().any(|member| member.metadata.user_endpoint.is_some())
}

pub(super) fn endpoint_of(metadata: &MemberMetadata) -> Option<UserEndpoint> {
    metadata.user_endpoint.as_ref().map(|it| UserEndpoint { host: it.host.clone(), port: it.port })
}

/// Returns one entry for each endpoint. With one for each member, clients would keep only the last thread of each process.
fn collect(group: &EpochGroup<StreamsModel>, layout: &Layout) -> Arc<[EndpointPartitions]> {
    type Partitions<'a> = BTreeMap<&'a str, BTreeSet<i32>>;
    let mut endpoints: BTreeMap<UserEndpoint, (Partitions<'_>, Partitions<'_>)> = BTreeMap::new();
    for member in group.members().values() {
        let Some(endpoint) = endpoint_of(&member.metadata) else { continue };
        let (active, standby) = endpoints.entry(endpoint).or_default();
        let Layout::Ready(subtopologies) = layout else { continue };
        for task in member.current.assigned.keys() {
            let partitions = if task.role == TaskRole::Active { &mut *active } else { &mut *standby };
            let inputs = subtopologies.get(&task.id.subtopology).into_iter().flat_map(|it| &it.inputs);
            for (topic, _) in inputs.filter(|(_, count)| task.id.partition < *count) {
                partitions.entry(topic).or_default().insert(task.id.partition);
            }
        }
    }
    let listed = |topics: Partitions<'_>| -> PartitionsByTopic {
        topics
            .into_iter()
            .map(|(topic, partitions)| (topic.to_owned(), partitions.into_iter().collect()))
            .collect()
    };
    let endpoints = endpoints.into_iter().map(|(endpoint, (active, standby))| EndpointPartitions {
        endpoint,
        active: listed(active),
        standby: listed(standby),
    });
    endpoints.collect()
}
