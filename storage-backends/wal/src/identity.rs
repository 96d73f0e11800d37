//! The file that says which node a WAL directory belongs to.

use std::path::Path;
use std::sync::Arc;

use aquifer_disk::{BLOCK, BadBlocks, BlockFile, Disk, DiskError};

use crate::frame::VERSION;
use crate::{Identity, OpenError};

/// The file's name.
pub(crate) const FILE: &str = "identity";
/// This file exists while a directory that has an identity still counts as blank.
const BLANK: &str = "blank";

/// The difference of a file that this node wrote in an earlier directory.
pub(crate) const OTHER_DISK: &str = "the disk with the uuid";

const MAGIC: [u8; 8] = *b"AquiferW";
const LENGTH: usize = 8 + 2 + 8 + 16 + 4 + 4;
/// Number of copies of the identity, as one damaged block must not make the whole log unreadable.
const COPIES: usize = 2;

/// Checks that the directory belongs to this node. Returns whether it is blank.
///
/// `logs` says whether there are log files. These are created only after the identity is durable.
pub(crate) async fn check(
    disk: &Arc<dyn Disk>,
    ours: &Identity,
    logs: bool,
    bad: &BadBlocks,
) -> Result<bool, OpenError> {
    let path = disk.path().join(FILE);
    let damaged = || OpenError::IdentityDamaged { path: path.clone() };
    let file = match disk.open(FILE).await {
        Ok(file) if file.length() == (COPIES * BLOCK) as u64 => file,
        Err(DiskError::NotFound { .. }) if !logs => return Ok(true),
        // The process ended between creating the file and setting its length.
        Ok(file) if !logs && file.length() == 0 => return Ok(true),
        Ok(_) | Err(DiskError::NotFound { .. }) => return Err(damaged()),
        Err(error) => return Err(error.into()),
    };
    let content = bad.mask(file).read(0, COPIES * BLOCK).await?;
    let Some((version, found)) = content.chunks(BLOCK).find_map(decode) else {
        // A crash right after the file was created leaves zeros, and no log files.
        return if logs { Err(damaged()) } else { Ok(true) };
    };
    if version != VERSION {
        return Err(OpenError::Version { path, found: version, supported: VERSION });
    }
    compare(&path, &found, ours)?;
    match disk.open(BLANK).await {
        Ok(_) => Ok(true),
        Err(DiskError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Writes the identity into a blank directory, which counts as blank until that is [confirmed](confirm).
pub(crate) async fn write(disk: &Arc<dyn Disk>, ours: &Identity) -> Result<(), OpenError> {
    match disk.create(BLANK, BLOCK as u64).await {
        Ok(_) | Err(DiskError::AlreadyExists { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    rewrite(disk, ours).await
}

/// Writes the identity, and replaces a damaged one.
pub(crate) async fn rewrite(disk: &Arc<dyn Disk>, ours: &Identity) -> Result<(), OpenError> {
    let file = open_or_create(disk, FILE, COPIES * BLOCK).await?;
    let mut content = disk.pool().zeros(COPIES * BLOCK);
    for copy in content.chunks_mut(BLOCK) {
        copy[..LENGTH].copy_from_slice(&encode(ours));
    }
    Ok(file.write(0, Arc::new(content)).await?)
}

/// Opens a file of this length. One of another length is replaced.
pub(crate) async fn open_or_create(
    disk: &Arc<dyn Disk>,
    name: &str,
    length: usize,
) -> Result<Arc<dyn BlockFile>, DiskError> {
    match disk.open(name).await {
        Ok(file) if file.length() == length as u64 => return Ok(file),
        Ok(_) => disk.remove(name).await?,
        Err(DiskError::NotFound { .. }) => {}
        Err(error) => return Err(error),
    }
    disk.create(name, length as u64).await
}

/// The uuid of the disk for which the log in a real directory was created, if its identity is readable.
pub fn recorded_disk(directory: &Path) -> Option<u128> {
    recorded(directory).map(|identity| identity.disk)
}

/// The identity of the log in a real directory, if it is readable and the directory no longer counts as blank.
pub fn confirmed_identity(directory: &Path) -> Option<Identity> {
    let is_blank = directory.join(BLANK).exists();
    if is_blank { None } else { recorded(directory) }
}

fn recorded(directory: &Path) -> Option<Identity> {
    let content = std::fs::read(directory.join(FILE)).ok()?;
    content.chunks(BLOCK).find_map(decode).map(|(_, identity)| identity)
}

/// Whether a log creates files with this name.
pub fn belongs_to_log(name: &str) -> bool {
    crate::is_log_file(name) || [FILE, BLANK, crate::witness::FILE].contains(&name)
}

/// Ends the time in which the directory counts as blank.
pub(crate) async fn confirm(disk: &Arc<dyn Disk>) -> Result<(), OpenError> {
    Ok(disk.remove(BLANK).await?)
}

/// Compares two identities. The error says which part differs, and what to do.
pub(crate) fn compare(path: &Path, found: &Identity, ours: &Identity) -> Result<(), OpenError> {
    let foreign = |what, found, expected, remedy| {
        Err(OpenError::Foreign { path: path.to_owned(), what, found, expected, remedy })
    };
    if found.cluster != ours.cluster {
        return foreign(
            "the cluster with the id hash",
            format!("{:016x}", found.cluster),
            format!("{:016x}", ours.cluster),
            "set wal.dir to this cluster's directory, or restore the metadata.dir that belongs to this \
             WAL; if the other cluster no longer exists, move this directory elsewhere",
        );
    }
    if found.owner != ours.owner {
        return foreign(
            "node",
            found.owner.to_string(),
            ours.owner.to_string(),
            "set node.id back to the id that wrote this WAL, or set wal.dir to this node's own directory",
        );
    }
    if found.disk != ours.disk {
        return foreign(
            OTHER_DISK,
            format!("{:032x}", found.disk),
            format!("{:032x}", ours.disk),
            "this is a different copy of the node's WAL: mount the disk that the node used last, or move \
             this directory elsewhere to accept the loss of its records",
        );
    }
    Ok(())
}

fn encode(identity: &Identity) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
    bytes[10..18].copy_from_slice(&identity.cluster.to_le_bytes());
    bytes[18..34].copy_from_slice(&identity.disk.to_le_bytes());
    bytes[34..38].copy_from_slice(&identity.owner.to_le_bytes());
    let checksum = aquifer_checksum::crc32c(&bytes[..38]);
    bytes[38..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

fn decode(block: &[u8]) -> Option<(u16, Identity)> {
    let bytes = block.get(..LENGTH)?;
    if bytes[..8] != MAGIC || bytes[38..] != aquifer_checksum::crc32c(&bytes[..38]).to_le_bytes() {
        return None;
    }
    let version = u16::from_le_bytes(bytes[8..10].try_into().ok()?);
    let identity = Identity {
        cluster: u64::from_le_bytes(bytes[10..18].try_into().ok()?),
        disk: u128::from_le_bytes(bytes[18..34].try_into().ok()?),
        owner: u32::from_le_bytes(bytes[34..38].try_into().ok()?),
    };
    Some((version, identity))
}
