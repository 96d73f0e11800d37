//! The messages between a WAL segment's owner, its mirrors, and brokers that recover it.

use std::time::Duration;

use aquifer_peer::codec::{Json, Raw};
use aquifer_peer::{Rpc, channels};
use aquifer_types::{DiskId, NodeId, SegmentId};
use aquifer_wal::{Completeness, CopyOf, Lsn, Progress, SealedTail};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// A frame has at most 1 MiB. The mirror sends [`MirrorReply`] messages back.
pub(crate) const WAL_MIRROR: Rpc<Json<Copy>, Raw> = Rpc::on(&channels::WAL_MIRROR);
pub(crate) const WAL_SEAL: Rpc<Json<Seal>, Json<Sealed>> = Rpc::on(&channels::WAL_SEAL);
/// The response is the result of [`join_frames`].
pub(crate) const WAL_READ: Rpc<Json<Read>, Raw> = Rpc::on(&channels::WAL_READ);

/// The timeout for connecting to a mirror. The WAL replaces a slow mirror sooner if another broker is
/// available. If none is, a busy machine or a lost SYN (which TCP resends after 1 s and 3 s) must not cause
/// another segment roll.
pub(crate) const OPEN_LIMIT: Duration = Duration::from_secs(5);

/// Maximum size of the frames in an answer of [`WAL_READ`]. Only an empty answer marks the end of a copy.
pub(crate) const READ_BYTES: usize = 4 << 20;

/// [`CopyOf`] on the wire.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Copy {
    pub(crate) segment: SegmentId,
    pub(crate) owner: NodeId,
    pub(crate) disk: DiskId,
}

impl From<Copy> for CopyOf {
    fn from(copy: Copy) -> Self {
        Self { segment: copy.segment.get(), owner: copy.owner.get(), disk: copy.disk.get().as_u128() }
    }
}

impl From<CopyOf> for Copy {
    fn from(of: CopyOf) -> Self {
        let disk = DiskId(uuid_of(of.disk));
        Self { segment: SegmentId(of.segment), owner: NodeId(of.owner), disk }
    }
}

fn uuid_of(disk: u128) -> uuid::Uuid {
    uuid::Uuid::from_u128(disk)
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Seal {
    pub(crate) copy: Copy,
    pub(crate) epoch: u64,
    /// Another copy has shown that this one lacks records which it had synced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_short: bool,
}

/// An earlier release cannot decode `Damaged`, and therefore does not count that copy.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Sealed {
    Tail { end: u64, commit: u64, doubtful: bool },
    Damaged { end: u64, commit: u64 },
    Abstains(String),
}

impl From<SealedTail> for Sealed {
    fn from(SealedTail { end: Lsn(end), commit: Lsn(commit), completeness }: SealedTail) -> Self {
        match completeness {
            Completeness::Certain => Self::Tail { end, commit, doubtful: false },
            Completeness::Recovered => Self::Tail { end, commit, doubtful: true },
            Completeness::Damaged => Self::Damaged { end, commit },
        }
    }
}

impl Sealed {
    /// The tail, or why the copy abstains.
    pub(crate) fn into_tail(self) -> Result<SealedTail, String> {
        let (end, commit, completeness) = match self {
            Self::Tail { end, commit, doubtful: false } => (end, commit, Completeness::Certain),
            Self::Tail { end, commit, doubtful: true } => (end, commit, Completeness::Recovered),
            Self::Damaged { end, commit } => (end, commit, Completeness::Damaged),
            Self::Abstains(reason) => return Err(reason),
        };
        Ok(SealedTail { end: Lsn(end), commit: Lsn(commit), completeness })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Read {
    pub(crate) copy: Copy,
    pub(crate) from: usize,
}

/// A message from a mirror to the segment's owner.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MirrorReply {
    /// How much of the segment the mirror holds, and how much the owner may send.
    Progress(Progress),
    /// The mirror accepts no more frames of the segment, for this reason.
    Refused(String),
}

const PROGRESS: u8 = 0;
const REFUSED: u8 = 1;

impl MirrorReply {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        match self {
            Self::Progress(progress) => {
                bytes.put_u8(PROGRESS);
                bytes.put_u64_le(progress.frames);
                bytes.put_u64_le(progress.granted_bytes);
            }
            Self::Refused(reason) => {
                bytes.put_u8(REFUSED);
                bytes.put_slice(reason.as_bytes());
            }
        }
        bytes.freeze()
    }

    /// Decodes a message. Returns `None` if it is malformed.
    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        match bytes.try_get_u8().ok()? {
            PROGRESS if bytes.len() == 16 => {
                let (frames, granted_bytes) = (bytes.get_u64_le(), bytes.get_u64_le());
                Some(Self::Progress(Progress { frames, granted_bytes }))
            }
            REFUSED => Some(Self::Refused(String::from_utf8_lossy(&bytes).into_owned())),
            _ => None,
        }
    }
}

/// Concatenates frames, each prefixed with its length.
pub(crate) fn join_frames(frames: &[Bytes]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(frames.iter().map(|frame| 4 + frame.len()).sum());
    for frame in frames {
        bytes.put_u32_le(u32::try_from(frame.len()).expect("a frame has at most 1 MiB"));
        bytes.put_slice(frame);
    }
    bytes.freeze()
}

/// The inverse of [`join_frames`]. Returns `None` if the bytes are malformed.
pub(crate) fn split_frames(mut bytes: Bytes) -> Option<Vec<Bytes>> {
    let mut frames = Vec::new();
    while !bytes.is_empty() {
        let length = usize::try_from(bytes.try_get_u32_le().ok()?).ok()?;
        if length > bytes.len() {
            return None;
        }
        frames.push(bytes.split_to(length));
    }
    Some(frames)
}

#[cfg(test)]
mod tests {
    use aquifer_peer::codec::Codec as _;

    use super::*;

    #[test]
    fn replies_of_mirrors_are_read_as_they_were_sent() {
        let progress = Progress { frames: 7, granted_bytes: u64::MAX };
        for said in [MirrorReply::Progress(progress), MirrorReply::Refused("sealed".to_owned())] {
            assert_eq!(MirrorReply::decode(said.encode()), Some(said));
        }
        assert_eq!(MirrorReply::decode(Bytes::new()), None);
        assert_eq!(MirrorReply::decode(Bytes::from_static(&[PROGRESS, 1, 2])), None);
        assert_eq!(MirrorReply::decode(Bytes::from_static(&[9])), None);
    }

    #[test]
    fn joined_frames_are_split_into_the_same_frames() {
        let frames = [Bytes::from_static(b"one"), Bytes::new(), Bytes::from_static(b"three")];
        let joined = join_frames(&frames);
        assert_eq!(split_frames(joined.clone()), Some(frames.to_vec()));
        assert_eq!(split_frames(joined.slice(..joined.len() - 1)), None);
        assert_eq!(split_frames(Bytes::from_static(&[1, 0])), None);
    }

    #[test]
    fn a_copy_is_named_the_same_on_both_sides() {
        let of = CopyOf { segment: 1 << 60, owner: 3, disk: u128::MAX - 5 };
        let seal = Seal { copy: of.into(), epoch: 9, is_short: false };
        let arrived = Json::<Seal>::decode(WAL_SEAL.encode(&seal)).expect("as it was encoded");
        assert_eq!(CopyOf::from(arrived.copy), of);
    }
}
