//! The configuration of the HDFS client, and its replacement after a timeout.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_runtime::{Pool, Random, Resolver};
use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use hdfs_native::{Client, ClientBuilder, HdfsError};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tracing::{info, warn};

use super::addresses::Addresses;
use super::datanodes::DataNodes;
use super::kms;
use super::layout::{Block, DataNode, Layout, Space};
use super::modes::Modes;
use super::namenode::{self, NameNode};
use super::recent_files::RecentFiles;
use super::redundancy::Scheme;
use super::security::{Provided, Security};
use super::site::{self, Properties};
use crate::lookups::LookupAllowance;
use crate::options::HdfsOptions;

/// The NameNode timeout is an attempt's time limit divided by this, so that the attempt can report the cause.
const NAMENODE_PART: u32 = 2;
/// The divisor for the DataNode timeout. The client may try one DataNode three times, on two old connections
/// and a new one, and needs time to read from another.
const DATANODE_PART: u32 = 4;
/// The divisor for the wait for block reports, which exceeds the default heartbeat interval of 3 s.
const REPORT_PART: u32 = 3;
/// How often a call fails over to the next NameNode of a name service before it fails: Hadoop allows for
/// fewer than ten.
const FAILOVERS: u32 = 9;
/// The longest pause between two rounds of all NameNodes. The store's retries provide longer pauses.
pub(super) const FAILOVER_PAUSE: Duration = Duration::from_millis(200);
const PROVIDER: &str = "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider";
/// The time for closing an abandoned file. It exceeds the client's own wait for block reports.
const CLEAN_UP_LIMIT: Duration = Duration::from_secs(30);

/// The successive clients of one HDFS cluster.
///
/// `hdfs-native` keeps waiting for a NameNode whose host has lost power, although the standby has taken over.
/// A client is therefore discarded with its connections after a timeout, and also when its KMS token or its data transfer key
/// is rejected. A client cannot change its settings, so it is also replaced when the address of a NameNode changes.
#[derive(Debug)]
pub(super) struct Clients {
    cluster: Cluster,
    first_lookups: OnceCell<()>,
    current: Mutex<Arc<Connected>>,
}

/// What each client is made from.
#[derive(Debug)]
struct Cluster {
    /// `service` or `host:port`.
    authority: String,
    options: HdfsOptions,
    time_limit: Duration,
    addresses: Arc<Addresses>,
}

/// In which order the NameNodes of a name service are asked.
#[derive(Clone, Copy, PartialEq)]
enum NameNodeOrder {
    Configured,
    /// Random order, so that a silent NameNode is not always tried first.
    Random,
}

impl Clients {
    /// Does not contact the cluster.
    pub(super) fn new(
        authority: &str,
        options: &HdfsOptions,
        time_limit: Duration,
        resolver: &Resolver,
        random: &Random,
    ) -> Result<Self, HdfsError> {
        // A random start spreads the brokers over the hosts of the KMS.
        let kms_host = random.next_u64() as usize;
        let addresses = Arc::new(Addresses::new(resolver.clone()));
        let cluster =
            Cluster { authority: authority.to_owned(), options: options.clone(), time_limit, addresses };
        let first = connect(&cluster, NameNodeOrder::Configured, kms_host)?;
        Ok(Self { cluster, first_lookups: OnceCell::new(), current: Mutex::new(Arc::new(first)) })
    }

    /// The client to use now. To be kept for as long as something that it opened is used.
    pub(super) async fn get(&self) -> Arc<Connected> {
        self.first_lookups.get_or_init(|| Box::pin(self.look_up_names())).await;
        let mut current = self.current.lock();
        let is_retired = current.is_retired.load(Ordering::Relaxed);
        let is_outdated = current.addresses_version != self.cluster.addresses.version()
            || current.datanode_lookup != current.datanode_lookups.per_lookup();
        if is_retired || is_outdated {
            let order = if is_retired { NameNodeOrder::Random } else { NameNodeOrder::Configured };
            match connect(&self.cluster, order, current.kms_host.load(Ordering::Relaxed)) {
                Ok(next) => *current = Arc::new(next),
                Err(error) => {
                    warn!(%error, "could not replace the HDFS client");
                }
            }
        }
        Arc::clone(&current)
    }

