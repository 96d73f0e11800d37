//! Connections that are rejected because of their certificate or address.

use aquifer_peer::{
    CallError, DialError, Listener, Peers, Security, SetupError, TcpTransport, TlsFiles, Transport, node_uri,
};
use aquifer_runtime::TaskGroup;
use aquifer_types::NodeId;
use bytes::Bytes;
use std::sync::Arc;

use crate::certificates::Authority;
use crate::support::{BULK, CONTROL, LONG, Node, STREAM};

async fn bind(node: u32, files: TlsFiles) -> Result<TcpTransport, SetupError> {
    TcpTransport::bind("127.0.0.1:0", NodeId(node), &Security::Tls(files)).await
}

async fn node(node: u32, files: TlsFiles) -> Node {
    let transport = bind(node, files).await.expect("bound");
    let address = transport.local_address().expect("bound").to_string();
    let tasks = TaskGroup::new();
    let channels = [CONTROL, BULK, STREAM];
    let peers = Peers::new(NodeId(node), 1, &channels, Arc::new(transport), &tasks);
    let listener = Listener::start(&peers);
    Node { peers, listener, tasks, address }
}

#[tokio::test]
async fn a_node_does_not_start_with_a_certificate_that_is_not_its_own() {
    let authority = Authority::new();
    let error = bind(2, authority.node(1)).await.err().expect("refused").to_string();
    assert!(error.contains("the certificate belongs to node 1, but this is node 2"), "{error}");
    let client = authority.sign("client", &[]);
    let error = bind(2, client).await.err().expect("refused").to_string();
    assert!(error.contains("contains no node id"), "{error}");
    let both = authority.sign("both", &[node_uri(NodeId(1)), node_uri(NodeId(2))]);
    let error = bind(2, both).await.err().expect("refused").to_string();
    assert!(error.contains("contains more than one node id"), "{error}");
}

#[tokio::test]
async fn a_missing_file_is_named() {
    let authority = Authority::new();
    let files = TlsFiles { key: "/nowhere/node.key".into(), ..authority.node(1) };
    let error = bind(1, files).await.err().expect("refused").to_string();
    assert!(error.starts_with("/nowhere/node.key: ") && error.contains("aquifer certs"), "{error}");
}

#[tokio::test]
async fn a_file_that_cannot_be_read_needs_no_other_certificate() {
    let authority = Authority::new();
    let denied =
        SetupError::File { path: authority.node(1).key, source: std::io::ErrorKind::PermissionDenied.into() };
    let error = denied.to_string();
    assert!(error.contains("chmod 640") && !error.contains("aquifer certs"), "{error}");
    // Use a directory, because root can read any file regardless of permissions.
    let files = TlsFiles { key: std::env::temp_dir(), ..authority.node(1) };
    let error = files.check(NodeId(1)).expect_err("refused").to_string();
    assert!(!error.contains("aquifer certs"), "{error}");
}

#[tokio::test]
async fn a_client_certificate_of_the_same_ca_is_rejected() {
    let authority = Authority::new();
    let two = node(2, authority.node(2)).await;
    let client = authority.sign("client", &[]);
    let mut roots = rustls::RootCertStore::empty();
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    roots.add(CertificateDer::from_pem_file(&client.ca).expect("a CA")).expect("a CA");
    let chain = vec![CertificateDer::from_pem_file(&client.certificate).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_file(&client.key).expect("a key");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .expect("a client");
    let socket = tokio::net::TcpStream::connect(&two.address).await.expect("accepted");
    let name = rustls::pki_types::ServerName::try_from("localhost").expect("a name");
    let mut stream =
        tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, socket).await.expect("a chain");
    use tokio::io::AsyncReadExt as _;
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    assert_eq!(answer, [0; 0], "closed without a word");
    two.stop().await;
}

#[tokio::test]
async fn a_stop_does_not_wait_for_a_connection_without_a_handshake() {
    let node = node(2, Authority::new().node(2)).await;
    let silent = tokio::net::TcpStream::connect(&node.address).await.expect("accepted");
    // Let the node accept the connection.
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    // Shorter than the handshake timeout.
    let stopped = node.tasks.shutdown(std::time::Duration::from_millis(1_500)).await;
    assert_eq!(stopped, Ok(()), "tasks that still ran");
    drop(silent);
}

#[tokio::test]
async fn silent_connections_do_not_delay_a_node() {
    let authority = Authority::new();
    let (one, two) = (node(1, authority.node(1)).await, node(2, authority.node(2)).await);
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(tokio::net::TcpStream::connect(&two.address).await.expect("accepted"));
    }
    let found = one.peers.discover(&two.address, LONG).await;
    assert!(found.is_ok(), "{found:?}");
    let oldest = silent[0].try_read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(oldest, Err(std::io::ErrorKind::WouldBlock), "the node did not wait for their deadline");
}

#[tokio::test]
async fn a_node_of_another_ca_is_rejected() {
    let (one, two) = (node(1, Authority::new().node(1)).await, node(2, Authority::new().node(2)).await);
    let found = one.peers.discover(&two.address, LONG).await;
    assert!(matches!(found, Err(DialError::Stranger { .. })), "{found:?}");
    one.peers.set_address(NodeId(2), &two.address);
    let answer = one.peers.call(NodeId(2), &CONTROL, Bytes::new(), LONG).await;
    assert!(matches!(answer, Err(CallError::NotDelivered(_))), "{answer:?}");
}

