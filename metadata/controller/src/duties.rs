//! The deletions that are due, and how the live brokers share them.

use std::collections::BTreeSet;

use aquifer_image::{Command, ExpirePrepared, Image, ObjectState, RemoveObjects};
use aquifer_types::{NodeId, ObjectId};

/// Objects in one [`Duty::DeleteObjects`]: a few seconds' work for a slow store, so that a controller
/// that dies repeats little.
pub const MAX_DELETES_PER_ROUND: usize = 1_000;
/// This many objects or folders are not worth sharing: every broker takes all of them.
const UNSHARED: usize = 32;
/// After this time, each share of the deletions passes to the next broker.
const TURN_MS: i64 = 30_000;
/// The number of the newest folders that a broker lists in every search for orphaned objects.
const NEWEST_FOLDERS: u64 = 100;
/// The number of older folders that a broker lists in one search.
const OLDER_FOLDERS: u64 = 900;

/// A broker's position among the live brokers.
///
/// Work is divided into one share for each of them, and the shares rotate. If a broker does not do its share, another broker therefore
/// gets that share in the next turn. Brokers with different clocks or images may repeat or postpone some work, which is harmless.
#[derive(Debug, Clone, Copy)]
struct Rank {
    position: u64,
    brokers: u64,
}

impl Rank {
    fn of(image: &Image, node: NodeId) -> Option<Self> {
        let live = || image.brokers().filter(|broker| broker.is_live());
        let position = live().position(|broker| broker.node == node)? as u64;
        Some(Self { position, brokers: live().count() as u64 })
    }

    fn owns(self, item: u64, turn: u64) -> bool {
        item.wrapping_add(turn) % self.brokers == self.position
    }
}

/// Configurable settings of the duties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// How long a marked object stays readable, for readers that still hold an older image.
    pub removal_delay_ms: i64,
}

impl Default for Policy {
    /// Three minutes: longer than any read that began on the older image may take.
    fn default() -> Self {
        Self { removal_delay_ms: 180_000 }
    }
}

/// A unit of work. Duties may run concurrently, be repeated, or be postponed to the next round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Duty {
    /// Propose this command: some prepared objects were not committed in time.
    Propose(Command),
    /// Delete these objects from the store, then propose [`Duty::deleted`] for those that are gone.
    DeleteObjects(Vec<ObjectId>),
}

impl Duty {
    /// The command that records a deletion that was carried out.
    pub fn deleted(objects: Vec<ObjectId>) -> Command {
        RemoveObjects { objects }.into()
    }
}

/// The duties of broker `node` that are due now, most urgent first. The cost is proportional to the due work.
pub fn due(image: &Image, policy: &Policy, node: NodeId, now_ms: i64) -> Vec<Duty> {
    let mut duties = Vec::new();
    if image.prepared_until(now_ms).next().is_some() {
        duties.push(Duty::Propose(ExpirePrepared { now_ms }.into()));
    }
    let marked_before = now_ms.saturating_sub(policy.removal_delay_ms);
    let Some(rank) = Rank::of(image, node) else { return duties };
    let is_free = |object: &ObjectId| !image.is_protected(*object);
    let is_early = |object: &ObjectId| matches!(image.object(*object), Some(ObjectState::Marked { at_ms, .. }) if *at_ms > marked_before);
    // An erasure takes precedence over the delay, and over kept points.
    let is_due_only_for_erasure = |object: &ObjectId| is_early(object) || image.is_held(*object);
    let for_erasure: BTreeSet<_> = image.objects_to_erase(now_ms).filter(is_due_only_for_erasure).collect();
    let deletable = || for_erasure.iter().copied().chain(image.marked_until(marked_before)).filter(is_free);
    let is_shared = deletable().nth(UNSHARED).is_some();
    let turn = (now_ms / TURN_MS).cast_unsigned();
    // The hash spreads ids that follow a pattern, such as every third one.
    let hash = |object: &ObjectId| object.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let own = deletable().filter(|object| !is_shared || rank.owns(hash(object), turn));
    let objects: Vec<ObjectId> = own.take(MAX_DELETES_PER_ROUND).collect();
    if !objects.is_empty() {
        duties.push(Duty::DeleteObjects(objects));
    }
    duties
}

/// The folders, out of `0..folders`, that the broker `node` lists in its search for orphaned objects, newest first. `search` counts the
/// searches by the clock, so that all brokers agree on it and a restart does not reset it.
///
/// Together, the brokers list the newest folders in every search, because a late write usually appears there, and one section of the
/// older folders after the other.
pub fn folders_to_search(image: &Image, node: NodeId, folders: u64, search: u64) -> Vec<u64> {
    let Some(rank) = Rank::of(image, node) else { return Vec::new() };
    let older = folders.saturating_sub(NEWEST_FOLDERS * rank.brokers);
    let newest = (older..folders).filter(|folder| folders <= UNSHARED as u64 || rank.owns(*folder, search));
    let section_folders = OLDER_FOLDERS * rank.brokers;
    let sections = older.div_ceil(section_folders).max(1);
    let (pass, start) = (search / sections, search % sections * section_folders);
    let section = (start..older.min(start + section_folders)).filter(|folder| rank.owns(*folder, pass));
    section.chain(newest).rev().collect()
}

