//! The task groups of a node.

use std::time::Duration;

use aquifer_runtime::{Failure, TaskGroup};

/// How long the tasks of a group may take to finish once the group stops.
pub(crate) const STOP_LIMIT: Duration = Duration::from_secs(10);

/// The tasks of a node, in the three groups that stop one after another. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    /// The server, the coordinators and the HTTP port.
    pub serving: TaskGroup,
    /// Partitions, streams, the WAL and the metadata client.
    pub storing: TaskGroup,
    /// The quorum member and the internal port.
    pub deciding: TaskGroup,
}

impl Tasks {
    /// The groups in the order in which they stop.
    pub fn all(&self) -> [&TaskGroup; 3] {
        [&self.serving, &self.storing, &self.deciding]
    }

    /// Stops the tasks of a node that could not start.
    pub async fn shut_down(&self) {
        for group in self.all() {
            // Tasks that do not finish in time are aborted.
            let _ = group.shutdown(STOP_LIMIT).await;
        }
    }

    /// Resolves when an essential task has failed.
    pub async fn failed(&self) -> Failure {
        tokio::select! {
            biased;
            () = self.serving.stopping().cancelled() => {}
            () = self.storing.stopping().cancelled() => {}
            () = self.deciding.stopping().cancelled() => {}
        }
        // A failure of the server is often only the consequence of a failure below it.
        let failure = [&self.storing, &self.deciding, &self.serving].into_iter().find_map(TaskGroup::failure);
        failure
            .unwrap_or_else(|| Failure { task: "node", reason: "a component of the node stopped".to_owned() })
    }
}
