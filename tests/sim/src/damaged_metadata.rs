//! Damage to the Raft log of the node that has the [bad disk](crate::damage).

use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_quorum::StorageCopy;
use futures::future::join_all;
use tokio::time::sleep;

use crate::event;
use crate::machine::Machine;
use crate::nemesis::random_duration;
use crate::operator::{start, switch_off};
use crate::planted::Planted;
use crate::trace::Trace;
use crate::world::World;

/// Longer than a restarted majority waits for the other voters.
const LATE_START: Duration = Duration::from_secs(10);

/// A voter's storage before the damage.
pub(crate) struct OlderMetadata<'a> {
    victim: &'a Machine,
    other_voters: Vec<&'a Machine>,
    copy: StorageCopy,
}

impl<'a> OlderMetadata<'a> {
    /// `None` unless the victim is a voter, and the other voters are a majority.
    pub(crate) fn of(world: &'a World, victim: &'a Machine) -> Option<Self> {
        let leader = world.leader().filter(aquifer_quorum::Quorum::is_voter)?;
        let voters = leader.status().voters;
        let others = voters.iter().filter(|node| **node != victim.node).map(|node| &*world.machines[node]);
        let is_replaceable = voters.len() > 2 && voters.contains(&victim.node);
        is_replaceable.then(|| Self { victim, other_voters: others.collect(), copy: victim.storage.copy() })
    }

    /// Shortens the log of the stopped victim, or reverts its whole storage. A reversion leaves no local evidence, so it is safe with
    /// any order of starts only if all voters have the victim's entries.
    pub(crate) fn damage(&self, world: &World) {
        let Machine { node, storage, .. } = self.victim;
        self.victim.has_damaged_metadata.store(true, Ordering::Relaxed);
        if self.other_voters.iter().all(|other| other.storage.covers(storage)) && world.random.below(4) > 0 {
            event!(world.trace, "node {node}: its metadata directory is reverted");
            storage.revert(&self.copy);
        } else {
            event!(world.trace, "node {node}: its metadata log is shortened");
            storage.revert_log(&self.copy);
        }
    }

    /// Damages the victim while another voter is down, and starts these two long before the voters that have all entries.
    pub(crate) async fn damage_during_maintenance(&self, world: &World) {
        let (maintained, intact) = self.other_voters.split_first().expect("there are several");
        switch_off(world, maintained).await;
        sleep(Duration::from_secs(1) + random_duration(world)).await;
        join_all(intact.iter().chain([&self.victim]).map(|machine| switch_off(world, machine))).await;
        self.damage(world);
        // At other times, the leader or the voter with the most recent log usually compensates for this bug.
        if self.victim.planted == Some(Planted::BlankVoter) {
            self.victim.storage.wipe_keeping_id();
        }
        let late = async {
            sleep(LATE_START).await;
            join_all(intact.iter().map(|machine| start(world, machine))).await;
        };
        tokio::join!(start(world, self.victim), start(world, maintained), late);
    }
}

/// Checks after each start and exit of a process that it has raised no false alarm.
pub(crate) fn check_alarms(machine: &Machine, trace: &Trace) {
    let (storage, node, end) = (&machine.storage, machine.node, machine.last_end());
    let is_accused = storage.repairs() > 0 || storage.exclusion().is_some();
    let is_false = is_accused && !machine.has_damaged_metadata.load(Ordering::Relaxed);
    if machine.planted.is_none() && (is_false || end.contains("differs from the quorum")) {
        let found = format_args!("node {node}: {:?}; its last exit: {end}", storage.exclusion());
        trace.violation("intact metadata raises no alarm", found);
    }
}
