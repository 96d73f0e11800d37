//! Determines whether a cluster already exists, before a controller with an empty directory starts.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_peer::{Declined, Listener, Peers};
use aquifer_types::{ClusterId, LogIndex, NodeId};
use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use super::FORMATION;
use crate::config::Formation;
use crate::network::Peer;
use crate::quorum::WeakQuorum;
use crate::standing::Standing;

/// Time limit of one request.
const ASK_LIMIT: Duration = Duration::from_secs(2);
/// Pause before the others are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// Rounds between log messages while waiting.
const NOTICE_ROUNDS: u32 = 25;
/// A controller that has had no contact with the quorum for this long may be isolated.
const SILENCE_LIMIT: Duration = Duration::from_secs(1);

/// Whether a controller already belongs to a cluster, as it reports to the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum FormationStatus {
    /// Its directory is empty, and it does not know of a cluster.
    Blank,
    /// It is or was part of a cluster.
    Member {
        /// `None` until it has heard of its leader.
        cluster: Option<ClusterId>,
        /// The known members of the cluster.
        members: Vec<Peer>,
        /// Its last applied entry, if it is a voter that can follow the log. Earlier releases do not report it.
        #[serde(default)]
        applied: Option<LogIndex>,
        /// Earlier releases do not report it.
        #[serde(default)]
        standing: Option<Box<Standing>>,
    },
}

pub(super) async fn standing(quorum: WeakQuorum) -> Result<FormationStatus, Declined> {
    let quorum = super::network::upgrade(&quorum)?;
    let follows = quorum.is_voter() && quorum.silence() < SILENCE_LIMIT && quorum.check_space().is_ok();
    let (image, members) = (quorum.image(), quorum.members());
    Ok(FormationStatus::Member {
        cluster: image.cluster_id(),
        members,
        applied: follows.then(|| image.applied()),
        standing: Some(Box::new(quorum.standing())),
    })
}

/// Decides whether a controller with an empty directory bootstraps the cluster or joins it.
///
/// `servers` are the internal addresses of all initial controllers, including this one, and `address` is this
/// controller's advertised address. The controller with the lowest id bootstraps, but only if *every* other
/// controller reports an empty directory, so that a wiped node never creates a second cluster. The others
/// wait for the cluster and join it. There is no time limit.
pub fn agree_on_formation<'a>(
    peers: &'a Peers,
    listener: &'a Listener,
    address: &'a str,
    servers: &'a [String],
) -> BoxFuture<'a, Formation> {
    Box::pin(async move {
        FORMATION.serve(listener, (), |(), _, ()| async { Ok(FormationStatus::Blank) });
        let mut round = 0;
        loop {
            let standings = join_all(servers.iter().map(|server| ask(peers, server))).await;
            let found = standings.iter().flatten();
            if found
                .clone()
                .any(|(_, standing)| matches!(standing, FormationStatus::Member { cluster: Some(_), .. }))
            {
                return Formation::Join;
            }
            let blank = found.clone().all(|(_, standing)| matches!(standing, FormationStatus::Blank));
            let lowest = found.map(|(node, _)| *node).min();
            let everybody = standings.iter().all(Option::is_some);
            if everybody && blank && lowest.is_none_or(|lowest| lowest >= peers.node()) {
                return Formation::Bootstrap(BTreeMap::from([(peers.node(), address.to_owned())]));
            }
            if round % NOTICE_ROUNDS == 0 {
                let missing: Vec<_> = servers
                    .iter()
                    .zip(&standings)
                    .filter(|(_, found)| found.is_none())
                    .map(|(server, _)| server)
                    .collect();
                if missing.is_empty() {
                    tracing::info!(founder = ?lowest, "waiting for the cluster to be bootstrapped");
                } else {
                    tracing::info!(
                        ?missing,
                        "waiting for the other controllers to report whether a cluster already exists"
                    );
                }
            }
            round += 1;
            tokio::time::sleep(ASK_AGAIN).await;
        }
    })
}

pub(super) async fn ask(peers: &Peers, server: &str) -> Option<(NodeId, FormationStatus)> {
    let node = peers.discover(server, ASK_LIMIT).await.ok()?;
    Some((node, FORMATION.call(peers, node, &(), ASK_LIMIT).await.ok()?))
}
