//! Binds the node's ports at the beginning of a start, so that a port in use is reported before anything has changed. Connections
//! are refused until the broker listens.

use std::sync::Arc;

use aquifer_image::Endpoint;
use aquifer_oauth::OAuthBearer;
use aquifer_peer::{Reserved, listen_on, reserve};
use aquifer_runtime::{Clock, TaskGroup};
use aquifer_settings::{HttpSettings, Listener, bound_host};
use aquifer_tls::{Tls, TlsError, TlsOptions};
use tokio::net::TcpListener;

use crate::http::Protection;
use crate::logins::Logins;

/// A port cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot listen on {address} ({option}): {source}; another process may be using the port, or the address may not belong to this machine"
)]
struct ListenError {
    option: &'static str,
    address: String,
    source: std::io::Error,
}

/// The TLS configuration of a listener is unusable.
#[derive(Debug, thiserror::Error)]
#[error("cannot set up TLS for the listener '{listener}': {error}")]
pub(crate) struct CertificateError {
    listener: String,
    error: TlsError,
}

/// Reads the keys and certificates of one port, to which clients connect through `hosts`.
///
/// # Errors
/// A key or certificate is unusable. The error names the file, the cause and the remedy.
pub(crate) fn certificates(
    listener: &str,
    options: &TlsOptions,
    hosts: Vec<String>,
) -> Result<Tls, CertificateError> {
    Tls::load(options.clone(), Clock::system())
        .map(|tls| tls.advertising(hosts))
        .map_err(|error| CertificateError { listener: listener.to_owned(), error })
}

/// The host that a listener tells its clients to connect to.
pub(crate) fn advertised_host(listener: &Listener) -> String {
    listener.advertised.as_ref().map_or(&listener.host, |(host, _)| host).clone()
}

/// The bound ports of `listeners`, which do not accept connections yet.
pub(crate) struct Bound(Vec<BoundListener>);

struct BoundListener {
    address: String,
    reserved: Reserved,
    endpoint: Endpoint,
    tls: Option<Arc<Tls>>,
    logins: Option<Logins>,
}

impl Bound {
    /// Binds the ports.
    ///
    /// # Errors
    /// A port is in use, or an address does not belong to this machine.
    pub(crate) async fn to(listeners: &[Listener]) -> aquifer_lifecycle::Result<Self> {
        let mut bound = Vec::new();
        for listener in listeners {
            let host = bound_host(&listener.host);
            let address = format!("{host}:{}", listener.port);
            let reserved = match reserve((host, listener.port)).await {
                Ok(reserved) => reserved,
                Err(source) => return Err(ListenError { option: "listeners", address, source }.into()),
            };
            let port = reserved.local_addr()?.port();
            let (host, port) = listener.advertised.clone().unwrap_or_else(|| (listener.host.clone(), port));
            let endpoint =
                Endpoint { listener: listener.name.clone(), host, port, security: listener.protocol };
            let tls = listener
                .tls
                .as_ref()
                .map(|options| certificates(&listener.name, options, vec![advertised_host(listener)]))
                .transpose()?;
            let logins = match &listener.sasl {
                Some(settings) => Some(Logins::open(&listener.name, settings, listeners).await?),
                None => None,
            };
            bound.push(BoundListener { address, reserved, endpoint, tls: tls.map(Arc::new), logins });
        }
        Ok(Self(bound))
    }

    /// The advertised addresses of the listeners.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.0.iter().map(|bound| bound.endpoint.clone()).collect()
    }

    /// The certificates by listener name.
    pub(crate) fn certificates(&self) -> Vec<(String, Arc<Tls>)> {
        let of = |bound: &BoundListener| Some((bound.endpoint.listener.clone(), bound.tls.clone()?));
        self.0.iter().filter_map(of).collect()
    }

    /// The OAUTHBEARER mechanisms by listener name.
    pub(crate) fn identity_providers(&self) -> Vec<(String, Arc<OAuthBearer>)> {
        let of = |bound: &BoundListener| {
            Some((bound.endpoint.listener.clone(), bound.logins.as_ref()?.oauth.clone()?))
        };
        self.0.iter().filter_map(of).collect()
    }

    /// Starts to accept connections. The keys of the SASL mechanisms are refreshed in `tasks`.
    ///
    /// # Errors
    /// Another process took the same port at the same moment, and was the first to listen.
    pub(crate) fn listen(
        self,
        tasks: &TaskGroup,
    ) -> aquifer_lifecycle::Result<Vec<aquifer_server::Listener>> {
        let listening =
            self.0.into_iter().map(|BoundListener { address, reserved, endpoint, tls, logins }| {
                let socket = reserved.listen();
                let socket = socket.map_err(|source| ListenError { option: "listeners", address, source })?;
                let sasl = logins.map(|logins| logins.serve(tasks));
                Ok(aquifer_server::Listener { name: endpoint.listener, socket, tls, sasl })
            });
        listening.collect()
    }
}

/// Listens on `http.listen`, which also responds while the node starts.
pub(crate) async fn bind_http(
    settings: &HttpSettings,
    listeners: &[Listener],
) -> aquifer_lifecycle::Result<Option<(TcpListener, Protection)>> {
    let Some(address) = &settings.listen else { return Ok(None) };
    let refused = |source| ListenError { option: "http.listen", address: address.to_owned(), source };
    // The port advertises no address, so its clients probably use one of these.
    let own_host = address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']).to_owned());
    let hosts = listeners.iter().map(advertised_host).chain(own_host).collect();
    let tls = settings.tls.as_ref().map(|options| certificates("http", options, hosts)).transpose()?;
    let protection = Protection { tls: tls.map(Arc::new), password: settings.password.clone() };
    Ok(Some((listen_on(address).await.map_err(refused)?, protection)))
}
