//! Lists as `openssl ca` writes them. `openssl verify -crl_check` is the reference for the verdicts.

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::*;
use crate::algorithms::ALGORITHMS;
use crate::{Reason, Role, Truststore};

const CONFIG: &str = "
    [ca]\n default_ca=own
    [own]\n database=index\n default_md=sha256\n default_crl_days=7\n unique_subject=no
    [req]\n distinguished_name=own\n string_mask=utf8only
    [printable]\n distinguished_name=own\n string_mask=default
    [authority]\n basicConstraints=critical,CA:TRUE\n keyUsage=keyCertSign,cRLSign
    [no_lists]\n basicConstraints=critical,CA:TRUE\n keyUsage=keyCertSign
    [leaf]\n crlDistributionPoints=URI:file:///1.crl
    [key_id]\n authorityKeyIdentifier=keyid
    [first]\n issuingDistributionPoint=critical,fullname:URI:file:///1.crl
    [second]\n issuingDistributionPoint=critical,fullname:URI:file:///2.crl
    [users]\n issuingDistributionPoint=critical,onlyuser:TRUE
    [authorities]\n issuingDistributionPoint=critical,onlyCA:TRUE
    [attributes]\n issuingDistributionPoint=critical,onlyAA:TRUE
    [stolen]\n issuingDistributionPoint=critical,onlysomereasons:keyCompromise
    [not_stolen]\n issuingDistributionPoint=critical,@reasons
    [reasons]\n onlysomereasons=CACompromise,affiliationChanged,superseded,cessationOfOperation,certificateHold,\
    privilegeWithdrawn,AACompromise\n";
const EC: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";
const EXPIRED: &str = "-crl_lastupdate 20200101000000Z -crl_nextupdate 20200201000000Z";
const FUTURE: &str = "-crl_lastupdate 21400101000000Z -crl_nextupdate 21400201000000Z";
const UNCOVERED: Result<(), Reason> = Err(Reason::NoCurrentList);

/// `root` has issued the CAs `old` and `new`, which have the same name. `new` has issued `user`.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().expect("a directory"));
        site.write("config", CONFIG.as_bytes());
        site.write("index", b"");
        site.issue("root", "/CN=Root", "authority", EC);
        for name in ["old", "new"] {
            site.issue(
                name,
                "/title=a/CN=Issuing~CA",
                "authority",
                &format!("{EC} -CA root -CAkey root.key"),
            );
        }
        site.issue("user", "/CN=user", "leaf", &format!("{EC} -CA new -CAkey new.key"));
        site
    }

    /// A tilde stands for a space within an argument.
    fn run(&self, words: &str) -> Output {
        let words = words.split_whitespace().map(|word| word.replace('~', " "));
        Command::new("openssl").args(words).current_dir(&self.0).output().expect("these tests need openssl")
    }

    fn openssl(&self, words: &str) -> Vec<u8> {
        let done = self.run(words);
        assert!(done.status.success(), "{words}: {}", String::from_utf8_lossy(&done.stderr));
        done.stdout
    }

    fn write(&self, name: &str, content: &[u8]) {
        fs::write(self.0.path().join(name), content).expect("written");
    }

    fn issue(&self, name: &str, subject: &str, kind: &str, more: &str) {
        self.openssl(&format!("req -x509 -config config -nodes -subj {subject} -extensions {kind} -keyout {name}.key -out {name} {more}"));
    }

    fn list(&self, ca: &str, more: &str) -> Vec<u8> {
        self.openssl(&format!("ca -config config -cert {ca} -keyfile {ca}.key -gencrl {more}"))
    }

    fn revoke_user(&self) {
        self.openssl("ca -config config -cert new -keyfile new.key -revoke user");
    }

    fn der(&self, name: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.0.path().join(name)).expect("a certificate")
    }

    fn store(&self, trusted: &str, lists: &[u8]) -> Result<Truststore, CrlError> {
        self.write("lists", lists);
        let trusted: Vec<_> = trusted.split(' ').map(|name| self.der(name)).collect();
        Truststore::new(&trusted).expect("valid").with_revocations(&self.0.path().join("lists"), true)
    }

    /// The verdict on `user`, who presents both CAs.
    #[track_caller]
    fn verdict(&self, trusted: &str, lists: &[u8]) -> Result<(), Reason> {
        let chain = (&self.der("user"), &[self.der("old"), self.der("new")][..]);
        let verdict = self.store(trusted, lists).expect("usable").verify(
            chain,
            Role::Client,
            ALGORITHMS.all,
            UnixTime::now(),
        );
        // OpenSSL combines the lists for several reasons only with -extended_crl.
        let reference =
            self.run("verify -crl_check -extended_crl -trusted root -untrusted new -CRLfile lists user");
        assert_eq!(
            verdict.is_ok(),
            reference.status.success(),
            "trusting {trusted}: {verdict:?}, {reference:?}"
        );
        verdict
    }

    /// The problems of these lists, with which the time of the next update must agree.
    #[track_caller]
    fn problems(&self, trusted: &str, lists: &[Vec<u8>]) -> String {
        let store = self.store(trusted, &lists.concat()).expect("usable");
        let (lists, now) = (store.revocations().expect("lists"), UnixTime::now().as_secs().cast_signed());
        let problems: String = lists.problems(now).collect();
        assert_eq!(lists.next_update(now) >= now, problems.is_empty());
        problems
    }
}

