mod addresses;
mod client;
mod corruption;
mod datanodes;
mod exclusion;
mod failure;
mod kms;
mod layout;
mod modes;
mod namenode;
mod reader;
mod recent_files;
mod redundancy;
mod rejection;
mod replication;
mod security;
mod session;
mod site;
mod ticket;
mod writer;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use aquifer_runtime::{Random, boxed};
use bytes::Bytes;
use hdfs_native::HdfsError;
use hdfs_native::client::FileStatus;
use tracing::warn;
use url::Url;

use super::{Backend, Body, Orphan, Page, Read, Session, UploadPlan};
use crate::directory::Directory;
use crate::error::{AttemptError, ErrorKind};
use crate::key::STAGING;
use crate::lookups::LookupAllowance;
use crate::metrics::Metrics;
use crate::options::StoreOptions;
use crate::store::{ObjectInfo, Priority};
use client::{Clients, Connected};
pub use corruption::forward_library_logs;
use exclusion::Exclusions;
use failure::{carry, failure};
use reader::{OpenFile, Readers};
use redundancy::{SAFE_REPLICAS, Scheme};
use replication::{REDUCED_FROM, ReducedReplication};
use session::HdfsSession;
use writer::StagedFile;

/// The NameNode's default lower limit of a block size, and the step in which we size blocks.
const MIB: u64 = 1 << 20;
/// Larger objects get several blocks. HDFS charges a whole block to the quota while the block is written, needs that much free space
/// on one volume of each DataNode, and repairs and balances whole blocks.
const MAX_BLOCK_BYTES: u64 = 256 * MIB;

/// A store in an HDFS directory. Each attempt writes and closes a new file in `.uploads/`, confirms its
/// redundancy, and renames it to its key, which fails if the key exists. Readers therefore never see an open file, a failed
/// pipeline leaves nothing under the key, and all leftovers are in one directory.
#[derive(Debug)]
pub(crate) struct HdfsBackend {
    files: Arc<Files>,
    readers: Readers,
    ticket_cache: Option<String>,
}

/// What the backend and its uploads share.
#[derive(Debug)]
struct Files {
    clients: Clients,
    exclusions: Exclusions,
    random: Random,
    /// The directory, without a slash at the end; empty for the root.
    root: String,
    replication: Option<u32>,
    least_replication: u32,
    block_size: Option<u64>,
    metrics: Arc<Metrics>,
    /// Streaming uploads that have failed since the last success with full replication. A stream cannot be
    /// retried, so the next stream reduces its replication as a retry would.
    failed_streams: AtomicU32,
}

/// What is needed to publish a staged file.
#[derive(Debug)]
struct Staged {
    path: String,
    /// `None` for an empty file, which has no blocks.
    scheme: Option<Scheme>,
    least_replicas: u32,
    reduced: Option<ReducedReplication>,
    /// See [`StagedFile::is_short`].
    is_short: Arc<AtomicBool>,
    hdfs: Arc<Connected>,
    /// The file is closed, and has not been renamed. Before that, its [`StagedFile`] deletes it.
    is_waiting: AtomicBool,
}

impl Drop for Staged {
    /// A broker abandons an upload that waits for replicas as soon as the object is spooled. If the file stayed, HDFS would report
    /// missing blocks after the loss of its DataNode.
    fn drop(&mut self) {
        if *self.is_waiting.get_mut() {
            let (client, path) = (self.hdfs.client().clone(), std::mem::take(&mut self.path));
            self.hdfs.clean_up(Box::pin(async move { drop(client.delete(&path, false).await) }));
        }
    }
}

