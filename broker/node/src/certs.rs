//! `aquifer certs`: a CA, a certificate for each node's internal port, and certificates for listeners of clients.
//!
//! ```text
//!   DIR/ca.pem  DIR/ca.key                        the cluster's CA; its key stays where it was made
//!   DIR/node-ID/keystore.pem  truststore.pem      to be copied to node ID
//!   DIR/host-NAME/keystore.pem                    to be copied to that host; its clients trust ca.pem
//! ```

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use aquifer_peer::node_uri;
use aquifer_tls::first_certificate;
use aquifer_types::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};

/// Far in the future, so that certificates never expire unexpectedly.
pub(crate) const LAST_YEAR: i32 = 2126;

/// Why no certificates were made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertsError {
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
    #[error(
        "{path} already exists; to issue a new certificate for node {node}, remove its directory first, or \
         else omit {node} from --nodes"
    )]
    Exists { path: PathBuf, node: u32 },
    #[error("{path} already exists; to issue a new certificate for the host, remove its directory first")]
    HostExists { path: PathBuf },
    #[error(
        "invalid name '{0}' in --host: expected host names and IP addresses, such as broker-1.example.com,192.0.2.11"
    )]
    NoName(String),
    #[error("node {0} is listed twice in --nodes")]
    Twice(u32),
    #[error("invalid node id {0} in --nodes: the maximum is {max}", max = NodeId::MAX)]
    NoId(u32),
    #[error(
        "found {there} but not {missing}: copy the missing file from where the CA was created, or create a \
         new CA in an empty directory with --dir"
    )]
    HalfCa { there: PathBuf, missing: PathBuf },
    #[error("{path} is not a CA key created by `aquifer certs`: {source}")]
    Ca { path: PathBuf, source: rcgen::Error },
    #[error("cannot create a certificate: {0}")]
    Made(#[from] rcgen::Error),
}

/// Creates certificates for `nodes` below `dir`. An existing CA is reused.
///
/// # Errors
/// A certificate cannot be created. Existing files are never overwritten.
pub(crate) fn make(dir: &Path, nodes: &[u32]) -> Result<(), CertsError> {
    check_nodes(dir, nodes)?;
    let (ca, issuer) = authority(dir)?;
    for &node in nodes {
        let keystore = keystore(dir, node);
        let place = dir.join(format!("node-{node}"));
        fs::create_dir_all(&place).map_err(file(&place))?;
        let key = KeyPair::generate()?;
        let signed = node_params(node)?.signed_by(&key, &issuer)?;
        write(&place.join("truststore.pem"), &ca, 0o644)?;
        write(&keystore, &format!("{}{}", key.serialize_pem(), signed.pem()), 0o600)?;
    }
    Ok(())
}

/// The outcome of requesting a host's certificate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HostKeystore {
    Made(PathBuf),
    /// The existing certificate already has the requested names.
    Kept(PathBuf),
}

/// Creates a listener certificate for a host with these names and addresses. With `if_needed`, an existing certificate is kept if
/// it has them, and is replaced otherwise.
///
/// # Errors
/// The certificate cannot be created. Without `if_needed`, existing files are never overwritten.
pub(crate) fn make_for_host(
    dir: &Path,
    names: &[String],
    if_needed: bool,
) -> Result<HostKeystore, CertsError> {
    if let Some(name) = names.iter().find(|name| !is_name(name)) {
        return Err(CertsError::NoName(name.clone()));
    }
    let place = dir.join(format!("host-{}", names[0]));
    let path = place.join("keystore.pem");
    if path.exists() && !if_needed {
        return Err(CertsError::HostExists { path });
    }
    // Normalizes IP addresses, which have several spellings.
    let shortest = |name: &String| match name.parse::<IpAddr>() {
        Ok(address) => address.to_string(),
        Err(_) => name.clone(),
    };
    let wanted: BTreeSet<String> = names.iter().map(shortest).collect();
    if first_certificate(&path).is_some_and(|found| found.names == wanted) {
        return Ok(HostKeystore::Kept(path));
    }
    let keystore = host_keystore(dir, names)?;
    fs::create_dir_all(&place).map_err(file(&place))?;
    let staged = place.join("keystore.pem.new");
    let _ = fs::remove_file(&staged);
    write(&staged, &keystore, 0o600)?;
    fs::rename(&staged, &path).map_err(file(&path))?;
    Ok(HostKeystore::Made(path))
}

