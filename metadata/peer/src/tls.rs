//! Mutual TLS in which a node's name is its id.
//!
//! Each end verifies the other's certificate against the cluster's CA. The URI name `aquifer://node/ID`
//! identifies the node, regardless of its address. A certificate without this name, such as a client's, is
//! rejected even if the same CA signed it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use aquifer_pki::{
    Chain, ClientVerifier, Connections, FileVersion, RejectedCertificate, ServerVerifier, Truststore,
    certified_key, provider, validity,
};
use aquifer_types::NodeId;
use parking_lot::Mutex;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::error::SetupError;

const SCHEME: &str = "aquifer://node/";

/// The PEM files of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The node's certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The cluster's CA, or the nodes' own certificates. Only a CA vouches for the certificates that it signs.
    pub ca: PathBuf,
    /// Revocation lists. With them, a reload also closes the connections that are no longer trusted.
    pub crl: Option<PathBuf>,
}

/// The URI name that a node's certificate carries.
pub fn node_uri(node: NodeId) -> String {
    format!("{SCHEME}{node}")
}

impl TlsFiles {
    /// Checks that the internal port of `node` can use these files.
    ///
    /// # Errors
    /// A file is unreadable or invalid, or the certificate does not belong to `node`.
    pub fn check(&self, node: NodeId) -> Result<(), SetupError> {
        load(self, node).map(drop)
    }

    /// The revocation lists come last.
    fn versions(&self) -> Vec<Option<FileVersion>> {
        [&self.certificate, &self.key, &self.ca]
            .into_iter()
            .chain(&self.crl)
            .map(|path| FileVersion::of(path))
            .collect()
    }
}

/// The certificates of a node's internal port. Reloaded files apply to new connections.
#[derive(Debug)]
pub struct NodeTls {
    files: TlsFiles,
    node: NodeId,
    loaded: Mutex<Arc<Loaded>>,
    refusal: Mutex<Option<String>>,
    crl_failure: Mutex<Option<String>>,
    pub(crate) connections: Connections,
}

#[derive(Debug)]
struct Loaded {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    identity: Identity,
    own_rejection: Option<RejectedCertificate>,
    truststore: Arc<Truststore>,
    versions: Vec<Option<FileVersion>>,
}

/// A node's certificates and key.
#[derive(Clone, Debug)]
struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: Arc<SingleCertAndKey>,
    validity: (i64, i64),
}

impl NodeTls {
    /// Reads the files of `node`. Blocks.
    ///
    /// # Errors
    /// As [`TlsFiles::check`].
    pub fn load(files: &TlsFiles, node: NodeId) -> Result<Self, SetupError> {
        let loaded = Mutex::new(Arc::new(load(files, node)?));
        let tls = Self {
            files: files.clone(),
            node,
            loaded,
            refusal: Mutex::default(),
            crl_failure: Mutex::default(),
            connections: Connections::default(),
        };
        tls.close_untrusted();
        Ok(tls)
    }

    fn close_untrusted(&self) {
        if self.files.crl.is_some() {
            for rejection in self.connections.follow(self.truststore()) {
                tracing::warn!("closed a connection with another node: {rejection}");
            }
        }
    }

    /// The certificates and the revocation lists that other nodes are verified with.
    pub fn truststore(&self) -> Arc<Truststore> {
        Arc::clone(&self.loaded().truststore)
    }

    /// Reads the files again if they have changed, and returns whether it did. Blocks.
    ///
    /// # Errors
    /// The changed files cannot be used, or their certificate is worse than the present one. The previous certificates stay in use,
    /// with the new revocation lists if those are usable.
    pub fn reload(&self) -> Result<bool, SetupError> {
        let reloaded = self.load_changed();
        let failure = if reloaded.is_err() { self.reload_lists().err() } else { None };
        *self.crl_failure.lock() = failure.map(|error| error.to_string());
        *self.refusal.lock() = reloaded.as_ref().err().map(ToString::to_string);
        reloaded
    }

    /// Why the last [`reload`](Self::reload) has kept the previous certificates, although the files have changed.
    pub fn refusal(&self) -> Option<String> {
        self.refusal.lock().clone()
    }

    /// Why the last [`reload`](Self::reload) could not apply the revocation lists.
    pub fn crl_failure(&self) -> Option<String> {
        self.crl_failure.lock().clone()
    }

    fn load_changed(&self) -> Result<bool, SetupError> {
        if self.files.versions() == self.loaded().versions {
            return Ok(false);
        }
        let new = Arc::new(load(&self.files, self.node)?);
        if let Some(reason) = regression(&self.loaded(), &new, UnixTime::now()) {
            return Err(SetupError::Worse { path: self.files.certificate.clone(), reason });
        }
        *self.loaded.lock() = new;
        self.close_untrusted();
        Ok(true)
    }

    /// Applies changed revocation lists to the present certificates, so that an unusable store does not delay a revocation.
    fn reload_lists(&self) -> Result<(), SetupError> {
        let (Some(path), present) = (&self.files.crl, self.loaded()) else { return Ok(()) };
        // Without the versions of the stores, every check tries the stores again.
        let versions = vec![FileVersion::of(path)];
        if !present.versions.ends_with(&versions) {
            let trusted = with_lists(&present.truststore, path)?;
            tracing::info!(
                revoked = trusted.revoked(),
                "reloaded only the revocation lists: {}",
                path.display()
            );
            let new = configure(&self.files, present.identity.clone(), trusted, versions)?;
            *self.loaded.lock() = Arc::new(new);
            self.close_untrusted();
        }
        Ok(())
    }

    /// Where the certificates are read from.
    pub fn files(&self) -> &TlsFiles {
        &self.files
    }

