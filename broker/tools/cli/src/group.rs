//! `aquifer group …`

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::str::FromStr;

use aquifer_kafka_client::When;
use aquifer_kafka_client::{At, Client, ClientError, Group, TopicPartition, TotalLag, whole_topics};
use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use crate::connect::{Change, ConnectionArgs};
use crate::table::{NONE, Table, cell};

/// The arguments of `aquifer group`.
#[derive(Debug, Args)]
pub struct GroupArguments {
    #[command(subcommand)]
    command: GroupCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// List consumer groups.
    #[command(alias = "ls")]
    List,
    /// Show the committed offset, lag and consumer of each partition of a group.
    Describe {
        /// Group ids.
        #[arg(required = true, value_name = "GROUP")]
        names: Vec<String>,
    },
    /// Reset the offsets of a group that has no active members. Without --execute, only previews the new offsets.
    Reset(Reset),
    /// Delete groups and their committed offsets. The groups must have no active members.
    Delete {
        /// Group ids.
        #[arg(required = true, value_name = "GROUP")]
        names: Vec<String>,
        /// Do not fail if a group does not exist.
        #[arg(long)]
        if_exists: bool,
    },
}

#[derive(Debug, Args)]
struct Reset {
    /// Group id.
    #[arg(value_name = "GROUP")]
    name: String,
    /// Topic, or partitions of a topic, to reset. May be repeated. Default: all partitions with a committed offset.
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION,…]")]
    topics: Vec<Selection>,
    #[command(flatten)]
    to: Target,
    /// Commit the new offsets instead of previewing them.
    #[arg(long)]
    execute: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Target {
    /// Reset to the earliest offset.
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the latest offset.
    #[arg(long)]
    to_latest: bool,
    /// Reset to this offset.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Move the committed offset by this many records; a negative number moves it back.
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// Reset to the first record at or after this time: a timestamp (2026-01-31T18:30:00Z), an age (2h), or milliseconds
    /// since the Unix epoch.
    #[arg(long, value_name = "TIME")]
    to_time: Option<When>,
}

/// A topic, or some of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Selection {
    topic: String,
    partitions: Option<BTreeSet<i32>>,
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

#[derive(Debug, Serialize)]
struct Listed {
    group: String,
    protocol: String,
    state: Option<String>,
}

#[derive(Debug, Serialize)]
struct Described {
    group: String,
    state: String,
    assignor: String,
    members: usize,
    /// Over all partitions whose lag is known; absent if none is.
    lag: Option<i64>,
    /// Partitions that `lag` leaves out: they have no committed offset, or their end is unknown.
    partitions_without_lag: usize,
    #[serde(skip)]
    caveat: Option<String>,
    /// All partitions of the topics that the group reads.
    partitions: Vec<Progress>,
}

/// How far a group is with one partition.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Progress {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    member: Option<String>,
    client: Option<String>,
    host: Option<String>,
}

#[derive(Debug, Serialize)]
struct ResetResult {
    changed: bool,
    executed: bool,
    offsets: Vec<OffsetChange>,
}

#[derive(Debug, Serialize)]
struct OffsetChange {
    topic: String,
    partition: i32,
    before: Option<i64>,
    after: i64,
}

/// Runs a subcommand of `aquifer group`.
pub async fn run(arguments: &GroupArguments) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    let client = connect.client()?;
    match &arguments.command {
        GroupCommand::List => {
            let groups = client.groups().await?.into_iter();
            let groups: Vec<_> = groups
                .map(|group| Listed { group: group.id, protocol: group.protocol_type, state: group.state })
                .collect();
            connect.say(&groups, listed(&groups));
        }
        GroupCommand::Describe { names } => {
            let mut groups = Vec::new();
            for name in names {
                groups.push(describe(&client, name).await?);
            }
            let text: Vec<_> = groups.iter().map(described).collect();
            connect.say(&groups, text.join("\n"));
        }
        GroupCommand::Reset(reset) => {
            let answer = run_reset(&client, reset).await?;
            connect.say(&answer, moved(&answer));
        }
        GroupCommand::Delete { names, if_exists } => {
            let mut changes = Vec::new();
            for name in names {
                let change = match client.delete_group(name).await {
                    Err(error) if *if_exists && error.code() == Some(ResponseError::GroupIdNotFound) => {
                        Ok(Change::new(name, false, format!("group '{name}' does not exist")))
                    }
                    deleted => deleted.map(|()| Change::new(name, true, format!("deleted group '{name}'"))),
                };
                changes.push(change);
            }
            connect.say_changes(changes)?;
        }
    }
    Ok(())
}

async fn describe(client: &Client, name: &str) -> Result<Described, ClientError> {
    let group = client.group(name).await?;
    let committed = client.committed(name).await?;
    let committed: BTreeMap<_, _> = committed.into_iter().map(|(place, at)| (place, at.offset)).collect();
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    let topics = client.metadata(None).await?.topics;
    let places = whole_topics(&topics, committed.keys().chain(assigned));
    let ends = client.known_offsets(&topics, &places, At::End).await;
    let partitions: Vec<_> = places.iter().map(|place| progress(&group, place, &committed, &ends)).collect();
    let total = TotalLag::of(&places, &committed, &ends);
    Ok(Described {
        lag: total.records,
        partitions_without_lag: total.without_commit + total.without_end,
        caveat: total.caveat(),
        members: group.members.len(),
        group: group.id,
        state: group.state,
        assignor: group.assignor,
        partitions,
    })
}

