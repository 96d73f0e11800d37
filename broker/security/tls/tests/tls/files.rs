//! Keystore files: errors include their remedy, and changed files are reloaded while the listener runs.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use aquifer_options::{Nothing, Options, Secret};
use aquifer_runtime::Clock;
use aquifer_tls::{Tls, TlsOptions, ValidityProblem};
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

const DAY: u64 = 24 * 3600;

/// A key and a certificate that is valid between these numbers of days from now.
fn keystore(from: i64, until: i64) -> (String, String) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    let now = UNIX_EPOCH + Duration::from_millis(Clock::system().wall_ms().unsigned_abs());
    let at = |days: i64| match u64::try_from(days) {
        Ok(days) => (now + Duration::from_secs(days * DAY)).into(),
        Err(_) => (now - Duration::from_secs(days.unsigned_abs() * DAY)).into(),
    };
    (params.not_before, params.not_after) = (at(from), at(until));
    let certificate = params.self_signed(&key).expect("a certificate");
    (key.serialize_pem(), certificate.pem())
}

fn options(path: &Path) -> TlsOptions {
    TlsOptions {
        keystore: Some(path.to_owned()),
        keystore_type: "PEM".to_owned(),
        ..TlsOptions::read(&Nothing).expect("defaults are sound")
    }
}

fn written(text: &str) -> (TempDir, TlsOptions) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("keystore.pem");
    fs::write(&path, text).expect("written");
    let options = options(&path);
    (dir, options)
}

fn refused(options: TlsOptions) -> String {
    Tls::load(options, Clock::system()).expect_err("it cannot be used").to_string()
}

#[test]
fn keystore_errors_name_the_file_the_reason_and_the_remedy() {
    let ((key, certificate), (other, _)) = (keystore(-1, 400), keystore(-1, 400));
    let cases = [
        (other + &certificate, "does not match the first certificate"),
        (certificate.clone(), "no private key"),
        (key.clone(), "no private key with a certificate"),
    ];
    for (text, reason) in cases {
        let (_dir, options) = written(&text);
        let error = refused(options);
        assert!(error.contains("ssl.keystore.location '") && error.contains("keystore.pem"), "{error}");
        assert!(error.contains(reason), "{error}");
    }
    let (_dir, pem) = written(&(key + &certificate));
    let as_pkcs12 = TlsOptions { keystore_type: "PKCS12".to_owned(), ..pem.clone() };
    assert!(refused(as_pkcs12).contains("truststore.type to the file's format"));
    let missing = refused(options(Path::new("/nowhere/keystore.pem")));
    assert!(missing.contains("/nowhere/keystore.pem") && missing.contains("or create the file"), "{missing}");
    let asks = TlsOptions { client_auth: "required".to_owned(), ..pem };
    assert!(refused(asks).contains("ssl.truststore.location is missing"));
}

#[test]
fn a_wrong_password_is_reported_without_revealing_it() {
    let (key, certificate) = keystore(-1, 400);
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("keystore.p12");
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate").to_vec();
    let key = KeyPair::from_pem(&key).expect("a key").serialize_der();
    let chain = p12_keystore::PrivateKeyChain::new(
        "1",
        p12_keystore::PrivateKey::from_der(&key).expect("a key"),
        [p12_keystore::Certificate::from_der(&der(&certificate)).expect("a certificate")],
    );
    let mut store = p12_keystore::KeyStore::new();
    store.add_entry("broker", p12_keystore::KeyStoreEntry::PrivateKeyChain(chain));
    fs::write(&path, store.writer("right").write().expect("a store")).expect("written");
    let with = |password: &str| TlsOptions {
        keystore_type: "PKCS12".to_owned(),
        keystore_password: Some(Secret::new(password)),
        ..options(&path)
    };
    Tls::load(with("right"), Clock::system()).expect("it opens");
    let error = refused(with("hush-hush"));
    assert!(error.contains("keystore.p12") && error.contains("ssl.keystore.password"), "{error}");
    assert!(!error.contains("hush"), "{error}");
}

#[test]
fn expiring_expired_and_not_yet_valid_certificates_are_reported() {
    let concern = |from, until| {
        let (key, certificate) = keystore(from, until);
        let (_dir, options) = written(&(key + &certificate));
        Tls::load(options, Clock::system()).expect("clients decide about the time").concern()
    };
    assert_eq!(concern(-1, 400), None);
    assert!(
        matches!(concern(-1, 10), Some(soon @ ValidityProblem::ExpiresSoon { .. }) if !soon.is_refused())
    );
    let ended = concern(-9, -5).expect("it has ended");
    assert!(ended.is_refused() && ended.to_string().contains("expired 5 days ago"), "{ended}");
    assert!(matches!(concern(5, 9), Some(ValidityProblem::NotYetValid { .. })));
}

/// The certificate that a new connection is shown.
async fn shown(tls: &Tls, address: std::net::SocketAddr, listener: &TcpListener, trusted: &str) -> bool {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(trusted.as_bytes()).expect("a certificate")).expect("a root");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = async {
        let socket = TcpStream::connect(address).await.expect("accepted");
        let name = ServerName::try_from("localhost").expect("a name");
        tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, socket).await
    };
    let server = async { tls.accept(listener.accept().await.expect("a client").0).await };
    let (client, _) = tokio::join!(client, server);
    client.is_ok()
}

#[tokio::test]
async fn a_reload_uses_new_files_and_ignores_broken_ones() {
    let ((key, old), (new_key, new)) = (keystore(-1, 400), keystore(-1, 500));
    let (dir, options) = written(&(key + &old));
    let tls = Arc::new(Tls::load(options, Clock::system()).expect("it loads"));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let path = dir.path().join("keystore.pem");
    let ends = tls.ends_at();
    assert!(shown(&tls, address, &listener, &old).await);

    fs::write(&path, "half").expect("written");
    assert!(!tls.reload(), "the old one stays");
    assert!(shown(&tls, address, &listener, &old).await);
    fs::write(&path, new_key + &new).expect("written");
    assert!(tls.reload(), "the new one is taken");
    assert!(!tls.reload(), "once");
    assert!(shown(&tls, address, &listener, &new).await);
    assert!(!shown(&tls, address, &listener, &old).await);
    assert!(tls.ends_at() > ends);
}
