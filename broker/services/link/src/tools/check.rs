//! `aquifer link check`: what a link would copy from a cluster, and what is in its way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{LinkSettings, is_internal};
use aquifer_kafka_client::{
    AclFilter, AclOperation, Client, ClientError, Quota, Resource, ResourceKind, TopicPartition,
};
use aquifer_runtime::boxed;
use futures::{StreamExt as _, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{ApiKey, DescribeGroupsRequest, GroupId};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::access::{export, has_group_configs};
use crate::assignment::COPY_LANES;
use crate::text::listed;
use crate::topic_configs::{self, Described, translate};
use crate::topics::is_repartition;
use crate::view::{Bound, View, newest_version};
use crate::{LinkError, Result, fence, other};

/// How long the source's write rate is observed.
const SAMPLE_TIME: Duration = Duration::from_secs(2);
const CONCURRENT_GROUPS: usize = 8;

/// The result of a check.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CheckReport {
    /// The source's cluster id.
    pub cluster: String,
    /// The number of its live brokers.
    pub brokers: usize,
    /// The topics that would be copied.
    pub topics: Vec<CheckedTopic>,
    /// The number of groups whose positions would be copied, by kind.
    pub groups: BTreeMap<String, usize>,
    /// The number of ACLs that would be copied.
    pub acls: usize,
    /// The number of entities whose quotas would be copied.
    pub quotas: usize,
    /// The SCRAM users.
    pub users: Vec<String>,
    /// Whether the link would follow them. Otherwise, `not_copied` has the reason.
    pub follows_users: bool,
    /// What would not be copied.
    pub not_copied: Vec<String>,
    /// The permissions that the user lacks, each with its purpose.
    pub missing_permissions: Vec<String>,
    /// What the operator should know.
    pub warnings: Vec<String>,
    /// The size of one replica of the topics.
    pub bytes: u64,
    /// How fast the topics grew during the check.
    pub written_bytes_per_second: u64,
    /// The link's rate, or the lower one that the source's socket buffers and quotas allow.
    pub copy_bytes_per_second: u64,
    /// How long the copy would take. `None` if the size is unknown, or the copy would never catch up.
    pub copy_seconds: Option<u64>,
}

/// A topic that would be copied.
#[derive(Clone, Debug, Serialize)]
pub struct CheckedTopic {
    /// Its name.
    pub topic: String,
    /// Its number of partitions.
    pub partitions: usize,
    /// The size of one replica, if the user may know it.
    pub bytes: Option<u64>,
}

/// Examines the cluster that `client` connects to.
///
/// # Errors
/// The cluster does not respond, or is older than Kafka 2.8.
#[boxed]
pub async fn check(client: Client, settings: &LinkSettings) -> Result<CheckReport> {
    let view = View::read(Arc::new(client)).await?;
    let began = Instant::now();
    let is_supported = newest_version(&view.client, ApiKey::DescribeProducers).await?.is_some();
    let round_trip = began.elapsed();
    if !is_supported {
        return Err(other("the source is older than Kafka 2.8; upgrade it, or migrate with MirrorMaker 2"));
    }
    let (mut names, mut excluded) = (Vec::new(), Vec::new());
    for (name, _) in view.topics.iter().filter(|(name, topic)| !topic.is_internal && !is_internal(name)) {
        (if settings.topics.contains(name) { &mut names } else { &mut excluded }).push(&**name);
    }
    let report =
        CheckReport { cluster: view.cluster.clone(), brokers: view.brokers.len(), ..CheckReport::default() };
    let mut check = Check { view: &view, settings, report };
    check.note(|report| &mut report.not_copied, "topics that are not selected", excluded);
    if names.is_empty() {
        let reason = "Describe on the topics, or --topics matches none; in a pattern, only `*` is special";
        check.report.missing_permissions.push(reason.to_owned());
    }
    check.permissions(&names).await?;
    check.configs(&names).await?;
    check.groups().await?;
    check.access(&names).await?;
    check.users().await?;
    // Open transactions delay only a promotion.
    let open = if settings.standby { BTreeSet::new() } else { check.open_transactions(&names).await };
    check.sizes(&names).await?;
    check.lasting_transactions(&open).await;
    check.estimate(round_trip).await;
    Ok(check.report)
}

