//! The standby's part in a switch: it copies the last changes of the read-only primary, and then decides.

use std::collections::BTreeMap;
use std::iter::zip;
use std::ops::Range;

use aquifer_image::{Switch, SwitchStage, SwitchStep};
use aquifer_peer::codec::PackedMap;
use aquifer_peer::{Rpc, channels};
use aquifer_types::LogIndex;
use futures::future::try_join;

use super::role::{self, DemoteRequest, FinalLog, cluster_id};
use super::{SWITCH_LIMIT, Switches};
use crate::view::{QUERY_LIMIT, View, within};
use crate::{LinkError, Result, catalog, other};

/// Has the link's name, and an entry that the broker must have applied.
pub(crate) const LAST_POSITIONS: Rpc<PackedMap<(String, LogIndex)>, PackedMap<()>> =
    Rpc::on(&channels::LINK_SWITCH);

impl Switches {
    /// One attempt to complete the switch. The error says what it waits for.
    pub(super) async fn promote(&self, switch: Switch) -> Result<()> {
        let view = self.context.view()?;
        let logs = within(2 * QUERY_LIMIT, self.demote_primary(&view, switch.id)).await?;
        // From here on, the primary's topics and positions are final, so whatever is read from it is too.
        self.follow_topics().await?;
        compare(&self.copied_logs().await?, &logs)?;
        try_join(self.copy_last_positions(), self.access.follow(&view)).await?;
        self.take_step(SwitchStep::Promote(switch.id), "this cluster is the primary").await
    }

    /// Copies the topics, partitions and configs that the primary has now, without waiting for the next round.
    pub(super) async fn follow_topics(&self) -> Result<()> {
        let view = View::read(self.context.view()?.client.clone()).await?;
        LinkError::join(catalog::follow(&self.context, &view).await?)
    }

    /// Makes the primary read-only, and returns its logs once they are final.
    async fn demote_primary(&self, view: &View, id: LogIndex) -> Result<Vec<FinalLog>> {
        let own = cluster_id(&self.context.broker.image());
        let Some(theirs) = role::query(view, &self.context.name, &own).await? else {
            role::demote(view, &self.context.name, &DemoteRequest { standby: own, switch: Some(id) }).await?;
            return Err(other("the primary has just become read-only"));
        };
        let is_this_switch = theirs.switch == Some(Switch { id, stage: SwitchStage::Demoting });
        match theirs.final_logs {
            Some(logs) if is_this_switch => logs.map_err(|reason| other(reason).about("on the primary")),
            _ => Err(other("the primary has a link to this cluster that is not part of this switch")),
        }
    }

    /// The copies, with the ids that their topics have on the primary.
    async fn copied_logs(&self) -> Result<Vec<FinalLog>> {
        let image = self.context.broker.image();
        let topics: Vec<_> = image.linked_topics(&self.context.name).collect();
        let progress =
            self.reporter.gather(Some(topics.iter().map(|(topic, _)| topic.id).collect()), &image).await;
        let mut logs = Vec::new();
        for (topic, link) in topics {
            let offsets = progress.settled_offsets(topic, link.state)?;
            logs.push(FinalLog { topic: topic.name.to_string(), id: link.source_id, offsets });
        }
        Ok(logs)
    }

    async fn copy_last_positions(&self) -> Result<()> {
        let broker = &self.context.broker;
        let request = &(self.context.name.to_string(), broker.image().applied());
        let copied = broker.ask_coordinators(|node| async move {
            match broker.peers_for(node) {
                Some(peers) => LAST_POSITIONS.call(peers, node, request, SWITCH_LIMIT).await.map_err(other),
                None => self.groups.copy_last_positions().await,
            }
        });
        copied.await.map(drop).map_err(|error| error.about("the last positions are not copied"))
    }

    /// The link is the only record of the result, so it remains until the old primary has read it.
    pub(super) async fn end_when_followed(&self, switch: Switch) -> Result<()> {
        let own = cluster_id(&self.context.broker.image());
        match role::query(&*self.context.view()?, &self.context.name, &own).await? {
            Some(theirs) if theirs.switch == Some(Switch { stage: SwitchStage::Demoting, ..switch }) => {
                Err(other("the old primary does not follow yet; run `aquifer link status` there"))
            }
            Some(theirs) if !theirs.has_failed_over => {
                self.take_step(SwitchStep::End(switch), "the old primary is the standby").await
            }
            _ => Err(other(
                "the link of the old primary was deleted or has failed over, so both clusters may accept writes; start no \
                 applications here, and see docs/operate/standby.md#an-interrupted-switch",
            )),
        }
    }
}

/// Checks that the copies are the primary's logs, and no others.
fn compare(copies: &[FinalLog], originals: &[FinalLog]) -> Result<()> {
    let mut copies: BTreeMap<_, _> = copies.iter().map(|copy| (&copy.topic, copy)).collect();
    let ends = |offsets: &[Range<i64>]| Vec::from_iter(offsets.iter().map(|range| range.end));
    for FinalLog { topic, id, offsets } in originals {
        let has_deleted_records =
            |copy: &FinalLog| zip(&copy.offsets, offsets).any(|(ours, theirs)| ours.start < theirs.start);
        let reason = match copies.remove(topic) {
            None => "has no copy",
            Some(copy) if copy.id != *id => "was created again on the primary",
            Some(copy) if ends(&copy.offsets) != ends(offsets) => {
                "has records or partitions that are not copied yet"
            }
            Some(copy) if has_deleted_records(copy) => "still has records that the primary has deleted",
            Some(_) => continue,
        };
        return Err(other(format!("topic '{topic}' {reason}")));
    }
    match copies.into_keys().next() {
        Some(topic) => Err(other(format!("the primary lacks topic '{topic}'"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use aquifer_runtime::Random;
    use aquifer_types::TopicId;

    use super::*;

    fn log(topic: &str, id: u64, ends: &[i64]) -> FinalLog {
        let offsets = ends.iter().map(|end| 0..*end).collect();
        FinalLog { topic: topic.to_owned(), id: TopicId(Random::seeded(id).uuid()), offsets }
    }

    #[test]
    fn every_difference_from_the_primary_prevents_the_promotion() {
        let copies = [log("a", 1, &[3, 7])];
        assert_eq!(compare(&copies, &copies), Ok(()));
        for originals in [
            vec![log("a", 1, &[3, 8])],
            vec![log("a", 1, &[3, 6])],
            vec![log("a", 1, &[3, 7, 0])],
            vec![log("a", 2, &[3, 7])],
            vec![log("a", 1, &[3, 7]), log("b", 2, &[0])],
            vec![FinalLog { offsets: vec![0..3, 2..7], ..log("a", 1, &[]) }],
            vec![],
        ] {
            assert!(compare(&copies, &originals).is_err(), "{originals:?}");
        }
    }
}