/// When the next duty is due if the image does not change, or `None` if there is no such duty.
pub fn next_due_ms(image: &Image, policy: &Policy) -> Option<i64> {
    let expiry = image.first_deadline_ms();
    let removal = image.first_mark_ms().map(|at_ms| at_ms.saturating_add(policy.removal_delay_ms));
    [expiry, removal].into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use aquifer_image::{
        Bootstrap, Endpoint, ObjectState, Outcome, PrepareObjects, RegisterBroker, SecurityProtocol,
    };
    use aquifer_types::{BrokerEpoch, ClusterId};
    use uuid::Uuid;

    use super::*;

    const POLICY: Policy = Policy { removal_delay_ms: 100 };

    fn apply(image: &mut Image, command: impl Into<Command>) -> Outcome {
        image.apply(image.applied().next(), &command.into()).expect("the test's commands are valid")
    }

    const NODE: NodeId = NodeId(1);

    /// Brokers from 1 on, and `count` objects that were prepared at 1 000 with a time limit of 50.
    fn image_with_prepared_objects(brokers: u32, count: u32) -> Image {
        let mut image = Image::new();
        apply(&mut image, Bootstrap::new(ClusterId(Uuid::from_u128(1))));
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        for node in (1..=brokers).rev().map(NodeId) {
            apply(&mut image, RegisterBroker::new(node, Uuid::from_u128(2), vec![endpoint.clone()], None));
        }
        let broker_epoch = BrokerEpoch::from(image.applied());
        let (now_ms, time_limit_ms) = (1_000, 50);
        apply(&mut image, PrepareObjects { node: NODE, broker_epoch, count, now_ms, time_limit_ms });
        image
    }

    fn deletions(image: &Image, node: u32, now_ms: i64) -> Vec<ObjectId> {
        match due(image, &POLICY, NodeId(node), now_ms).pop() {
            Some(Duty::DeleteObjects(objects)) => objects,
            _ => Vec::new(),
        }
    }

    #[test]
    fn brokers_share_the_deletions_and_take_over_from_one_that_does_nothing() {
        let mut image = image_with_prepared_objects(3, 2_400);
        apply(&mut image, ExpirePrepared { now_ms: 1_050 });
        let shares = [1, 2, 3].map(|node| deletions(&image, node, 2_000));
        assert!(shares.iter().all(|share| (750..850).contains(&share.len())));
        assert_eq!(shares.iter().map(Vec::len).sum::<usize>(), 2_400);
        assert_eq!(shares.iter().flatten().collect::<BTreeSet<_>>().len(), 2_400);
        assert_eq!(deletions(&image, 4, 2_000), [], "it is not a live broker");
        for now_ms in [2_000, 2_000 + TURN_MS] {
            assert!(image.marked_count() > 0);
            for node in [1, 2] {
                let deleted = Duty::deleted(deletions(&image, node, now_ms));
                apply(&mut image, deleted);
            }
        }
        assert_eq!(image.marked_count(), 0);
    }

    #[test]
    fn brokers_share_the_search_for_orphans_and_reach_every_folder() {
        let image = image_with_prepared_objects(3, 1);
        let search = |node, search| folders_to_search(&image, NodeId(node), 10_000, search);
        let mut listed = BTreeSet::new();
        for number in 40..44 {
            let folders = [1, 2, 3].map(|node| search(node, number)).concat();
            let distinct: BTreeSet<_> = folders.iter().copied().collect();
            assert!(folders.len() <= 3_000 && folders.len() == distinct.len());
            assert_eq!(distinct.range(9_700..).count(), 300);
            listed.extend(distinct);
        }
        assert_eq!(listed.len(), 10_000);
        let alone: BTreeSet<_> = (40..52).flat_map(|number| search(2, number)).collect();
        assert_eq!(alone.len(), 10_000, "one working broker is enough");
        assert_eq!(folders_to_search(&image, NODE, 2, 7), [1, 0]);
    }

    #[test]
    fn nothing_is_due_in_an_empty_image() {
        assert_eq!(due(&Image::new(), &POLICY, NODE, i64::MAX), []);
        assert_eq!(next_due_ms(&Image::new(), &POLICY), None);
    }

    #[test]
    fn an_uncommitted_object_is_expired_deleted_and_removed_from_the_image() {
        let mut image = image_with_prepared_objects(1, 2);
        assert_eq!(next_due_ms(&image, &POLICY), Some(1_050));
        assert_eq!(due(&image, &POLICY, NODE, 1_049), []);

        let duties = due(&image, &POLICY, NODE, 1_050);
        let [Duty::Propose(command)] = duties.as_slice() else { panic!("{duties:?}") };
        assert_eq!(apply(&mut image, command.clone()), Outcome::PreparedExpired { count: 2 });

        assert_eq!(next_due_ms(&image, &POLICY), Some(1_150));
        assert_eq!(due(&image, &POLICY, NODE, 1_149), []);
        let duties = due(&image, &POLICY, NODE, 1_150);
        let [Duty::DeleteObjects(objects)] = duties.as_slice() else { panic!("{duties:?}") };
        assert_eq!(objects.len(), 2);

        // Only one of the two objects was deleted, so the other remains due.
        apply(&mut image, Duty::deleted(vec![objects[0]]));
        assert_eq!(image.object(objects[0]), None);
        assert!(matches!(image.object(objects[1]), Some(ObjectState::Marked { .. })));
        assert_eq!(due(&image, &POLICY, NODE, 1_150), [Duty::DeleteObjects(vec![objects[1]])]);
    }

    #[test]
    fn a_clock_that_went_back_deletes_nothing_early() {
        let mut image = image_with_prepared_objects(1, 2);
        apply(&mut image, ExpirePrepared { now_ms: 1_050 });
        assert_eq!(due(&image, &POLICY, NODE, -5_000), []);
    }
}
