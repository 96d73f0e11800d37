//! Keys, certificates and stores as `openssl` makes them, in handshakes between a listener and a client.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use aquifer_options::Secret;
use aquifer_runtime::Clock;
use aquifer_tls::{ClientTls, RejectedCertificate, StoreOverrides, Tls, TlsOptions, https_client_config};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const RSA: &str = "rsa -pkeyopt rsa_keygen_bits:2048";
const CA: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign";
const LEAF: &str = "subjectAltName=DNS:localhost";
/// No extensions.
const VERSION_1: &str = "";

/// A directory with a CA `ca` and a certificate `broker`.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().expect("a directory"));
        site.issue("ca", "ca", P256, CA, "");
        site.issue("broker", "ca", P256, LEAF, "");
        site
    }

    fn openssl(&self, words: &str) -> String {
        let done = Command::new("openssl").args(words.split_whitespace()).current_dir(&self.0).output();
        let done = done.expect("these tests need openssl");
        let (out, errors) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
        assert!(done.status.success(), "openssl {words}: {errors}");
        (out + errors).into_owned()
    }

    /// Makes `NAME.key` and `NAME.crt`.
    fn issue(&self, name: &str, issuer: &str, key: &str, extensions: &str, signing: &str) {
        self.openssl(&format!("genpkey -out {name}.key -algorithm {key}"));
        self.openssl(&format!("req -new -key {name}.key -subj /CN={name} -out request"));
        let issuer = match issuer == name {
            true => format!("-signkey {name}.key"),
            false => format!("-CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial"),
        };
        self.write("extensions", extensions);
        let extensions = match extensions {
            VERSION_1 if self.openssl("x509 -help").contains("-x509v1") => "-x509v1",
            VERSION_1 => "",
            _ => "-extfile extensions",
        };
        self.openssl(&format!(
            "x509 -req -days 90 -in request -out {name}.crt {issuer} {extensions} {signing}"
        ));
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Option<PathBuf> {
        fs::write(self.0.path().join(name), content).expect("written");
        Some(self.0.path().join(name))
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).expect("it exists")
    }

    fn der(&self, name: &str) -> Vec<u8> {
        let pem = self.read(&format!("{name}.crt"));
        CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate").to_vec()
    }

    /// The options of a side that presents `chain`, with the key of its first, and trusts `trusted`.
    fn side(&self, chain: &[&str], trusted: &[&str]) -> TlsOptions {
        let pem =
            |names: &[&str]| names.iter().map(|name| self.read(&format!("{name}.crt"))).collect::<String>();
        TlsOptions {
            key: Some(Secret::new(self.read(&format!("{}.key", chain[0])))),
            chain: Some(Secret::new(pem(chain))),
            authorities: Some(Secret::new(pem(trusted))),
            client_auth: "required".to_owned(),
            ..TlsOptions::default()
        }
    }

    /// The user that a listener with this truststore sees, or its error; the same in both versions of TLS.
    async fn user(&self, chain: &[&str], trusted: &[&str]) -> Result<String, String> {
        let (listener, client) = (self.side(&["broker"], trusted), self.side(chain, &["ca"]));
        let old = TlsOptions { protocols: vec!["TLSv1.2".to_owned()], ..client.clone() };
        let user = handshake(&listener, &client, true).await.0;
        assert_eq!(user, handshake(&listener, &old, true).await.0, "TLS 1.3 and 1.2");
        user
    }

    /// A JKS file with one trusted certificate and one key entry, whose key no password opens.
    fn jks(&self, password: &str, trusted: &str, key_chain: &[&str]) -> Option<PathBuf> {
        let sized = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
        let entry = |tag: u32| [&tag.to_be_bytes()[..], &[0, 1, b'0' + tag as u8], &[0; 8]].concat();
        let certificate = |name: &str| [b"\0\x05X.509", &sized(&self.der(name))[..]].concat();
        let mut body = [0xFEED_FEED_u32, 2, 2].map(u32::to_be_bytes).concat();
        body.extend([entry(1), sized(b"locked"), (key_chain.len() as u32).to_be_bytes().to_vec()].concat());
        body.extend(key_chain.iter().flat_map(|name| certificate(name)));
        body.extend([entry(2), certificate(trusted)].concat());
        let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&password, &b"Mighty Aphrodite"[..], &body].concat());
        self.write("store.jks", [&body, sum.as_ref()].concat())
    }
}

