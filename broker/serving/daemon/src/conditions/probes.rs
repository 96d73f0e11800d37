//! The probes. They run every second and for every health check, so they read only memory.

use std::sync::Arc;

use aquifer_image::{DiskFinding, Erasure, Image};
use aquifer_kafka_client::{Condition, Finding, backlog_finding, rejection_finding, spool_findings};
use aquifer_runtime::{Clock, Resolver};
use aquifer_server::ConnectionUsage;
use aquifer_stream::{Streams, object_key};
use aquifer_types::{Counted, NodeId};

use super::{Monitor, copies, id};
use crate::health::StartedLayers;
use crate::metrics::{BrokerLayers, Certificate};

/// The part of `max.connections` above which a broker warns.
const CONNECTIONS_PERCENT: usize = 80;

pub(super) fn run(monitor: &Monitor, layers: Option<&StartedLayers>) -> Vec<Finding> {
    let (node, now_ms) = (id(monitor.node), Clock::system().wall_ms());
    let mut found = Vec::from_iter(readiness(node, layers));
    // In this order, a finding that is being moved to its report is seen at least once.
    found.extend(monitor.unwritten_findings.lock().iter().map(|it| failed_disk(monitor.node, it)));
    found.extend_from_slice(&monitor.suspect_disks.lock());
    found.extend(blocked_takeovers(monitor));
    found.extend(name_resolution(node));
    let Some(StartedLayers { page, .. }) = layers else { return found };

    found.extend(
        page.certificates.iter().filter_map(|(listener, it)| unusable_crl(node, listener, it, now_ms)),
    );
    found.extend(
        page.certificates.iter().filter_map(|(listener, it)| refused_certificate(node, listener, it)),
    );
    found.extend(page.identity_providers.iter().filter_map(|(listener, provider)| {
        let message = format!("listener '{listener}': {}", provider.problem()?);
        Some(Condition::IDENTITY_PROVIDER_UNAVAILABLE.found_on(node, message))
    }));
    found.extend(clock_skew(node, &page.clock));
    let image = page.broker.as_ref().map(|broker| broker.metadata.image());
    let Some(image) = image.or_else(|| Some(Arc::new(page.quorum.as_ref()?.image()))) else { return found };
    if let Some(broker) = &page.broker {
        found.extend(uploads(node, &broker.streams));
        found.extend(avoided_servers(node, &broker.streams, &image));
        found.extend(below_min_insync_replicas(node, broker));
        found.extend(damaged_objects(node, &broker.streams));
        found.extend(missing_objects(node, &broker.streams));
        found.extend(late_compactions(node, broker));
        found.extend(broken_restore_point(broker, &image));
        found.extend(overdue_restore_point(broker, &image));
        found.extend(links(node, broker));
        found.extend(tables(node, broker));
        found.extend(directory_problem(node, broker));
        found.extend(connections(node, &broker.server.connection_usage()));
    }
    for (owner, finding) in image.disk_findings() {
        let finding = failed_disk(owner, finding);
        if !found.iter().any(|known| known.is(Condition::DISK_SUSPECT) && known.node == finding.node) {
            found.push(finding);
        }
    }
    found.extend(degraded_brokers(&image));
    found.extend(offline_partitions(&image));
    found.extend(copies::of_wals(&image, monitor.is_mirrored.then_some(monitor.node)));
    found.extend(copies::of_spools(&image, &monitor.spool_repair));
    found.extend(late_erasures(image.pending_erasures().map(|(_, erasure)| erasure), page.clock.wall_ms()));
    found
}

fn readiness(node: i32, layers: Option<&StartedLayers>) -> Option<Finding> {
    let Some(layers) = layers else {
        let message = "running, but still starting or repairing itself; its log shows what it is waiting for";
        return Some(Condition::NODE_STARTING.found_on(node, message));
    };
    Some(Finding::not_ready(node, &layers.ready().err()?))
}

fn name_resolution(node: i32) -> Option<Finding> {
    let trouble = Resolver::system().trouble()?;
    let message = format!(
        "{trouble}, so connections use the last known addresses; check the name servers in /etc/resolv.conf"
    );
    Some(Condition::NAME_RESOLUTION_DEGRADED.found_on(node, message))
}

fn connections(node: i32, usage: &ConnectionUsage) -> Option<Finding> {
    let ConnectionUsage { listener, open, limit } = usage;
    let place = listener.as_ref().map(|name| format!(" on listener '{name}'")).unwrap_or_default();
    (usage.percent() > CONNECTIONS_PERCENT).then(|| {
        let message = format!(
            "{open} of at most {limit} client connections are open{place}; raise max.connections, or find the clients that open too many"
        );
        Condition::CONNECTIONS_NEAR_LIMIT.found_on(node, message)
    })
}

fn failed_disk(node: NodeId, finding: &DiskFinding) -> Finding {
    super::suspect_disk(node, finding.directory.as_ref(), &finding.text, &[])
}

