//! Sends a data file to the warehouse while it is being written, so that only one row group is in memory.

use aquifer_iceberg::{DataFileWriter, ManifestEntry};
use aquifer_objects::{Store, Upload};

use crate::error::Result;
use crate::turn::Draft;

/// A data file ends with the row group that takes it beyond this size.
pub(crate) const FILE_BYTES: u64 = 128 << 20;

pub(crate) struct DataFile {
    pub(crate) writer: DataFileWriter,
    store: Store,
    key: String,
    /// A file with one row group needs none, because it is written in one request.
    upload: Option<Upload>,
}

impl DataFile {
    pub(crate) fn new(draft: &Draft<'_>, writer: DataFileWriter, schema: i32) -> Self {
        let key = draft.turn.folder.data_key(draft.number, draft.turn.broker.parts.random.uuid(), schema);
        Self { writer, store: draft.turn.folder.store.clone(), key, upload: None }
    }

    /// Sends the row groups so far.
    pub(crate) async fn send(&mut self) -> Result<()> {
        let mut upload = match self.upload.take() {
            Some(upload) => upload,
            None => self.store.background_upload(&self.key, FILE_BYTES).await?,
        };
        // Parts make no progress while the owner converts the next rows.
        let sent = async {
            upload.write(self.writer.take_bytes()).await?;
            upload.drain().await
        };
        if let Err(error) = sent.await {
            // If this fails too, a sweep removes the parts.
            _ = upload.abort().await;
            return Err(error.into());
        }
        self.upload = Some(upload);
        Ok(())
    }

    /// Completes the file, and counts it as added by the draft.
    pub(crate) async fn finish(self, draft: &mut Draft<'_>) -> Result<ManifestEntry> {
        let (rest, metrics) = self.writer.finish()?;
        match self.upload {
            None => self.store.put_new(&self.key, vec![rest]).await?,
            Some(mut upload) => {
                upload.write(rest).await?;
                upload.finish().await?;
            }
        }
        Ok(draft.change.add_file(draft.turn.folder.url(&self.key), metrics))
    }
}
