use aquifer_image::{
    Bootstrap, Command, Endpoint, FenceBroker, RegisterBroker, SecurityProtocol, SegmentMember,
};
use aquifer_types::{BrokerEpoch, ClusterId, DiskId, SegmentId};
use aquifer_wal::Completeness::{Certain, Damaged, Recovered};
use bytes::Bytes;
use parking_lot::Mutex;
use uuid::Uuid;

use self::Answer::{Down, Ends, Hangs, Unreadable};
use super::*;
use crate::takeover::CopyError;

/// The behaviour of a copy. A copy that ends knows that all but its last record were committed.
#[derive(Clone, Copy)]
enum Answer {
    Ends(u64, Completeness),
    Unreadable(u64),
    Down,
    Hangs,
}

/// A segment of node 1 with mirrors on nodes 2 and 3. Node `n` answers after `n - 1` times 20 ms.
struct Site {
    answers: [Answer; 3],
    segment: Segment,
    reported: Mutex<Vec<u32>>,
}

impl Copies for Site {
    async fn seal(&self, member: Member, _: CopyOf, _: u64) -> Result<SealedTail, CopyError> {
        tokio::time::sleep(Duration::from_millis(20) * (member.node - 1)).await;
        let (end, completeness) = match self.answers[member.node as usize - 1] {
            Ends(end, completeness) => (end, completeness),
            Unreadable(end) => (end, Recovered),
            Down => return Err(CopyError::Unreachable("connection refused".to_owned())),
            Hangs => std::future::pending().await,
        };
        Ok(SealedTail { end: Lsn(end), commit: Lsn(end.saturating_sub(1)), completeness })
    }

    async fn records(&self, member: Member, _: CopyOf, _: Lsn) -> Result<Vec<(Lsn, Record)>, CopyError> {
        let Ends(end, _) = self.answers[member.node as usize - 1] else {
            return Err(CopyError::Unreachable("timed out".to_owned()));
        };
        let record =
            |at| Record { stream: 1, first_offset: at, end_offset: at + 1, payload: Bytes::new().into() };
        Ok((0..end).map(|at| (Lsn(at), record(at))).collect())
    }

    async fn report_short(&self, member: Member, _: CopyOf, _: u64) {
        self.reported.lock().push(member.node);
    }
}

impl Site {
    fn new(answers: [Answer; 3]) -> Self {
        let member = |node| SegmentMember { node: NodeId(node), disk: DiskId::ZERO };
        let segment = Segment {
            id: SegmentId(9),
            owner: NodeId(1),
            broker_epoch: BrokerEpoch(8),
            disk: DiskId::ZERO,
            members: vec![member(2), member(3)],
            state: SegmentState::Sealing { at: LogIndex(10) },
            needed: 0,
            reached_lsn: 0,
            continues: Some((SegmentId(8), 0)),
        };
        Self { answers, segment, reported: Mutex::default() }
    }

    fn closed_at(mut self, end_lsn: u64) -> Self {
        self.segment.state = SegmentState::Closed { end_lsn };
        self
    }

    /// The number of recovered records, or the report of the blocked takeover.
    async fn recover(&self, loss: Loss) -> Result<usize, String> {
        let mut image = Image::new();
        image.apply(LogIndex(1), &Bootstrap::new(ClusterId(Uuid::nil())).into()).expect("new");
        for node in 1..=3 {
            image.apply(LogIndex(1 + u64::from(node)), &register(node)).expect("registers");
        }
        // The broker with the last copy is dead.
        let fence = FenceBroker { node: NodeId(3), broker_epoch: BrokerEpoch(4) };
        image.apply(LogIndex(5), &fence.into()).expect("fenced");
        let tail = find(self, &image, &self.segment, loss).await;
        tail.map(|tail| tail.records.len()).map_err(|error| error.to_string())
    }

    async fn is_blocked(&self, loss: Loss, reason: &str) {
        let report = self.recover(loss).await.expect_err("the takeover is blocked");
        assert!(report.contains(reason), "{report}");
    }
}

fn register(node: u32) -> Command {
    let endpoint = Endpoint {
        listener: "PLAINTEXT".to_owned(),
        host: "localhost".to_owned(),
        port: 9092,
        security: SecurityProtocol::Plaintext,
    };
    let incarnation = Uuid::from_u128(node.into());
    RegisterBroker::new(NodeId(node), incarnation, vec![endpoint], None).into()
}

#[tokio::test(start_paused = true)]
async fn a_short_copy_is_not_chosen_before_the_others_could_answer() {
    let [three, seven, nine] = [3, 7, 9].map(|end| Ends(end, Certain));
    for (answers, records, time) in [
        ([three, seven, nine], 9, Duration::from_millis(40)),
        ([seven, seven, Hangs], 7, OTHER_ANSWERS),
        ([seven, Hangs, Hangs], 7, LIVE_ANSWERS),
    ] {
        let start = Instant::now();
        assert_eq!((Site::new(answers).recover(Loss::Refused).await, start.elapsed()), (Ok(records), time));
    }
}

#[tokio::test(start_paused = true)]
async fn one_recovered_copy_decides_only_with_the_consent_of_an_operator() {
    let site = Site::new([Ends(3, Recovered), Down, Down]);
    site.is_blocked(Loss::RefusedAfterWait, "no loss is known").await;
    assert_eq!(site.recover(Loss::Accepted).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn a_recovered_and_a_damaged_copy_decide_after_a_wait() {
    let site = Site::new([Ends(3, Damaged), Ends(9, Recovered), Down]);
    site.is_blocked(Loss::Refused, "continues automatically").await;
    assert_eq!(site.recover(Loss::RefusedAfterWait).await, Ok(9));
}

#[tokio::test(start_paused = true)]
async fn only_a_copy_that_lacks_records_which_it_had_synced_is_reported() {
    for (ends, needed, reported) in [([9, 7, 8], 3, [2]), ([7, 3, 9], 2, [1])] {
        let mut site = Site::new(ends.map(|end| Ends(end, Recovered)));
        site.segment.needed = needed;
        assert_eq!(site.recover(Loss::Refused).await, Ok(9));
        assert_eq!(*site.reported.lock(), reported);
    }
}

#[tokio::test(start_paused = true)]
async fn the_metadata_shows_whether_the_copy_of_a_closed_segment_is_complete() {
    let reaching = Site::new([Ends(9, Damaged), Down, Down]).closed_at(8);
    assert_eq!(reaching.recover(Loss::Refused).await, Ok(8));
    let empty = Site::new([Ends(0, Recovered); 3]).closed_at(8);
    empty.is_blocked(Loss::RefusedAfterWait, "records up to LSN 8 were committed").await;
}

#[tokio::test(start_paused = true)]
async fn the_commit_of_a_copy_that_cannot_be_read_still_counts() {
    let site = Site::new([Ends(3, Recovered), Ends(3, Recovered), Unreadable(9)]);
    site.is_blocked(Loss::RefusedAfterWait, "records up to LSN 8 were committed").await;
}
