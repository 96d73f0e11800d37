//! The HTTP client for a node's own endpoints: its HTTP port and its admin socket.

use std::error::Error;
use std::io;
use std::iter::successors;
use std::net::SocketAddr;
use std::sync::Arc;

use aquifer_pki::RejectedCertificate;
use aquifer_runtime::Resolver;
use reqwest::ClientBuilder;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rustls::{ClientConfig, InvalidMessage, RootCertStore};

use crate::{ClientTls, remedy};

/// Returns a builder for an HTTP/1.1 client that ignores proxy variables and follows no redirects, so that a password goes only to
/// the requested address. Without `tls` the client trusts no certificate.
pub fn http_client(tls: Option<&ClientTls>) -> ClientBuilder {
    // reqwest needs a TLS configuration even for plain HTTP.
    let config = tls.map_or_else(trusting_nothing, ClientTls::config);
    reqwest::Client::builder()
        .tls_backend_preconfigured(config)
        .dns_resolver(Arc::new(HttpResolver))
        .http1_only()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .pool_max_idle_per_host(0)
}

/// Makes an HTTP client use the process's [`Resolver`].
#[derive(Debug)]
pub struct HttpResolver;

impl Resolve for HttpResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = Resolver::system().resolve(name.as_str()).await?;
            // The client replaces port 0 with that of the URL.
            Ok(Box::new(addresses.into_iter().map(|ip| SocketAddr::new(ip, 0))) as Addrs)
        })
    }
}

fn trusting_nothing() -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(aquifer_pki::provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default protocol versions")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth()
}

/// Returns the root cause of a failed request, with the remedy if a TLS option would help. reqwest's own message omits the cause.
pub fn http_failure(error: &reqwest::Error) -> String {
    let causes = || successors(Some(error as &(dyn Error + 'static)), |&cause| cause.source());
    // `source` skips an I/O error that another I/O error wraps.
    let outer = causes().find_map(|cause| cause.downcast_ref::<io::Error>());
    let Some(cause) = successors(outer, |&outer| outer.get_ref()?.downcast_ref::<io::Error>()).last() else {
        return causes().last().unwrap_or(error).to_string();
    };
    let tls_error = cause.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    if tls_error == Some(&rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) {
        // The remedy for Kafka listeners names `security.protocol`, which does not apply to an HTTP address.
        return "the port does not use TLS: remove https:// from the address".to_owned();
    }
    match (RejectedCertificate::of(cause), remedy(cause)) {
        (Some(rejected), _) => rejected.to_string(),
        (None, Some(remedy)) => format!("{cause}; {remedy}"),
        (None, None) => cause.to_string(),
    }
}
