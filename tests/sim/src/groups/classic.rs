//! The classic protocol, for members of a migrating group. They give up all partitions before they join.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_coordinator::{Reader, SchemaError, Writer};
use aquifer_groups::{
    GroupError, Groups, HeartbeatRequest, JoinRequest, Joined, LeaveRequest, LeavingMember, Protocol,
    SyncRequest,
};
use bytes::Bytes;

use super::member::{Member, Reply, Unit};
use super::{GROUP, JOBS, JOBS_PARTITIONS, SESSION_MS};
use crate::clients::REQUEST_LIMIT;

/// How long JoinGroup and SyncGroup may take.
const REBALANCE_LIMIT: Duration = Duration::from_secs(8);
/// A subscription to [`JOBS`], as clients encode it.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x04jobs\xff\xff\xff\xff";

impl Member {
    /// Sends a heartbeat, or takes part in a rebalance if the member has to join.
    pub(super) async fn classic_step(&mut self) -> Option<Result<Reply, GroupError>> {
        if self.epoch == 0 {
            return match self.join().await? {
                Ok(joined) => self.sync(joined).await,
                Err(error) => Some(Err(error)),
            };
        }
        let (epoch, sent) = (self.epoch, self.now());
        let request = HeartbeatRequest {
            group_id: GROUP.to_owned(),
            generation_id: epoch,
            member_id: self.member_id.clone(),
            instance_id: self.instance_id.clone(),
        };
        // A coordinator that is loading accepts every heartbeat.
        let send = |groups: Groups| async move { (groups.still_loading(), groups.heartbeat(request).await) };
        let (loading, result) = self.ask(REQUEST_LIMIT, send).await?;
        Some(result.map(|()| Reply { sent: (loading == 0).then_some(sent), epoch, assignment: None }))
    }

    /// A static member sends no request when it closes.
    pub(super) async fn classic_leave(&mut self) {
        if self.instance_id.is_none() {
            let member = LeavingMember { member_id: self.member_id.clone(), instance_id: None, reason: None };
            let request = LeaveRequest { group_id: GROUP.to_owned(), members: vec![member] };
            let _ = self.ask(REQUEST_LIMIT, |groups| async move { groups.leave(request).await }).await;
        }
    }

    async fn join(&mut self) -> Option<Result<Joined, GroupError>> {
        let request = JoinRequest {
            group_id: GROUP.to_owned(),
            member_id: self.member_id.clone(),
            instance_id: self.instance_id.clone(),
            client_id: format!("client-{}", self.number),
            client_host: "/10.0.0.1".to_owned(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![Protocol {
                name: "range".to_owned(),
                metadata: Bytes::from_static(SUBSCRIPTION),
            }],
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: SESSION_MS,
            reason: None,
            requires_known_member_id: true,
            supports_skipping_assignment: true,
        };
        Some(match self.ask(REBALANCE_LIMIT, |groups| async move { groups.join(request).await }).await? {
            Ok(joined) => {
                self.member_id.clone_from(&joined.member_id);
                Ok(joined)
            }
            Err(refused) => {
                if refused.error == GroupError::MemberIdRequired {
                    self.member_id = refused.member_id;
                }
                Err(refused.error)
            }
        })
    }

    async fn sync(&mut self, joined: Joined) -> Option<Result<Reply, GroupError>> {
        let assignments = if joined.skip_assignment { Vec::new() } else { assign(&joined) };
        let (epoch, sent) = (joined.generation_id, Some(self.now()));
        let request = SyncRequest {
            group_id: GROUP.to_owned(),
            generation_id: epoch,
            member_id: joined.member_id,
            instance_id: self.instance_id.clone(),
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
            assignments,
        };
        let synced = self.ask(REBALANCE_LIMIT, |groups| async move { groups.sync(request).await }).await?;
        Some(synced.map(|synced| {
            let assignment = decode(&synced.assignment).expect("the coordinator returns a valid assignment");
            Reply { sent, epoch, assignment: Some(assignment) }
        }))
    }
}

/// The assignments that the group's leader computes. The other members receive no list of members.
fn assign(joined: &Joined) -> Vec<(String, Bytes)> {
    let assignments = joined.members.iter().zip(0..).map(|(member, first)| {
        let partitions: Vec<i32> = (first..JOBS_PARTITIONS).step_by(joined.members.len()).collect();
        let mut out = Writer::default();
        out.int16(0);
        out.count(1);
        out.string(JOBS);
        out.count(partitions.len());
        partitions.into_iter().for_each(|partition| out.int32(partition));
        // The user data is null.
        out.int32(-1);
        (member.member_id.clone(), out.finish())
    });
    assignments.collect()
}

fn decode(assignment: &[u8]) -> Result<BTreeSet<Unit>, SchemaError> {
    let mut units = BTreeSet::new();
    if assignment.is_empty() {
        return Ok(units);
    }
    let mut input = Reader::new("an assignment", assignment);
    let _version = input.int16()?;
    for _ in 0..input.count()? {
        let _topic = input.string()?;
        for _ in 0..input.count()? {
            units.insert(Unit { partition: input.int32()?, is_active: true });
        }
    }
    Ok(units)
}
