mod backlogs;
mod caches;
mod store_space;
pub(crate) mod warm_up;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use crate::BenchError;
use crate::broker::{Broker, Sizes, StoreService, System};
use crate::layout::Layout;
use crate::load::{Partition, Producers, Topic, Watch};
use crate::meter::Meter;
use crate::scenario::{Produce, Shape};

/// A broker counts as calm when it uses less than this part of a core, for each of its processes.
pub(crate) const CALM: f64 = 0.05;
const LOOK: Duration = Duration::from_millis(300);
/// The duration of the ramp is that of the measurement divided by this.
const RAMP_DIVISOR: u32 = 5;
/// One load may write this fraction of the store limit. The rest is for old records and pending deletions.
const LOADS_PER_STORE: u64 = 3;
/// Time limit for a cluster's nodes to connect and restore full replication.
const WHOLE_LIMIT: Duration = Duration::from_secs(180);
const WHOLE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How a run is carried out.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The duration of each measurement.
    pub(crate) seconds: f64,
    /// How often each measurement is taken.
    pub(crate) repeats: usize,
    /// How often an event happens in one measurement of it.
    pub(crate) rounds: usize,
    /// The load on a single JVM before the first measurement.
    pub(crate) warm_up: Duration,
    /// Where all systems keep their files.
    pub(crate) directory: PathBuf,
    /// The resource limits of each node.
    pub(crate) sizes: Sizes,
    /// Another `aquifer` binary, which takes turns with the measured one in each of Aquifer's systems.
    pub(crate) baseline: Option<PathBuf>,
    /// The size of a topic that is filled for one measurement.
    pub(crate) fill_bytes: u64,
    /// The size of the topic of old records.
    pub(crate) old_bytes: u64,
    /// The most bytes that the stores under `--store-dir` may hold together.
    pub(crate) store_limit: Option<u64>,
    /// Time limit for a broker to finish its background work.
    pub(crate) calm_limit: Duration,
}

impl Settings {
    /// The measured period.
    pub(crate) fn span(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    /// The warm-up period, whose records are not counted.
    pub(crate) fn ramp(&self) -> Duration {
        self.span() / RAMP_DIVISOR
    }

    /// The most bytes that one load may write. The limit applies to all systems, so that their figures are comparable.
    pub(crate) fn load_bytes(&self) -> u64 {
        self.store_limit.map_or(u64::MAX, |limit| limit / LOADS_PER_STORE)
    }

    /// The ramp's share of these bytes.
    pub(crate) fn ramp_bytes(&self) -> u64 {
        self.load_bytes() / u64::from(RAMP_DIVISOR + 1)
    }

    /// The share of the part that is measured.
    pub(crate) fn span_bytes(&self) -> u64 {
        self.load_bytes() - self.ramp_bytes()
    }
}

/// A system under comparison, and its state between measurements.
pub(crate) struct Station {
    pub(crate) system: System,
    pub(crate) broker: Broker,
    runtime: Rc<Runtime>,
    topics: u32,
    old: Option<Topic>,
    backlogs: BTreeMap<Shape, Topic>,
    /// The topics that were created since the last measurement ended, except for `old`.
    recent: Vec<Topic>,
    /// Whether clients connect over TLS now.
    tls: bool,
}

impl fmt::Display for Station {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.system, if self.is_baseline() { " (baseline)" } else { "" })
    }
}

impl Station {
    pub(crate) fn start(
        system: System,
        layout: Layout,
        runtime: &Rc<Runtime>,
        directory: &Path,
        sizes: &Sizes,
    ) -> Result<Self, BenchError> {
        let broker = Broker::start(system, layout, runtime, directory, sizes)?;
        let station = Self {
            system,
            broker,
            runtime: Rc::clone(runtime),
            topics: 0,
            old: None,
            backlogs: BTreeMap::new(),
            tls: false,
            recent: Vec::new(),
        };
        station.until_whole(None)?;
        Ok(station)
    }

    /// Waits until every node serves and replication is complete, including for `topic`.
    pub(crate) fn until_whole(&self, topic: Option<&Watch>) -> Result<(), BenchError> {
        let begun = Instant::now();
        let whole = |watch: &Watch| {
            let sight = watch.fetch_view();
            sight.is_ok_and(|sight| sight.partitions.iter().all(Partition::is_whole))
        };
        while !(self.broker.is_whole() && topic.is_none_or(whole)) {
            if begun.elapsed() > WHOLE_LIMIT {
                let name = self.system;
                return Err(BenchError::Wrong(format!(
                    "{name} has not all its copies after {WHOLE_LIMIT:?}"
                )));
            }
            self.pause(WHOLE_POLL_INTERVAL);
        }
        Ok(())
    }

