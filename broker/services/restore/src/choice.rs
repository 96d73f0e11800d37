//! Decides which points can serve a request, and whether an erasure forbids it. Pure.

use std::collections::BTreeSet;

use aquifer_image::{Claim, Image, KeepReason, KeptPoint, PURGED_TOPICS, Point, Topic, TopicErasure};
use aquifer_types::restores::PointChoice;
use aquifer_types::{LogIndex, TopicId, time_text};

const SEE_POINTS: &str = "`aquifer store points` lists the points";

/// The first ids of the topics that have or had this name, and for which points are kept.
pub(crate) fn claimed_ids(image: &Image, name: &str) -> BTreeSet<TopicId> {
    let claimed = image.kept_points().flat_map(|kept| &kept.claims).filter_map(|claim| claim.topic);
    claimed.filter(|id| image.topic_with_any_id(*id).is_some_and(|topic| *topic.name == *name)).collect()
}

/// The points that may have all these topics, newest first.
pub(crate) fn candidates(image: &Image, names: &[&str]) -> Vec<Point> {
    let claimed: Vec<_> = names.iter().map(|name| claimed_ids(image, name)).collect();
    let has_all = |kept: &&KeptPoint| {
        kept.is_whole() || claimed.iter().all(|ids| ids.iter().any(|id| kept.covers(*id)))
    };
    let kept = image.kept_points().rev().filter(has_all).map(|kept| kept.point);
    let mut points: Vec<_> = image.restore_point().into_iter().chain(kept).collect();
    points.dedup();
    points
}

/// The point among the `candidates` that the operator has selected.
pub(crate) fn select(
    running: &Image,
    candidates: &[Point],
    choice: PointChoice,
    names: &[&str],
) -> Result<Point, String> {
    let Some(oldest) = candidates.last() else {
        return Err("the cluster has no restore point; `aquifer store status` shows why".to_owned());
    };
    match choice {
        PointChoice::Id(id) => {
            let found = candidates.iter().find(|point| point.id.get() == id);
            found.copied().ok_or_else(|| not_kept(running, LogIndex(id), names))
        }
        PointChoice::At(at_ms) => candidates.iter().find(|point| point.at_ms <= at_ms).copied().ok_or_else(|| {
            format!(
                "no restore point at or before {} has {}; the oldest one is point {} of {}, and {SEE_POINTS}",
                time_text(at_ms),
                quoted(names.iter().copied()),
                oldest.id,
                time_text(oldest.at_ms)
            )
        }),
    }
}

/// Why a point is no candidate.
fn not_kept(running: &Image, id: LogIndex, names: &[&str]) -> String {
    let Some(kept) = running.kept_point(id) else {
        return format!("restore point {id} is not kept; {SEE_POINTS}, and --at 0s selects the newest one");
    };
    let lacking =
        names.iter().copied().filter(|name| !claimed_ids(running, name).iter().any(|it| kept.covers(*it)));
    format!(
        "restore point {id} is kept for a change of other topics, and lacks {}; only store.journal.keep.ms keeps points of all topics",
        quoted(lacking)
    )
}

fn quoted<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("'{name}'")).collect::<Vec<_>>().join(" and ")
}

/// The topic in the image of a point that had this name then, or else has it now, if the running cluster keeps its objects.
pub(crate) fn find_topic(running: &Image, point: Point, image: &Image, name: &str) -> Result<Topic, String> {
    let (id, time) = (point.id, time_text(point.at_ms));
    let present = running.topic_by_name(name).map(|topic| running.first_topic_id(topic.id));
    let renamed = present.and_then(|first_id| image.topic(image.present_topic_id(first_id)));
    let topics = [image.topic_by_name(name), renamed];
    let is_published = running.restore_point() == Some(point);
    let is_kept = |topic: &&Topic| {
        is_published || running.kept_point(id).is_some_and(|kept| kept.covers(image.first_topic_id(topic.id)))
    };
    match topics.into_iter().flatten().find(is_kept) {
        Some(topic) => Ok(topic.clone()),
        None if topics == [None, None] => {
            Err(format!("topic '{name}' did not exist at restore point {id} of {time}; {SEE_POINTS}"))
        }
        None => Err(format!("restore point {id} of {time} is not kept for topic '{name}'; {SEE_POINTS}")),
    }
}

/// Whether a restore of a topic would bring back records that must be erased, or that have been erased.
pub(crate) fn defeats_erasure(running: &Image, point: Point, topic: TopicId) -> bool {
    let concerns_point = |erasure: &TopicErasure| {
        erasure.is_active
            || !erasure.pending.is_empty()
            || erasure.erased.is_some_and(|erased| erased.removed_ms >= point.at_ms)
    };
    let is_purged = running.topic_with_any_id(topic).is_none();
    let ids = [topic, running.present_topic_id(topic)].into_iter().chain(is_purged.then_some(PURGED_TOPICS));
    ids.filter_map(|id| running.topic_erasure(id)).any(concerns_point)
}

/// Whether a point was kept before a topic got another cleanup policy.
pub(crate) fn precedes_new_policy(running: &Image, point: Point, topic: TopicId) -> bool {
    let mut claims = running.kept_point(point.id).into_iter().flat_map(|kept| &kept.claims);
    claims.any(|claim| claim.reason == KeepReason::CleanupPolicy && claim.topic.is_none_or(|it| it == topic))
}

/// Names the points that are closer to a change of these topics than the `chosen` one: that of the next change, which may have later
/// records, and that of the last change, whose records the chosen point may have lost.
pub(crate) fn better_points(running: &Image, chosen: Point, topics: &[TopicId]) -> Vec<String> {
    let is_relevant =
        |claim: &&Claim| claim.reason.is_change() && claim.topic.is_none_or(|it| topics.contains(&it));
    // Each change with its newer point, the newest change first.
    let mut changes = Vec::<(Claim, Point)>::new();
    for kept in running.kept_points().rev() {
        for claim in kept.claims.iter().filter(is_relevant) {
            if changes.iter().all(|(known, _)| known != claim) {
                changes.push((*claim, kept.point));
            }
        }
    }
    if changes.iter().any(|(_, point)| *point == chosen) {
        return Vec::new();
    }
    let next = changes.iter().rfind(|(_, point)| point.id > chosen.id).map(|(claim, point)| {
        let (change, id) = (describe(claim), point.id);
        format!(
            "point {id} is newer, and was taken immediately before {change}; to use it, choose --point {id}"
        )
    });
    let last = changes.iter().find(|(_, point)| point.id < chosen.id).map(|(claim, point)| {
        format!(
            "this point is later than {}; to undo that change, choose --point {}",
            describe(claim),
            point.id
        )
    });
    next.into_iter().chain(last).collect()
}

fn describe(claim: &Claim) -> String {
    let change = match claim.reason {
        KeepReason::DeleteRecords => "the deletion of records",
        KeepReason::CleanupPolicy => "the change of the cleanup policy",
        _ => "the lowering of the retention",
    };
    format!("{change} at {}", time_text(claim.at_ms))
}
