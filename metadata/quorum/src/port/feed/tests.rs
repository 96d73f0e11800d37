use aquifer_image::features::AQUIFER_VERSION;
use aquifer_image::{AlterConfigs, Command, ConfigResource, decode_snapshot, encode_snapshot};
use aquifer_runtime::{Random, TaskGroup};

use super::*;
use crate::port::download::{Download, Step};
use crate::transfer::load_limit;
use crate::{FeedChunk, Formation, MemoryStorage, QuorumConfig, Router, Storage};

const READER: NodeId = NodeId(2);
const PART_BYTES: usize = 64;

/// The request of the releases that predate snapshot parts.
#[derive(Serialize, Deserialize)]
struct EarlierRequest {
    after: LogIndex,
    supported: Supported,
}

/// The replies of the same releases.
#[derive(Serialize, Deserialize)]
enum EarlierReply {
    Snapshot { index: LogIndex },
    Entries { entries: Vec<(LogIndex, Proposal)>, through: LogIndex },
}

/// An only voter that keeps few entries in memory and in its log.
async fn start() -> Quorum {
    let (node, random) = (NodeId(1), Random::seeded(1));
    let formation = Formation::Bootstrap([(node, String::new())].into());
    let mut config = QuorumConfig::new(node, Storage::Memory(MemoryStorage::new()), formation);
    (config.snapshot_every, config.log_keep) = (10, 0);
    (config.snapshot_part_bytes, config.feed_bytes) = (PART_BYTES, 256);
    let network = Router::new(random.clone()).endpoint(node);
    Quorum::start(config, network, &random, &TaskGroup::new()).await.expect("starts")
}

