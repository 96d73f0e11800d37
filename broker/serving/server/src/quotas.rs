//! Enforces client quotas: tracks each client's usage, and computes its throttle time.
//!
//! As in Kafka, each broker measures only its own traffic, so a client gets the full quota on every broker. While no quota is set,
//! a request costs only the check of one flag.

mod throttling;

use std::collections::HashMap;
use std::convert::Infallible;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_access::{Allowance, Bucket, Limit, Quota, QuotaRules};
use aquifer_image::Image;
use aquifer_options::{Kind, kafka, options};
use aquifer_runtime::CancellationToken;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::throttling::ThrottledClient;
use self::throttling::Throttling;

/// The longest pause for the request time quota, which is capped as in Kafka. It also caps the delay before a connection that
/// exceeds its address's quota is closed.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// The most users, client ids or addresses that are tracked for each kind of quota. Further ones are not limited until tracked
/// ones have been idle for a window.
const MAX_REMEMBERED: usize = 100_000;

const SAMPLES: Kind = Kind::Int { min: 1, max: 1000 };
const SECONDS: Kind = Kind::Int { min: 1, max: 3600 };

options! {
    /// The windows over which quotas are enforced.
    #[derive(Clone, Debug)]
    pub struct QuotaWindows {
        /// Number of samples in the window of client quotas. A client can use the quota of one whole window in a single burst.
        pub samples: u32 = kafka("quota.window.num", SAMPLES).default("11"),
        /// Length of each sample in the window of client quotas, in seconds.
        pub sample_seconds: u32 = kafka("quota.window.size.seconds", SECONDS).default("1"),
        /// Number of samples in the window of `controller_mutation_rate`, the quota on creating and deleting partitions.
        pub mutation_samples: u32 = kafka("controller.quota.window.num", SAMPLES).default("11"),
        /// Length of each sample in the window of `controller_mutation_rate`, in seconds.
        pub mutation_sample_seconds: u32 =
            kafka("controller.quota.window.size.seconds", SECONDS).default("1"),
    }
}

/// The identity to which usage is charged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client<'a> {
    pub(crate) user: &'a str,
    /// Empty if the client has no id.
    pub(crate) client_id: &'a str,
}

/// The remaining allowances of all clients.
#[derive(Debug)]
pub(crate) struct Quotas {
    windows: QuotaWindows,
    began: Instant,
    rules: RwLock<Arc<QuotaRules>>,
    /// Whether any client has the quota, indexed by [`Quota`].
    limited: [AtomicBool; Quota::ALL.len()],
    clients: Recent<QuotaKey>,
    connections: Recent<ConnectionScope>,
    throttling: Mutex<Throttling>,
}

/// The clients that share one quota.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct QuotaKey {
    quota: Quota,
    user: Option<String>,
    client_id: Option<String>,
}

/// New connections that are counted together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum ConnectionScope {
    At(Arc<str>),
    All,
    From(IpAddr),
}

impl Quotas {
    pub(crate) fn new(windows: QuotaWindows) -> Self {
        Self {
            windows,
            began: Instant::now(),
            rules: RwLock::default(),
            limited: Default::default(),
            clients: Recent::default(),
            connections: Recent::default(),
            throttling: Mutex::default(),
        }
    }

