use std::io;
use std::sync::Arc;

use aquifer_pki::{RejectedCertificate, ServerVerifier, Truststore};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::material::{identity, system_roots, truststore, with_revocations};
use crate::protocols::Protocols;
use crate::{TlsError, TlsOptions};

/// The client's side of TLS.
#[derive(Clone)]
pub struct ClientTls(TlsConnector);

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("ClientTls")
    }
}

impl ClientTls {
    /// Reads keys and certificates. Without a truststore the CAs of the operating system are trusted.
    ///
    /// With `verify_name`, the server's certificate must match the host name, as Java clients require by default.
    ///
    /// # Errors
    /// An option, a key or a certificate is missing or invalid.
    pub fn load(options: &TlsOptions, verify_name: bool) -> Result<Self, TlsError> {
        let Protocols { provider, versions, .. } = Protocols::of(options)?;
        let own = truststore(options)?;
        let is_own = own.is_some();
        let trusted = own.map_or_else(|| system_truststore(options), Ok)?;
        if trusted.is_empty() {
            return Err(TlsError::NoAuthorities);
        }
        let verifier = ServerVerifier::new(trusted, verify_name);
        // Public CAs do not issue server certificates without alternative names.
        let verifier = if is_own { verifier.allowing_common_name() } else { verifier };
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&versions)
            .map_err(TlsError::Protocols)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let config = if options.key.is_some() || options.keystore.is_some() {
            builder.with_client_cert_resolver(identity(options)?.key)
        } else {
            builder.with_no_client_auth()
        };
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    /// Performs the TLS handshake on a new connection to `host`.
    ///
    /// # Errors
    /// The handshake fails, or `host` is not a valid server name.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        self.0.connect(name, socket).await.map_err(RejectedCertificate::unwrapped)
    }

    pub(crate) fn config(&self) -> ClientConfig {
        ClientConfig::clone(self.0.config())
    }
}

/// TLS for an HTTPS client that has no certificate. It trusts the truststore of `options`, or else the CAs of the operating system.
/// Blocks.
///
/// # Errors
/// The truststore cannot be used.
pub fn https_client_config(options: &TlsOptions) -> Result<ClientConfig, TlsError> {
    let trusted = truststore(options)?.map_or_else(|| system_truststore(options), Ok)?;
    let builder = ClientConfig::builder_with_provider(Arc::new(aquifer_pki::provider()))
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Protocols)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(trusted, true)));
    Ok(builder.with_no_client_auth())
}

fn system_truststore(options: &TlsOptions) -> Result<Arc<Truststore>, TlsError> {
    with_revocations(system_roots(), options)
}
