//! The number of groups, and their lag by topic.

use std::collections::BTreeMap;
use std::fmt::Result;

use super::catalog;
use super::encoder::Encoder;
use crate::lag::{GroupLag, Lags};

/// The group's total lag on each topic. A topic is omitted if one partition's lag is unknown: a partial sum would look like progress.
pub(super) fn by_topic(group: &GroupLag) -> BTreeMap<&str, i64> {
    let mut topics: BTreeMap<&str, Option<i64>> = BTreeMap::new();
    for partition in &group.partitions {
        let sum = topics.entry(&partition.topic).or_insert(Some(0));
        *sum = sum.zip(partition.lag).map(|(sum, lag)| sum + lag);
    }
    topics.into_iter().filter_map(|(topic, sum)| Some((topic, sum?))).collect()
}

/// How many partitions of each topic the group has committed no offset for. Its lag leaves them out.
fn uncommitted(group: &GroupLag) -> impl Iterator<Item = (&str, i32)> {
    let mut topics: BTreeMap<&str, i32> = BTreeMap::new();
    for partition in &group.partitions {
        *topics.entry(&partition.topic).or_insert(partition.topic_partitions) -= 1;
    }
    topics.into_iter().filter(|(_, partitions)| *partitions > 0)
}

pub(super) fn write(out: &mut Encoder<'_>, lags: &Lags, limit: usize) -> Result {
    let mut family = out.family(catalog::GROUPS)?;
    for (&(kind, state), &count) in &lags.counts {
        family.series(&[kind.name(), state], count)?;
    }
    let mut family = out.family(catalog::GROUP_LAG)?;
    let rows = lags
        .groups
        .iter()
        .flat_map(|group| by_topic(group).into_iter().map(move |(topic, lag)| (&*group.group, topic, lag)));
    for (group, topic, lag) in rows.take(limit) {
        family.series(&[group, topic], lag)?;
    }
    let mut family = out.family(catalog::GROUP_UNCOMMITTED)?;
    let rows = lags
        .groups
        .iter()
        .flat_map(|group| uncommitted(group).map(move |(topic, count)| (&*group.group, topic, count)));
    for (group, topic, count) in rows.take(limit) {
        family.series(&[group, topic], count)?;
    }
    let mut family = out.family(catalog::GROUP_MEMBERS)?;
    lags.groups.iter().take(limit).try_for_each(|group| family.series(&[&group.group], group.members))
}

/// The number of groups that lack some of their series.
pub(super) fn left_out(lags: &Lags, limit: usize) -> usize {
    let mut series = 0;
    let whole = lags.groups.iter().take_while(|group| {
        series += by_topic(group).len().max(1);
        series <= limit
    });
    lags.left_out + lags.groups.len() - whole.count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lag::PartitionLag;
    use crate::metrics::encoder::render;

    #[test]
    fn partitions_that_the_lag_leaves_out_are_counted() {
        let committed = |topic: &str, topic_partitions| PartitionLag {
            topic: topic.into(),
            index: 0,
            committed: Some(1),
            lag: Some(0),
            topic_partitions,
        };
        let partitions = vec![committed("partly", 3), committed("whole", 1)];
        let lags = Lags {
            groups: vec![GroupLag { group: "g".to_owned(), members: 0, partitions }],
            ..Lags::default()
        };
        let text = render(move |out| write(out, &lags, 10));
        let series: Vec<_> =
            text.lines().filter(|line| line.starts_with("aquifer_group_uncommitted")).collect();
        assert_eq!(series, [r#"aquifer_group_uncommitted_partitions{group="g",topic="partly"} 2"#]);
    }
}
