//! A listener loads a renewed certificate, unless clients that accept the present one may reject it.

use std::fs;
use std::path::PathBuf;

use aquifer_runtime::Clock;
use aquifer_tls::{StoreOverrides, Tls, TlsOptions};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use tempfile::TempDir;

const HOST: &str = "broker.example.org";
/// The start of the year 2030.
const NOW_MS: i64 = 1_893_456_000_000;
const YEAR_MS: i64 = 366 * 24 * 3600 * 1000;

type Ca = CertifiedIssuer<'static, KeyPair>;

fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(hosts).expect("valid names");
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    params
}

fn ca_until(name: &str, parent: Option<&Ca>, year: i32) -> Ca {
    let (mut params, key) = (params(name, &[]), KeyPair::generate().expect("a key"));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(year, 1, 1);
    let signed = match parent {
        Some(parent) => Ca::signed_by(params, key, parent),
        None => Ca::self_signed(params, key),
    };
    signed.expect("signed")
}

fn ca(name: &str, parent: Option<&Ca>) -> Ca {
    ca_until(name, parent, 2100)
}

/// A keystore with a certificate of `issuer`, followed by the certificates of `chain`.
fn issued(params: &CertificateParams, issuer: &Ca, chain: &[&Ca]) -> String {
    let key = KeyPair::generate().expect("a key");
    let own = params.signed_by(&key, issuer).expect("signed").pem();
    [key.serialize_pem(), own].into_iter().chain(chain.iter().map(|ca| ca.pem())).collect()
}

fn keystore(issuer: &Ca, chain: &[&Ca]) -> String {
    changed(issuer, chain, |_| {})
}

fn changed(issuer: &Ca, chain: &[&Ca], change: fn(&mut CertificateParams)) -> String {
    let mut params = params("broker", &[HOST, "192.0.2.1"]);
    change(&mut params);
    issued(&params, issuer, chain)
}

struct Listener {
    dir: TempDir,
    tls: Tls,
}

impl Listener {
    fn start(keystore: &str, trusted: &[&Ca]) -> Self {
        Self::with(keystore, trusted, "none", Clock::simulated(NOW_MS).0)
    }

    fn with(keystore: &str, trusted: &[&Ca], client_auth: &str, clock: Clock) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let truststore: String = trusted.iter().map(|ca| ca.pem()).collect();
        let options = TlsOptions {
            keystore: Some(install(&dir, "keystore.pem", keystore)),
            keystore_type: "PEM".to_owned(),
            truststore: (!trusted.is_empty()).then(|| install(&dir, "truststore.pem", &truststore)),
            truststore_type: "PEM".to_owned(),
            client_auth: client_auth.to_owned(),
            ..TlsOptions::default()
        };
        let hosts = vec![HOST.to_owned(), "192.0.2.1".to_owned()];
        Self { tls: Tls::load(options, clock).expect("it loads").advertising(hosts), dir }
    }

    /// Replaces the keystore, and returns the reason if the listener refuses it.
    fn renew(&self, keystore: &str) -> Option<String> {
        install(&self.dir, "keystore.pem", keystore);
        let is_reloaded = self.tls.reload();
        assert_eq!(is_reloaded, self.tls.refusal().is_none());
        self.tls.refusal()
    }
}

fn install(dir: &TempDir, name: &str, text: &str) -> PathBuf {
    let (staged, path) = (dir.path().join("staged"), dir.path().join(name));
    fs::write(&staged, text).and_then(|()| fs::rename(staged, &path)).expect("written");
    path
}

#[test]
fn a_worse_certificate_is_refused_until_the_file_is_corrected() {
    let root = ca("root", None);
    let (middle, next) = (ca("middle", Some(&root)), ca("next", Some(&root)));
    let (expired, namesake) = (ca_until("old", Some(&root), 2020), ca("root", None));
    let no_ca =
        Ca::signed_by(params("no CA", &[]), KeyPair::generate().expect("a key"), &root).expect("signed");
    let with = |change| changed(&middle, &[&middle], change);
    let cases = [
        (keystore(&no_ca, &[&no_ca]), "ends at the issuer 'CN=no CA'"),
        (keystore(&middle, &[]), "ends at the issuer 'CN=middle'"),
        (keystore(&middle, &[&root]), "ends at the issuer 'CN=middle'"),
        (keystore(&next, &[&middle]), "ends at the issuer 'CN=next'"),
        (keystore(&ca("other", None), &[]), "ends at the issuer 'CN=other'"),
        (keystore(&namesake, &[]), "has another key"),
        (keystore(&middle, &[&root, &middle]), "wrong order"),
        (keystore(&expired, &[&expired]), "'CN=old' has expired"),
        (issued(&params("broker", &[HOST]), &middle, &[&middle]), "advertised host '192.0.2.1'"),
        (with(|it| it.not_after = date_time_ymd(2029, 1, 1)), "'CN=broker' has expired"),
        (with(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]), "serverAuth"),
        (with(|it| it.key_usages = vec![KeyUsagePurpose::KeyEncipherment]), "digitalSignature"),
        ("half".to_owned(), "no private key"),
    ];
    // An intermediate in the broker's truststore does not help clients.
    for trusted in [&[][..], &[&root, &middle, &next]] {
        let listener = Listener::start(&keystore(&middle, &[&middle]), trusted);
        for (keystore, expected) in &cases {
            let refusal = listener.renew(keystore).expect(expected);
            assert!(refusal.contains(expected) && refusal.contains("keystore.pem"), "{refusal}");
            assert!(!listener.tls.reload() && listener.tls.refusal() == Some(refusal));
            assert_eq!(listener.tls.flaws(), [""; 0], "the previous certificate is in use");
        }
        assert_eq!(listener.renew(&keystore(&middle, &[&middle])), None);
    }
}

