//! Opens the node's internal port and its connection to the metadata quorum.

use std::sync::Arc;

use aquifer_admin::salt;
use aquifer_client::Source;
use aquifer_heartbeat::{Port, instance};
use aquifer_image::{Endpoint, SecurityProtocol};
use aquifer_lifecycle::{Result, quorum};
use aquifer_peer::{Listener, NodeTls, Peers, Security, TcpTransport, channels};
use aquifer_quorum::{PeerNetwork, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{Random, TaskGroup};
use aquifer_settings::Settings;
use uuid::Uuid;

use crate::internal_certificate;

/// Opens the internal port, if the node has one. `incarnation` distinguishes this process from the node's other processes.
///
/// Also returns the port's certificates, which are kept current, if it uses TLS.
pub(crate) async fn open(
    settings: &Settings,
    incarnation: Uuid,
    tasks: &TaskGroup,
) -> Result<(Option<Port>, Option<Arc<NodeTls>>)> {
    let Some(internal) = &settings.cluster.internal else { return Ok((None, None)) };
    let node = settings.node;
    let transport = TcpTransport::bind(&internal.listen, node, &internal.security).await?;
    let tls = transport.tls();
    if let Some(tls) = &tls {
        internal_certificate::watch(tls.clone(), tasks);
    }
    let bound = transport.local_address()?;
    let (host, port) = internal.advertised.clone().unwrap_or_else(|| (bound.ip().to_string(), bound.port()));
    let peers = Peers::new(node, instance(incarnation), channels::ALL, Arc::new(transport), tasks);
    let listener = Listener::start(&peers);
    let security = match internal.security {
        Security::Plain => SecurityProtocol::Plaintext,
        Security::Tls(_) => SecurityProtocol::Ssl,
    };
    let endpoint = Endpoint { listener: internal.name.clone(), host, port, security };
    Ok((Some(Port { peers, listener, endpoint }), tls))
}

/// Starts the node's quorum member, or connects to the quorum as a client.
pub(crate) async fn start_quorum(
    settings: &Settings,
    random: &Random,
    port: Option<&Port>,
    tasks: &TaskGroup,
) -> Result<Source> {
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
        return Ok(quorum::connect(port, servers));
    }
    if servers.is_empty() {
        servers.push(port.address());
    }
    let formation = quorum::formation(port, &servers, begun).await;
    let storage = Storage::Directory(settings.metadata_dir.clone());
    let config = QuorumConfig {
        cluster_id: settings.cluster_id,
        credentials,
        ..QuorumConfig::new(node, storage, formation)
    };
    let network = PeerNetwork::new(port.peers.clone());
    Ok(quorum::start_member(config, network, port, servers, random, tasks).await?.into())
}
