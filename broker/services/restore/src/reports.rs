//! Describes the kept points and the restores for operators. Pure.

use std::collections::BTreeSet;

use aquifer_image::{
    Admission, Claim, Image, KeepReason, KeptPoint, MAX_KEPT_CHANGES, RestoreState, TopicRestore,
};
use aquifer_types::restores::{ClaimReport, PointReport, PointsReport, RestorePhase, RestoreStatus};
use aquifer_types::{Counted, LogIndex};

pub(crate) fn points(image: &Image, now_ms: i64) -> PointsReport {
    let newest = image.restore_point();
    let describe = |(kept, held_bytes): (&KeptPoint, u64)| PointReport {
        id: kept.point.id.get(),
        time_ms: kept.point.at_ms,
        is_whole: kept.is_whole() || newest == Some(kept.point),
        held_bytes,
        erased_objects: kept.erased_objects,
        claims: kept.claims.iter().map(|claim| describe_claim(image, claim)).collect(),
    };
    let mut points: Vec<_> = image.held_bytes_by_point().into_iter().map(describe).collect();
    if let Some(newest) = newest.filter(|newest| image.kept_point(newest.id).is_none()) {
        points.push(PointReport {
            id: newest.id.get(),
            time_ms: newest.at_ms,
            is_whole: true,
            ..PointReport::default()
        });
    }
    let warnings =
        [incomplete(image), short_deadlines(image), at_limit(image, now_ms), differing_brokers(image)];
    let warnings = warnings.into_iter().flatten().collect();
    PointsReport { keep_ms: image.keep_ms(), held_bytes: image.held_bytes(), points, warnings }
}

fn describe_claim(image: &Image, claim: &Claim) -> ClaimReport {
    let reason = match claim.reason {
        KeepReason::Schedule => "schedule",
        KeepReason::DeleteRecords => "delete-records",
        KeepReason::Retention => "retention",
        KeepReason::CleanupPolicy => "cleanup-policy",
        KeepReason::Restore => "restore",
    };
    let name = |id| image.topic_with_any_id(id).map_or("(purged)", |topic| &*topic.name).to_owned();
    let ends_ms = image.claim_ends_ms(claim);
    ClaimReport { topic: claim.topic.map(name), reason: reason.to_owned(), at_ms: claim.at_ms, ends_ms }
}

fn incomplete(image: &Image) -> Option<String> {
    let count = image.kept_points().filter(|kept| kept.erased_objects > 0).count();
    (count > 0).then(|| {
        format!(
            "erasures have deleted objects of {}; a dry run of the restore shows whether a topic is affected",
            Counted(count, "point")
        )
    })
}

/// Warns of erasures that will delete objects before the scheduled points have expired.
pub(crate) fn short_deadlines(image: &Image) -> Option<String> {
    let keep_ms = image.keep_ms();
    let count = image.erasure_topics().filter(|(_, it)| it.is_active && it.grace_ms() < keep_ms).count();
    (count > 0).then(|| {
        format!(
            "store.journal.keep.ms exceeds an eighth of the erasure deadline of {}; topics share uploads, so erasures can delete the last records that other topics have in a kept point",
            Counted(count, "topic")
        )
    })
}

fn at_limit(image: &Image, now_ms: i64) -> Option<String> {
    let changes = image.kept_points().flat_map(|kept| &kept.claims).filter(|claim| claim.reason.is_change());
    let changes: BTreeSet<_> = changes.map(|claim| (claim.topic, claim.reason)).collect();
    let is_at_limit =
        |(topic, reason): &(_, _)| image.admit_change(*topic, *reason, now_ms) == Admission::LimitReached;
    let topics: BTreeSet<_> = changes.into_iter().filter(is_at_limit).map(|(topic, _)| topic).collect();
    (!topics.is_empty()).then(|| {
        format!(
            "further deletions or changes of {} get no point until earlier points have expired; a topic keeps at most {MAX_KEPT_CHANGES} of each kind",
            Counted(topics.len(), "topic")
        )
    })
}

fn differing_brokers(image: &Image) -> Option<String> {
    let mut declared =
        image.brokers().filter_map(|broker| Some((broker.node, image.keep_settings(broker.node)?)));
    let (node, _) = declared.find(|(_, settings)| settings.keep_ms < image.keep_ms())?;
    Some(format!(
        "broker {node} has a lower store.journal.keep.ms than another broker; the highest value applies"
    ))
}

pub(crate) fn status(image: &Image, id: LogIndex, restore: &TopicRestore) -> RestoreStatus {
    let (state, reason) = match &restore.state {
        RestoreState::Copying => (RestorePhase::Copying, None),
        RestoreState::Stalled(reason) => (RestorePhase::Stalled, Some(reason.clone())),
        RestoreState::Done => (RestorePhase::Done, None),
        RestoreState::Cancelled => (RestorePhase::Cancelled, None),
        RestoreState::Failed(reason) => (RestorePhase::Failed, Some(reason.clone())),
    };
    let bytes = restore.bytes();
    let copied: u64 = restore.copies.iter().map(|copy| image.copied_bytes(copy)).sum();
    RestoreStatus {
        id: id.get(),
        topics: restore
            .copies
            .iter()
            .map(|it| (it.source_name.to_string(), it.topic.name.to_string()))
            .collect(),
        point: restore.point.id.get(),
        point_time_ms: restore.point.at_ms,
        began_ms: restore.began_ms,
        state,
        reason,
        bytes,
        // The total is an estimate: it counts partly deleted ranges in full, and no new markers.
        copied_bytes: if state == RestorePhase::Done { bytes } else { copied.min(bytes) },
    }
}
