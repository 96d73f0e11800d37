//! Limits of a single command. They bound the duration of `apply` and the size of a metadata log entry.

/// Bytes of an encoded command.
pub const MAX_COMMAND_BYTES: usize = 4 << 20;
/// Partitions of all topics, from [`Level::SCALE`](crate::Level::SCALE) on. Internal topics can be created beyond this limit.
pub const MAX_PARTITIONS_PER_CLUSTER: usize = 1_000_000;
/// Groups and brokers that have dynamic configs, from [`Level::SCALE`](crate::Level::SCALE) on. Only groups are refused.
pub const MAX_CONFIG_RESOURCES: usize = 100_000;
/// Partitions of one topic.
pub const MAX_PARTITIONS_PER_TOPIC: usize = 100_000;
/// Ranges in one object: enough for the data and meta streams of 50 000 partitions.
pub const MAX_RANGES_PER_OBJECT: usize = 100_000;
/// Ranges in one manifest. A reader fetches a manifest with one request.
pub const MAX_RANGES_PER_MANIFEST: usize = 8_192;

/// Ranges that one command unseals.
pub const MAX_UNSEALED_RANGES: usize = 2 * MAX_RANGES_PER_MANIFEST;

/// Streams in one trim.
pub const MAX_TRIMS_PER_COMMAND: usize = 100_000;
/// Object ids handed out or removed by one command.
pub const MAX_OBJECTS_PER_COMMAND: usize = 10_000;
/// Producer ids handed out at once (Kafka's blocks have 1 000).
pub const MAX_PRODUCER_IDS_PER_BLOCK: u32 = 1_000_000;
/// Bytes of one object: none of our stores takes more.
pub const MAX_OBJECT_BYTES: u64 = 5 << 40;
/// Bytes of a config value (Kafka's limit).
pub const MAX_CONFIG_VALUE_BYTES: usize = 32_767;
/// Bytes of a config name.
pub const MAX_CONFIG_NAME_BYTES: usize = 255;
/// Dynamic configs of one resource.
pub const MAX_CONFIGS_PER_RESOURCE: usize = 1_000;
/// Listeners of one broker.
pub const MAX_ENDPOINTS: usize = 64;
/// Mirrors of one WAL segment.
pub const MAX_SEGMENT_MEMBERS: usize = 8;
/// Replicas that a user assigns to one partition.
pub const MAX_REPLICAS: usize = 1_000;
/// Partitions that one command moves or hands over.
pub const MAX_MOVES_PER_COMMAND: usize = 10_000;
/// Largest offset: what Kafka's signed 64-bit field can carry.
pub const MAX_OFFSET: u64 = i64::MAX as u64;
/// Features whose levels one command changes.
pub const MAX_FEATURES: usize = 100;
/// ACLs in the cluster.
pub const MAX_ACLS: usize = 100_000;
/// SCRAM credentials: one for each user and mechanism.
pub const MAX_SCRAM_CREDENTIALS: usize = 100_000;
/// Users, client ids, addresses and pairs of them that have quotas.
pub const MAX_QUOTAS: usize = 100_000;
/// Delegation tokens. A lookup of a client's token scans all of them.
pub const MAX_DELEGATION_TOKENS: usize = 10_000;
/// Users who may renew one delegation token.
pub const MAX_TOKEN_RENEWERS: usize = 100;
/// ACLs, credentials, quotas or tokens that one command changes.
pub const MAX_SECURITY_CHANGES: usize = 10_000;
/// Comparisons of ACLs with filters that name no single resource, in one command.
pub const MAX_ACL_COMPARISONS: usize = 10_000_000;
/// Links of a cluster.
pub const MAX_LINKS: usize = 100;
/// Groups that one link records as moved.
pub const MAX_MOVED_GROUPS: usize = 100_000;
