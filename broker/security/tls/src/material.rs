//! Loads the key that a port presents and the certificates that it trusts, as the options specify.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use aquifer_pki::{Truststore, certified_key, hosts, validity};
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;

use crate::store::{self, Format, StoreError};
use crate::{StoreSource, TlsError, TlsOptions, pem};

/// A key with its certificates.
pub(crate) struct Identity {
    pub(crate) place: StoreSource,
    pub(crate) key: Arc<SingleCertAndKey>,
    /// The leaf certificate comes first.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The validity period of the leaf certificate, in seconds since 1970.
    pub(crate) validity: (i64, i64),
}

pub(crate) fn identity(options: &TlsOptions) -> Result<Identity, TlsError> {
    let format = Format::named("ssl.keystore.type", &options.keystore_type)?;
    let key_password = options.key_password.as_ref();
    let (place, found) = match (&options.key, &options.chain, &options.keystore) {
        (Some(key), Some(chain), _) => {
            let password = key_password.map_or("", |password| password.reveal());
            let place = StoreSource { option: "ssl.keystore.key", path: None };
            (place, pem::key_chain(key.reveal(), chain.reveal(), password))
        }
        (_, _, Some(path)) => {
            let place = StoreSource { option: "ssl.keystore.location", path: Some(path.clone()) };
            (place, store::key_chain(path, format, options.keystore_password.as_ref(), key_password))
        }
        _ => return Err(TlsError::NoKeystore),
    };
    let found = found.map_err(|error| TlsError::Store { place: place.clone(), error })?;
    let validity = found.chain.first().and_then(|own| validity(own)).unwrap_or((i64::MIN, i64::MAX));
    let chain: Vec<_> = found.chain.into_iter().map(CertificateDer::from).collect();
    match certified_key(chain.clone(), &found.key) {
        Ok(key) => Ok(Identity { place, key, chain, validity }),
        Err(error) => Err(TlsError::Key { place, error }),
    }
}

/// The truststore that the options name, if they name one.
pub(crate) fn truststore(options: &TlsOptions) -> Result<Option<Arc<Truststore>>, TlsError> {
    let format = Format::named("ssl.truststore.type", &options.truststore_type)?;
    let (place, found) = match (&options.authorities, &options.truststore) {
        (Some(text), _) => (
            StoreSource { option: "ssl.truststore.certificates", path: None },
            pem::certificates(text.reveal()),
        ),
        (None, Some(path)) => {
            let place = StoreSource { option: "ssl.truststore.location", path: Some(path.clone()) };
            (place, store::trusted(path, format, options.truststore_password.as_ref()))
        }
        (None, None) => return Ok(None),
    };
    let store = found.and_then(|found| match found.as_slice() {
        [] => Err(StoreError::NoAuthority),
        found => Ok(Truststore::new(found)?),
    });
    with_revocations(store.map_err(|error| TlsError::Store { place, error })?, options).map(Some)
}

/// The CAs of the operating system.
pub(crate) fn system_roots() -> Truststore {
    Truststore::of_parsable(&rustls_native_certs::load_native_certs().certs)
}

/// Adds the revocation lists that the options name.
pub(crate) fn with_revocations(store: Truststore, options: &TlsOptions) -> Result<Arc<Truststore>, TlsError> {
    match &options.crl {
        Some(path) => {
            let store = store.with_revocations(path, options.requires_crl);
            store.map(Arc::new).map_err(|error| TlsError::Crl { path: path.clone(), error })
        }
        None if options.requires_crl => Err(TlsError::NoCrl),
        None => Ok(Arc::new(store)),
    }
}

/// The expiry time and the names of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// When the certificate expires, in seconds since 1970.
    pub ends_at: i64,
    /// The host names and addresses that it is for.
    pub names: BTreeSet<String>,
}

/// The first certificate of a PEM file; `None` if it has none. Blocks.
pub fn first_certificate(path: &Path) -> Option<Certificate> {
    let first = pem_certificate(path)?;
    Some(Certificate { ends_at: validity(&first)?.1, names: hosts(&first) })
}

/// The same certificate in DER.
pub fn pem_certificate(path: &Path) -> Option<Vec<u8>> {
    store::trusted(path, Format::Pem, None).ok()?.into_iter().next()
}
