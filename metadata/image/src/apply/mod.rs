//! Applies the commands of the metadata log.
//!
//! Each command is validated against the image first and cannot fail afterwards, so a rejected command
//! changes nothing.

mod balancing;
mod deleted;
mod disks;
mod erasure;
mod features;
mod generations;
mod kept;
mod leaving;
mod links;
mod manifests;
mod merges;
mod moves;
mod objects;
mod points;
mod quotas;
mod registry;
mod replication;
mod restores;
mod security;
mod segments;
mod spool;
mod store_change;
mod tables;
mod takeover;
mod topics;

pub(crate) use self::features::check_update;
pub(crate) use self::leaving::left_of;
pub(crate) use self::objects::fingerprint;
pub(crate) use self::takeover::left_by;
use aquifer_types::{BrokerEpoch, LogIndex, NodeId};

use crate::command::{Command, Outcome};
use crate::image::Image;
use crate::rejection::Rejection;

impl Image {
    /// Applies the log entry at `index`. Equal images and entries produce equal images and results. A
    /// rejected command changes only [`Image::applied`].
    ///
    /// # Panics
    /// If `index` is not above the previous entry's index, because all later results would be wrong.
    pub fn apply(&mut self, index: LogIndex, command: &Command) -> Result<Outcome, Rejection> {
        self.advance(index);
        if self.cluster_id.is_none() && !matches!(command, Command::Bootstrap(_)) {
            return Err(Rejection::NotBootstrapped);
        }
        self.check_level(command)?;
        match command {
            Command::Bootstrap(command) => registry::bootstrap(self, command),
            Command::RegisterBroker(command) => registry::register_broker(self, command),
            Command::AlterConfigs(command) => registry::alter_configs(self, command),
            Command::AllocateProducerIds(command) => registry::allocate_producer_ids(self, command),
            Command::CreateTopic(command) => topics::create(self, command),
            Command::DeleteTopic(command) => topics::delete(self, command),
            Command::CreatePartitions(command) => topics::create_partitions(self, command),
            Command::OfferMirror(command) => registry::offer_mirror(self, command),
            Command::FenceBroker(command) => registry::fence_broker(self, command),
            Command::StopBroker(command) => leaving::stop(self, command),
            Command::DrainBroker(command) => leaving::drain(self, command),
            Command::ResumeBroker(command) => leaving::resume(self, command),
            Command::UnregisterBroker(command) => leaving::unregister(self, command),
            Command::MovePartitions(command) => moves::start(self, command),
            Command::HandOver(command) => moves::hand_over(self, command),
            Command::OpenSegment(command) => segments::open(self, command),
            Command::RollSegment(command) => segments::roll(self, command),
            Command::AdvanceSegment(command) => segments::advance(self, command),
            Command::RecordDisks(command) => disks::record(self, command),
            Command::CloseSegment(command) => segments::close(self, command),
            Command::ReleaseSegment(command) => segments::release(self, command),
            Command::TakeOver(command) => takeover::take_over(self, command),
            Command::CommitRecovered(command) => takeover::commit_recovered(self, command),
            Command::AdoptStore(command) => objects::adopt_store(self, command),
            Command::PrepareObjects(command) => objects::prepare(self, command),
            Command::CommitObject(command) => objects::commit(self, command),
            Command::MergeRanges(command) => merges::merge(self, command),
            Command::MarkCompacted(command) => merges::mark_compacted(self, command),
            Command::SealRanges(command) => manifests::seal(self, command),
            Command::UnsealRanges(command) => manifests::unseal(self, command),
            Command::TrimStreams(command) => objects::trim(self, command),
            Command::ExpirePrepared(command) => objects::expire_prepared(self, command),
            Command::RemoveObjects(command) => objects::remove(self, command),
            Command::UpdateFeatures(command) => features::update(self, command),
            Command::AlterAcls(command) => security::alter_acls(self, command),
            Command::AlterScram(command) => security::alter_scram(self, command),
            Command::AlterQuotas(command) => quotas::alter(self, command),
            Command::AlterTokens(command) => security::alter_tokens(self, command),
            Command::ParkObject(command) => spool::park(self, command),
            Command::DropCopies(command) => spool::drop_copies(self, command),
            Command::MarkStored(command) => spool::mark_stored(self, command),
            Command::ReserveGeneration(command) => generations::reserve(self, command),
            Command::ConfirmGeneration(command) => generations::confirm(self, command),
            Command::PauseBalancing(command) => {
                self.balancing_paused = command.paused;
                Ok(Outcome::Done)
            }
            Command::MarkDegraded(command) => balancing::mark_degraded(self, command),
            Command::UnpinPartitions(command) => balancing::unpin(self, command),
            Command::TakePoint(command) => points::take(self, command),
            Command::SoftDeleteTopic(command) => deleted::soft_delete(self, command),
            Command::UndeleteTopic(command) => deleted::undelete(self, command),
            Command::PurgeTopic(command) => deleted::purge(self, command),
            Command::ChangeStore(command) => store_change::change(self, command),
            Command::ChangeLink(command) => links::change(self, command),
            Command::Erase(command) => erasure::step(self, command),
            Command::KeepPoints(command) => kept::step(self, command),
            Command::RestoreTopics(command) => restores::step(self, command),
            Command::ChangeTable(command) => tables::change(self, command),
            Command::SetCatalogKey(command) => Ok(tables::set_catalog_key(self, command)),
        }
    }

    /// Advances past one of Raft's own entries, which carry no command.
    ///
    /// # Panics
    /// As [`Image::apply`].
    pub fn advance(&mut self, index: LogIndex) {
        assert!(index > self.applied, "entry {index} applied after entry {}", self.applied);
        self.applied = index;
    }
}

/// Checks that the proposer is the current process of its node.
fn check_epoch(image: &Image, node: NodeId, given: BrokerEpoch) -> Result<(), Rejection> {
    let Some(broker) = image.broker(node) else { return Err(Rejection::UnknownBroker { node }) };
    if broker.epoch != given {
        return Err(Rejection::StaleBrokerEpoch { node, given, present: broker.epoch });
    }
    match broker.fenced {
        Some(at) => Err(Rejection::BrokerFenced { node, at }),
        None => Ok(()),
    }
}

/// Checks that a count in a command is within its limits.
fn check_count(what: &str, given: usize, least: usize, most: usize) -> Result<(), Rejection> {
    if (least..=most).contains(&given) {
        return Ok(());
    }
    let (given, least, most) = (given as u64, least as u64, most as u64);
    Err(Rejection::OutOfLimits { what: what.to_owned(), given, least, most })
}
