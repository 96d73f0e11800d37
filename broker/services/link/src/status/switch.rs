//! What keeps a standby from switching. Pure.

use super::{END_TRANSACTIONS, LinkStatus};
use crate::ErrorKind;
use crate::text::listed;

/// A producer that has written to the primary within this time counts as running.
const RUNNING_MS: i64 = 5_000;

impl LinkStatus {
    /// What a switch has to wait for. With `force`, it does not wait for applications.
    pub fn switch_delays(&self, force: bool) -> Vec<String> {
        // A problem would keep both clusters read-only until the switch is cancelled, or would remain on the new primary.
        let problems = self.problems.iter().filter(|problem| problem.remedy != ErrorKind::Cancelled.remedy());
        let mut delays: Vec<String> = problems
            .map(|problem| format!("the link has a problem with {}", String::from(problem.clone())))
            .collect();
        for topic in &self.topics {
            if !topic.is_current {
                delays.push(format!("the copy of topic '{}' is not current", topic.topic));
            } else if topic.has_lasting_transaction() {
                delays.push(format!("{}; {END_TRANSACTIONS}", topic.describe_transactions()));
            }
        }
        if !force {
            delays.extend(self.applications_on_source());
        }
        delays
    }

    /// The producers and consumers that still use the primary.
    pub(crate) fn applications_on_source(&self) -> Vec<String> {
        let mut applications = Vec::new();
        for topic in &self.topics {
            let writers = topic.writers_since(self.now_ms - RUNNING_MS);
            let writers = listed(writers.map(|writer| writer.describe(None, self.now_ms)));
            if !writers.is_empty() {
                applications
                    .push(format!("topic '{}' is still written on the primary by {writers}", topic.topic));
            }
        }
        let groups = self.groups_on_source();
        if !groups.is_empty() {
            applications.push(format!("the primary still has members of group {groups}"));
        }
        applications
    }
}
