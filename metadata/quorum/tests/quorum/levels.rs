//! Commands that an older member cannot read are not written, and a member that cannot read the log is not
//! admitted.

use aquifer_image::{
    Command, FeatureChange, FeatureUpdate, Level, Rejection, Supported, TrimStreams, UpdateFeatures,
};
use aquifer_quorum::{
    Formation, Joining, MemoryStorage, NotJoined, Peer, Quorum, QuorumConfig, Request, Response, Storage,
};
use aquifer_types::{BrokerEpoch, NodeId, StreamId};

use crate::support::{Lab, commit, leader_of, propose, set, single, until};

/// Three members of a cluster that begins with those levels.
async fn three(lab: &Lab, features: Vec<(String, i16)>) -> Vec<Quorum> {
    let mut members = Vec::new();
    for node in 1..=3 {
        let config = Lab::one_of_three(node, Storage::Memory(MemoryStorage::new()));
        members.push(lab.start(QuorumConfig { features: features.clone(), ..config }).await.unwrap());
    }
    members
}

fn update(feature: &str, level: i16) -> UpdateFeatures {
    let feature = feature.to_owned();
    UpdateFeatures { updates: vec![FeatureUpdate { feature, level, change: FeatureChange::Upgrade }] }
}

#[tokio::test(start_paused = true)]
async fn a_command_of_a_later_level_is_written_only_once_the_level_is_raised() {
    let lab = Lab::new();
    let members = three(&lab, Vec::new()).await;
    let leader = leader_of(&members).await;
    commit(&leader, set("x", "y")).await;
    // A newly elected leader appends an entry, in which case the check is repeated.
    let mut written = true;
    for _ in 0..10 {
        let end = leader.status().last_log;
        for member in &members {
            let (_, verdict) = propose(member, update("x.version", 0).into()).await;
            assert!(matches!(verdict, Err(Rejection::LevelTooLow { .. })), "{verdict:?}");
        }
        written = leader.status().last_log != end;
        if !written {
            break;
        }
    }
    assert!(!written, "what is refused is not written");

    // The command is accepted as soon as the leader has applied the level.
    commit(&leader, update("aquifer.version", Level::FEATURES.0).into()).await;
    commit(&members[2], update("x.version", 0).into()).await;
    for member in &members {
        member.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_knows_the_features_of_its_members_and_rejects_a_release_that_is_too_old() {
    let lab = Lab::new();
    let members = three(&lab, aquifer_image::features::newest_levels()).await;
    let leader = leader_of(&members).await;
    until("the leader is known", || members[1].status().leader == Some(leader.node())).await;
    let described = members[1].describe().await.unwrap();
    assert!(
        described.members.iter().all(|member| member.supported == Some(Supported::here())),
        "{described:?}"
    );

    let node = NodeId(4);
    let peer = Peer { node, directory: 7, address: "nowhere".to_owned() };
    let old = Joining { peer, supported: Supported::default(), origin: None };
    let refused = leader.handle(Request::Join(old)).await;
    let Ok(Response::Join(Err(NotJoined::Refused(reason)))) = refused else { panic!("{refused:?}") };
    assert!(reason.to_string().contains("its release supports aquifer.version 1 to 1"), "{reason}");
    for member in &members {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_keeps_its_earlier_layout_until_the_level_is_raised() {
    let (lab, dir) = (Lab::new(), tempfile::tempdir().unwrap());
    let features = vec![("aquifer.version".to_owned(), Level::RECOVERY.0)];
    let member = lab.start(QuorumConfig { features, ..single(dir.path()) }).await.unwrap();
    let trims = vec![(StreamId(1), 1); 2_000];
    let large = TrimStreams { node: NodeId(1), broker_epoch: BrokerEpoch(1), now_ms: 0, trims };
    let _ = propose(&member, large.clone().into()).await;
    assert!(!dir.path().join("log/large").exists());
    commit(&member, update("aquifer.version", Level::THROUGHPUT.0).into()).await;
    let (last, _) = propose(&member, large.into()).await;
    assert!(dir.path().join("log/large").exists());
    member.shutdown().await;
    let member = lab.start(single(dir.path())).await.unwrap();
    assert!(member.image().applied() >= last);
    member.shutdown().await;
}

/// This happens to a member with an older release that was down when the level was raised.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_stops_with_the_reason_when_the_level_exceeds_its_release() {
    let lab = Lab::new();
    let config = QuorumConfig::new(
        NodeId(1),
        Storage::Memory(MemoryStorage::new()),
        Formation::Bootstrap([(NodeId(1), String::new())].into()),
    );
    let member = lab.start(config).await.unwrap();
    let beyond = Level::NEWEST.0 + 1;
    let proposed = member.propose(Command::from(update("aquifer.version", beyond))).await;
    assert!(proposed.is_err(), "{proposed:?}");
    until("it has stopped", || member.status().failure.is_some()).await;
    let failure = member.status().failure.unwrap();
    assert!(
        failure.contains(&format!("the cluster is at level {beyond}; run a release that supports")),
        "{failure}"
    );
}