#[test]
#[ignore = "needs openssl"]
fn only_a_list_of_the_issuers_key_covers_a_certificate() {
    let site = Site::new();
    let cases = [("root", ""), ("old new", ""), ("old new user", "")].into_iter();
    for (trusted, version) in
        cases.chain(["root", "new", "root old", "user"].map(|it| (it, "-crlexts key_id")))
    {
        assert_eq!(site.verdict(trusted, &site.list("old", version)), UNCOVERED);
        assert_eq!(site.verdict(trusted, &site.list("new", version)), Ok(()));
    }
    site.revoke_user();
    assert_eq!(site.verdict("old new", &site.list("old", "")), Err(Reason::Revoked));
}

#[test]
#[ignore = "needs openssl"]
fn the_issuer_needs_the_key_usage_for_lists() {
    let site = Site::new();
    site.issue("new", "/title=a/CN=Issuing~CA", "no_lists", "-key new.key -CA root -CAkey root.key");
    for trusted in ["root", "new"] {
        assert_eq!(site.verdict(trusted, &site.list("new", "")), UNCOVERED);
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_partial_list_covers_only_its_scope() {
    let site = Site::new();
    let verdict = |scopes: &str| {
        let lists = scopes.split(' ').flat_map(|scope| site.list("new", &format!("-crlexts {scope}")));
        site.verdict("new", &lists.collect::<Vec<_>>())
    };
    for scopes in ["authorities", "attributes", "stolen", "not_stolen", "second"] {
        assert_eq!(verdict(scopes), UNCOVERED, "{scopes}");
    }
    for scopes in ["users", "second first", "stolen not_stolen"] {
        assert_eq!(verdict(scopes), Ok(()), "{scopes}");
    }
    site.revoke_user();
    assert_eq!(verdict("stolen"), Err(Reason::Revoked));
}

#[test]
#[ignore = "needs openssl"]
fn a_list_may_encode_its_issuer_differently() {
    let site = Site::new();
    site.issue("alias", "/title=A/CN=~ISSUING~~ca", "authority", "-key new.key -section printable");
    assert_eq!(site.verdict("new", &site.list("alias", "")), Ok(()));
    site.revoke_user();
    assert_eq!(site.verdict("new", &site.list("alias", "")), Err(Reason::Revoked));
}

#[test]
#[ignore = "needs openssl"]
fn each_key_and_each_part_expires_separately() {
    let site = Site::new();
    let pair = |ca, [current, expired]: [&str; 2]| {
        [
            site.list("new", &format!("-crlexts {current}")),
            site.list(ca, &format!("-crlexts {expired} {EXPIRED}")),
        ]
    };
    for trusted in ["old new", "root"] {
        assert_eq!(site.problems(trusted, &pair("new", ["key_id"; 2])), "");
        assert!(site.problems(trusted, &pair("old", ["key_id"; 2])).contains("has expired"));
        assert!(site.problems(trusted, &pair("old", ["users"; 2])).contains("has expired"));
        assert!(site.problems(trusted, &pair("new", ["first", "second"])).contains("2.crl"));
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_list_is_current_only_between_its_dates() {
    let site = Site::new();
    for (dates, problem) in [(EXPIRED, "has expired"), (FUTURE, "is not valid yet")] {
        assert_eq!(site.verdict("new", &site.list("new", dates)), UNCOVERED);
        assert!(site.problems("new", &[site.list("new", dates)]).contains(problem));
    }
    // A connection outlives the list of its handshake, and the CA's clock is a minute ahead.
    let store = site.store("new", &site.list("new", FUTURE)).expect("usable");
    let (since, now) = (UnixTime::now(), rcgen::date_time_ymd(2140, 1, 1).unix_timestamp() - 60);
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.unsigned_abs()));
    assert_eq!(
        store.verify_since((&site.der("user"), &[]), Role::Client, ALGORITHMS.all, since, now),
        Ok(())
    );
}

#[test]
#[ignore = "needs openssl"]
fn byte_order_marks_and_a_final_newline_are_ignored() {
    let site = Site::new();
    site.revoke_user();
    let pem = site.list("new", "");
    let der = CertificateRevocationListDer::from_pem_slice(&pem).expect("a list").to_vec();
    let marked = ["\u{feff}".as_bytes(), &pem].concat();
    let utf16 = String::from_utf8_lossy(&marked).encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files = [marked.repeat(2), utf16, [&der[..], b"\r\n"].concat()];
    assert_eq!(files.map(|file| site.store("new", &file).ok()?.revoked()), [Some(1); 3]);
    for file in [der.repeat(2), [pem, der].concat()] {
        assert!(matches!(site.store("new", &file), Err(CrlError::Mixed)));
    }
}

#[test]
#[ignore = "needs openssl"]
fn pss_signatures_are_verified_with_any_salt() {
    let site = Site::new();
    // With 2049 bits, the encoded message is a byte shorter than the modulus.
    for key in ["rsa:2048", "rsa:2049 -pkeyopt rsa_keygen_primes:3"] {
        site.issue("rsa", "/CN=RSA", "authority", &format!("-newkey {key}"));
        for (hash, salt) in [("sha256", "max"), ("sha384", "0"), ("sha512", "20")] {
            let pem = site.list(
                "rsa",
                &format!("-md {hash} -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:{salt}"),
            );
            let der = CertificateRevocationListDer::from_pem_slice(&pem).expect("a list").to_vec();
            site.store("rsa", &der).expect("usable");
            for at in [der.windows(3).position(|it| it == b"RSA").expect("the issuer"), der.len() - 1] {
                let mut changed = der.clone();
                changed[at] ^= b'a' - b'A';
                assert!(matches!(site.store("rsa", &changed), Err(CrlError::Signature(_))));
            }
        }
    }
}
