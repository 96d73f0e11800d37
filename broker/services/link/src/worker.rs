//! Starts the tasks of one link on this broker.

use std::sync::Arc;

use aquifer_image::Link;
use tokio::sync::watch;

use crate::access::Access;
use crate::assignment::Assignment;
use crate::broker::Broker;
use crate::changes::Changes;
use crate::context::Context;
use crate::copy::Copier;
use crate::ends::Ends;
use crate::failover::Failovers;
use crate::forward::{Forwarder, Forwardings};
use crate::give_back::Returner;
use crate::groups::LinkedGroups;
use crate::metrics::LinkMetrics;
use crate::progress::Reporter;
use crate::stops::Stops;
use crate::switch::Switches;
use crate::tracked::TrackedPartitions;
use crate::transitions::Transitions;
use crate::{access, catalog, copy, ends, failover, groups, metrics, switch, transitions};

/// The handles of a link's parts, for the requests of clients, operators and other brokers. No task refers to it.
pub(crate) struct Worker {
    pub(crate) context: Arc<Context>,
    pub(crate) forwarder: Forwarder,
    pub(crate) changes: Changes,
    pub(crate) ends: Arc<Ends>,
    pub(crate) groups: Arc<LinkedGroups>,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) transitions: Arc<Transitions>,
    pub(crate) failovers: Arc<Failovers>,
    pub(crate) switches: Arc<Switches>,
    copier: Arc<Copier>,
    returner: Arc<Returner>,
}

impl Worker {
    pub(crate) fn start(broker: Arc<Broker>, link: &Link) -> Self {
        let context = Arc::new(Context::new(broker.clone(), link));
        let partitions = Arc::new(TrackedPartitions::default());
        let forwardings = Arc::new(Forwardings::default());
        let stops = Arc::new(Stops::new(context.clone()));
        let (published_notices, notices) = watch::channel(Vec::new());

        let rate = link.settings.bytes_per_second;
        let copier = Arc::new(Copier::new(context.clone(), stops.clone(), forwardings.clone(), rate));
        let returner = Arc::new(Returner::new(context.clone(), stops.clone()));
        let assignment = Assignment {
            context: context.clone(),
            partitions: partitions.clone(),
            copier: copier.clone(),
            returner: returner.clone(),
        };
        let forwarder = Forwarder::new(context.clone(), partitions.clone(), forwardings.clone());
        let changes = Changes::new(context.clone());
        let ends = Arc::new(Ends::new(context.clone(), partitions.clone()));
        let groups = Arc::new(LinkedGroups::new(context.clone()));
        let reporter = Arc::new(Reporter {
            context: context.clone(),
            partitions: partitions.clone(),
            forwardings,
            groups: groups.clone(),
            notices,
        });
        let transitions = Arc::new(Transitions { context: context.clone(), reporter: reporter.clone() });
        let failovers = Arc::new(Failovers {
            context: context.clone(),
            reporter: reporter.clone(),
            groups: groups.clone(),
        });
        let access = Arc::new(Access::new(context.clone(), published_notices));
        let switches = Arc::new(Switches {
            context: context.clone(),
            reporter: reporter.clone(),
            groups: groups.clone(),
            access: access.clone(),
        });

        let source = &context.source;
        context.spawn(
            "link source",
            source.clone().watch(broker.clone(), link.name.clone(), link.source.clone()),
        );
        context.spawn("link cross-check", source.clone().cross_check());
        context.spawn("link partitions", assignment.run());
        context.spawn("link log starts", copy::follow_log_starts(broker, partitions));
        context.spawn("link ends", ends::watch_failures(ends.clone()));
        context.spawn("link stops", stops.run());
        context.spawn("link copied fences", access::remove_fences(context.clone()));
        context.spawn("link failover", failover::run(failovers.clone()));
        context.spawn("link old primary", failover::old_primary::run(context.clone()));
        context.spawn("link switch", switch::run(switches.clone()));
        context.spawn_while_following("link groups", groups::run(groups.clone()));
        context.spawn_while_following("link topics", catalog::run(context.clone(), reporter.clone()));
        context.spawn_while_following("link access", access::run(access));
        context.spawn_while_following("link transitions", transitions::run(transitions.clone()));
        Self {
            context,
            forwarder,
            changes,
            ends,
            groups,
            reporter,
            transitions,
            failovers,
            switches,
            copier,
            returner,
        }
    }

    pub(crate) fn metrics(&self) -> LinkMetrics {
        LinkMetrics {
            copied_bytes: self.copier.copied_bytes(),
            forwarded_bytes: self.forwarder.forwarded_bytes(),
            returned_bytes: self.returner.returned_bytes(),
            ..metrics::of(&self.reporter)
        }
    }
}
