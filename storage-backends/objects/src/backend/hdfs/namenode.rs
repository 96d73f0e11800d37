//! A second connection to the active NameNode, through `hadoop-native`.
//!
//! Unlike `hdfs-native`, that library verifies the NameNode's principal and protection, and reports why a NameNode has closed a
//! connection. No call of `hdfs-native` starts while this connection is down. It also carries the calls that `hdfs-native` lacks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hadoop_native::HadoopError;
use hadoop_native::config::Configuration;
use hadoop_native::rpc::{RpcCallError, RpcConnection, RpcConnectionSettings};
use hadoop_native::security::gssapi::SpnegoSession;
use hadoop_native::security::{ClientAuth, KerberosCredentials, KerberosServerPrincipal};
use hdfs_native::HdfsError;
use parking_lot::Mutex;
use prost::Message;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::addresses::Addresses;
use super::client::FAILOVER_PAUSE;
use super::failure::{carry, failure};
use super::rejection;
use super::security::{FALLBACK, Provided, Security};
use super::site::{self, Properties};
use crate::options::HdfsOptions;

/// How often all NameNodes of a name service are tried while none is active.
const ROUNDS: u32 = 5;

#[derive(Debug)]
pub(super) struct NameNode {
    authority: String,
    /// The `host:port` of each NameNode.
    pub(super) names: Vec<String>,
    addresses: Arc<Addresses>,
    /// Whether a name stands for several NameNodes.
    needs_resolving: bool,
    pub(super) security: Security,
    config: Configuration,
    /// The configuration for a NameNode without Kerberos, if one is acceptable.
    fallback: Option<Configuration>,
    auth: Option<Arc<ClientAuth>>,
    threads: Handle,
    /// After one NameNode's rejection, the others have this long to accept the connection.
    patience: Duration,
    active: Mutex<Option<Arc<Verified>>>,
    /// Lets concurrent calls share one new connection.
    connecting: tokio::sync::Semaphore,
}

/// A connection to a NameNode that provides the configured protection.
#[derive(Debug)]
struct Verified {
    connection: RpcConnection<()>,
    provided: Provided,
}

impl NameNode {
    /// Does not contact the cluster.
    pub(super) fn new(
        authority: &str,
        options: &HdfsOptions,
        config: &Properties,
        security: Security,
        addresses: Arc<Addresses>,
        threads: Handle,
        patience: Duration,
    ) -> Result<Self, HadoopError> {
        let keytab = options.keytab.as_ref().map(|keytab| keytab.to_string_lossy().into_owned());
        let kerberos =
            KerberosCredentials::new(options.principal.clone(), keytab, options.ticket_cache.clone())?;
        let configure = |allows_fallback: bool| {
            let settings =
                config.clone().into_iter().chain([(FALLBACK.to_owned(), allows_fallback.to_string())]);
            Configuration::new(Some(site::NO_DIRECTORY.to_owned()), Some(settings.collect()))
        };
        Ok(Self {
            authority: authority.to_owned(),
            names: site::namenodes(config, authority),
            addresses,
            needs_resolving: site::needs_resolving(config, authority),
            config: configure(false)?,
            fallback: security.allows_fallback.then(|| configure(true)).transpose()?,
            security,
            auth: kerberos.map(ClientAuth::new),
            threads,
            patience,
            active: Mutex::default(),
            connecting: tokio::sync::Semaphore::new(1),
        })
    }

    /// Connects if necessary. Fails unless the active NameNode accepts this client and provides the configured protection.
    pub(super) async fn verify(&self) -> Result<Provided, HdfsError> {
        Ok(self.verified().await?.provided)
    }

    /// Makes the next call verify the NameNode again.
    pub(super) fn disconnect(&self) {
        self.active.lock().take();
    }

    /// Makes a call that may be repeated.
    pub(super) async fn call<Response: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<Response, HdfsError> {
        let known = self.verified().await?;
        let response = match call(&known.connection, method, request).await {
            Err(error) if is_standby(&error) || !known.connection.is_alive() => {
                self.active.lock().take_if(|active| Arc::ptr_eq(active, &known));
                call(&self.verified().await?.connection, method, request).await
            }
            response => response,
        };
        response.map_err(convert)
    }

    fn current(&self) -> Option<Arc<Verified>> {
        self.active.lock().clone().filter(|active| active.connection.is_alive())
    }

