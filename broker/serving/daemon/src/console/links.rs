//! Converts the status of a link for the console, which does not depend on the broker's layers.

use aquifer_console::{LinkView, LinkedTopic};
use aquifer_link::LinkStatus;

pub(super) fn view(status: &LinkStatus) -> LinkView {
    let topics = status.topics.iter().map(|topic| LinkedTopic {
        name: topic.topic.clone(),
        state: topic.describe(),
        partitions: topic.partitions,
        offsets: topic.offsets,
        lag: topic.lag,
        lag_seconds: topic.lag_seconds,
        source_producers: status.source_producers(topic),
    });
    let problems = status.problems.iter().map(|it| [it.subject.clone(), it.cause.clone(), it.remedy.clone()]);
    LinkView {
        name: status.name.clone(),
        source: status.source.clone(),
        next_step: status.next_step.clone(),
        problems: problems.collect(),
        topics: topics.collect(),
        groups: status.groups.iter().map(|group| (group.group.clone(), group.describe())).collect(),
    }
}
