//! A stream: frames both ways in order, on a connection of its own.

use std::fmt;
use std::io;

use aquifer_types::NodeId;
use bytes::Bytes;

use crate::channel::Channel;
use crate::connection::{Reader, Writer};
use crate::error::StreamError;
use crate::frame::{Frame, Header, Kind, Payload, invalid};
use crate::gone::{End, Report};

/// The sending half. TCP is its backpressure: when the other end does not read, [`StreamSender::send`] waits.
///
/// Dropping it without [`StreamSender::end`] breaks the stream for the other end as soon as the receiving half is
/// dropped too.
pub struct StreamSender {
    pub(crate) node: NodeId,
    pub(crate) channel: Channel,
    pub(crate) writer: Writer,
    /// A write was interrupted, so the peer would mistake the next frame for its remainder.
    pub(crate) torn: bool,
    /// The other end knows [`Kind::Checked`].
    pub(crate) checked: bool,
}

impl StreamSender {
    /// The node at the other end.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Sends one frame, whose `pieces` go out one after the other without being copied together.
    ///
    /// Returns when the socket has taken it, not when it has arrived. If this future is dropped in between, the
    /// stream is broken.
    ///
    /// # Errors
    /// [`StreamError::Broken`]. All later calls fail too.
    pub async fn send(&mut self, pieces: &[Bytes]) -> Result<(), StreamError> {
        self.send_as(Kind::Data, vec![Payload::Many(pieces.to_vec())]).await
    }

    /// Like [`StreamSender::send`], but sends each piece as a frame of its own. Each has its own checksum, which the receiver must
    /// verify.
    ///
    /// # Errors
    /// As [`StreamSender::send`].
    pub async fn send_checked(&mut self, pieces: impl IntoIterator<Item = Bytes>) -> Result<(), StreamError> {
        let kind = if self.checked { Kind::Checked } else { Kind::Data };
        self.send_as(kind, pieces.into_iter().map(Payload::One).collect()).await
    }

    async fn send_as(&mut self, kind: Kind, payloads: Vec<Payload>) -> Result<(), StreamError> {
        let Channel { id: channel, max_bytes: limit, name, .. } = self.channel;
        if let Some(bytes) = payloads.iter().map(Payload::len).find(|bytes| *bytes > limit) {
            return Err(StreamError::TooLarge { bytes, limit, channel: name });
        }
        self.write(payloads.into_iter().map(|payload| Frame { kind, channel, id: 0, payload }).collect())
            .await
    }

    /// Ends this direction of the stream: the peer's [`StreamReceiver::receive`] returns `None`.
    ///
    /// # Errors
    /// As [`StreamSender::send`].
    pub async fn end(mut self) -> Result<(), StreamError> {
        self.write(vec![Frame::bare(Kind::End)]).await?;
        self.writer.shutdown().await.map_err(|source| StreamError::Broken { node: self.node, source })
    }

    async fn write(&mut self, frames: Vec<Frame>) -> Result<(), StreamError> {
        let broken = |source| StreamError::Broken { node: self.node, source };
        if self.torn {
            return Err(broken(io::Error::other("an earlier frame was not sent completely")));
        }
        self.torn = true;
        self.writer.write(frames).await.map_err(broken)?;
        self.torn = false;
        Ok(())
    }
}

/// The receiving half.
pub struct StreamReceiver {
    pub(crate) node: NodeId,
    pub(crate) channel: Channel,
    pub(crate) reader: Reader,
    pub(crate) report: Report,
    pub(crate) ended: bool,
}

impl StreamReceiver {
    /// The node at the other end.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The next frame, a slice of what the socket was read into; `None` after the other end's
    /// [`StreamSender::end`]. Cancel-safe.
    ///
    /// # Errors
    /// [`StreamError::Broken`], after the frames that arrived earlier have been returned.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, StreamError> {
        if self.ended {
            return Ok(None);
        }
        let limit = |header: &Header| match header.kind {
            Kind::Data | Kind::Checked => self.channel.max_bytes,
            _ => 0,
        };
        let read = match self.reader.read(limit).await {
            Ok(Some((header, payload))) => match header.kind {
                Kind::Data | Kind::Checked => return Ok(Some(payload)),
                Kind::End => Ok(()),
                kind => Err(invalid(format!("unexpected frame of type {kind:?} in a stream"))),
            },
            Ok(None) => Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) => Err(error),
        };
        self.ended = true;
        match read {
            Ok(()) => Ok(None),
            Err(source) => {
                self.report.ended(End::of(&source));
                Err(StreamError::Broken { node: self.node, source })
            }
        }
    }
}

impl fmt::Debug for StreamSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamSender").field("node", &self.node).finish_non_exhaustive()
    }
}

impl fmt::Debug for StreamReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamReceiver").field("node", &self.node).finish_non_exhaustive()
    }
}
