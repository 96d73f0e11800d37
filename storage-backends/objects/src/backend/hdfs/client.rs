//! The configuration of the HDFS client, and its replacement after a timeout.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_runtime::Pool;
use hdfs_native::{Client, ClientBuilder, HdfsError};
use parking_lot::Mutex;
use tracing::warn;

use super::{kms, site};
use crate::options::HdfsOptions;

/// The NameNode timeout is an attempt's time limit divided by this, so that the attempt can report the cause.
const NAMENODE_PART: u32 = 2;
/// The divisor for the DataNode timeout. The client may try one DataNode three times, on two old connections
/// and a new one, and needs time to read from another.
const DATANODE_PART: u32 = 4;
/// How often a call fails over to the next NameNode of a name service before it fails: Hadoop allows for
/// fewer than ten.
const FAILOVERS: u32 = 9;
/// The longest pause between two rounds of all NameNodes. The store's retries provide longer pauses.
const FAILOVER_PAUSE: Duration = Duration::from_millis(200);
const PROVIDER: &str = "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider";

/// The successive clients of one HDFS cluster.
///
/// `hdfs-native` waits for a NameNode as long as the connection is open. After the host loses power, that
/// takes 15 minutes, although the standby has long taken over. A client is therefore discarded with its
/// connections after a timeout.
#[derive(Debug)]
pub(super) struct Clients {
    /// `service` or `host:port`.
    authority: String,
    options: HdfsOptions,
    time_limit: Duration,
    current: Mutex<Arc<Connected>>,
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
    ) -> Result<Self, HdfsError> {
        let first = connect(authority, options, time_limit, NameNodeOrder::Configured)?;
        Ok(Self {
            authority: authority.to_owned(),
            options: options.clone(),
            time_limit,
            current: Mutex::new(Arc::new(first)),
        })
    }

    /// The client to use now. To be kept for as long as something that it opened is used.
    pub(super) fn get(&self) -> Arc<Connected> {
        let mut current = self.current.lock();
        if current.silent.load(Ordering::Relaxed) {
            match connect(&self.authority, &self.options, self.time_limit, NameNodeOrder::Random) {
                Ok(next) => *current = Arc::new(next),
                Err(error) => {
                    warn!(%error, "HDFS is not responding, and a new connection could not be established");
                }
            }
        }
        Arc::clone(&current)
    }
}

/// A client with the threads that its connections live on.
#[derive(Debug)]
pub(super) struct Connected {
    pub(super) client: Client,
    /// Dropping the last owner stops these threads and closes all connections.
    _threads: Pool,
    patience: Duration,
    /// Whether a call that opens or creates a file may also wait for a KMS.
    has_kms: bool,
    silent: AtomicBool,
}

impl Connected {
    /// Waits for the answer to one call of a NameNode.
    pub(super) async fn answer<T>(
        &self,
        call: impl Future<Output = Result<T, HdfsError>>,
    ) -> Result<T, HdfsError> {
        if let Ok(answer) = tokio::time::timeout(self.patience, call).await {
            return answer;
        }
        self.silent.store(true, Ordering::Relaxed);
        let subject = if self.has_kms { "the NameNode or the KMS has not" } else { "no NameNode" };
        let silence = format!("{subject} responded within {:.1} s", self.patience.as_secs_f64());
        Err(HdfsError::IOError(io::Error::new(io::ErrorKind::TimedOut, silence)))
    }
}

fn connect(
    authority: &str,
    options: &HdfsOptions,
    time_limit: Duration,
    order: NameNodeOrder,
) -> Result<Connected, HdfsError> {
    let mut config = site::load(options.config_dir.as_deref()).map_err(HdfsError::InvalidArgument)?;
    config.extend(settings(authority, options, time_limit, order));
    site::check_namenodes(&config, authority).map_err(HdfsError::InvalidArgument)?;
    let has_kms = kms::prepare(&mut config);
    let threads = Pool::background("aquifer-hdfs-io")?;
    let mut builder = ClientBuilder::new()
        .with_url(format!("hdfs://{authority}"))
        .with_config_dir(site::NO_DIRECTORY)
        .with_config(config);
    if let Some(handle) = threads.handle() {
        builder = builder.with_io_runtime(handle);
    }
    if let Some(user) = &options.user {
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
    Ok(Connected {
        client: builder.build()?,
        _threads: threads,
        patience: time_limit / NAMENODE_PART,
        has_kms,
        silent: AtomicBool::new(false),
    })
}

/// The client's settings, which override Hadoop's files. The user's settings override ours.
fn settings(
    authority: &str,
    options: &HdfsOptions,
    time_limit: Duration,
    order: NameNodeOrder,
) -> Vec<(String, String)> {
    let mut settings = Vec::new();
    let mut set = |name: &str, value: String| settings.push((name.to_owned(), value));
    // If a failed DataNode cannot be replaced, the pipeline continues with the remaining DataNodes.
    set("dfs.client.block.write.replace-datanode-on-failure.best-effort", "true".to_owned());
    set("dfs.client.socket-timeout", (time_limit / DATANODE_PART).as_millis().to_string());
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
        let names: Vec<String> = (1..=options.namenodes.len()).map(|i| format!("nn{i}")).collect();
        set("dfs.nameservices", authority.to_owned());
        set(&format!("dfs.ha.namenodes.{authority}"), names.join(","));
        for (name, address) in names.iter().zip(&options.namenodes) {
            set(&format!("dfs.namenode.rpc-address.{authority}.{name}"), address.clone());
        }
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
        let settings = settings("ns", &options, Duration::from_secs(16), NameNodeOrder::Configured);
        let has = |key: &str, value: &str| settings.iter().any(|(k, v)| k == key && v == value);
        assert!(has("dfs.ha.namenodes.ns", "nn1,nn2"));
        assert!(has("dfs.namenode.rpc-address.ns.nn2", "b:2"));
        assert!(has("dfs.client.socket-timeout", "4000"));
    }
}
