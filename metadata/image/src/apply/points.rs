//! The steps of a restore point.

use aquifer_types::{Counted, LogIndex};

use super::{check_epoch, kept};
use crate::{Image, Level, OpenPoint, Outcome, Point, PointStep, Rejection, Stage, TakePoint};

pub(super) fn take(image: &mut Image, command: &TakePoint) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    let open = |id: LogIndex| image.open_point().filter(|open| open.point.id == id);
    match command.step {
        PointStep::Begin { now_ms } => begin(image, command, now_ms)?,
        PointStep::Reached(id, stage) if open(id).is_some() => reach(image, command, stage),
        PointStep::Abandon(id) if open(id).is_some() => image.recovery.points.abandon(),
        PointStep::Publish(id) => {
            if let Some(point) = open(id).filter(|open| open.is_complete()).map(|open| open.point) {
                image.recovery.points.replace(None, Some(point));
                kept::note_published(image, point);
            }
        }
        PointStep::Disable => {
            image.recovery.points.replace(None, None);
            image.recovery.kept.awaited.clear();
        }
        PointStep::Broken(id) => {
            image.recovery.points.is_broken |= image.restore_point().is_some_and(|point| point.id == id);
        }
        PointStep::Reached(..) | PointStep::Abandon(_) => {}
    }
    Ok(Outcome::Done)
}

fn begin(image: &mut Image, command: &TakePoint, now_ms: i64) -> Result<(), Rejection> {
    let offline = image.partitions_without_leader();
    if offline > 0 {
        let reason = format!("there is no serving leader for {}", Counted(offline, "partition"));
        return Err(Rejection::Precondition { reason });
    }
    let serving = image.brokers().filter(|broker| broker.serves());
    let brokers = serving.map(|broker| (broker.node, (broker.epoch, Stage::Asked))).collect();
    let open = OpenPoint { point: Point { id: image.applied, at_ms: now_ms }, writer: command.node, brokers };
    image.recovery.points.replace(Some(open), image.restore_point());
    Ok(())
}

fn reach(image: &mut Image, command: &TakePoint, stage: Stage) {
    let last_paused = if image.level() < Level::THROUGHPUT { Stage::Cut } else { Stage::Held };
    let open = image.recovery.points.open.as_mut().expect("the caller has checked it");
    let was_fixed = open.has_reached(last_paused);
    if let Some((epoch, reached)) = open.brokers.get_mut(&command.node)
        && *epoch == command.broker_epoch
    {
        *reached = stage.max(*reached);
    }
    // A broker that began to serve after the point began may lead new partitions, which nobody has cut.
    let all_take_part = image.led.keys().all(|leader| open.brokers.contains_key(leader));
    if !was_fixed && !all_take_part {
        image.recovery.points.abandon();
    }
}