/// Creates a key and a certificate for these names and addresses. The CA in `dir` signs it, and is created if necessary.
pub(crate) fn host_keystore(dir: &Path, names: &[String]) -> Result<String, CertsError> {
    let (_, issuer) = authority(dir)?;
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, &names[0]);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.not_after = date_time_ymd(LAST_YEAR, 1, 1);
    let key = KeyPair::generate()?;
    let signed = params.signed_by(&key, &issuer)?;
    Ok(format!("{}{}", key.serialize_pem(), signed.pem()))
}

/// Whether the name has only characters that are safe in file names and certificates.
fn is_name(name: &str) -> bool {
    let fits = |letter: char| letter.is_ascii_alphanumeric() || "-_.:*".contains(letter);
    !name.is_empty() && !name.starts_with('.') && name.chars().all(fits)
}

/// The certificate and the issuer of the CA in `dir`. Creates the CA if necessary.
pub(crate) fn authority(dir: &Path) -> Result<(String, Issuer<'static, KeyPair>), CertsError> {
    fs::create_dir_all(dir).map_err(file(dir))?;
    let (certificate, key) = (dir.join("ca.pem"), dir.join("ca.key"));
    match (certificate.exists(), key.exists()) {
        (true, true) => {}
        (false, false) => make_ca(&certificate, &key)?,
        (true, false) => return Err(CertsError::HalfCa { there: certificate, missing: key }),
        (false, true) => return Err(CertsError::HalfCa { there: key, missing: certificate }),
    }
    let ca = fs::read_to_string(&certificate).map_err(file(&certificate))?;
    let ca_key = fs::read_to_string(&key).map_err(file(&key))?;
    let unfit = |source| CertsError::Ca { path: key.clone(), source };
    // This command created the CA, so its name and key suffice for signing.
    let issuer = Issuer::new(ca_params()?, KeyPair::from_pem(&ca_key).map_err(unfit)?);
    Ok((ca, issuer))
}

/// Checks all nodes first, so that no certificate is created if one node is rejected.
fn check_nodes(dir: &Path, nodes: &[u32]) -> Result<(), CertsError> {
    for (at, &node) in nodes.iter().enumerate() {
        if NodeId(node) > NodeId::MAX {
            return Err(CertsError::NoId(node));
        }
        if nodes[..at].contains(&node) {
            return Err(CertsError::Twice(node));
        }
        let path = keystore(dir, node);
        if path.exists() {
            return Err(CertsError::Exists { path, node });
        }
    }
    Ok(())
}

fn keystore(dir: &Path, node: u32) -> PathBuf {
    dir.join(format!("node-{node}")).join("keystore.pem")
}

fn ca_params() -> Result<CertificateParams, CertsError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, "Aquifer internal CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_after = date_time_ymd(LAST_YEAR, 1, 1);
    Ok(params)
}

fn make_ca(certificate: &Path, key: &Path) -> Result<(), CertsError> {
    let issuer = CertifiedIssuer::self_signed(ca_params()?, KeyPair::generate()?)?;
    write(key, &issuer.key().serialize_pem(), 0o600)?;
    write(certificate, &issuer.pem(), 0o644)
}

fn node_params(node: u32) -> Result<CertificateParams, CertsError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, format!("Aquifer node {node}"));
    let uri = node_uri(NodeId(node)).as_str().try_into()?;
    params.subject_alt_names.push(SanType::URI(uri));
    // Each node is a server to some and a client to others.
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.not_after = date_time_ymd(LAST_YEAR, 1, 1);
    Ok(params)
}

/// Creates a new file.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let create = || -> io::Result<File> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(text.as_bytes())?;
        Ok(file)
    };
    create().map(drop).map_err(file(path))
}

fn file(path: &Path) -> impl Fn(io::Error) -> CertsError {
    let path = path.to_owned();
    move |source| CertsError::File { path: path.clone(), source }
}

/// Instructions for installing the certificates.
pub(crate) fn advice(dir: &Path, nodes: &[u32]) -> String {
    let mut text = String::new();
    for node in nodes {
        text.push_str(&format!("Copy {}/node-{node}/ to node {node}.\n", dir.display()));
    }
    text.push_str(&format!(
        "\nAdd to each node's configuration, replacing DIR with the copied directory:\n\n    \
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL\n    \
         listener.name.controller.ssl.keystore.location=DIR/keystore.pem\n    \
         listener.name.controller.ssl.truststore.location=DIR/truststore.pem\n\n\
         Do not copy {} to the nodes: anyone with this key can join the cluster as a node.\n",
        dir.join("ca.key").display()
    ));
    text
}

