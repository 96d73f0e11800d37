//! The erasures that an operator starts for purged topics.

use aquifer_image::{EraseStep, Image, Level, PURGED_TOPICS, TopicErasure};
use aquifer_partition::config::implied_erase_delay_ms;
use aquifer_types::TopicId;

use crate::Eraser;

/// These erasures begin immediately, so this delay mainly decides when they are reported as late.
const DEFAULT_DELAY_MS: i64 = 24 * 3_600_000;

impl Eraser {
    /// The erasure delay of a topic that an operator purges. `None` if the feature level is too low for such a purge.
    pub fn purge_delay_ms(&self, image: &Image, topic: TopicId) -> Option<i64> {
        let own = self.tier().merging.policy(image, topic).erase_delay_ms;
        (image.level() >= Level::FULL_ERASURE).then(|| own.unwrap_or_else(|| self.default_delay_ms()))
    }

    /// Starts to erase the topics that were purged without a deadline, and returns the deadline.
    ///
    /// # Errors
    /// Such an erasure is pending, the feature level is too low, or the quorum is unavailable.
    pub async fn erase_purged(&self) -> Result<i64, String> {
        let image = self.confirmed_image().await?;
        // A stream belongs to one erasure at a time.
        let is_busy = |(id, topic): &(_, &TopicErasure)| {
            (*id == PURGED_TOPICS || topic.misses_purge) && !topic.pending.is_empty()
        };
        if let Some((_, TopicErasure { name, .. })) = image.erasure_topics().find(is_busy) {
            return Err(format!(
                "an earlier erasure of {name} is pending; repeat the command when `aquifer erase status` reports its end"
            ));
        }
        let (now_ms, delay_ms) = (self.context().clock.wall_ms(), self.default_delay_ms());
        self.propose(EraseStep::ErasePurged { delay_ms }).await.map_err(|error| error.to_string())?;
        Ok(now_ms + delay_ms)
    }

    fn default_delay_ms(&self) -> i64 {
        let implied_ms = implied_erase_delay_ms(DEFAULT_DELAY_MS, self.context().config.removal_delay_ms);
        self.partitions.default_erase_delay_ms().unwrap_or(implied_ms)
    }
}
