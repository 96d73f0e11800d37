//! The feed for brokers that are no members.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, Rejection, Supported, encode_snapshot};
use aquifer_peer::{Caller, Declined, Listener};
use aquifer_types::{LogIndex, NodeId};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::network::upgrade;
use super::{FEED, decode, encode};
use crate::machine::FeedChunk;
use crate::quorum::{Quorum, WeakQuorum};
use crate::raft::Proposal;

/// How long a question waits here for something to happen.
pub(super) const HOLD: Duration = Duration::from_secs(5);
/// Encoded commands in one answer; one command may be larger.
const CHUNK_BYTES: usize = 4 << 20;

#[derive(Serialize, Deserialize)]
pub(super) struct FeedRequest {
    pub(super) after: LogIndex,
    /// What the reader's release supports.
    #[serde(default)]
    pub(super) supported: Supported,
}

#[derive(Serialize, Deserialize)]
pub(super) enum FeedReply {
    /// Nothing happened: ask again.
    Nothing,
    /// The encoded image behind this head covers everything up to `index`.
    Snapshot { index: LogIndex },
    /// The commands after the reader's position.
    Entries { entries: Vec<(LogIndex, Proposal)>, through: LogIndex },
    /// The reader's release could not follow the cluster.
    Refused(Rejection),
}

/// The latest image that was encoded for somebody. A broker that comes a little later gets the same one and the entries
/// after it, so that hundreds of them at once cost one encoding and its memory once.
type Encoded = Arc<Mutex<Option<(LogIndex, Bytes)>>>;

pub(super) fn serve(quorum: &Quorum, listener: &Listener) {
    let (quorum, encoded) = (quorum.downgrade(), Encoded::default());
    listener.serve(&FEED, move |caller: Caller, request: Bytes| {
        answer(quorum.clone(), encoded.clone(), caller.node, request)
    });
}

async fn answer(
    quorum: WeakQuorum,
    encoded: Encoded,
    reader: NodeId,
    request: Bytes,
) -> Result<Bytes, Declined> {
    let quorum = upgrade(&quorum)?;
    let (FeedRequest { after, supported }, _) = decode(request).map_err(Declined)?;
    quorum.inner().observers.asks(reader, after);
    let chunk = match tokio::time::timeout(HOLD, quorum.pull(after)).await {
        // Somebody else may know more.
        Err(_) if quorum.silence() >= HOLD => {
            return Err(Declined("this controller has no contact with a quorum leader".to_owned()));
        }
        // It hears of its leader and takes nothing from it.
        Err(_) if let Err(full) = quorum.check_space() => return Err(Declined(full.to_string())),
        Err(_) => return Ok(encode(&FeedReply::Nothing, &Bytes::new())),
        Ok(Err(ended)) => return Err(Declined(ended.to_string())),
        Ok(Ok(chunk)) => chunk,
    };
    // It would misread what it gets.
    if let Err(too_old) = quorum.image().check_release(reader, &supported) {
        if supported != Supported::default() {
            return Ok(encode(&FeedReply::Refused(too_old), &Bytes::new()));
        }
        // A release from before features knows no such answer: it logs why it was declined, and asks again at once.
        sleep(HOLD).await;
        return Err(Declined(too_old.to_string()));
    }
    match chunk {
        FeedChunk::Snapshot { index, image } => {
            let start = quorum.inner().machine.feed_start();
            let image = aquifer_runtime::blocking(move || snapshot(&encoded, start, index, &image));
            let (index, image) = image.await.map_err(|panic| Declined(panic.to_string()))?;
            Ok(encode(&FeedReply::Snapshot { index }, &image))
        }
        FeedChunk::Entries { entries, through } => {
            let (mut chosen, mut bytes) = (Vec::new(), 0);
            let count = entries.len();
            for (index, command) in entries {
                let proposal = Proposal::new(command);
                bytes += proposal.encoded().len();
                chosen.push((index, proposal));
                if bytes >= CHUNK_BYTES {
                    break;
                }
            }
            let through = match chosen.last() {
                Some((last, _)) if chosen.len() < count => *last,
                _ => through,
            };
            Ok(encode(&FeedReply::Entries { entries: chosen, through }, &Bytes::new()))
        }
    }
}

/// The image that was encoded last, if the feed still goes on from there; else this one. Blocks.
fn snapshot(encoded: &Encoded, feed_start: LogIndex, index: LogIndex, image: &Image) -> (LogIndex, Bytes) {
    // Held while encoding: who comes meanwhile waits for the same bytes instead of making them again.
    let mut encoded = encoded.lock();
    if let Some((known, bytes)) = encoded.as_ref().filter(|(known, _)| *known >= feed_start) {
        return (*known, bytes.clone());
    }
    let bytes = Bytes::from(encode_snapshot(image));
    *encoded = Some((index, bytes.clone()));
    (index, bytes)
}

#[cfg(test)]
mod tests {
    use aquifer_image::features::AQUIFER_VERSION;
    use aquifer_runtime::{Random, TaskGroup};

    use super::*;
    use crate::{Formation, MemoryStorage, QuorumConfig, Router, Storage};

    #[tokio::test(start_paused = true)]
    async fn a_reader_whose_release_could_not_follow_is_told_so() {
        let (node, random) = (NodeId(1), Random::seeded(1));
        let formation = Formation::Bootstrap([(node, String::new())].into());
        let config = QuorumConfig::new(node, Storage::Memory(MemoryStorage::new()), formation);
        let network = Router::new(random.clone()).endpoint(node);
        let quorum = Quorum::start(config, network, &random, &TaskGroup::new()).await.expect("starts");
        let ask = async |supported| {
            let request = encode(&FeedRequest { after: LogIndex(0), supported }, &Bytes::new());
            answer(quorum.downgrade(), Encoded::default(), NodeId(2), request).await
        };
        let reply = |answer: Result<Bytes, Declined>| decode(answer.expect("answered")).expect("decodes").0;

        assert!(matches!(reply(ask(Supported::here()).await), FeedReply::Entries { .. }));
        let FeedReply::Refused(reason) = reply(ask(Supported::from([(AQUIFER_VERSION, 1..=1)])).await) else {
            panic!("it is too old")
        };
        let expected = "its release supports aquifer.version 1 to 1";
        assert!(reason.to_string().contains(expected), "{reason}");
        // A release from before features reads the reason of what is declined.
        let declined = ask(Supported::default()).await.expect_err("it is too old");
        assert!(declined.0.contains(expected), "{declined:?}");
        quorum.shutdown().await;
    }
}
