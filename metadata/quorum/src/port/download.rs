//! A broker's side of the feed: it reassembles a snapshot, decodes it, and applies the entries that follow it.

use aquifer_image::{Image, Rejection, decode_snapshot};
use aquifer_peer::codec::decode_framed;
use aquifer_runtime::in_place;
use aquifer_types::LogIndex;
use bytes::Bytes;

use super::SMALL_BYTES;
use super::feed::FeedReply;
use crate::feed::FeedChunk;
use crate::history::Checksums;
use crate::transfer::{Assembly, SnapshotPart};

/// The result of one answer of the feed.
pub(super) enum Step {
    /// The next request is needed.
    Continue,
    Done(FeedChunk),
    /// This release cannot follow the cluster.
    Refused(Rejection),
}

/// The state between the requests that produce one [`FeedChunk`].
#[derive(Default)]
pub(super) struct Download {
    parts: Assembly,
    /// An image that is still behind the controller's image.
    loaded: Option<Box<Image>>,
    /// The checksums of the last entries received.
    pub(super) checksums: Option<Checksums>,
}

impl Download {
    /// The last entry of the image that has been loaded.
    pub(super) fn position(&self) -> Option<LogIndex> {
        self.loaded.as_ref().map(|image| image.applied())
    }

    pub(super) fn next_part(&self) -> Option<SnapshotPart> {
        self.parts.next()
    }

    /// Processes an answer. An error means that the controller's answer is unusable.
    pub(super) async fn accept(&mut self, answer: Bytes) -> Result<Step, String> {
        let (reply, body): (FeedReply, _) = if answer.len() > SMALL_BYTES {
            in_place(|| decode_framed(answer))
        } else {
            decode_framed(answer)
        }?;
        let applied = match reply {
            FeedReply::Refused(reason) => return Ok(Step::Refused(reason)),
            FeedReply::Nothing => None,
            FeedReply::Entries { entries, through, applied, checksums } => {
                self.checksums = checksums;
                let entries =
                    entries.into_iter().map(|(index, proposal)| (index, proposal.command().clone()));
                let Some(image) = &mut self.loaded else {
                    return Ok(Step::Done(FeedChunk::Entries { entries: entries.collect(), through }));
                };
                // The verdicts went to the proposers.
                in_place(|| entries.for_each(|(index, command)| drop(image.apply(index, &command))));
                advance(image, through);
                applied
            }
            FeedReply::Snapshot { index } => {
                *self = Self::default();
                self.load(index, body).await?;
                None
            }
            FeedReply::SnapshotPart { part, applied } => {
                self.loaded = None;
                if part.offset == 0 && (body.len() as u64) < part.bytes {
                    tracing::info!(bytes = part.bytes, index = %part.index, "downloading the metadata snapshot");
                }
                if let Some(image) = self.parts.add(part, &body)? {
                    self.load(part.index, image).await?;
                }
                Some(applied)
            }
        };
        Ok(match self.loaded.take_if(|image| Some(image.applied()) >= applied) {
            Some(image) => Step::Done(FeedChunk::Snapshot { index: image.applied(), image }),
            None => Step::Continue,
        })
    }

    async fn load(&mut self, index: LogIndex, encoded: Bytes) -> Result<(), String> {
        let decoded = aquifer_runtime::blocking(move || decode_snapshot(&encoded).map(Box::new)).await;
        let image = decoded.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())?;
        advance(self.loaded.insert(image), index);
        Ok(())
    }
}

/// Moves the image's position over Raft's own entries, which carry no command.
fn advance(image: &mut Image, index: LogIndex) {
    if index > image.applied() {
        image.advance(index);
    }
}
