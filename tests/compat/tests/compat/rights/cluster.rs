//! Requests of operators: configurations, users, ACLs, quotas, replicas, features and delegation tokens.

use bytes::Bytes;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AlterClientQuotasRequest, AlterConfigsRequest, AlterPartitionReassignmentsRequest,
    AlterReplicaLogDirsRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeClusterRequest, DescribeConfigsRequest, DescribeDelegationTokenRequest, DescribeLogDirsRequest,
    DescribeQuorumRequest, DescribeUserScramCredentialsRequest, ElectLeadersRequest,
    ExpireDelegationTokenRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
    ListPartitionReassignmentsRequest, RemoveRaftVoterRequest, RenewDelegationTokenRequest,
    UnregisterBrokerRequest, UnregisterControllerRequest, UpdateFeaturesRequest,
    alter_client_quotas_request as quotas, alter_configs_request as alter,
    alter_partition_reassignments_request as reassign, alter_replica_log_dirs_request as dirs,
    alter_user_scram_credentials_request as scram, create_acls_request::AclCreation,
    delete_acls_request::DeleteAclsFilter, describe_configs_request::DescribeConfigsResource,
    describe_delegation_token_request::DescribeDelegationTokenOwner,
    describe_log_dirs_request::DescribableLogDirTopic, describe_quorum_request as quorum,
    elect_leaders_request as elect, incremental_alter_configs_request as incremental,
    update_features_request::FeatureUpdateKey,
};

use super::row::Operation::{Alter, AlterConfigs, CreateTokens, Describe, DescribeConfigs, DescribeTokens};
use super::row::Resource::{Cluster, Group, Topic, User};
use super::row::{Right, Row, row, text};
use super::topics::topic;

const ALTERS: Right = (Alter, Cluster);
const DESCRIBES: Right = (Describe, Cluster);

/// Kafka's codes for config resource types.
const OF_TOPIC: i8 = 2;
const OF_BROKER: i8 = 4;
const OF_LOGGERS: i8 = 8;
const OF_GROUP: i8 = 32;

fn described(kind: i8, name: &'static str, config: &'static str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
    let resource = resource.with_configuration_keys(Some(vec![text(config)]));
    DescribeConfigsRequest::default().with_resources(vec![resource])
}

fn set(kind: i8, name: &'static str, config: (&'static str, &'static str)) -> IncrementalAlterConfigsRequest {
    let change = incremental::AlterableConfig::default().with_name(text(config.0));
    let resource = incremental::AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(vec![change.with_value(Some(text(config.1)))]);
    IncrementalAlterConfigsRequest::default().with_validate_only(true).with_resources(vec![resource])
}

/// Requests that would change the controller quorum. They name another cluster or an unknown node.
pub(crate) fn rows_of_voters() -> Vec<Row> {
    let cluster_id = || Some(text("AAAAAAAAAAAAAAAAAAAAAQ"));
    let add = AddRaftVoterRequest::default().with_cluster_id(cluster_id()).with_voter_id(99);
    let remove = RemoveRaftVoterRequest::default().with_cluster_id(cluster_id()).with_voter_id(99);
    vec![
        row("AddRaftVoter", &[ALTERS], 1, add),
        row("RemoveRaftVoter", &[ALTERS], 0, remove),
        row(
            "UnregisterController",
            &[ALTERS],
            0,
            UnregisterControllerRequest::default().with_controller_id(99),
        ),
    ]
}

