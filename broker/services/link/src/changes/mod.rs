//! Makes the changes that moved clients request on the source, with the permissions of the link's user.

pub(crate) mod creation;
pub(crate) mod records;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_coordinator::SourceRefusal;
use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::source::{CONNECTION, View};
use crate::worker::Worker;
use crate::{ErrorKind, LinkError, Result};

/// How long the status reports a missing permission after a client last needed it.
const DENIAL_MEMORY: Duration = Duration::from_secs(120);
/// Further requests fail, which also ends the loop between two clusters that follow each other.
const MAX_CREATIONS: usize = 128;
/// Further deletions wait, because each one takes a connection to the source.
const MAX_DELETIONS: usize = 8;

type Outcome<T> = std::result::Result<T, SourceRefusal>;

/// A kind of change.
#[derive(Clone, Copy)]
struct Change {
    /// Its name in the status.
    task: &'static str,
    /// The permission that it needs on the topic.
    permission: &'static str,
}

/// The changes of one link on this broker.
pub(crate) struct Changes {
    creations: Semaphore,
    deletions: Semaphore,
    /// When the source last denied each task.
    denials: Mutex<BTreeMap<&'static str, Instant>>,
}

impl Default for Changes {
    fn default() -> Self {
        Self {
            creations: Semaphore::new(MAX_CREATIONS),
            deletions: Semaphore::new(MAX_DELETIONS),
            denials: Mutex::default(),
        }
    }
}

impl Worker {
    /// Fails immediately while the source is known to be unreachable, because the client's other requests wait behind this one.
    async fn reachable_view(&self) -> Result<Arc<View>> {
        self.failures.lock().get(CONNECTION).cloned().map_or(Ok(()), Err)?;
        self.connected().await;
        self.view()
    }

    /// Kafka Streams repeats a creation only after a timeout, so every failure that can pass has that code.
    fn unavailable(&self, error: &LinkError) -> SourceRefusal {
        let message = format!("The topic belongs to the source of link '{}': {error}.", self.name);
        SourceRefusal { code: Code::RequestTimedOut.code(), message }
    }

    /// Translates the source's response to a change of `topic` for the client.
    fn outcome(&self, change: Change, topic: &str, code: i16, message: Option<&str>) -> Outcome<()> {
        let Change { task, permission } = change;
        let (code, reason) = match Code::try_from_code(code) {
            None => {
                self.report(task, Ok(()));
                return Ok(());
            }
            // The source's code would tell the client that its own permission is missing.
            Some(Code::TopicAuthorizationFailed | Code::ClusterAuthorizationFailed) => {
                let reason = format!("the link's user lacks the {permission} permission for topic '{topic}'");
                self.changes.denials.lock().insert(task, Instant::now());
                self.report(task, Err(ErrorKind::Permission.error(&reason)));
                (Code::PolicyViolation, reason)
            }
            Some(code) => {
                let reason = message.map_or_else(|| code.to_string(), str::to_owned);
                let can_pass = code.is_retriable() && code != Code::UnknownTopicOrPartition;
                (if can_pass { Code::RequestTimedOut } else { code }, reason)
            }
        };
        let message = format!("The source of link '{}' has rejected the request: {reason}", self.name);
        Err(SourceRefusal { code: code.code(), message })
    }

    /// The link does not repeat a denied change, so no success may ever end its problem.
    pub(crate) fn expire_denials(&self) {
        for (task, _) in self.changes.denials.lock().iter().filter(|(_, at)| at.elapsed() > DENIAL_MEMORY) {
            self.failures.lock().remove(task);
        }
    }
}
