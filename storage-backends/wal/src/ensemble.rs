use std::sync::Arc;
use std::time::Duration;

use aquifer_disk::BLOCK;
use bytes::Bytes;
use tokio::time::Instant;

use crate::mirror::{Mirror, MirrorAcks, Reports};
use crate::{Host, Member};

/// Maximum number of queued bytes before any member has granted something. They must fit into the smallest window.
const MAX_UNGRANTED_BYTES: u64 = 4 << 20;
/// Part of each member's window that records leave free. It is for frames that announce a trim, which frees the rest of the window.
const TRIM_NOTICE_BYTES: u64 = 4 * BLOCK as u64;

/// The copies of one segment: on the owner's disk, and on the members that mirror it. They do not change while the segment is written.
#[derive(Debug)]
pub struct Ensemble {
    /// Number of mirrors that must have a frame before it is committed, beside the owner's disk.
    needed: usize,
    replicas: Vec<Replica>,
    reports: Arc<Reports>,
    /// Number of frames sent so far.
    issued: u64,
    /// The next frame, if it is [deferred](Self::defer).
    deferred: Option<Bytes>,
}

/// A member and its acknowledgements.
#[derive(Debug)]
struct Replica {
    member: Member,
    connection: Box<dyn Mirror>,
    sent_bytes: u64,
    frames: u64,
    granted_bytes: u64,
    /// The first grant, which is how much the member takes before something is trimmed.
    window_bytes: u64,
    /// Why the member gets no more frames, if its connection has ended.
    lost: Option<String>,
    /// The member has not acknowledged in time. It still gets frames, as there may be no other one to replace it.
    slow: bool,
    /// Since when the member has owed an acknowledgement without sending any.
    owing_since: Option<Instant>,
}

impl Replica {
    fn free_space(&self) -> u64 {
        self.granted_bytes.saturating_sub(self.sent_bytes)
    }

    fn free_record_space(&self) -> u64 {
        self.free_space().saturating_sub(TRIM_NOTICE_BYTES)
    }

    /// Whether it has not acknowledged all frames. A member without space owes nothing: it grants more when it gets the frame that
    /// announces a trim.
    fn has_unacknowledged(&self, issued: u64) -> bool {
        self.frames < issued
    }
}

/// The state of a segment's mirrors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorHealth {
    /// The segment.
    pub segment: u64,
    /// Members that get no more frames, with the reasons.
    pub lost: Vec<(Member, String)>,
    /// Members that have not acknowledged in time: within 300 ms, or longer if the other copies are slow too.
    pub slow: Vec<Member>,
}

impl MirrorHealth {
    /// Whether all members work.
    pub fn is_healthy(&self) -> bool {
        self.lost.is_empty() && self.slow.is_empty()
    }
}

impl Ensemble {
    /// The owner's disk alone.
    pub fn alone() -> Self {
        Self::new(1, &[], |_, _| unreachable!("there is no member to connect to"))
    }

    /// The owner's disk and `members`. Of these, `copies` in all must have a frame before it is committed.
    ///
    /// `connect` begins to connect to a member. It must not wait.
    ///
    /// # Panics
    /// If `copies` is not between 1 and the number of all copies.
    pub fn new(
        copies: usize,
        members: &[Member],
        mut connect: impl FnMut(Member, MirrorAcks) -> Box<dyn Mirror>,
    ) -> Self {
        assert!((1..=members.len() + 1).contains(&copies), "{copies} of {} copies", members.len() + 1);
        let reports = Reports::for_members(members.len());
        let replica = |(place, &member): (usize, &Member)| Replica {
            member,
            connection: connect(member, reports.acks(place)),
            sent_bytes: 0,
            frames: 0,
            granted_bytes: 0,
            window_bytes: 0,
            lost: None,
            slow: false,
            owing_since: None,
        };
        let replicas = members.iter().enumerate().map(replica).collect();
        Self { needed: copies - 1, replicas, reports, issued: 0, deferred: None }
    }

    /// Number of copies, the owner's included.
    pub fn copies(&self) -> usize {
        self.replicas.len() + 1
    }

    /// Sends the next frame to all members that still get frames.
    pub(crate) fn send(&mut self, frame: impl FnOnce() -> Bytes, now: Instant) {
        let deferred = self.deferred.take();
        self.issued += 1 + u64::from(deferred.is_some());
        if self.replicas.is_empty() {
            return;
        }
        let frame = frame();
        self.consume_window(&frame, now);
        for replica in self.replicas.iter_mut().filter(|replica| replica.lost.is_none()) {
            deferred.iter().chain([&frame]).for_each(|frame| replica.connection.send(frame.clone()));
            replica.owing_since.get_or_insert(now);
        }
    }

