use std::collections::BTreeMap;

use aquifer_kafka_client::{Group, GroupKind, Member, PartitionLag, TopicPartition};

use super::*;
use crate::host::Gathered;
use crate::host::consumers::{GroupActivity, Progress, ReadConditions, Rebalance, Throttled, Unread};

const NOW_MS: i64 = 1_700_000_000_000;

/// A group whose member `n` reads partition `n`. Both partitions are current until a test changes them.
struct Scene {
    group: Group,
    lags: [Option<i64>; 2],
    activity: Result<GroupActivity, String>,
    broker: ReadConditions,
    missing: BTreeMap<u32, String>,
}

fn record(age_ms: i64) -> Unread {
    Unread::Record { timestamp_ms: Some(NOW_MS - age_ms), from_store: false, is_unstable: false, deleted: 0 }
}

impl Scene {
    fn new() -> Self {
        let member = |name: &str| Member {
            id: name.to_owned(),
            client_id: name.to_owned(),
            host: "/192.0.2.1".to_owned(),
            ..Member::default()
        };
        let group = Group {
            id: "g".to_owned(),
            kind: GroupKind::Consumer,
            state: "Stable".to_owned(),
            assignor: String::new(),
            group_epoch: None,
            assignment_epoch: None,
            members: vec![member("first"), member("second")],
            subtopologies: BTreeMap::new(),
        };
        let progress = Progress { window_ms: 60_000, produced: 100.0, consumed: 100.0, stalled_ms: 0 };
        let progress = [0, 1].map(|index| ("t".to_owned(), index, progress)).to_vec();
        let unread = [0, 1].map(|index| ("t".to_owned(), index, record(2000))).to_vec();
        Self {
            group,
            lags: [Some(200); 2],
            activity: Ok(GroupActivity { progress, ..GroupActivity::default() }),
            broker: ReadConditions { unread, bytes_out: Some(1.0), ..ReadConditions::default() },
            missing: BTreeMap::new(),
        }
    }

    fn activity(&mut self) -> &mut GroupActivity {
        self.activity.as_mut().unwrap()
    }

    /// Partition 0 is ten minutes behind, and is consumed at this rate.
    fn behind(consumed: f64) -> Self {
        let mut scene = Self::new();
        scene.lags[0] = Some(60_000);
        scene.broker.unread[0].2 = record(600_000);
        let progress = &mut scene.activity().progress[0].2;
        (progress.consumed, progress.stalled_ms) = (consumed, if consumed == 0.0 { 45_000 } else { 0 });
        scene
    }

    fn evidence(&self) -> Evidence<'_> {
        let partitions = self.lags.iter().zip(0_u8..).map(|(lag, index)| PartitionLag {
            partition: TopicPartition::new("t", index.into()),
            offset: lag.map(|_| 5),
            end: Some(5 + lag.unwrap_or(0)),
            lag: *lag,
            members: self.group.members.get(usize::from(index)).into_iter().collect(),
        });
        let mut evidence = Evidence::new(&self.group, partitions.collect(), self.activity.clone(), NOW_MS);
        evidence.set_conditions(Gathered {
            responses: [(1, self.broker.clone())].into(),
            missing: self.missing.clone(),
        });
        evidence
    }

    fn titles(&self) -> Vec<&'static str> {
        findings::findings(&self.evidence()).into_iter().map(|finding| finding.title).collect()
    }

    fn verdict(&self) -> Verdict {
        verdict::verdict(&self.evidence()).0
    }

    fn page(&self) -> String {
        diagnosis(&self.evidence()).into_string()
    }
}

#[test]
fn the_lag_between_two_commits_is_no_problem() {
    let scene = Scene::new();
    assert_eq!((scene.verdict(), scene.titles()), (Verdict::Current, vec![]));
    assert!(verdict::unmeasured(&scene.evidence()).is_empty());
}