    async fn verified(&self) -> Result<Arc<Verified>, HdfsError> {
        if let Some(active) = self.current() {
            return Ok(active);
        }
        let is_name_service = self.names.len() > 1 || self.needs_resolving;
        let mut retries = 1..if is_name_service { ROUNDS } else { 1 };
        loop {
            match Box::pin(self.reconnect()).await {
                Err(error) if failure(&error).kind.is_transient() && retries.next().is_some() => {}
                result => return result,
            }
            sleep(FAILOVER_PAUSE).await;
        }
    }

    async fn reconnect(&self) -> Result<Arc<Verified>, HdfsError> {
        let _turn = self.connecting.acquire().await;
        if let Some(active) = self.current() {
            return Ok(active);
        }
        self.log_in().await?;
        let active = Arc::new(self.find_active().await?);
        *self.active.lock() = Some(Arc::clone(&active));
        Ok(active)
    }

    /// Obtains a ticket. The library would do that during its handshake, but would discard the cause of a failure.
    async fn log_in(&self) -> Result<(), HdfsError> {
        let Some(auth) = self.auth.clone() else { return Ok(()) };
        // A session acquires the credentials when it is created, and uses the name of the service only in its first step.
        let login = move || {
            let Err(error) = SpnegoSession::with_auth("host", "localhost", Some(Arc::clone(&auth))) else {
                return Ok(());
            };
            let explained =
                auth.credentials().and_then(|credentials| rejection::of_keytab(&error, credentials));
            Err(explained.map_or_else(|| convert(error), carry))
        };
        self.threads.spawn_blocking(login).await.map_err(io::Error::other)?
    }

    /// Tries all NameNodes concurrently. If none is active, a rejection explains more than the errors of the others.
    async fn find_active(&self) -> Result<Verified, HdfsError> {
        let addresses = self.resolve().await?;
        let mut attempts: FuturesUnordered<_> =
            addresses.iter().map(|address| self.connect(address)).collect();
        let mut last_error = None;
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(active) => return Ok(active),
                Err(error) if failure(&error).kind.is_transient() => last_error = Some(error),
                Err(rejection) => {
                    let mut accepted = attempts.filter_map(|attempt| std::future::ready(attempt.ok()));
                    return timeout(self.patience, accepted.next()).await.ok().flatten().ok_or(rejection);
                }
            }
        }
        Err(last_error.unwrap_or_else(|| io::Error::other("DNS lists no NameNode").into()))
    }

    async fn resolve(&self) -> io::Result<Vec<String>> {
        if !self.needs_resolving {
            return Ok(self.names.clone());
        }
        let mut resolved = Vec::new();
        for name in &self.names {
            resolved.extend(self.addresses.resolve(name).await?.iter().map(SocketAddr::to_string));
        }
        Ok(resolved)
    }

    async fn connect(&self, address: &str) -> Result<Verified, HdfsError> {
        let mut verified = self.open(address, &self.config, self.security.kerberos.is_some()).await;
        if let Some(fallback) = &self.fallback
            && verified.as_ref().is_err_and(rejection::lacks_kerberos)
        {
            verified = self.open(address, fallback, false).await;
        }
        verified.map_err(|error| match rejection::of_namenode(&error, address, &self.security) {
            Some(rejection) => carry(rejection),
            None => match error {
                HadoopError::IOError(error) => {
                    io::Error::new(error.kind(), format!("NameNode {address}: {error}")).into()
                }
                error => convert(error),
            },
        })
    }

    /// Connects to the first address of `name` that accepts the connection.
    async fn open(
        &self,
        name: &str,
        config: &Configuration,
        is_authenticated: bool,
    ) -> Result<Verified, HadoopError> {
        let (principal, mut first_error) = (&self.security.namenode, None);
        let assumed = if is_authenticated { with_configured_host(principal, name) } else { None };
        for address in self.addresses.resolve(name).await? {
            let opened = self
                .open_at(
                    name,
                    &address.to_string(),
                    assumed.as_ref().unwrap_or(principal),
                    config,
                    is_authenticated,
                )
                .await;
            match opened {
                Err(HadoopError::IOError(error)) if is_unreachable(&error) => {
                    first_error = first_error.or(Some(error));
                }
                opened => {
                    self.addresses.prefer(name, address);
                    let may_be_alias = assumed.is_some() && opened.as_ref().is_err_and(may_concern_principal);
                    if may_be_alias {
                        // The library looks up the canonical name itself.
                        return self.open_at(name, name, principal, config, is_authenticated).await;
                    }
                    return opened;
                }
            }
        }
        Err(HadoopError::IOError(first_error.expect("a name has an address")))
    }

    async fn open_at(
        &self,
        name: &str,
        address: &str,
        principal: &KerberosServerPrincipal,
        config: &Configuration,
        is_authenticated: bool,
    ) -> Result<Verified, HadoopError> {
        let settings = RpcConnectionSettings {
            protocol: "org.apache.hadoop.hdfs.protocol.ClientProtocol",
            token_kind: "HDFS_DELEGATION_TOKEN",
            token_service: name,
            token_service_aliases: &[format!("ha-hdfs:{}", self.authority)],
            token: None,
            effective_user: self.security.user.clone(),
            auth: self.auth.clone(),
            server_principal: Some(principal.clone()),
        };
        let connection =
            Box::pin(RpcConnection::connect(address, settings, None, config, &self.threads)).await?;
        // Standby and Observer NameNodes reject this call.
        call::<()>(&connection, "getFileInfo", &PathRequest { path: "/".to_owned() }).await?;
        let response: DefaultsResponse = call(&connection, "getServerDefaults", &()).await?;
        let Defaults { packet_bytes, encrypts_transfers } = response.defaults.unwrap_or_default();
        Ok(Verified { connection, provided: Provided { is_authenticated, encrypts_transfers, packet_bytes } })
    }
}

