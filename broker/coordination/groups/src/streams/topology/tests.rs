use super::*;
use crate::streams::StatusCode;

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn internal(names: &[&str]) -> Vec<TopicInfo> {
    names.iter().map(|name| TopicInfo { name: (*name).to_owned(), ..TopicInfo::default() }).collect()
}

/// Input topics whose names begin with `re` are repartition topics.
fn subtopology(id: &str, inputs: &[&str], sinks: &[&str], changelogs: &[&str]) -> Subtopology {
    let (repartition_topics, sources): (Vec<_>, Vec<_>) =
        inputs.iter().copied().partition(|it| it.starts_with("re"));
    Subtopology {
        subtopology_id: id.to_owned(),
        source_topics: names(&sources),
        repartition_source_topics: internal(&repartition_topics),
        repartition_sink_topics: names(sinks),
        state_changelog_topics: internal(changelogs),
        ..Subtopology::default()
    }
}

/// All inputs of the subtopology are joined.
fn joined(mut subtopology: Subtopology) -> Subtopology {
    subtopology.copartition_groups = vec![CopartitionGroup {
        source_topics: (0..).take(subtopology.source_topics.len()).collect(),
        repartition_source_topics: (0..).take(subtopology.repartition_source_topics.len()).collect(),
        source_topic_regex: Vec::new(),
    }];
    subtopology
}

/// Reads `lines`, repartitions through `re-words`, and keeps a store in `store-log`.
pub(in crate::streams) fn word_count() -> TopologySpec {
    let subtopologies = vec![
        subtopology("0", &["lines"], &["re-words"], &[]),
        subtopology("1", &["re-words"], &[], &["store-log"]),
    ];
    TopologySpec { epoch: 0, subtopologies }
}

fn layout(subtopologies: Vec<Subtopology>, topics: &[(&str, i32)]) -> Layout {
    let topology = Topology::new(TopologySpec { epoch: 0, subtopologies });
    topology.validate().unwrap();
    topology.layout(&|name| topics.iter().find(|topic| topic.0 == name).map(|topic| topic.1))
}

fn missing(layout: &Layout) -> Vec<(&str, i32)> {
    let Layout::NotReady { status, missing } = layout else { panic!("{layout:?}") };
    assert_eq!(status.code, StatusCode::MissingInternalTopics, "{status:?}");
    missing.iter().map(|topic| (topic.name.as_str(), topic.partitions)).collect()
}

fn problem(layout: Layout) -> (StatusCode, String) {
    let Layout::NotReady { status, missing } = layout else { panic!("{layout:?}") };
    assert_eq!(missing, []);
    (status.code, status.detail)
}

#[test]
fn a_topology_is_ready_once_its_source_and_internal_topics_exist() {
    let with = |topics| layout(word_count().subtopologies, topics);
    assert_eq!(problem(with(&[])).0, StatusCode::MissingSourceTopics);
    assert_eq!(missing(&with(&[("lines", 4)])), [("re-words", 4), ("store-log", 4)]);
    assert_eq!(missing(&with(&[("lines", 4), ("re-words", 4)])), [("store-log", 4)]);
    let Layout::Ready(tasks) = with(&[("lines", 4), ("re-words", 4), ("store-log", 4)]) else { panic!() };
    let tasks: Vec<_> = tasks.iter().map(|(id, it)| (&**id, it.count, it.is_stateful)).collect();
    assert_eq!(tasks, [("0", 4, false), ("1", 4, true)]);
    let (code, detail) = problem(with(&[("lines", 6), ("re-words", 4), ("store-log", 4)]));
    assert_eq!(code, StatusCode::IncorrectlyPartitionedTopics);
    assert!(detail.contains("re-words has 4 partitions, but the topology needs 6"), "{detail}");
}

#[test]
fn counts_flow_downstream_in_any_order_of_subtopologies() {
    let mut last = subtopology("0", &["re-c"], &[], &["log"]);
    let mut chain = vec![
        last.clone(),
        subtopology("1", &["re-b"], &["re-c"], &[]),
        subtopology("2", &["a", "b"], &["re-b"], &[]),
    ];
    let sources = [("a", 2), ("b", 5)];
    assert_eq!(missing(&layout(chain.clone(), &sources)), [("log", 5), ("re-b", 5), ("re-c", 5)]);
    last.repartition_source_topics[0].partitions = 3;
    chain[0] = last;
    assert_eq!(missing(&layout(chain, &sources)), [("log", 3), ("re-b", 5), ("re-c", 3)]);
}

