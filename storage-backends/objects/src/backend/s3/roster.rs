//! Decides which servers of a store receive requests. A server is *usable* if it is a member and has no failure.
//!
//! All members serve the same store, so that no broker splits its data between two deployments:
//!
//! | Event | Effect |
//! |---|---|
//! | A write through a member is visible on the server, and the reverse. | The server becomes a member. |
//! | That test fails. | The server is foreign, until a later test passes. |
//! | A member shows another marker than the known one. | It needs the test again. The last usable member defines the known marker instead. |
//! | No server is usable. | A server with the known marker becomes the only member. Any marker counts if none is known, or if all servers show it. |
//!
//! A store with a single server needs none of this, and its server is always usable.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::Backoff;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::server::Server;
use crate::error::{AttemptError, ErrorKind};
use crate::servers::ServerStatus;

/// A server counts as frozen if it has not responded for this long,
const SILENCE: Duration = Duration::from_secs(2);
/// and another server has responded this many times faster meanwhile.
const SLOWER_BY: u32 = 4;
/// A server can pass its checks and fail other requests, so each failure keeps it out of use for longer.
const FIRST_HOLD: Duration = Duration::from_secs(1);
const LONGEST_HOLD: Duration = Duration::from_secs(60);
/// The hold starts again with the shortest one after this time without a failure.
const FORGIVEN_AFTER: Duration = Duration::from_secs(120);
/// How long the choice of the first member waits for further servers, if the best one so far has a marker. Otherwise it waits for
/// [`SILENCE`], because a wrong and empty store may respond first.
const CHOICE_WAIT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trust {
    Untested,
    Member,
    Foreign,
}

/// A server's response to a check.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    /// The ETag of the store's marker, if the server shows one.
    pub(super) marker: Option<String>,
    pub(super) began: Instant,
    pub(super) ended: Instant,
}

/// Why a server is avoided.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) error: AttemptError,
    /// Whether its requests in flight will never end.
    pub(super) is_silent: bool,
}

#[derive(Debug)]
struct Entry {
    server: Arc<Server>,
    trust: Trust,
    failure: Option<Failure>,
    /// The last check, unless the server has failed since.
    sighting: Option<Sighting>,
    /// Until then, the server is neither tested nor used again, unless no other server is usable.
    held_until: Instant,
    holds: u32,
}

/// The addresses of one URL of `store.s3.endpoint`.
#[derive(Debug)]
enum Endpoint {
    Pending,
    Resolved,
    Unresolved { url: String, error: AttemptError },
}

#[derive(Debug)]
pub(super) struct Roster {
    store: String,
    endpoints: Vec<Endpoint>,
    /// In the order of their URLs.
    entries: Vec<Entry>,
    /// The ETag of the marker that the members show.
    marker: Option<String>,
    first_sighting: Option<Instant>,
}

impl Entry {
    fn is_usable(&self) -> bool {
        self.trust == Trust::Member && self.failure.is_none()
    }

    fn shows(&self, marker: &Option<String>) -> bool {
        self.sighting.as_ref().is_some_and(|sighting| sighting.marker == *marker)
    }

    fn hold(&mut self, now: Instant) {
        if now > self.held_until + FORGIVEN_AFTER {
            self.holds = 0;
        }
        self.held_until = now + Backoff::new(FIRST_HOLD, LONGEST_HOLD).nth_delay(self.holds);
        self.holds = self.holds.saturating_add(1);
    }

    fn avoid(&mut self, store: &str, failure: Failure) {
        if self.failure.is_none() {
            warn!(
                store,
                server = self.server.name,
                reason = failure.error.detail,
                "avoiding a server of the object store"
            );
        }
        // The difference between the stores remains the reason to report.
        if self.trust != Trust::Foreign {
            self.failure = Some(failure);
        }
    }

    fn admit(&mut self, store: &str) {
        self.trust = Trust::Member;
        if self.failure.take().is_some() {
            info!(store, server = self.server.name, "a server of the object store is in use again");
        }
    }
}

impl Roster {
    pub(super) fn new(store: String, endpoints: usize) -> Self {
        let endpoints = (0..endpoints).map(|_| Endpoint::Pending).collect();
        Self { store, endpoints, entries: Vec::new(), marker: None, first_sighting: None }
    }

