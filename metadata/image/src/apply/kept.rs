//! The claims of kept points, and the effects of other commands on their holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aquifer_types::{LogIndex, NodeId, ObjectId, StreamId, TopicId};

use super::{check_count, check_epoch};
use crate::kept::{Awaited, Scope};
use crate::names::TRANSACTION_STATE_TOPIC;
use crate::{
    Admission, Claim, Image, KeepPoints, KeepReason, KeepSettings, KeepStep, KeptPoint,
    MAX_TRIMS_PER_COMMAND, ObjectState, Outcome, Point, Rejection,
};

/// A starting broker cannot wait for a point, but it applies retention only after some minutes.
const WAIT_AFTER_START_MS: i64 = 60_000;

pub(super) fn step(image: &mut Image, command: &KeepPoints) -> Result<Outcome, Rejection> {
    let now_ms = command.now_ms;
    match command.step {
        KeepStep::Declare { node, broker_epoch, settings, undo_ms } => {
            check_epoch(image, node, broker_epoch)?;
            if let Some(reason) = loss_by_defaults(image, node, settings)
                && settings.writes_points
            {
                before_change(image, new_claim(None, reason, now_ms, undo_ms), WAIT_AFTER_START_MS);
            }
            let declared = image.recovery.kept.settings.update(node, settings);
            image.recovery.kept.settings =
                declared.into_iter().filter(|(node, _)| image.broker(*node).is_some()).collect();
        }
        KeepStep::BeforeChange { ref changes, undo_ms, wait_ms } => {
            check_count("topics of a change", changes.len(), 0, MAX_TRIMS_PER_COMMAND)?;
            for &(topic, reason) in changes {
                before_change(image, new_claim(topic, reason, now_ms, undo_ms), wait_ms);
            }
        }
        KeepStep::StopWaiting { ref topics } => {
            image.recovery.kept.awaited.retain(|awaited| !topics.contains(&awaited.claim.topic));
        }
        KeepStep::Expire => {
            // Older points go first, so that no object is handed to a point that ends too.
            for (point, ended) in image.ended_claims(now_ms) {
                image.end_claims(point, |claim| *claim == ended);
            }
        }
        KeepStep::Drop { through, topic } => {
            for point in unused_points(image, through) {
                image.end_claims(point, |claim| topic.is_none() || claim.topic == topic);
            }
        }
        KeepStep::GiveUp { through } => {
            for point in unused_points(image, through) {
                image.end_claims(point, |_| true);
                image.recovery.kept.given_up += 1;
            }
        }
    }
    Ok(Outcome::Done)
}

pub(super) fn new_claim(topic: Option<TopicId>, reason: KeepReason, now_ms: i64, for_ms: i64) -> Claim {
    Claim { topic, reason, at_ms: now_ms, until_ms: now_ms.saturating_add(for_ms) }
}

/// The kind of the change, if a broker's new defaults remove records that its previous ones keep. A new broker is compared with the
/// other brokers.
fn loss_by_defaults(image: &Image, node: NodeId, new: KeepSettings) -> Option<KeepReason> {
    let loss = |old: KeepSettings| old.default_cleanup.loss_by_default(new.default_cleanup);
    match image.keep_settings(node) {
        Some(own) => loss(own),
        None => image.recovery.kept.settings.values().copied().find_map(loss),
    }
}

fn unused_points(image: &Image, through: LogIndex) -> Vec<LogIndex> {
    let points = image.kept_points().map(|kept| kept.point.id).take_while(|point| *point <= through);
    points.filter(|point| !image.is_restoring_from(*point)).collect()
}

fn before_change(image: &mut Image, claim: Claim, wait_ms: i64) {
    let is_undoable = claim.until_ms > claim.at_ms;
    if is_undoable && image.admit_change(claim.topic, claim.reason, claim.at_ms) == Admission::New {
        claim_published(image, claim);
        let latest_ms = claim.at_ms.saturating_add(wait_ms);
        image.recovery.kept.awaited.push(Awaited { claim, asked_at: image.applied, latest_ms });
    }
}

