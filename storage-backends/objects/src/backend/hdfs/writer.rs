//! Writes a staged file, and releases its pipeline if the upload is abandoned.

use std::future::ready;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_runtime::Backoff;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hdfs_native::file::FileWriter;
use hdfs_native::{Client, HdfsError, WriteOptions};
use tracing::warn;

use super::client::Connected;
use super::failure::failure;
use super::redundancy::Scheme;
use super::{Files, MIB, in_transfer};
use crate::error::ErrorKind;

/// The NameNode allocates a block only after the DataNodes have reported the block before the previous one. `hdfs-native` cannot
/// repeat a rejected allocation, so one of its writers gets at most this many blocks.
const BLOCKS_PER_WRITER: u64 = 2;
/// An abandoned upload still sends up to this many bytes.
const STEP_BYTES: u64 = 1 << 20;
/// While DataNodes are excluded, a file of up to this size gets a single block.
const LARGEST_SINGLE_BLOCK_BYTES: u64 = 4 << 30;
const APPEND_RETRIES: u32 = 8;
const FIRST_APPEND_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_APPEND_PAUSE: Duration = Duration::from_secs(2);

/// A call of the client's writer. It returns the writer if a pipeline may still be open.
type Step = BoxFuture<'static, (Option<FileWriter>, Result<(), HdfsError>)>;

/// An open file in the staging directory. It must be dropped after a call has failed or has been cancelled.
pub(super) struct StagedFile {
    pub(super) path: String,
    /// Whether too few DataNodes were left for a block. The NameNode adds the missing replicas later.
    pub(super) is_short: Arc<AtomicBool>,
    hdfs: Arc<Connected>,
    /// The client that has created the file.
    client: Client,
    /// The replication factor, if the first block is allocated without the failed DataNodes.
    excluding_factor: Option<u32>,
    /// A call outlives its caller, because the pipeline of a cancelled call could never be closed.
    step: Option<Step>,
    written: u64,
    /// The file is closed and opened again at each multiple of this size.
    writer_bytes: u64,
}

impl StagedFile {
    /// Creates a file for about `expected_bytes`, and returns its scheme unless it will stay empty.
    pub(super) async fn create(
        files: &Files,
        key: &str,
        replication: Option<u32>,
        block_bytes: u64,
        expected_bytes: u64,
    ) -> Result<(Self, Option<Scheme>), HdfsError> {
        let mut file = Self::create_empty(files, key, replication, block_bytes).await?;
        if expected_bytes == 0 {
            return Ok((file, None));
        }
        let mut scheme = file.hdfs.scheme(&file.path).await?;
        if let Scheme::ErasureCoded(policy) = &scheme
            && !policy.is_supported()
        {
            // A file keeps its layout when it is renamed, so the staging directory decides for the whole store.
            let directory = files.staging();
            file.hdfs.replicate(&directory).await?;
            warn!(directory, %policy, "the erasure coding policy is not supported; new files are replicated instead");
            file = Self::create_empty(files, key, replication, block_bytes).await?;
            scheme = file.hdfs.scheme(&file.path).await?;
        }
        match &scheme {
            // Only the first block of a file can be allocated in advance. An erasure-coded block tolerates a failed DataNode.
            Scheme::Replicated(factor) if !files.exclusions.is_empty() => {
                let needed = expected_bytes.min(LARGEST_SINGLE_BLOCK_BYTES).next_multiple_of(MIB);
                if needed > block_bytes {
                    file = Self::create_empty(files, key, replication, needed).await?;
                }
                file.writer_bytes = BLOCKS_PER_WRITER * needed.max(block_bytes);
                file.excluding_factor = Some(*factor);
            }
            _ if expected_bytes <= BLOCKS_PER_WRITER * block_bytes => {}
            Scheme::Replicated(_) => file.writer_bytes = BLOCKS_PER_WRITER * block_bytes,
            // Hadoop before 3.3 cannot append to an erasure-coded file, so the file gets larger blocks instead.
            Scheme::ErasureCoded(policy) => {
                let stripes = expected_bytes.div_ceil(BLOCKS_PER_WRITER * policy.stripe_bytes());
                let needed = stripes * policy.cell_bytes;
                if needed > block_bytes {
                    file = Self::create_empty(files, key, replication, needed).await?;
                }
            }
        }
        Ok((file, Some(scheme)))
    }

    pub(super) async fn create_empty(
        files: &Files,
        key: &str,
        replication: Option<u32>,
        block_bytes: u64,
    ) -> Result<Self, HdfsError> {
        let modes = files.clients.get().await.modes;
        // A directory that the NameNode creates implicitly would inherit the permissions of its parent.
        let options =
            WriteOptions::default().permission(modes.file).create_parent(false).block_size(block_bytes);
        let options = &WriteOptions { replication, ..options };
        let creating = files.clients.with_key(|client| {
            Box::pin(async move {
                let path = files.staged(key);
                let mut created = client.create(&path, options).await;
                if created.as_ref().is_err_and(|error| failure(error).kind == ErrorKind::NotFound) {
                    client.mkdirs(&files.staging(), modes.directory, true).await?;
                    created = client.create(&path, options).await;
                }
                Ok((path, created?, client))
            })
        });
        let ((path, writer, client), hdfs) = creating.await?;
        Ok(Self {
            path,
            is_short: Arc::default(),
            hdfs,
            client,
            excluding_factor: None,
            step: Some(idle(Some(writer))),
            written: 0,
            writer_bytes: u64::MAX,
        })
    }

