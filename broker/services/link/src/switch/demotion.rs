//! The primary's part in a switch: it becomes read-only, reports its final logs, and then applies the standby's decision.

use std::sync::Arc;

use aquifer_image::{
    ChangeLink, Demotion, Image, Level, LinkChange, LinkState, Switch, SwitchStage, SwitchStep,
    check_topic_name,
};
use aquifer_types::{LeaderEpoch, LogIndex};

use super::Switches;
use super::role::{self, DemoteRequest, FinalLog, RemoteLink, cluster_id};
use crate::broker::Broker;
use crate::catalog::EPOCH_DISTANCE;
use crate::failures::CONNECTION;
use crate::text::listed;
use crate::topics::selects;
use crate::view::{QUERY_LIMIT, View, connect, within};
use crate::{ErrorKind, Result, other, tools};

pub(super) fn check_level(image: &Image) -> Result<()> {
    if image.level() >= Level::SWITCH {
        Ok(())
    } else {
        Err(other(
            "a switch needs aquifer.version 13; upgrade all nodes, and run `aquifer feature upgrade --all`",
        ))
    }
}

/// Makes this cluster read-only, or only checks that it could become the standby. Returns the topics that this concerns.
pub(crate) async fn demote(broker: &Broker, name: &str, request: DemoteRequest) -> Result<Vec<String>> {
    // The name becomes part of a path.
    check_topic_name(name).map_err(|_| other("the name of the link is invalid"))?;
    let image = broker.current_image().await?;
    check_level(&image)?;
    let (view, theirs) =
        within(QUERY_LIMIT, read_standby(broker, name, &request.standby)).await.map_err(|error| {
            error.about(format_args!("it cannot follow the standby with its own file {name}.properties, which must have the standby's addresses"))
        })?;
    let confirmed = request.switch.map(|id| Switch { id, stage: SwitchStage::Promoting });
    if confirmed.is_some() && theirs.switch != confirmed {
        return Err(other("the standby does not confirm the switch"));
    }
    let demotion = plan(&image, &view, theirs, request.switch.unwrap_or(LogIndex(0)), broker.now_ms());
    let change = LinkChange::Switch(SwitchStep::Demote(Box::new(demotion)));
    let mut planned = Image::clone(&image);
    let command = ChangeLink { name: name.to_owned(), change: change.clone() };
    planned.apply(planned.applied().next(), &command.into()).map_err(other)?;
    if request.switch.is_some() {
        broker.change(name, change).await?;
    }
    Ok(planned.linked_topics(name).map(|(topic, _)| topic.name.to_string()).collect())
}

/// Reads the standby through this cluster's own file, and checks that this cluster could copy it.
async fn read_standby(broker: &Broker, name: &str, standby: &str) -> Result<(View, RemoteLink)> {
    let view = View::read(Arc::new(connect(broker.source_config(name)?.0)?)).await?;
    if view.cluster != standby {
        return Err(ErrorKind::Configuration.error(format!(
            "bootstrap.servers in the link's file leads to cluster {}, but the standby is cluster {standby}",
            view.cluster
        )));
    }
    let theirs = role::query(&view, name, &cluster_id(&broker.image())).await?;
    let theirs = theirs.ok_or_else(|| other("the other cluster is not a standby of this one"))?;
    let missing = tools::missing_permissions(&view, &theirs.settings).await?;
    if !missing.is_empty() {
        return Err(ErrorKind::Permission
            .error(format!("the link's user lacks permissions there: {}", listed(missing))));
    }
    Ok((view, theirs))
}

fn plan(image: &Image, standby: &View, theirs: RemoteLink, id: LogIndex, now_ms: i64) -> Demotion {
    let ids =
        standby.topics.iter().filter_map(|(name, topic)| Some((image.topic_by_name(name)?.id, topic.id)));
    Demotion {
        id,
        source: standby.cluster.clone(),
        source_producer: theirs.next_producer,
        settings: theirs.settings,
        skipped: theirs.skipped,
        source_ids: ids.filter(|(own, theirs)| own != theirs).collect(),
        now_ms,
    }
}

/// What has become of a switch on the standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Undecided,
    Promoted,
    Cancelled,
    /// The standby has failed over or has lost its link, so it may accept writes although it lacks records.
    Abandoned,
}

