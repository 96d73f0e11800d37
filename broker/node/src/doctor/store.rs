//! Tests the access to the configured stores, including the warehouse, and that one of them is the cluster's store.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use aquifer_admin::{AdminClient, SOCKET, routes};
use aquifer_daemon::JoinedCluster;
use aquifer_objects::{Outcome, Store, StoreError, StoreOptions};
use aquifer_recovery::{DETACHED, RecoveryError, StoreStatus, check_journal_secret};
use aquifer_runtime::{Clock, Random};
use aquifer_settings::{Settings, StorageSettings};
use aquifer_tier::generation::FOLDER as GENERATIONS;
use aquifer_tier::marker::{MARKER, Marker};
use futures::future::join_all;
use tokio::time::timeout;

use super::finding::{Findings, State};
use super::{STORE, disk};

/// Short, because an operator is waiting for the result.
const RETRIES: Duration = Duration::from_secs(10);
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// How long the running node may take to report its stores.
const STATUS_LIMIT: Duration = Duration::from_secs(5);

/// The prefixes of the options of each store.
const FIRST: &str = "store";
const SECONDARY: &str = "store.secondary";
const WAREHOUSE: &str = "table.store";

/// A store and its options.
struct Configured<'a> {
    prefix: &'static str,
    url: &'a str,
    options: &'a StoreOptions,
}

/// What a store contains.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    /// The store's client cannot be set up, which prevents a start even if the store is not needed.
    Unopened,
    /// A request has failed.
    Unknown,
    Empty,
    /// Another cluster's objects.
    Foreign,
    /// The cluster has left this store.
    Detached,
    /// Only a marker, as after `aquifer store add`.
    Marked,
    /// The cluster has written generations to this store.
    Used,
}

fn configured(storage: &StorageSettings) -> Vec<Configured<'_>> {
    let first = Configured { prefix: FIRST, url: &storage.url, options: &storage.store };
    let secondary =
        storage.secondary.iter().map(|it| Configured { prefix: SECONDARY, url: &it.url, options: &it.store });
    [first].into_iter().chain(secondary).collect()
}

/// The files and secrets that the stores need, and that this process lacks.
pub(crate) fn missing_for_stores(storage: &StorageSettings) -> Vec<String> {
    configured(storage).iter().flat_map(Configured::missing).collect()
}

pub(super) async fn diagnose(settings: &Settings, storage: &StorageSettings, findings: &mut Findings) {
    let (stores, joined) = (configured(storage), JoinedCluster::of(&storage.wal_dir));
    let node = AdminClient::new(settings.metadata_dir.join(SOCKET));
    let status = async {
        storage.secondary.as_ref()?;
        timeout(STATUS_LIMIT, node.ask::<StoreStatus>(routes::STORE)).await.ok()?.ok()
    };
    let (status, tested) =
        tokio::join!(status, join_all(stores.iter().map(|store| store.test(storage, joined))));
    let contents: Vec<_> = tested.iter().map(|(content, _)| *content).collect();
    for (store, (content, access)) in stores.iter().zip(tested) {
        let other = contents.get(usize::from(!store.is_secondary())).copied();
        let is_other_ours = matches!(other, Some(Content::Marked | Content::Used));
        // Either option may name the current store, and the other store is empty until it is added.
        let may_be_new =
            (is_other_ours || store.is_secondary()) && !status.as_ref().is_some_and(|it| it.is_attached);
        let mut found = store.identity(content, joined.is_some() && !may_be_new);
        if storage.streams.accept_store_state.is_some() {
            found.tolerate();
        }
        found.0.extend(access.0);
        let is_dispensable = match &status {
            Some(status) => is_other_ours && store.is_unused(status),
            None => !store.is_secondary() && other == Some(Content::Used),
        };
        if other.is_some() && content != Content::Unopened && found.count(State::Problem) > 0 {
            let advice = "if the cluster has detached this store, remove its options; see docs/operate/stores.md#changing-the-store";
            found.notice(STORE, format!("{}.url: {advice}", store.prefix));
            if is_dispensable {
                found.tolerate();
            }
        }
        findings.0.extend(found.0);
    }
    if let Some(url) = storage.tables.options.url() {
        let warehouse = Configured { prefix: WAREHOUSE, url, options: &storage.tables.store };
        findings.0.extend(Box::pin(test_warehouse(&warehouse)).await.0);
    }
}

