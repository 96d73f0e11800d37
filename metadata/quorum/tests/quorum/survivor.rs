//! A controller that has lost the majority becomes the only voter.

use std::path::Path;

use aquifer_image::Supported;
use aquifer_quorum::{
    Formation, Joining, NotJoined, Peer, Quorum, QuorumConfig, Request, Response, StartError, Storage,
    Survivor,
};
use aquifer_types::{ClusterId, NodeId};

use crate::support::*;

fn joining(node: u32, dir: &Path) -> QuorumConfig {
    QuorumConfig::new(NodeId(node), Storage::Directory(dir.to_owned()), Formation::Join)
}

async fn add(leader: &Quorum, member: &Quorum) {
    let peer = Peer { node: member.node(), directory: member.directory(), address: String::new() };
    leader.add_voter(peer, PATIENCE).await.expect("the member joins");
}

fn force(dir: &Path, node: u32) {
    let mut survivor = Survivor::open(dir, NodeId(node)).expect("the controller has stopped");
    survivor.image.survive(None);
    assert!(survivor.force("").expect("the directory is writable").join("log").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_keeps_its_whole_log_and_only_new_controllers_join_it() {
    let (lab, dirs) = (Lab::new(), [(); 4].map(|()| tempfile::tempdir().unwrap()));
    let mut members = vec![lab.start(single(dirs[0].path())).await.unwrap()];
    for node in [2, 3] {
        members.push(lab.start(joining(node, dirs[node as usize - 1].path())).await.unwrap());
        add(&members[0], &members[members.len() - 1]).await;
    }
    commit(&members[0], set("before-snapshot", "1")).await;
    agree(&members).await;
    members[2].begin_snapshot().await;
    until("the snapshot", || members[2].status().snapshot.is_some()).await;
    let last = commit(&members[0], set("after-snapshot", "2")).await;
    agree(&members).await;
    assert!(matches!(Survivor::open(dirs[2].path(), NodeId(3)), Err(StartError::Locked { .. })));
    for member in members {
        member.shutdown().await;
    }

    assert_eq!(Survivor::open(dirs[2].path(), NodeId(3)).unwrap().voters, [1, 2, 3].map(NodeId));
    force(dirs[2].path(), 3);
    let survivor = lab.start(joining(3, dirs[2].path())).await.unwrap();
    assert_eq!(survivor.status().voters, [NodeId(3)]);
    assert!(commit(&survivor, set("after-force", "3")).await > last);

    let cluster = survivor.image().cluster_id().unwrap();
    for (origin, problem) in
        [((cluster, 0), "is from before"), ((ClusterId::default(), 1), "belongs to cluster")]
    {
        let peer = Peer { node: NodeId(1), directory: 7, address: String::new() };
        let joining = Joining { peer, supported: Supported::here(), origin: Some(origin) };
        let answer = survivor.handle(Request::Join(joining)).await.unwrap();
        let Response::Join(Err(NotJoined::Refused(reason))) = answer else { panic!("{answer:?}") };
        assert!(reason.to_string().contains(problem), "{reason}");
    }

    let new = lab.start(joining(4, dirs[3].path())).await.unwrap();
    add(&survivor, &new).await;
    let members = [survivor, new];
    agree(&members).await;
    for member in members {
        let values =
            ["before-snapshot", "after-snapshot", "after-force"].map(|name| get(&member, name).unwrap());
        assert_eq!(values, ["1", "2", "3"], "node {}", member.node());
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_force_that_was_interrupted_between_two_renames_is_completed_at_the_next_start() {
    let (lab, dir) = (Lab::new(), tempfile::tempdir().unwrap());
    let quorum = lab.start(single(dir.path())).await.unwrap();
    commit(&quorum, set("kept", "1")).await;
    quorum.shutdown().await;
    force(dir.path(), 1);
    let ready = dir.path().join("forced.ready");
    std::fs::create_dir(&ready).unwrap();
    std::fs::rename(dir.path().join("identity.json"), ready.join("identity.json")).unwrap();

    let quorum = lab.start(joining(1, dir.path())).await.unwrap();
    assert_eq!((get(&quorum, "kept").as_deref(), quorum.image().recoveries()), (Some("1"), 1));
    quorum.shutdown().await;
    force(dir.path(), 1);
    assert!(dir.path().join("before-force.1/log").exists(), "the files from before the first force are kept");
}

#[test]
fn an_empty_directory_is_no_survivor() {
    let dir = tempfile::tempdir().unwrap();
    let error = Survivor::open(dir.path(), NodeId(1)).unwrap_err();
    assert!(error.to_string().contains("has no metadata of a controller"), "{error}");
}
