//! Reads keystores and truststores in the PEM, JKS and PKCS #12 formats.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use aquifer_options::Secret;
use aquifer_pki::UnusableEntry;
use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use rustls::pki_types::PrivateKeyDer;

use crate::{TlsError, jks, pem};

/// Largest store that is read. A bundle of all public CAs has a few hundred KiB.
const MAX_BYTES: u64 = 64 << 20;

/// The value of `ssl.keystore.type` or `ssl.truststore.type`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Format {
    Pem,
    /// JKS or PKCS #12: Java reads either, whichever of the two the type says.
    Java,
}

impl Format {
    pub(crate) fn named(option: &'static str, name: &str) -> Result<Self, TlsError> {
        match name.to_ascii_uppercase().as_str() {
            "PEM" => Ok(Self::Pem),
            "JKS" | "PKCS12" => Ok(Self::Java),
            _ => {
                let known =
                    "use JKS, PKCS12 or PEM; `keytool -importkeystore` converts other types".to_owned();
                Err(TlsError::Unknown { option, name: name.to_owned(), known })
            }
        }
    }
}

/// A private key with its certificate chain, leaf first.
pub(crate) struct KeyChain {
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) chain: Vec<Vec<u8>>,
}

impl std::fmt::Debug for KeyChain {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "KeyChain({} certificates)", self.chain.len())
    }
}

/// Why a store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// It cannot be read.
    #[error("cannot be read: {0}{remedy}", remedy = unreadable(.0))]
    Io(#[from] std::io::Error),
    /// The store does not have the configured format.
    #[error("is not a {expected} file: set ssl.keystore.type or ssl.truststore.type to the file's format")]
    OtherFormat {
        /// The configured format.
        expected: &'static str,
    },
    /// It is damaged.
    #[error("is corrupt: create the file again, or copy it again from its source")]
    Malformed,
    /// The store password is wrong.
    #[error(
        "has a different password than configured (ssl.keystore.password, ssl.truststore.password), or is corrupt; check with \
         `keytool -list -keystore FILE`"
    )]
    Password,
    /// The key password is wrong.
    #[error("has a private key that the configured password does not decrypt: set ssl.key.password")]
    KeyPassword,
    /// The key is in a form that cannot be read.
    #[error(
        "has a key that uses {0}: convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD -out NEW`"
    )]
    KeyFormat(String),
    /// It is a directory, a pipe or a device.
    #[error("is not a regular file: correct the option")]
    NotAFile,
    /// It exceeds the size limit.
    #[error("is larger than {MAX_BYTES} bytes: correct the option")]
    TooLarge,
    /// One of the trusted certificates cannot be parsed.
    #[error(transparent)]
    Entry(#[from] UnusableEntry),
    /// There is no key.
    #[error(
        "has no private key with a certificate: add the key and its certificate chain, with the broker's certificate first"
    )]
    NoKey,
    /// There is no certificate.
    #[error("has no trusted certificate: import the CA certificate (`keytool -importcert`)")]
    NoAuthority,
}

/// What to do about a file that cannot be read.
fn unreadable(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::PermissionDenied => {
            "; give the node's user read access to the file (for example with `chown root:aquifer FILE` and `chmod 640 FILE`) \
             and access to its directories"
        }
        std::io::ErrorKind::NotFound => "; correct the path, or create the file",
        _ => "",
    }
}

/// The first key of a file, with its certificates.
pub(crate) fn key_chain(
    path: &Path,
    format: Format,
    password: Option<&Secret>,
    key_password: Option<&Secret>,
) -> Result<KeyChain, StoreError> {
    let bytes = read(path)?;
    let password = password.map_or("", Secret::reveal);
    let key_password = key_password.map_or(password, Secret::reveal);
    let (key, chain) = match format {
        Format::Pem => {
            let text = pem_text(&bytes)?;
            return pem::key_chain(&text, &text, key_password);
        }
        Format::Java if is_jks(&bytes) => {
            let keys = jks::read(&bytes, Some(password))?.keys;
            let found = keys.into_iter().find(|found| !found.chain.is_empty()).ok_or(StoreError::NoKey)?;
            (jks::decrypt(found.encrypted_key, key_password)?, found.chain)
        }
        Format::Java => {
            let store = pkcs12(&bytes, password)?;
            let mut entries = store.entries();
            let found = entries.find_map(|(_, entry)| match entry {
                KeyStoreEntry::PrivateKeyChain(found) if !found.certs().is_empty() => Some(found),
                _ => None,
            });
            let found = found.ok_or(StoreError::NoKey)?;
            let chain = found.certs().iter().map(|certificate| certificate.as_der().to_vec()).collect();
            (found.key().as_der().to_vec(), chain)
        }
    };
    Ok(KeyChain { key: PrivateKeyDer::Pkcs8(key.into()), chain })
}

/// The trusted certificates in a file. As in Java, a key entry contributes its leaf certificate, but not the rest of its chain.
pub(crate) fn trusted(
    path: &Path,
    format: Format,
    password: Option<&Secret>,
) -> Result<Vec<Vec<u8>>, StoreError> {
    let bytes = read(path)?;
    let password = password.map(Secret::reveal);
    match format {
        Format::Pem => pem::certificates(&pem_text(&bytes)?),
        Format::Java if is_jks(&bytes) => {
            let store = jks::read(&bytes, password)?;
            let own = store.keys.into_iter().filter_map(|entry| entry.chain.into_iter().next());
            Ok(store.trusted.into_iter().chain(own).collect())
        }
        Format::Java => {
            let store = pkcs12(&bytes, password.unwrap_or_default())?;
            let trusted = store.entries().filter_map(|(_, entry)| match entry {
                KeyStoreEntry::Certificate(certificate) => Some(certificate),
                KeyStoreEntry::PrivateKeyChain(key) => key.certs().first(),
                KeyStoreEntry::Secret(_) => None,
            });
            Ok(trusted.map(|certificate| certificate.as_der().to_vec()).collect())
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES { Err(StoreError::TooLarge) } else { Ok(bytes) }
}

/// Comments between the sections may be in any encoding.
fn pem_text(bytes: &[u8]) -> Result<String, StoreError> {
    let text = String::from_utf8_lossy(bytes);
    if text.contains(char::REPLACEMENT_CHARACTER) && !text.contains("-----BEGIN ") {
        return Err(StoreError::OtherFormat { expected: "PEM" });
    }
    Ok(text.into_owned())
}

fn is_jks(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0xFE, 0xED, 0xFE, 0xED])
}

fn pkcs12(bytes: &[u8], password: &str) -> Result<KeyStore, StoreError> {
    // A PKCS #12 file begins with an ASN.1 sequence.
    if bytes.first() != Some(&0x30) {
        return Err(StoreError::OtherFormat { expected: "JKS or PKCS12" });
    }
    KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed).map_err(|_| StoreError::Password)
}
