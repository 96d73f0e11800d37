//! Checks that the store and the metadata are of the same age, and advances the generation that both record.
//!
//! ```text
//!   cluster-generations/00000000000000000057.<token>    an empty object for each of the newest generations
//!   cluster-generations/accepted-00000000000000001234   an operator accepted that objects below this id may be missing
//! ```
//!
//! | the store has | meaning |
//! |---|---|
//! | a newer generation that the metadata does not know | the metadata is a copy or a backup: [`UnusableStore::Superseded`] |
//! | only older generations, or lacks one of the newest objects | the store is a copy or a backup: [`UnusableStore::StaleStore`] |
//!
//! A key holds all information about its generation, so nothing here needs a conditional PUT. The newest objects are checked at every
//! feature level. Generations exist from [`Level::GENERATIONS`] on.

use std::time::Duration;

use aquifer_client::{MetadataClient, ProposeError};
use aquifer_image::{ConfirmGeneration, Generation, Image, Level, ReserveGeneration};
use aquifer_objects::{ErrorKind, Store, StoreError};
use aquifer_types::{BrokerEpoch, NodeId, ObjectId};
use futures::TryFutureExt as _;
use futures::future::{BoxFuture, try_join, try_join_all};
use tracing::{debug, info, warn};
use uuid::Uuid;

use crate::history::{self, Position};
use crate::marker::{self, CheckError, CheckReason, StoreCheck};
use crate::{StoreSet, StreamsConfig, UnusableStore, object_key};

/// Sorts before `data`, so a tool that copies in key order never has a generation that is newer than its objects.
pub const FOLDER: &str = "cluster-generations";
const ACCEPTED: &str = "accepted-";
/// Number of generations that stay in the store, for brokers whose image lags.
const KEPT: u64 = 8;
/// Maximum number of old generations that are deleted after a new one.
const MAX_PRUNED_GENERATIONS: usize = 16;
/// The periodic listings start this many generations before the confirmed one.
const LISTED: u64 = 64;
/// Some stores lose their last writes in a power cut. A store may lack this many generations after an outage if it lacks no object.
const TOLERATED: u64 = 3;
/// Number of the newest objects that are looked up. Concurrent uploads do not finish in the order of their ids.
pub const NEWEST_OBJECTS: usize = 4;
/// How long the metadata quorum may take to confirm that the local image is current.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);
/// The time limit of each step of `store.accept.state`.
const ACCEPT_LIMIT: Duration = Duration::from_secs(20);

/// The key of a generation in the store.
pub fn key(generation: Generation) -> String {
    format!("{FOLDER}/{:020}.{}", generation.number, generation.token)
}

/// The content of [`FOLDER`].
#[derive(Debug, Default)]
struct Listing {
    /// Oldest first.
    generations: Vec<Generation>,
    /// Objects with lower ids are not expected in the store.
    accepted_below: u64,
    /// When the last generation was written, by the store's clock.
    written_ms: i64,
}

impl Listing {
    async fn read(store: &Store) -> Result<Self, StoreError> {
        Self::read_after(store, None).await
    }

    /// Omits the generations long before `known`, unless the store has only such generations up to `known`, or their deletion has
    /// fallen behind.
    async fn read_near(store: &Store, known: Option<Generation>) -> Result<Self, StoreError> {
        if let Some(known) = known.filter(|known| known.number > LISTED) {
            let start = format!("{FOLDER}/{:020}", known.number - LISTED);
            let listing = Self::read_after(store, Some(&start)).await?;
            let recent = known.number - LISTED / 2..=known.number;
            if listing.generations.first().is_some_and(|oldest| recent.contains(&oldest.number)) {
                return Ok(listing);
            }
        }
        Self::read(store).await
    }

    async fn read_after(store: &Store, start: Option<&str>) -> Result<Self, StoreError> {
        let mut listing = Self::default();
        for object in store.list_after(FOLDER, start).await? {
            let name = object.key.rsplit('/').next().unwrap_or_default();
            if let Some(id) = name.strip_prefix(ACCEPTED).and_then(|id| id.parse().ok()) {
                listing.accepted_below = listing.accepted_below.max(id);
            } else if let Some((number, token)) = name.split_once('.')
                && let (Ok(number), Ok(token)) = (number.parse(), token.parse())
            {
                listing.generations.push(Generation { number, token });
                listing.written_ms = object.modified_ms;
            }
        }
        Ok(listing)
    }

    fn newest_number(&self) -> u64 {
        self.generations.last().map_or(0, |generation| generation.number)
    }

    /// The value of `store.accept.state` for this store. Accepting changes it, so a forgotten option has no later effect.
    fn state(&self) -> String {
        format!("{}-{}", self.newest_number(), self.accepted_below)
    }

    fn supersedes(&self, image: &Image) -> bool {
        self.generations.iter().any(|found| image.generations().is_superseded_by(*found))
    }

    /// The newest listed generation that the image has confirmed.
    fn newest_confirmed(&self, image: &Image) -> Option<Generation> {
        let confirmed = image.generations().confirmed_number();
        self.generations.iter().rfind(|found| found.number <= confirmed).copied()
    }
}

