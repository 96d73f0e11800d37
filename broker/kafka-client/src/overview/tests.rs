use super::*;
use crate::cluster::QuorumMember;
use crate::{Condition, Finding};

fn topic(leaders: &[Option<i32>]) -> Topic {
    let partitions = leaders.iter().zip(0..).map(|(leader, index)| Partition {
        index,
        leader: *leader,
        replicas: vec![1, 2],
        in_sync: vec![1, 2],
    });
    Topic { name: "t".to_owned(), id: None, is_internal: false, partitions: partitions.collect() }
}

fn broker(id: i32, serves: bool) -> Broker {
    Broker { id, address: format!("host-{id}:9092"), rack: None, serves, leaving: None }
}

fn overview(brokers: &[Broker], quorum: &Quorum, topics: &[Topic]) -> Overview {
    let metadata = Metadata { topics: topics.to_vec(), ..Metadata::default() };
    Overview::new(metadata, brokers, &QuorumState::Described(quorum.clone()), BTreeMap::new(), 100_000)
}

fn voter(id: i32, behind: i64, caught_up_ms: i64) -> QuorumMember {
    QuorumMember { id, behind, caught_up_ms: Some(caught_up_ms), heard_ms: Some(100_000) }
}

fn silent_voter(id: i32) -> QuorumMember {
    QuorumMember { heard_ms: Some(1_000), ..voter(id, 900, 1_000) }
}

/// Three brokers with these results of their health checks.
fn with_health(state: &QuorumState, health: [Health; 3]) -> Overview {
    let brokers = [1, 2, 3].map(|id| broker(id, true));
    let metadata = Metadata { topics: vec![topic(&[Some(1)])], ..Metadata::default() };
    Overview::new(metadata, &brokers, state, (1..).zip(health).collect(), 100_000)
}

fn three_voters() -> QuorumState {
    QuorumState::Described(Quorum { leader: 1, voters: [1, 2, 3].map(|id| voter(id, 0, 100_000)).to_vec() })
}

fn healthy() -> Health {
    Health::Reported(finding(Vec::new()))
}

fn finding(conditions: Vec<Finding>) -> HealthReport {
    HealthReport { conditions: Some(conditions), ..HealthReport::default() }
}

fn isolated() -> Health {
    Health::Reported(HealthReport { quorum_lost: Some("no majority".to_owned()), ..HealthReport::default() })
}

#[test]
fn a_lost_quorum_comes_first_and_dead_brokers_do_not_count_as_up() {
    let dead = || Health::Unreachable("connection refused".to_owned());
    let overview = with_health(&QuorumState::Lost("no majority".to_owned()), [isolated(), dead(), dead()]);
    let concerns = overview.findings().lines();
    assert_eq!((concerns.len(), concerns[0].as_str()), (2, "no majority"), "{concerns:?}");
    assert!(concerns[1].starts_with("nodes 2, 3: unreachable"), "{concerns:?}");
    assert_eq!(overview.nodes.iter().filter(|node| node.is_up()).count(), 1);
    assert_eq!(overview.unchecked()[0], "partition leaders and replicas (stale)");
    assert!(!overview.is_responsive());
}

#[test]
fn one_isolated_broker_is_no_lost_quorum() {
    let overview = with_health(&three_voters(), [isolated(), healthy(), healthy()]);
    assert_eq!(overview.quorum_lost, None);
    assert_eq!(overview.findings().lines(), ["node 1: cut off from the metadata quorum; check its network"]);
}

#[test]
fn silent_voters_are_down_rather_than_lagging() {
    let brokers = [broker(1, true), broker(2, true)];
    let one = Quorum { leader: 1, voters: vec![voter(1, 0, 100_000), voter(2, 0, 100_000), silent_voter(3)] };
    let concerns = overview(&brokers, &one, &[]).findings().lines();
    assert!(concerns.len() == 1 && concerns[0].starts_with("node 3 is offline"), "{concerns:?}");
    let two = Quorum { leader: 1, voters: vec![voter(1, 0, 100_000), silent_voter(2), silent_voter(3)] };
    let concerns = overview(&brokers, &two, &[]).findings().lines();
    assert!(concerns[0].starts_with("the metadata quorum is lost: 2 of its 3 voters"), "{concerns:?}");
    assert!(concerns[1..].iter().all(|text| text.starts_with("stale: ") && !text.contains("lags")));
}

