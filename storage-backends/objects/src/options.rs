use std::path::PathBuf;
use std::time::Duration;

use aquifer_disk::Drives;
use aquifer_options::{FromValue, Kind, MILLIS, Secret, Value, options, ours};
use aquifer_runtime::Resolver;

const MIB: i64 = 1 << 20;

options! {
    /// How a store is reached and used. What the URL already says is not repeated here.
    #[derive(Clone, Debug)]
    pub struct StoreOptions {
        /// The timeout of one request to the object store. Requests that transfer data get additional time in proportion to their
        /// size.
        pub time_limit: Duration = ours("store.time.limit.ms", MILLIS).default("15000"),
        /// The maximum total size of concurrent uploads. Further uploads wait.
        pub upload_bytes_in_flight: usize =
            ours("store.upload.bytes.in.flight", Kind::Bytes { min: MIB, max: 1 << 40 }).default("128MiB"),
        /// The maximum total size of the parts that background work, such as merging, uploads concurrently. This budget is separate
        /// from `store.upload.bytes.in.flight`. Background uploads to S3 reach at most this size per round trip of a part.
        /// A merge may use one thread for each 128 MiB.
        pub background_upload_bytes_in_flight: usize =
            ours("store.background.bytes.in.flight", Kind::Bytes { min: MIB, max: 1 << 40 }).default("128MiB"),
        /// The maximum total size of concurrent reads from the object store. Further reads wait.
        pub download_bytes_in_flight: usize =
            ours("store.download.bytes.in.flight", Kind::Bytes { min: MIB, max: 1 << 40 }).default("128MiB"),
    } and {
        /// A transfer slower than this is given up: an attempt that carries `n` bytes has `time_limit` plus
        /// `n` divided by this.
        pub slowest_bytes_per_second: u64 = 4 << 20,
        /// When to stop trying again.
        pub retry: RetryLimits = RetryLimits::default(),
        /// Size of one part of a streaming upload. S3 demands at least 5 MiB and at most 10 000 parts.
        pub part_bytes: usize = 8 << 20,
        /// For `file://`: the gates of this process, which keep the store from delaying a WAL on the same drive.
        pub drives: Drives = Drives::default(),
        /// Resolves the names of the store's servers.
        pub resolver: Resolver = Resolver::system(),
        /// For `s3://`.
        pub s3: S3Options = S3Options::default(),
        /// For `hdfs://`.
        pub hdfs: HdfsOptions = HdfsOptions::default(),
    }
}

/// Limits for retries after transient failures.
#[derive(Clone, Copy, Debug)]
pub struct RetryLimits {
    /// Attempts in all, the first one included.
    pub attempts: u32,
    /// No new attempt starts later than this after the first one started.
    pub within: Duration,
    /// The wait before the second attempt; it doubles from there, and each wait is a random part of it.
    pub first_wait: Duration,
    /// The longest wait.
    pub longest_wait: Duration,
}

impl Default for RetryLimits {
    fn default() -> Self {
        Self {
            // While one of three DataNodes is dead but not yet detected, one to two thirds of new files fail.
            // Ten attempts reduce the chance of failure to below 2 %.
            attempts: 10,
            within: Duration::from_secs(90),
            first_wait: Duration::from_millis(100),
            longest_wait: Duration::from_secs(5),
        }
    }
}

options! {
    /// An S3 service: MinIO, or whatever speaks S3.
    #[derive(Clone, Debug)]
    pub struct S3Options {
        /// The URL of the S3 service: `http://host:port` or `https://host:port`. Without a load balancer, list the URLs of the store's
        /// servers, separated by commas, or use one name that has all their addresses. The broker spreads its requests over the
        /// servers, and avoids those that fail. Default: the environment variable `AWS_ENDPOINT_URL_S3` or `AWS_ENDPOINT_URL`,
        /// otherwise the Amazon S3 endpoint of the region.
        pub endpoint: Option<String> = ours("store.s3.endpoint", Kind::Text),
        /// The S3 region. Most self-hosted stores ignore it. Default: the environment variable `AWS_REGION` or
        /// `AWS_DEFAULT_REGION`, otherwise `us-east-1`.
        pub region: Option<String> = ours("store.s3.region", Kind::Text),
        /// The S3 access key. Default: the environment variable `AWS_ACCESS_KEY_ID`. If no key is set, the broker obtains
        /// temporary credentials through `AWS_WEB_IDENTITY_TOKEN_FILE` with `AWS_ROLE_ARN`, or through
        /// `AWS_CONTAINER_CREDENTIALS_FULL_URI` with `AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE`.
        pub access_key: Option<String> = ours("store.s3.access.key", Kind::Text),
        /// The S3 secret key. Default: the environment variable `AWS_SECRET_ACCESS_KEY`, together with `AWS_SESSION_TOKEN` if
        /// that is set.
        pub secret_key: Option<Secret> = ours("store.s3.secret.key", Kind::Secret),
        /// Whether requests use path-style URLs (`endpoint/bucket/key`), as self-hosted stores usually require, instead of
        /// virtual-hosted-style URLs (`bucket.endpoint/key`).
        pub path_style: bool = ours("store.s3.path.style", Kind::Bool).default("true"),
        /// A PEM file with the private CA that signed the endpoint's certificate, or with that certificate itself. It is trusted in
        /// addition to the system's CAs. Default: the environment variable `AWS_CA_BUNDLE`.
        pub ca_file: Option<PathBuf> = ours("store.s3.ca.file", Kind::Text),
        /// Whether request signatures omit the SHA-256 hash of the payload, which accounts for most of an upload's CPU time. By
        /// default, they omit it if the store confirms a CRC of each upload instead. With `true`, the store verifies nothing,
        /// so use it only with an `https` endpoint. With `false`, every upload has the hash.
        pub unsigned_payload: Option<bool> = ours("store.s3.unsigned.payload", Kind::Bool),
        /// The server-side encryption that every upload requests. With `sse-s3` the store manages the key, and with `sse-kms` the
        /// store uses a key in its key management service (KMS). With `none`, the bucket's default applies. Existing objects are
        /// not encrypted again.
        pub encryption: S3Encryption =
            ours("store.s3.encryption", Kind::Choice(&["none", "sse-s3", "sse-kms"])).default("none"),
        /// The name, id or ARN of the KMS key for `sse-kms`. Default: the store's default KMS key.
        pub kms_key_id: Option<String> = ours("store.s3.encryption.kms.key.id", Kind::Text),
        /// Whether uploads with `sse-kms` request an S3 Bucket Key, which reduces the number of requests from Amazon S3 to the KMS.
        /// If this is false, the bucket's setting applies.
        pub kms_bucket_key: bool = ours("store.s3.encryption.kms.bucket.key", Kind::Bool).default("false"),
    }
}

