//! `aquifer demo balance`: a temporary cluster whose load is skewed, and which then gets another broker.
//!
//! ```text
//!   workload ──> brokers ──> observer ──> timeline ──> screen, chart
//!                   └──────> audit
//! ```

mod audit;
mod chart;
mod observer;
mod rounds;
mod scratch;
mod screen;
mod timeline;
mod workload;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{fs, io};

use aquifer_cli::{Outcome, show};
use aquifer_daemon::process::StopSignals;
use aquifer_daemon::{logging, process_use};
use aquifer_kafka_client::{Client, ClientConfig, NewTopic};
use aquifer_settings::{RawConfig, check_values};
use aquifer_types::Counted;
use futures::future::try_join;
use indicatif::HumanCount;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Duration;

use self::audit::Findings;
use self::observer::Observer;
use self::scratch::ScratchDir;
use self::timeline::{Convergence, Timeline};
use self::workload::{PARTITIONS, TOPIC, Workload};
use super::cluster::{LocalCluster, Plan};
use crate::arguments::BalanceDemo;

/// The number of nodes at the start.
const NODES: u32 = 3;
/// The broker whose partitions become hot.
const HOT_BROKER: i32 = 1;
/// How long the load is even at the start.
const EVEN_PERIOD: Duration = Duration::from_secs(10);

/// Options that keep the nodes small and let them run in containers. The balancer has its defaults.
const NODE_OPTIONS: [(&str, &str); 5] = [
    ("wal.size", "64MiB"),
    ("wal.mirror.size", "128MiB"),
    ("wal.retain.after.offload.ms", "0"),
    ("wal.io.engine", "threads"),
    ("store.offload.bytes", "4MiB"),
];

/// Why the demonstration failed.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("interrupted by {0}")]
    Interrupted(&'static str),
    #[error("node {id} exited ({how}); run the command with --keep to keep the nodes' logs")]
    NodeExited { id: u32, how: String },
    #[error("the records that were read differ from the acknowledged records: {0}")]
    Records(Findings),
    #[error("cannot write {path} (--svg): {source}", path = path.display())]
    Chart { path: PathBuf, source: io::Error },
}

/// Runs the demonstration. No process or temporary file remains, whether it succeeds, fails or is interrupted.
pub(crate) async fn run(arguments: &BalanceDemo) -> Outcome {
    logging::start("warn");
    let given = node_options(&arguments.assignments);
    check_values(&given)?;
    arguments.svg.as_deref().map(check_writable).transpose()?;
    let (mut signals, mut hangup) = (StopSignals::listen()?, signal(SignalKind::hangup())?);
    let dir = ScratchDir::create()?;
    let plan = Plan {
        dir: dir.path().to_owned(),
        listen: "127.0.0.1:0".to_owned(),
        nodes: NODES,
        store: format!("file://{}", dir.path().join("store").display()),
        given,
        security: None,
        memory_bytes: process_use::memory_limit(),
    };
    let (mut cluster, mut timeline) = (None, Timeline::default());
    let work = Box::pin(async {
        show(&format!("\n  Starting {NODES} nodes in {}", plan.dir.display()));
        demonstrate(cluster.insert(LocalCluster::start(&plan).await?), &plan, &mut timeline).await
    });
    let outcome: Outcome = tokio::select! {
        outcome = work => outcome,
        (name, _) = signals.received() => Err(DemoError::Interrupted(name).into()),
        _ = hangup.recv() => Err(DemoError::Interrupted("SIGHUP").into()),
    };
    if let Some(cluster) = cluster {
        cluster.kill().await;
    }
    let removed = if arguments.keep {
        show(&format!("  The nodes' files and logs are kept in {}", plan.dir.display()));
        Ok(())
    } else {
        dir.remove().await
    };
    // The chart of a run that did not reach balance shows what went wrong.
    let interrupted =
        matches!(&outcome, Err(error) if matches!(error.downcast_ref(), Some(DemoError::Interrupted(_))));
    let drawn = match &arguments.svg {
        Some(path) if !interrupted && !timeline.samples.is_empty() => write_chart(path, &timeline),
        _ => Ok(()),
    };
    outcome?;
    drawn?;
    Ok(removed?)
}

/// Ignores the environment, whose options may belong to a real cluster and its object store.
fn node_options(assignments: &[String]) -> RawConfig {
    let mut given = RawConfig::default();
    assignments.iter().for_each(|assignment| given.set(assignment));
    for (name, value) in NODE_OPTIONS {
        given.default_to(name, value.to_owned());
    }
    given
}

/// Reports an unusable path before the run instead of after it, and leaves the file as it was.
fn check_writable(path: &Path) -> Result<(), DemoError> {
    let checked = match fs::File::create_new(path) {
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            fs::File::options().append(true).open(path).map(drop)
        }
        Err(error) => Err(error),
    };
    checked.map_err(|source| DemoError::Chart { path: path.to_owned(), source })
}