    pub(super) fn lookup_allowance(&self) -> LookupAllowance {
        self.current.lock().lookups.clone()
    }

    /// Includes the standby NameNodes, because the name servers may have failed by the time of a failover. A connection reports a name
    /// that has no address.
    async fn look_up_names(&self) {
        let (first, addresses) = (Arc::clone(&self.current.lock()), &self.cluster.addresses);
        // The library resolves these names itself, but the resolver then notices when lookups become slow.
        first
            .kms_providers
            .iter()
            .filter_map(|provider| kms::host(provider))
            .for_each(|host| addresses.resolver.prefetch(host));
        let lookups = join_all(first.namenode.names.iter().map(|name| addresses.resolve(name)));
        let _ = timeout(self.cluster.time_limit / NAMENODE_PART, lookups).await;
    }

    /// Runs a call that opens a file, and so may need the KMS. The call may be repeated, also concurrently. The returned client must
    /// outlive the file.
    pub(super) async fn with_key<'a, T>(
        &self,
        call: impl Fn(Client) -> BoxFuture<'a, Result<T, HdfsError>>,
    ) -> Result<(T, Arc<Connected>), HdfsError> {
        let mut may_retry = true;
        loop {
            let hdfs = self.get().await;
            match hdfs.answer(hdfs.on_any_kms_host(&call)).await {
                // Only a new client requests a new token.
                Err(error) if may_retry && kms::is_token_rejected(&error) => {
                    if !hdfs.is_retired.swap(true, Ordering::Relaxed) {
                        info!(
                            "the delegation token for the Hadoop KMS is no longer valid; requesting a new one"
                        );
                    }
                    may_retry = false;
                }
                result => return result.map(|opened| (opened, Arc::clone(&hdfs))),
            }
        }
    }
}

/// A client with the threads that its connections live on.
#[derive(Debug)]
pub(super) struct Connected {
    /// One client for each host of the KMS, and at least one. A client with several hosts would use them in turn, and would wait
    /// 30 s whenever it is a silent host's turn.
    clients: Vec<Client>,
    kms_providers: Vec<String>,
    /// The index of the client in use.
    kms_host: AtomicUsize,
    namenode: NameNode,
    datanodes: DataNodes,
    pub(super) modes: Modes,
    pub(super) recent_files: RecentFiles,
    handle: Handle,
    /// Dropping the last owner stops these threads and closes all connections.
    _threads: Pool,
    time_limit: Duration,
    /// The version of the NameNodes' addresses that the clients have received.
    addresses_version: u64,
    /// For all lookups that the libraries make themselves.
    lookups: LookupAllowance,
    /// For the lookups of DataNodes, and the time that the clients' settings include for one.
    datanode_lookups: LookupAllowance,
    datanode_lookup: Duration,
    /// Whether later calls get a new client.
    is_retired: AtomicBool,
}

impl Connected {
    pub(super) fn client(&self) -> &Client {
        &self.clients[self.kms_host.load(Ordering::Relaxed)]
    }

    /// For calls that the caller limits with [`in_time`](Self::in_time).
    pub(super) fn namenode(&self) -> &NameNode {
        &self.namenode
    }

    pub(super) fn address_of(&self, datanode: &DataNode) -> String {
        self.datanodes.address(datanode)
    }

    pub(super) fn prefetch_datanodes(&self, blocks: &[Block]) {
        self.datanodes.prefetch(blocks);
    }

    /// How long the client waits for a silent DataNode.
    pub(super) fn datanode_limit(&self) -> Duration {
        self.time_limit / DATANODE_PART + self.datanode_lookup
    }