pub(crate) fn rows() -> Vec<Row> {
    let replaced = alter::AlterConfigsResource::default().with_resource_type(OF_TOPIC);
    let replaced =
        AlterConfigsRequest::default().with_resources(vec![replaced.with_resource_name(text("t"))]);
    let quota = quotas::EntityData::default().with_entity_type(text("user")).with_entity_name(None);
    let quota = quotas::EntryData::default()
        .with_entity(vec![quota])
        .with_ops(vec![quotas::OpData::default().with_key(text("producer_byte_rate")).with_value(1e6)]);
    let moved = dirs::AlterReplicaLogDirTopic::default().with_name(topic("gone")).with_partitions(vec![0]);
    let moved = dirs::AlterReplicaLogDir::default().with_path(text("/nowhere")).with_topics(vec![moved]);
    let in_dirs = DescribableLogDirTopic::default().with_topic(topic("t")).with_partitions(vec![0]);
    let elected = elect::TopicPartitions::default().with_topic(topic("t")).with_partitions(vec![0]);
    let elected = ElectLeadersRequest::default().with_topic_partitions(Some(vec![elected]));
    let cancelled = reassign::ReassignablePartition::default().with_replicas(None);
    let cancelled =
        reassign::ReassignableTopic::default().with_name(topic("t")).with_partitions(vec![cancelled]);
    let quorum = quorum::TopicData::default().with_topic_name(topic("__cluster_metadata"));
    let quorum = quorum.with_partitions(vec![quorum::PartitionData::default()]);
    let feature = FeatureUpdateKey::default().with_feature(text("no.such.feature")).with_max_version_level(1);
    let features = UpdateFeaturesRequest::default().with_timeout_ms(30_000);
    vec![
        row("DescribeConfigs of a topic", &[(DescribeConfigs, Topic("t"))], 4, {
            described(OF_TOPIC, "t", "retention.ms")
        }),
        row("DescribeConfigs of a broker", &[(DescribeConfigs, Cluster)], 4, {
            described(OF_BROKER, "1", "message.max.bytes")
        }),
        row("DescribeConfigs of a group", &[(DescribeConfigs, Group("g"))], 4, {
            described(OF_GROUP, "g", "no.such.config")
        }),
        row("AlterConfigs", &[(AlterConfigs, Topic("t"))], 2, replaced.with_validate_only(true)),
        row("IncrementalAlterConfigs of a topic", &[(AlterConfigs, Topic("t"))], 1, {
            set(OF_TOPIC, "t", ("retention.ms", "1000"))
        }),
        row("IncrementalAlterConfigs of a topic that is not there", &[(AlterConfigs, Topic("gone"))], 1, {
            set(OF_TOPIC, "gone", ("retention.ms", "1000"))
        }),
        row("IncrementalAlterConfigs of a broker", &[(AlterConfigs, Cluster)], 1, {
            set(OF_BROKER, "1", ("message.max.bytes", "2000000"))
        }),
        row(
            "DescribeConfigs of loggers",
            &[(DescribeConfigs, Cluster)],
            4,
            described(OF_LOGGERS, "1", "root"),
        ),
        row("IncrementalAlterConfigs of loggers", &[(AlterConfigs, Cluster)], 1, {
            set(OF_LOGGERS, "1", ("root", "WARN"))
        }),
        row("UnregisterBroker", &[ALTERS], 0, UnregisterBrokerRequest::default().with_broker_id(99.into())),
        row("ListConfigResources", &[(DescribeConfigs, Cluster)], 1, {
            ListConfigResourcesRequest::default().with_resource_types(vec![OF_BROKER])
        }),
        row("DescribeClientQuotas", &[(DescribeConfigs, Cluster)], 1, DescribeClientQuotasRequest::default()),
        row("AlterClientQuotas", &[(AlterConfigs, Cluster)], 1, {
            AlterClientQuotasRequest::default().with_entries(vec![quota]).with_validate_only(true)
        }),
        row(
            "AlterReplicaLogDirs",
            &[ALTERS],
            2,
            AlterReplicaLogDirsRequest::default().with_dirs(vec![moved]),
        ),
        row("DescribeLogDirs", &[DESCRIBES], 4, {
            DescribeLogDirsRequest::default().with_topics(Some(vec![in_dirs]))
        }),
        row("ElectLeaders", &[ALTERS], 2, elected.with_timeout_ms(30_000)),
        row("AlterPartitionReassignments", &[ALTERS], 0, {
            AlterPartitionReassignmentsRequest::default().with_topics(vec![cancelled]).with_timeout_ms(30_000)
        }),
        row("ListPartitionReassignments", &[DESCRIBES], 0, {
            ListPartitionReassignmentsRequest::default().with_topics(None).with_timeout_ms(30_000)
        }),
        row("DescribeQuorum", &[DESCRIBES], 2, DescribeQuorumRequest::default().with_topics(vec![quorum])),
        row(
            "UpdateFeatures",
            &[ALTERS],
            1,
            features.with_feature_updates(vec![feature.with_upgrade_type(1)]),
        ),
        row("DescribeCluster", &[DESCRIBES], 1, {
            DescribeClusterRequest::default().with_include_cluster_authorized_operations(true)
        }),
    ]
}