#[test]
fn nothing_is_called_fine_without_a_measurement() {
    let mut scene = Scene::new();
    scene.activity = Err("the coordinator is unavailable".to_owned());
    scene.broker.unread.clear();
    scene.missing.insert(2, "it runs an earlier release".to_owned());
    assert_eq!(scene.verdict(), Verdict::Unknown);
    let page = scene.page();
    assert!(
        page.contains("rebalances: the coordinator is unavailable") && page.contains("broker 2: it runs"),
        "{page}"
    );
    assert!(!page.contains("No broker has throttled") && !page.contains("seen no rebalance"), "{page}");

    let mut scene = Scene::new();
    scene.lags[1] = None;
    assert_eq!(scene.verdict(), Verdict::Unknown, "a partition without an offset");
}

#[test]
fn rates_of_unequal_periods_are_not_added() {
    let mut scene = Scene::behind(200.0);
    assert_eq!(scene.evidence().total().rates, Some((200.0, 300.0)));
    scene.activity().progress[1].2.window_ms = 40_000;
    assert_eq!(scene.evidence().total().rates, None);
}

#[test]
fn a_forecast_needs_several_commits_and_an_offset_in_every_partition() {
    let outlook = |scene: &Scene| verdict::verdict(&scene.evidence()).1;
    assert!(
        outlook(&Scene::behind(200.0)).contains("shrinks by 100 records/s, and will be gone in about 10 min")
    );

    let mut scene = Scene::behind(200.0);
    scene.activity().progress[0].2.window_ms = 10_000;
    assert!(
        outlook(&scene).ends_with("not been measured long enough for a forecast."),
        "{}",
        outlook(&scene)
    );

    let mut scene = Scene::behind(200.0);
    scene.lags[1] = None;
    assert!(
        outlook(&scene).contains("no forecast, because the group has no offset in"),
        "{}",
        outlook(&scene)
    );
}

#[test]
fn a_quota_precedes_its_symptoms_and_its_value_needs_a_permission() {
    let mut scene = Scene::behind(10.0);
    let quota = "consumer_byte_rate".to_owned();
    let client = Throttled {
        client_id: "first".to_owned(),
        user: "ann".to_owned(),
        quota,
        limit: 2048.0,
        paused_share: 0.9,
    };
    scene.broker.throttled.push(client);
    let symptoms = ["One member is far behind the others", "The consumers do not keep up with the producers"];
    assert_eq!(scene.titles(), ["A quota throttles the consumers", symptoms[0], symptoms[1]]);
    assert!(!scene.page().contains("2 KiB/s") && !scene.page().contains("user ann"));
    let privileged = diagnosis(&Evidence { may_see_quotas: true, ..scene.evidence() }).into_string();
    assert!(privileged.contains("consumer_byte_rate of 2 KiB/s") && privileged.contains("user ann"));
    scene.broker.throttled[0].paused_share = 0.01;
    assert_eq!(scene.titles(), symptoms);
}

#[test]
fn a_stuck_partition_names_its_consumer() {
    let scene = Scene::behind(0.0);
    let found = findings::findings(&scene.evidence());
    assert_eq!(found[0].title, "Partitions are stuck");
    assert!(
        found[0].facts.contains("45 s in partition t-0") && found[0].facts.contains("first at 192.0.2.1"),
        "{found:?}"
    );
}

#[test]
fn a_streams_group_may_commit_less_often() {
    let mut scene = Scene::behind(0.0);
    scene.group.kind = GroupKind::Streams;
    scene.broker.unread[0].2 = record(50_000);
    assert_eq!((scene.verdict(), scene.titles()), (Verdict::Current, vec![]));
}

#[test]
fn a_transaction_marker_at_the_end_is_not_a_stuck_record() {
    let mut scene = Scene::behind(0.0);
    (scene.lags[0], scene.broker.unread[0].2) = (Some(1), Unread::Nothing);
    assert_eq!((scene.verdict(), scene.titles()), (Verdict::Current, vec![]));
}

