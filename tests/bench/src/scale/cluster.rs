//! Drives three real controllers with the commands of many busy brokers, at their real rate and on top of a long history.
//!
//! Each controller is a process, and so is one broker that applies the feed. The busy brokers share this process. Each has its own
//! connections and receives the whole feed, but does not decode it, because that would take many cores.

mod client;
mod model;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use aquifer_image::{Boundary, PointStep, Stage, TakePoint};
use aquifer_quorum::{SNAPSHOT_BYTES, create_from_image};
use aquifer_runtime::TaskGroup;
use aquifer_services::free_port;
use aquifer_types::{BrokerEpoch, LogIndex, NodeId};
use clap::{Args, value_parser};
use futures::future::{try_join, try_join_all};
use tokio::time::{Instant, sleep, sleep_until};

use self::client::ControllerClient;
use self::model::Broker;
use super::node::{FIRST_CONTROLLER, Node, Role, Sample};
use super::table::{Column, Table};
use super::{BROKER_PARTITIONS, BROKER_RATE, GIGA, MEGA, MIB, START_MS, TERA, failed};
use crate::BenchError;

const ROLES: [Role; 4] = [Role::FirstController, Role::NewController, Role::ThirdController, Role::Broker];
/// The time in which the brokers spread over the controllers.
const WARM_UP: Duration = Duration::from_secs(2);
const POINT_INTERVAL: Duration = Duration::from_secs(30);
const DAY_SECS: f64 = 86_400.0;

#[derive(Debug, Args)]
pub(super) struct ClusterArgs {
    /// The number of brokers
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..=200))]
    brokers: u64,
    /// The number of written partitions of each broker
    #[arg(long, default_value_t = BROKER_PARTITIONS, value_parser = value_parser!(u64).range(1..=4_000))]
    partitions: u64,
    /// The write rate of each broker in MB/s
    #[arg(long, default_value_t = BROKER_RATE / 1_000_000, value_parser = value_parser!(u64).range(1..=2_000))]
    rate: u64,
    /// The size of an upload in MiB
    #[arg(long, default_value_t = 128, value_parser = value_parser!(u64).range(32..=512))]
    upload_mib: u64,
    /// The size of the history in TB
    #[arg(long, default_value_t = 1_000.0)]
    terabytes: f64,
    /// The duration of the load in seconds
    #[arg(long, default_value_t = 150, value_parser = value_parser!(u64).range(1..=1_800))]
    secs: u64,
}

impl ClusterArgs {
    fn upload_interval(&self) -> Duration {
        Duration::from_micros((self.upload_mib << 20) / self.rate)
    }

    /// The number of uploads of one broker in `time`, and at least one.
    fn uploads_in(&self, time: Duration) -> u64 {
        (time.div_duration_f64(self.upload_interval()).round() as u64).max(1)
    }
}

/// What the busy brokers have observed.
#[derive(Default)]
struct Traffic {
    /// The bytes and the number of the feed's responses, by controller.
    feed: BTreeMap<NodeId, (u64, u64)>,
    /// The times from proposing an upload's commit until the proposer has received it in the feed.
    commits: Vec<Duration>,
    retries: u64,
}

pub(super) fn run(
    args: &ClusterArgs,
    directory: &Path,
    log: &dyn Fn(&str),
) -> Result<Vec<Table>, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(BenchError::io("start a runtime"))?;
    log("building the history");
    let (image, mut brokers) = runtime.block_on(model::history(args))?;
    let (address, applied) = (format!("127.0.0.1:{}", free_port()), image.applied());
    create_from_image(&ROLES[0].directory(directory), NodeId(FIRST_CONTROLLER), &address, &image)
        .map_err(failed("write the snapshot"))?;
    drop(image);

    log("starting the nodes");
    let start = |role| Node::start(role, directory, &address, applied);
    let mut nodes = ROLES.into_iter().map(start).collect::<Result<Vec<_>, _>>()?;
    let mut sample = || nodes.iter_mut().map(Node::sample).collect::<Result<Vec<_>, _>>();
    let before = sample()?;
    log("running the load");
    let traffic = RefCell::default();
    let secs = runtime.block_on(Box::pin(drive(args, &mut brokers, &address, applied, &traffic)))?;
    drop(runtime);
    let after = sample()?;

    log("killing and restarting a controller");
    drop(nodes.remove(0));
    let mut restarted = start(ROLES[0])?;
    let expected =
        brokers.iter().fold((0, 0), |sum, it| (sum.0 + it.listed_ranges(), sum.1 + it.stored_bytes));
    for Sample { listed_ranges, stored_bytes, .. } in after.iter().chain([&restarted.sample()?]) {
        // The image ignores an invalid merge, seal or unseal, which would make the load too light.
        if (*listed_ranges, *stored_bytes) != expected {
            return Err(BenchError::Wrong(format!(
                "a node lists {listed_ranges} ranges and stores {stored_bytes} bytes, but the model expects {expected:?}"
            )));
        }
    }

    let mut traffic: Traffic = traffic.into_inner();
    let mut load = load_column(args, &mut traffic, &before[0], &after[0], secs);
    restarted.report("restarted controller", &mut load)?;
    let roles = (0..ROLES.len()).map(|at| role_column(ROLES[at], &traffic, &before[at], &after[at], secs));
    Ok(vec![
        Table { title: "Roles".to_owned(), columns: roles.collect() },
        Table { title: "Load".to_owned(), columns: vec![load] },
    ])
}