impl HdfsBackend {
    /// Does not contact the cluster. An error names the option that is wrong.
    pub(crate) fn open(
        url: &Url,
        options: &StoreOptions,
        random: Random,
        metrics: Arc<Metrics>,
    ) -> Result<Self, (&'static str, String)> {
        let StoreOptions { hdfs: options, time_limit, resolver, .. } = options;
        let authority = url.authority().rsplit('@').next().unwrap_or_default();
        if options.key_provider.as_ref().is_some_and(|provider| !provider.starts_with("kms://")) {
            let reason = "specify kms://https@host:port/kms or kms://http@host:port/kms";
            return Err(("hdfs.key.provider", reason.to_owned()));
        }
        let mut options = options.clone();
        if let (None, Some(cache)) = (&options.principal, &options.ticket_cache) {
            options.principal =
                Some(ticket::principal(cache).map_err(|reason| ("hdfs.ticket.cache", reason))?);
        }
        forward_library_logs();
        let clients = Clients::new(authority, &options, *time_limit, resolver, &random);
        let clients = clients.map_err(|error| ("hdfs", failure(&error).detail))?;
        let files = Files {
            clients,
            exclusions: Exclusions::new(resolver.clone()),
            random,
            root: url.path().trim_end_matches('/').to_owned(),
            replication: options.replication,
            least_replication: options.least_replication.unwrap_or(SAFE_REPLICAS).max(1),
            block_size: options.block_size,
            metrics,
            failed_streams: AtomicU32::new(0),
        };
        Ok(Self { files: Arc::new(files), readers: Readers::new(), ticket_cache: options.ticket_cache })
    }
}

impl Files {
    fn staged(&self, key: &str) -> String {
        format!("{}/{}@{:016x}", self.staging(), key.replace('/', "@"), self.random.next_u64())
    }

    fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.root)
    }

    fn staging(&self) -> String {
        format!("{}/{STAGING}", self.root)
    }

    fn own(&self, path: &str) -> Option<String> {
        path.strip_prefix(&self.root)?.strip_prefix('/').map(str::to_owned)
    }

    /// Creates a staged file, with fewer replicas after this many failed transfers.
    async fn create(
        &self,
        key: &str,
        failed_transfers: u32,
        bytes: u64,
        priority: Priority,
    ) -> Result<(StagedFile, Staged), HdfsError> {
        if bytes > 0 {
            Box::pin(self.check_datanodes(key)).await?;
        }
        let least_replicas = match priority {
            Priority::Foreground => self.least_replication,
            Priority::Background => self.least_replication.max(SAFE_REPLICAS),
        };
        let reduced = match failed_transfers {
            ..REDUCED_FROM => None,
            _ => {
                let full = self.full_replication(key).await?;
                replication::reduce(failed_transfers, full, least_replicas)
            }
        };
        let block_size = self.block_size.unwrap_or_else(|| one_block(bytes));
        let replication = reduced.map(|reduced| reduced.written).or(self.replication);
        let (file, scheme) = StagedFile::create(self, key, replication, block_size, bytes).await?;
        let staged = Staged {
            path: file.path.clone(),
            scheme,
            least_replicas,
            reduced,
            is_short: Arc::clone(&file.is_short),
            hdfs: self.clients.get().await,
            is_waiting: AtomicBool::new(false),
        };
        Ok((file, staged))
    }

    /// Checks the protection of the DataNodes before they receive records. Only a block reveals a DataNode to an ordinary user.
    async fn check_datanodes(&self, key: &str) -> Result<(), HdfsError> {
        let hdfs = self.clients.get().await;
        let Some(datanodes) = hdfs.datanodes().await?.filter(|datanodes| !datanodes.are_trusted()) else {
            return Ok(());
        };
        let (mut sample, _) = StagedFile::create(self, key, Some(1), MIB, 1).await?;
        let written = sample.write(self, &[Bytes::from_static(&[0])]).await;
        let blocks = hdfs.blocks(&sample.path).await?;
        if blocks.is_empty() {
            written?;
        }
        datanodes.check_before_write(&blocks).await.map_err(carry)
    }

    /// Checks that the closed file is redundant enough, and that its DataNodes have the configured protection.
    async fn confirm(&self, staged: &Staged) -> Result<(), HdfsError> {
        let Some(scheme) = &staged.scheme else { return Ok(()) };
        let hdfs = self.clients.get().await;
        let blocks = redundancy::confirm(&hdfs, &staged.path, scheme, staged.least_replicas).await?;
        hdfs.prefetch_datanodes(&blocks);
        match hdfs.datanodes().await? {
            Some(datanodes) => datanodes.check(&blocks).await.map_err(carry),
            None => Ok(()),
        }
    }

    /// The configured replication factor, or else the cluster's default. The client does not expose that, so it is read from an empty
    /// file, which needs no DataNode.
    async fn full_replication(&self, key: &str) -> Result<u32, HdfsError> {
        if let Some(configured) = self.replication {
            return Ok(configured);
        }
        let (sample, hdfs) =
            (StagedFile::create_empty(self, key, None, MIB).await?, self.clients.get().await);
        let status = hdfs.answer(hdfs.client().get_file_info(&sample.path)).await?;
        Ok(status.replication.unwrap_or(1))
    }

    /// Writes a whole file.
    async fn put(
        &self,
        key: &str,
        parts: &[Bytes],
        attempt: u32,
        existing: Existing,
    ) -> Result<(), AttemptError> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        let created = Box::pin(self.create(key, attempt, bytes, Priority::Foreground)).await;
        let (mut file, staged) = created.map_err(|error| before_rename(&error))?;
        let write = async {
            file.write(self, parts).await.map_err(|error| in_transfer(&error))?;
            file.close(self).await.map_err(|error| in_transfer(&error))?;
            self.publish(&staged, key, existing).await
        };
        let written = write.await;
        if let Err(error) = &written
            && error.effect == crate::Effect::None
        {
            // Best-effort cleanup. A sweep removes the file otherwise.
            let _ = self.remove(&staged.path).await;
        }
        written
    }

    /// Gives the closed file its name, unless the file is unsafe or the name is taken and must be kept.
    async fn publish(&self, staged: &Staged, key: &str, existing: Existing) -> Result<(), AttemptError> {
        staged.is_waiting.store(true, Ordering::Relaxed);
        Box::pin(self.confirm(staged)).await.map_err(|error| before_rename(&error))?;
        let (hdfs, path) = (self.clients.get().await, self.path(key));
        let rename = || hdfs.answer(hdfs.client().rename(&staged.path, &path, existing == Existing::Replace));
        match rename().await {
            Ok(()) => {}
            // HDFS does not create the directories of a rename's target; we do when they turn out to be missing.
            Err(error) if failure(&error).kind == ErrorKind::NotFound => {
                let directory = path.rsplit_once('/').map_or("/", |(directory, _)| directory);
                let created = hdfs.answer(hdfs.client().mkdirs(directory, hdfs.modes.directory, true)).await;
                created.map_err(|error| failure(&error))?;
                rename().await.map_err(|error| failure(&error))?;
            }
            Err(error) => return Err(failure(&error)),
        }
        staged.is_waiting.store(false, Ordering::Relaxed);
        if let Some(reduced) = staged.reduced {
            self.restore_copies(&hdfs, &path, reduced).await;
        } else if staged.is_short.load(Ordering::Relaxed) {
            self.metrics.reduced_write();
        }
        Ok(())
    }

    /// Asks for the full number of copies again; the NameNode makes them when it has the DataNodes.
    async fn restore_copies(
        &self,
        hdfs: &Connected,
        path: &str,
        ReducedReplication { written, full }: ReducedReplication,
    ) {
        self.metrics.reduced_write();
        match hdfs.answer(hdfs.client().set_replication(path, full)).await {
            Ok(_) => warn!(
                path,
                written,
                full,
                "wrote a file with reduced replication after failed attempts; requested full replication"
            ),
            Err(error) => warn!(
                path,
                written,
                full,
                error = failure(&error).detail,
                "wrote a file with reduced replication after failed attempts and could not request full replication; run `hdfs dfs -setrep` on the file",
            ),
        }
    }

    async fn remove(&self, path: &str) -> Result<(), AttemptError> {
        let hdfs = self.clients.get().await;
        hdfs.recent_files.remove(path);
        match hdfs.answer(hdfs.client().delete(path, false)).await.map_err(|error| failure(&error)) {
            Err(failure) if failure.kind != ErrorKind::NotFound => Err(failure),
            _ => Ok(()),
        }
    }

    async fn files_below(&self, directory: &str) -> Result<Vec<FileStatus>, AttemptError> {
        let hdfs = self.clients.get().await;
        let (entries, mut files) = (hdfs.client().list_status_iter(directory, true), Vec::new());
        loop {
            match hdfs.answer(async { entries.next().await.transpose() }).await {
                Ok(Some(entry)) if entry.isdir => {}
                Ok(Some(file)) => files.push(file),
                Ok(None) => return Ok(files),
                // The directory is missing, or a subdirectory was removed meanwhile. Continue with the
                // remaining entries.
                Err(HdfsError::FileNotFound(_)) => {}
                Err(error) => return Err(failure(&error).of_read()),
            }
        }
    }
}

