//! Topics and partitions as command-line arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::str::FromStr;

use aquifer_kafka_client::{Client, Partition, TopicPartition};
use aquifer_types::Counted;

use crate::topic_pattern;

/// The partitions that arguments select, with their leaders and replicas.
pub(crate) type Selected = BTreeMap<TopicPartition, Partition>;

/// A topic, or some of its partitions: `orders` or `orders:0,2`. The topic can be a [pattern](crate::topic_pattern).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selection {
    pub(crate) topic: String,
    pub(crate) partitions: Option<BTreeSet<i32>>,
}

impl Selection {
    pub(crate) fn contains(&self, partition: &TopicPartition) -> bool {
        topic_pattern::matches(&self.topic, &partition.topic)
            && self.partitions.as_ref().is_none_or(|indexes| indexes.contains(&partition.partition))
    }
}

impl From<&TopicPartition> for Selection {
    fn from(partition: &TopicPartition) -> Self {
        Self { topic: partition.topic.clone(), partitions: Some(BTreeSet::from([partition.partition])) }
    }
}

impl FromStr for Selection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((topic, partitions)) = text.split_once(':') else {
            return Ok(Self { topic: text.to_owned(), partitions: None });
        };
        let partitions: Result<_, _> = partitions.split(',').map(|number| number.trim().parse()).collect();
        let partitions = partitions.map_err(|_| "expected TOPIC or TOPIC:PARTITION,…".to_owned())?;
        Ok(Self { topic: topic.to_owned(), partitions: Some(partitions) })
    }
}

/// The selected partitions. A topic or partition that does not exist is an error.
pub(crate) async fn resolve(client: &Client, selections: &[Selection]) -> Result<Selected, Box<dyn Error>> {
    let mut expanded = Vec::new();
    for Selection { topic, partitions } in selections {
        let names = topic_pattern::expand(client, std::slice::from_ref(topic), false).await?;
        expanded.extend(names.into_iter().map(|topic| Selection { topic, partitions: partitions.clone() }));
    }
    let names: BTreeSet<&str> = expanded.iter().map(|selection| selection.topic.as_str()).collect();
    let topics = client.metadata(Some(&Vec::from_iter(names))).await?.topics;
    let topics: BTreeMap<&str, _> = topics.iter().map(|topic| (topic.name.as_str(), topic)).collect();
    let mut selected = Selected::new();
    for Selection { topic: name, partitions } in &expanded {
        let topic = topics.get(name.as_str()).ok_or_else(|| format!("topic '{name}' does not exist"))?;
        let all = || topic.partitions.iter().map(|partition| partition.index).collect();
        for index in partitions.clone().unwrap_or_else(all) {
            let partition = topic.partition(index).ok_or_else(|| {
                let count = Counted(topic.partitions.len(), "partition");
                format!("topic '{name}' has no partition {index}; it has {count}, numbered from 0")
            })?;
            selected.insert(TopicPartition::new(name, index), partition.clone());
        }
    }
    Ok(selected)
}

/// The selected partitions or, without a selection, the partitions of all topics. `internal` includes the internal topics in these.
pub(crate) async fn resolve_or_all(
    client: &Client,
    selections: &[Selection],
    internal: bool,
) -> Result<Selected, Box<dyn Error>> {
    if !selections.is_empty() {
        return resolve(client, selections).await;
    }
    let mut selected = Selected::new();
    for topic in
        client.metadata(None).await?.topics.into_iter().filter(|topic| internal || !topic.is_internal)
    {
        let name = &topic.name;
        selected.extend(topic.partitions.into_iter().map(|it| (TopicPartition::new(name, it.index), it)));
    }
    Ok(selected)
}

/// The partitions alone.
pub(crate) fn partitions(selected: Selected) -> Vec<TopicPartition> {
    selected.into_keys().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_is_a_topic_or_some_of_its_partitions() {
        let all = Selection { topic: "a".to_owned(), partitions: None };
        assert_eq!("a".parse(), Ok(all));
        let some = Selection { topic: "a".to_owned(), partitions: Some(BTreeSet::from([0, 2])) };
        assert_eq!("a:0,2".parse(), Ok(some));
        let some: Selection = "a:0,2".parse().expect("a valid selection");
        let contains = |topic: &str, index| some.contains(&TopicPartition::new(topic, index));
        assert_eq!([contains("a", 2), contains("a", 1), contains("b", 2)], [true, false, false]);
        assert!("a:b".parse::<Selection>().is_err());
    }
}
