use aquifer_partition::ReadResult;

use super::*;
use crate::session_cache::EVICTABLE_AFTER;

fn sessions(slots: usize) -> FetchSessions {
    FetchSessions::new(slots, 1 << 20, Random::seeded(1))
}

fn begin(sessions: &FetchSessions, request: SessionRequest) -> Result<FetchPlan, Code> {
    sessions.begin(&Principal::anonymous(), request)
}

fn wanted(index: i32, offset: i64) -> RequestedPartition {
    let topic = TopicKey::Name(StrBytes::from_static_str("t"));
    RequestedPartition {
        topic,
        index,
        offset,
        max_bytes: 100,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
    }
}

fn request(id: i32, epoch: i32, indexes: &[i32]) -> SessionRequest {
    let wanted = indexes.iter().map(|index| wanted(*index, 0)).collect();
    SessionRequest { id, epoch, wanted, ..SessionRequest::default() }
}

fn indexes(fetching: &FetchPlan) -> Vec<i32> {
    fetching.wanted.iter().map(|wanted| wanted.index).collect()
}

/// Records a response with this high watermark, or with an error.
fn respond(plan: &FetchPlan, index: i32, high_watermark: Option<i64>, bytes: usize) -> bool {
    let result =
        high_watermark.map(|high_watermark| ReadResult { high_watermark, bytes, ..ReadResult::default() });
    let update = PartitionUpdate { wanted: &wanted(index, 0), result: result.as_ref(), partition: None };
    plan.record_response([update].into_iter())[0]
}

#[tokio::test]
async fn a_session_remembers_adds_and_forgets_partitions() {
    let sessions = sessions(10);
    let opened = begin(&sessions, request(0, 0, &[1, 2])).expect("opens");
    assert!(!opened.incremental && opened.session > 0);
    let id = opened.session;
    let again = begin(&sessions, request(id, 1, &[3])).expect("goes on");
    assert_eq!((again.incremental, indexes(&again)), (true, vec![1, 2, 3]));
    let mut forgetting = request(id, 2, &[]);
    forgetting.forgotten = vec![(TopicKey::Name(StrBytes::from_static_str("t")), 2)];
    assert_eq!(indexes(&begin(&sessions, forgetting).expect("goes on")), [1, 3]);
}

#[tokio::test]
async fn wrong_sessions_and_epochs_are_refused_by_their_codes() {
    let sessions = sessions(10);
    let id = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
    assert_eq!(begin(&sessions, request(id ^ 1, 1, &[])).expect_err("unknown"), Code::FetchSessionIdNotFound);
    assert_eq!(begin(&sessions, request(id, 5, &[])).expect_err("epoch"), Code::InvalidFetchSessionEpoch);
    let by_id = SessionRequest { topic_ids: true, ..request(id, 1, &[]) };
    assert_eq!(begin(&sessions, by_id).expect_err("ids"), Code::FetchSessionTopicIdError);
    let closed = begin(&sessions, request(id, -1, &[1])).expect("closes");
    assert_eq!((closed.session, sessions.len()), (0, 0));
}

#[tokio::test]
async fn only_its_owner_can_use_or_close_a_session() {
    let sessions = sessions(10);
    let id = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
    let other = Principal::user("mallory");
    assert_eq!(
        sessions.begin(&other, request(id, 1, &[])).expect_err("not theirs"),
        Code::FetchSessionIdNotFound
    );
    sessions.begin(&other, request(id, -1, &[])).expect("closes nothing");
    assert!(begin(&sessions, request(id, 1, &[])).expect("goes on").incremental);
}

#[tokio::test]
async fn only_changes_are_reported_and_served_partitions_move_to_the_end() {
    let sessions = sessions(10);
    let plan = begin(&sessions, request(0, 0, &[1, 2])).expect("opens");
    let id = plan.session;
    assert!(respond(&plan, 1, Some(5), 0));
    assert!(!respond(&plan, 1, Some(5), 0));
    assert!(respond(&plan, 1, Some(6), 0));
    assert!(respond(&plan, 1, None, 0), "an error is told");
    assert!(respond(&plan, 1, Some(6), 0), "and so is its end");
    assert!(respond(&plan, 1, Some(6), 10));
    assert_eq!(indexes(&begin(&sessions, request(id, 1, &[])).expect("goes on")), [2, 1]);
}

#[tokio::test]
async fn a_session_that_outgrows_its_share_is_closed_and_its_client_served_without_one() {
    let sessions = sessions(10);
    let (first, more): (Vec<i32>, Vec<i32>) = ((0..500).collect(), (500..1000).collect());
    let id = begin(&sessions, request(0, 0, &first)).expect("opens").session;
    let bytes = sessions.bytes();
    begin(&sessions, request(id, 1, &first)).expect("known partitions take no more");
    assert!(bytes > 0 && sessions.bytes() == bytes);
    assert_eq!(begin(&sessions, request(id, 2, &more)).expect_err("too large"), Code::FetchSessionIdNotFound);
    assert_eq!(sessions.bytes(), 0);
    let full = begin(&sessions, request(id, 0, &[first, more].concat())).expect("served");
    assert_eq!((full.session, full.wanted.len(), sessions.bytes()), (0, 1000, 0));
}

#[tokio::test]
async fn topic_names_count_and_forgotten_partitions_free_their_memory() {
    let sessions = sessions(10);
    let id = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
    let before = sessions.bytes();
    let topic = TopicKey::Name(StrBytes::from_string("n".repeat(30_000)));
    let long = vec![RequestedPartition { topic: topic.clone(), ..wanted(0, 0) }];
    begin(&sessions, SessionRequest { wanted: long, ..request(id, 1, &[]) }).expect("fits");
    assert!(sessions.bytes() > before + 30_000);
    begin(&sessions, SessionRequest { forgotten: vec![(topic, 0)], ..request(id, 2, &[]) }).expect("fits");
    assert_eq!(sessions.bytes(), before);
}

#[tokio::test(start_paused = true)]
async fn a_full_cache_serves_fetches_without_a_session_until_one_is_evictable() {
    let sessions = sessions(1);
    let first = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
    assert_eq!(begin(&sessions, request(0, 0, &[1])).expect("serves").session, 0);
    tokio::time::advance(EVICTABLE_AFTER).await;
    let second = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
    assert!(second != 0 && second != first);
    assert_eq!(sessions.len(), 1);
}