/// `token` is one of the user `admin`.
pub(crate) fn rows_of_security(token: &Bytes) -> Vec<Row> {
    // A rule for a topic that nobody asks about.
    let acl = AclCreation::default()
        .with_resource_type(OF_TOPIC)
        .with_resource_name(text("elsewhere"))
        .with_resource_pattern_type(3)
        .with_principal(text("User:nobody"))
        .with_host(text("*"))
        .with_operation(3)
        .with_permission_type(3);
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(OF_TOPIC)
        .with_resource_name_filter(Some(text("elsewhere")))
        .with_pattern_type_filter(3)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let wanted = DescribeAclsRequest::default()
        .with_resource_type_filter(OF_TOPIC)
        .with_resource_name_filter(Some(text("elsewhere")))
        .with_pattern_type_filter(3)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let unknown = scram::ScramCredentialDeletion::default().with_name(text("gone")).with_mechanism(1);
    let for_other = CreateDelegationTokenRequest::default()
        .with_owner_principal_type(Some(text("User")))
        .with_owner_principal_name(Some(text("owner")));
    let for_itself = CreateDelegationTokenRequest::default()
        .with_owner_principal_type(None)
        .with_owner_principal_name(None)
        .with_max_lifetime_ms(-1);
    let admins = DescribeDelegationTokenOwner::default().with_principal_type(text("User"));
    let admins = DescribeDelegationTokenRequest::default()
        .with_owners(Some(vec![admins.with_principal_name(text("admin"))]));
    vec![
        row("CreateAcls", &[ALTERS], 3, CreateAclsRequest::default().with_creations(vec![acl])),
        row("DescribeAcls", &[DESCRIBES], 3, wanted),
        row("DeleteAcls", &[ALTERS], 3, DeleteAclsRequest::default().with_filters(vec![filter])),
        row("DescribeUserScramCredentials", &[DESCRIBES], 0, {
            // All users. With a null list, Kafka never responds to an unauthorized client.
            DescribeUserScramCredentialsRequest::default().with_users(Some(Vec::new()))
        }),
        row("AlterUserScramCredentials", &[ALTERS], 0, {
            AlterUserScramCredentialsRequest::default().with_deletions(vec![unknown])
        }),
        row("CreateDelegationToken", &[], 3, for_itself),
        row("CreateDelegationToken for somebody else", &[(CreateTokens, User("User:owner"))], 3, {
            for_other.with_max_lifetime_ms(-1)
        }),
        row("DescribeDelegationToken", &[(DescribeTokens, User("User:admin"))], 3, admins),
        row("RenewDelegationToken of somebody else", &[], 2, {
            RenewDelegationTokenRequest::default().with_hmac(token.clone()).with_renew_period_ms(-1)
        }),
        row("ExpireDelegationToken of somebody else", &[], 2, {
            ExpireDelegationTokenRequest::default().with_hmac(token.clone()).with_expiry_time_period_ms(-1)
        }),
    ]
}