#[test]
fn a_certificate_that_is_no_worse_is_loaded() {
    let (root, other) = (ca("root", None), ca("other", None));
    let (middle, next) = (ca("middle", Some(&root)), ca("next", Some(&root)));
    let complete = keystore(&middle, &[&middle]);
    let named = |name, hosts| issued(&params(name, hosts), &middle, &[&middle]);
    let expired = changed(&middle, &[&middle], |it| it.not_after = date_time_ymd(2029, 1, 1));
    for (case, present, new) in [
        ("a new intermediate", &complete, &keystore(&next, &[&next])),
        ("a spare intermediate", &complete, &keystore(&next, &[&middle, &next])),
        ("no intermediate is needed", &complete, &keystore(&root, &[])),
        ("a first intermediate", &keystore(&root, &[]), &complete),
        ("the root is omitted", &keystore(&middle, &[&middle, &root]), &complete),
        ("a repaired chain", &keystore(&middle, &[]), &complete),
        ("a wildcard", &complete, &named("renamed", &["*.example.org", "192.0.2.1"])),
        ("a common name", &complete, &named(HOST, &["192.0.2.1"])),
        ("a name that is not advertised", &named("a", &[HOST, "spare"]), &named("a", &[HOST])),
        ("an expired certificate", &expired, &keystore(&other, &[])),
    ] {
        assert_eq!(Listener::start(present, &[]).renew(new), None, "{case}");
    }
    assert_eq!(Listener::start(&complete, &[&other]).renew(&keystore(&other, &[])), None, "a trusted CA");
}

#[test]
fn a_postdated_certificate_is_loaded_when_it_becomes_valid_and_does_not_delay_a_truststore() {
    let (root, (clock, time)) = (ca("root", None), Clock::simulated(NOW_MS));
    let listener = Listener::with(&keystore(&root, &[]), &[&root], "required", clock);
    let postdated = changed(&root, &[], |it| it.not_before = date_time_ymd(2031, 1, 1));
    assert!(listener.renew(&postdated).is_some_and(|refusal| refusal.contains("not valid yet")));

    install(&listener.dir, "truststore.pem", &ca("clients", None).pem());
    assert!(!listener.tls.reload());
    let own = aquifer_tls::pem_certificate(&listener.dir.path().join("truststore.pem")).expect("written");
    let now = rustls::pki_types::UnixTime::now();
    let truststore = listener.tls.truststore().expect("clients are verified");
    assert_eq!(truststore.verify_for_both_roles(&own.into(), &[], now), Ok(()));

    time.advance(YEAR_MS);
    assert!(listener.tls.reload() && listener.tls.refusal().is_none());
}

#[test]
fn a_worse_dynamic_keystore_is_rejected_but_a_start_loads_it() {
    let listener = Listener::start(&keystore(&ca("root", None), &[]), &[]);
    let path = install(&listener.dir, "other.pem", &keystore(&ca("other", None), &[]));
    let overrides =
        StoreOverrides::read(|name| (name == "ssl.keystore.location").then(|| path.display().to_string()));
    let error = listener.tls.check_overrides(overrides.clone()).expect_err("another CA").to_string();
    assert!(error.contains("other.pem") && error.contains("restart the node"), "{error}");
    listener.tls.follow(move || overrides.clone());
    assert!(listener.tls.reload());
}

#[test]
fn the_files_alone_show_a_missing_name_and_a_chain_that_does_not_verify() {
    let root = ca("root", None);
    let middle = ca("middle", Some(&root));
    let flaws = |keystore: String, trusted: &[&Ca]| Listener::start(&keystore, trusted).tls.flaws().concat();
    assert_eq!(flaws(keystore(&middle, &[&middle]), &[&root]), "");
    assert_eq!(flaws(keystore(&middle, &[]), &[&middle]), "", "the site trusts the intermediate");
    assert_eq!(flaws(keystore(&middle, &[]), &[]), "", "the issuer may be a root");
    for found in [
        flaws(keystore(&middle, &[]), &[&root]),
        flaws(keystore(&middle, &[]), &[&root, &middle]),
        flaws(keystore(&middle, &[&root]), &[]),
    ] {
        assert!(found.contains("ends at the issuer 'CN=middle'"), "{found}");
    }
    assert!(flaws(issued(&params("broker", &["192.0.2.1"]), &root, &[]), &[]).contains(HOST));
}