#[test]
fn the_work_for_a_reversed_chain_grows_linearly() {
    let link =
        |at: usize| subtopology(&at.to_string(), &[&format!("re{at}")], &[&format!("re{}", at - 1)], &[]);
    let mut chain: Vec<_> = (1..999).map(link).collect();
    chain.iter_mut().for_each(|it| it.source_topics.push("absent".into()));
    chain.push(subtopology("999", &["a"], &["re998"], &[]));
    let lookups = std::cell::Cell::new(0);
    let counts = layout::repartition_counts(&chain, &|topic| {
        lookups.set(lookups.get() + 1);
        (topic == "a").then_some(4)
    });
    assert_eq!((counts.len(), counts["re0"]), (999, 4));
    assert!(lookups.get() <= 2 * chain.len(), "{} lookups", lookups.get());
}

#[test]
fn joined_topics_get_the_same_count() {
    let sources = [("a", 2), ("b", 5), ("c", 3)];
    let with = |join| {
        let writers = [subtopology("0", &["a"], &["re-a"], &[]), subtopology("1", &["b"], &["re-b"], &[])];
        layout(writers.into_iter().chain([joined(join)]).collect(), &sources)
    };
    let mut both = subtopology("2", &["re-a", "re-b"], &[], &["log"]);
    assert_eq!(missing(&with(both.clone())), [("log", 5), ("re-a", 5), ("re-b", 5)]);
    assert_eq!(missing(&with(subtopology("2", &["c", "re-b"], &[], &[]))), [("re-b", 3)]);
    both.repartition_source_topics[0].partitions = 4;
    assert_eq!(missing(&with(both.clone())), [("log", 4), ("re-a", 4), ("re-b", 4)]);
    both.repartition_source_topics[1].partitions = 7;
    assert_eq!(problem(with(both)).0, StatusCode::IncorrectlyPartitionedTopics);
    let (_, detail) = problem(with(subtopology("2", &["a", "c"], &[], &[])));
    assert!(detail.contains("a has 2 and c has 3"), "{detail}");
}

#[test]
fn a_status_names_only_a_few_topics() {
    let (_, detail) = problem(layout(vec![subtopology("0", &["e", "d", "c", "b", "a"], &[], &[])], &[]));
    assert!(detail.contains("a, b, c and 2 more"), "{detail}");
}

#[test]
fn the_number_of_tasks_is_limited() {
    let subtopologies = vec![subtopology("0", &["a"], &[], &[]), subtopology("1", &["b"], &[], &[])];
    let (_, detail) = problem(layout(subtopologies, &[("a", 100_000), ("b", 1)]));
    assert!(detail.contains("100001 tasks"), "{detail}");
}

#[test]
fn the_order_of_subtopologies_does_not_matter_for_equality() {
    let mut reversed = word_count();
    reversed.subtopologies.reverse();
    assert_eq!(Topology::new(reversed), Topology::new(word_count()));
}

#[test]
fn invalid_topologies_are_rejected() {
    type Damage = fn(&mut Vec<Subtopology>);
    let config = |bytes| TopicConfig { key: "k".into(), value: "v".repeat(bytes) };
    let cases: [(&str, Damage); 11] = [
        ("two subtopologies", |all| all[1].subtopology_id = "0".into()),
        ("longer than 255", |all| all[1].subtopology_id = "0".repeat(40_000)),
        ("no source topic", |all| all[0].source_topics.clear()),
        ("internal topic", |all| all[0].source_topics[0] = "__consumer_offsets".into()),
        ("illegal", |all| all[0].repartition_sink_topics.push("a b".into())),
        ("must be 0", |all| all[1].state_changelog_topics[0].partitions = 2),
        ("negative", |all| all[1].repartition_source_topics[0].partitions = -1),
        ("cannot be derived", |all| all[0].repartition_sink_topics.clear()),
        ("cannot be derived", |all| all[0] = subtopology("0", &["re-words"], &["re-words"], &[])),
        ("copartition group", |all| all[1].copartition_groups = joined(all[0].clone()).copartition_groups),
        ("1001 subtopologies", |all| all.resize(1_001, Subtopology::default())),
    ];
    for (expected, damage) in cases {
        let mut spec = word_count();
        damage(&mut spec.subtopologies);
        let message = Topology::new(spec).validate().unwrap_err();
        assert!(message.contains(expected), "{expected}: {message}");
    }
    for (expected, configs) in [("32767", vec![config(40_000)]), ("921600", vec![config(30_000); 31])] {
        let mut spec = word_count();
        spec.subtopologies[1].state_changelog_topics[0].topic_configs = configs;
        assert!(Topology::new(spec).validate().unwrap_err().contains(expected));
    }
}