/// Proposes the commands of the whole duration, and returns how many seconds that took.
async fn drive(
    args: &ClusterArgs,
    brokers: &mut [Broker<'_>],
    controller: &str,
    applied: LogIndex,
    traffic: &RefCell<Traffic>,
) -> Result<f64, BenchError> {
    let (tasks, duration) = (TaskGroup::new(), Duration::from_secs(args.secs));
    let clients = try_join_all(
        brokers.iter().map(|it| ControllerClient::open(it.node, controller, applied, traffic, &tasks)),
    )
    .await?;
    let participants: Vec<_> =
        brokers.iter().zip(&clients).map(|(it, client)| (it.node, it.epoch, client)).collect();
    let (began, interval) = (Instant::now() + WARM_UP, args.upload_interval());
    let uploads = brokers.iter_mut().zip(&clients).zip(1..).map(async |((broker, mut client), number)| {
        for upload in 0..args.uploads_in(duration) as u32 {
            sleep_until(began + interval * upload + interval * number / args.brokers as u32).await;
            broker.upload_and_merge(&mut client).await?;
            broker.expire_and_delete(&mut client).await?;
        }
        Ok::<_, BenchError>(())
    });
    let points = async {
        for point in 0..args.secs.div_ceil(POINT_INTERVAL.as_secs()) as u32 {
            sleep_until(began + POINT_INTERVAL * point).await;
            take_point(&participants, interval).await?;
        }
        Ok(())
    };
    tokio::select! {
        done = try_join(try_join_all(uploads), points) => drop(done?),
        failed = try_join_all(clients.iter().map(ControllerClient::follow)) => drop(failed?),
    }
    Ok(began.elapsed().as_secs_f64())
}

/// Proposes the entries of a restore point. The brokers report their uploads within `interval`.
async fn take_point(
    brokers: &[(NodeId, BrokerEpoch, &ControllerClient<'_>)],
    interval: Duration,
) -> Result<(), BenchError> {
    let propose = async |number: usize, step, spread: Duration| {
        let (node, broker_epoch, client) = brokers[number];
        sleep(spread * number as u32 / brokers.len() as u32).await;
        client.commit(TakePoint { node, broker_epoch, step }.into()).await
    };
    let now = Duration::ZERO;
    let (id, _) = propose(0, PointStep::Begin { now_ms: START_MS }, now).await?;
    for (stage, spread) in
        [(Stage::Ready, now), (Stage::Held, now), (Stage::Uploaded(Boundary::default()), interval)]
    {
        try_join_all((0..brokers.len()).map(|number| propose(number, PointStep::Reached(id, stage), spread)))
            .await?;
    }
    propose(0, PointStep::Publish(id), now).await.map(drop)
}

fn load_column(
    args: &ClusterArgs,
    traffic: &mut Traffic,
    before: &Sample,
    after: &Sample,
    secs: f64,
) -> Column {
    let (mut column, uploads) = (Column::new("cluster"), traffic.commits.len() as f64);
    column.add("seconds", secs);
    column.add(
        "MB/s of each broker",
        uploads * args.upload_mib as f64 * MIB / MEGA / args.brokers as f64 / secs,
    );
    column.add("uploads/s", uploads / secs);
    column.add("entries/s", (after.applied - before.applied) as f64 / secs);
    column.add("log MB/s", (after.log_bytes - before.log_bytes) as f64 / MEGA / secs);
    traffic.commits.sort_unstable();
    for percentile in [50, 99, 100] {
        let latency = traffic.commits[(traffic.commits.len() - 1) * percentile / 100];
        column.add(format!("commit p{percentile} ms"), latency.as_secs_f64() * 1e3);
    }
    column.add("repeated proposals", traffic.retries as f64);
    column.add("TB in the metadata", after.stored_bytes as f64 / TERA);
    column.add("listed ranges before", before.listed_ranges as f64);
    column.add("listed ranges after", after.listed_ranges as f64);
    column.add("snapshot MiB", after.snapshot_bytes as f64 / MIB);
    column
}

fn role_column(role: Role, traffic: &Traffic, before: &Sample, after: &Sample, secs: f64) -> Column {
    let mut column = Column::new(match role {
        Role::Broker => "broker".to_owned(),
        _ if after.leads => "active controller".to_owned(),
        _ => format!("controller {}", role.node()),
    });
    column.add("cores", (after.cpu_secs - before.cpu_secs) / secs);
    column.add("resident MiB", after.resident_bytes / MIB);
    if role == Role::Broker {
        return column;
    }
    let (bytes, responses) = traffic.feed.get(&role.node()).copied().unwrap_or_default();
    column.add("feed MB/s", bytes as f64 / MEGA / secs);
    column.add("feed responses/s", responses as f64 / secs);
    let snapshots = (after.all_snapshots_bytes - before.all_snapshots_bytes) as f64;
    let log = (after.written_bytes - before.written_bytes - snapshots).max(0.0);
    column.add("MB written for the log", log / MEGA);
    column.add("MB written for snapshots", snapshots / MEGA);
    // A run rarely lasts a whole number of snapshot intervals.
    let intervals =
        (after.log_bytes - before.log_bytes) as f64 / after.snapshot_bytes.max(SNAPSHOT_BYTES as u64) as f64;
    let written = log + intervals * after.snapshot_bytes as f64;
    column.add("GB a day, with prorated snapshots", written / GIGA / secs * DAY_SECS);
    column
}
