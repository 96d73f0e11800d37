use bytes::Bytes;

use super::world::{Node, World};
use crate::{Batch, Rewrite, Scan, Stream};

/// Reads the whole stream and writes replacement batches with these bytes, without committing them.
async fn rewritten(stream: &Stream, payload: &'static [u8]) -> Rewrite {
    let mut scan = stream.scan(0, u64::MAX).await.expect("located").expect("there are ranges");
    let mut new = scan.rewrite().await.expect("begun");
    while let Some(batches) = scan.next().await.expect("readable") {
        for batch in batches {
            new.add(Batch { payload: Bytes::from_static(payload).into(), ..batch }).await.expect("written");
        }
    }
    new
}

#[tokio::test(start_paused = true)]
async fn a_rewrite_replaces_only_the_unchanged_ranges_that_it_has_read() {
    let world = World::new(90).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    for _ in 0..3 {
        owner.write(2, 500).await;
        node.streams.flush().await.expect("flushed");
    }
    let (stream, id) = (&owner.stream, owner.stream.id());
    let (late, first) = (rewritten(stream, b"late").await, rewritten(stream, b"first").await);
    let unwanted = rewritten(stream, b"unwanted").await;
    assert!(!unwanted.commit_if(|| false).await.expect("uploaded"));
    assert!(first.commit().await.expect("proposed"));
    assert!(!late.commit().await.expect("proposed"), "it has read what is there no more");
    let sums = |node: &Node| {
        let image = node.metadata.image();
        let stream = image.stream(id).expect("exists");
        (stream.ranges, stream.records, stream.bytes, stream.compacted)
    };
    assert_eq!(sums(&node), (1, 6, 15, 0));

    // The cache keeps the original batches until the stream is marked as compacted.
    assert_eq!(owner.read_from(0, 100).await.expect("readable")[0].payload.len(), 500);
    stream.mark_compacted(4).await.expect("proposed");
    assert_eq!(sums(&node), (1, 6, 15, 4));
    let payloads: Vec<_> = owner
        .read_from(0, 100)
        .await
        .expect("readable")
        .into_iter()
        .map(|b| Bytes::from(b.payload))
        .collect();
    assert_eq!(payloads[..2], [&b"first"[..], b"first"]);

    // The next process continues from the compacted offset.
    drop(owner);
    world.kill(node).await;
    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    let read = owner.read_from(0, 100).await.expect("readable");
    assert!(read.iter().all(|batch| *batch.payload == b"first"[..]) && read.len() == 3);
    assert_eq!(sums(&node), (1, 6, 15, 4));
    assert!(owner.stream.scan(6, u64::MAX).await.expect("located").is_none());
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_shared_rewrite_replaces_only_the_runs_that_are_wanted_and_unchanged() {
    let world = World::new(91).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 4).await;
    let mut owners = Vec::new();
    for index in 0..4 {
        owners.push(node.open(topic, index).await);
    }
    for _ in 0..3 {
        for owner in &owners {
            owner.write(2, 500).await;
        }
        node.streams.flush().await.expect("flushed");
    }
    // The requests span the blocks of the stream that is left out.
    let streams = [0, 2, 3].map(|index: usize| &owners[index].stream);
    let mut scans = Vec::new();
    for stream in streams {
        scans.extend(stream.scans(0, u64::MAX, false).await.expect("located"));
    }
    let read = Scan::read_together(&scans).await;
    let mut new = node.streams.rewrite(0).await.expect("begun");
    for (scan, batches) in scans.iter().zip(read) {
        let batches = batches.expect("readable");
        assert_eq!(batches.iter().map(|batch| batch.first).collect::<Vec<_>>(), [0, 2, 4]);
        new.begin_range(scan);
        for batch in batches {
            new.add(Batch { payload: Bytes::from_static(b"new").into(), ..batch }).await.expect("written");
        }
    }
    assert!(rewritten(streams[0], b"other").await.commit().await.expect("proposed"));
    assert_eq!(new.commit_each(|range| range != 1).await.expect("proposed"), [false, false, true]);
    let image = node.metadata.image();
    let bytes: Vec<_> =
        owners.iter().map(|owner| image.stream(owner.stream.id()).expect("exists").bytes).collect();
    assert_eq!(bytes, [15, 1_500, 1_500, 9]);
    world.stop(node).await;
}