/// Commits `count` entries, and waits for the snapshot and the purge that they cause.
async fn write(quorum: &Quorum, count: usize) {
    for _ in 0..count {
        let changes = vec![(format!("name-{}", quorum.image().applied()), Some("x".to_owned()))];
        let command = AlterConfigs { resource: ConfigResource::Broker(None), changes, expected: Vec::new() };
        quorum.propose(Command::from(command)).await.unwrap().1.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
}

async fn ask(quorum: &Quorum, request: &impl Serialize) -> Result<Bytes, Declined> {
    answer(quorum.downgrade(), READER, encode_framed(request, &Bytes::new())).await
}

fn request(after: LogIndex, download: &Download) -> FeedRequest {
    let after = download.position().unwrap_or(after);
    FeedRequest {
        after,
        supported: Supported::here(),
        accepts_parts: true,
        resume: download.next_part(),
        checksums: download.checksums.clone(),
    }
}

async fn step(quorum: &Quorum, after: LogIndex, download: &mut Download) -> Option<FeedChunk> {
    let answer = ask(quorum, &request(after, download)).await.unwrap();
    if download.next_part().is_some() {
        assert!(answer.len() < PART_BYTES + 128, "an answer of {} bytes", answer.len());
    }
    match download.accept(answer).await.unwrap() {
        Step::Continue => None,
        Step::Done(chunk) => Some(chunk),
        Step::Refused(reason) => panic!("{reason}"),
    }
}

/// Completes a download, and checks that the result equals the controller's image.
async fn finish(quorum: &Quorum, download: &mut Download) {
    for _ in 0..1_000 {
        if let Some(chunk) = step(quorum, LogIndex(0), download).await {
            let FeedChunk::Snapshot { image, .. } = chunk else { panic!("{chunk:?}") };
            assert_eq!(encode_snapshot(&image), encode_snapshot(&quorum.image()));
            return;
        }
    }
    panic!("the download does not end");
}

#[tokio::test(start_paused = true)]
async fn a_reader_whose_release_is_too_old_is_refused_with_the_reason() {
    let (node, random) = (NodeId(1), Random::seeded(1));
    let formation = Formation::Bootstrap([(node, String::new())].into());
    let config = QuorumConfig::new(node, Storage::Memory(MemoryStorage::new()), formation);
    let network = Router::new(random.clone()).endpoint(node);
    let quorum = Quorum::start(config, network, &random, &TaskGroup::new()).await.expect("starts");
    let ask = async |supported| ask(&quorum, &EarlierRequest { after: LogIndex(0), supported }).await;
    let reply = |answer: Result<Bytes, Declined>| {
        decode_framed::<FeedReply>(answer.expect("answered")).expect("decodes").0
    };

    assert!(matches!(reply(ask(Supported::here()).await), FeedReply::Entries { .. }));
    let FeedReply::Refused(reason) = reply(ask(Supported::from([(AQUIFER_VERSION, 1..=1)])).await) else {
        panic!("it is too old")
    };
    let expected = "its release supports aquifer.version 1 to 1";
    assert!(reason.to_string().contains(expected), "{reason}");
    // A release from before features reads the reason of what is declined.
    let declined = ask(Supported::default()).await.expect_err("it is too old");
    assert!(declined.0.contains(expected), "{declined:?}");
    quorum.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_download_outlasts_newer_snapshots_and_finds_the_entries_that_follow() {
    let (quorum, mut download) = (start().await, Download::default());
    write(&quorum, 30).await;
    assert!(step(&quorum, LogIndex(0), &mut download).await.is_none());
    let index = download.next_part().unwrap().index;
    while let Some(part) = download.next_part() {
        assert_eq!(part.index, index, "the download does not start again");
        write(&quorum, 12).await;
        assert!(step(&quorum, LogIndex(0), &mut download).await.is_none());
    }
    assert_eq!(download.position(), Some(index));
    // The broker takes its time to decode the image.
    sleep(Duration::from_secs(20)).await;
    write(&quorum, 30).await;
    assert!(quorum.status().snapshot > Some(index) && quorum.status().purged <= Some(index));
    let chunk = step(&quorum, LogIndex(0), &mut download).await;
    let Some(FeedChunk::Snapshot { image, .. }) = chunk else { panic!("{chunk:?}") };
    assert_eq!(encode_snapshot(&image), encode_snapshot(&quorum.image()));
    quorum.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_download_releases_the_log_and_starts_again() {
    let (quorum, mut download) = (start().await, Download::default());
    write(&quorum, 30).await;
    step(&quorum, LogIndex(0), &mut download).await;
    let abandoned = download.next_part().unwrap();
    sleep(2 * load_limit(0)).await;
    write(&quorum, 30).await;
    assert!(quorum.status().purged > Some(abandoned.index));
    step(&quorum, LogIndex(0), &mut download).await;
    assert!(download.next_part().unwrap().index > abandoned.index);
    finish(&quorum, &mut download).await;
    quorum.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_of_an_earlier_release_gets_the_snapshot_in_one_message_and_then_the_log() {
    let quorum = start().await;
    write(&quorum, 30).await;
    let ask = async |after| {
        let answer = ask(&quorum, &EarlierRequest { after, supported: Supported::here() }).await;
        decode_framed::<EarlierReply>(answer.unwrap()).unwrap()
    };
    let (EarlierReply::Snapshot { index }, body) = ask(LogIndex(0)).await else { panic!("entries") };
    let mut image = decode_snapshot(&body).unwrap();
    write(&quorum, 30).await;
    assert!(quorum.inner().machine.recent(index).is_none(), "the entries are only in the log");
    let (EarlierReply::Entries { entries, through }, _) = ask(index).await else { panic!("an image") };
    for (index, proposal) in entries {
        image.apply(index, proposal.command()).unwrap();
    }
    assert_eq!((through, encode_snapshot(&image)), (image.applied(), encode_snapshot(&quorum.image())));
    quorum.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_follows_a_controller_of_an_earlier_release() {
    let (quorum, mut download) = (start().await, Download::default());
    let (read, _) =
        decode_framed::<EarlierRequest>(encode_framed(&request(LogIndex(7), &download), &Bytes::new()))
            .unwrap();
    assert_eq!(read.after, LogIndex(7));
    let image = quorum.image();
    let whole =
        encode_framed(&EarlierReply::Snapshot { index: image.applied() }, &encode_snapshot(&image).into());
    let step = download.accept(whole).await;
    assert!(matches!(step, Ok(Step::Done(FeedChunk::Snapshot { index, .. })) if index == image.applied()));
    let entries =
        encode_framed(&EarlierReply::Entries { entries: Vec::new(), through: LogIndex(9) }, &Bytes::new());
    let step = download.accept(entries).await;
    assert!(matches!(step, Ok(Step::Done(FeedChunk::Entries { through: LogIndex(9), .. }))));
    quorum.shutdown().await;
}
