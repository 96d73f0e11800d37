//! The connections of a busy broker to the controllers.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Command, Level, Outcome, Supported};
use aquifer_peer::channels::{ALL, METADATA_FEED};
use aquifer_peer::codec::{decode_framed, encode_framed};
use aquifer_peer::{Peers, Security, TcpTransport};
use aquifer_quorum::{Proposal, RemoteQuorum};
use aquifer_runtime::TaskGroup;
use aquifer_types::{LogIndex, NodeId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Traffic;
use super::model::Log;
use crate::BenchError;
use crate::scale::failed;

const REQUEST_LIMIT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Serialize)]
struct FeedRequest {
    after: LogIndex,
    supported: Supported,
}

/// A response of the feed, without its commands.
#[derive(Deserialize)]
enum FeedReply {
    Nothing,
    Entries { through: LogIndex },
}

pub(super) struct ControllerClient<'a> {
    peers: Peers,
    quorum: RemoteQuorum,
    position: watch::Sender<LogIndex>,
    traffic: &'a RefCell<Traffic>,
}

impl<'a> ControllerClient<'a> {
    pub(super) async fn open(
        node: NodeId,
        controller: &str,
        applied: LogIndex,
        traffic: &'a RefCell<Traffic>,
        tasks: &TaskGroup,
    ) -> Result<Self, BenchError> {
        let transport =
            TcpTransport::bind("127.0.0.1:0", node, &Security::Plain).await.map_err(failed("listen"))?;
        let peers = Peers::new(node, node.get().into(), ALL, Arc::new(transport), tasks);
        let quorum = RemoteQuorum::new(peers.clone(), vec![controller.to_owned()], REQUEST_LIMIT);
        let discovered = async {
            while quorum.read_index().await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        };
        timeout(REQUEST_LIMIT, discovered).await.map_err(failed("reach the quorum"))?;
        Ok(Self { peers, quorum, position: watch::Sender::new(applied), traffic })
    }

    /// Receives the feed from the controller that a real broker would use. Returns only with an error.
    pub(super) async fn follow(&self) -> Result<(), BenchError> {
        tokio::select! {
            never = self.quorum.watch_controllers() => match never {},
            failed = self.receive() => failed,
        }
    }

    async fn receive(&self) -> Result<(), BenchError> {
        loop {
            let request = FeedRequest { after: *self.position.borrow(), supported: Supported::here() };
            let (controller, request) =
                (self.quorum.controllers()[0], encode_framed(&request, &Bytes::new()));
            let Ok(response) = self.peers.call(controller, &METADATA_FEED, request, REQUEST_LIMIT).await
            else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let mut traffic = self.traffic.borrow_mut();
            let (bytes, responses) = traffic.feed.entry(controller).or_default();
            (*bytes, *responses) = (*bytes + response.len() as u64, *responses + 1);
            if let (FeedReply::Entries { through }, _) =
                decode_framed(response).map_err(failed("read the feed"))?
            {
                self.position.send_replace(through);
            }
        }
    }

    /// Proposes a command until it is committed, and waits for its entry in the feed.
    pub(super) async fn commit(&self, command: Command) -> Result<(LogIndex, Outcome), BenchError> {
        let (began, is_upload) = (Instant::now(), matches!(command, Command::CommitObject(_)));
        let proposal = Proposal::at(Arc::new(command), Level::NEWEST);
        let (index, verdict) = loop {
            match self.quorum.propose(proposal.clone()).await {
                Err(_) if began.elapsed() < REQUEST_LIMIT => self.traffic.borrow_mut().retries += 1,
                result => break result.map_err(failed("propose a command"))?,
            }
            sleep(RETRY_PAUSE).await;
        };
        let mut position = self.position.subscribe();
        let received = timeout(REQUEST_LIMIT, position.wait_for(|position| *position >= index)).await;
        received.map(drop).map_err(failed("receive an entry"))?;
        self.traffic.borrow_mut().commits.extend(is_upload.then(|| began.elapsed()));
        Ok((index, verdict.map_err(failed("apply a command"))?))
    }
}

impl Log for &ControllerClient<'_> {
    async fn append(&mut self, command: Command) -> Result<Outcome, BenchError> {
        Ok(Box::pin(self.commit(command)).await?.1)
    }
}
