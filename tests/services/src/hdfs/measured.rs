//! What benchmarks need of an HDFS cluster.

use std::path::Path;
use std::process::Command;

use super::{Hdfs, Purpose};
use crate::process::Process;
use crate::{ServiceError, http};

impl Hdfs {
    /// As [`Hdfs::start`], with JVMs that optimize their code, and metrics that lag by at most a second.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_for_benchmark(datanodes: usize) -> Result<Self, ServiceError> {
        Self::start_with(datanodes, None, Purpose::Benchmark, &[]).await
    }

    /// The ids of the NameNode's and the DataNodes' processes.
    pub fn process_ids(&self) -> Vec<u32> {
        self.datanodes.iter().chain([&self.namenode]).map(Process::id).collect()
    }

    /// A command that runs a Java source file as a client of this cluster.
    pub fn client(&self, source: &Path) -> Command {
        let mut command = self.site.jvm("-Xmx256m", None);
        command.arg(source);
        command
    }

    /// The requests that the NameNode has served, except those of DataNodes.
    pub async fn client_requests(&self) -> Option<u64> {
        const OF_DATANODES: [&str; 3] = ["SendHeartbeat", "BlockReceivedAndDeleted", "BlockReport"];
        let path = "/jmx?qry=Hadoop:service=NameNode,name=RpcDetailedActivityForPort*";
        let metrics = http::get(self.http_port, path).await.ok()?.body;
        let counts =
            metrics.lines().filter_map(|line| line.trim().strip_prefix('"')?.split_once("NumOps\" : "));
        // Hadoop also counts each request under a second name.
        let counts =
            counts.filter(|(request, _)| !OF_DATANODES.contains(request) && !request.starts_with("Overall"));
        counts.map(|(_, count)| count.trim_end_matches(',').parse::<u64>().ok()).sum()
    }
}
