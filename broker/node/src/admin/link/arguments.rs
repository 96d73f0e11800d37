//! The arguments of `aquifer link`.

use std::path::PathBuf;
use std::time::Duration;

use aquifer_cli::{ConnectionArgs, OutputFormat};
use aquifer_image::{LinkSettings, Selection};
use aquifer_link::MAX_OFFSET_GAP;
use clap::{Args, Subcommand, value_parser};

use crate::arguments::AdminArgs;

const DEFAULT_RATE: u64 = 100 << 20;

#[derive(Debug, Subcommand)]
pub(crate) enum LinkCommand {
    /// List what a link would copy from a cluster, the missing permissions, and the time that the copy would take.
    ///
    /// Changes nothing, and needs no Aquifer cluster. Exits with 3 if permissions are missing.
    Check {
        /// Client properties file of the source, with bootstrap.servers.
        #[arg(long, value_name = "FILE")]
        source_config: PathBuf,
        #[command(flatten)]
        settings: SettingsArgs,
        /// Output format.
        #[arg(long, value_enum, default_value = "text")]
        format: OutputFormat,
    },
    /// Start to copy topics, group positions, ACLs and quotas from another cluster.
    ///
    /// Every broker reads the source's client properties from NAME.properties in its link.config.dir.
    Create {
        #[command(flatten)]
        link: LinkArgs,
        #[command(flatten)]
        settings: SettingsArgs,
    },
    /// Change what a link copies, or its rate. Topics that are already linked remain so.
    Alter {
        #[command(flatten)]
        link: LinkArgs,
        #[command(flatten)]
        settings: SettingsArgs,
        /// Turn a standby into an ordinary link, so that clients can move and topics can be promoted.
        #[arg(long, conflicts_with = "standby")]
        no_standby: bool,
    },
    /// Import the SCRAM users of a Kafka cluster, without their passwords.
    ImportUsers {
        /// The __cluster_metadata-0 directory of a KRaft controller, or a file with the output of
        /// `kafka-configs.sh --zookeeper … --describe --entity-type users`.
        #[arg(value_name = "PATH")]
        path: PathBuf,
        /// Also replace the credentials of users who already have different credentials in this cluster.
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Show the topics, groups and problems of links, and the next step. Exits with 3 if there is a problem.
    Status {
        /// The link's name. Default: all links.
        name: Option<String>,
        /// Show the progress until the copy is current, or a partition has stopped.
        #[arg(long, requires = "name")]
        wait: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Read the linked topics from both clusters, and compare them. Exits with 3 if they differ.
    ///
    /// This cluster is read as a client reads it, so it needs --bootstrap-server, --command-config or a profile.
    Verify {
        /// The link's name.
        name: String,
        /// Client properties file of the source, with bootstrap.servers.
        #[arg(long, value_name = "FILE")]
        source_config: PathBuf,
        #[command(flatten)]
        topics: TopicArgs,
        #[command(flatten)]
        connect: ConnectionArgs,
    },
    /// Make topics writable in this cluster, and deny writes to them on the source.
    ///
    /// Refuses while other producers still write to the source, and first waits for open transactions. The brokers continue a promotion
    /// if this command is interrupted, and cancel it after 60 seconds.
    Promote {
        #[command(flatten)]
        change: ChangeArgs,
        /// Append all later records to the source at the same offsets, so that `revert` can return to it.
        #[arg(long, conflicts_with = "cancel")]
        keep_source_current: bool,
        /// Refuse if another producer has written to the source within this time.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = humantime::parse_duration)]
        quiet_for: Duration,
        /// Do not ask for confirmation of a promotion without --keep-source-current.
        #[arg(long)]
        yes: bool,
    },
    /// Return promoted topics to the source. Producers that still use this cluster are forwarded again.
    Revert(ChangeArgs),
    /// Make this standby the primary, and the primary its standby. No record is lost or copied again.
    ///
    /// Waits until the applications have left the primary, which then becomes read-only. The brokers continue if this command is
    /// interrupted, and cancel the switch after 60 seconds. To switch back, run the same command on the other cluster.
    Switch(SwitchArgs),
    /// Make all topics of a link writable although its source is lost. The records that were not copied are missing.
    ///
    /// Aborts the open transactions, limits the positions of groups to the ends of the logs, and lets running producers continue. The
    /// link then stops the source's producers as soon as the source responds again. A failover cannot be reverted.
    Failover(FailoverArgs),
    /// Continue stopped partitions, and skip the records that the source deleted before they were copied.
    Resume {
        #[command(flatten)]
        link: LinkArgs,
        #[command(flatten)]
        topics: TopicArgs,
    },
    /// Turn promoted topics into ordinary ones. They can no longer be reverted.
    Detach {
        #[command(flatten)]
        link: LinkArgs,
        /// Comma-separated topics, in which `*` matches any text.
        #[arg(long, value_name = "PATTERN,…", value_delimiter = ',', required = true)]
        topics: Vec<String>,
        #[command(flatten)]
        ending: EndingArgs,
    },
    /// Delete a link whose topics are promoted. The topics remain, and can no longer be reverted.
    Delete {
        #[command(flatten)]
        link: LinkArgs,
        #[command(flatten)]
        ending: EndingArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct LinkArgs {
    /// The link's name.
    #[arg(value_parser = name)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

fn name(text: &str) -> Result<String, &'static str> {
    crate::admin::balance::topic_name(text)
        .map_err(|_| "the name of a link may contain only letters, digits, '.', '_' and '-'")
}

#[derive(Debug, Args)]
pub(crate) struct TopicArgs {
    /// Comma-separated topics, in which `*` matches any text.
    #[arg(long, value_name = "PATTERN,…", value_delimiter = ',', default_value = "*")]
    pub(crate) topics: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    pub(crate) link: LinkArgs,
    #[command(flatten)]
    pub(crate) topics: TopicArgs,
    /// Cancel the change for the topics that have not completed it.
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Maximum time to wait. The change continues in the cluster after a timeout.
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct SwitchArgs {
    #[command(flatten)]
    pub(crate) link: LinkArgs,
    /// Only check both clusters, and list the applications that use the primary.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Also switch while applications use the primary. Their later writes and commits there are rejected.
    #[arg(long)]
    pub(crate) force: bool,
    /// Cancel a switch that is not decided yet.
    #[arg(long, conflicts_with_all = ["dry_run", "force"])]
    pub(crate) cancel: bool,
    /// Maximum time to wait for the applications to stop, and for the copy to become current.
    #[arg(long, value_name = "SECONDS", default_value_t = 90)]
    pub(crate) timeout: u64,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    pub(crate) link: LinkArgs,
    /// Only print the time up to which the copy is complete, the affected groups, and the transactions that may be torn.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip this many further offsets in each partition, for applications that store offsets outside Kafka.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(i64).range(0..=MAX_OFFSET_GAP))]
    pub(crate) offset_gap: i64,
    /// Also fail over if the source still responds.
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct EndingArgs {
    /// Also make topics writable that are not promoted, with the repairs of `failover` but without fencing the source.
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// Comma-separated topics to copy, in which `*` matches any text. Default for a new link: all.
    #[arg(long, value_name = "PATTERN,…", value_delimiter = ',')]
    topics: Option<Vec<String>>,
    /// Topics that are not copied.
    #[arg(long, value_name = "PATTERN,…", value_delimiter = ',')]
    exclude_topics: Option<Vec<String>>,
    /// Groups whose positions are copied. Default for a new link: all.
    #[arg(long, value_name = "PATTERN,…", value_delimiter = ',')]
    groups: Option<Vec<String>>,
    /// Groups whose positions are not copied.
    #[arg(long, value_name = "PATTERN,…", value_delimiter = ',')]
    exclude_groups: Option<Vec<String>>,
    /// Limit the copy to this many bytes per second in the whole cluster. Default for a new link: 100MiB.
    #[arg(long, value_name = "BYTES", value_parser = crate::admin::store::rate)]
    rate: Option<u64>,
    /// Do not copy ACLs and quotas, or a standby's SCRAM users.
    #[arg(long)]
    no_access: bool,
    /// Keep a read-only copy for a failover: never write to the source, and follow the SCRAM users of an Aquifer source.
    #[arg(long)]
    standby: bool,
}

impl SettingsArgs {
    /// The settings of a new link.
    pub(crate) fn settings(&self) -> LinkSettings {
        let all = Selection { include: vec!["*".to_owned()], exclude: Vec::new() };
        self.change(LinkSettings {
            topics: all.clone(),
            groups: all,
            copies_access: true,
            bytes_per_second: DEFAULT_RATE,
            standby: false,
        })
    }

    /// Replaces the settings that the flags give.
    pub(crate) fn change(&self, mut settings: LinkSettings) -> LinkSettings {
        let LinkSettings { topics, groups, .. } = &mut settings;
        for (given, patterns) in [
            (&self.topics, &mut topics.include),
            (&self.exclude_topics, &mut topics.exclude),
            (&self.groups, &mut groups.include),
            (&self.exclude_groups, &mut groups.exclude),
        ] {
            if let Some(given) = given {
                *patterns = given.iter().filter(|pattern| !pattern.is_empty()).cloned().collect();
            }
        }
        settings.copies_access &= !self.no_access;
        settings.standby |= self.standby;
        settings.bytes_per_second = self.rate.unwrap_or(settings.bytes_per_second);
        settings
    }
}