    /// How long the DataNodes have to report the blocks of a closed file.
    pub(super) fn report_limit(&self) -> Duration {
        self.time_limit / REPORT_PART
    }

    /// Returns `None` for a path with replication. After a timeout, the attempt has enough time to continue without the layout.
    pub(super) async fn layout(&self, path: &str) -> Result<Option<Layout>, HdfsError> {
        self.in_time(Box::pin(self.namenode.layout(path))).await
    }

    /// The scheme of a new file.
    pub(super) async fn scheme(&self, path: &str) -> Result<Scheme, HdfsError> {
        self.in_time(Box::pin(self.namenode.scheme(path))).await
    }

    pub(super) async fn blocks(&self, path: &str) -> Result<Vec<Block>, HdfsError> {
        self.in_time(Box::pin(self.namenode.blocks(path))).await
    }

    pub(super) async fn space(&self) -> Result<Space, HdfsError> {
        self.in_time(Box::pin(self.namenode.space())).await
    }

    /// Makes HDFS replicate the files that are created in `directory` from now on.
    pub(super) async fn replicate(&self, directory: &str) -> Result<(), HdfsError> {
        self.in_time(Box::pin(self.namenode.replicate(directory))).await
    }

    /// What the NameNode provides, and the warnings about settings that have no effect.
    pub(super) async fn protection(&self) -> Result<(Provided, Vec<String>), HdfsError> {
        let provided = self.in_time(self.namenode.verify()).await?;
        Ok((provided, self.namenode.security.warnings(provided)))
    }

    /// The checks of the DataNodes. `None` if their protection is not negotiated: there is no Kerberos, or they encrypt in any case.
    pub(super) async fn datanodes(&self) -> Result<Option<&DataNodes>, HdfsError> {
        let provided = self.in_time(self.namenode.verify()).await?;
        Ok((provided.is_authenticated && !provided.encrypts_transfers).then_some(&self.datanodes))
    }

    /// The error for a transfer that has panicked, as `hdfs-native` does when a DataNode rejects the SASL handshake. The client is
    /// replaced, because it would keep a rejected data transfer key for hours.
    pub(super) fn after_panic(&self) -> HdfsError {
        self.is_retired.store(true, Ordering::Relaxed);
        HdfsError::OperationFailed(
            "a DataNode has probably rejected a block token or a data transfer key; if this persists, check the DataNodes' logs and clocks"
                .to_owned(),
        )
    }

    /// Runs `work` in the background. If it hangs, the client is replaced, which closes all its connections.
    pub(super) fn clean_up(self: &Arc<Self>, work: BoxFuture<'static, ()>) {
        let hdfs = Arc::clone(self);
        self.handle.spawn(async move {
            if timeout(CLEAN_UP_LIMIT, work).await.is_err() {
                hdfs.is_retired.store(true, Ordering::Relaxed);
            }
        });
    }

