//! Keys and certificates in PEM, from files and from option values.
//!
//! Line breaks are not required anywhere: a value that is continued over several lines of a properties file arrives as one line.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt as _, KeyIvInit as _};
use pkcs8::der::Decode as _;
use pkcs8::{EncryptedPrivateKeyInfoRef, ObjectIdentifier, PrivateKeyInfoRef};
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use rustls::pki_types::PrivateKeyDer;

use crate::store::{KeyChain, StoreError};

/// pbeWithSHAAnd3-KeyTripleDES-CBC, the scheme that Kafka's manual recommends for keys.
const PBE_SHA1_3DES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1.3");
const PBES2: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.5.13");

/// A key and its certificates. An encrypted key needs its password.
pub(crate) fn key_chain(key: &str, chain: &str, password: &str) -> Result<KeyChain, StoreError> {
    let chain = certificates(chain)?;
    let sections = sections(key)?;
    let key = sections.iter().find(|section| section.label.ends_with("PRIVATE KEY"));
    let key = key.filter(|_| !chain.is_empty()).ok_or(StoreError::NoKey)?;
    if key.body.contains("DEK-Info:") {
        return Err(StoreError::KeyFormat("OpenSSL's traditional encryption".to_owned()));
    }
    let key = match key.label.as_str() {
        "PRIVATE KEY" => PrivateKeyDer::Pkcs8(key.decode()?.into()),
        "ENCRYPTED PRIVATE KEY" => PrivateKeyDer::Pkcs8(decrypt(&key.decode()?, password)?.into()),
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(key.decode()?.into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(key.decode()?.into()),
        other => return Err(StoreError::KeyFormat(format!("the format '{}'", other.escape_debug()))),
    };
    Ok(KeyChain { key, chain })
}

/// All certificates of a text, in DER.
pub(crate) fn certificates(text: &str) -> Result<Vec<Vec<u8>>, StoreError> {
    sections(text)?.iter().filter(|section| section.label == "CERTIFICATE").map(Section::decode).collect()
}

struct Section {
    label: String,
    body: String,
}

impl Section {
    fn decode(&self) -> Result<Vec<u8>, StoreError> {
        let text: String = self.body.split_whitespace().collect();
        STANDARD_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| StoreError::Malformed)
    }
}

fn sections(text: &str) -> Result<Vec<Section>, StoreError> {
    // A certificate that is commented out is not trusted. Environment variables deliver `\n` as two characters.
    let text = text.replace('\u{feff}', "").replace(r"\n", "\n");
    let lines = text.split(['\n', '\r']).filter(|line| !line.trim_start().starts_with('#'));
    let text = lines.collect::<Vec<_>>().join("\n");
    let mut sections = Vec::new();
    let mut rest = text.as_str();
    while let Some((before, begun)) = rest.split_once("-----BEGIN ") {
        if before.ends_with(|letter: char| !letter.is_whitespace()) {
            rest = begun;
            continue;
        }
        let (label, begun) = begun.split_once("-----").ok_or(StoreError::Malformed)?;
        let (body, after) =
            begun.split_once(&format!("-----END {label}-----")).ok_or(StoreError::Malformed)?;
        sections.push(Section { label: label.to_owned(), body: body.to_owned() });
        rest = after;
    }
    Ok(sections)
}

/// Decrypts a PKCS #8 key.
fn decrypt(der: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let info = EncryptedPrivateKeyInfo::from_der(der).map_err(|_| StoreError::Malformed)?;
    let scheme = info.encryption_algorithm.oid;
    let unsupported = || StoreError::KeyFormat(format!("an unsupported cipher (scheme {scheme})"));
    let key = match scheme {
        PBES2 => {
            let info = EncryptedPrivateKeyInfoRef::try_from(der).map_err(|_| unsupported())?;
            info.decrypt(password).ok().map(|key| key.as_bytes().to_vec())
        }
        PBE_SHA1_3DES => {
            let parameters = info
                .encryption_algorithm
                .parameters
                .as_ref()
                .and_then(|any| any.decode_as::<Pkcs12PbeParams>().ok());
            decrypt_3des(&parameters.ok_or(StoreError::Malformed)?, info.encrypted_data.as_bytes(), password)
        }
        _ => return Err(unsupported()),
    };
    // A wrong password sometimes yields valid padding.
    key.filter(|key| PrivateKeyInfoRef::try_from(key.as_slice()).is_ok()).ok_or(StoreError::KeyPassword)
}

fn decrypt_3des(parameters: &Pkcs12PbeParams, encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let derive = |purpose, bytes| {
        derive_key_utf8::<sha1::Sha1>(
            password,
            parameters.salt.as_bytes(),
            purpose,
            parameters.iterations,
            bytes,
        )
        .ok()
    };
    let (key, iv) = (derive(Pkcs12KeyType::EncryptionKey, 24)?, derive(Pkcs12KeyType::Iv, 8)?);
    cbc::Decryptor::<des::TdesEde3>::new_from_slices(&key, &iv)
        .ok()?
        .decrypt_padded_vec::<Pkcs7>(encrypted)
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAQID\nBA==\n-----END CERTIFICATE-----\n";

    #[test]
    fn any_style_of_line_break_is_accepted_and_so_is_none() {
        for line_break in ["\n", "\r\n", " ", "", r"\n", "\n    "] {
            let text = format!("\u{feff}{}", ONE.repeat(2).replace('\n', line_break));
            assert_eq!(certificates(&text).expect(&text), [[1, 2, 3, 4]; 2]);
        }
    }

    #[test]
    fn commented_out_certificates_are_skipped_and_truncated_ones_are_errors() {
        for commented in [
            format!("# {ONE}"),
            format!("off{ONE}"),
            ONE.lines().flat_map(|line| ["#", line, "\n"]).collect(),
        ] {
            assert_eq!(certificates(&format!("{commented}{ONE}")).expect("one is left").len(), 1);
        }
        assert!(matches!(certificates(&ONE[..33]), Err(StoreError::Malformed)));
    }
}