/// The server-side encryption of an S3 object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum S3Encryption {
    /// No encryption is requested, or none is reported.
    None,
    /// The store manages the key.
    SseS3,
    /// The key is in the store's key management service.
    SseKms,
}

impl FromValue for S3Encryption {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        match String::from_value(value)?.as_str() {
            "none" => Ok(Self::None),
            "sse-s3" => Ok(Self::SseS3),
            "sse-kms" => Ok(Self::SseKms),
            _ => Err("one of none, sse-s3, sse-kms".to_owned()),
        }
    }
}

options! {
    /// An HDFS cluster.
    #[derive(Clone, Debug)]
    pub struct HdfsOptions {
        /// The directory that contains `core-site.xml` and `hdfs-site.xml`. Default: the environment variable `HADOOP_CONF_DIR`,
        /// otherwise `etc/hadoop` under `HADOOP_HOME`.
        pub config_dir: Option<PathBuf> = ours("store.hdfs.config.dir", Kind::Text),
        /// The `host:port` of each NameNode, for an HA name service that is not defined in a Hadoop configuration file.
        pub namenodes: Vec<String> = ours("store.hdfs.namenodes", Kind::List),
        /// The HDFS replication factor of new files. Set it to 1 if HDFS has a single DataNode. Default: the HDFS cluster's setting.
        pub replication: Option<u32> = ours("store.hdfs.replication", Kind::Int { min: 1, max: 512 }),
        /// The HDFS block size of new files. Default: the size of the object, up to 256 MiB, so that most objects need only one
        /// block allocation from the NameNode.
        pub block_size: Option<u64> =
            ours("store.hdfs.block.size", Kind::Bytes { min: MIB, max: 1 << 40 }),
        /// The HDFS user name when Kerberos is not used. Default: the environment variable `HADOOP_USER_NAME`, otherwise the user
        /// that runs the process. With Kerberos, the principal impersonates this user, which the NameNode must allow.
        pub user: Option<String> = ours("store.hdfs.user", Kind::Text),
        /// The Kerberos principal for HDFS. With a principal, the NameNode must use Kerberos. Default: the principal of the ticket cache, if that cache is a file.
        pub principal: Option<String> = ours("store.hdfs.principal", Kind::Text),
        /// The Kerberos keytab for HDFS. Prefer a keytab to a ticket cache, because the broker can then log in again
        /// automatically.
        pub keytab: Option<PathBuf> = ours("store.hdfs.keytab", Kind::Text),
        /// The Kerberos ticket cache for HDFS. All requests fail once its ticket has expired. The systemd unit cannot read
        /// a cache in `/tmp`.
        pub ticket_cache: Option<String> = ours("store.hdfs.ticket.cache", Kind::Text),
        /// The Hadoop KMS for a store in an encryption zone, such as `kms://https@kms1;kms2:9600/kms`. Default:
        /// `hadoop.security.key.provider.path` in the Hadoop configuration files.
        pub key_provider: Option<String> = ours("store.hdfs.key.provider", Kind::Text),
    } and {
        /// Hadoop client settings that win over the files, such as `dfs.client.use.datanode.hostname`.
        pub settings: Vec<(String, String)> = Vec::new(),
        /// The fewest replicas with which a foreground upload counts while DataNodes fail, unless the replication factor is lower.
        /// `None` means two. A broker without a spool sets one.
        pub least_replication: Option<u32> = None,
    }
}
