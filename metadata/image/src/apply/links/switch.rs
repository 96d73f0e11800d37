//! The steps of a planned switch. At no time do both clusters accept writes to a topic of the link.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_types::{LeaderEpoch, LogIndex};
use imbl::OrdSet;

use super::{Applied, Editor, refuse};
use crate::{Demotion, LinkState, Security, Switch, SwitchStage, SwitchStep, TopicLink, is_internal};

/// Kafka's code of an ACL that grants a permission.
const ALLOW: i8 = 3;

impl Editor<'_> {
    pub(super) fn switch(&mut self, step: &SwitchStep) -> Applied {
        match *step {
            SwitchStep::Begin => self.begin_switch(),
            SwitchStep::Demote(_) => unreachable!("it creates the link"),
            SwitchStep::Promote(id) => self.promote_all(id),
            SwitchStep::Follow { id, first_epoch, has_copied_users } => {
                self.follow_all(id, first_epoch)?;
                self.hand_over_access(has_copied_users);
                Ok(())
            }
            SwitchStep::End(switch) => self.end_switch(switch),
        }
    }

    fn check_switch(&mut self, id: LogIndex, stage: SwitchStage) -> Applied {
        if self.link().switch == Some(Switch { id, stage }) {
            Ok(())
        } else {
            refuse(format!("the switch of link '{}' has changed meanwhile", self.name))
        }
    }

    fn check_all_follow(&self) -> Applied {
        for (topic, link) in self.image.linked_topics(self.name) {
            if link.state != LinkState::Following || !link.stopped.is_empty() {
                return refuse(format!("topic '{}' does not follow the primary", topic.name));
            }
        }
        Ok(())
    }

    fn begin_switch(&mut self) -> Applied {
        self.check_all_follow()?;
        let id = self.image.applied;
        let link = self.link();
        if !link.settings.standby || !link.copies() {
            return refuse(format!("link '{}' is not that of a standby", link.name));
        }
        link.switch.get_or_insert(Switch { id, stage: SwitchStage::Promoting });
        Ok(())
    }

    pub(super) fn demote(&mut self, demotion: &Demotion) -> Applied {
        let Demotion { id, source, source_producer, settings, skipped, source_ids, now_ms } = demotion;
        self.create(source, *source_producer, settings)?;
        self.link().switch = Some(Switch { id: *id, stage: SwitchStage::Demoting });
        let source_ids: BTreeMap<_, _> = source_ids.iter().copied().collect();
        let selected =
            self.image.topics().filter(|it| !is_internal(&it.name) && settings.topics.contains(&it.name));
        for topic_id in selected.map(|topic| topic.id).collect::<Vec<_>>() {
            let topic = self.topic_mut(topic_id);
            let name = topic.name.to_string();
            if skipped.contains(&name) {
                self.link().skipped.insert(name);
                continue;
            }
            if let Some(other) = &topic.link {
                return refuse(format!(
                    "topic '{name}' still belongs to link '{}'; detach the topic, or delete that link",
                    other.link
                ));
            }
            let source_id = source_ids.get(&topic_id).copied().unwrap_or(topic_id);
            let link = TopicLink {
                state: LinkState::Demoting,
                synced_ms: *now_ms,
                ..self.new_topic_link(source_id)
            };
            self.topic_mut(topic_id).link = Some(Arc::new(link));
        }
        Ok(())
    }

    fn promote_all(&mut self, id: LogIndex) -> Applied {
        self.check_switch(id, SwitchStage::Promoting)?;
        self.check_all_follow()?;
        for topic_id in self.topic_ids() {
            self.topic_mut(topic_id).link = None;
        }
        let link = self.link();
        link.switch = Some(Switch { id, stage: SwitchStage::Promoted });
        // The copied ACLs are this cluster's own from now on, even those that look like a fence.
        link.acls.clear();
        Ok(())
    }

    fn follow_all(&mut self, id: LogIndex, first_epoch: LeaderEpoch) -> Applied {
        self.check_switch(id, SwitchStage::Demoting)?;
        self.link().switch = None;
        let applied = self.image.applied;
        for topic_id in self.topic_ids() {
            // A leader that is handing a partition over would take the new epoch for the end of that move.
            if self.image.partitions_of(topic_id).any(|(_, partition)| partition.moving.is_some()) {
                return refuse(format!("a partition of topic '{}' is moving", self.topic_mut(topic_id).name));
            }
            let demoted_epoch = self.image.partitions_of(topic_id).map(|(_, it)| it.leader_epoch).max();
            let first_epoch = first_epoch.max(demoted_epoch.unwrap_or_default().next());
            self.edit(topic_id, |link| {
                link.state = LinkState::Following;
                link.since = applied;
                link.first_epoch = first_epoch;
                link.demoted_epoch = demoted_epoch;
            });
            // The repairs of an earlier failover are complete, because the new primary has copied them.
            self.topic_mut(topic_id).failover_offsets.clear();
            super::topics::raise_to_first_epoch(self.image, topic_id);
        }
        Ok(())
    }

    /// Records this cluster's grants, quotas and users as copies, so that the link deletes those that the new primary has revoked
    /// before the first round. Denials are left out, because the link removes a copied one that looks like a fence.
    fn hand_over_access(&mut self, has_copied_users: bool) {
        if !self.link().settings.copies_access {
            return;
        }
        let Security { mut acls, mut quotas, scram, .. } = self.image.security().clone();
        let mut users: OrdSet<_> = scram.keys().cloned().collect();
        for other in self.image.links().filter(|link| *link.name != *self.name) {
            acls = acls.relative_complement(other.acls.clone());
            quotas = quotas.relative_complement(other.quotas.clone());
            users = users.relative_complement(other.users.clone());
        }
        let link = self.link();
        link.acls = acls.into_iter().filter(|acl| acl.permission == ALLOW).collect();
        link.quotas = quotas;
        if has_copied_users {
            link.users = users;
        }
    }

    fn end_switch(&mut self, Switch { id, stage }: Switch) -> Applied {
        self.check_switch(id, stage)?;
        match stage {
            SwitchStage::Promoting => {
                self.link().switch = None;
                Ok(())
            }
            SwitchStage::Promoted | SwitchStage::Demoting => self.delete(true),
        }
    }
}