fn blocked_takeovers(monitor: &Monitor) -> impl Iterator<Item = Finding> {
    let blocked = monitor.takeovers.borrow().as_ref().map(aquifer_mirror::Takeovers::blocked);
    blocked.into_iter().flatten().map(|(owner, reason)| {
        Condition::TAKEOVER_BLOCKED
            .found_on(id(owner), format!("the takeover of its WAL is blocked: {reason}"))
    })
}

fn refused_certificate(node: i32, listener: &str, certificate: &Certificate) -> Option<Finding> {
    let reason = certificate.refusal()?;
    if certificate.crl_reload_failure().as_ref() == Some(&reason) {
        // `crl-unusable` reports it.
        return None;
    }
    let message = format!("listener '{listener}' keeps its previous certificates: {reason}");
    Some(Condition::CERTIFICATE_REFUSED.found_on(node, message))
}

fn unusable_crl(node: i32, listener: &str, certificate: &Certificate, now_ms: i64) -> Option<Finding> {
    let problem = match certificate.crl_reload_failure() {
        Some(reason) => format!("cannot reload its revocation lists, and ignores new revocations: {reason}"),
        None => format!(
            "lacks a current list: {}",
            certificate.truststore()?.revocations()?.problems(now_ms / 1000).next()?
        ),
    };
    Some(Condition::CRL_UNUSABLE.found_on(node, format!("listener '{listener}' {problem}")))
}

fn uploads(node: i32, streams: &Streams) -> Vec<Finding> {
    let (spool, stats) = (streams.spool_status().unwrap_or_default(), streams.stats());
    let rejection = streams.store_rejection();
    let is_unavailable = streams.outage().is_some() && rejection.is_none();
    let mut found = spool_findings(Some(node), is_unavailable, spool.room_bytes, spool.unreadable_objects);
    found.extend(rejection.map(|cause| rejection_finding(node, &cause, spool.room_bytes)));
    found.extend(streams.store_mismatch().map(|reason| Condition::STORE_MISMATCH.found_on(node, reason)));
    found.extend(streams.merge_concern().map(|reason| Condition::MERGES_BEHIND.found_on(node, reason)));
    found.extend(backlog_finding(Some(node), stats.unoffloaded_bytes, stats.unoffloaded_limit_bytes));
    found
}

fn avoided_servers(node: i32, streams: &Streams, image: &Image) -> Option<Finding> {
    let servers = streams.stores().current(image).servers().into_iter();
    let avoided: Vec<_> =
        servers.filter_map(|server| Some(format!("{}: {}", server.name, server.problem?))).collect();
    (!avoided.is_empty()).then(|| {
        let message = format!(
            "not using {} of the object store: {}",
            Counted(avoided.len(), "server"),
            avoided.join("; ")
        );
        Condition::STORE_SERVER_AVOIDED.found_on(node, message)
    })
}

fn below_min_insync_replicas(node: i32, broker: &BrokerLayers) -> Option<Finding> {
    let count = broker.partitions.open().iter().filter(|it| it.is_below_min_insync_replicas()).count();
    (count > 0).then(|| {
        let message = format!(
            "writes with acks=all fail in {}; start or resume brokers, or lower min.insync.replicas",
            Counted(count, "partition")
        );
        Condition::BELOW_MIN_INSYNC.found_on(node, message)
    })
}

fn damaged_objects(node: i32, streams: &Streams) -> Option<Finding> {
    let objects = streams.tier().cold.damaged_objects();
    let message = format!(
        "found {} in the store, starting with '{}'; {}",
        Counted(objects.len(), "damaged object"),
        object_key(*objects.first()?),
        remedy_for_objects(streams, "aquifer store verify --checksums")
    );
    Some(Condition::OBJECT_DAMAGED.found_on(node, message))
}

fn missing_objects(node: i32, streams: &Streams) -> Option<Finding> {
    let objects = streams.tier().missing_objects();
    let message = format!(
        "the store lacks {}, starting with '{}'; {}",
        Counted(objects.len(), "needed object"),
        object_key(*objects.first()?),
        remedy_for_objects(streams, "aquifer store verify")
    );
    Some(Condition::OBJECT_MISSING.found_on(node, message))
}

fn remedy_for_objects(streams: &Streams, verification: &str) -> String {
    match &*streams.tier().counters.healing_error.lock() {
        Some(error) => format!(
            "do not delete or replace this broker's wal.dir, because its disk cache has copies that it cannot upload: {error}; \
             `{verification}` lists the objects"
        ),
        None => format!(
            "run `{verification}`, and copy the objects that no disk cache has back from a replica of \
             the store"
        ),
    }
}

fn clock_skew(node: i32, clock: &Clock) -> Option<Finding> {
    let guard = clock.guard().filter(|guard| guard.is_skewed())?;
    let (seconds, direction) =
        (guard.skew_ms().unsigned_abs() / 1_000, if guard.skew_ms() > 0 { "ahead of" } else { "behind" });
    let rest = match guard.is_uncertain() {
        true => {
            "another node or its own earlier time, so deletions by age and log compaction wait; check NTP on all hosts"
        }
        false => "the other nodes, whose time the node uses instead; check NTP on that host",
    };
    Some(Condition::CLOCK_SKEW.found_on(node, format!("the host's clock is {seconds} s {direction} {rest}")))
}