    /// Start and end of the node's certificate, in seconds since 1970.
    pub fn validity(&self) -> (i64, i64) {
        self.loaded().identity.validity
    }

    /// Why a node with the same truststore would have rejected this node's certificate when it was loaded.
    pub fn own_rejection(&self) -> Option<RejectedCertificate> {
        self.loaded().own_rejection.clone()
    }

    pub(crate) fn connector(&self) -> TlsConnector {
        self.loaded().client.clone().into()
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.loaded().server.clone().into()
    }

    fn loaded(&self) -> Arc<Loaded> {
        self.loaded.lock().clone()
    }
}

/// The configurations of both ends, for node `node`.
fn load(files: &TlsFiles, node: NodeId) -> Result<Loaded, SetupError> {
    // Before reading, so that a file that is replaced meanwhile is read again.
    let versions = files.versions();
    let chain = certificates(&files.certificate)?;
    match node_of(&chain[0]) {
        Ok(found) if found == node => {}
        Ok(found) => return Err(not_this_node(files, format!("belongs to node {found}"), node)),
        Err(reason) => return Err(not_this_node(files, reason, node)),
    }
    let validity = validity(&chain[0]).unwrap_or((i64::MIN, i64::MAX));
    let trusted = Truststore::new(&certificates(&files.ca)?);
    let trusted = trusted.map_err(|error| unfit_file(&files.ca, error.to_string()))?;
    let trusted = match &files.crl {
        Some(path) => with_lists(&trusted, path)?,
        None => trusted,
    };
    let key = PrivateKeyDer::from_pem_file(&files.key).map_err(|error| match error {
        pem::Error::Io(source) => SetupError::File { path: files.key.clone(), source },
        error => unfit_file(&files.key, format!("could not read a private key: {error}")),
    })?;
    let key = certified_key(chain.clone(), &key)
        .map_err(|error| unfit_file(&files.certificate, error.to_string()))?;
    configure(files, Identity { chain, key, validity }, trusted, versions)
}

/// Why nodes that accept the present certificate would reject the new one. Unlike clients, they have the same truststore as this node.
fn regression(present: &Loaded, new: &Loaded, now: UnixTime) -> Option<String> {
    let chain = &present.identity.chain;
    // A truststore or a revocation list must apply even if it excludes this node.
    if new.identity.chain == *chain {
        return None;
    }
    if let Some(flaw) = Chain::new(&new.identity.chain, now.as_secs().cast_signed())?.invalid_certificate() {
        return Some(flaw.to_string());
    }
    let rejection = new.own_rejection.as_ref()?;
    let is_accepted_now = present.truststore.verify_for_both_roles(&chain[0], &chain[1..], now).is_ok();
    is_accepted_now.then(|| format!("according to this node's own truststore, {rejection}"))
}

fn with_lists(trusted: &Truststore, path: &Path) -> Result<Truststore, SetupError> {
    // An expired list must never stop the quorum.
    trusted.with_revocations(path, false).map_err(|error| SetupError::Crl { path: path.to_owned(), error })
}

fn configure(
    files: &TlsFiles,
    identity: Identity,
    trusted: Truststore,
    versions: Vec<Option<FileVersion>>,
) -> Result<Loaded, SetupError> {
    let (Identity { chain, key, .. }, trusted, provider) =
        (&identity, Arc::new(trusted), Arc::new(provider()));
    let own_rejection = trusted.verify_for_both_roles(&chain[0], &chain[1..], UnixTime::now()).err();
    let unfit = |error: rustls::Error| unfit_file(&files.certificate, error.to_string());

    // Nodes are known by id, not by the address under which they were reached: the caller checks the id.
    let client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(unfit)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(trusted.clone(), false)))
        .with_client_cert_resolver(key.clone());
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(unfit)?
        .with_client_cert_verifier(Arc::new(ClientVerifier::new(trusted.clone(), true)))
        .with_cert_resolver(key.clone());
    // Connections are long-lived, so session resumption would only prolong old authentications.
    server.send_tls13_tickets = 0;
    Ok(Loaded {
        client: Arc::new(client),
        server: Arc::new(server),
        identity,
        own_rejection,
        truststore: trusted,
        versions,
    })
}

/// The node that a certificate identifies, or the reason why it identifies none.
pub(crate) fn node_of(certificate: &CertificateDer<'_>) -> Result<NodeId, String> {
    let certificate =
        webpki::EndEntityCert::try_from(certificate).map_err(|error| format!("is damaged: {error}"))?;
    let mut nodes = certificate.valid_uri_names().filter_map(|name| name.strip_prefix(SCHEME)?.parse().ok());
    match (nodes.next(), nodes.next()) {
        (Some(node), None) => Ok(NodeId(node)),
        (None, _) => Err("contains no node id".to_owned()),
        (Some(_), Some(_)) => Err("contains more than one node id".to_owned()),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SetupError> {
    let found = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match found {
        Ok(found) if found.is_empty() => Err(unfit_file(
            path,
            "the file contains no PEM certificate, and the internal port supports only PEM".to_owned(),
        )),
        Ok(found) => Ok(found),
        Err(pem::Error::Io(source)) => Err(SetupError::File { path: path.to_owned(), source }),
        Err(error) => Err(unfit_file(path, error.to_string())),
    }
}

fn unfit_file(path: &Path, reason: String) -> SetupError {
    SetupError::Pem { path: path.to_owned(), reason }
}

fn not_this_node(files: &TlsFiles, found: String, node: NodeId) -> SetupError {
    SetupError::NotThisNode { path: files.certificate.clone(), found, node }
}
