//! Queries and sets the erasure coding policy of a path, which `hdfs-native` does not expose.

use std::sync::Arc;

use futures::future::select_ok;
use hadoop_native::HadoopError;
use hadoop_native::config::Configuration;
use hadoop_native::rpc::{RpcCallError, RpcConnection, RpcConnectionSettings};
use hadoop_native::security::{ClientAuth, KerberosCredentials, KerberosServerPrincipal};
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::site::{self, Properties};
use crate::directory::ErasureCoding;
use crate::options::HdfsOptions;

/// The name and the codec of the policy that turns off an inherited erasure coding.
const REPLICATION: &str = "replication";

/// The layout of an erasure-coded file, or of the new files in a directory.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) policy: ErasureCoding,
    /// The inode and its modification time, which distinguish a file from earlier ones with the same path.
    pub(super) version: (u64, u64),
}

/// A connection to the active NameNode, which the first query opens.
#[derive(Debug)]
pub(super) struct LayoutClient {
    authority: String,
    namenodes: Vec<String>,
    config: Configuration,
    user: Option<String>,
    auth: Option<Arc<ClientAuth>>,
    threads: Handle,
    active: Mutex<Option<Arc<RpcConnection<()>>>>,
}

impl LayoutClient {
    pub(super) fn new(
        authority: &str,
        options: &HdfsOptions,
        config: Properties,
        threads: Handle,
    ) -> Result<Self, HadoopError> {
        let keytab = options.keytab.as_ref().map(|keytab| keytab.to_string_lossy().into_owned());
        let kerberos =
            KerberosCredentials::new(options.principal.clone(), keytab, options.ticket_cache.clone())?;
        Ok(Self {
            authority: authority.to_owned(),
            namenodes: site::namenodes(&config, authority),
            config: Configuration::new(
                Some(site::NO_DIRECTORY.to_owned()),
                Some(config.into_iter().collect()),
            )?,
            user: options.user.clone(),
            auth: kerberos.map(ClientAuth::new),
            threads,
            active: Mutex::default(),
        })
    }

    /// Returns `None` for a path with replication.
    pub(super) async fn query(&self, path: &str) -> Result<Option<Layout>, HadoopError> {
        let known = self.active.lock().await.clone();
        if let Some(connection) = &known
            && let Ok(layout) = request(connection, path).await
        {
            return Ok(layout);
        }
        let mut active = self.active.lock().await;
        let was_replaced = active.as_ref().map(Arc::as_ptr) != known.as_ref().map(Arc::as_ptr);
        if let Some(connection) = active.clone().filter(|_| was_replaced) {
            drop(active);
            return request(&connection, path).await;
        }
        // All NameNodes but the active one reject the request.
        let requests: Vec<_> =
            self.namenodes.iter().map(|address| Box::pin(self.connect(address, path))).collect();
        let ((connection, layout), _) = select_ok(requests).await?;
        *active = Some(Arc::new(connection));
        Ok(layout)
    }

    pub(super) async fn replicate(&self, directory: &str) -> Result<(), HadoopError> {
        self.query(directory).await?;
        let connection = self.active.lock().await.clone().expect("the query has connected");
        let request = SetPolicyRequest { path: directory.to_owned(), policy: REPLICATION.to_owned() };
        let request = request.encode_length_delimited_to_vec();
        connection.call("setErasureCodingPolicy", &request).await.map(drop).map_err(RpcCallError::into_error)
    }

    async fn connect(
        &self,
        address: &str,
        path: &str,
    ) -> Result<(RpcConnection<()>, Option<Layout>), HadoopError> {
        let pattern = self.config.get("dfs.namenode.kerberos.principal.pattern").unwrap_or("*");
        let settings = RpcConnectionSettings {
            protocol: "org.apache.hadoop.hdfs.protocol.ClientProtocol",
            token_kind: "HDFS_DELEGATION_TOKEN",
            token_service: address,
            token_service_aliases: &[format!("ha-hdfs:{}", self.authority)],
            token: None,
            effective_user: self.user.clone(),
            auth: self.auth.clone(),
            server_principal: Some(KerberosServerPrincipal::Pattern(pattern.to_owned())),
        };
        let connection = RpcConnection::connect(address, settings, None, &self.config, &self.threads).await?;
        let layout = request(&connection, path).await?;
        Ok((connection, layout))
    }
}

async fn request(connection: &RpcConnection<()>, path: &str) -> Result<Option<Layout>, HadoopError> {
    let request = FileInfoRequest { path: path.to_owned() }.encode_length_delimited_to_vec();
    let response = connection.call("getFileInfo", &request).await.map_err(RpcCallError::into_error)?;
    let Status { modified_ms, inode, policy } =
        FileInfoResponse::decode_length_delimited(response)?.status.unwrap_or_default();
    let policy =
        policy.filter(|policy| policy.schema.as_ref().is_none_or(|schema| schema.codec != REPLICATION));
    policy.map(|policy| Ok(Layout { policy: policy.resolve()?, version: (inode, modified_ms) })).transpose()
}

// The fields of Hadoop's `ClientNamenodeProtocol.proto`, `erasurecoding.proto` and `hdfs.proto` that these calls need.

#[derive(Message)]
struct SetPolicyRequest {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(string, tag = "2")]
    policy: String,
}

#[derive(Message)]
struct FileInfoRequest {
    #[prost(string, tag = "1")]
    path: String,
}

#[derive(Message)]
struct FileInfoResponse {
    #[prost(message, optional, tag = "1")]
    status: Option<Status>,
}

#[derive(Message)]
struct Status {
    #[prost(uint64, tag = "7")]
    modified_ms: u64,
    #[prost(uint64, tag = "13")]
    inode: u64,
    #[prost(message, optional, tag = "17")]
    policy: Option<Policy>,
}

#[derive(Message)]
struct Policy {
    #[prost(message, optional, tag = "2")]
    schema: Option<Schema>,
    #[prost(uint32, tag = "3")]
    cell_bytes: u32,
    #[prost(uint32, tag = "4")]
    id: u32,
}

#[derive(Message)]
struct Schema {
    #[prost(string, tag = "1")]
    codec: String,
    #[prost(uint32, tag = "2")]
    data_units: u32,
    #[prost(uint32, tag = "3")]
    parity_units: u32,
}

impl Policy {
    /// The NameNode sends only the id of a built-in policy.
    fn resolve(&self) -> Result<ErasureCoding, HadoopError> {
        const MIB: u32 = 1 << 20;
        let (codec, data_units, parity_units, cell_bytes) = match (&self.schema, self.id) {
            (Some(schema), _) if schema.data_units > 0 && self.cell_bytes > 0 => {
                (schema.codec.as_str(), schema.data_units, schema.parity_units, self.cell_bytes)
            }
            (None, 1) => ("rs", 6, 3, MIB),
            (None, 2) => ("rs", 3, 2, MIB),
            (None, 3) => ("rs-legacy", 6, 3, MIB),
            (None, 4) => ("xor", 2, 1, MIB),
            (None, 5) => ("rs", 10, 4, MIB),
            (_, id) => {
                return Err(HadoopError::OperationFailed(format!("unknown erasure coding policy {id}")));
            }
        };
        let [data_units, parity_units, cell_bytes] = [data_units, parity_units, cell_bytes].map(u64::from);
        Ok(ErasureCoding { codec: codec.to_uppercase(), data_units, parity_units, cell_bytes })
    }
}
