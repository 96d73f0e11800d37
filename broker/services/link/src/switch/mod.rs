//! A planned switch, in which a primary and its standby exchange their roles. No record is lost or copied again.
//!
//! ```text
//!   the standby                                 the primary
//!     Promoting    ──── demote ───────────────>   Demoting: a new link makes the topics read-only
//!                  <─── the final ends ────────   once no transaction is open
//!     copies the last records, configs,
//!     positions, ACLs and users
//!     Promoted     <─── polls the result ──────
//!                                                 the topics follow, as on any standby
//!     deletes its link
//! ```
//!
//! The standby alone decides the result, with one entry of its metadata log. It cancels a switch that takes too long. The old primary
//! stays read-only until it has read that result, so the two clusters never both accept writes. Each side's first broker does the work,
//! and every step begins from the two images, so any broker can continue it.

mod begin;
pub(crate) mod demotion;
pub(crate) mod promotion;
pub(crate) mod role;

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, LinkChange, Switch, SwitchStage, SwitchStep};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use crate::access::Access;
use crate::context::Context;
use crate::failures::SWITCH;
use crate::groups::LinkedGroups;
use crate::progress::Reporter;
use crate::view::{QUERY_LIMIT, within};
use crate::{ErrorKind, LinkError, Result, other};

/// After this time, a switch is cancelled, because producers give up after two minutes by default.
const SWITCH_LIMIT: Duration = Duration::from_secs(60);
/// Every switch waits for a moment. A longer wait is reported, and the other cluster is then polled less often.
const USUAL_TIME: Duration = Duration::from_secs(5);
const SHORT_PAUSE: Duration = Duration::from_millis(100);
const LONG_PAUSE: Duration = Duration::from_millis(500);
/// How long a cancelled switch is reported.
const CANCELLED_TIME: Duration = Duration::from_secs(15);
const CANCELLED: &str = "cancelled switch";

/// Performs this cluster's part in the switches of one link.
pub(crate) struct Switches {
    pub(crate) context: Arc<Context>,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) groups: Arc<LinkedGroups>,
    pub(crate) access: Arc<Access>,
}

pub(crate) async fn run(switches: Arc<Switches>) {
    let mut images = switches.context.broker.parts.metadata.changes();
    loop {
        let due = images.wait_for(|image| switches.supervised(image).is_some()).await;
        let Ok(Some(switch)) = due.map(|image| switches.supervised(&image)) else { return };
        switches.pursue(switch).await;
        switches.context.report(SWITCH, Ok(()));
    }
}

impl Switches {
    /// The switch that is in progress, if this broker has to work on it.
    fn supervised(&self, image: &Image) -> Option<Switch> {
        let switch = image.link(&self.context.name)?.switch?;
        self.context.broker.supervises(image).then_some(switch)
    }

    /// Repeats the work of one stage until that stage has ended.
    async fn pursue(&self, switch: Switch) {
        let began = Instant::now();
        let deadline = began + SWITCH_LIMIT;
        let mut waits_for = other("the last changes are still being copied");
        self.context.report(CANCELLED, Ok(()));
        while self.supervised(&self.context.broker.image()) == Some(switch) {
            let result = match switch.stage {
                SwitchStage::Promoting if Instant::now() >= deadline => self.cancel(switch, &waits_for).await,
                SwitchStage::Promoting => match timeout_at(deadline, Box::pin(self.promote(switch))).await {
                    Ok(result) => result,
                    Err(_) => continue,
                },
                SwitchStage::Promoted => within(QUERY_LIMIT, self.end_when_followed(switch)).await,
                SwitchStage::Demoting => within(QUERY_LIMIT, self.await_result(switch)).await,
            };
            let is_slow = began.elapsed() > USUAL_TIME;
            if let Err(reason) = result {
                if is_slow {
                    self.context.report(SWITCH, Err(reason.clone()));
                }
                waits_for = reason;
            }
            sleep(if is_slow { LONG_PAUSE } else { SHORT_PAUSE }).await;
        }
    }

    async fn cancel(&self, switch: Switch, cause: &LinkError) -> Result<()> {
        let reason = ErrorKind::Cancelled.error(format_args!("after {} s, {cause}", SWITCH_LIMIT.as_secs()));
        warn!(link = &*self.context.name, %reason, "cancelling the switch");
        // The command reads the reason as soon as the switch has ended.
        self.context.failures.report_for(CANCELLED, reason, CANCELLED_TIME);
        self.take_step(SwitchStep::End(switch), "this cluster remains the standby").await
    }

    async fn take_step(&self, step: SwitchStep, outcome: &str) -> Result<()> {
        self.context.change(LinkChange::Switch(step)).await?;
        info!(link = &*self.context.name, outcome, "the switch has advanced");
        Ok(())
    }
}