fn outcome(id: LogIndex, standby: Option<&RemoteLink>) -> Outcome {
    let Some(standby) = standby.filter(|link| !link.has_failed_over) else { return Outcome::Abandoned };
    match standby.switch.map(|switch| (switch.stage, switch.id == id)) {
        Some((SwitchStage::Promoting, true)) => Outcome::Undecided,
        Some((SwitchStage::Promoted, true)) => Outcome::Promoted,
        Some((SwitchStage::Promoting, false)) | None => Outcome::Cancelled,
        Some((SwitchStage::Promoted, false) | (SwitchStage::Demoting, _)) => Outcome::Abandoned,
    }
}

impl Switches {
    /// The logs of the demoted topics. The error says why they can still change, or why this cluster could not follow.
    pub(crate) async fn final_logs(&self, image: &Image) -> Result<Vec<FinalLog>> {
        let link = self.context.link(image)?;
        let selected: Vec<_> = image.topics().filter(|topic| selects(link, &topic.name)).collect();
        let progress =
            self.reporter.gather(Some(selected.iter().map(|topic| topic.id).collect()), image).await;
        if let Some(((_, error), nodes)) = progress.failures.iter().find(|((task, _), _)| task == CONNECTION)
        {
            return Err(error
                .clone()
                .about(format_args!("broker {} cannot reach the standby", listed(nodes))));
        }
        if let Some((node, reason)) = progress.silent.first() {
            return Err(other(format!("broker {node} does not report its progress: {reason}")));
        }
        let mut logs = Vec::new();
        for topic in selected {
            if topic.link.is_none() {
                return Err(other(format!("topic '{}' was created during the switch", topic.name)));
            }
            let offsets = progress.settled_offsets(topic, LinkState::Demoting)?;
            logs.push(FinalLog { topic: topic.name.to_string(), id: topic.id, offsets });
        }
        if progress.has_pending_positions {
            return Err(other(
                "an open transaction has positions of a group; `aquifer transaction list` shows it",
            ));
        }
        Ok(logs)
    }

    /// Applies the standby's decision. The error says why the topics remain read-only.
    pub(super) async fn await_result(&self, switch: Switch) -> Result<()> {
        let view = self.context.view()?;
        let standby =
            role::query(&view, &self.context.name, &cluster_id(&self.context.broker.image())).await?;
        match outcome(switch.id, standby.as_ref()) {
            Outcome::Undecided => {
                Err(other("the standby has not decided the switch yet; run `aquifer link status` there"))
            }
            Outcome::Promoted => {
                let epochs = view.topics.values().flat_map(|topic| &topic.leaders).map(|(_, epoch)| *epoch);
                let first_epoch = LeaderEpoch(epochs.fold(0, i32::max).saturating_add(EPOCH_DISTANCE));
                let has_copied_users = standby.is_some_and(|link| link.has_copied_users);
                let step = SwitchStep::Follow { id: switch.id, first_epoch, has_copied_users };
                self.take_step(step, "this cluster is the standby").await
            }
            Outcome::Cancelled => {
                self.take_step(SwitchStep::End(switch), "this cluster remains the primary").await
            }
            Outcome::Abandoned => Err(other(
                "the standby has failed over or its link was deleted, so the topics remain read-only; see \
                 docs/operate/standby.md#an-interrupted-switch",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use aquifer_image::SwitchStage::{Demoting, Promoted, Promoting};
    use aquifer_image::{LinkSettings, Selection};

    use super::*;

    const ID: LogIndex = LogIndex(7);

    fn standby(switch: Option<(SwitchStage, LogIndex)>) -> RemoteLink {
        let settings = LinkSettings {
            topics: Selection::default(),
            groups: Selection::default(),
            copies_access: true,
            bytes_per_second: 1,
            standby: true,
        };
        RemoteLink {
            source: String::new(),
            settings,
            skipped: Vec::new(),
            switch: switch.map(|(stage, id)| Switch { id, stage }),
            has_failed_over: false,
            has_copied_users: false,
            next_producer: 0,
            final_logs: None,
        }
    }

    #[test]
    fn the_old_primary_is_released_only_while_the_standby_is_read_only() {
        for (switch, expected) in [
            (Some((Promoting, ID)), Outcome::Undecided),
            (Some((Promoted, ID)), Outcome::Promoted),
            (None, Outcome::Cancelled),
            (Some((Promoting, LogIndex(8))), Outcome::Cancelled),
            (Some((Promoted, LogIndex(8))), Outcome::Abandoned),
            (Some((Demoting, ID)), Outcome::Abandoned),
        ] {
            assert_eq!(outcome(ID, Some(&standby(switch))), expected, "{switch:?}");
        }
        let failed_over = RemoteLink { has_failed_over: true, ..standby(None) };
        assert_eq!([outcome(ID, Some(&failed_over)), outcome(ID, None)], [Outcome::Abandoned; 2]);
    }
}
