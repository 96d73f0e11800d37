//! The administrator of an undo run, who announces changes that remove records, and begins and cancels restores.

use std::time::Duration;

use aquifer_image::{KeepPoints, KeepReason, KeepStep};
use aquifer_restore::RestoreError;
use aquifer_types::LogIndex;
use aquifer_types::restores::{PointChoice, RestoreRequest};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::recordings::Recordings;
use super::{STEP_LIMIT, topics};
use crate::clients::{back_off, call_within};
use crate::world::World;
use crate::{event, planted_points};

const REFUSED: &str = "a kept point can be restored";
/// For how long a change can be undone.
const UNDO_MS: i64 = 25_000;
/// The image remembers the results of only 16 restores.
const MOST_RESTORES: usize = 10;
const REQUEST_LIMIT: Duration = Duration::from_secs(15);

/// Keeps points as the handlers of DeleteRecords and AlterConfigs do. The clients and the nemesis remove the records. Never returns.
pub(super) async fn make_changes(world: &World) {
    loop {
        if let Some(process) = world.process(world.any_node()) {
            let image = process.metadata.image();
            let changed = topics().into_iter().filter(|_| world.random.below(2) == 0);
            let reason = [KeepReason::DeleteRecords, KeepReason::Retention][world.random.below(2) as usize];
            let changes = changed
                .filter_map(|name| image.topic_by_name(name))
                .map(|it| (Some(it.id), reason))
                .collect();
            let step = KeepStep::BeforeChange { changes, undo_ms: UNDO_MS, wait_ms: 3_000 };
            let now_ms = process.clock.wall_ms();
            let proposal = process.metadata.propose(KeepPoints { now_ms, step });
            process.body.dead.run_until_cancelled(proposal).await;
        }
        sleep(Duration::from_millis(1_000 + world.random.below(4_000))).await;
    }
}

/// Begins restores, and cancels some of them.
pub(super) async fn restore_at_random(world: &World, recordings: &Mutex<Recordings>) {
    for number in 0..MOST_RESTORES {
        sleep(Duration::from_millis(500 + world.random.below(4_000))).await;
        let Some(request) = choose(world, recordings, number) else { continue };
        if begin(world, &request).await && world.random.below(5) == 0 {
            sleep(Duration::from_millis(world.random.below(500))).await;
            let name = request.topics[0].1.as_str();
            let cancel = call_within(world, REQUEST_LIMIT, world.any_node(), |process| async move {
                process.restorer.cancel(name).await.map(drop)
            });
            let response = cancel.await;
            event!(world.trace, "the restore of {name} is cancelled: {response:?}");
        }
    }
}

/// Begins one more restore if a point is still kept. Without faults, that must succeed.
pub(super) async fn restore_in_calm(world: &World, recordings: &Mutex<Recordings>) -> Result<(), String> {
    let deadline = Instant::now() + STEP_LIMIT;
    let has_begun = || {
        let image = world.newest_image_ever();
        let suffix = format!("-copy-{MOST_RESTORES}");
        image.is_some_and(|it| it.topic_restores().any(|(_, it)| it.copies[0].topic.name.ends_with(&suffix)))
    };
    while let Some(request) = choose(world, recordings, MOST_RESTORES).filter(|_| !has_begun()) {
        if Instant::now() > deadline {
            return Err(format!("{request:?} does not begin"));
        }
        begin(world, &request).await;
        back_off(world).await;
    }
    Ok(())
}

/// A random kept point, and most of its topics.
fn choose(world: &World, recordings: &Mutex<Recordings>, number: usize) -> Option<RestoreRequest> {
    let points = recordings.lock().restorable(&*world.newest_image_ever()?);
    let chosen = world.random.below(points.len().max(1) as u64) as usize;
    let (point, mut names) = points.into_iter().nth(chosen)?;
    if names.len() > 1 {
        names.remove(world.random.below(names.len() as u64) as usize);
    }
    Some(RestoreRequest {
        topics: names.into_iter().map(|name| (name.to_owned(), format!("{name}-copy-{number}"))).collect(),
        point: PointChoice::Id(point.get()),
        retention_ms: Some(-1),
        accepts_missing: false,
    })
}

/// Returns whether the restore is known to have begun.
async fn begin(world: &World, request: &RestoreRequest) -> bool {
    let PointChoice::Id(point) = request.point else { unreachable!("the administrator names the point") };
    let point = LogIndex(point);
    let response = call_within(world, REQUEST_LIMIT, world.any_node(), |process| async move {
        planted_points::before_restore(world, &process, point).await;
        process.restorer.begin(request).await
    });
    let refusal = match response.await {
        Ok(Ok(report)) if report.restore.is_some() => {
            event!(world.trace, "restore {:?} has begun: {request:?}", report.restore);
            return true;
        }
        Ok(Ok(report)) if report.missing_objects > 0 => report.refusal,
        Ok(Err(error @ (RestoreError::Refused(_) | RestoreError::Lost { .. }))) => Some(error.to_string()),
        other => {
            event!(world.trace, "{request:?} has not begun: {other:?}");
            None
        }
    };
    let is_still_kept = world.newest_image_ever().is_some_and(|image| {
        let covers = |name: &str| {
            let topic = image.topic_by_name(name);
            image.kept_point(point).zip(topic).is_some_and(|(kept, topic)| kept.covers(topic.id))
        };
        request.topics.iter().all(|(name, _)| covers(name))
    });
    if let Some(refusal) = refusal.filter(|_| is_still_kept) {
        world.trace.violation(REFUSED, format_args!("{request:?}: {refusal}"));
    }
    false
}
