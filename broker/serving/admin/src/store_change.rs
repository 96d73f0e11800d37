//! `aquifer store …`: the status and the verification of the store, and the steps of a change to another store.

use std::sync::Arc;

use aquifer_audit::{Audit, Event, Kind};
use aquifer_recovery::{StoreStatus, VerifyOptions};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;

use super::jobs::{Jobs, Work, encoded};
use super::open_broker::{OpenBroker, ServingBroker};
use super::{Call, Gap, Router, routes};

/// A step of a change of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
pub enum ChangeStep {
    /// `aquifer store add`
    Add,
    /// `aquifer store switch`
    Switch {
        /// Whether the store of `store.url` becomes the current one.
        back: bool,
    },
    /// `aquifer store copy`
    Copy {
        /// The rate limit of the whole cluster. A rate of 0 pauses the copy.
        bytes_per_second: u64,
        /// Whether the copy starts from the first object.
        again: bool,
    },
    /// `aquifer store detach`
    Detach {
        /// Whether to detach a store that may have the only copy of some objects.
        accept_loss: bool,
    },
}

impl ChangeStep {
    /// The action and the details of its audit event.
    fn audited(self) -> (&'static str, String) {
        match self {
            Self::Add => ("add", String::new()),
            Self::Switch { back } => ("switch", format!("back={back}")),
            Self::Copy { bytes_per_second, again } => {
                ("copy", format!("rate={bytes_per_second} again={again}"))
            }
            Self::Detach { accept_loss } => ("detach", format!("accept-loss={accept_loss}")),
        }
    }
}

/// The response to `aquifer store status`, and the result of each [`ChangeStep`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreReport {
    /// The cluster's stores.
    #[serde(flatten)]
    pub status: StoreStatus,
    /// The newest restore point.
    pub restore_point: Option<RestorePointReport>,
    /// Why the cluster writes no restore points; `None` if it writes them.
    pub journal_inactive: Option<String>,
}

/// A restore point in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePointReport {
    /// Its id, for `aquifer restore --point`.
    pub id: u64,
    /// It contains all writes that were acknowledged before this time.
    pub time_ms: i64,
    /// Its age by the broker's clock.
    pub age_ms: i64,
    /// Whether the store is known to lack objects of it.
    #[serde(default)]
    pub is_broken: bool,
}

/// Adds the routes of `aquifer store`.
pub(super) fn handlers(router: Router, broker: &OpenBroker, jobs: Jobs, audit: &Audit) -> Router {
    let admin = Arc::new(StoreAdmin { broker: broker.clone(), jobs, audit: audit.clone() });
    let status = |broker: OpenBroker, _| async move {
        let broker = broker.get()?;
        Ok(report(&broker, broker.recovery.store_status()))
    };
    router
        .route(routes::STORE, broker, status)
        .route(routes::STORE_PROGRESS, broker, status)
        .route(routes::CHANGE_STORE, &admin, |it, call| async move { Ok(it.start_step(call)?) })
        .route(routes::VERIFY_STORE, &admin, |it, call| async move { Ok(it.start_verification(call).await?) })
        .route(routes::ACCEPT_STORE_LOSS, &admin, |it, call| async move { Ok(it.accept_loss(call)?) })
        .route(routes::TAKE_STORE_BACK, &admin, |it, call| async move { Ok(it.take_back(call)?) })
        .route(routes::JOB_PROGRESS, &admin, |it, call| async move { Ok(it.jobs.poll(&call.parameter)?) })
}

struct StoreAdmin {
    broker: OpenBroker,
    jobs: Jobs,
    audit: Audit,
}

impl StoreAdmin {
    fn start_step(&self, call: Call) -> Result<String, String> {
        let (step, broker): (ChangeStep, _) = (call.json()?, self.broker.get());
        self.start_audited(call, step.audited(), Box::pin(async move { perform(&*broker?, step).await }))
    }

    fn accept_loss(&self, call: Call) -> Result<String, String> {
        let (keys, broker): (Vec<String>, _) = (call.json()?, self.broker.get());
        let details = format!("objects={}", keys.len());
        let work = async move {
            let lost = broker?.recovery.accept_loss(&keys, aquifer_partition::lost_filler).await;
            encoded(&lost.map_err(|error| error.to_string())?.into_iter().map(Gap::from).collect::<Vec<_>>())
        };
        self.start_audited(call, ("accept-loss", details), Box::pin(work))
    }

    fn take_back(&self, call: Call) -> Result<String, String> {
        let broker = self.broker.get();
        let work = async move {
            broker?.recovery.take_store_back().await.map_err(|error| error.to_string())?;
            Ok(Value::Null)
        };
        self.start_audited(call, ("refill", String::new()), Box::pin(work))
    }

    fn start_audited(
        &self,
        call: Call,
        (action, details): (&'static str, String),
        work: Work,
    ) -> Result<String, String> {
        let audit = self.audit.clone();
        self.jobs.start(Box::pin(async move {
            let result = work.await;
            audit.record(|| Event {
                kind: Kind::Change,
                actor: call.actor,
                action: action.to_owned(),
                resource: "store".to_owned(),
                details,
                error: result.as_ref().err().cloned(),
            });
            result
        }))
    }

    async fn start_verification(&self, call: Call) -> Result<String, String> {
        let (options, broker): (VerifyOptions, _) = (call.json()?, self.broker.get()?);
        if options.bytes_per_second == Some(0) {
            return Err("the rate of a verification must be above 0".to_owned());
        }
        let (progress, polled) = watch::channel(Default::default());
        let work = async move {
            let verified = Box::pin(broker.recovery.verify(options, &progress)).await;
            encoded(&verified.map_err(|error| error.to_string())?)
        };
        self.jobs.start_verification(polled, Box::pin(work)).await
    }
}

async fn perform(broker: &ServingBroker, step: ChangeStep) -> Result<Value, String> {
    let recovery = &broker.recovery;
    let status = match step {
        ChangeStep::Add => Box::pin(recovery.add_store()).await,
        ChangeStep::Switch { back } => Box::pin(recovery.switch_store(back)).await,
        ChangeStep::Copy { bytes_per_second, again } => {
            Box::pin(recovery.copy_store(bytes_per_second, again)).await
        }
        ChangeStep::Detach { accept_loss } => Box::pin(recovery.detach_store(accept_loss)).await,
    };
    encoded(&report(broker, status.map_err(|error| error.to_string())?))
}

fn report(broker: &ServingBroker, status: StoreStatus) -> StoreReport {
    let (image, now_ms) = (broker.metadata.image(), broker.clock.wall_ms());
    let restore_point = image.restore_point().map(|point| RestorePointReport {
        id: point.id.get(),
        time_ms: point.at_ms,
        age_ms: now_ms.saturating_sub(point.at_ms).max(0),
        is_broken: broker.recovery.broken_point(&image).is_some(),
    });
    let journal_inactive = broker.journal.inactive_reason(image.level()).map(str::to_owned);
    StoreReport { status, restore_point, journal_inactive }
}
