//! The node among others: its internal port, and its way to the metadata quorum.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::SALT_BYTES;
use aquifer_client::Source;
use aquifer_heartbeat::{HEARTBEAT, Port, instance};
use aquifer_image::{Endpoint, SecurityProtocol};
use aquifer_peer::{Channel, Listener, NodeTls, Peers, Security, TcpTransport};
use aquifer_quorum::{
    Formation, PeerNetwork, Quorum, QuorumConfig, RemoteQuorum, Router, Storage, agree_on_formation,
    stay_joined, succeed_dead_leaders,
};
use aquifer_rebalancing::HandoverCheck;
use aquifer_runtime::{OnEnd, Random, TaskGroup};
use aquifer_types::NodeId;
use uuid::Uuid;

use crate::admin;
use crate::console::{HISTORY, LAGS};
use crate::internal_certificate;
use crate::lag;
use crate::options::Settings;

/// How long a proposal of a node that is no controller may take.
const PROPOSE_LIMIT: Duration = Duration::from_secs(10);

/// Opens the internal port, if the node has one. `incarnation` tells this process from the node's others.
///
/// Also returns the port's certificates, which are kept current, if it uses TLS.
pub(crate) async fn open(
    settings: &Settings,
    incarnation: Uuid,
    tasks: &TaskGroup,
) -> Result<(Option<Port>, Option<Arc<NodeTls>>), Box<dyn Error>> {
    let Some(internal) = &settings.cluster.internal else { return Ok((None, None)) };
    let node = settings.node;
    let transport = TcpTransport::bind(&internal.listen, node, &internal.security).await?;
    let tls = transport.tls();
    if let Some(tls) = &tls {
        internal_certificate::watch(tls.clone(), tasks);
    }
    let bound = transport.local_address()?;
    let (host, port) = internal.advertised.clone().unwrap_or_else(|| (bound.ip().to_string(), bound.port()));
    let channels: Vec<Channel> = aquifer_quorum::CHANNELS
        .into_iter()
        .chain([HEARTBEAT, admin::ADMIN, HISTORY, LAGS, lag::ENDS])
        .chain(aquifer_mirror::CHANNELS)
        .chain(aquifer_spool::CHANNELS)
        .chain(aquifer_groups::CHANNELS)
        .chain(aquifer_transactions::CHANNELS)
        .collect();
    let peers = Peers::new(node, instance(incarnation), &channels, Arc::new(transport), tasks);
    let listener = Listener::start(&peers);
    let security = match internal.security {
        Security::Plain => SecurityProtocol::Plaintext,
        Security::Tls(_) => SecurityProtocol::Ssl,
    };
    let endpoint = Endpoint { listener: internal.name.clone(), host, port, security };
    Ok((Some(Port { peers, listener, endpoint }), tls))
}

/// Checks over `port` that a decommissioned broker has handed over its excerpts.
pub(crate) fn handover_check(port: &Port) -> HandoverCheck {
    let port = port.clone();
    Box::new(move |image, node| {
        // A controller that is no broker does not follow the brokers' addresses.
        port.learn_addresses(&image);
        let peers = port.peers.clone();
        Box::pin(async move { aquifer_spool::check_handover(&peers, &image, node).await })
    })
}

/// Starts the node's part of the quorum, or its way to it.
pub(crate) async fn start_quorum(
    settings: &Settings,
    random: &Random,
    port: Option<&Port>,
    tasks: &TaskGroup,
) -> Result<Source, Box<dyn Error>> {
    let node = settings.node;
    let begun = aquifer_quorum::has_begun(&settings.metadata_dir);
    let first = settings.first_users.iter().filter(|_| !begun);
    let credentials: Vec<_> = first.map(|user| user.change(salt(random))).collect();
    let Some(port) = port else {
        let config = QuorumConfig {
            cluster_id: settings.cluster_id,
            credentials,
            ..QuorumConfig::single(node, &settings.metadata_dir)
        };
        let network = Router::new(random.clone()).endpoint(node);
        return Ok(Quorum::start(config, network, random, tasks).await?.into());
    };
    let mut servers = settings.cluster.servers.clone();
    if !settings.roles.controller {
        return Ok(RemoteQuorum::new(port.peers.clone(), servers, PROPOSE_LIMIT).into());
    }
    if servers.is_empty() {
        servers.push(port.address());
    }
    let formation = match begun {
        // It goes on from its log, and joins again if it was on its way to.
        true => Formation::Join,
        false => agree_on_formation(&port.peers, &port.listener, &port.address(), &servers).await,
    };
    let storage = Storage::Directory(settings.metadata_dir.clone());
    let config = QuorumConfig {
        cluster_id: settings.cluster_id,
        credentials,
        ..QuorumConfig::new(node, storage, formation)
    };
    let quorum = Quorum::start(config, PeerNetwork::new(port.peers.clone()), random, tasks).await?;
    aquifer_quorum::serve(&quorum, &port.listener);
    let joined =
        stay_joined(quorum.clone(), port.peers.clone(), port.address(), servers, tasks.stopping().clone());
    tasks.spawn("metadata-join", OnEnd::StopGroup, joined);
    let succession = succeed_dead_leaders(quorum.clone(), port.peers.clone(), tasks.stopping().clone());
    tasks.spawn("metadata-succession", OnEnd::Continue, succession);
    Ok(quorum.into())
}

/// For a new password.
pub(crate) fn salt(random: &Random) -> [u8; SALT_BYTES] {
    let mut salt = [0; SALT_BYTES];
    salt.chunks_mut(8).for_each(|part| part.copy_from_slice(&random.next_u64().to_be_bytes()));
    salt
}

/// What is known of the way to the quorum, for a log that says what is waited for.
pub(crate) fn standing(source: &Source) -> String {
    match source {
        Source::Member(quorum) => {
            let status = quorum.status();
            let leader = status.leader.map_or_else(|| "nobody".to_owned(), |node| format!("node {node}"));
            format!(
                "this member of the quorum is {:?} in term {}, the last leader that it knows is {leader}, heard {} s ago, {} vote; \
                 its log ends at {}, its image at {}",
                status.role,
                status.term,
                quorum.silence().as_secs(),
                named(&status.voters),
                status.last_log,
                status.applied
            )
        }
        Source::Remote(remote) => format!("known controllers: {}", named(&remote.controllers())),
    }
}

fn named(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}
