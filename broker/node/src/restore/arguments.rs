//! The arguments of `aquifer restore` and `aquifer quorum`.

use aquifer_cli::{OutputFormat, quoted};
use aquifer_kafka_client::When;
use aquifer_settings::redacted;
use aquifer_types::{LogIndex, NodeId};
use clap::{Args, Subcommand, value_parser};

use crate::arguments::Installed;

/// A gap takes one empty batch per partition for each 2^31 offsets.
const MAX_OFFSET_GAP: u64 = 1_000_000_000_000;

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Use this restore point. Default: the newest point of the present history whose objects exist.
    #[arg(long, value_name = "ID")]
    pub(super) point: Option<u64>,
    /// Use the newest point that is not later than this time: a date such as 2027-01-31T18:30:00Z, or an age such as 2h. Points
    /// that are older than a few minutes need `store.journal.keep.ms`.
    #[arg(long, value_name = "TIME", conflicts_with = "point")]
    pub(super) at: Option<When>,
    /// Comma-separated ids of the brokers that share the partitions at first. Default: this node, if it is a broker.
    #[arg(long, value_name = "ID,…", value_delimiter = ',')]
    #[arg(value_parser = value_parser!(u32).range(..=i64::from(NodeId::MAX.get())))]
    pub(super) brokers: Vec<u32>,
    /// Skip this many offsets in each partition, so that the offsets of lost records are not assigned to new records.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u64).range(..=MAX_OFFSET_GAP))]
    pub(super) offset_gap: u64,
    /// Accepted for compatibility. A restore always checks that all objects of the restore point exist.
    #[arg(long)]
    pub(super) check_all: bool,
    /// Use a restore point although some of its objects are missing. Their offsets become permanent gaps.
    #[arg(long)]
    pub(super) accept_missing: bool,
    #[command(flatten)]
    pub(super) common: OfflineArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum QuorumCommand {
    /// Show the leader, the voters and the observers of the metadata quorum, with their lag.
    Status(aquifer_cli::quorum::QuorumStatus),
    /// Make the stopped controller on this host the only voter, after a majority of the controllers was permanently lost.
    ///
    /// Prints what may be lost and asks for confirmation. The other controllers then join with an empty `metadata.dir`.
    /// See docs/operate/recovery.md.
    Force(Force),
}

#[derive(Debug, Args)]
pub(crate) struct Force {
    /// Continue although the object store shows that this controller's metadata is out of date.
    #[arg(long)]
    pub(super) accept_loss: bool,
    /// Do not contact the object store. The command then can neither detect outdated metadata nor fence the old quorum.
    #[arg(long)]
    pub(super) without_store: bool,
    #[command(flatten)]
    pub(super) common: OfflineArgs,
}

/// The flags that both commands have.
#[derive(Debug, Args)]
pub(super) struct OfflineArgs {
    /// Print the report and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Shut down a cluster that still writes to the object store. Without this flag, the command watches the store for 25 s, and
    /// refuses if it sees a write.
    #[arg(long)]
    pub(super) fence_running: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
    /// The same as `--format json`.
    #[arg(long, conflicts_with = "format")]
    json: bool,
    #[command(flatten)]
    pub(super) installed: Installed,
}

impl OfflineArgs {
    pub(super) fn is_json(&self) -> bool {
        self.json || self.format == OutputFormat::Json
    }
}

impl Restore {
    /// The shell command that restores exactly `point` with these arguments. Secrets in `--set` are redacted.
    pub(super) fn command_for(&self, point: LogIndex) -> String {
        let mut words = vec![format!("aquifer restore --point {point}")];
        if !self.brokers.is_empty() {
            let ids: Vec<_> = self.brokers.iter().map(u32::to_string).collect();
            words.push(format!("--brokers {}", ids.join(",")));
        }
        words.extend((self.offset_gap > 0).then(|| format!("--offset-gap {}", self.offset_gap)));
        words.extend(self.check_all.then(|| "--check-all".to_owned()));
        words.extend(self.accept_missing.then(|| "--accept-missing".to_owned()));
        words.extend(self.common.fence_running.then(|| "--fence-running".to_owned()));
        let Installed { config, overrides } = &self.common.installed;
        words.extend(config.iter().map(|file| format!("--config {}", quoted(&file.to_string_lossy()))));
        for (name, value) in overrides.assignments.iter().filter_map(|it| it.split_once('=')) {
            words.push(format!("--set {}", quoted(&format!("{name}={}", redacted(name.trim(), value)))));
        }
        words.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::{Cli, Command};

    fn parse(arguments: &[&str]) -> Result<Restore, clap::Error> {
        match Cli::try_parse_from(["aquifer", "restore"].iter().chain(arguments))?.command {
            Command::Restore(restore) => Ok(restore),
            other => panic!("{other:?} is another command"),
        }
    }

    #[test]
    fn the_offset_gap_and_the_broker_ids_are_bounded() {
        let largest = parse(&["--offset-gap=1000000000000", "--brokers=0,2147483647"]).expect("valid");
        assert_eq!((largest.offset_gap, largest.brokers), (MAX_OFFSET_GAP, vec![0, NodeId::MAX.get()]));
        for invalid in
            ["--offset-gap=1000000000001", "--brokers=2147483648", "--brokers=-1", "--brokers=1,,2"]
        {
            assert!(parse(&[invalid]).is_err(), "{invalid} is accepted");
        }
    }

    #[test]
    fn the_printed_command_names_the_point_and_hides_secrets() {
        let given = ["--dry-run", "--brokers=1,2", "--offset-gap=5", "--config=/a b", "--set=node.id=1"];
        assert_eq!(
            parse(&given).expect("valid").command_for(LogIndex(7)),
            "aquifer restore --point 7 --brokers 1,2 --offset-gap 5 --config '/a b' --set node.id=1"
        );
        let command = parse(&["--set=store.s3.secret.key=hush"]).expect("valid").command_for(LogIndex(7));
        assert!(command.contains("store.s3.secret.key=") && !command.contains("hush"), "{command}");
    }
}