#[test]
fn the_state_of_the_next_record_explains_the_lag() {
    let unread = |from_store, is_unstable, deleted| Unread::Record {
        timestamp_ms: Some(0),
        from_store,
        is_unstable,
        deleted,
    };
    for (consumed, unread, title) in [
        (0.0, unread(false, true, 0), "An open transaction blocks the group"),
        (150.0, unread(true, false, 0), "The group reads from the object store"),
        (150.0, unread(false, false, 7), "Records were deleted before the group read them"),
        (0.0, Unread::Failed("timeout".to_owned()), "The brokers could not read the next records"),
    ] {
        let mut scene = Scene::behind(consumed);
        scene.broker.unread[0].2 = unread;
        assert_eq!(scene.titles()[0], title);
    }
}

#[test]
fn a_group_without_members_is_stopped_unless_its_offsets_advance() {
    let mut scene = Scene::behind(0.0);
    (scene.group.members, scene.group.state) = (Vec::new(), "Empty".to_owned());
    assert_eq!(scene.titles(), ["Partitions are stuck"], "a consumer with assign() reads partition 1");
    scene.activity().progress[1].2.consumed = 0.0;
    assert_eq!(scene.titles(), ["The group has no members"]);
}

#[test]
fn a_partition_without_a_member_is_not_blamed_on_a_consumer() {
    let mut scene = Scene::behind(0.0);
    scene.lags.swap(0, 1);
    (scene.activity().progress[0].1, scene.broker.unread[0].1) = (1, 1);
    (scene.activity().progress[1].1, scene.broker.unread[1].1) = (0, 0);
    scene.group.members.pop();
    assert_eq!(scene.titles(), ["Partitions have no consumer"]);
}

#[test]
fn only_recent_or_unfinished_rebalances_are_findings() {
    let rebalance = |age_ms: i64| Rebalance {
        began_ms: NOW_MS - age_ms,
        ended_ms: Some(NOW_MS - age_ms + 3000),
        ..Rebalance::default()
    };
    let mut scene = Scene::new();
    scene.activity().rebalances = [900_000, 90_000, 80_000, 70_000].map(rebalance).to_vec();
    assert!(scene.titles().is_empty());
    scene.activity().rebalances.push(Rebalance { ended_ms: None, ..rebalance(40_000) });
    assert_eq!(scene.titles(), ["A rebalance does not finish", "The group rebalances frequently"]);
}

#[test]
fn a_hot_partition_precedes_its_slow_member() {
    let mut scene = Scene::behind(100.0);
    scene.activity().progress[0].2.produced = 1000.0;
    assert_eq!(
        scene.titles()[..2],
        ["One partition receives most of the records", "One member is far behind the others"]
    );
}

#[test]
fn the_time_to_catch_up_follows_from_the_difference_of_the_rates() {
    let scene = Scene::behind(200.0);
    let (verdict, text) = verdict::verdict(&scene.evidence());
    assert!(verdict == Verdict::Behind && text.contains("in about 10 min"), "{text}");
    assert!(scene.titles().is_empty());
}

#[test]
fn a_share_group_has_no_rates_per_member() {
    let mut scene = Scene::behind(10.0);
    scene.group.kind = GroupKind::Share;
    assert_eq!(scene.titles(), ["The consumers do not keep up with the producers"]);
    assert!(scene.page().contains("The rate of each member"));
}

#[test]
fn a_member_that_works_through_a_backlog_elsewhere_is_slow_and_not_stuck() {
    let with_one_member = |scene: &Scene| {
        let mut evidence = scene.evidence();
        evidence.partitions.iter_mut().for_each(|row| row.state.members = vec![&scene.group.members[0]]);
        Vec::from_iter(findings::findings(&evidence).into_iter().map(|finding| finding.title))
    };
    let mut scene = Scene::behind(0.0);
    assert_eq!(with_one_member(&scene), ["Partitions are stuck"], "the member is current in partition 1");
    scene.broker.unread[1].2 = record(600_000);
    assert_eq!(
        with_one_member(&scene),
        ["The consumers do not keep up with the producers", "Partitions wait for a slow consumer"]
    );
    assert_eq!(scene.titles()[0], "Partitions are stuck", "another member has the backlog");
    scene.activity().progress[1].2.stalled_ms = 45_000;
    assert_eq!(with_one_member(&scene)[0], "Partitions are stuck", "the member has stopped");
}
