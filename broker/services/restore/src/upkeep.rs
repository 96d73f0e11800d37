//! Declares this broker's options for kept points. The journal's writer also ends expired claims, and logs conflicts with erasures.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_image::{Image, KeepSettings, KeepStep, Level};
use aquifer_recovery::writer_of;
use aquifer_types::LogIndex;
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::error::Result;
use crate::{Restorer, reports};

const TICK: Duration = Duration::from_secs(1);

/// The conflicts that this process has logged.
#[derive(Default)]
struct Logged {
    incomplete: BTreeSet<LogIndex>,
    has_short_deadlines: bool,
}

/// Never returns.
pub(crate) async fn run(restorer: &Restorer) {
    let journal = &restorer.0.journal;
    let default_cleanup = restorer.topic_config(&Image::new(), None).cleanup();
    let settings = KeepSettings { writes_points: journal.enable, keep_ms: journal.keep_ms, default_cleanup };
    if journal.keep_ms > 0 && restorer.context().metadata.image().level() < Level::KEPT_POINTS {
        warn!(
            "store.journal.keep.ms keeps no point at this feature level; raise the level with `aquifer feature upgrade --all`"
        );
    }
    let mut logged = Logged::default();
    loop {
        if let Err(error) = tick(restorer, settings, &mut logged).await {
            debug!(%error, "could not update the kept restore points; retrying");
        }
        sleep(TICK).await;
    }
}

async fn tick(restorer: &Restorer, settings: KeepSettings, logged: &mut Logged) -> Result<()> {
    let (context, undo_ms) = (restorer.context(), restorer.0.journal.undo_ms);
    let (image, node, broker_epoch) = (context.metadata.image(), context.node, context.broker_epoch);
    if image.level() < Level::KEPT_POINTS {
        return Ok(());
    }
    if image.keep_settings(node) != Some(settings) {
        let step = KeepStep::Declare { node, broker_epoch, settings, undo_ms };
        return restorer.keep(step, context.clock.wall_ms()).await;
    }
    if writer_of(&image).is_none_or(|writer| writer.node != node) {
        return Ok(());
    }
    log_conflicts(&image, logged);
    let now_ms = context.clock.expiry_ms();
    if image.ended_claims(now_ms).is_empty() { Ok(()) } else { restorer.keep(KeepStep::Expire, now_ms).await }
}

fn log_conflicts(image: &Image, logged: &mut Logged) {
    let incomplete = image.kept_points().filter(|kept| kept.erased_objects > 0).map(|kept| kept.point.id);
    let incomplete: BTreeSet<_> = incomplete.collect();
    let new: Vec<_> = incomplete.difference(&logged.incomplete).collect();
    if let Some(newest) = new.last() {
        warn!(
            points = new.len(), %newest,
            "an erasure has deleted objects that kept restore points may need; `aquifer topic restore --dry-run` shows whether a topic is affected"
        );
    }
    logged.incomplete = incomplete;

    let short_deadlines = reports::short_deadlines(image);
    if let Some(warning) = &short_deadlines
        && !logged.has_short_deadlines
    {
        warn!("{warning}");
    }
    logged.has_short_deadlines = short_deadlines.is_some();
}
