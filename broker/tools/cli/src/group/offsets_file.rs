//! The input of `aquifer group reset --from-file`.

use std::collections::BTreeMap;

use aquifer_kafka_client::TopicPartition;
use serde::Deserialize;

use crate::units;

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

/// An entry in the output of `aquifer group describe --format json`.
#[derive(Deserialize)]
struct SavedGroup {
    group: String,
    partitions: Vec<SavedPartition>,
}

#[derive(Deserialize)]
struct SavedPartition {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    start: Option<i64>,
}

/// The offsets for `group`. The offsets of a file with only one group can be applied to any group.
pub(super) fn parse(text: &str, group: &str) -> Result<Offsets, String> {
    let mut groups = if text.trim_start().starts_with(['[', '{']) { json(text)? } else { csv(text)? };
    let offsets = if groups.len() == 1 { groups.into_values().next() } else { groups.remove(group) };
    offsets
        .filter(|offsets| !offsets.is_empty())
        .ok_or_else(|| format!("there are no offsets for group '{group}'"))
}

fn json(text: &str) -> Result<BTreeMap<String, Offsets>, String> {
    let groups: Vec<SavedGroup> = serde_json::from_str(text).map_err(|error| {
        format!("{error}; JSON must be the output of `aquifer group describe --format json`")
    })?;
    let offset = |it: &SavedPartition| {
        Some((TopicPartition::new(&it.topic, it.partition), it.committed.or(it.start)?))
    };
    Ok(groups.into_iter().map(|it| (it.group, it.partitions.iter().filter_map(offset).collect())).collect())
}

/// Parses the format of `kafka-consumer-groups.sh --export`, also as a spreadsheet saves it.
fn csv(text: &str) -> Result<BTreeMap<String, Offsets>, String> {
    let mut groups = BTreeMap::<String, Offsets>::new();
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
        // Only the group, which is the first field, can contain a separator.
        let mut fields = line.rsplitn(4, [',', ';', '\t']).map(|field| field.trim().trim_matches('"'));
        let [offset, partition, topic, group] = std::array::from_fn(|_| fields.next().unwrap_or_default());
        let is_heading = partition.eq_ignore_ascii_case("partition") && offset.eq_ignore_ascii_case("offset");
        if is_heading || [offset, partition, topic, group] == [""; 4] {
            continue;
        }
        let (false, Ok(partition @ 0..), Ok(offset)) =
            (topic.is_empty(), partition.parse::<i32>(), units::offset(offset))
        else {
            return Err(format!("line {number}: expected TOPIC,PARTITION,OFFSET, such as orders,0,1500"));
        };
        let partition = TopicPartition::new(topic, partition);
        if *groups.entry(group.to_owned()).or_default().entry(partition.clone()).or_insert(offset) != offset {
            return Err(format!("line {number}: an earlier line has another offset for {partition}"));
        }
    }
    if groups.len() > 1 && groups.contains_key("") {
        return Err("only some lines start with a group; use the same columns in all lines".to_owned());
    }
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_and_spreadsheets_are_read() {
        for text in [
            "t,1,5\n\n",
            "Topic;Partition;Offset\r\n\"t\"; 1; 5\r\n;;\r\n",
            "\"a,b\",t,1,9\rg,t,1,5\r",
            r#"[{"group":"old","partitions":[{"topic":"t","partition":0},{"topic":"t","partition":1,"start":5}]}]"#,
        ] {
            assert_eq!(parse(text, "g"), Ok(Offsets::from([(TopicPartition::new("t", 1), 5)])), "{text}");
        }
    }

    #[test]
    fn a_doubtful_file_is_refused() {
        for (text, reason) in [
            ("", "no offsets"),
            ("a,t,0,1\nb,t,0,1", "no offsets"),
            ("t,0,1\nt,1,-1", "line 2: expected"),
            ("t,0,1.2E+07", "line 1: expected"),
            ("topic,offset,partition\nt,5,1", "line 1: expected"),
            ("t,0,1\nt,0,2", "line 2: an earlier line"),
            ("t,0,1\ng,t,1,2", "same columns"),
            ("{}", "group describe"),
        ] {
            assert!(parse(text, "g").is_err_and(|error| error.contains(reason)), "{text}");
        }
    }
}