fn progress(
    group: &Group,
    place: &TopicPartition,
    committed: &BTreeMap<TopicPartition, i64>,
    ends: &BTreeMap<TopicPartition, i64>,
) -> Progress {
    let (committed, end) = (committed.get(place).copied(), ends.get(place).copied());
    let member = group.members.iter().find(|member| member.assigned.contains(place));
    Progress {
        topic: place.topic.clone(),
        partition: place.partition,
        committed,
        end,
        // A topic that was made anew can end before what was committed of the old one.
        lag: committed.zip(end).map(|(committed, end)| (end - committed).max(0)),
        member: member.map(|member| member.id.clone()),
        client: member.map(|member| member.client_id.clone()),
        host: member.map(|member| member.host.clone()),
    }
}

async fn run_reset(client: &Client, reset: &Reset) -> Result<ResetResult, Box<dyn Error>> {
    let committed = client.committed(&reset.name).await?;
    let committed: BTreeMap<_, _> = committed.into_iter().map(|(place, at)| (place, at.offset)).collect();
    let places = selected(client, &reset.topics, &committed).await?;
    if places.is_empty() {
        return Err(
            format!("group '{}' has no committed offsets; specify topics with --topic", reset.name).into()
        );
    }
    let begins = client.offsets(&places, At::Begin).await?;
    let ends = client.offsets(&places, At::End).await?;
    let at_time = match reset.to.to_time {
        Some(When(ms)) => client.offsets(&places, At::Time(ms)).await?,
        None => BTreeMap::new(),
    };
    let mut wanted = BTreeMap::new();
    for place in &places {
        let (begin, end) = (begins[place], ends[place]);
        let offset = match &reset.to {
            Target { to_earliest: true, .. } => begin,
            Target { to_latest: true, .. } => end,
            Target { to_offset: Some(offset), .. } => *offset,
            Target { shift_by: Some(number), .. } => {
                let at = committed.get(place);
                at.ok_or_else(|| format!("{place}: there is no committed offset to shift"))?
                    .saturating_add(*number)
            }
            Target { .. } => at_time[place],
        };
        wanted.insert(place.clone(), offset.clamp(begin, end));
    }
    if reset.execute {
        client.commit(&reset.name, &wanted).await?;
    }
    let offsets: Vec<_> = wanted
        .into_iter()
        .map(|(place, after)| {
            let before = committed.get(&place).copied();
            OffsetChange { topic: place.topic, partition: place.partition, before, after }
        })
        .collect();
    let changed = reset.execute && offsets.iter().any(|moved| moved.before != Some(moved.after));
    Ok(ResetResult { changed, executed: reset.execute, offsets })
}

/// The partitions that are meant: those named, or all that the group has committed.
async fn selected(
    client: &Client,
    selections: &[Selection],
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<Vec<TopicPartition>, ClientError> {
    if selections.is_empty() {
        return Ok(committed.keys().cloned().collect());
    }
    let mut places = BTreeSet::new();
    for Selection { topic, partitions } in selections {
        let all = client.metadata(Some(&[topic])).await?.topics;
        let all = all.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.index);
        let all: BTreeSet<i32> = all.collect();
        let meant = partitions.as_ref().unwrap_or(&all);
        places.extend(meant.iter().map(|index| TopicPartition::new(topic, *index)));
    }
    Ok(places.into_iter().collect())
}

fn listed(groups: &[Listed]) -> String {
    let mut table = Table::new(["GROUP", "PROTOCOL", "STATE"]);
    for group in groups {
        let protocol = if group.protocol.is_empty() { NONE.to_owned() } else { group.protocol.clone() };
        table.row([group.group.clone(), protocol, cell(group.state.as_ref())]);
    }
    if table.is_empty() { "no groups found".to_owned() } else { table.to_string() }
}

fn described(group: &Described) -> String {
    let mut table = Table::new(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "CLIENT", "HOST"]);
    for partition in &group.partitions {
        table.row([
            partition.topic.clone(),
            partition.partition.to_string(),
            cell(partition.committed),
            cell(partition.end),
            cell(partition.lag),
            cell(partition.client.as_ref()),
            cell(partition.host.as_ref()),
        ]);
    }
    let Described { group: name, state, members, lag, .. } = group;
    let lag = match (lag, &group.caveat) {
        (None, None) => "unknown (no committed offsets)".to_owned(),
        (None, Some(caveat)) => format!("unknown ({caveat})"),
        (Some(lag), None) => lag.to_string(),
        (Some(lag), Some(caveat)) => format!("{lag}, {caveat}"),
    };
    format!("group '{name}': {state}, members: {members}, lag: {lag}\n{table}")
}

fn moved(answer: &ResetResult) -> String {
    let mut table = Table::new(["TOPIC", "PARTITION", "BEFORE", "AFTER"]);
    for moved in &answer.offsets {
        table.row([
            moved.topic.clone(),
            moved.partition.to_string(),
            cell(moved.before),
            moved.after.to_string(),
        ]);
    }
    let end = if answer.executed {
        "the offsets were reset"
    } else {
        "dry run: add --execute to commit these offsets"
    };
    format!("{table}{end}")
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
        assert!("a:b".parse::<Selection>().is_err());
    }

    #[test]
    fn lag_is_what_is_left_and_never_negative() {
        let group = Group {
            id: "g".to_owned(),
            state: "Empty".to_owned(),
            assignor: String::new(),
            members: Vec::new(),
        };
        let place = TopicPartition::new("t", 0);
        let at = |offset| BTreeMap::from([(place.clone(), offset)]);
        assert_eq!(progress(&group, &place, &at(10), &at(30)).lag, Some(20));
        assert_eq!(progress(&group, &place, &at(10), &at(3)).lag, Some(0));
        assert_eq!(progress(&group, &place, &at(10), &BTreeMap::new()).lag, None);
    }
}