async fn call<Response: Message + Default>(
    connection: &RpcConnection<()>,
    method: &str,
    request: &impl Message,
) -> Result<Response, HadoopError> {
    let response = connection.call(method, &request.encode_length_delimited_to_vec());
    Ok(Response::decode_length_delimited(response.await.map_err(RpcCallError::into_error)?)?)
}

/// Replaces `_HOST` with the host of `name`, which is usually the canonical one. `None` if there is nothing to replace, or no host name.
fn with_configured_host(principal: &KerberosServerPrincipal, name: &str) -> Option<KerberosServerPrincipal> {
    let KerberosServerPrincipal::Configured(principal) = principal else { return None };
    let ((service, rest), (host, _)) = (principal.split_once("/_HOST")?, name.rsplit_once(':')?);
    let is_replaceable = (rest.is_empty() || rest.starts_with('@')) && name.parse::<SocketAddr>().is_err();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    is_replaceable.then(|| KerberosServerPrincipal::Configured(format!("{service}/{host}{rest}")))
}

fn may_concern_principal(error: &HadoopError) -> bool {
    !matches!(error, HadoopError::IOError(_)) && !is_standby(error)
}

fn is_unreachable(error: &io::Error) -> bool {
    use io::ErrorKind::{AddrNotAvailable, ConnectionRefused, HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(
        error.kind(),
        AddrNotAvailable | ConnectionRefused | HostUnreachable | NetworkUnreachable | TimedOut
    )
}

fn is_standby(error: &HadoopError) -> bool {
    matches!(error, HadoopError::RPCError(class, _)
        if class.ends_with("StandbyException") || class.ends_with("ObserverRetryOnActiveException"))
}

/// The same error in the terms of `hdfs-native`.
pub(super) fn convert(error: HadoopError) -> HdfsError {
    match error {
        HadoopError::IOError(error) => HdfsError::IOError(error),
        HadoopError::InvalidArgument(reason) => HdfsError::InvalidArgument(reason),
        HadoopError::RPCError(class, message) => HdfsError::RPCError(class, message),
        HadoopError::FatalRPCError(class, message) => HdfsError::FatalRPCError(class, message),
        HadoopError::SASLError(reason) => HdfsError::SASLError(reason),
        HadoopError::GSSAPIError(_, minor, text) => carry(rejection::of_kerberos(minor, &text)),
        HadoopError::NoSASLMechanism => HdfsError::NoSASLMechanism,
        HadoopError::OperationFailed(reason) => HdfsError::OperationFailed(reason),
        error => HdfsError::OperationFailed(error.to_string()),
    }
}

// The fields of Hadoop's `ClientNamenodeProtocol.proto` and `hdfs.proto` that these calls need.

#[derive(Message)]
pub(super) struct PathRequest {
    #[prost(string, tag = "1")]
    pub(super) path: String,
}

#[derive(Message)]
struct DefaultsResponse {
    #[prost(message, optional, tag = "1")]
    defaults: Option<Defaults>,
}

#[derive(Message)]
struct Defaults {
    #[prost(uint32, tag = "3")]
    packet_bytes: u32,
    #[prost(bool, tag = "6")]
    encrypts_transfers: bool,
}