/// The permissions on the cluster and its topics that a link with these settings would lack.
pub(crate) async fn missing_permissions(view: &View, settings: &LinkSettings) -> Result<Vec<String>> {
    let names = view.topics.keys().map(String::as_str);
    let names: Vec<_> = names.filter(|name| !is_internal(name) && settings.topics.contains(name)).collect();
    let mut check = Check { view, settings, report: CheckReport::default() };
    check.permissions(&names).await?;
    Ok(check.report.missing_permissions)
}

struct Check<'a> {
    view: &'a View,
    settings: &'a LinkSettings,
    report: CheckReport,
}

/// `None` if the user lacks a permission, which is reported separately, or the source lacks the feature.
fn permitted<T>(result: std::result::Result<T, ClientError>) -> Result<Option<T>> {
    use Code::{
        ClusterAuthorizationFailed, DelegationTokenAuthDisabled, DelegationTokenRequestNotAllowed,
        SecurityDisabled, UnsupportedVersion,
    };
    match result.as_ref().err().and_then(ClientError::code) {
        Some(
            ClusterAuthorizationFailed
            | SecurityDisabled
            | UnsupportedVersion
            | DelegationTokenAuthDisabled
            | DelegationTokenRequestNotAllowed,
        ) => Ok(None),
        _ if matches!(result, Err(ClientError::Unsupported { .. })) => Ok(None),
        _ => result.map(Some).map_err(LinkError::from),
    }
}