    /// Adds a call through the next host whenever a host fails or is slow. The host that succeeds remains in use.
    async fn on_any_kms_host<'a, T>(
        &self,
        call: &impl Fn(Client) -> BoxFuture<'a, Result<T, HdfsError>>,
    ) -> Result<T, HdfsError> {
        let (first, count) = (self.kms_host.load(Ordering::Relaxed), self.clients.len());
        let head_start = self.time_limit / NAMENODE_PART / (count as u32 + 1);
        let (mut untried, mut running) = (first..first + count, FuturesUnordered::new());
        loop {
            if let Some(host) = untried.next().map(|host| host % count) {
                let opening = call(self.clients[host].clone());
                running.push(async move { (host, opening.await) });
            }
            let Ok(Some((host, result))) = timeout(head_start, running.next()).await else { continue };
            // An append conflicts with the same append through a slow host.
            let may_succeed =
                |error| kms::is_host_failure(error) || matches!(error, HdfsError::AlreadyExists(_));
            if result.as_ref().is_err_and(may_succeed) && !(untried.is_empty() && running.is_empty()) {
                continue;
            }
            if result.is_ok() && host != first && self.kms_host.swap(host, Ordering::Relaxed) != host {
                let (from, to) = (&self.kms_providers[first], &self.kms_providers[host]);
                warn!(%from, %to, "a host of the Hadoop KMS has failed or is slow; using another host");
            }
            return result;
        }
    }

    /// Makes one call of `hdfs-native` to a verified NameNode.
    pub(super) async fn answer<T>(
        &self,
        call: impl Future<Output = Result<T, HdfsError>>,
    ) -> Result<T, HdfsError> {
        let call = Box::pin(call);
        let verified = async {
            self.namenode.verify().await?;
            call.await
        };
        let answer = self.in_time(verified).await;
        // The client discards the reason for which a NameNode closes its connection, and may have an outdated address of the active
        // NameNode. The verification of the next attempt reports the reason, and looks up the names again.
        let has_lost_namenode = match &answer {
            Err(HdfsError::IOError(_)) => true,
            Err(HdfsError::RPCError(class, _)) => class.ends_with("StandbyException"),
            _ => false,
        };
        if has_lost_namenode {
            self.namenode.disconnect();
        }
        answer
    }

    pub(super) async fn in_time<T>(
        &self,
        call: impl Future<Output = Result<T, HdfsError>>,
    ) -> Result<T, HdfsError> {
        let limit = self.time_limit / NAMENODE_PART + self.lookups.per_request();
        if let Ok(answer) = timeout(limit, call).await {
            return answer;
        }
        self.is_retired.store(true, Ordering::Relaxed);
        let subject =
            if self.kms_providers.is_empty() { "no NameNode" } else { "the NameNode or the KMS has not" };
        let silence = format!("{subject} responded within {:.1} s", limit.as_secs_f64());
        Err(HdfsError::IOError(io::Error::new(io::ErrorKind::TimedOut, silence)))
    }
}

fn connect(cluster: &Cluster, order: NameNodeOrder, kms_host: usize) -> Result<Connected, HdfsError> {
    let (Cluster { authority, options, addresses, .. }, time_limit) = (cluster, cluster.time_limit);
    let mut config = site::load(options.config_dir.as_deref()).map_err(HdfsError::InvalidArgument)?;
    let authority = &site::complete_authority(&config, authority, &options.namenodes);
    config.extend(options.settings.iter().cloned());
    let allowance = |is_needed| {
        if is_needed {
            LookupAllowance::following(addresses.resolver.clone())
        } else {
            LookupAllowance::default()
        }
    };
    let datanode_lookups = allowance(site::uses_datanode_names(&config));
    let datanode_lookup = datanode_lookups.per_lookup();
    config.extend(settings(authority, options, time_limit / DATANODE_PART + datanode_lookup, order));
    let security = Security::of(&config, options).map_err(HdfsError::InvalidArgument)?;
    security.apply(&mut config);
    site::check_namenodes(&config, authority).map_err(HdfsError::InvalidArgument)?;
    let kms_providers = kms::take_providers(&mut config);
    let threads = Pool::background("aquifer-hdfs-io")?;
    let handle = threads.handle().expect("the pool has threads");
    let (addresses_version, mut resolved) = (addresses.version(), config.clone());
    let resolved_authority = addresses.apply(&mut resolved, authority);
    let client = |host: usize| {
        let mut config = resolved.clone();
        config
            .extend(kms_providers.get(host).map(|provider| (kms::KEY_PROVIDER.to_owned(), provider.clone())));
        build(&resolved_authority, options, &security, config, handle.clone())
    };
    let clients = (0..kms_providers.len().max(1)).map(client).collect::<Result<Vec<_>, _>>()?;
    Ok(Connected {
        addresses_version,
        lookups: allowance(
            security.kerberos.is_some() || !kms_providers.is_empty() || site::uses_datanode_names(&config),
        ),
        datanode_lookups,
        datanode_lookup,
        kms_host: AtomicUsize::new(kms_host % clients.len()),
        clients,
        kms_providers,
        modes: Modes::of(&config),
        recent_files: RecentFiles::default(),
        datanodes: DataNodes::new(&config, &security, addresses.resolver.clone(), time_limit / DATANODE_PART),
        namenode: NameNode::new(
            authority,
            options,
            &config,
            security,
            Arc::clone(addresses),
            handle.clone(),
            time_limit / NAMENODE_PART / 2,
        )
        .map_err(namenode::convert)?,
        handle,
        _threads: threads,
        time_limit,
        is_retired: AtomicBool::new(false),
    })
}