    /// Reloads the cluster's quotas whenever they change.
    pub(crate) async fn follow(
        self: Arc<Self>,
        mut images: watch::Receiver<Arc<Image>>,
        stopping: CancellationToken,
    ) -> Result<(), Infallible> {
        let mut seen = None;
        loop {
            let image = images.borrow_and_update().clone();
            let present = image.changed().security;
            if seen != Some(present) {
                self.set(&image);
                seen = Some(present);
            }
            drop(image);
            tokio::select! {
                () = stopping.cancelled() => return Ok(()),
                changed = images.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }

    fn set(&self, image: &Image) {
        let rules = Arc::new(QuotaRules::of(&image.security().quotas));
        *self.rules.write() = rules.clone();
        for quota in Quota::ALL {
            self.limited[quota as usize].store(rules.has(quota), Ordering::Relaxed);
        }
    }

    /// Whether this quota is set for any client.
    pub(crate) fn limits(&self, quota: Quota) -> bool {
        self.limited[quota as usize].load(Ordering::Relaxed)
    }

    /// Records a client's usage, and returns its throttle time.
    pub(crate) fn charge(&self, quota: Quota, client: Client<'_>, used: f64) -> Duration {
        let pause = self.with(quota, client, |bucket, allowance, now_ms| {
            bucket.take(allowance, now_ms, used);
            pause(bucket.wait_ms(allowance, now_ms))
        });
        let pause = pause.unwrap_or_default();
        let pause = if quota == Quota::ThreadTime { pause.min(SHORT_PAUSE) } else { pause };
        self.note_pause(quota, client, pause);
        pause
    }

    /// Records the usage of an operation that can still be rejected.
    ///
    /// # Errors
    /// The client has already exceeded its quota, and must pause first. No usage is recorded.
    pub(crate) fn spend(&self, quota: Quota, client: Client<'_>, wanted: f64) -> Result<Duration, Duration> {
        let spent = self.with(quota, client, |bucket, allowance, now_ms| {
            match pause(bucket.wait_ms(allowance, now_ms)) {
                Duration::ZERO => {
                    bucket.take(allowance, now_ms, wanted);
                    Ok(pause(bucket.wait_ms(allowance, now_ms)))
                }
                pause => Err(pause),
            }
        });
        let spent = spent.unwrap_or(Ok(Duration::ZERO));
        let (Ok(pause) | Err(pause)) = spent;
        self.note_pause(quota, client, pause);
        spent
    }

    /// Remembers a pause for the quotas that can slow a consumer down.
    fn note_pause(&self, quota: Quota, client: Client<'_>, pause: Duration) {
        if pause.is_zero() || !matches!(quota, Quota::Fetched | Quota::ThreadTime) {
            return;
        }
        if let Some(limit) = self.rules().find(quota, client.user, client.client_id).map(|it| it.per_second) {
            let pause_ms = i64::from(u32::try_from(pause.as_millis()).unwrap_or(u32::MAX));
            self.throttling.lock().note(client, quota, limit, pause_ms, self.now_ms());
        }
    }

    /// The recently throttled clients with one of these ids, and whether the list is certain to be complete.
    pub(crate) fn throttled(&self, client_ids: &[String]) -> (Vec<ThrottledClient>, bool) {
        self.throttling.lock().of(client_ids, self.now_ms())
    }

    /// The maximum burst that a client can accumulate.
    pub(crate) fn most(&self, quota: Quota, client: Client<'_>) -> f64 {
        self.find(quota, client).map_or(f64::INFINITY, |(_, allowance)| allowance.full())
    }

    /// Records a new connection, and returns the pause before the listener accepts the next one. `own` is the listener's limit per
    /// second, and `all` is the broker's.
    pub(crate) fn accept(&self, listener: &Arc<str>, own: Option<u32>, all: u32) -> Duration {
        let of_listener = own.map(|own| (ConnectionScope::At(listener.clone()), own));
        let of_all = (all < i32::MAX.unsigned_abs()).then_some((ConnectionScope::All, all));
        let now_ms = self.now_ms();
        let waits = of_listener.into_iter().chain(of_all).filter_map(|(scope, limit)| {
            let allowance = self.allowance(f64::from(limit));
            self.connections.with(scope, allowance, now_ms, |bucket| {
                bucket.take(allowance, now_ms, 1.0);
                bucket.wait_ms(allowance, now_ms)
            })
        });
        pause(waits.max().unwrap_or(0))
    }

    /// Records a new connection from an address. If the address exceeds its quota, returns the delay before the connection is closed.
    pub(crate) fn connect(&self, ip: IpAddr) -> Duration {
        let Some(limit) = self.rules().connections(ip) else { return Duration::ZERO };
        let (allowance, now_ms) = (self.allowance(limit), self.now_ms());
        let wait = self.connections.with(ConnectionScope::From(ip), allowance, now_ms, |bucket| {
            let wait = bucket.wait_ms(allowance, now_ms);
            if wait == 0 {
                bucket.take(allowance, now_ms, 1.0);
            }
            wait
        });
        pause(wait.unwrap_or(0)).min(SHORT_PAUSE)
    }

    fn with<T>(
        &self,
        quota: Quota,
        client: Client<'_>,
        work: impl FnOnce(&mut Bucket, Allowance, i64) -> T,
    ) -> Option<T> {
        let (key, allowance) = self.find(quota, client)?;
        let now_ms = self.now_ms();
        self.clients.with(key, allowance, now_ms, |bucket| work(bucket, allowance, now_ms))
    }

    fn find(&self, quota: Quota, Client { user, client_id }: Client<'_>) -> Option<(QuotaKey, Allowance)> {
        if !self.limits(quota) {
            return None;
        }
        let Limit { per_second, user, client_id } = self.rules().find(quota, user, client_id)?;
        let allowance = match quota {
            Quota::Mutations => {
                let QuotaWindows { mutation_samples, mutation_sample_seconds, .. } = self.windows;
                Allowance { per_second, seconds: f64::from(mutation_samples * mutation_sample_seconds) }
            }
            _ => self.allowance(per_second),
        };
        let (user, client_id) = (user.map(str::to_owned), client_id.map(str::to_owned));
        Some((QuotaKey { quota, user, client_id }, allowance))
    }

    fn allowance(&self, per_second: f64) -> Allowance {
        Allowance { per_second, seconds: f64::from(self.windows.samples * self.windows.sample_seconds) }
    }

    fn rules(&self) -> Arc<QuotaRules> {
        self.rules.read().clone()
    }

    fn now_ms(&self) -> i64 {
        i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

fn pause(wait_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(wait_ms).unwrap_or(0))
}

/// The buckets of up to [`MAX_REMEMBERED`] recently active clients. An absent bucket counts as full.
#[derive(Debug)]
struct Recent<K>(Mutex<Remembered<K>>);

#[derive(Debug)]
struct Remembered<K> {
    /// Each bucket, with the time at which it is full again.
    buckets: HashMap<K, (Bucket, i64)>,
    /// When full buckets were last removed.
    swept_ms: i64,
}

/// The interval between sweeps for full buckets. A sweep is slow if there are many buckets.
const SWEEP_MS: i64 = 1000;

impl<K> Default for Recent<K> {
    fn default() -> Self {
        Self(Mutex::new(Remembered { buckets: HashMap::new(), swept_ms: 0 }))
    }
}

impl<K: Eq + Hash> Recent<K> {
    /// Runs a function on a bucket. Returns `None` if the table has no space for a new bucket.
    fn with<T>(
        &self,
        key: K,
        allowance: Allowance,
        now_ms: i64,
        work: impl FnOnce(&mut Bucket) -> T,
    ) -> Option<T> {
        let mut remembered = self.0.lock();
        let Remembered { buckets, swept_ms } = &mut *remembered;
        if !buckets.contains_key(&key) {
            if now_ms - *swept_ms >= SWEEP_MS {
                buckets.retain(|_, (_, full_at_ms)| *full_at_ms > now_ms);
                *swept_ms = now_ms;
            }
            if buckets.len() >= MAX_REMEMBERED {
                return None;
            }
        }
        let (bucket, full_at_ms) = buckets.entry(key).or_default();
        let done = work(bucket);
        *full_at_ms = bucket.full_at_ms(allowance);
        Some(done)
    }
}
