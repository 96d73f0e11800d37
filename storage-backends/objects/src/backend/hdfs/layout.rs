//! Queries the layout and the blocks of a file, and sets the erasure coding policy of a directory. `hdfs-native` exposes none of these.

use std::collections::BTreeSet;

use hadoop_native::proto::common::TokenProto;
use hdfs_native::HdfsError;
use prost::Message;

use super::namenode::{NameNode, PathRequest};
use super::redundancy::Scheme;
use crate::directory::ErasureCoding;

/// The name and the codec of the policy that turns off an inherited erasure coding.
const REPLICATION: &str = "replication";

/// The layout of an erasure-coded file, or of the new files in a directory.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) policy: ErasureCoding,
    /// The inode and its modification time, which distinguish a file from earlier ones with the same path.
    pub(super) version: (u64, u64),
}

impl NameNode {
    /// Returns `None` for a path with replication, or one that does not exist.
    pub(super) async fn layout(&self, path: &str) -> Result<Option<Layout>, HdfsError> {
        let Some(status) = self.status(path).await? else { return Ok(None) };
        Ok(status
            .erasure_coding()?
            .map(|policy| Layout { policy, version: (status.inode, status.modified_ms) }))
    }

    /// The scheme of a file that `hdfs-native` has just created. Its existence shows that both clients use the same NameNode.
    pub(super) async fn scheme(&self, path: &str) -> Result<Scheme, HdfsError> {
        let Some(status) = self.status(path).await? else {
            self.disconnect();
            return Err(HdfsError::FileNotFound(format!(
                "the verified NameNode does not have the new file {path}"
            )));
        };
        Ok(status.erasure_coding()?.map_or(Scheme::Replicated(status.replication), Scheme::ErasureCoded))
    }

    /// All blocks of a file. For an unfinished block, the NameNode lists the DataNodes that it has chosen.
    pub(super) async fn blocks(&self, path: &str) -> Result<Vec<Block>, HdfsError> {
        let response: BlocksResponse = self.call("getBlockLocations", &BlocksRequest::all(path)).await?;
        let Blocks { mut blocks, last } =
            response.blocks.ok_or_else(|| HdfsError::FileNotFound(path.to_owned()))?;
        blocks.extend(last);
        Ok(blocks)
    }

    pub(super) async fn space(&self) -> Result<Space, HdfsError> {
        self.call("getFsStats", &()).await
    }

    pub(super) async fn replicate(&self, directory: &str) -> Result<(), HdfsError> {
        let request = SetPolicyRequest { path: directory.to_owned(), policy: REPLICATION.to_owned() };
        self.call("setErasureCodingPolicy", &request).await
    }

    async fn status(&self, path: &str) -> Result<Option<Status>, HdfsError> {
        let response: FileInfoResponse =
            self.call("getFileInfo", &PathRequest { path: path.to_owned() }).await?;
        Ok(response.status)
    }
}

impl Status {
    fn erasure_coding(&self) -> Result<Option<ErasureCoding>, HdfsError> {
        let is_coded =
            |policy: &&Policy| policy.schema.as_ref().is_none_or(|schema| schema.codec != REPLICATION);
        self.policy.as_ref().filter(is_coded).map(Policy::resolve).transpose()
    }
}

impl Block {
    pub(super) fn bytes(&self) -> u64 {
        self.extent.as_ref().map_or(0, |extent| extent.bytes)
    }

    pub(super) fn datanodes(&self) -> impl Iterator<Item = &DataNode> {
        self.locations.iter().filter_map(|location| location.datanode.as_ref())
    }

    /// The capacity of the DataNodes that have this block.
    pub(super) fn capacity_bytes(&self) -> u64 {
        self.locations.iter().map(|location| location.capacity_bytes).sum()
    }

    /// The NameNode lists corrupt replicas only if all are corrupt.
    pub(super) fn replicas(&self) -> u64 {
        if self.is_corrupt { 0 } else { self.locations.len() as u64 }
    }

    /// The number of different data and parity blocks of an erasure-coded group.
    pub(super) fn internal_blocks(&self) -> u64 {
        self.replicas().min(self.indices.iter().collect::<BTreeSet<_>>().len() as u64)
    }

    /// A block with one location for each index.
    #[cfg(test)]
    pub(super) fn example(bytes: u64, indices: &[u8]) -> Self {
        let locations = indices.iter().map(|_| Location::default()).collect();
        Self { extent: Some(Extent { bytes }), locations, indices: indices.to_vec(), ..Self::default() }
    }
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
pub(super) struct BlocksRequest {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(uint64, required, tag = "2")]
    offset: u64,
    #[prost(uint64, tag = "3")]
    length: u64,
}

impl BlocksRequest {
    pub(super) fn all(path: &str) -> Self {
        Self { path: path.to_owned(), offset: 0, length: i64::MAX.unsigned_abs() }
    }
}

#[derive(Message)]
struct BlocksResponse {
    #[prost(message, optional, tag = "1")]
    blocks: Option<Blocks>,
}

#[derive(Message)]
struct Blocks {
    #[prost(message, repeated, tag = "2")]
    blocks: Vec<Block>,
    /// `blocks` includes it unless it is still empty.
    #[prost(message, optional, tag = "4")]
    last: Option<Block>,
}

/// A replicated block, or an erasure-coded block group.
#[derive(Message)]
pub(super) struct Block {
    #[prost(message, optional, tag = "1")]
    extent: Option<Extent>,
    #[prost(message, repeated, tag = "3")]
    locations: Vec<Location>,
    #[prost(bool, tag = "4")]
    is_corrupt: bool,
    #[prost(message, optional, tag = "5")]
    pub(super) token: Option<TokenProto>,
    /// For each location of a group, the position of its block in the stripes.
    #[prost(bytes = "vec", tag = "9")]
    indices: Vec<u8>,
}

#[derive(Message)]
struct Extent {
    #[prost(uint64, tag = "4")]
    bytes: u64,
}

#[derive(Message)]
pub(super) struct Location {
    #[prost(message, optional, tag = "1")]
    pub(super) datanode: Option<DataNode>,
    #[prost(uint64, tag = "2")]
    capacity_bytes: u64,
}

/// The space of all live DataNodes.
#[derive(Message)]
pub(super) struct Space {
    #[prost(uint64, tag = "1")]
    pub(super) capacity_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub(super) free_bytes: u64,
}

#[derive(Message)]
pub(super) struct DataNode {
    #[prost(string, tag = "1")]
    pub(super) ip: String,
    #[prost(string, tag = "2")]
    pub(super) host: String,
    #[prost(uint32, tag = "4")]
    pub(super) port: u32,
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
    #[prost(uint32, tag = "10")]
    replication: u32,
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
    fn resolve(&self) -> Result<ErasureCoding, HdfsError> {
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
                return Err(HdfsError::OperationFailed(format!("unknown erasure coding policy {id}")));
            }
        };
        let [data_units, parity_units, cell_bytes] = [data_units, parity_units, cell_bytes].map(u64::from);
        Ok(ErasureCoding { codec: codec.to_uppercase(), data_units, parity_units, cell_bytes })
    }
}
