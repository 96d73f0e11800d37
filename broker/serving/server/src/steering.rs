//! Sends clients to other brokers while this broker is isolated from its cluster.
//!
//! An isolated broker may have been replaced. Its clients would not find out, because it returns empty fetches and outdated metadata
//! without any error. But the other nodes may instead be switched off, so the broker must continue to serve the records that it has.
//!
//! | Request to an isolated broker | Response |
//! |---|---|
//! | A write, or a request of a group's member or a transaction | The client is *turned away*: its connection is closed. |
//! | A fetch that returns records | As usual |
//! | A fetch without records | As usual for 2 s, so that the client sees the end of the log. Then the client is turned away. |
//! | Metadata or FindCoordinator, from a client that was just turned away | The connection is closed, so that the client asks another broker. |
//! | Any other request, such as a health check | As usual |
//!
//! All connections are also closed once when the isolation begins, which ends the requests that wait for a commit.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_runtime::CancellationToken;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::call::Call;
use crate::errors::FatalRequestError;

/// How long a client may receive empty fetches.
const IDLE_LIMIT: Duration = Duration::from_secs(2);
/// A client that has found no other broker for this long is treated like a new client again.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);
/// How long the broker waits before it closes the connection. A client without other brokers would otherwise reconnect ten times
/// a second.
pub(crate) const CLOSE_DELAY: Duration = Duration::from_millis(500);
/// The number of clients that are remembered.
const MAX_CLIENTS: usize = 100_000;

/// The requests that need a commit, or the present coordinator.
const NEED_THE_CLUSTER: [ApiKey; 15] = [
    ApiKey::Produce,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::OffsetCommit,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
];
/// The requests by which a client finds a broker.
const FIND_BROKERS: [ApiKey; 2] = [ApiKey::Metadata, ApiKey::FindCoordinator];

#[derive(Debug)]
pub(crate) struct Steering {
    is_isolated: AtomicBool,
    /// Cancelled when the server stops.
    stopping: CancellationToken,
    /// The parent of the tokens that close the present connections.
    connections: Mutex<CancellationToken>,
    /// By address and client id, which a client's new connections share with the closed one.
    clients: Mutex<HashMap<(IpAddr, String), Client>>,
}

#[derive(Clone, Copy, Debug)]
enum Client {
    IdleSince(Instant),
    TurnedAwayAt(Instant),
}

impl Client {
    fn is_forgotten(self) -> bool {
        let (Self::IdleSince(at) | Self::TurnedAwayAt(at)) = self;
        at.elapsed() >= REMEMBERED_FOR
    }
}

impl Steering {
    pub(crate) fn new(stopping: CancellationToken) -> Self {
        let connections = Mutex::new(stopping.child_token());
        Self { is_isolated: AtomicBool::new(false), stopping, connections, clients: Mutex::default() }
    }

    /// The token that closes a new connection. Each connection polls its own token, so that connections do not contend for one lock.
    pub(crate) fn connection_token(&self) -> CancellationToken {
        self.connections.lock().child_token()
    }

    /// Follows the isolation of the broker until the server stops.
    pub(crate) async fn follow(&self, mut isolation: watch::Receiver<bool>) -> Result<(), Infallible> {
        let following = async {
            while isolation.changed().await.is_ok() {
                let is_isolated = *isolation.borrow_and_update();
                self.is_isolated.store(is_isolated, Ordering::Relaxed);
                *self.clients.lock() = HashMap::new();
                if is_isolated {
                    std::mem::replace(&mut *self.connections.lock(), self.stopping.child_token()).cancel();
                }
            }
        };
        self.stopping.run_until_cancelled(following).await;
        Ok(())
    }

    /// Checks a request before it is handled.
    pub(crate) fn check_request(&self, call: &Call, key: i16) -> Result<(), FatalRequestError> {
        if !self.is_isolated.load(Ordering::Relaxed) {
            return Ok(());
        }
        let is_among = |apis: &[ApiKey]| apis.iter().any(|api| *api as i16 == key);
        if is_among(&NEED_THE_CLUSTER) {
            return self.turn_away(call);
        }
        let was_turned_away = matches!(self.recall(call), Some(Client::TurnedAwayAt(_)));
        if was_turned_away && is_among(&FIND_BROKERS) { Err(FatalRequestError::Isolated) } else { Ok(()) }
    }

    /// Checks a fetch before its response is sent.
    pub(crate) fn check_fetch(&self, call: &Call, has_records: bool) -> Result<(), FatalRequestError> {
        if !self.is_isolated.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.recall(call) {
            _ if has_records => _ = self.clients.lock().remove(&identity(call)),
            None => self.remember(call, Client::IdleSince(Instant::now())),
            Some(Client::IdleSince(since)) if since.elapsed() < IDLE_LIMIT => {}
            Some(Client::IdleSince(_) | Client::TurnedAwayAt(_)) => return self.turn_away(call),
        }
        Ok(())
    }

    fn turn_away(&self, call: &Call) -> Result<(), FatalRequestError> {
        self.remember(call, Client::TurnedAwayAt(Instant::now()));
        Err(FatalRequestError::Isolated)
    }

    fn recall(&self, call: &Call) -> Option<Client> {
        self.clients.lock().get(&identity(call)).copied().filter(|client| !client.is_forgotten())
    }

    fn remember(&self, call: &Call, client: Client) {
        let mut clients = self.clients.lock();
        if clients.len() >= MAX_CLIENTS {
            clients.clear();
        }
        clients.insert(identity(call), client);
    }
}

/// A client id can have 32 kB, so only its beginning is kept.
fn identity(call: &Call) -> (IpAddr, String) {
    const KEPT_CHARACTERS: usize = 128;
    (call.client_ip(), call.client_id().unwrap_or_default().chars().take(KEPT_CHARACTERS).collect())
}