impl Check<'_> {
    /// Adds a line about some names to a list of the report, unless there are none.
    fn note<T: ToString>(
        &mut self,
        list: fn(&mut CheckReport) -> &mut Vec<String>,
        what: &str,
        names: Vec<T>,
    ) {
        if !names.is_empty() {
            list(&mut self.report).push(format!("{what}: {}", listed(names)));
        }
    }

    async fn permissions(&mut self, names: &[&str]) -> Result<()> {
        use AclOperation::{Alter, Create, Delete, Describe, DescribeConfigs, Read, Write};
        let on_cluster = self.view.client.cluster_permissions().await?;
        let is_standby = self.settings.standby;
        let alter = match is_standby {
            true => {
                "Alter on the cluster, to read SCRAM keys, to switch, and to fence the source after a failover"
            }
            false => "Alter on the cluster, to promote topics and to keep the source current",
        };
        let purposes = [
            (Describe, "Describe on the cluster, to list all groups, ACLs and sizes"),
            (DescribeConfigs, "DescribeConfigs on the cluster, to copy quotas"),
            (Alter, alter),
        ];
        let missing = purposes.iter().filter(|(operation, _)| !on_cluster.contains(operation));
        self.report.missing_permissions.extend(missing.map(|(_, purpose)| (*purpose).to_owned()));
        let purposes = [
            (Read, "Read, to copy the records of these topics"),
            (DescribeConfigs, "DescribeConfigs, to create these topics"),
            (Write, "Write, to forward the producers of these topics"),
        ];
        let denied =
            fence::denied(&self.view.client, names, &purposes.map(|(operation, _)| operation)).await?;
        for (operation, purpose) in purposes.into_iter().filter(|it| !(is_standby && it.0 == Write)) {
            let topics =
                denied.iter().filter(|(_, denied)| *denied == operation).map(|(topic, _)| topic).collect();
            self.note(|report| &mut report.missing_permissions, purpose, topics);
        }
        if is_standby {
            return Ok(());
        }
        let denied = fence::denied(&self.view.client, names, &[Create, Delete]).await?;
        let lacking = |wanted| denied.iter().filter(move |(_, it)| *it == wanted).map(|(topic, _)| topic);
        let warning =
            "moved clients cannot create selected topics, because this user lacks Create on topics such as";
        self.note(
            |report| &mut report.warnings,
            warning,
            lacking(Create).filter(|_| !on_cluster.contains(&Create)).collect(),
        );
        let warning = "moved Kafka Streams applications cannot purge these topics, because this user lacks Delete on them";
        self.note(
            |report| &mut report.warnings,
            warning,
            lacking(Delete).filter(|it| is_repartition(it)).collect(),
        );
        Ok(())
    }

    async fn configs(&mut self, names: &[&str]) -> Result<()> {
        let described = topic_configs::describe(&self.view.client, ResourceKind::Topic, names).await?;
        let described: Vec<(String, Described)> =
            described.into_iter().filter_map(|(name, it)| Some((name, it.ok()?))).collect();
        let mut omitted = BTreeMap::<String, Vec<&String>>::new();
        for (topic, configs) in &described {
            for config in translate(configs, |definition| definition.default().to_owned()).omitted {
                omitted.entry(config).or_default().push(topic);
            }
        }
        for (config, topics) in omitted {
            self.note(
                |report| &mut report.not_copied,
                &format!("the config {config}, which has no effect in Aquifer, of"),
                topics,
            );
        }
        type Applies = fn(&str) -> bool;
        let of_writes: [(&str, Applies, &str); 2] = [
            (
                "message.format.version",
                |value| value.starts_with("0.") && !value.starts_with("0.11"),
                "an old message format rejects idempotent producers and the way back; raise message.format.version of",
            ),
            (
                "message.timestamp.type",
                |value| value == "LogAppendTime",
                "records that return to the source get new timestamps in these topics with LogAppendTime",
            ),
        ];
        let of_copy: [(&str, Applies, &str); 2] = [
            (
                "unclean.leader.election.enable",
                |value| value == "true",
                "an unclean leader election would stop the copy of",
            ),
            (
                "remote.storage.enable",
                |value| value == "true",
                "tiered records are copied, but are missing from the size of",
            ),
        ];
        let writes = !self.settings.standby;
        for (name, applies, warning) in of_writes.into_iter().filter(|_| writes).chain(of_copy) {
            let topics = described
                .iter()
                .filter(|(_, configs)| configs.get(name).is_some_and(|(value, _)| applies(value)));
            self.note(|report| &mut report.warnings, warning, topics.map(|(topic, _)| topic).collect());
        }
        Ok(())
    }

    async fn groups(&mut self) -> Result<()> {
        let client = &self.view.client;
        let (selected, excluded): (Vec<_>, Vec<_>) =
            client.groups().await?.into_iter().partition(|group| self.settings.groups.contains(&group.id));
        self.note(
            |report| &mut report.not_copied,
            "groups that are not selected",
            excluded.iter().map(|it| &it.id).collect(),
        );
        for group in &selected {
            *self
                .report
                .groups
                .entry(group.kind.map_or("unknown", |kind| kind.name()).to_owned())
                .or_default() += 1;
        }
        let needed = if self.settings.standby { AclOperation::Describe } else { AclOperation::Read };
        let queries = selected.iter().map(|group| async move {
            let request =
                DescribeGroupsRequest::default().with_groups(vec![GroupId(group.id.clone().into())]);
            let coordinator = match client.coordinator(&group.id).await {
                Err(error) if error.code() == Some(Code::GroupAuthorizationFailed) => return Some(&group.id),
                found => found.ok()?,
            };
            let found = client
                .to(&coordinator, &request.with_include_authorized_operations(true))
                .await
                .ok()?
                .groups
                .pop()?;
            let is_known = found.error_code == 0 && found.authorized_operations >= 0;
            (is_known && found.authorized_operations & (1 << needed.code()) == 0).then_some(&group.id)
        });
        let lacking: Vec<_> =
            stream::iter(queries.collect::<Vec<_>>()).buffered(CONCURRENT_GROUPS).collect().await;
        let purpose = &format!("{needed:?}, to copy the positions of these groups");
        self.note(|report| &mut report.missing_permissions, purpose, lacking.into_iter().flatten().collect());
        if has_group_configs(client).await? {
            let ids: Vec<&str> =
                selected.iter().map(|group| &*group.id).filter(|id| !id.is_empty()).collect();
            let described = topic_configs::describe(client, ResourceKind::Group, &ids).await?;
            let denied = described.into_iter().filter_map(|(id, configs)| configs.is_err().then_some(id));
            let purpose = "DescribeConfigs, to copy the configs of these groups";
            self.note(|report| &mut report.missing_permissions, purpose, denied.collect());
        }
        Ok(())
    }

    async fn access(&mut self, names: &[&str]) -> Result<()> {
        let client = &self.view.client;
        match client.acls(&AclFilter::default()).await {
            listed if self.settings.standby => {
                let acls = permitted(listed)?.filter(|_| self.settings.copies_access);
                self.report.acls = acls.map_or(0, |acls| acls.len());
            }
            Err(error) if error.code() == Some(Code::SecurityDisabled) => {
                let warning =
                    "the source has no authorizer, so a promotion cannot keep producers from writing to it";
                self.report.warnings.push(warning.to_owned());
            }
            listed => {
                let acls = permitted(listed)?.unwrap_or_default();
                let on_topics: Vec<_> = acls
                    .iter()
                    .filter(|acl| acl.resource == aquifer_kafka_client::AclResource::Topic)
                    .collect();
                let open = names.iter().filter(|name| !on_topics.iter().any(|acl| acl.covers_name(name)));
                let warning = "if the source has allow.everyone.if.no.acl.found=true, a promotion also locks consumers out of these topics without ACLs";
                self.note(|report| &mut report.warnings, warning, open.collect());
                let warning = match client.cluster_permissions().await?.contains(&AclOperation::ClusterAction)
                {
                    true => {
                        "--keep-source-current requires that this user is in the source's super.users, which no client can query"
                    }
                    false => fence::NO_SUPER_USER,
                };
                self.report.warnings.push(warning.to_owned());
                self.report.acls = if self.settings.copies_access { acls.len() } else { 0 };
            }
        }
        match self.settings.copies_access {
            true => self.report.quotas = permitted(client.quotas().await)?.map_or(0, |quotas| quotas.len()),
            false => self.report.not_copied.push("ACLs and quotas, because of --no-access".to_owned()),
        }
        self.report
            .not_copied
            .push("broker options, delegation tokens and subscriptions to client metrics".to_owned());
        self.report.not_copied.push(
            "topics and groups that this user may not describe, which the source does not list".to_owned(),
        );
        Ok(())
    }

    async fn users(&mut self) -> Result<()> {
        let users = permitted(self.view.client.users().await)?.unwrap_or_default();
        let obstacle = match (self.settings.standby, self.settings.copies_access) {
            _ if users.is_empty() => return Ok(()),
            (true, true) => export::obstacle(self.view).await.map(|reason| format!(", because {reason}")),
            (true, false) => Some(", because of --no-access".to_owned()),
            (false, _) => Some("; `aquifer link import-users` imports those of Kafka".to_owned()),
        };
        match obstacle {
            Some(reason) => {
                self.report.not_copied.insert(0, format!("{} SCRAM user(s){reason}", users.len()));
            }
            None => self.report.follows_users = true,
        }
        self.report.users = users.into_iter().map(|user| user.name).collect();
        Ok(())
    }

    fn places(&self, names: &[&str]) -> Vec<TopicPartition> {
        let indexes = |name: &str| 0..self.view.topics[name].leaders.len() as i32;
        names.iter().flat_map(|name| indexes(name).map(|index| TopicPartition::new(*name, index))).collect()
    }

    /// The partition, the producer id and the first offset of each open transaction.
    async fn open_transactions(&mut self, names: &[&str]) -> BTreeSet<(TopicPartition, i64, i64)> {
        let producers = self.view.client.producers(&self.places(names)).await.unwrap_or_else(|error| {
            self.report.warnings.push(format!("open transactions were not checked: {error}"));
            Vec::new()
        });
        producers
            .into_iter()
            .filter_map(|it| Some((it.partition, it.producer_id, it.transaction_start?)))
            .collect()
    }

    async fn lasting_transactions(&mut self, earlier: &BTreeSet<(TopicPartition, i64, i64)>) {
        let names: BTreeSet<_> = earlier.iter().map(|(place, ..)| &*place.topic).collect();
        let open = self.open_transactions(&Vec::from_iter(names)).await;
        let lasting = open.intersection(earlier).map(|(place, id, _)| format!("producer id {id} in {place}"));
        let warning = "these transactions stayed open during the check, and must end before a promotion";
        self.note(|report| &mut report.warnings, warning, lasting.collect());
    }

    async fn sizes(&mut self, names: &[&str]) -> Result<()> {
        let mut sizes = BTreeMap::<TopicPartition, u64>::new();
        for (place, bytes) in
            permitted(self.view.client.replica_sizes(None).await)?.unwrap_or_default().into_values().flatten()
        {
            let largest = sizes.entry(place).or_default();
            *largest = bytes.max(0).unsigned_abs().max(*largest);
        }

        for name in names {
            let (places, topic) = (self.places(&[name]), (*name).to_owned());
            let bytes = places.iter().map(|place| sizes.get(place).copied()).sum();
            self.report.topics.push(CheckedTopic { topic, partitions: places.len(), bytes });
        }
        self.report.bytes = self.report.topics.iter().filter_map(|topic| topic.bytes).sum();
        let places = self.places(names);
        let starts = self.view.offsets(&places, Bound::Start).await;
        let (before, began) = (self.view.offsets(&places, Bound::HighWatermark).await, Instant::now());
        sleep(SAMPLE_TIME).await;
        let (after, mut written, mut unavailable) =
            (self.view.offsets(&places, Bound::HighWatermark).await, 0.0, BTreeSet::new());
        for place in &places {
            match (&starts[place], &before[place], &after[place]) {
                (Ok(start), Ok(before), Ok(after)) => {
                    let record_bytes =
                        *sizes.get(place).unwrap_or(&0) as f64 / (before - start).max(1) as f64;
                    written += (after - before) as f64 * record_bytes;
                }
                _ => drop(unavailable.insert(place)),
            }
        }
        self.report.written_bytes_per_second = (written / began.elapsed().as_secs_f64()) as u64;
        self.note(
            |report| &mut report.warnings,
            "these partitions are unavailable",
            Vec::from_iter(unavailable),
        );
        Ok(())
    }

    /// A connection carries at most one socket buffer for each round trip.
    async fn estimate(&mut self, round_trip: Duration) {
        let client = &self.view.client;
        let first = client
            .metadata(Some(&[]))
            .await
            .ok()
            .and_then(|metadata| metadata.nodes.first().map(|node| node.id));
        let configs = client
            .configs(&Resource { kind: ResourceKind::Broker, name: first.unwrap_or(0).to_string() })
            .await;
        let buffer =
            configs.unwrap_or_default().into_iter().find(|entry| entry.name == "socket.send.buffer.bytes");
        let buffer = buffer.and_then(|entry| entry.value?.parse::<u64>().ok());
        let partitions: usize = self.report.topics.iter().map(|topic| topic.partitions).sum();
        let connections = (self.report.brokers as u64 * COPY_LANES).min(partitions.max(1) as u64);
        // Below this round trip, the measurement is mostly the time that the broker takes.
        let limit = buffer.filter(|_| round_trip > Duration::from_millis(10));
        let limit = limit.map(|bytes| ((bytes * connections) as f64 / round_trip.as_secs_f64()) as u64);
        let quotas = client.quotas().await.unwrap_or_default();
        let quota = |name| quota_of(&quotas, client.user().as_deref(), client.id(), name);
        let report = &mut self.report;
        report.copy_bytes_per_second = self.settings.bytes_per_second.min(limit.unwrap_or(u64::MAX));
        if report.copy_bytes_per_second < self.settings.bytes_per_second {
            report.warnings.push(format!(
                "with a round trip of {} ms from this host, the source's socket.send.buffer.bytes limits the copy; set it to -1",
                round_trip.as_millis()
            ));
        }
        let brokers = report.brokers.min(partitions).max(1) as u64;
        if let Some(rate) = quota("consumer_byte_rate")
            .filter(|rate| rate.saturating_mul(brokers) < report.copy_bytes_per_second)
        {
            report.copy_bytes_per_second = rate * brokers;
            report.warnings.push(format!(
                "the source's quota consumer_byte_rate={rate} limits the copy; raise it for this user"
            ));
        }
        report.warnings.extend(quota("producer_byte_rate").filter(|_| !self.settings.standby).map(|rate| {
            format!(
                "all forwarded producers and the way back share this user's quota producer_byte_rate={rate}"
            )
        }));
        let net = report.copy_bytes_per_second.saturating_sub(report.written_bytes_per_second);
        let is_known = net > 0 && report.topics.iter().all(|topic| topic.bytes.is_some());
        report.copy_seconds = is_known.then(|| report.bytes.div_ceil(net));
    }
}

/// The value of the most specific quota that applies to a client. If its user name is unknown, only defaults for users apply.
fn quota_of(quotas: &[Quota], user: Option<&str>, client_id: &str, name: &str) -> Option<u64> {
    let ranked = quotas.iter().filter_map(|quota| {
        let rank = |kind: &str, own: Option<&str>| match quota.entity.get(kind) {
            Some(Some(named)) => (Some(&**named) == own).then_some(0),
            Some(None) => Some(1),
            None => Some(2),
        };
        Some((rank("user", user)?, rank("client-id", Some(client_id))?, *quota.values.get(name)? as u64))
    });
    ranked.min().map(|(.., value)| value)
}