/// The smallest block size that holds `bytes`, which needs one allocation from the NameNode and the least
/// quota.
fn one_block(bytes: u64) -> u64 {
    bytes.clamp(MIB, MAX_BLOCK_BYTES).next_multiple_of(MIB)
}

/// Whether a directory has snapshots that this user can list.
async fn has_snapshots(hdfs: &Connected, directory: &str) -> bool {
    let snapshots = format!("{directory}/.snapshot");
    // The NameNode would log an exception for the listing of a directory that allows no snapshots.
    hdfs.answer(hdfs.client().get_file_info(&snapshots)).await.is_ok()
        && hdfs.answer(hdfs.client().list_status(&snapshots, false)).await.is_ok_and(|all| !all.is_empty())
}

fn info(key: String, status: &FileStatus) -> ObjectInfo {
    ObjectInfo {
        key,
        size: status.length as u64,
        modified_ms: i64::try_from(status.modification_time).unwrap_or(i64::MAX),
    }
}

/// What a write does with a file that already has its name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Keep,
    Replace,
}

/// Nothing is visible under the key before the rename, so whatever failed earlier had no effect.
fn before_rename(error: &HdfsError) -> AttemptError {
    let mut failure = failure(error).of_read();
    if failure.kind == ErrorKind::NotFound || failure.kind == ErrorKind::AlreadyExists {
        // The error concerns the staged file, not the key: a sweep removed the file, or the lease was lost.
        failure.kind = ErrorKind::Unavailable;
    }
    failure
}

/// The same for the transfer of a file's data. The NameNode takes part in it, and its rejections say nothing about DataNodes.
fn in_transfer(error: &HdfsError) -> AttemptError {
    let in_transfer =
        !matches!(error, HdfsError::RPCError(..) | HdfsError::FatalRPCError(..) | HdfsError::FileNotFound(_));
    AttemptError { in_transfer, ..before_rename(error) }
}

#[boxed]
impl Backend for HdfsBackend {
    async fn put_new(&self, key: &str, parts: &[Bytes], attempt: u32) -> Result<(), AttemptError> {
        let files = &self.files;
        let hdfs = files.clients.get().await;
        // Detect an existing key before the data is sent.
        match hdfs.answer(hdfs.client().get_file_info(&files.path(key))).await {
            Ok(_) => return Err(AttemptError::none(ErrorKind::AlreadyExists, "")),
            Err(HdfsError::FileNotFound(_)) => {}
            Err(error) => return Err(before_rename(&error)),
        }
        Box::pin(files.put(key, parts, attempt, Existing::Keep)).await
    }

    async fn replace(&self, key: &str, content: Bytes) -> Result<(), AttemptError> {
        Box::pin(self.files.put(key, &[content], 0, Existing::Replace)).await
    }