/// The newest generation in a store, and when it was written.
///
/// # Errors
/// The store failed.
pub fn newest_generation(store: &Store) -> BoxFuture<'_, Result<Option<(Generation, i64)>, StoreError>> {
    Box::pin(async move {
        let listing = Listing::read(store).await?;
        Ok(listing.generations.last().map(|newest| (*newest, listing.written_ms)))
    })
}

/// Writes a generation to a store.
///
/// # Errors
/// The store failed.
pub async fn write_generation(store: &Store, generation: Generation) -> Result<(), StoreError> {
    write_note(store, &key(generation)).await
}

/// Creates an empty object for an operator's command. Unlike [`Store::create_empty`], this retries.
///
/// # Errors
/// The store failed.
pub async fn write_note(store: &Store, key: &str) -> Result<(), StoreError> {
    match store.put_new(key, Vec::new()).await {
        Err(error) if error.kind == ErrorKind::AlreadyExists => Ok(()),
        written => written,
    }
}

/// Writes a generation that no running cluster knows, so that such a cluster stops using the store and exits. Its number is higher
/// than `known` too.
///
/// # Errors
/// The store failed.
pub fn fence_other_clusters(
    store: &Store,
    known: u64,
    token: Uuid,
) -> BoxFuture<'_, Result<Generation, StoreError>> {
    Box::pin(async move {
        // A running cluster may write a few more generations before all its brokers have noticed.
        let number = Listing::read(store).await?.newest_number().max(known).saturating_add(KEPT);
        let generation = Generation { number, token };
        write_generation(store, generation).await.map(|()| generation)
    })
}

impl StoreCheck<'_> {
    /// Checks that neither the store nor the metadata is an outdated copy. The marker was checked before.
    pub(crate) async fn check_age(self, occasion: CheckReason) -> Result<(), CheckError> {
        self.catch_up().await?;
        // The store must have what the image knew before the requests, and may have what the image knows after them.
        let before = self.metadata.image();
        // Without generations, only the objects show that other brokers write to a copy of this store.
        let generations_suffice = occasion == CheckReason::Routine && before.level() >= Level::GENERATIONS;
        let count = if generations_suffice { 0 } else { NEWEST_OBJECTS };
        let lookups = before.newest_stored().take(count).map(|object| self.if_missing(object));
        let listing = Listing::read_near(self.store, before.generations().confirmed);
        let (listing, missing) = try_join(listing.err_into(), try_join_all(lookups)).await?;
        let mut missing: Vec<_> = missing.into_iter().flatten().collect();
        missing.retain(|object| object.get() >= listing.accepted_below);
        if !missing.is_empty() || listing.supersedes(&self.metadata.image()) {
            self.catch_up().await?;
        }
        let (after, store, state) = (self.metadata.image(), self.store.url().to_owned(), listing.state());
        if listing.supersedes(&after) {
            let (found, known) = (listing.newest_number(), after.generations().confirmed_number());
            return Err(UnusableStore::Superseded { store, found, known, state }.into());
        }
        let basis = listing.newest_confirmed(&after);
        let (found, expected) =
            (basis.map_or(0, |basis| basis.number), before.generations().confirmed_number());
        let is_recent = expected.saturating_sub(found) <= TOLERATED;
        if let Some(object) = missing.into_iter().find(|object| after.is_stored(*object)) {
            let reason = format!("'{}', one of the newest objects, is missing", object_key(object));
            return Err(
                UnusableStore::StaleStore { store, reason, lacks_only_objects: is_recent, state }.into()
            );
        }
        if found >= expected {
            return Ok(());
        }
        let is_harmless = is_recent || !after.has_ranges();
        if is_harmless && occasion.may_repair() && self.advance(basis, 0).await? {
            warn!(
                store,
                found,
                expected,
                "the newest generation markers were missing from the object store, but no data objects were missing"
            );
            return Ok(());
        }
        let reason =
            format!("the store is at generation {found}, but the metadata is at generation {expected}");
        Err(UnusableStore::StaleStore { store, reason, lacks_only_objects: false, state }.into())
    }

    /// Writes the next generation, with a number of at least `lowest`, to the store and the metadata. The store must still have the
    /// generation `basis` afterwards, which shows that it is the store that was checked. Returns whether the store has the new generation.
    pub(crate) async fn advance(self, basis: Option<Generation>, lowest: u64) -> Result<bool, CheckError> {
        let Self { store, metadata, node, broker_epoch, .. } = self;
        let known = metadata.image().generations();
        let number = lowest.max(known.confirmed_number() + 1);
        if known.reserved_number() < number {
            metadata.propose(ReserveGeneration { node, broker_epoch, number }).await?;
        }
        // Without a pending generation, another broker has confirmed it.
        let known = metadata.image().generations();
        // A switch of the store after this check confirms the pending generation itself, once the new store has it.
        if self.is_outdated() {
            return Ok(false);
        }
        let Some(generation) = known.pending else {
            return Ok(marker::is_current(store, &metadata.image()).await?);
        };
        store.create_empty(&key(generation)).await?;
        let listed = Listing::read_near(store, basis).await?.generations;
        let is_same_store = match basis {
            Some(basis) => listed.contains(&basis),
            None => marker::names_cluster(store, &metadata.image()).await?,
        };
        if !is_same_store || !listed.contains(&generation) {
            return Ok(false);
        }
        metadata.propose(ConfirmGeneration { node, broker_epoch, generation }).await?;
        let outdated = listed.into_iter().filter(|old| old.number.saturating_add(KEPT) <= generation.number);
        for old in outdated.take(MAX_PRUNED_GENERATIONS) {
            if let Err(error) = store.delete(&key(old)).await {
                debug!(%error, "could not delete an old store generation");
                break;
            }
        }
        Ok(true)
    }

    /// Makes the store and the metadata match as they are.
    pub(crate) async fn accept(self) -> Result<(), CheckError> {
        let (listing, image) = (Listing::read(self.store).await?, self.metadata.image());
        if image.level() >= Level::GENERATIONS {
            // One number is skipped: a cluster that still uses the store may be writing it, and must be the one that stops.
            let lowest = listing.newest_number().max(image.generations().reserved_number()).saturating_add(2);
            if listing.supersedes(&image) {
                write_note(self.store, &history::key(lowest, Position::of(&image))).await?;
            }
            self.advance(listing.generations.last().copied(), lowest).await?;
        } else {
            for generation in listing.generations {
                self.store.delete(&key(generation)).await?;
            }
        }
        Ok(self.store.create_empty(&format!("{FOLDER}/{ACCEPTED}{:020}", image.next_object().get())).await?)
    }

    async fn if_missing(self, object: ObjectId) -> Result<Option<ObjectId>, CheckError> {
        match self.store.head(&object_key(object)).await {
            Ok(_) => Ok(None),
            Err(error) if error.kind == ErrorKind::NotFound => Ok(Some(object)),
            Err(error) => Err(error.into()),
        }
    }

    async fn catch_up(self) -> Result<(), ProposeError> {
        let caught_up = self.metadata.catch_up(CATCH_UP_LIMIT).await;
        caught_up.map_err(|behind| ProposeError::Unavailable { reason: behind.to_string() })
    }
}