#[tokio::test]
async fn two_processes_with_one_node_id_are_detected() {
    let authority = Authority::new();
    let (one, other) = (node(1, authority.node(1)).await, node(1, authority.node(1)).await);
    // Same id, other process.
    let peers = {
        let transport = bind(1, authority.node(1)).await.expect("bound");
        Peers::new(NodeId(1), 2, &[CONTROL], Arc::new(transport), &one.tasks)
    };
    let found = peers.discover(&other.address, LONG).await;
    let Err(DialError::Stranger { reason, .. }) = found else { panic!("{found:?}") };
    assert!(reason.contains("node.id must be different on each node"), "{reason}");
    assert_eq!(peers.probe(NodeId(1), &other.address, LONG).await, aquifer_peer::Probe::Duplicate);
}

#[tokio::test]
async fn plain_connections_stay_on_the_machine() {
    let bound = TcpTransport::bind("0.0.0.0:0", NodeId(1), &Security::Plain).await;
    assert!(matches!(bound, Err(SetupError::PlainBeyondLoopback { .. })));
}

/// Whether the server accepts the client's certificate, and the client the server's.
async fn handshake(client: &TcpTransport, server: &TcpTransport) -> (Result<(), String>, Result<(), String>) {
    let address = server.local_address().expect("bound").to_string();
    let accepting = async { server.accept().await.expect("a connection").1.await };
    let (accepted, dialled) = tokio::join!(accepting, client.dial(&address));
    (
        accepted.map(drop).map_err(|error| error.to_string()),
        dialled.map(drop).map_err(|error| error.to_string()),
    )
}

#[tokio::test]
async fn a_trusted_node_certificate_cannot_vouch_for_another_node() {
    let ((signer, one), (_other, two)) = (Authority::self_signed_node(1), Authority::self_signed_node(2));
    let dir = tempfile::tempdir().expect("a directory");
    let ca = dir.path().join("trusted.pem");
    let forged = signer.node(3);
    let read = |files: &TlsFiles| std::fs::read_to_string(&files.certificate).expect("written");
    std::fs::write(&ca, read(&one) + &read(&two)).expect("written");
    let trusting = async |node, files| bind(node, TlsFiles { ca: ca.clone(), ..files }).await.expect("bound");
    let (one, two, forged) = (trusting(1, one).await, trusting(2, two).await, trusting(3, forged).await);

    assert_eq!(handshake(&one, &two).await, (Ok(()), Ok(())));
    let own_rejection = |node: &TcpTransport| node.tls().expect("it uses TLS").own_rejection();
    assert!(own_rejection(&one).is_none() && own_rejection(&forged).is_some());
    let as_client = handshake(&forged, &two).await.0.expect_err("node 1 is not a CA");
    let as_server = handshake(&two, &forged).await.1.expect_err("node 1 is not a CA");
    assert!(
        as_client.contains("is not a CA") && as_server.contains("is not a CA"),
        "{as_client}\n{as_server}"
    );
}

#[tokio::test]
async fn renewed_files_are_used_in_both_directions_and_unusable_ones_are_not() {
    let (old, new) = (Authority::new(), Authority::new());
    let files = old.node(1);
    let one = bind(1, files.clone()).await.expect("bound");
    let (of_old, of_new) =
        (bind(2, old.node(2)).await.expect("bound"), bind(2, new.node(2)).await.expect("bound"));
    let tls = one.tls().expect("it uses TLS");
    let install = |from: TlsFiles| {
        for (from, to) in
            [(from.certificate, &files.certificate), (from.key, &files.key), (from.ca, &files.ca)]
        {
            let staged = to.with_extension("new");
            std::fs::copy(from, &staged).expect("copied");
            std::fs::rename(staged, to).expect("renamed");
        }
    };
    assert!(!tls.reload().expect("nothing has changed"));

    install(new.node(3));
    assert!(matches!(tls.reload(), Err(SetupError::NotThisNode { .. })));
    assert_eq!(handshake(&one, &of_old).await, (Ok(()), Ok(())));

    install(new.node(1));
    assert!(tls.reload().expect("they fit"));
    assert_eq!(handshake(&one, &of_new).await, (Ok(()), Ok(())));
    assert_eq!(handshake(&of_new, &one).await, (Ok(()), Ok(())));
    assert!(handshake(&of_old, &one).await.0.is_err());
}

#[tokio::test]
async fn a_renewed_certificate_is_refused_until_the_truststore_accepts_it() {
    let (old, new) = (Authority::new(), Authority::new());
    let (files, renewed) = (old.node(1), new.node(1));
    let one = bind(1, files.clone()).await.expect("bound");
    let two = bind(2, old.node(2)).await.expect("bound");
    let tls = one.tls().expect("it uses TLS");
    std::fs::rename(renewed.certificate, &files.certificate).expect("renamed");
    std::fs::rename(renewed.key, &files.key).expect("renamed");
    assert!(matches!(tls.reload(), Err(SetupError::Worse { .. })));
    assert!(tls.refusal().is_some_and(|reason| reason.contains("node-1.pem")));
    assert_eq!(handshake(&one, &two).await, (Ok(()), Ok(())));

    std::fs::rename(renewed.ca, &files.ca).expect("renamed");
    assert!(tls.reload().expect("the truststore accepts it"));
    assert_eq!(tls.refusal(), None);
}
