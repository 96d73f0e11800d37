use std::collections::HashMap;
use std::time::Duration;

use aquifer_runtime::boxed;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::apis::AnyRequest;
use crate::connection::{Connection, Connector, RawResponse};
use crate::error::ClientError;

/// Idle connections that are kept for each address. A link needs one for each producer whose request it is forwarding.
const MOST_IDLE: usize = 256;
/// How long a connection may be idle. Brokers close theirs after `connections.max.idle.ms`, ten minutes by default.
const LONGEST_IDLE: Duration = Duration::from_secs(60);

/// A pool of idle connections.
///
/// A request takes a connection, and returns it after the response. A failed or cancelled request closes its connection, so that
/// no later request reads the wrong response. A connection whose SASL session is about to expire is replaced by a new one, which
/// logs in with the current credentials.
pub(crate) struct Pool {
    connector: Connector,
    /// The connections by address, each with the time at which it became idle.
    idle: Mutex<HashMap<String, Vec<(Instant, Connection)>>>,
}

impl Pool {
    pub(crate) fn new(connector: Connector) -> Self {
        Self { connector, idle: Mutex::default() }
    }

    /// Prepares for a later connection to `address`.
    pub(crate) fn prefetch(&self, address: &str) {
        self.connector.prefetch(address);
    }

    /// Sends `request` to the broker at `address`.
    #[boxed]
    pub(crate) async fn send(
        &self,
        address: &str,
        request: &dyn AnyRequest,
    ) -> Result<RawResponse, ClientError> {
        let mut connection = self.take(address).await?;
        let answer = connection.send(request).await;
        self.release(connection, answer.as_ref().err());
        answer
    }

    /// Keeps a connection for later requests, unless its call has failed.
    pub(crate) fn release(&self, connection: Connection, error: Option<&ClientError>) {
        match error {
            // An unsupported request was not sent, so the connection is still usable.
            None | Some(ClientError::Unsupported { .. }) => self.put_back(connection),
            // If the broker has restarted, its other connections would each fail a request too.
            Some(ClientError::Connection { .. }) => drop(self.idle.lock().remove(connection.address())),
            Some(_) => {}
        }
    }

    pub(crate) async fn take(&self, address: &str) -> Result<Connection, ClientError> {
        let newest = self.idle.lock().get_mut(address).and_then(Vec::pop);
        match newest {
            Some((since, connection)) if since.elapsed() < LONGEST_IDLE && !connection.is_expiring() => {
                Ok(connection)
            }
            _ => self.connector.connect(address).await,
        }
    }

    fn put_back(&self, connection: Connection) {
        let mut idle = self.idle.lock();
        let kept = idle.entry(connection.address().to_owned()).or_default();
        kept.retain(|(since, kept)| since.elapsed() < LONGEST_IDLE && !kept.is_expiring());
        if kept.len() < MOST_IDLE {
            kept.push((Instant::now(), connection));
        }
    }
}