    pub(super) fn has_several(&self) -> bool {
        self.endpoints.len() > 1 || self.entries.len() > 1
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<Server>> {
        self.entries.iter().map(|entry| &entry.server)
    }

    pub(super) fn usable(&self) -> impl Iterator<Item = &Arc<Server>> {
        self.entries.iter().filter(|entry| entry.is_usable()).map(|entry| &entry.server)
    }

    pub(super) fn has_usable(&self) -> bool {
        self.usable().next().is_some()
    }

    /// The servers that may issue credentials, which the checks themselves need.
    pub(super) fn not_foreign(&self) -> impl Iterator<Item = &Arc<Server>> {
        self.entries.iter().filter(|entry| entry.trust != Trust::Foreign).map(|entry| &entry.server)
    }

    pub(super) fn contains(&self, server: &Arc<Server>) -> bool {
        self.position(server).is_some()
    }

    /// Whether each server is either usable or avoided.
    pub(super) fn is_decided(&self) -> bool {
        !self.endpoints.iter().any(|endpoint| matches!(endpoint, Endpoint::Pending))
            && self.entries.iter().all(|entry| entry.is_usable() || entry.failure.is_some())
    }

    /// The error for requests while no server is usable. A failure that may pass comes first, so that they are retried.
    pub(super) fn error(&self) -> Option<AttemptError> {
        let of_servers = self.entries.iter().filter_map(|entry| Some(&entry.failure.as_ref()?.error));
        let errors = of_servers.chain(self.unresolved().map(|(_, error)| error));
        errors.min_by_key(|error| !error.kind.is_transient()).cloned().map(AttemptError::of_read)
    }

    pub(super) fn status(&self) -> Vec<ServerStatus> {
        if !self.has_several() {
            return Vec::new();
        }
        let unresolved = self.unresolved().map(|(url, error)| ServerStatus {
            name: url.clone(),
            problem: Some(error.detail.clone()),
            is_foreign: false,
        });
        let resolved = self.entries.iter().map(|entry| ServerStatus {
            name: entry.server.name.clone(),
            problem: entry.failure.as_ref().map(|failure| failure.error.detail.clone()),
            is_foreign: entry.trust == Trust::Foreign,
        });
        unresolved.chain(resolved).collect()
    }

    /// Whether the requests in flight to `server` have a better chance elsewhere.
    pub(super) fn is_abandoned(&self, server: &Arc<Server>) -> bool {
        let failure = self.position(server).and_then(|index| self.entries[index].failure.as_ref());
        failure.is_some_and(|failure| failure.is_silent) && self.has_usable()
    }

    /// Whether `server` counts as frozen, if it has not responded to the check that `began` then.
    pub(super) fn is_frozen(&self, server: &Arc<Server>, began: Instant, now: Instant) -> bool {
        let silent_since = server.responded_at.lock().map_or(began, |responded| responded.max(began));
        let is_faster = |sighting: &Sighting| (sighting.ended - sighting.began) * SLOWER_BY <= now - began;
        now - silent_since >= SILENCE && self.others_since(server, began).any(is_faster)
    }

    /// Whether `server` is avoided, if its checks have failed `since` then. The cause may be common to all servers.
    pub(super) fn is_to_blame(&self, server: &Arc<Server>, since: Instant) -> bool {
        let is_usable = self.usable().any(|usable| Arc::ptr_eq(usable, server));
        !is_usable || self.others_since(server, since).next().is_some()
    }

    pub(super) fn needs_test(&self, server: &Arc<Server>, now: Instant) -> bool {
        let Some(entry) = self.position(server).map(|index| &self.entries[index]) else { return false };
        entry.trust != Trust::Member
            && entry.sighting.is_some()
            && now >= entry.held_until
            && self.has_usable()
    }

    /// Replaces the servers of one URL.
    pub(super) fn set_servers(&mut self, endpoint: usize, servers: &[Arc<Server>], now: Instant) {
        if let Endpoint::Unresolved { url, .. } = &self.endpoints[endpoint] {
            info!(
                store = self.store,
                server = url,
                "the name of a server of the object store has been resolved"
            );
        }
        self.endpoints[endpoint] = Endpoint::Resolved;
        self.entries.retain(|entry| {
            entry.server.endpoint != endpoint
                || servers.iter().any(|server| Arc::ptr_eq(server, &entry.server))
        });
        for server in servers {
            if !self.contains(server) {
                let (server, trust) = (Arc::clone(server), Trust::Untested);
                self.entries.push(Entry {
                    server,
                    trust,
                    failure: None,
                    sighting: None,
                    held_until: now,
                    holds: 0,
                });
            }
        }
        self.entries.sort_by_key(|entry| entry.server.endpoint);
        if !self.has_several() {
            self.marker = None;
            self.entries.iter_mut().for_each(|entry| entry.admit(&self.store));
        } else if self.not_foreign().next().is_none() {
            self.entries.iter_mut().for_each(|entry| entry.trust = Trust::Untested);
        }
        self.settle(now);
    }

    /// Records that a URL has never had an address.
    pub(super) fn set_unresolved(&mut self, endpoint: usize, url: String, error: AttemptError) {
        if self.has_several() && matches!(self.endpoints[endpoint], Endpoint::Pending) {
            warn!(
                store = self.store,
                server = url,
                reason = error.detail,
                "avoiding a server of the object store"
            );
        }
        self.endpoints[endpoint] = Endpoint::Unresolved { url, error };
    }

    pub(super) fn fail(&mut self, server: &Arc<Server>, failure: Failure, now: Instant) {
        let Some(index) = self.position(server) else { return };
        if !self.has_several() {
            return;
        }
        let entry = &mut self.entries[index];
        if entry.is_usable() {
            entry.hold(now);
        }
        entry.sighting = None;
        entry.avoid(&self.store, failure);
        self.settle(now);
    }

    pub(super) fn observe(&mut self, server: &Arc<Server>, sighting: Sighting) {
        let Some(index) = self.position(server) else { return };
        let (now, is_last_usable) =
            (sighting.ended, self.entries[index].is_usable() && self.usable().count() == 1);
        let entry = &mut self.entries[index];
        if is_last_usable {
            self.marker.clone_from(&sighting.marker);
        } else if entry.trust == Trust::Member && sighting.marker != self.marker {
            entry.trust = Trust::Untested;
        }
        entry.sighting = Some(sighting);
        self.first_sighting.get_or_insert(now);
        self.settle(now);
    }

    /// Records whether the test has found that `server` serves the members' store.
    pub(super) fn conclude(
        &mut self,
        server: &Arc<Server>,
        is_same: Result<bool, AttemptError>,
        now: Instant,
    ) {
        let Some(index) = self.position(server) else { return };
        let entry = &mut self.entries[index];
        // It has been chosen meanwhile, or has become the only server.
        if entry.trust == Trust::Member {
            return;
        }
        match is_same {
            Ok(true) => {
                if let Some(sighting) = &entry.sighting {
                    self.marker.clone_from(&sighting.marker);
                }
                return entry.admit(&self.store);
            }
            Ok(false) if entry.trust == Trust::Foreign => {}
            Ok(false) => {
                let reason = "it serves another store than the other servers, or denies access; correct store.s3.endpoint or the addresses of its name";
                error!(
                    store = self.store,
                    server = entry.server.name,
                    reason,
                    "refusing a server of the object store"
                );
                (entry.trust, entry.failure) = (Trust::Foreign, Some(refusal(reason.to_owned())));
            }
            Err(error) => {
                let reason = format!("could not test whether it serves the same store: {}", error.detail);
                entry.avoid(&self.store, refusal(reason));
            }
        }
        entry.hold(now);
    }

    fn settle(&mut self, now: Instant) {
        let is_needed = !self.has_usable();
        for entry in &mut self.entries {
            let has_recovered = entry.trust == Trust::Member && entry.sighting.is_some();
            if has_recovered && (is_needed || now >= entry.held_until) {
                entry.admit(&self.store);
            }
        }
        if self.has_usable() {
            return;
        }
        let Some(chosen) = self.choose(now) else { return self.refuse_other_markers() };
        for entry in self.entries.iter_mut().filter(|entry| entry.trust == Trust::Member) {
            entry.trust = Trust::Untested;
        }
        let entry = &mut self.entries[chosen];
        self.marker = entry.sighting.as_ref().and_then(|sighting| sighting.marker.clone());
        entry.admit(&self.store);
    }

    /// The server that becomes the only member. All brokers should make the same choice, so it depends on the markers and the order.
    fn choose(&self, now: Instant) -> Option<usize> {
        let candidates = self.entries.iter().enumerate().filter_map(|(index, entry)| {
            let marker = &entry.sighting.as_ref()?.marker;
            let agreeing = self.entries.iter().filter(|other| other.shows(marker)).count();
            let is_acceptable =
                self.marker.is_none() || *marker == self.marker || agreeing == self.entries.len();
            (entry.trust == Trust::Untested && is_acceptable).then_some((
                marker.is_some(),
                agreeing,
                Reverse(index),
            ))
        });
        let (has_marker, _, Reverse(best)) = candidates.max()?;
        let are_all_checked = !self.endpoints.iter().any(|endpoint| matches!(endpoint, Endpoint::Pending))
            && self.entries.iter().all(|entry| entry.sighting.is_some() || entry.failure.is_some());
        let wait = if has_marker { CHOICE_WAIT } else { SILENCE };
        (are_all_checked || now >= self.first_sighting? + wait).then_some(best)
    }

    /// Gives requests a reason to fail with, instead of waiting for a test that no member can take part in.
    fn refuse_other_markers(&mut self) {
        for entry in &mut self.entries {
            if self.marker.is_some() && entry.sighting.is_some() && !entry.shows(&self.marker) {
                let reason = "it lacks the store's marker, and no other server is available for a comparison";
                entry.avoid(&self.store, refusal(reason.to_owned()));
            }
        }
    }

    /// The checks that the other servers of the same store have begun and passed after `since`.
    fn others_since(&self, server: &Arc<Server>, since: Instant) -> impl Iterator<Item = &Sighting> {
        let others = self.entries.iter().filter(|entry| !Arc::ptr_eq(&entry.server, server));
        let alike = others.filter(|entry| entry.trust != Trust::Foreign && entry.shows(&self.marker));
        alike.filter_map(|entry| entry.sighting.as_ref()).filter(move |sighting| sighting.began >= since)
    }

    fn unresolved(&self) -> impl Iterator<Item = (&String, &AttemptError)> {
        self.endpoints.iter().filter_map(|endpoint| match endpoint {
            Endpoint::Unresolved { url, error } => Some((url, error)),
            Endpoint::Pending | Endpoint::Resolved => None,
        })
    }

    fn position(&self, server: &Arc<Server>) -> Option<usize> {
        self.all().position(|known| Arc::ptr_eq(known, server))
    }
}

fn refusal(reason: String) -> Failure {
    Failure { error: AttemptError::none(ErrorKind::Unavailable, reason), is_silent: false }
}