fn write_chart(path: &Path, timeline: &Timeline) -> Result<(), DemoError> {
    fs::write(path, chart::svg(timeline))
        .map_err(|source| DemoError::Chart { path: path.to_owned(), source })?;
    show(&format!("  The chart is in {}", path.display()));
    Ok(())
}

async fn demonstrate(cluster: &mut LocalCluster, plan: &Plan, timeline: &mut Timeline) -> Outcome {
    let mut config = ClientConfig::default();
    config.options.bootstrap_servers.extend(cluster.entries.iter().map(|entry| entry.kafka().to_owned()));
    let client = Client::new(&config)?;
    let topic = NewTopic { name: TOPIC.to_owned(), partitions: Some(PARTITIONS), ..NewTopic::default() };
    client.create_topic(&topic, false).await?;
    show(&format!(
        "\n    console   http://{}/\n    Kafka     {}\n\n  \
         The load shown is the rate at which each broker appends records.\n  \
         Ctrl-C stops the demonstration.",
        cluster.entries[0].http(),
        cluster.entries[0].kafka(),
    ));
    show("");

    let workload = Workload::default();
    let producers = workload::producers(&client).await?;
    let steps = async {
        let mut observer = Observer::new(&client, &plan.dir, &cluster.entries, timeline);
        let results = change_load(cluster, plan, &workload, &mut observer).await;
        workload.stop();
        results
    };
    let ([skewed, grown], acknowledged) = try_join(steps, workload.produce(producers)).await?;

    show("\n  Reading all records back.");
    let findings = audit::read_back(&client, &acknowledged).await?;
    if findings != Findings::default() {
        return Err(DemoError::Records(findings).into());
    }
    show(&format!(
        "\n    after the skew      {}\n    after the new node  {}\n    \
         records             {} written and read back; none lost, duplicated or reordered",
        summary(&skewed),
        summary(&grown),
        HumanCount(acknowledged.iter().sum()),
    ));
    show("");
    Ok(())
}

/// Skews the load and then adds a broker, and waits for balance after each change.
async fn change_load(
    cluster: &mut LocalCluster,
    plan: &Plan,
    workload: &Workload,
    observer: &mut Observer<'_>,
) -> Result<[Convergence; 2], Box<dyn Error>> {
    observer.note(&format!("Producing evenly to {PARTITIONS} partitions."));
    while_nodes_run(cluster, observer.watch_for(EVEN_PERIOD)).await?;

    let hot = observer.partitions_of(HOT_BROKER);
    let text = format!(
        "Skewing the load: the {} of broker {HOT_BROKER} become hot.",
        Counted(hot.len(), "partition")
    );
    workload.skew(hot);
    let skewed_at = observer.mark("load skewed", &text);
    let skewed = while_nodes_run(cluster, observer.until_balanced(skewed_at)).await??;

    let id = NODES + 1;
    let started_at = observer.mark(&format!("broker {id} starts"), &format!("Starting broker {id}."));
    let added = tokio::select! {
        added = cluster.add_broker(plan) => added?,
        never = observer.watch() => match never {},
    };
    observer.add_broker(&added);
    let grown = while_nodes_run(cluster, observer.until_balanced(started_at)).await??;
    Ok([skewed, grown])
}

/// Runs `work`, and fails if a node exits first.
async fn while_nodes_run<T>(
    cluster: &mut LocalCluster,
    work: impl Future<Output = T>,
) -> Result<T, DemoError> {
    tokio::select! {
        done = work => Ok(done),
        (id, how) = cluster.ended() => Err(DemoError::NodeExited { id, how }),
    }
}

fn summary(convergence: &Convergence) -> String {
    let Convergence { seconds, moves, peak_ratio, final_ratio } = convergence;
    format!(
        "balanced in {seconds:.0} s with {}; busiest broker from {peak_ratio:.2} to {final_ratio:.2} times the mean",
        Counted(*moves, "move")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_options_are_valid_and_can_be_overridden() {
        let given = node_options(&["wal.size=1GiB".to_owned()]);
        assert!(check_values(&given).is_ok());
        assert_eq!(given.get("wal.size").map(|(value, _)| value), Some("1GiB"));
    }

    #[test]
    fn checking_the_path_of_the_chart_changes_no_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("chart.svg");
        check_writable(&path).expect("a new file");
        assert!(!path.exists());
        fs::write(&path, "old").expect("written");
        check_writable(&path).expect("an existing file");
        assert_eq!(fs::read_to_string(&path).expect("read"), "old");
        assert!(check_writable(&dir.path().join("missing/chart.svg")).is_err());
        assert!(check_writable(dir.path()).is_err());
    }
}