/// Adds a claim to the published point, if there is one.
///
/// The point then holds what was released since it began. The topics of those ranges are no longer known, so a claim for one topic
/// holds the objects of all of them.
pub(super) fn claim_published(image: &mut Image, claim: Claim) {
    let Some(point) = image.restore_point() else { return };
    let new = KeptPoint { point, below: image.next_object(), claims: Vec::new(), erased_objects: 0 };
    let kept = Arc::make_mut(image.recovery.kept.points.entry(point.id).or_insert(Arc::new(new)));
    kept.claims.push(claim);
    let (below, scope) = (kept.below, Scope::of(&claim));
    let points = &image.recovery.points;
    let mut objects: Vec<_> = points.protected.keys().copied().collect();
    if scope == Scope::Topics {
        objects.extend(points.reduced.keys());
    }
    for object in objects {
        if object < below && image.objects.contains_key(&object) {
            image.hold((point.id, scope, object));
        }
    }
}

/// Notes that a point has just been published.
pub(super) fn note_published(image: &mut Image, point: Point) {
    if image.keep_ms() > 0 {
        claim_published(image, new_claim(None, KeepReason::Schedule, point.at_ms, i64::MAX));
    }
    let answered = image.recovery.kept.awaited.extract_if(.., |awaited| awaited.asked_at < point.id);
    for awaited in answered.collect::<Vec<_>>() {
        if point.at_ms <= awaited.latest_ms {
            claim_published(image, awaited.claim);
        }
    }
}

/// Notes that streams are about to release ranges or manifests in these objects.
pub(super) fn note_released(image: &mut Image, ranges: &[(StreamId, ObjectId)]) {
    let newest = image.kept_points().rfind(|kept| kept.has_scope(Scope::Topics));
    let Some(below) = newest.map(|kept| kept.below) else { return };
    let mut objects = BTreeMap::<Option<TopicId>, BTreeSet<ObjectId>>::new();
    for &(stream, object) in ranges {
        // A restore point never needs an object that is only in the spool.
        if object < below && image.parked(object).is_none() {
            objects.entry(image.stream(stream).map(|stream| stream.topic)).or_default().insert(object);
        }
    }
    for (topic, objects) in objects {
        for (point, below) in points_needing(image, topic) {
            for &object in objects.range(..below) {
                image.hold((point, Scope::Topics, object));
            }
        }
    }
}

/// The points whose claims for topics need the ranges of a topic, each with its [`KeptPoint::below`]. `None` is a purged topic.
fn points_needing(image: &Image, topic: Option<TopicId>) -> Vec<(LogIndex, ObjectId)> {
    let transaction_log = image.topic_by_name(TRANSACTION_STATE_TOPIC).map(|log| log.id);
    let is_transaction_log = topic.is_some() && topic == transaction_log;
    let first_id = topic.map(|topic| image.first_topic_id(topic));
    let is_needed_by = |claimed: TopicId| match first_id {
        Some(first_id) => claimed == first_id || is_transaction_log,
        None => image.topic_with_any_id(claimed).is_none(),
    };
    let needs = |kept: &&KeptPoint| kept.claims.iter().filter_map(|claim| claim.topic).any(is_needed_by);
    image.kept_points().filter(needs).map(|kept| (kept.point.id, kept.below)).collect()
}

/// Ends the claims for a topic whose records must be erased.
pub(super) fn note_erased(image: &mut Image, topic: TopicId) {
    let topic = Some(image.first_topic_id(topic));
    image.recovery.kept.awaited.retain(|awaited| awaited.claim.topic != topic);
    for point in unused_points(image, image.applied) {
        image.end_claims(point, |claim| claim.topic == topic);
    }
}

/// Notes that an object has been deleted. If it is held, an erasure has taken precedence.
pub(super) fn note_deleted(image: &mut Image, object: ObjectId) {
    debug_assert!(matches!(image.object(object), Some(ObjectState::Marked { .. })));
    if !image.is_held(object) {
        return;
    }
    for point in image.points_holding(object) {
        let kept = image.recovery.kept.points.get_mut(&point).expect("it was just listed");
        Arc::make_mut(kept).erased_objects += 1;
        for scope in Scope::ALL {
            image.let_go((point, scope, object));
        }
    }
}