/// A node serves its clients without the warehouse, so no finding is more than a warning.
async fn test_warehouse(warehouse: &Configured<'_>) -> Findings {
    let mut findings = Findings::default();
    for missing in warehouse.missing() {
        findings.refusal(STORE, missing);
    }
    if let Ok(store) = warehouse.open(true, &mut findings).await {
        warehouse.try_out(&store, &mut findings).await;
    }
    findings.tolerate();
    findings
}

impl Configured<'_> {
    fn is_secondary(&self) -> bool {
        self.prefix == SECONDARY
    }

    /// The store's client names its options as those of the first store.
    fn describe(&self, error: impl ToString) -> String {
        let (text, prefix) = (error.to_string(), self.prefix);
        if prefix == FIRST {
            return text;
        }
        let text = text
            .replace("store.s3.", &format!("{prefix}.s3."))
            .replace("store.hdfs.", &format!("{prefix}.hdfs."));
        format!("{prefix}.url: {text}")
    }

    /// Whether the running node has this store in its configuration, and the cluster does not use it.
    fn is_unused(&self, status: &StoreStatus) -> bool {
        !status.is_attached
            && status.is_secondary_current != self.is_secondary()
            && status.other.as_deref() == Some(self.url.trim_end_matches('/'))
    }

    fn missing(&self) -> Vec<String> {
        let (StoreOptions { s3, hdfs, .. }, prefix) = (self.options, self.prefix);
        let files = [
            ("s3", "ca.file", &s3.ca_file),
            ("hdfs", "config.dir", &hdfs.config_dir),
            ("hdfs", "keytab", &hdfs.keytab),
        ];
        let unreadable = files.into_iter().filter_map(|(scheme, option, path)| {
            let path = path.as_ref().filter(|_| self.url.starts_with(scheme))?.to_string_lossy();
            // Kerberos accepts the type of a keytab before its path.
            let error = File::open(path.trim_start_matches("FILE:")).err()?;
            Some(format!(
                "cannot read {path} ({prefix}.{scheme}.{option}): {error}; install it, and allow the node's user to read it"
            ))
        });
        let has_secret = s3.secret_key.is_some() || std::env::var_os("AWS_SECRET_ACCESS_KEY").is_some();
        let secret = (self.url.starts_with("s3") && s3.access_key.is_some() && !has_secret).then(|| {
            format!(
                "{prefix}.s3.access.key is set without {prefix}.s3.secret.key; set the secret, or run this command with the node's secrets"
            )
        });
        unreadable.chain(secret).collect()
    }

    fn identity(&self, content: Content, must_be_ours: bool) -> Findings {
        let mut findings = Findings::default();
        let found = match content {
            Content::Foreign => "belongs to another cluster than this node's wal.dir".to_owned(),
            Content::Detached if must_be_ours => "has been detached from the cluster".to_owned(),
            Content::Empty if must_be_ours => {
                format!("has no '{MARKER}' object: it is empty or not mounted, and this node has run before")
            }
            _ => return findings,
        };
        let remedy = format!(
            "correct {}.url, or mount or restore the store. Do not replace it with an empty one",
            self.prefix
        );
        findings.problem(STORE, format!("{} {found}", aquifer_options::redact_url(self.url)), remedy);
        findings
    }

    async fn test(&self, storage: &StorageSettings, joined: Option<JoinedCluster>) -> (Content, Findings) {
        let mut findings = Findings::default();
        let store = match self.open(joined.is_some(), &mut findings).await {
            Ok(store) => store,
            Err(content) => return (content, findings),
        };
        // Reading and listing come first, because the test objects could not be removed without them.
        let content = content(&store, joined).await.unwrap_or_else(|error| {
            findings.refusal(STORE, self.describe(error));
            Content::Unknown
        });
        // A write would create the directory of a mistyped URL.
        let is_mistaken = content == Content::Empty && joined.is_some() && storage.secondary.is_none();
        if matches!(content, Content::Empty | Content::Marked | Content::Used) && !is_mistaken {
            self.try_out(&store, &mut findings).await;
        }
        if content == Content::Used
            && storage.journal.enable
            && let Err(RecoveryError::Precondition(reason)) =
                check_journal_secret(&store, storage.journal.secret.clone()).await
        {
            findings.warn(
                STORE,
                reason,
                "if you are changing the secret, keep the former one for the existing restore points",
            );
        }
        (content, findings)
    }

    async fn open(&self, has_run: bool, findings: &mut Findings) -> Result<Store, Content> {
        // These are reported with the node's other files.
        if !self.missing().is_empty() {
            return Err(Content::Unopened);
        }
        // A directory that is created now would belong to the current user instead of the node's user.
        if let Some(directory) = self.url.strip_prefix("file://")
            && tokio::fs::try_exists(directory).await.is_ok_and(|exists| !exists)
        {
            if self.prefix != FIRST {
                let found = format!("not checked: {directory} ({}.url) does not exist", self.prefix);
                findings.warn(STORE, found, "mount the shared directory at this path");
            } else if !has_run {
                let found = format!(
                    "not checked: {directory} does not exist. The first node of a new cluster creates it"
                );
                findings.warn(
                    STORE,
                    found,
                    "to join an existing cluster, mount its object store at this path first",
                );
            }
            disk::check_writable(STORE, Path::new(directory), findings);
            return Err(if findings.count(State::Problem) > 0 { Content::Unopened } else { Content::Empty });
        }
        let mut options = self.options.clone();
        options.retry.within = options.retry.within.min(RETRIES);
        options.time_limit = options.time_limit.min(REQUEST_LIMIT);
        aquifer_objects::open(self.url, &options, Clock::system(), Random::from_os()).await.map_err(|error| {
            let remedy = "see docs/operate/stores.md for the requirements of each object store";
            findings.problem(STORE, self.describe(error), remedy);
            Content::Unopened
        })
    }

    async fn try_out(&self, store: &Store, findings: &mut Findings) {
        let report = aquifer_objects::try_out(store).await;
        if report.checks.iter().all(|check| check.outcome == Outcome::Works) {
            return findings.fine(STORE, format!("{} passed the write and read test", report.url));
        }
        for check in report.checks {
            let found = |detail| self.describe(format!("{}: {detail}", check.name));
            match check.outcome {
                Outcome::Works => {}
                Outcome::Limited(detail) => findings.notice(STORE, found(detail)),
                Outcome::Fails(detail) => findings.problem(
                    STORE,
                    found(detail),
                    format!("run `aquifer store probe {} --config FILE` for a full test", report.url),
                ),
            }
        }
    }
}

async fn content(store: &Store, joined: Option<JoinedCluster>) -> Result<Content, StoreError> {
    let marker = Marker::read(store).await?;
    if joined.zip(marker.and_then(|marker| marker.cluster)).is_some_and(|(joined, found)| !joined.is(found)) {
        return Ok(Content::Foreign);
    }
    if store.head_once(DETACHED).await.is_ok() {
        return Ok(Content::Detached);
    }
    // A broker rewrites a missing marker if the store has the generations.
    Ok(match (store.list(GENERATIONS).await?.is_empty(), marker) {
        (false, _) => Content::Used,
        (true, Some(_)) => Content::Marked,
        (true, None) => Content::Empty,
    })
}