fn build(
    authority: &str,
    options: &HdfsOptions,
    security: &Security,
    config: Properties,
    threads: Handle,
) -> Result<Client, HdfsError> {
    let mut builder = ClientBuilder::new()
        .with_url(format!("hdfs://{authority}"))
        .with_config_dir(site::NO_DIRECTORY)
        .with_config(config)
        .with_io_runtime(threads);
    if let Some(user) = &security.user {
        builder = builder.with_user(user);
    }
    if let Some(principal) = &options.principal {
        builder = builder.with_kerberos_principal(principal);
    }
    if let Some(keytab) = &options.keytab {
        builder = builder.with_kerberos_keytab(keytab.to_string_lossy());
    }
    if let Some(cache) = &options.ticket_cache {
        builder = builder.with_kerberos_cache(cache);
    }
    builder.build()
}

/// The client's settings, which override Hadoop's files. The user's settings override ours.
fn settings(
    authority: &str,
    options: &HdfsOptions,
    datanode_limit: Duration,
    order: NameNodeOrder,
) -> Vec<(String, String)> {
    let mut settings = Vec::new();
    let mut set = |name: &str, value: String| settings.push((name.to_owned(), value));
    // If a failed DataNode cannot be replaced, the pipeline continues with the remaining DataNodes.
    set("dfs.client.block.write.replace-datanode-on-failure.best-effort", "true".to_owned());
    set("dfs.client.socket-timeout", datanode_limit.as_millis().to_string());
    set("dfs.client.failover.sleep.base.millis", (FAILOVER_PAUSE / 2).as_millis().to_string());
    set("dfs.client.failover.sleep.max.millis", FAILOVER_PAUSE.as_millis().to_string());
    if let Some(replication) = options.replication {
        set("dfs.replication", replication.to_string());
    }
    if let Some(provider) = &options.key_provider {
        set(kms::KEY_PROVIDER, provider.clone());
    }
    if authority.contains(':') {
        // There is no other NameNode.
        set("dfs.client.failover.max.attempts", "0".to_owned());
    } else {
        set("dfs.client.failover.max.attempts", FAILOVERS.to_string());
        set(
            &format!("dfs.client.failover.random.order.{authority}"),
            (order == NameNodeOrder::Random).to_string(),
        );
        // An Observer lags behind the active NameNode: it does not know yet what another broker has just written.
        set(&format!("dfs.client.failover.proxy.provider.{authority}"), PROVIDER.to_owned());
    }
    if !options.namenodes.is_empty() {
        set("dfs.nameservices", authority.to_owned());
        settings.extend(site::name_service(authority, &options.namenodes));
    }
    settings.extend(options.settings.iter().cloned());
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_service_is_described_by_its_namenodes() {
        let options = HdfsOptions { namenodes: vec!["a:1".into(), "b:2".into()], ..HdfsOptions::default() };
        let settings = settings("ns", &options, Duration::from_secs(4), NameNodeOrder::Configured);
        let has = |key: &str, value: &str| settings.iter().any(|(k, v)| k == key && v == value);
        assert!(has("dfs.ha.namenodes.ns", "nn1,nn2"));
        assert!(has("dfs.namenode.rpc-address.ns.nn2", "b:2"));
        assert!(has("dfs.client.socket-timeout", "4000"));
    }
}
