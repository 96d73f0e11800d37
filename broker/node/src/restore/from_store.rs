//! `aquifer restore`

use std::collections::BTreeSet;

use aquifer_cli::Outcome;
use aquifer_daemon::runtime;
use aquifer_kafka_client::When;
use aquifer_partition::{filler, lost_filler};
use aquifer_quorum::create_from_image;
use aquifer_recovery::{RestoreOptions, RestorePlan, RestoreTarget};
use aquifer_runtime::{Clock, Random};
use aquifer_settings::Settings;
use aquifer_types::{LogIndex, NodeId};

use super::arguments::Restore;
use super::node::{Controller, open_existing};
use super::restore_report::RestoreReport;
use super::running::Watched;
use super::{dialog, guards};
use crate::executor::block_on;

/// Runs `aquifer restore`.
pub(crate) fn run(arguments: &Restore) -> Outcome {
    let controller = Controller::load(&arguments.common.installed)?;
    let runtime = runtime()?;
    let outcome = block_on(&runtime, restore(arguments, &controller));
    // A store that does not respond must not keep the process from exiting.
    runtime.shutdown_background();
    outcome
}

async fn restore(arguments: &Restore, controller: &Controller) -> Outcome {
    let (common, settings, clock) = (&arguments.common, &controller.settings, Clock::system());
    let brokers = first_brokers(settings, &arguments.brokers);
    let mut refusals = check_host(settings).await;
    refusals.extend(brokers.clone().err());
    dialog::refuse(common, &refusals)?;

    let storage = controller.storage()?;
    let options = RestoreOptions {
        secret: storage.journal.secret.clone(),
        point: arguments.point.map(LogIndex),
        at_ms: arguments.at.map(|When(at_ms)| at_ms),
        removal_delay_ms: storage.streams.removal_delay_ms,
        accept_missing: arguments.accept_missing,
    };
    let plan = RestorePlan::new(&open_existing(&storage).await?, options).await?;
    let cluster = plan.image.cluster_id().unwrap_or_default();
    guards::check_cluster(settings, cluster, plan.store.url())?;
    let watched = Watched::stores(plan.stores(), &storage, common).await?;
    refusals.extend(watched.refusal.clone());
    dialog::refuse(common, &refusals)?;
    let (brokers, offset_gap) = (brokers.unwrap_or_default(), arguments.offset_gap);
    let target = RestoreTarget { brokers, offset_gap, filler, lost_filler };
    let mut report = RestoreReport::new(&plan, arguments, &target, refusals, clock.wall_ms());
    report.has_running_cluster = watched.has_running_cluster();
    if !dialog::review(common, &report, "Restore the cluster from this point?")? {
        return Ok(());
    }
    // The confirmation may have taken long.
    dialog::refuse(common, &check_host(settings).await)?;
    watched.check_again(common).await?;

    let incomplete = |error: &dyn std::error::Error| {
        format!(
            "the restore is incomplete: {error}\nThe old cluster may already be fenced. Fix the error, empty metadata.dir and run \
             this command again"
        )
    };
    let random = Random::from_os();
    let image = Box::pin(plan.execute(&target, &clock, &random)).await.map_err(|error| incomplete(&error))?;
    create_from_image(&settings.metadata_dir, settings.node, &controller.address(), &image)
        .map_err(|error| incomplete(&error))?;
    dialog::finish(common, &report, &report.next_steps(settings.node))
}

async fn check_host(settings: &Settings) -> Vec<String> {
    let mut refusals = Vec::from_iter(guards::check_stopped(settings).await.err());
    refusals.extend(guards::check_empty(settings));
    refusals.extend(guards::check_writable(&settings.metadata_dir).err());
    refusals
}

/// The brokers that lead the partitions when the restored cluster starts.
fn first_brokers(settings: &Settings, given: &[u32]) -> Result<BTreeSet<NodeId>, String> {
    let (node, brokers) = (settings.node, given.iter().copied().map(NodeId).collect::<BTreeSet<_>>());
    if !settings.roles.broker && (brokers.is_empty() || brokers.contains(&node)) {
        return Err(format!(
            "node {node} is not a broker; list the ids of the brokers, and only those, in --brokers"
        ));
    }
    if settings.cluster.internal.is_none() && brokers.iter().any(|broker| *broker != node) {
        return Err(format!(
            "node {node} has no internal port, so the other nodes in --brokers could not join it; omit --brokers, or configure \
             a CONTROLLER listener"
        ));
    }
    Ok(if brokers.is_empty() { BTreeSet::from([node]) } else { brokers })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::node::configured;
    use super::*;

    #[test]
    fn the_first_brokers_must_be_able_to_join() {
        let standalone = configured(Path::new("/d"), &[]).expect("valid").settings;
        assert_eq!(first_brokers(&standalone, &[]), Ok(BTreeSet::from([NodeId(1)])));
        assert!(first_brokers(&standalone, &[1, 2]).expect_err("no port").contains("no internal port"));

        let options = ["process.roles=controller", "listeners=CONTROLLER://127.0.0.1:9093"];
        let dedicated = configured(Path::new("/d"), &options).expect("valid").settings;
        assert_eq!(first_brokers(&dedicated, &[3, 2, 3]), Ok(BTreeSet::from([NodeId(2), NodeId(3)])));
        for given in [&[][..], &[1, 2]] {
            assert!(first_brokers(&dedicated, given).expect_err("no broker").contains("is not a broker"));
        }
    }
}
