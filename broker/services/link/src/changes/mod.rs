//! Makes the changes that moved clients request on the source, with the permissions of the link's user.

pub(crate) mod creation;
pub(crate) mod records;

use std::sync::Arc;
use std::time::Duration;

use aquifer_coordinator::SourceRefusal;
use kafka_protocol::ResponseError as Code;
use tokio::sync::Semaphore;

use crate::context::Context;
use crate::view::View;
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
    context: Arc<Context>,
    creations: Semaphore,
    deletions: Semaphore,
}

impl Changes {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, creations: Semaphore::new(MAX_CREATIONS), deletions: Semaphore::new(MAX_DELETIONS) }
    }

    /// Fails immediately while the source is known to be unreachable, because the client's other requests wait behind this one.
    async fn reachable_view(&self) -> Result<Arc<View>> {
        self.context.failures.of_connection().map_or(Ok(()), Err)?;
        self.context.source.connected().await;
        self.context.view()
    }

    /// Kafka Streams repeats a creation only after a timeout, so every failure that can pass has that code.
    fn unavailable(&self, error: &LinkError) -> SourceRefusal {
        let message = format!("The topic belongs to the source of link '{}': {error}.", self.context.name);
        SourceRefusal { code: Code::RequestTimedOut.code(), message }
    }

    /// Translates the source's response to a change of `topic` for the client.
    fn outcome(&self, change: Change, topic: &str, code: i16, message: Option<&str>) -> Outcome<()> {
        let Change { task, permission } = change;
        let (code, reason) = match Code::try_from_code(code) {
            None => {
                self.context.report(task, Ok(()));
                return Ok(());
            }
            // The source's code would tell the client that its own permission is missing.
            Some(Code::TopicAuthorizationFailed | Code::ClusterAuthorizationFailed) => {
                let reason = format!("the link's user lacks the {permission} permission for topic '{topic}'");
                self.context.failures.report_for(task, ErrorKind::Permission.error(&reason), DENIAL_MEMORY);
                (Code::PolicyViolation, reason)
            }
            Some(code) => {
                let reason = message.map_or_else(|| code.to_string(), str::to_owned);
                let can_pass = code.is_retriable() && code != Code::UnknownTopicOrPartition;
                (if can_pass { Code::RequestTimedOut } else { code }, reason)
            }
        };
        let message =
            format!("The source of link '{}' has rejected the request: {reason}", self.context.name);
        Err(SourceRefusal { code: code.code(), message })
    }
}
