//! The internal topic of the share coordinator.

pub use aquifer_image::SHARE_STATE_TOPIC;

/// The configs with which `__share_group_state` is created. All updates of a share partition have the same key, so the topic must not
/// be compacted. The coordinator deletes old records itself, after a checkpoint.
pub fn state_topic_configs() -> Vec<(String, String)> {
    let configs = [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];
    configs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
