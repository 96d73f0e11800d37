//! The client of a connection, as request handlers see it.

use std::any::Any;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_audit::{Actor, ConnectionCounters};
use aquifer_runtime::CancellationToken;
use aquifer_sasl::{Identity, Principal, Proof};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::fetch_turns::{Round, Source};
use crate::moves::ForwardQueue;
use crate::moves::hold::FetchHold;
use crate::stall_watch::StallWatch;

/// A consumer returns to the main threads after this many small fetches in a row. Commits and requests then wake no second thread.
const SMALL_FETCHES_TO_RETURN: u8 = 64;
/// A consumer has caught up after this many fetches in a row that the log cache has served.
const CACHED_FETCHES_TO_CATCH_UP: u8 = 4;

/// The client at the time of a request. It never changes: after a login, the connection gives later requests a new one.
#[derive(Debug)]
pub(crate) struct Peer {
    /// Name of the listener that accepted the connection.
    pub(crate) listener: Arc<str>,
    /// The client's address.
    pub(crate) ip: IpAddr,
    principal: Principal,
    authentication: Authentication,
    activity: Arc<Activity>,
}

/// How the principal was established.
#[derive(Debug)]
enum Authentication {
    /// The listener has no SASL: the principal comes from the client certificate, or is anonymous.
    WithoutSasl,
    /// The listener requires SASL, and the client has not logged in yet.
    Pending,
    Sasl(Proof),
}

/// What a connection has done so far.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The number of small fetches until the connection leaves the threads for consumers. `None` before its first fetch.
    fetches_among_readers: Mutex<Option<u8>>,
    /// The number of fetches from the log cache until the connection leaves the threads for replays.
    fetches_among_replayers: AtomicU8,
    /// Thread time that is not charged to a quota yet, in nanoseconds. Measured only while a request quota exists.
    work_ns: AtomicU64,
    negotiated_versions: AtomicBool,
    stall_watch: StallWatch,
    fetch_hold: Mutex<FetchHold>,
    fetch_rounds: Mutex<[Round; Source::ALL.len()]>,
    pub(crate) forward_queue: ForwardQueue,
    is_starved: AtomicBool,
    handler_state: OnceLock<Arc<dyn Any + Send + Sync>>,
    hung_up: CancellationToken,
    audit_counters: Mutex<(StrBytes, ConnectionCounters)>,
}

impl Peer {
    /// A client of a listener without SASL. `certified` is the principal of its certificate.
    pub(crate) fn without_sasl(
        listener: Arc<str>,
        ip: IpAddr,
        certified: Option<Principal>,
        activity: Arc<Activity>,
    ) -> Self {
        let principal = certified.unwrap_or_else(Principal::anonymous);
        Self { listener, ip, principal, authentication: Authentication::WithoutSasl, activity }
    }

    /// A new client of a SASL listener. Its certificate, if any, does not determine its principal.
    pub(crate) fn before_login(listener: Arc<str>, ip: IpAddr, activity: Arc<Activity>) -> Self {
        Self {
            listener,
            ip,
            principal: Principal::anonymous(),
            authentication: Authentication::Pending,
            activity,
        }
    }

    /// The same client after a successful login.
    pub(crate) fn logged_in(&self, identity: &Identity) -> Self {
        Self {
            listener: self.listener.clone(),
            ip: self.ip,
            principal: identity.principal.clone(),
            authentication: Authentication::Sasl(identity.proof.clone()),
            activity: self.activity.clone(),
        }
    }

    /// The same client of a listener without SASL, whose principal now has its groups.
    pub(crate) fn with_groups(&self, principal: Principal) -> Self {
        Self::without_sasl(self.listener.clone(), self.ip, Some(principal), self.activity.clone())
    }

    /// The user that the client acts as; anonymous before the login.
    pub(crate) fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The client, as the audit log records it.
    pub(crate) fn actor(&self, client_id: &str) -> Actor {
        let (user, address) = (self.principal.to_string(), self.ip.to_string());
        Actor { user, address, listener: self.listener.to_string(), client_id: client_id.to_owned() }
    }

    /// The client id of the latest audited access, and the counters for that id.
    pub(crate) fn audit_counters(&self) -> &Mutex<(StrBytes, ConnectionCounters)> {
        &self.activity.audit_counters
    }

    /// Whether the principal is final: the client has logged in, or does not have to.
    pub(crate) fn is_known(&self) -> bool {
        !matches!(self.authentication, Authentication::Pending)
    }

    /// The credential of the client's SASL login.
    pub(crate) fn proof(&self) -> Option<&Proof> {
        match &self.authentication {
            Authentication::Sasl(proof) => Some(proof),
            Authentication::WithoutSasl | Authentication::Pending => None,
        }
    }

    /// Whether the client may use the delegation token APIs: it is authenticated, and not by a delegation token.
    pub(crate) fn may_have_tokens(&self) -> bool {
        match &self.authentication {
            Authentication::WithoutSasl => self.principal != Principal::anonymous(),
            Authentication::Pending => false,
            Authentication::Sasl(proof) => !matches!(proof, Proof::Token(_)),
        }
    }

    /// Returns the thread time that the connection used since the last call.
    pub(crate) fn take_work(&self) -> Duration {
        Duration::from_nanos(self.activity.work_ns.swap(0, Ordering::Relaxed))
    }