#[test]
fn the_problems_of_earlier_releases_need_attention() {
    let store = HealthReport { store: vec!["no store".to_owned()], ..HealthReport::default() };
    let unready = HealthReport { not_ready: Some("no mirrors".to_owned()), ..store.clone() };
    let overview =
        with_health(&three_voters(), [Health::Reported(store), Health::Reported(unready), healthy()]);
    assert_eq!(overview.findings().lines(), ["nodes 1, 2: no store", "node 2: not ready: no mirrors"]);
    assert!(overview.nodes[1].is_unready());
    let unchecked = overview.unchecked();
    assert!(
        unchecked.len() == 1 && unchecked[0].starts_with("the conditions of nodes 1, 2 ("),
        "{unchecked:?}"
    );
}

#[test]
fn a_degraded_broker_needs_attention_and_a_pause_is_noted() {
    let degraded = BTreeMap::from([(3, "slow disk".to_owned())]);
    let report = HealthReport { degraded, balancing_paused: true, ..HealthReport::default() };
    let overview =
        with_health(&three_voters(), [healthy(), Health::Reported(report.clone()), Health::Unchecked]);
    let concerns = overview.findings().lines();
    assert!(
        concerns.len() == 1 && concerns[0].starts_with("node 3 is degraded (slow disk): "),
        "{concerns:?}"
    );
    assert!(overview.notes()[0].starts_with("balancing is paused"));

    let stale = HealthReport { quorum_lost: Some("no majority".to_owned()), ..report };
    let overview = with_health(&three_voters(), [Health::Reported(stale), healthy(), healthy()]);
    assert!(overview.nodes[2].degraded.is_none() && overview.notes().is_empty());
}

#[test]
fn skipped_checks_are_listed_with_their_reason() {
    let mixed = with_health(&three_voters(), [healthy(), healthy(), Health::Unchecked]);
    assert!(mixed.findings().lines().is_empty());
    assert_eq!(mixed.checked()[2], "readiness and the object store on nodes 1, 2");
    assert!(mixed.unchecked()[0].starts_with("readiness and the object store on node 3 (no health check"));
    let denied = with_health(&QuorumState::Hidden, Default::default());
    assert_eq!(denied.checked(), ["partition leaders and replicas"]);
    assert_eq!(denied.unchecked().iter().filter(|text| text.contains("Describe permission")).count(), 2);
}

#[test]
fn a_healthy_cluster_needs_nothing() {
    let quorum = Quorum { leader: 1, voters: vec![voter(1, 0, 100_000), voter(2, 1, 99_000)] };
    let overview = overview(&[broker(1, true), broker(2, true)], &quorum, &[topic(&[Some(1), Some(1)])]);
    assert_eq!(overview.findings().lines(), Vec::<String>::new());
    assert_eq!(overview.nodes[0].leads, 2);
    assert_eq!(overview.nodes[1].quorum, Some("voter"));
}

#[test]
fn offline_nodes_lagging_voters_and_leaderless_partitions_are_reported() {
    let quorum = Quorum { leader: 1, voters: vec![voter(1, 0, 100_000), voter(3, 900, 1_000)] };
    let leaders = [None; 7];
    let found =
        overview(&[broker(1, true), broker(2, false)], &quorum, &[topic(&leaders)]).findings().lines();
    assert!(found[0].starts_with("node 2 is offline") && found[0].contains("decommission 2"));
    assert!(found[1].starts_with("node 3 lags"), "{found:?}");
    assert!(found[2].starts_with("7 partitions without a leader") && found[2].contains("t-4, …"));
    assert_eq!(found.len(), 3);
}

#[test]
fn a_leaving_broker_is_noted_and_needs_attention_only_when_it_is_down() {
    let quorum = Quorum { leader: 1, voters: Vec::new() };
    let leaving = |id, serves, how| Broker { leaving: Some(how), ..broker(id, serves) };
    let [stopping, draining, drained, _] = LEAVING;
    let brokers = [leaving(1, true, draining), leaving(2, true, drained), leaving(3, false, stopping)];
    let overview = overview(&brokers, &quorum, &[topic(&[Some(1)])]);
    assert_eq!(
        overview.notes(),
        [
            "node 1 is draining: it still leads 1 partition",
            "node 2 is drained: it leads no partitions until you run `aquifer node resume 2`"
        ]
    );
    let concerns = overview.findings().lines();
    assert!(concerns.len() == 1 && concerns[0].starts_with("node 3 was stopped: start it"), "{concerns:?}");
}