fn broken_restore_point(broker: &BrokerLayers, image: &Image) -> Option<Finding> {
    Some(Condition::RESTORE_POINT_BROKEN.found(format!(
        "the store lacks objects of restore point {}, so a restore needs --accept-missing; free or add space so \
         that a new point can be written, and run `aquifer store verify` to list the records that a restore would lose",
        broker.recovery.broken_point(image)?.id
    )))
}

fn overdue_restore_point(broker: &BrokerLayers, image: &Image) -> Option<Finding> {
    Some(Condition::RESTORE_POINT_OVERDUE.found(format!(
        "no restore point has been written for {} s, so a restore would lack the later writes, and deleted \
         data is not freed unless the store is full; run `aquifer store status`, and read the reason in the brokers' logs",
        broker.journal.overdue(image)?.as_secs()
    )))
}

fn links(node: i32, broker: &BrokerLayers) -> impl Iterator<Item = Finding> {
    broker.links.metrics().into_iter().flat_map(move |link| {
        let conditions = [
            (link.stopped_partitions > 0, Condition::LINK_STOPPED, "has stopped partitions"),
            (link.is_source_behind(), Condition::LINK_SOURCE_BEHIND, "does not keep its source current"),
            (link.is_switching, Condition::SWITCH_UNFINISHED, "has not finished its switch"),
            (link.is_standby_behind, Condition::STANDBY_BEHIND, "has no current copy of its source"),
            (
                link.is_source_unfenced,
                Condition::SOURCE_NOT_FENCED,
                "has failed over, and cannot fence its source",
            ),
        ];
        conditions.into_iter().filter(|(holds, ..)| *holds).map(move |(_, condition, what)| {
            let name = &link.link;
            condition.found_on(
                node,
                format!("link '{name}' {what}; run `aquifer link status {name}` for the remedy"),
            )
        })
    })
}

/// The message names no table, because a user who may see it need not have a permission on the topic.
fn tables(node: i32, broker: &BrokerLayers) -> impl Iterator<Item = Finding> {
    let owned = broker.tables.owned();
    let paused = owned.iter().filter(|table| table.error.is_some()).count();
    let degraded = owned.iter().filter(|table| !table.warnings.is_empty()).count();
    let conditions =
        [(paused, Condition::TABLE_PAUSED, "an error"), (degraded, Condition::TABLE_DEGRADED, "a warning")];
    conditions.into_iter().filter(|(count, ..)| *count > 0).map(move |(count, condition, what)| {
        condition.found_on(
            node,
            format!("{} with {what}; run `aquifer table status` for the remedy", Counted(count, "table")),
        )
    })
}

fn directory_problem(node: i32, broker: &BrokerLayers) -> Option<Finding> {
    match broker.directory.as_ref()?.health() {
        Ok(problems) if problems.is_empty() => None,
        Ok(problems) => Some(Condition::DIRECTORY_DEGRADED.found_on(node, problems.join("; "))),
        Err(error) => {
            let message = format!(
                "cannot use the LDAP directory, and refuses its users after ldap.cache.max.age.ms: {error}"
            );
            Some(Condition::DIRECTORY_UNAVAILABLE.found_on(node, message))
        }
    }
}

fn degraded_brokers(image: &Image) -> impl Iterator<Item = Finding> {
    // A symptom that prevents work also explains why a broker is offline.
    let relevant =
        image.degraded_brokers().filter(|(node, symptom)| image.is_live(*node) || symptom.prevents_work());
    relevant.map(|(node, symptom)| Finding::degraded(id(node), &symptom.to_string()))
}

fn offline_partitions(image: &Image) -> Option<Finding> {
    let offline = image.partitions_without_leader();
    (offline > 0).then(|| {
        let partitions = Counted(offline, "partition");
        Condition::PARTITIONS_OFFLINE.found(format!("{partitions} without a leader; start the offline nodes"))
    })
}

fn late_compactions(node: i32, broker: &BrokerLayers) -> Option<Finding> {
    let count = broker.eraser.late_compactions();
    (count > 0).then(|| {
        let partitions = Counted(count, "partition");
        Condition::COMPACTION_LATE.found_on(
            node,
            format!("compaction is overdue in {partitions}; run `aquifer erase status` for the reason"),
        )
    })
}

pub(super) fn late_erasures<'a>(pending: impl Iterator<Item = &'a Erasure>, now_ms: i64) -> Option<Finding> {
    let late = pending.filter(|erasure| now_ms > erasure.deadline_ms - erasure.delay_ms() / 4).count();
    (late > 0).then(|| {
        Condition::ERASURE_LATE.found(format!(
            "{} close to or past the deadline; run `aquifer erase status`, and remove the obstacles that it lists",
            Counted(late, "erasure")
        ))
    })
}
