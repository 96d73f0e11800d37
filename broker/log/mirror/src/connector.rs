use std::convert::Infallible;

use aquifer_peer::{Peers, Probe, StreamReceiver};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::{NodeId, SegmentId};
use aquifer_wal::{CopyOf, Member, Mirror, MirrorAcks};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::mpsc;

use crate::channels::{Copy, MirrorReply, OPEN_LIMIT, WAL_MIRROR};
use crate::stripes::StripedSender;

/// Connects the WAL to its mirrors.
#[derive(Clone, Debug)]
pub struct MirrorConnector {
    peers: Peers,
    tasks: TaskGroup,
}

/// The queue of frames for one mirror. The WAL's writer bounds it: it sends no more than the mirror granted.
#[derive(Debug)]
struct Connection {
    frames: mpsc::UnboundedSender<Bytes>,
}

impl Mirror for Connection {
    fn send(&mut self, frame: Bytes) {
        // A connection that has ended has reported the reason.
        let _ = self.frames.send(frame);
    }
}

impl MirrorConnector {
    /// Each connection runs as one of `tasks`, until it breaks or its segment ends.
    pub fn new(peers: Peers, tasks: TaskGroup) -> Self {
        Self { peers, tasks }
    }

    /// Begins to connect to `member`, for its copy of a segment that this node begins to write. Does not wait.
    pub fn connect(&self, segment: SegmentId, member: Member, acks: MirrorAcks) -> Box<dyn Mirror> {
        let (frames, queue) = mpsc::unbounded_channel();
        let of = CopyOf { segment: segment.get(), owner: self.peers.node().get(), disk: member.disk };
        let Self { peers, tasks } = self.clone();
        let sender = StripedSender { peers, tasks, mirror: NodeId(member.node), segment };
        let stopping = self.tasks.stopping().clone();
        self.tasks.spawn("wal-link", OnEnd::Continue, async move {
            let sending = run(&sender, of.into(), queue, &acks);
            tokio::select! {
                () = stopping.cancelled() => {}
                ended = sending => if let Err(reason) = ended {
                    acks.lost(reason);
                },
            }
            Ok::<_, Infallible>(())
        });
        Box::new(Connection { frames })
    }

    /// Whether the process of `member` responds to a new connection.
    pub fn responds(&self, member: Member) -> BoxFuture<'static, bool> {
        let (peers, node) = (self.peers.clone(), NodeId(member.node));
        Box::pin(async move {
            let Some(address) = peers.address(node) else { return false };
            matches!(peers.probe(node, &address, OPEN_LIMIT).await, Probe::Alive { .. })
        })
    }
}

/// Sends frames until the owner drops the connection.
async fn run(
    sender: &StripedSender,
    copy: Copy,
    queue: mpsc::UnboundedReceiver<Bytes>,
    acks: &MirrorAcks,
) -> Result<(), String> {
    let opened = WAL_MIRROR.open(&sender.peers, sender.mirror, &copy, OPEN_LIMIT).await;
    let (main, receiver) = opened.map_err(|error| format!("could not connect to the WAL mirror: {error}"))?;
    tokio::select! {
        sent = sender.send_all(main, queue) => sent.map_err(|error| error.to_string()),
        reason = receive_replies(receiver, acks) => Err(reason),
    }
}

/// Forwards the mirror's acknowledgements to the WAL. Returns the reason why they ended.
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
