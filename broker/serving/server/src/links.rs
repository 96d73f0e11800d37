//! The checks that handlers make for the groups and transactions of a cluster that has links.

use kafka_protocol::ResponseError as Code;

use crate::call::Call;
use crate::errors::ApiError;

impl Call {
    /// Checks that a group may have members and commit offsets here. A group that still has members on the source of a link must wait.
    ///
    /// # Errors
    /// An error that every client retries.
    pub async fn admit_group(&self, group: &str) -> Result<(), ApiError> {
        let Some(links) = self.services().links.as_ref().filter(|_| self.may_follow(group)) else {
            return Ok(());
        };
        let admitted = links.admit_group(group).await;
        admitted.map_err(|reason| ApiError::new(Code::CoordinatorLoadInProgress, reason))
    }

    /// Gives a moved group its positions in the partitions that were linked after it moved. A share group names no partitions.
    ///
    /// # Errors
    /// An error that every client retries.
    pub async fn complete_group(
        &self,
        group: &str,
        partitions: Option<&[(&str, i32)]>,
    ) -> Result<(), ApiError> {
        let Some(links) = self.services().links.as_ref().filter(|_| self.has_moved(group)) else {
            return Ok(());
        };
        let completed = links.complete_group(group, partitions).await;
        completed.map_err(|reason| ApiError::new(Code::CoordinatorLoadInProgress, reason))
    }

    /// Whether a link has admitted the group.
    pub fn has_moved(&self, group: &str) -> bool {
        self.image().links().any(|link| link.moved_groups.contains(group))
    }

    /// Updates the positions of a group that follows the source of a link, before they are read.
    pub async fn refresh_group(&self, group: &str) {
        if let Some(links) = self.services().links.as_ref().filter(|_| self.may_follow(group)) {
            links.refresh_group(group).await;
        }
    }

    fn may_follow(&self, group: &str) -> bool {
        self.image()
            .links()
            .any(|link| !link.moved_groups.contains(group) && link.settings.groups.contains(group))
    }
}