/// The listener's verdict with the user's name, and the client's verdict.
async fn handshake(
    listener: &TlsOptions,
    client: &TlsOptions,
    verify_name: bool,
) -> (Result<String, String>, Result<(), String>) {
    let tls = Tls::load(listener.clone(), Clock::system()).expect("the listener's options are usable");
    handshake_with(&tls, client, verify_name).await
}

async fn handshake_with(
    tls: &Tls,
    client: &TlsOptions,
    verify_name: bool,
) -> (Result<String, String>, Result<(), String>) {
    let client = ClientTls::load(client, verify_name).expect("the client's options are usable");
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("bound");
    let (accepted, connected) =
        tokio::join!(async { tls.accept(socket.accept().await.expect("a client").0).await }, async {
            client.connect("localhost", TcpStream::connect(address).await.expect("accepted")).await
        },);
    let rejection = |error: std::io::Error| match RejectedCertificate::of(&error) {
        Some(_) => error.to_string(),
        None => format!("no rejection: {error}"),
    };
    let user = accepted.map(|(_, user)| user.map(|user| user.name().to_owned()).unwrap_or_default());
    (user.map_err(rejection), connected.map(drop).map_err(rejection))
}

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(verdict: Result<T, String>, subject: &str, reason: &str) {
    let error = verdict.expect_err("it is rejected");
    assert!(
        error.starts_with(&format!("the certificate of '{subject}'")) && error.contains(reason),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn only_cas_vouch_for_other_certificates() {
    let site = Site::new();
    for (issuer, extensions) in [
        ("ca", "basicConstraints=CA:FALSE"),
        ("ca", VERSION_1),
        ("partner", "basicConstraints=CA:FALSE"),
        ("partner", "subjectKeyIdentifier=hash"),
        ("partner", "basicConstraints=CA:TRUE\nkeyUsage=digitalSignature"),
    ] {
        site.issue("partner", issuer, P256, extensions, "");
        site.issue("admin", "partner", P256, LEAF, "");
        assert_eq!(site.user(&["partner"], &["partner"]).await.as_deref(), Ok("CN=partner"), "{extensions}");
        assert_rejected(site.user(&["admin"], &["ca", "partner"]).await, "CN=admin", "is not a CA");
        assert_rejected(site.user(&["admin", "partner"], &["ca", "partner"]).await, "CN=admin", "rejected");
        let (listener, client) = (site.side(&["admin"], &["ca"]), site.side(&["broker"], &["partner"]));
        assert_rejected(handshake(&listener, &client, true).await.1, "CN=admin", "is not a CA");
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_replaced_truststore_is_not_used_while_dynamic_files_are_missing() {
    let site = Site::new();
    site.issue("next", "next", P256, CA, "");
    site.issue("ann", "ca", P256, LEAF, "");
    site.issue("bob", "next", P256, LEAF, "");
    let tls = Tls::load(site.side(&["broker"], &["ca"]), Clock::system()).expect("the options are usable");
    let dir = site.0.path().to_owned();
    tls.follow(move || {
        StoreOverrides::read(|name| match name.rsplit_once('.') {
            Some((store, "location")) => Some(dir.join(store).display().to_string()),
            _ => Some("PEM".to_owned()),
        })
    });
    let admitted = async || {
        let ann = handshake_with(&tls, &site.side(&["ann"], &["ca"]), true).await.0;
        let bob = handshake_with(&tls, &site.side(&["bob"], &["ca"]), true).await.0;
        (ann.is_ok(), bob.is_ok())
    };
    assert_eq!(admitted().await, (true, false));
    assert!(!tls.reload());
    assert_eq!(admitted().await, (false, false), "both files are missing");

    site.write("ssl.truststore", site.read("next.crt"));
    assert!(!tls.reload());
    assert_eq!(admitted().await, (false, true), "only the keystore is missing");

    site.write("ssl.keystore", site.read("broker.key") + &site.read("broker.crt"));
    assert!(tls.reload());
    site.write("ssl.truststore", "half written");
    assert!(!tls.reload());
    assert_eq!(admitted().await, (false, true), "a damaged file keeps its last good contents");
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_trusted_certificate_matches_by_its_bytes_and_keeps_its_limits() {
    let site = Site::new();
    site.issue("ann", "ann", P256, "basicConstraints=critical,CA:TRUE", "");
    assert_eq!(site.user(&["ann"], &["ann"]).await.as_deref(), Ok("CN=ann"));

    site.issue("bob", "bob", P256, LEAF, "");
    site.write("first.crt", site.read("bob.crt"));
    site.issue("bob", "bob", P256, LEAF, "");
    assert_rejected(site.user(&["bob"], &["first"]).await, "CN=bob", "is not a CA");

    site.issue("web", "web", P256, "extendedKeyUsage=serverAuth", "");
    assert_rejected(site.user(&["web"], &["web"]).await, "CN=web", "clientAuth");

    let mut params = rcgen::CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    params.distinguished_name.push(rcgen::DnType::CommonName, "old");
    let key = rcgen::KeyPair::generate().expect("a key");
    site.write("old.key", key.serialize_pem());
    site.write("old.crt", params.self_signed(&key).expect("a certificate").pem());
    assert_rejected(site.user(&["old"], &["old"]).await, "CN=old", "expired");
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn clients_trust_a_self_signed_server_only_if_the_truststore_has_its_certificate() {
    let site = Site::new();
    // `openssl req -x509` marks its certificates as CAs by default.
    for is_ca in ["TRUE", "FALSE"] {
        let extensions = format!("{LEAF}\nbasicConstraints=critical,CA:{is_ca}");
        site.issue("server", "server", P256, &extensions, "");
        site.write("namesake.crt", site.read("server.crt"));
        site.issue("server", "server", P256, &extensions, "");
        let listener = TlsOptions { client_auth: "none".to_owned(), ..site.side(&["server"], &["ca"]) };
        let tls = Tls::load(listener, Clock::system()).expect("the listener's options are usable");
        for (entry, is_trusted) in [("server", true), ("namesake", false)] {
            let client = site.side(&["broker"], &[entry]);
            assert_eq!(handshake_with(&tls, &client, true).await.1.is_ok(), is_trusted, "CA:{is_ca}");

            let https = TlsConnector::from(Arc::new(https_client_config(&client).expect("a truststore")));
            let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let stream = TcpStream::connect(socket.local_addr().expect("bound")).await.expect("connected");
            let accepting = tls.accept(socket.accept().await.expect("a client").0);
            let connecting = https.connect("localhost".try_into().expect("a name"), stream);
            assert_eq!(tokio::join!(accepting, connecting).1.is_ok(), is_trusted, "HTTPS, CA:{is_ca}");
        }
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn version_1_certificates_are_verified_like_others() {
    let site = Site::new();
    site.issue("root", "root", P256, VERSION_1, "");
    site.issue("middle", "root", P256, CA, "");
    site.issue("ann", "middle", P256, VERSION_1, "");
    assert!(site.openssl("x509 -in ann.crt -text").contains("Version: 1"));
    assert_eq!(site.user(&["ann", "middle", "root"], &["root"]).await.as_deref(), Ok("CN=ann"));
    assert_rejected(site.user(&["ann"], &["root"]).await, "CN=ann", "ssl.truststore.location");

    let mut altered = site.der("ann");
    let name = altered.windows(5).position(|bytes| bytes == b"\x0c\x03ann").expect("the subject") + 2;
    altered[name..name + 3].copy_from_slice(b"bob");
    let pem = format!("-----BEGIN CERTIFICATE-----{}-----END CERTIFICATE-----", STANDARD.encode(altered));
    site.write("bob.crt", pem);
    site.write("bob.key", site.read("ann.key"));
    assert_rejected(site.user(&["bob", "middle"], &["root"]).await, "CN=bob", "signature");

    let (listener, client) = (site.side(&["ann", "middle"], &["ca"]), site.side(&["broker"], &["root"]));
    assert_eq!(handshake(&listener, &client, false).await.1, Ok(()));
    assert!(handshake(&listener, &client, true).await.1.is_err(), "it has no host name");
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn sha1_is_accepted_in_the_chains_of_clients_only() {
    let site = Site::new();
    site.issue("rsa", "rsa", RSA, CA, "");
    site.issue("ann", "rsa", P256, LEAF, "-sha1");
    assert_eq!(site.user(&["ann"], &["rsa"]).await.as_deref(), Ok("CN=ann"));
    let (listener, client) = (site.side(&["ann"], &["ca"]), site.side(&["broker"], &["rsa"]));
    assert_rejected(handshake(&listener, &client, true).await.1, "CN=ann", "SHA-256 or better");
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_subject_without_a_rule_is_a_rejection() {
    let site = Site::new();
    let client = site.side(&["broker"], &["ca"]);
    let listener = TlsOptions { names: "RULE:^OU=(.*)$/$1/".to_owned(), ..client.clone() };
    assert_rejected(handshake(&listener, &client, true).await.0, "CN=broker", "ssl.principal.mapping.rules");
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn keys_are_read_in_each_form() {
    let site = Site::new();
    site.issue("rsa", "ca", RSA, LEAF, "");
    let client = site.side(&["broker"], &["ca"]);
    let with = |name: &str, command: &str, password: &str| {
        let key = site.openssl(&format!("{command} -in {name}.key -passout pass:right"));
        TlsOptions {
            keystore: site.write("keystore.pem", key + &site.read(&format!("{name}.crt"))),
            keystore_type: "pem".to_owned(),
            key_password: Some(Secret::new(password)),
            ..TlsOptions::default()
        }
    };
    let refusal = |options| Tls::load(options, Clock::system()).expect_err("it cannot be read").to_string();
    for name in ["rsa", "broker"] {
        assert_eq!(handshake(&with(name, "pkey -traditional", ""), &client, true).await.1, Ok(()), "{name}");
    }
    for scheme in ["-v1 PBE-SHA1-3DES", "-v2 des3", "-v2 aes-256-cbc"] {
        let command = format!("pkcs8 -topk8 {scheme}");
        assert_eq!(handshake(&with("rsa", &command, "right"), &client, true).await.1, Ok(()), "{scheme}");
        assert!(refusal(with("rsa", &command, "wrong")).contains("ssl.key.password"), "{scheme}");
    }
    assert!(refusal(with("rsa", "pkey -traditional -aes256", "right")).contains("openssl pkcs8 -topk8"));
    let other_type = TlsOptions { keystore_type: "JCEKS".to_owned(), ..with("rsa", "pkey", "") };
    assert!(refusal(other_type).contains("ssl.keystore.type contains 'JCEKS'"));
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_jks_truststore_needs_no_password_and_no_key() {
    let site = Site::new();
    site.issue("other", "other", P256, CA, "");
    site.issue("ann", "other", P256, LEAF, "");
    site.issue("bob", "other", P256, LEAF, "");
    let listener = |password: Option<&str>| TlsOptions {
        authorities: None,
        truststore: site.jks("changeit", "ca", &["ann", "other"]),
        truststore_type: "jks".to_owned(),
        truststore_password: password.map(Secret::new),
        ..site.side(&["broker"], &["ca"])
    };
    for listener in [listener(None), listener(Some("changeit"))] {
        let user = async |name: &str| handshake(&listener, &site.side(&[name], &["ca"]), true).await.0;
        assert_eq!(user("broker").await.as_deref(), Ok("CN=broker"));
        assert_eq!(user("ann").await.as_deref(), Ok("CN=ann"), "the certificate of a key entry is trusted");
        assert_rejected(user("bob").await, "CN=bob", "is not trusted");
    }
    assert!(Tls::load(listener(Some("wrong")), Clock::system()).is_err());
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn unsupported_protocols_and_suites_are_skipped_unless_nothing_is_left() {
    const CBC: &str = "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA384";
    let site = Site::new();
    let client = site.side(&["broker"], &["ca"]);
    let listener = |protocols: &[&str], suites: &[&str]| TlsOptions {
        protocols: protocols.iter().copied().map(str::to_owned).collect(),
        cipher_suites: suites.iter().copied().map(str::to_owned).collect(),
        ..client.clone()
    };
    let mixed =
        listener(&["TLSv1.3", "TLSv1.2", "TLSv1.1"], &[CBC, "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"]);
    assert_eq!(handshake(&mixed, &client, true).await.1, Ok(()), "TLS 1.2, as TLS 1.3 has no suite");
    let notices = Tls::load(mixed, Clock::system()).expect("it loads").notices();
    assert!(notices[0].contains("TLSv1.1") && notices[1].contains(CBC), "{notices:?}");
    for unusable in [
        listener(&["TLSv1.1"], &[]),
        listener(&["TLSv1.2", "TLS1.3"], &[]),
        listener(&["TLSv1.2"], &[CBC]),
        listener(&["TLSv1.2"], &["TLS_AES_256_GCM_SHA384"]),
    ] {
        assert!(Tls::load(unusable, Clock::system()).is_err());
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_broker_without_dns_names_is_known_by_its_common_name() {
    let site = Site::new();
    site.issue("narrow", "ca", P256, &format!("{CA}\nnameConstraints=permitted;DNS:example.org"), "");
    let no_names = "basicConstraints=CA:FALSE";
    for (chain, extensions, trusted, is_accepted) in [
        (["localhost", "ca"], no_names, "ca", true),
        (["localhost", "ca"], VERSION_1, "ca", true),
        (["localhost", "ca"], "subjectAltName=IP:192.0.2.1", "ca", true),
        (["localhost", "ca"], "subjectAltName=DNS:other", "ca", false),
        (["other", "ca"], no_names, "ca", false),
        (["localhost", "narrow"], no_names, "ca", false),
        (["localhost", "narrow"], no_names, "narrow", false),
    ] {
        site.issue(chain[0], chain[1], P256, extensions, "");
        let (_, verdict) =
            handshake(&site.side(&chain, &["ca"]), &site.side(&["broker"], &[trusted]), true).await;
        assert_eq!(verdict.is_ok(), is_accepted, "{chain:?} {extensions} {trusted}: {verdict:?}");
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn every_curve_signs_with_every_digest() {
    let site = Site::new();
    for curve in ["P-256", "P-384", "P-521"] {
        let key = format!("ec -pkeyopt ec_paramgen_curve:{curve}");
        site.issue("root", "root", &key, CA, "");
        site.write("first.crt", site.read("root.crt"));
        for digest in ["-sha256", "-sha384", "-sha512"] {
            site.issue("ann", "root", &key, LEAF, digest);
            assert_eq!(site.user(&["ann"], &["root"]).await.as_deref(), Ok("CN=ann"), "{curve} {digest}");
        }
        site.issue("root", "root", &key, CA, "");
        assert_rejected(site.user(&["ann"], &["root"]).await, "CN=ann", "signature");

        site.write("ann.key", site.openssl("pkey -traditional -in ann.key"));
        let (listener, client) = (site.side(&["ann"], &["ca"]), site.side(&["broker"], &["first"]));
        assert_eq!(handshake(&listener, &client, true).await.1, Ok(()), "{curve}");
    }
}