    pub(crate) fn is_baseline(&self) -> bool {
        self.broker.sizes().baseline.is_some()
    }

    pub(crate) fn runtime(&self) -> &Rc<Runtime> {
        &self.runtime
    }

    pub(crate) fn meter(&self) -> Meter {
        Meter::of(self.broker.process_ids())
    }

    /// The meters of the nodes and of their object store.
    pub(crate) fn meters(&self) -> [Meter; 2] {
        [self.meter(), Meter::of(self.broker.store().map(StoreService::process_ids).unwrap_or_default())]
    }

    /// Sets whether the clients of later topics use TLS.
    pub(crate) fn use_tls(&mut self, tls: bool) {
        self.tls = tls;
    }

    /// An earlier topic at the address that clients use now.
    pub(crate) fn for_current_clients(&self, topic: &Topic) -> Topic {
        Topic { address: self.broker.address(self.tls), ..topic.clone() }
    }

    /// Creates a topic for the named measurement.
    pub(crate) fn topic(&mut self, name: &str, partitions: i32) -> Result<Topic, BenchError> {
        self.topics += 1;
        let name = format!("{name}-{}", self.topics);
        let address = self.broker.address(self.tls);
        let topic = Topic::create(&self.runtime, &address, &name, partitions, self.system.copies())?;
        self.recent.push(topic.clone());
        Ok(topic)
    }

    /// A topic with that many bytes of records.
    pub(crate) fn filled(&mut self, name: &str, bytes: u64) -> Result<Topic, BenchError> {
        let topic = self.topic(name, 1)?;
        Producers::open(&topic, &Produce::FLAT_OUT)?.fill(bytes)?;
        Ok(topic)
    }

    /// The topic of old records, which outlives a measurement.
    pub(crate) fn old(&mut self, settings: &Settings) -> Result<Topic, BenchError> {
        if let Some(topic) = &self.old {
            return Ok(topic.clone());
        }
        self.until_store_has_space(settings.old_bytes, settings)?;
        let topic = self.filled("old", settings.old_bytes)?;
        self.recent.pop();
        self.old = Some(topic.clone());
        Ok(topic)
    }

    /// Returns and forgets the topics of the last measurement. If the measurement failed, they may still exist.
    pub(crate) fn take_recent_topics(&mut self) -> Vec<Topic> {
        std::mem::take(&mut self.recent)
    }

    /// Starts the broker again if it is gone, so that one failure does not become many.
    pub(crate) fn revive(&mut self) -> Result<(), BenchError> {
        if self.meter().resident_bytes().is_err() {
            self.broker.start_again()?;
        }
        Ok(())
    }

    pub(crate) fn pause(&self, span: Duration) {
        // The timer belongs to the runtime, so the sleep is made inside of it.
        self.runtime.block_on(async { sleep(span).await });
    }
}

/// Whether all stations use next to no CPU during the same short interval.
fn are_calm(stations: &[Station]) -> Result<bool, BenchError> {
    let meters: Vec<Meter> = stations.iter().flat_map(Station::meters).collect();
    let before: Vec<f64> = meters.iter().map(Meter::cpu_seconds).collect::<Result<_, _>>()?;
    if let Some(station) = stations.first() {
        station.pause(LOOK);
    }
    for (meter, before) in meters.iter().zip(before) {
        if meter.cpu_seconds()? - before > CALM * meter.processes() as f64 * LOOK.as_secs_f64() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Waits until all systems are idle and all writes are on disk, so that no system pays for another's
/// background work. Returns false after `limit`.
pub(crate) fn settle(stations: &[Station], limit: Duration) -> Result<bool, BenchError> {
    let begun = Instant::now();
    loop {
        // The sync comes second, so that it does not write the files of a topic that is about to be removed.
        let is_calm = are_calm(stations)?;
        let is_late = begun.elapsed() > limit;
        if is_calm || is_late {
            let syncing = Instant::now();
            sync()?;
            // A system may have started new work during a long sync.
            if is_late || syncing.elapsed() < LOOK {
                return Ok(is_calm);
            }
        }
    }
}

fn sync() -> Result<(), BenchError> {
    Command::new("sync").status().map(drop).map_err(BenchError::io("run sync"))
}