    async fn begin(&self, key: &str, plan: UploadPlan) -> Result<Arc<dyn Session>, AttemptError> {
        let files = Arc::clone(&self.files);
        let UploadPlan { expected_bytes, failed_transfers, priority } = plan;
        let attempt = match priority {
            Priority::Foreground => failed_transfers.max(files.failed_streams.load(Ordering::Relaxed)),
            // Background work replaces objects that are fully replicated, and can wait until the DataNodes have recovered.
            Priority::Background => 0,
        };
        // A little more than expected still has one block.
        let created =
            Box::pin(files.create(key, attempt, expected_bytes.saturating_add(MIB), priority)).await;
        let (writer, staged) = created.map_err(|error| before_rename(&error))?;
        Ok(Arc::new(HdfsSession::new(files, key, priority, writer, staged)))
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Read, AttemptError> {
        self.readers.read(&self.files, self.files.path(key), range).await
    }

    async fn download(&self, key: &str, range: Range<u64>) -> Result<Body, AttemptError> {
        let file = OpenFile::open(&self.files, self.files.path(key)).await?;
        Ok(self.readers.download(file, range).await)
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, AttemptError> {
        let hdfs = self.files.clients.get().await;
        match hdfs.answer(hdfs.client().get_file_info(&self.files.path(key))).await {
            Ok(status) if status.isdir => {
                Err(AttemptError::none(ErrorKind::NotFound, "the path is a directory"))
            }
            Ok(status) => Ok(info(key.to_owned(), &status)),
            Err(error) => Err(failure(&error).of_read()),
        }
    }

    async fn delete(&self, key: &str) -> Result<(), AttemptError> {
        self.files.remove(&self.files.path(key)).await
    }

    async fn list(&self, prefix: &str, _after: Option<&str>) -> Result<Page, AttemptError> {
        let directory = if prefix.is_empty() { self.files.root.clone() } else { self.files.path(prefix) };
        let directory = if directory.is_empty() { "/" } else { &directory };
        let statuses = self.files.files_below(directory).await?;
        let keys = statuses.iter().filter_map(|status| Some((self.files.own(&status.path)?, status)));
        let objects = keys
            .filter(|(key, _)| crate::key::check(key).is_ok())
            .map(|(key, status)| info(key, status))
            .collect();
        Ok(Page { objects, more: false })
    }

    async fn orphans(&self, key: Option<&str>, before_ms: i64) -> Result<Vec<Orphan>, AttemptError> {
        let statuses = self.files.files_below(&self.files.staging()).await?;
        let old = statuses.into_iter().filter(|status| info(String::new(), status).modified_ms < before_ms);
        Ok(old
            .filter_map(|status| {
                let name = status.path.rsplit_once('/')?.1;
                let staged_for = name.rsplit_once('@')?.0.replace('@', "/");
                Some(Orphan { key: staged_for, handle: status.path })
            })
            .filter(|orphan| key.is_none_or(|key| orphan.key == key))
            .collect())
    }

    async fn remove_orphan(&self, orphan: &Orphan) -> Result<(), AttemptError> {
        self.files.remove(&orphan.handle).await
    }

    async fn remove_empty_folder(&self, folder: &str) -> Result<(), AttemptError> {
        let hdfs = self.files.clients.get().await;
        match hdfs.answer(hdfs.client().delete(&self.files.path(folder), false)).await {
            Ok(_) | Err(HdfsError::FileNotFound(_)) => Ok(()),
            Err(HdfsError::RPCError(class, _)) if class.ends_with("PathIsNotEmptyDirectoryException") => {
                Ok(())
            }
            Err(error) => Err(failure(&error)),
        }
    }

    async fn directory(&self) -> Result<Option<Directory>, AttemptError> {
        let (hdfs, root) = (&self.files.clients.get().await, self.files.path(""));
        let status = |length: usize| {
            let path = &root[..length.max(1)];
            async move { hdfs.answer(hdfs.client().get_file_info(path)).await.map_err(|error| failure(&error)) }
        };
        let (mut is_public, mut snapshotted) = (true, None);
        for (length, _) in root.match_indices('/') {
            is_public = is_public && status(length).await?.permission & 0o001 != 0;
            if has_snapshots(hdfs, &root[..length]).await {
                snapshotted = Some(root[..length.max(1)].to_owned());
            }
        }
        let (provided, ineffective_settings) = hdfs.protection().await.map_err(|error| failure(&error))?;
        let FileStatus { path, permission, owner, group, .. } = status(self.files.root.len()).await?;
        // A file keeps the policy of the directory in which it was created.
        let layout = hdfs.layout(&self.files.staging()).await.map_err(|error| failure(&error).detail);
        let erasure_coding = layout.map(|layout| layout.map(|layout| layout.policy));
        let inherited = hdfs.layout(&path).await.ok().flatten().map(|layout| layout.policy);
        Ok(Some(Directory {
            unsupported_policy: inherited.filter(|policy| !policy.is_supported()),
            path,
            mode: permission,
            owner: format!("{owner}:{group}"),
            is_public,
            erasure_coding,
            snapshotted,
            uses_kerberos: provided.is_authenticated,
            packet_bytes: provided.packet_bytes,
            ineffective_settings,
        }))
    }

    fn lookup_allowance(&self) -> LookupAllowance {
        self.files.clients.lookup_allowance()
    }

    fn credentials_end_ms(&self) -> Option<i64> {
        ticket::end_ms(self.ticket_cache.as_deref()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_gets_one_block() {
        assert_eq!(one_block(0), MIB);
        assert_eq!(one_block(MIB), MIB);
        assert_eq!(one_block(MIB + 1), 2 * MIB);
        assert_eq!(one_block(u64::MAX), MAX_BLOCK_BYTES);
    }
}