    /// Keeps a frame that is only of use on the owner's disk, and sends it together with the next frame, because a copy must have no
    /// gaps. The frame is committed without the members.
    pub(crate) fn defer(&mut self, frame: impl FnOnce() -> Bytes, now: Instant) {
        if self.replicas.is_empty() || self.deferred.is_some() {
            return self.send(frame, now);
        }
        let frame = frame();
        self.consume_window(&frame, now);
        self.deferred = Some(frame);
    }

    fn consume_window(&mut self, frame: &Bytes, now: Instant) {
        for replica in self.replicas.iter_mut().filter(|replica| replica.lost.is_none()) {
            if replica.slow && frame.len() as u64 > replica.free_space() {
                let waited = replica.owing_since.map_or(Duration::ZERO, |since| now.duration_since(since));
                replica.lost =
                    Some(format!("no acknowledgement for {waited:?}, and the mirror's send window is full"));
            } else {
                replica.sent_bytes += frame.len() as u64;
            }
        }
    }

    /// Frames below this number need no further acknowledgement. The owner's disk must have them too before they are committed.
    pub(crate) fn durable(&self) -> u64 {
        self.durable_on(self.needed)
    }

    /// The same for frames that every member must acknowledge.
    pub(crate) fn durable_on_all(&self) -> u64 {
        self.durable_on(self.replicas.len())
    }

    /// At least one member has the frames below this number.
    pub(crate) fn durable_on_any(&self) -> u64 {
        self.replicas.iter().map(|replica| replica.frames).max().unwrap_or(0)
    }

    fn durable_on(&self, members: usize) -> u64 {
        if members == 0 {
            return u64::MAX;
        }
        let counts = self.replicas.iter().map(|replica| replica.frames);
        let is_reached = |count: &u64| counts.clone().filter(|other| other >= count).count() >= members;
        let durable = counts.clone().filter(is_reached).max().unwrap_or(0);
        debug_assert!(durable <= self.issued, "only frames that were sent are acknowledged");
        let includes_deferred = self.deferred.is_some() && durable == self.issued;
        durable + u64::from(includes_deferred)
    }

    /// The copy that a frame waits for, if no other copy is missing or could replace it.
    pub(crate) fn last_missing(&self, sequence: u64, is_synced: bool) -> Option<Host> {
        if sequence < self.durable() {
            return (!is_synced).then_some(Host::Owner);
        }
        let mut missing = self.replicas.iter().filter(|replica| replica.frames <= sequence);
        match (missing.next(), missing.next()) {
            (Some(only), None) if is_synced => Some(Host::Mirror(only.member.node)),
            _ => None,
        }
    }