/// Instructions for installing a host's certificate.
pub(crate) fn advice_for_host(keystore: &Path) -> String {
    let ca = keystore.parent().and_then(Path::parent).unwrap_or(Path::new(".")).join("ca.pem");
    format!(
        "Copy {} to the host. Add to its configuration, replacing DIR with the file's directory:\n\n    \
         ssl.keystore.location=DIR/keystore.pem\n    \
         ssl.keystore.type=PEM\n\n\
         Clients must trust {}: set ssl.truststore.location and ssl.truststore.type=PEM in Java, or ssl.ca.location in librdkafka.\n",
        keystore.display(),
        ca.display()
    )
}

#[cfg(test)]
mod tests {
    use aquifer_peer::{Security, TcpTransport, TlsFiles};

    use super::*;

    #[tokio::test]
    async fn a_generated_certificate_is_valid_only_for_its_own_node() {
        let dir = tempfile::tempdir().expect("a directory");
        make(dir.path(), &[1]).expect("made");
        make(dir.path(), &[2]).expect("made with the same CA");
        let files = |node: u32| {
            let keystore = dir.path().join(format!("node-{node}/keystore.pem"));
            let ca = dir.path().join(format!("node-{node}/truststore.pem"));
            Security::Tls(TlsFiles { crl: None, certificate: keystore.clone(), key: keystore, ca })
        };
        for node in [1, 2] {
            TcpTransport::bind("127.0.0.1:0", NodeId(node), &files(node)).await.expect("fits");
        }
        assert!(TcpTransport::bind("127.0.0.1:0", NodeId(1), &files(2)).await.is_err());
    }

    #[test]
    fn a_host_gets_a_certificate_with_all_its_names_that_opens_no_internal_port() {
        let dir = tempfile::tempdir().expect("a directory");
        make(dir.path(), &[1]).expect("made");
        let names = ["broker-1.example.com".to_owned(), "192.0.2.11".to_owned()];
        let made = make_for_host(dir.path(), &names, false).expect("made with the same CA");
        let HostKeystore::Made(keystore) = made else { panic!("there was none: {made:?}") };
        assert!(keystore.ends_with("host-broker-1.example.com/keystore.pem"), "{keystore:?}");
        assert!(
            make_for_host(dir.path(), &names, false)
                .expect_err("it is there")
                .to_string()
                .contains("already exists")
        );
        let ca = dir.path().join("ca.pem");
        let files = TlsFiles { crl: None, certificate: keystore.clone(), key: keystore, ca };
        let error = files.check(NodeId(1)).expect_err("it is no node's").to_string();
        assert!(error.contains("contains no node id"), "{error}");
        for bad in ["", "../x", "a/b", "a b"] {
            assert!(make_for_host(dir.path(), &[bad.to_owned()], false).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_hosts_certificate_is_replaced_if_its_names_change() {
        let dir = tempfile::tempdir().expect("a directory");
        let make = |names: &[&str]| {
            let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
            make_for_host(dir.path(), &names, true).expect("it works")
        };
        let path = dir.path().join("host-a/keystore.pem");
        assert_eq!(make(&["a", "2001:db8:0::1"]), HostKeystore::Made(path.clone()));
        assert_eq!(make(&["a", "2001:db8::1"]), HostKeystore::Kept(path.clone()));
        assert_eq!(make(&["a", "2001:db8::1", "b"]), HostKeystore::Made(path.clone()));
        assert_eq!(make(&["a", "b", "2001:db8::1"]), HostKeystore::Kept(path));
    }

    #[test]
    fn nothing_is_overwritten() {
        let dir = tempfile::tempdir().expect("a directory");
        make(dir.path(), &[1]).expect("made");
        let error = make(dir.path(), &[1]).expect_err("refused").to_string();
        assert!(error.contains("node-1/keystore.pem already exists"), "{error}");
        make(dir.path(), &[2, 1]).expect_err("refused");
        assert!(!dir.path().join("node-2").exists(), "none is made where another is refused");
    }

    #[test]
    fn invalid_input_is_rejected_with_its_reason_and_creates_no_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let refused = |nodes: &[u32]| make(dir.path(), nodes).expect_err("refused").to_string();
        assert_eq!(refused(&[3, 4, 3]), "node 3 is listed twice in --nodes");
        assert!(refused(&[u32::MAX]).contains("the maximum is"));
        assert_eq!(fs::read_dir(dir.path()).expect("it is there").count(), 0);
        make(dir.path(), &[1]).expect("made");
        fs::remove_file(dir.path().join("ca.key")).expect("it was made");
        let error = refused(&[2]);
        assert!(error.contains("ca.key: copy the missing file from where the CA was created"), "{error}");
    }
}
