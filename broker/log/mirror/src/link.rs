use std::convert::Infallible;
use std::time::Duration;

use aquifer_peer::{Peers, StreamReceiver, StreamSender};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::{NodeId, SegmentId};
use aquifer_wal::{CopyOf, Member, Mirror, MirrorAcks};
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::channels::{Copy, MirrorReply, WAL_MIRROR, encode};

/// How long it may take to connect to a mirror. The WAL replaces a slow mirror sooner if another one is free. If none is, a lost packet
/// (TCP sends the first one again after 1 s and after 3 s) or a busy machine must not cost another segment roll.
const OPEN_LIMIT: Duration = Duration::from_secs(5);

/// Connects the WAL to its mirrors.
#[derive(Clone, Debug)]
pub struct Links {
    peers: Peers,
    tasks: TaskGroup,
}

/// The queue of frames for one mirror. The WAL's writer bounds it: it sends no more than the mirror granted.
#[derive(Debug)]
struct Link {
    frames: mpsc::UnboundedSender<Bytes>,
}

impl Mirror for Link {
    fn send(&mut self, frame: Bytes) {
        // A link that has ended has reported the reason.
        let _ = self.frames.send(frame);
    }
}

impl Links {
    /// Each link is one of `tasks`, and ends with its segment or its connection.
    pub fn new(peers: Peers, tasks: TaskGroup) -> Self {
        Self { peers, tasks }
    }

    /// Begins to connect to `member`, for its copy of a segment that this node begins to write. Does not wait.
    pub fn connect(&self, segment: SegmentId, member: Member, acks: MirrorAcks) -> Box<dyn Mirror> {
        let (frames, queue) = mpsc::unbounded_channel();
        let peers = self.peers.clone();
        let of = CopyOf { segment: segment.get(), owner: peers.node().get(), disk: member.disk };
        let stopping = self.tasks.stopping().clone();
        self.tasks.spawn("wal-link", OnEnd::Continue, async move {
            let linked = run(&peers, NodeId(member.node), of.into(), queue, &acks);
            tokio::select! {
                () = stopping.cancelled() => {}
                ended = linked => if let Err(reason) = ended {
                    acks.lost(reason);
                },
            }
            Ok::<_, Infallible>(())
        });
        Box::new(Link { frames })
    }
}

/// Sends frames until the owner drops the link.
async fn run(
    peers: &Peers,
    node: NodeId,
    copy: Copy,
    queue: mpsc::UnboundedReceiver<Bytes>,
    acks: &MirrorAcks,
) -> Result<(), String> {
    let opened = peers.open(node, &WAL_MIRROR, encode(&copy), OPEN_LIMIT).await;
    let (sender, receiver) =
        opened.map_err(|error| format!("could not connect to the WAL mirror: {error}"))?;
    tokio::select! {
        sent = send(sender, queue) => sent,
        reason = receive_replies(receiver, acks) => Err(reason),
    }
}

async fn send(mut sender: StreamSender, mut queue: mpsc::UnboundedReceiver<Bytes>) -> Result<(), String> {
    while let Some(frame) = queue.recv().await {
        sender.send_checked(frame).await.map_err(|error| error.to_string())?;
    }
    // The segment has ended. The mirror need not hear of it.
    let _ = sender.end().await;
    Ok(())
}

/// Passes the mirror's acknowledgements on. Gives the reason why no more will come.
async fn receive_replies(mut receiver: StreamReceiver, acks: &MirrorAcks) -> String {
    loop {
        let reply = match receiver.receive().await {
            Ok(Some(reply)) => MirrorReply::decode(reply),
            Ok(None) => return "the WAL mirror closed the connection".to_owned(),
            Err(error) => return error.to_string(),
        };
        match reply {
            Some(MirrorReply::Progress(progress)) => {
                acks.granted(progress.granted_bytes);
                acks.durable(progress.frames);
            }
            Some(MirrorReply::Refused(reason)) => return reason,
            None => return "the WAL mirror sent a message of an unknown type".to_owned(),
        }
    }
}