#[test]
fn an_unknown_condition_of_a_later_release_is_displayed() {
    let json = r#"{"conditions":[{"condition":"fan","severity":"hot","node":2,"message":"no fan","manual":"m","x":1}]}"#;
    let later = Health::Reported(serde_json::from_str(json).unwrap());
    let findings = with_health(&three_voters(), [healthy(), later, healthy()]).findings();
    assert_eq!(findings.lines(), ["node 2: no fan"]);
    assert!(findings.references().contains("hot: fan, see m"));
}

#[test]
fn a_condition_of_the_cluster_is_taken_from_one_broker_with_current_metadata() {
    let [first, second, third] =
        ["a", "b", "c"].map(|text| finding(vec![Condition::ERASURE_LATE.found(text)]));
    let first = HealthReport { quorum_lost: Some("no majority".to_owned()), ..first };
    let lines = with_health(&three_voters(), [first, second, third].map(Health::Reported)).findings().lines();
    assert_eq!(lines[1..], ["b"]);
}

/// Broker 1 relays the health of broker 2, which does not serve, and of the dedicated controller 3.
fn with_relayed(state: &QuorumState, own: Health, relayed: [Health; 2]) -> Overview {
    let report = HealthReport { relayed: (2..).zip(relayed).collect(), ..own.report().unwrap().clone() };
    let report = serde_json::from_str(&serde_json::to_string(&report).unwrap()).unwrap();
    let brokers = [broker(1, true), broker(2, false)];
    Overview::new(Metadata::default(), &brokers, state, [(1, Health::Reported(report))].into(), 100_000)
}

#[test]
fn starting_brokers_and_dedicated_controllers_report_through_a_broker() {
    let starting = finding(vec![Condition::NODE_STARTING.found_on(2, "starting")]);
    let starting = HealthReport { not_ready: Some("starting".to_owned()), ..starting };
    let suspect = finding(vec![Condition::DISK_SUSPECT.found_on(3, "suspect")]);
    let overview = with_relayed(&three_voters(), healthy(), [starting, suspect].map(Health::Reported));
    assert_eq!(overview.findings().lines(), ["node 2: starting", "node 3: suspect"]);
    assert!(overview.unchecked().is_empty());
}

#[test]
fn a_relayed_result_never_hides_a_problem() {
    let names = |it: &Overview| it.findings().0.into_iter().map(|it| it.condition).collect::<Vec<_>>();
    let dead = || Health::Unreachable("connection refused".to_owned());
    assert_eq!(
        names(&with_relayed(&three_voters(), healthy(), [dead(), dead()])),
        ["node-unreachable", "node-down"]
    );

    let overview = with_relayed(&three_voters(), healthy(), [healthy(), Health::Unchecked]);
    assert_eq!(names(&overview), ["node-isolated"]);
    assert!(overview.unchecked()[0].starts_with("the conditions of node 3 ("));

    let lost = QuorumState::Lost("no majority".to_owned());
    assert_eq!(names(&with_relayed(&lost, isolated(), [healthy(), healthy()]))[0], "quorum-lost");
}

#[test]
fn a_decommission_alone_is_advised_only_if_three_brokers_and_three_voters_remain() {
    for (brokers, voters, expected) in [
        (3, 1..=3, "or add a node before you run `aquifer node decommission 1`"),
        (5, 1..=3, "or add a controller before you run `aquifer node decommission 1`"),
        (4, 2..=4, "or run `aquifer node decommission 1`"),
        (5, 1..=5, "or run `aquifer node decommission 1`"),
    ] {
        let brokers: Vec<_> = (1..=brokers).map(|id| broker(id, id != 1)).collect();
        let quorum = Quorum { leader: 2, voters: voters.map(|id| voter(id, 0, 100_000)).collect() };
        let found = overview(&brokers, &quorum, &[]).findings().lines();
        assert!(found[0].contains("replace it") && found[0].ends_with(expected), "{found:?}");
    }
}