/// Applies `store.accept.state`, if it is set. Call it after the broker has registered, and before anything uses the store. If the
/// option does not apply, a warning says why, and the start checks the store as usual.
pub fn accept_store_state<'a>(
    config: &'a StreamsConfig,
    stores: &'a StoreSet,
    metadata: &'a MetadataClient,
    (node, broker_epoch): (NodeId, BrokerEpoch),
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let Some(accepted) = &config.accept_store_state else { return };
        let check = StoreCheck::new(stores, metadata, node, broker_epoch);
        let store = check.store;
        let mut checked = marker::within(ACCEPT_LIMIT, store, check.check_once()).await;
        let fences_other_cluster = matches!(
            &checked,
            Err(CheckError::NotOurs(UnusableStore::Superseded { state, .. })) if state == accepted
        );
        if fences_other_cluster {
            // If that cluster is still running, it changes the state meanwhile.
            let time = crate::writers::watch_time(config);
            info!(?time, "waiting to make sure that no other cluster writes to the object store");
            tokio::time::sleep(time).await;
            checked = marker::within(ACCEPT_LIMIT, store, check.check_once()).await;
        }
        let accepting = async {
            match checked {
                Err(CheckError::NotOurs(
                    UnusableStore::Superseded { state, .. } | UnusableStore::StaleStore { state, .. },
                )) if state == *accepted => check.accept().await.map(|()| true),
                Err(CheckError::NotOurs(UnusableStore::BlankStore { state: Some(state), .. }))
                    if state == *accepted =>
                {
                    check.accept_empty().await.map(|()| true)
                }
                checked => checked.map(|()| false),
            }
        };
        match marker::within(ACCEPT_LIMIT, store, accepting).await {
            Ok(true) => warn!(
                store = store.url(),
                "accepted an object store that did not match the metadata. Remove store.accept.state now, and run `aquifer store refill`, which lists the lost records"
            ),
            Ok(false) => {
                warn!(
                    "store.accept.state is not needed, because the object store matches the metadata; remove the option"
                );
            }
            Err(error) => warn!(%error, accepted, "store.accept.state was not applied"),
        }
    })
}

#[cfg(test)]
mod tests {
    use aquifer_objects::{SimulatedStore, StoreFaults, StoreOptions};
    use aquifer_runtime::{Clock, Random};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn generations_whose_deletion_has_fallen_behind_are_still_listed() {
        let (clock, _) = Clock::simulated(0);
        let backend = SimulatedStore::new(1, StoreFaults::default(), clock.clone());
        let (store, _) = backend.attach(&StoreOptions::default(), clock, Random::seeded(1));
        let all: Vec<_> = (1..2 * LISTED).map(|number| Generation { number, token: Uuid::nil() }).collect();
        for generation in &all {
            write_generation(&store, *generation).await.expect("written");
        }
        assert_eq!(Listing::read_near(&store, all.last().copied()).await.expect("listed").generations, all);
    }
}
