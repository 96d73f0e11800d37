//! A cluster with Kafka's tools, and the moves and kills that the tests apply to it.

use std::fs;
use std::time::Duration;

use aquifer_compat::{JavaTools, QuickstartCluster, Script, ToolOutput, java_program};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

pub(crate) const LIMIT: Duration = Duration::from_secs(180);
pub(crate) const OFFSETS: &str = "__consumer_offsets";
pub(crate) const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
const GROUPS: &str = "org.apache.kafka.tools.GroupsCommand";
const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";
const REASSIGN: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const NODES: u16 = 3;
const OPTIONS: [&str; 4] = [
    "auto.leader.rebalance.enable=false",
    // The leader of an internal topic's only partition is the coordinator.
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
];

pub(crate) struct Testbed {
    cluster: QuickstartCluster,
    tools: JavaTools,
    pub(crate) bootstrap: String,
    pub(crate) dir: TempDir,
}

/// Sends a request to a script, and returns the rest of its answer.
pub(crate) async fn request(script: &mut Script, word: &str) -> String {
    script.tell(word).await;
    script.expect(word, LIMIT).await
}

/// The values of a column in a tool's table. A coordinator's address and id count as one value.
pub(crate) fn column(table: &str, heading: &str) -> Vec<String> {
    let rows =
        table.lines().skip_while(|line| !line.starts_with("GROUP ")).filter(|line| !line.trim().is_empty());
    let mut rows = rows.map(|line| line.split_whitespace().filter(|word| !word.starts_with('(')));
    let index = rows.next().and_then(|mut headings| headings.position(|found| found == heading));
    index
        .map_or_else(Vec::new, |index| rows.filter_map(|mut row| row.nth(index)).map(str::to_owned).collect())
}

impl Testbed {
    /// Starts the cluster with short heartbeat intervals for one kind of group.
    pub(crate) async fn start(kind: &str, options: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let intervals =
            ["min.heartbeat", "heartbeat"].map(|name| format!("group.{kind}.{name}.interval.ms=500"));
        let options = [&OPTIONS[..], &intervals.each_ref().map(String::as_str), options].concat();
        let (cluster, tools) =
            tokio::join!(QuickstartCluster::start_with(dir.path(), NODES, &options), JavaTools::start());
        Self { bootstrap: cluster.bootstrap(), cluster, tools, dir }
    }

    /// Starts a script that runs `Members.java`, and waits until its group works.
    pub(crate) async fn members(&self, script: &str, topic: &str, group: &str) -> Script {
        let java = java_program("Members.java");
        let arguments = [&self.bootstrap, topic, group].into_iter().chain(java.iter().map(String::as_str));
        let mut script = Script::start(script, &arguments.collect::<Vec<_>>()).await;
        script.expect("going", LIMIT).await;
        script
    }

    /// Runs a tool. The arguments are separated by spaces.
    pub(crate) async fn tool(&mut self, class: &str, arguments: &str) -> ToolOutput {
        let arguments = ["--bootstrap-server", &self.bootstrap].into_iter().chain(arguments.split(' '));
        self.tools.run(class, &arguments.collect::<Vec<_>>()).await
    }

    /// Repeats a tool until a column of its table has the expected values, and returns the table.
    pub(crate) async fn until_column(
        &mut self,
        class: &str,
        arguments: &str,
        heading: &str,
        expected: &[&str],
    ) -> String {
        let deadline = Instant::now() + LIMIT;
        loop {
            let table = self.tool(class, arguments).await.ok();
            if column(&table, heading) == expected {
                return table;
            }
            assert!(Instant::now() < deadline, "{arguments}: {heading} is not {expected:?}:\n{table}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that `kafka-groups.sh` lists only this group.
    pub(crate) async fn assert_listed(&mut self, group: &str, kind: &str, protocol: &str) {
        let table = self.tool(GROUPS, "--list").await.ok();
        let listed = ["GROUP", "TYPE", "PROTOCOL"].map(|heading| column(&table, heading).join(" "));
        assert_eq!(listed, [group, kind, protocol], "{table}");
    }

    /// The topic, index and leader of each partition whose topic matches a regular expression.
    async fn leaders(&mut self, topics: &str) -> Vec<(String, u16, u16)> {
        let partition = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["Topic:", topic, "Partition:", index, "Leader:", leader, ..] => {
                Some((topic.to_owned(), index.parse().ok()?, leader.parse().ok()?))
            }
            _ => None,
        };
        let described = self.tool(TOPICS, &format!("--describe --topic {topics}")).await.ok();
        let leaders: Vec<_> = described.lines().filter_map(partition).collect();
        assert!(!leaders.is_empty(), "{described}");
        leaders
    }

    /// Moves each partition of the matching topics to the next broker, and waits until the clients have made progress.
    pub(crate) async fn move_partitions(&mut self, topics: &str, script: &mut Script) {
        let mut targets = self.leaders(topics).await;
        targets.iter_mut().for_each(|(_, _, leader)| *leader = *leader % NODES + 1);
        let partitions = targets.iter().map(
            |(topic, index, leader)| json!({ "topic": topic, "partition": index, "replicas": [leader] }),
        );
        let plan = self.dir.path().join("plan.json");
        fs::write(&plan, json!({ "version": 1, "partitions": partitions.collect::<Vec<_>>() }).to_string())
            .expect("written");
        self.tool(REASSIGN, &format!("--execute --additional --reassignment-json-file {}", plan.display()))
            .await
            .ok();
        let deadline = Instant::now() + LIMIT;
        while self.leaders(topics).await != targets {
            assert!(Instant::now() < deadline, "the leaders do not become {targets:?}");
            sleep(POLL_INTERVAL).await;
        }
        request(script, "more").await;
    }

    /// Kills the leader of a topic's first partition, waits until the clients have made progress without it, and restarts it.
    pub(crate) async fn kill_leader(&mut self, topic: &str, script: &mut Script) {
        self.cluster.until_copies(NODES).await;
        let (_, _, node) = self.leaders(topic).await[0];
        let command = self.cluster.kill(node);
        request(script, "more").await;
        self.cluster.start_again(node, &command).await;
    }

    pub(crate) async fn stop(self) {
        self.cluster.stop().await;
    }
}
