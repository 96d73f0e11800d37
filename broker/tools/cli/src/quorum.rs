//! `aquifer quorum status`

use aquifer_kafka_client::QuorumReplication;
use aquifer_runtime::{Clock, boxed};
use aquifer_types::DiskId;
use clap::Args;
use serde::Serialize;

use crate::Outcome;
use crate::connect::ConnectionArgs;
use crate::table::{NONE, Table, cell};
use crate::units;

/// The arguments of `aquifer quorum status`.
#[derive(Debug, Args)]
pub struct QuorumStatus {
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Serialize)]
struct Status {
    leader: i32,
    epoch: i32,
    high_watermark: i64,
    nodes: Vec<Replica>,
}

#[derive(Debug, Serialize)]
struct Replica {
    node: i32,
    /// `leader`, `voter` or `observer`.
    role: &'static str,
    directory_id: Option<String>,
    end_offset: Option<i64>,
    /// The entries of the leader's log that the node lacks.
    lag: Option<i64>,
    last_heard_ms: Option<i64>,
    last_caught_up_ms: Option<i64>,
    addresses: Vec<String>,
}

/// Runs `aquifer quorum status`.
#[boxed(?Send)]
pub async fn run(arguments: &QuorumStatus) -> Outcome {
    let status = Status::from(arguments.connect.client()?.quorum_replication().await?);
    arguments.connect.print_result(&status, status.text());
    Ok(())
}

impl From<QuorumReplication> for Status {
    fn from(QuorumReplication { leader, epoch, high_watermark, replicas }: QuorumReplication) -> Self {
        let end = replicas.iter().filter_map(|replica| replica.end_offset).max().unwrap_or(0);
        let nodes = replicas.into_iter().map(|replica| Replica {
            node: replica.id,
            role: match replica.is_voter {
                true if replica.id == leader => "leader",
                true => "voter",
                false => "observer",
            },
            directory_id: replica.directory.map(|id| DiskId::from(id).to_string()),
            end_offset: replica.end_offset,
            lag: replica.end_offset.map(|offset| end - offset),
            last_heard_ms: replica.heard_ms,
            last_caught_up_ms: replica.caught_up_ms,
            addresses: replica.addresses,
        });
        Self { leader, epoch, high_watermark, nodes: nodes.collect() }
    }
}

impl Status {
    fn text(&self) -> String {
        // The times are from the leader's clock, which can differ from this host's.
        let leader = self.nodes.iter().find(|node| node.role == "leader");
        let now_ms = leader.and_then(|node| node.last_heard_ms).unwrap_or_else(|| Clock::system().wall_ms());
        let ago = |ms: Option<i64>| cell(ms.map(|ms| format!("{} ago", units::age(ms, now_ms))));
        let mut table = Table::new([
            "NODE",
            "ROLE",
            "END OFFSET",
            "LAG",
            "LAST HEARD",
            "CAUGHT UP",
            "DIRECTORY ID",
            "ADDRESS",
        ]);
        for node in &self.nodes {
            table.row([
                node.node.to_string(),
                node.role.to_owned(),
                cell(node.end_offset),
                cell(node.lag),
                ago(node.last_heard_ms),
                ago(node.last_caught_up_ms),
                cell(node.directory_id.as_ref()),
                if node.addresses.is_empty() { NONE.to_owned() } else { node.addresses.join(",") },
            ]);
        }
        let Self { leader, epoch, high_watermark, .. } = self;
        format!("leader {leader}, epoch {epoch}, high watermark {high_watermark}\n\n{table}")
    }
}