    /// The hosts of all copies.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = Host> {
        self.replicas.iter().map(|replica| Host::Mirror(replica.member.node)).chain([Host::Owner])
    }

    /// The bytes that all awaited members can accept. Unlimited for the first frame, which announces the
    /// segment to them.
    pub(crate) fn free_space(&self) -> u64 {
        self.least(Replica::free_space)
    }

    /// The same for frames with records.
    pub(crate) fn free_record_space(&self) -> u64 {
        self.least(Replica::free_record_space)
    }

    fn least(&self, room: impl FnMut(&Replica) -> u64) -> u64 {
        if self.issued == 0 {
            return u64::MAX;
        }
        self.awaited().map(room).min().unwrap_or(u64::MAX)
    }

    /// The same for records that are about to be queued. They may wait for the first grant.
    pub(crate) fn granted(&self) -> u64 {
        let without = if self.replicas.is_empty() { u64::MAX } else { MAX_UNGRANTED_BYTES };
        self.granting().map(Replica::free_record_space).min().unwrap_or(without)
    }

    /// The utilization of the fullest member's window, in percent.
    pub(crate) fn fill_percent(&self) -> u64 {
        let of = |replica: &Replica| {
            (replica.window_bytes.saturating_sub(replica.free_space())) * 100 / replica.window_bytes
        };
        self.granting().map(of).max().unwrap_or(0)
    }

    /// The smallest window of a member.
    pub(crate) fn window_bytes(&self) -> Option<u64> {
        self.granting().map(|replica| replica.window_bytes).min()
    }

    fn granting(&self) -> impl Iterator<Item = &Replica> {
        self.awaited().filter(|replica| replica.window_bytes > 0)
    }

    /// Members whose space limits the log: all but lost ones, and slow ones that are not needed for an acknowledgement.
    fn awaited(&self) -> impl Iterator<Item = &Replica> {
        let quick = self.present().filter(|replica| !replica.slow).count();
        self.present().filter(move |replica| !replica.slow || quick < self.needed)
    }

    /// Whether the members should hear of a trim soon, as a quarter of a window is used, or an append was `refused`.
    pub(crate) fn needs_trim_notice(&self, refused: bool) -> bool {
        self.issued > 0
            && self.awaited().any(|replica| refused || replica.free_space() < replica.window_bytes / 4 * 3)
    }

    fn present(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| replica.lost.is_none())
    }

    /// Resolves when a member reports something. Never without members.
    pub(crate) fn reported(&self) -> impl Future<Output = ()> + Send + use<> {
        let reports = (!self.replicas.is_empty()).then(|| self.reports.clone());
        async move {
            match reports {
                Some(reports) => reports.changed.notified().await,
                None => std::future::pending().await,
            }
        }
    }

    /// Reads the members' reports. A member that has owed an acknowledgement for `ack_timeout` is slow.
    pub(crate) fn refresh(&mut self, now: Instant, ack_timeout: Duration) {
        for (replica, report) in self.replicas.iter_mut().zip(self.reports.lock().iter()) {
            let progress = report.frames > replica.frames || report.granted_bytes > replica.granted_bytes;
            // A member cannot have more frames than were sent.
            replica.frames = report.frames.min(self.issued);
            replica.granted_bytes = report.granted_bytes;
            if replica.window_bytes == 0 {
                replica.window_bytes = report.granted_bytes;
            }
            if replica.lost.is_none() {
                replica.lost.clone_from(&report.lost);
            }
            if !replica.has_unacknowledged(self.issued) {
                replica.owing_since = None;
            } else if progress || replica.owing_since.is_none() {
                replica.owing_since = Some(now);
            }
            replica.slow = replica.owing_since.is_some_and(|since| now.duration_since(since) >= ack_timeout);
        }
    }

    /// Since when the longest waiting acknowledgement is owed, slow members not included.
    pub(crate) fn owing_since(&self) -> Option<Instant> {
        self.present().filter(|replica| !replica.slow).filter_map(|replica| replica.owing_since).min()
    }

    /// Since when no member has sent the acknowledgement that it owes, if there are several members to compare.
    pub(crate) fn all_owing_since(&self) -> Option<Instant> {
        self.present().nth(1)?;
        self.present().try_fold(None, |latest, replica| Some(latest.max(Some(replica.owing_since?))))?
    }

    /// The state of the members. What a lost member has acknowledged still counts.
    pub(crate) fn health(&self, segment: u64) -> MirrorHealth {
        let lost = |replica: &Replica| Some((replica.member, replica.lost.clone()?));
        let slow = self.present().filter(|replica| replica.slow).map(|replica| replica.member).collect();
        MirrorHealth { segment, lost: self.replicas.iter().filter_map(lost).collect(), slow }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ack_timeout::SHORTEST;

    #[derive(Debug)]
    struct Nowhere;

    impl Mirror for Nowhere {
        fn send(&mut self, _: Bytes) {}
    }

    fn of(copies: usize, members: usize) -> (Ensemble, Vec<MirrorAcks>) {
        let members: Vec<_> = (0..members as u32).map(|node| Member { node, disk: 0 }).collect();
        let mut all_acks = Vec::new();
        let ensemble = Ensemble::new(copies, &members, |_, acks| {
            all_acks.push(acks);
            Box::new(Nowhere)
        });
        (ensemble, all_acks)
    }

    fn issue(ensemble: &mut Ensemble, frames: usize, now: Instant) {
        (0..frames).for_each(|_| ensemble.send(|| Bytes::from_static(&[0; BLOCK]), now));
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_is_committed_when_enough_members_hold_it() {
        let now = Instant::now();
        for (copies, expected) in [(1, u64::MAX), (2, 3), (3, 1)] {
            let (mut ensemble, acks) = of(copies, 2);
            issue(&mut ensemble, 4, now);
            acks[0].durable(3);
            acks[1].durable(1);
            ensemble.refresh(now, SHORTEST);
            assert_eq!(ensemble.durable(), expected, "{copies} of 3");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_deferred_frame_uses_the_window_and_awaits_no_ack_until_it_is_sent() {
        let (mut ensemble, acks) = of(2, 1);
        let now = Instant::now();
        issue(&mut ensemble, 1, now);
        acks[0].granted(10 * BLOCK as u64);
        acks[0].durable(1);
        ensemble.defer(|| Bytes::from_static(&[0; BLOCK]), now);
        ensemble.refresh(now, SHORTEST);
        assert_eq!(
            (ensemble.durable(), ensemble.free_space(), ensemble.owing_since()),
            (2, 8 * BLOCK as u64, None)
        );
        issue(&mut ensemble, 1, now);
        for frames in [2, 3] {
            assert!(ensemble.durable() < 3 && ensemble.owing_since().is_some());
            acks[0].durable(frames);
            ensemble.refresh(now, SHORTEST);
        }
        assert_eq!(
            (ensemble.durable(), ensemble.free_space(), ensemble.owing_since()),
            (3, 7 * BLOCK as u64, None)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_the_last_missing_one_only_if_the_commit_needs_nothing_else() {
        for (copies, expected) in [(3, [None, Some(Host::Mirror(1))]), (2, [Some(Host::Owner), None])] {
            let (mut ensemble, acks) = of(copies, 2);
            issue(&mut ensemble, 1, Instant::now());
            assert_eq!([false, true].map(|is_synced| ensemble.last_missing(0, is_synced)), [None, None]);
            acks[0].durable(1);
            ensemble.refresh(Instant::now(), SHORTEST);
            assert_eq!([false, true].map(|is_synced| ensemble.last_missing(0, is_synced)), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_ack_beyond_the_sent_frames_is_capped() {
        let (mut ensemble, acks) = of(2, 1);
        issue(&mut ensemble, 2, Instant::now());
        acks[0].durable(9);
        ensemble.refresh(Instant::now(), SHORTEST);
        assert_eq!(ensemble.durable(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_is_slow_when_it_has_unacknowledged_frames_and_makes_no_progress() {
        let (mut ensemble, acks) = of(3, 2);
        issue(&mut ensemble, 2, Instant::now());
        acks.iter().for_each(|acks| acks.granted(1 << 20));
        acks[0].durable(2);
        ensemble.refresh(Instant::now(), SHORTEST);
        assert_eq!(ensemble.owing_since(), Some(Instant::now()), "the second one");
        tokio::time::advance(SHORTEST / 2).await;
        acks[1].durable(1);
        ensemble.refresh(Instant::now(), SHORTEST);
        assert_eq!(ensemble.owing_since(), Some(Instant::now()), "progress buys time");
        tokio::time::advance(SHORTEST).await;
        ensemble.refresh(Instant::now(), SHORTEST);
        let second = Member { node: 1, disk: 0 };
        assert_eq!(ensemble.health(0).slow, [second]);
        assert_eq!(ensemble.owing_since(), None);
        acks[0].lost("its connection ended");
        issue(&mut ensemble, 1, Instant::now());
        acks[1].durable(3);
        ensemble.refresh(Instant::now(), SHORTEST);
        assert_eq!(ensemble.health(0).slow, [], "it caught up");
        assert_eq!(ensemble.health(0).lost.len(), 1);
        assert_eq!(ensemble.durable(), 2, "who is lost got no third frame");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_member_that_is_not_needed_does_not_limit_the_window() {
        let (mut ensemble, acks) = of(2, 2);
        issue(&mut ensemble, 1, Instant::now());
        acks[0].granted(100 * BLOCK as u64);
        acks[0].durable(1);
        ensemble.refresh(Instant::now(), SHORTEST);
        assert_eq!(ensemble.free_space(), 0, "the other one is waited for");
        tokio::time::advance(SHORTEST).await;
        ensemble.refresh(Instant::now(), SHORTEST);
        assert_eq!(ensemble.free_space(), 99 * BLOCK as u64);
        issue(&mut ensemble, 1, Instant::now());
        assert_eq!(ensemble.health(0).lost.len(), 1, "it has no room");
    }

    #[tokio::test(start_paused = true)]
    async fn no_more_is_sent_than_was_granted() {
        let (mut ensemble, acks) = of(2, 1);
        assert_eq!(ensemble.free_space(), u64::MAX, "the first frame needs no grant");
        issue(&mut ensemble, 1, Instant::now());
        assert_eq!(ensemble.free_space(), 0);
        acks[0].granted(4 * BLOCK as u64);
        ensemble.refresh(Instant::now(), SHORTEST);
        assert_eq!(ensemble.free_space(), 3 * BLOCK as u64);
        assert!(!ensemble.needs_trim_notice(false) && ensemble.needs_trim_notice(true));
        issue(&mut ensemble, 1, Instant::now());
        assert!(ensemble.needs_trim_notice(false));
        issue(&mut ensemble, 1, Instant::now());
        assert_eq!(ensemble.free_record_space(), 0, "what is left is for telling");
        assert_eq!(ensemble.fill_percent(), 75);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_with_a_full_window_is_not_marked_as_slow() {
        let (mut ensemble, acks) = of(2, 1);
        issue(&mut ensemble, 1, Instant::now());
        acks[0].granted(BLOCK as u64);
        acks[0].durable(1);
        ensemble.refresh(Instant::now(), SHORTEST);
        assert_eq!((ensemble.free_space(), ensemble.fill_percent()), (0, 100));
        tokio::time::advance(2 * SHORTEST).await;
        ensemble.refresh(Instant::now(), SHORTEST);
        assert!(ensemble.health(0).is_healthy());
    }
}
