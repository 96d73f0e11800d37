//! Uploads an object from the disk cache, which is never synced. Every byte is verified before it is sent.

use std::ops::Range;
use std::time::Duration;

use aquifer_format::{FOOTER_BYTES, ObjectIndex};
use aquifer_objects::{StoreError, Upload};
use aquifer_runtime::boxed;
use aquifer_spool::DiskCache;
use aquifer_tier::{StoreAccess, checksums, fence, object_key};
use aquifer_types::ObjectId;
use bytes::Bytes;

/// The blocks that begin within the same multiple of this size are read together.
const READ_BYTES: u64 = 4 << 20;
const PARTS_IN_FLIGHT: usize = 2;
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// Why an object was not uploaded.
#[derive(Debug)]
pub(super) enum UploadError {
    /// The cached file has wrong bytes, or cannot be read. The store has not been changed.
    DamagedCopy(String),
    /// The store has failed.
    Retry(String),
}

impl From<StoreError> for UploadError {
    fn from(error: StoreError) -> Self {
        Self::Retry(error.to_string())
    }
}

/// Uploads the cached copy of an object. If it `replaces` a damaged object, that object is deleted only after the whole copy has been
/// verified, because most of its records are still readable.
#[boxed]
pub(super) async fn from_cache(
    access: &StoreAccess,
    cache: &DiskCache,
    object: ObjectId,
    size: u64,
    replaces: bool,
) -> Result<(), UploadError> {
    let (store, key, metadata) = (access.store(), object_key(object), &access.context.metadata);
    let mut upload = store.background_upload(&key, size).await?;
    let prepared = async {
        CachedCopy { access, cache, object, size }.send(&mut upload).await?;
        if replaces {
            // In the store of a restored cluster, the key may name another object.
            fence::check(access).await.map_err(|error| UploadError::Retry(error.to_string()))?;
            // An object that is unreadable only for a while must not be deleted from a store that would reject its replacement.
            if let Some(refusal) = store.refusal() {
                return Err(refusal.into());
            }
            store.delete(&key).await?;
        }
        Ok(())
    };
    if let Err(error) = prepared.await {
        // The sweeper removes any parts that remain.
        let _ = upload.abort().await;
        return Err(error);
    }
    upload.finish_again().await?;

    // The object may have been released and deleted during the upload. An erasure cannot wait for the search for orphaned objects.
    let _ = metadata.catch_up(CATCH_UP_LIMIT).await;
    let is_needed = {
        let image = metadata.image();
        image.is_stored(object) || image.is_protected(object)
    };
    if !is_needed && fence::check(access).await.is_ok() {
        store.delete(&key).await?;
    }
    Ok(())
}

struct CachedCopy<'a> {
    access: &'a StoreAccess,
    cache: &'a DiskCache,
    object: ObjectId,
    size: u64,
}

impl CachedCopy<'_> {
    async fn send(&self, upload: &mut Upload) -> Result<(), UploadError> {
        let Self { access, object, size, .. } = *self;
        let footer_position = size.saturating_sub(FOOTER_BYTES as u64);
        let footer_bytes = self.read(footer_position..size).await?;
        let footer = checksums::decode_footer(&footer_bytes, access.context.cluster, object, size)
            .map_err(UploadError::DamagedCopy)?;
        let index_bytes = self.read(footer.index_position..footer_position).await?;
        let index = ObjectIndex::decode(&index_bytes, &footer)
            .map_err(|damage| UploadError::DamagedCopy(damage.to_string()))?;

        let blocks: Vec<_> = index.all_blocks().collect();
        let runs: Vec<_> = blocks
            .chunk_by(|before, next| before.position / READ_BYTES == next.position / READ_BYTES)
            .collect();
        for run in runs {
            let (start, length) = (run[0].position, run.iter().map(|entry| entry.size).sum::<u64>());
            assert_eq!(upload.size(), start, "the blocks of a verified index are adjacent");
            let bytes = self.read(start..start + length).await?;
            let mut rest = bytes.clone();
            for entry in run {
                checksums::check_block(&rest.split_to(entry.size as usize), entry)
                    .map_err(UploadError::DamagedCopy)?;
            }
            upload.write(bytes).await?;
            upload.settle(PARTS_IN_FLIGHT).await?;
        }
        upload.write(index_bytes).await?;
        upload.write(footer_bytes).await?;
        assert_eq!(upload.size(), size, "an object consists of its blocks, its index and its footer");
        Ok(upload.drain().await?)
    }

    async fn read(&self, range: Range<u64>) -> Result<Bytes, UploadError> {
        let bytes = self.cache.read(&self.access.context.metadata.image(), self.object, range).await;
        bytes.ok_or_else(|| UploadError::DamagedCopy("it is truncated or unreadable".to_owned()))
    }
}