    pub(super) async fn write(&mut self, files: &Files, pieces: &[Bytes]) -> Result<(), HdfsError> {
        for piece in pieces {
            let mut rest = piece.clone();
            while !rest.is_empty() {
                let position = self.written % self.writer_bytes;
                if position == 0 && self.written > 0 {
                    self.reopen(files).await?;
                }
                if self.written == 0 {
                    Box::pin(self.allocate(files)).await;
                }
                let length = STEP_BYTES.min(self.writer_bytes - position).min(rest.len() as u64);
                let bytes = rest.split_to(length as usize);
                self.run(files, |writer| Box::pin(write(writer, bytes))).await?;
                self.written += length;
            }
        }
        Ok(())
    }

    /// Waits until the DataNodes have reported the blocks.
    pub(super) async fn close(&mut self, files: &Files) -> Result<(), HdfsError> {
        self.run(files, |mut writer| Box::pin(async move { (None, Box::pin(writer.close()).await) })).await
    }

    async fn allocate(&mut self, files: &Files) {
        let Some(factor) = self.excluding_factor else { return };
        let replicas = files.exclusions.allocate(&self.hdfs, &self.client, &self.path).await;
        if replicas.is_some_and(|replicas| replicas < factor as usize) {
            self.is_short.store(true, Ordering::Relaxed);
        }
    }

    async fn reopen(&mut self, files: &Files) -> Result<(), HdfsError> {
        self.close(files).await?;
        // If the append fails, `drop` must delete the file.
        self.step = Some(idle(None));
        let (path, mut retries) = (self.path.as_str(), 0..APPEND_RETRIES);
        let mut backoff = Backoff::new(FIRST_APPEND_PAUSE, LONGEST_APPEND_PAUSE);
        let (writer, hdfs) = loop {
            match files.clients.with_key(|client| Box::pin(async move { client.append(path).await })).await {
                // With `dfs.namenode.file.close.num-committed-allowed`, a file closes before its last block is reported.
                Err(HdfsError::RPCError(class, _))
                    if class.ends_with("RetriableException") && retries.next().is_some() => {}
                appended => break appended?,
            }
            tokio::time::sleep(backoff.next_delay()).await;
        };
        (self.hdfs, self.step) = (hdfs, Some(idle(Some(writer))));
        Ok(())
    }

    async fn run(&mut self, files: &Files, call: impl FnOnce(FileWriter) -> Step) -> Result<(), HdfsError> {
        let (writer, _) = self.step.take().expect("the file is open").await;
        let hdfs = Arc::clone(&self.hdfs);
        let step = AssertUnwindSafe(call(writer.expect("the previous call succeeded"))).catch_unwind();
        let step = step.map(move |ended| ended.unwrap_or_else(|_| (None, Err(hdfs.after_panic()))));
        let (writer, result) = self.step.insert(Box::pin(step)).await;
        // After a failure, `drop` must delete the file even without a writer, because its blocks occupy space and quota.
        self.step = (writer.is_some() || result.is_err()).then(|| idle(writer));
        if result.as_ref().is_err_and(|error| in_transfer(error).in_transfer) {
            Box::pin(files.exclusions.investigate(&self.hdfs, &self.path)).await;
        }
        result
    }
}

fn idle(writer: Option<FileWriter>) -> Step {
    Box::pin(ready((writer, Ok(()))))
}

async fn write(mut writer: FileWriter, bytes: Bytes) -> (Option<FileWriter>, Result<(), HdfsError>) {
    let result = Box::pin(writer.write_bytes(bytes)).await.map(drop);
    // A failed transfer leaves the other pipelines of an erasure-coded block open. Other errors occur before a pipeline is open.
    let has_pipeline = matches!(result, Ok(()) | Err(HdfsError::DataTransferError(_)));
    (has_pipeline.then_some(writer), result)
}

impl Drop for StagedFile {
    /// A dropped `FileWriter` keeps sending heartbeats, so the DataNodes would never release its threads and its reserved space.
    fn drop(&mut self) {
        let Some(step) = self.step.take() else { return };
        let (client, path) = (self.hdfs.client().clone(), std::mem::take(&mut self.path));
        self.hdfs.clean_up(Box::pin(async move {
            // If the deletion fails, the sweep deletes the file.
            if let (Some(mut writer), _) = step.await {
                let _ = Box::pin(writer.close()).await;
            }
            let _ = client.delete(&path, false).await;
        }));
    }
}
