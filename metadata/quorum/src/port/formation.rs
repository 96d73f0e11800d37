//! Whether there is a cluster already: what a controller with an empty directory must know before it does anything.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_peer::{Declined, Listener, Peers};
use aquifer_types::{ClusterId, NodeId};
use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use super::FORMATION;
use crate::config::Formation;
use crate::network::Peer;
use crate::quorum::WeakQuorum;

/// How long one question may take.
const ASK_LIMIT: Duration = Duration::from_secs(2);
/// Pause before the others are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// Rounds between two notices that something is still waited for.
const NOTICE_ROUNDS: u32 = 25;

/// Whether a controller already belongs to a cluster, as it reports to the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum FormationStatus {
    /// Its directory is empty, and it does not know of a cluster.
    Blank,
    /// It is or was part of a cluster.
    Member {
        /// `None` until it has heard of its leader.
        cluster: Option<ClusterId>,
        /// Who belongs to it, as far as known.
        members: Vec<Peer>,
    },
}

pub(super) async fn standing(quorum: WeakQuorum) -> Result<FormationStatus, Declined> {
    let quorum = super::network::upgrade(&quorum)?;
    let (cluster, members) = (quorum.image().cluster_id(), quorum.members());
    Ok(FormationStatus::Member { cluster, members })
}

/// Decides what a controller with an empty directory does: found the cluster, or join it.
///
/// `servers` are the internal addresses of all first controllers, this one's among them; `address` is this one's
/// as the others reach it. Of blank controllers the one with the lowest id founds, and only when *every* other one
/// was asked and is blank too: a wiped disk must never found a second cluster beside a living one. The rest wait
/// until there is one, and join. Waits as long as it takes.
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

async fn ask(peers: &Peers, server: &str) -> Option<(NodeId, FormationStatus)> {
    let node = peers.discover(server, ASK_LIMIT).await.ok()?;
    Some((node, FORMATION.call(peers, node, &(), ASK_LIMIT).await.ok()?))
}