    /// Records a fetch. The first fetch of a connection counts as large, because a consumer often begins with a backlog.
    pub(crate) fn fetching(&self, is_large: bool) {
        let replays = &self.activity.fetches_among_replayers;
        replays.store(replays.load(Ordering::Relaxed).saturating_sub(1), Ordering::Relaxed);
        self.count_among_readers(is_large);
    }

    fn count_among_readers(&self, is_large: bool) {
        let left = &mut *self.activity.fetches_among_readers.lock();
        *left =
            Some(left.filter(|_| !is_large).map_or(SMALL_FETCHES_TO_RETURN, |left| left.saturating_sub(1)));
    }

    /// Continues a fetch that has turned out to be large on the threads for consumers.
    pub(crate) async fn move_to_readers(&self) {
        let has_moved = self.activity.is_among_readers();
        self.count_among_readers(true);
        if !has_moved {
            yield_now().await;
        }
    }

    /// Continues a fetch that has missed the log cache on the threads for replays.
    pub(crate) async fn move_to_replayers(&self) {
        self.count_among_readers(true);
        if self.activity.fetches_among_replayers.swap(CACHED_FETCHES_TO_CATCH_UP, Ordering::Relaxed) == 0 {
            yield_now().await;
        }
    }

    /// Returns the connection from the threads for replays, because it has a request that must not yield.
    pub(crate) fn end_replay(&self) {
        self.activity.fetches_among_replayers.store(0, Ordering::Relaxed);
    }

    /// Records that the client sent an ApiVersions request.
    pub(crate) fn negotiating_versions(&self) {
        self.activity.negotiated_versions.store(true, Ordering::Relaxed);
    }

    /// Whether the client ever sent an ApiVersions request on this connection.
    pub(crate) fn has_negotiated_versions(&self) -> bool {
        self.activity.negotiated_versions.load(Ordering::Relaxed)
    }

    /// Whether the client may be stalled while it waits for a group coordinator.
    pub(crate) fn stall_watch(&self) -> &StallWatch {
        &self.activity.stall_watch
    }

    /// See [`FetchHold::update`].
    pub(crate) fn hold_fetch(&self, has_early: bool) -> Option<Instant> {
        self.activity.fetch_hold.lock().update(has_early)
    }

    /// The current round of each [`Source`].
    pub(crate) fn fetch_rounds(&self) -> &Mutex<[Round; Source::ALL.len()]> {
        &self.activity.fetch_rounds
    }

    /// Whether the connection's latest Produce request has waited in vain for space in the WAL.
    pub(crate) fn is_starved(&self) -> bool {
        self.activity.is_starved.load(Ordering::Relaxed)
    }

    pub(crate) fn set_starved(&self, is_starved: bool) {
        self.activity.is_starved.store(is_starved, Ordering::Relaxed);
    }

    /// See [`Call::connection_state`](crate::handler::Call::connection_state).
    pub(crate) fn handler_state(&self) -> &OnceLock<Arc<dyn Any + Send + Sync>> {
        &self.activity.handler_state
    }

    /// Cancelled when the client closes a connection that has a handler state while a request is in progress.
    pub(crate) fn hung_up(&self) -> &CancellationToken {
        &self.activity.hung_up
    }

    /// The connection's batches for partitions that are moving, have moved, or follow the source of a link.
    pub(crate) fn forward_queue(&self) -> &ForwardQueue {
        &self.activity.forward_queue
    }
}

impl Activity {
    /// Whether the connection belongs on the threads for consumers.
    pub(crate) fn is_among_readers(&self) -> bool {
        self.fetches_among_readers.lock().is_some_and(|left| left > 0)
    }

    /// Whether the connection belongs on the threads for replays.
    pub(crate) fn is_replaying(&self) -> bool {
        self.fetches_among_replayers.load(Ordering::Relaxed) > 0
    }

    /// Records thread time that the connection used.
    pub(crate) fn add_work(&self, time: Duration) {
        self.work_ns.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(0), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_replays_until_it_has_caught_up_or_sends_another_request() {
        let activity = Arc::<Activity>::default();
        let peer = Peer::before_login("A".into(), IpAddr::from([192, 0, 2, 1]), activity.clone());
        peer.fetching(true);
        assert_eq!((activity.is_among_readers(), activity.is_replaying()), (true, false));
        peer.move_to_replayers().await;
        for _ in 0..CACHED_FETCHES_TO_CATCH_UP {
            assert!(activity.is_replaying());
            peer.fetching(true);
        }
        assert_eq!((activity.is_among_readers(), activity.is_replaying()), (true, false));

        peer.move_to_replayers().await;
        peer.end_replay();
        assert!(!activity.is_replaying());
    }

    #[test]
    fn delegation_token_apis_need_authentication_by_something_other_than_a_token() {
        let (ip, ann) = (IpAddr::from([192, 0, 2, 1]), Principal::user("ann"));
        let without_sasl = |certified| Peer::without_sasl("A".into(), ip, certified, Arc::default());
        assert!(without_sasl(Some(ann.clone())).may_have_tokens());
        assert!(!without_sasl(None).may_have_tokens());
        let new = Peer::before_login("A".into(), ip, Arc::default());
        assert!(!new.may_have_tokens());
        let with = |proof| new.logged_in(&Identity { principal: ann.clone(), until_ms: None, proof });
        assert!(with(Proof::External).may_have_tokens());
        assert!(!with(Proof::Token("id".to_owned())).may_have_tokens());
    }
}
