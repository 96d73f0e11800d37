//! Links and their topics.

mod switch;

use std::sync::Arc;

use aquifer_types::{LeaderEpoch, TopicId};
use imbl::OrdMap;

use super::{check_count, quotas, registry, security, topics};
use crate::features::Level;
use crate::limits::{MAX_CONFIGS_PER_RESOURCE, MAX_LINKS, MAX_MOVED_GROUPS};
use crate::{
    AccessChanges, AlterAcls, AlterConfigs, AlterQuotas, AlterScram, ChangeLink, ConfigResource, Configs,
    CreatePartitions, CreateTopic, Failover, FollowedTopic, Image, LINK_PRODUCER_IDS, Link, LinkChange,
    LinkSettings, LinkState, Outcome, QuotaChange, Rejection, ScramChange, SeenTopic, SwitchStage,
    SwitchStep, Topic, TopicLink, TopicStep, check_topic_name, is_internal,
};

type Applied = Result<(), Rejection>;

/// The changes consist of several steps that can fail, so they are made on a clone.
pub(super) fn change(image: &mut Image, command: &ChangeLink) -> Result<Outcome, Rejection> {
    let mut next = image.clone();
    Editor { image: &mut next, name: &command.name }.apply(&command.change)?;
    *image = next;
    Ok(Outcome::Done)
}

/// Rejects a change that the source's state would overwrite.
pub(super) fn check_not_following(topic: &Topic) -> Applied {
    check_not_demoting(topic)?;
    match topic.link.as_ref().filter(|link| link.state.follows()) {
        Some(link) => refuse(format!(
            "topic '{}' follows the source of link '{}'; change it on the source, or promote it first",
            topic.name, link.link
        )),
        None => Ok(()),
    }
}

/// Rejects the deletion of a topic whose fence the link may still have to lift. It would otherwise copy the fence as an ACL of the source.
pub(super) fn check_not_fenced(topic: &Topic) -> Applied {
    check_not_demoting(topic)?;
    match topic
        .link
        .as_ref()
        .filter(|link| link.state.follows() && link.state != LinkState::FailingOver && link.fenced)
    {
        Some(link) => refuse(format!(
            "topic '{}' is being promoted; cancel that first with `aquifer link promote {} --cancel`",
            topic.name, link.link
        )),
        None => Ok(()),
    }
}

/// Rejects a change that the standby could miss, because it may already have copied the topic for the last time.
fn check_not_demoting(topic: &Topic) -> Applied {
    match &topic.link {
        Some(link) if link.state == LinkState::Demoting => refuse(format!(
            "topic '{}' is switching to the other cluster of link '{}'; change it on the primary afterwards",
            topic.name, link.link
        )),
        _ => Ok(()),
    }
}

fn refuse<T>(reason: String) -> Result<T, Rejection> {
    Err(Rejection::Precondition { reason })
}

struct Editor<'a> {
    image: &'a mut Image,
    name: &'a str,
}

impl Editor<'_> {
    fn apply(&mut self, change: &LinkChange) -> Applied {
        if let LinkChange::Create { source, source_producer, settings } = change {
            return self.create(source, *source_producer, settings);
        }
        if let LinkChange::Switch(SwitchStep::Demote(demotion)) = change {
            return self.demote(demotion);
        }
        self.check(change)?;
        match change {
            LinkChange::Create { .. } => unreachable!("handled above"),
            LinkChange::Configure(settings) => self.link().settings = settings.clone(),
            LinkChange::Delete { force } => self.delete(*force)?,
            LinkChange::Detach { topics, force } => {
                topics.iter().try_for_each(|id| self.detach(*id, *force))?;
            }
            LinkChange::Follow { topics, now_ms } => {
                topics.iter().try_for_each(|it| self.follow(it, *now_ms))?;
            }
            LinkChange::Advance(steps) => steps.iter().try_for_each(|step| self.advance(step))?,
            LinkChange::Unfenced(topics) => {
                for topic in topics {
                    self.edit_seen(*topic, |link| link.fenced = false);
                }
            }
            LinkChange::Stop(stops) => {
                for (topic, index, stop) in stops {
                    self.edit_seen(*topic, |link| _ = link.stopped.entry(*index).or_insert(*stop));
                }
            }
            LinkChange::Resume(topics, now_ms) => topics.iter().for_each(|id| self.resume(*id, *now_ms)),
            LinkChange::Synced(topics, now_ms) => {
                for id in topics {
                    self.edit(*id, |link| link.synced_ms = link.synced_ms.max(*now_ms));
                }
            }
            LinkChange::Groups { moved, returned } => {
                let groups = &mut self.link().moved_groups;
                groups.extend(moved.iter().cloned());
                for group in returned {
                    groups.remove(group);
                }
                check_count("moved groups of a link", groups.len(), 0, MAX_MOVED_GROUPS)?;
            }
            LinkChange::Access(changes) => self.copy_access(changes)?,
            LinkChange::Users(changes) => self.copy_users(changes)?,
            LinkChange::BeginFailover(failover) => self.begin_failover(*failover),
            LinkChange::CompleteFailover(topics) => {
                topics.iter().try_for_each(|(id, offsets)| self.complete_failover(*id, offsets))?;
            }
            LinkChange::SourceFenced => {
                self.link().failover.iter_mut().for_each(|it| it.is_source_fenced = true);
            }
            LinkChange::Switch(step) => self.switch(step)?,
        }
        Ok(())
    }

    /// Rejects the changes that the state of the whole link excludes. Their proposer may not have seen that state yet.
    fn check(&self, change: &LinkChange) -> Applied {
        let name = self.name;
        let Some(link) = self.image.link(name) else {
            return refuse(format!("link '{name}' does not exist"));
        };
        let has = |is_such: fn(&TopicLink) -> bool| self.image.linked_topics(name).any(|it| is_such(it.1));
        let copies = match change {
            LinkChange::Configure(_) | LinkChange::Follow { .. } | LinkChange::Users(_) => true,
            LinkChange::Access(changes) => !changes.added.is_empty(),
            _ => false,
        };
        match change {
            _ if copies && link.failover.is_some() => {
                refuse(format!("link '{name}' has failed over, and copies nothing"))
            }
            _ if copies && !link.copies() => {
                refuse(format!("link '{name}' is switching, and copies nothing"))
            }
            // The two clusters must agree on the topics that change their writer.
            LinkChange::Configure(_) | LinkChange::Detach { .. } if link.switch.is_some() => {
                refuse(format!("link '{name}' is switching; see `aquifer link status {name}`"))
            }
            LinkChange::BeginFailover(_) if link.switch_stage() == Some(SwitchStage::Promoted) => {
                refuse(format!("link '{name}' has switched, so this cluster is already the primary"))
            }
            LinkChange::Configure(settings)
                if settings.standby
                    && !link.settings.standby
                    && has(|it| it.fenced || it.state != LinkState::Following) =>
            {
                refuse(format!(
                    "link '{name}' can become a standby only while all its topics follow the source"
                ))
            }
            LinkChange::Advance(steps)
                if link.settings.standby && steps.iter().any(|it| it.to == LinkState::Fencing) =>
            {
                refuse(format!("link '{name}' is a standby"))
            }
            // A new member could read a position that the failover is about to limit.
            LinkChange::Groups { .. } if has(|it| it.state == LinkState::FailingOver) => {
                refuse(format!("link '{name}' is failing over"))
            }
            _ => Ok(()),
        }
    }

    fn create(&mut self, source: &str, source_producer: i64, settings: &LinkSettings) -> Applied {
        let (image, name) = (&mut *self.image, self.name);
        if check_topic_name(name).is_err() {
            return refuse(
                "the name of a link may contain only letters, digits, '.', '_' and '-'".to_owned(),
            );
        }
        if image.link(name).is_some() {
            return refuse(format!("link '{name}' already exists"));
        }
        if let Some(other) = image.links().find(|link| link.source == source) {
            return refuse(format!("link '{}' already has cluster {source} as its source", other.name));
        }
        check_count("links", image.links.len() + 1, 1, MAX_LINKS)?;
        // The ids just below the first one are the link's own, so one more multiple is left free.
        let multiple = image.next_producer.max(source_producer) / LINK_PRODUCER_IDS + 2;
        let Some(first_producer) = multiple.checked_mul(LINK_PRODUCER_IDS) else {
            return Err(Rejection::Exhausted { what: "producer ids".to_owned() });
        };
        let link = Link {
            name: name.into(),
            source: source.to_owned(),
            settings: settings.clone(),
            earlier_producers: std::mem::replace(&mut image.next_producer, first_producer),
            first_producer,
            skipped: Default::default(),
            moved_groups: Default::default(),
            acls: Default::default(),
            quotas: OrdMap::new(),
            group_configs: OrdMap::new(),
            users: Default::default(),
            failover: None,
            switch: None,
        };
        image.links.insert(link.name.clone(), Arc::new(link));
        image.changed.topics = image.applied;
        Ok(())
    }

    fn delete(&mut self, force: bool) -> Applied {
        self.topic_ids().into_iter().try_for_each(|id| self.detach(id, force))?;
        self.image.links.remove(self.name);
        self.image.changed.topics = self.image.applied;
        Ok(())
    }

    fn topic_ids(&self) -> Vec<TopicId> {
        self.image.linked_topics(self.name).map(|(topic, _)| topic.id).collect()
    }

    fn link(&mut self) -> &mut Link {
        Arc::make_mut(self.image.links.get_mut(self.name).expect("checked: the link exists"))
    }

    /// A topic of this link.
    fn topic(&self, id: TopicId) -> Option<(&Topic, &TopicLink)> {
        let topic = self.image.topic(id)?;
        Some((topic, topic.link.as_deref().filter(|link| *link.link == *self.name)?))
    }

    /// A topic that exists.
    fn topic_mut(&mut self, id: TopicId) -> &mut Topic {
        self.image.changed.topics = self.image.applied;
        Arc::make_mut(self.image.topics.get_mut(&id).expect("checked: the topic exists"))
    }

    /// Changes a topic, unless it has left the link.
    fn edit(&mut self, id: TopicId, change: impl FnOnce(&mut TopicLink)) {
        if self.topic(id).is_some() {
            change(Arc::make_mut(self.topic_mut(id).link.as_mut().expect("just checked")));
        }
    }

    /// Changes a topic, unless its state has changed since the proposer saw it.
    fn edit_seen(&mut self, (id, since): SeenTopic, change: impl FnOnce(&mut TopicLink)) {
        if self.topic(id).is_some_and(|(_, link)| link.since == since) {
            self.edit(id, change);
        }
    }

    fn detach(&mut self, id: TopicId, force: bool) -> Applied {
        let Some((topic, link)) = self.topic(id) else { return Ok(()) };
        let name = topic.name.to_string();
        if !force && !link.state.is_writable() {
            return refuse(format!(
                "topic '{name}' is not promoted; promote it first, or add --force if the source is lost"
            ));
        }
        self.topic_mut(id).link = None;
        self.link().skipped.insert(name);
        Ok(())
    }

    fn follow(&mut self, followed: &FollowedTopic, now_ms: i64) -> Applied {
        let FollowedTopic { ref name, id, ref configs, total, ref leaders, .. } = *followed;
        let link = match self.topic(id) {
            Some((_, link)) if link.state.follows() => self.topic_mut(id).link.take(),
            Some(_) => return refuse(format!("topic '{name}' no longer follows the source")),
            None => return self.adopt(followed, now_ms),
        };
        check_count("configs of a topic", configs.len(), 0, MAX_CONFIGS_PER_RESOURCE)?;
        configs.iter().try_for_each(|(name, value)| registry::check_config(name, Some(value)))?;
        if !leaders.is_empty() {
            topics::create_partitions(self.image, &CreatePartitions { id, total, leaders: leaders.clone() })?;
        }
        let may_raise_factor = self.image.level() >= Level::REPLICATION_FACTOR;
        let topic = self.topic_mut(id);
        (topic.configs, topic.link) = (configs.iter().cloned().collect(), link);
        if may_raise_factor {
            topic.replication_factor = topic.replication_factor.max(followed.replication_factor);
        }
        topics::raise_to_first_epoch(self.image, id);
        Ok(())
    }

    fn adopt(&mut self, followed: &FollowedTopic, now_ms: i64) -> Applied {
        let FollowedTopic { name, id, source_id, replication_factor, first_epoch, configs, leaders, .. } =
            followed.clone();
        if is_internal(&name) || self.link().skipped.contains(&name) {
            return refuse(format!("topic '{name}' is not copied by link '{}'", self.name));
        }
        topics::check_name_is_free(self.image, &name)?;
        topics::create(self.image, &CreateTopic { name, id, replication_factor, configs, leaders })?;
        let link = TopicLink { first_epoch, synced_ms: now_ms, ..self.new_topic_link(source_id) };
        self.topic_mut(id).link = Some(Arc::new(link));
        topics::raise_to_first_epoch(self.image, id);
        Ok(())
    }

    /// The link of a topic that follows from this entry on.
    fn new_topic_link(&mut self, source_id: TopicId) -> TopicLink {
        TopicLink {
            link: self.link().name.clone(),
            source_id,
            state: LinkState::Following,
            since: self.image.applied,
            first_epoch: LeaderEpoch(0),
            demoted_epoch: None,
            keeps_current: false,
            fenced: false,
            reverts: 0,
            identical_ends: Vec::new(),
            promoted_ends: Vec::new(),
            synced_ms: 0,
            resumed_ms: 0,
            stopped: OrdMap::new(),
        }
    }

    fn advance(&mut self, step: &TopicStep) -> Applied {
        let TopicStep { topic: (id, since), to, .. } = *step;
        let Some((topic, link)) = self.topic(id) else { return Err(Rejection::UnknownTopicId { id }) };
        let (name, from) = (topic.name.to_string(), link.state);
        if link.since != since || !from.leads_to(to) {
            return refuse(format!("the state of topic '{name}' has changed meanwhile"));
        }
        let promotes = from == LinkState::Draining && to.is_writable();
        let reverts = from == LinkState::Reverting && to == LinkState::Following;
        if (promotes || reverts) && !link.stopped.is_empty() {
            return refuse(format!("topic '{name}' has stopped partitions"));
        }
        if promotes && usize::try_from(topic.partition_count) != Ok(step.ends.len()) {
            return refuse(format!("the number of partitions of topic '{name}' has changed meanwhile"));
        }
        let applied = self.image.applied;
        self.edit(id, |link| {
            (link.state, link.since) = (to, applied);
            if to == LinkState::Fencing {
                link.keeps_current = step.keeps_current;
                link.fenced |= step.fences;
            }
            if promotes {
                link.promoted_ends.clone_from(&step.ends);
            }
            if promotes && link.reverts == 0 {
                link.identical_ends.clone_from(&step.ends);
            }
            link.reverts += u32::from(reverts);
        });
        if promotes {
            self.link().skipped.insert(name);
        } else if reverts {
            self.link().skipped.remove(&name);
        }
        Ok(())
    }

    fn begin_failover(&mut self, failover: Failover) {
        if self.link().failover.is_some() {
            return;
        }
        self.link().failover = Some(failover);
        self.link().switch = None;
        let applied = self.image.applied;
        for id in self.topic_ids() {
            self.edit(id, |link| {
                link.state = if link.state.follows() { LinkState::FailingOver } else { LinkState::Promoted };
                link.since = applied;
            });
        }
    }

    fn complete_failover(&mut self, id: TopicId, offsets: &[(i64, i64)]) -> Applied {
        let Some((topic, link)) = self.topic(id) else { return Err(Rejection::UnknownTopicId { id }) };
        let (name, applied) = (topic.name.to_string(), self.image.applied);
        if link.state != LinkState::FailingOver || usize::try_from(topic.partition_count) != Ok(offsets.len())
        {
            return refuse(format!("topic '{name}' has changed meanwhile"));
        }
        let (ends, next): (Vec<_>, _) = offsets.iter().copied().unzip();
        self.edit(id, |link| {
            if link.reverts == 0 {
                link.identical_ends.clone_from(&ends);
            }
            (link.state, link.since, link.promoted_ends) = (LinkState::Promoted, applied, ends);
            link.stopped.clear();
        });
        self.topic_mut(id).failover_offsets = next;
        self.link().skipped.insert(name);
        Ok(())
    }

    fn copy_users(&mut self, changes: &[ScramChange]) -> Applied {
        for change in changes {
            // In one command, a credential that was already deleted here would prevent the other changes of its user.
            security::alter_scram(self.image, &AlterScram { changes: vec![change.clone()] })?;
            let (users, key) = (&mut self.link().users, (change.user.clone(), change.mechanism));
            _ = if change.keys.is_some() { users.insert(key) } else { users.remove(&key) };
        }
        Ok(())
    }

    fn resume(&mut self, id: TopicId, now_ms: i64) {
        let applied = self.image.applied;
        self.edit(id, |link| {
            link.stopped =
                link.stopped.clone().into_iter().filter(|(_, stop)| !stop.is_resumable()).collect();
            (link.since, link.resumed_ms, link.synced_ms) = (applied, now_ms, now_ms);
        });
    }

    fn copy_access(&mut self, changes: &AccessChanges) -> Applied {
        let AccessChanges { added, removed, quotas, group_configs } = changes;
        if !added.is_empty() || !removed.is_empty() {
            let remove = removed.iter().cloned().map(Into::into).collect();
            security::alter_acls(self.image, &AlterAcls { add: added.clone(), remove })?;
            let acls = &mut self.link().acls;
            acls.extend(added.iter().cloned());
            for acl in removed {
                acls.remove(acl);
            }
        }
        for (entity, values) in quotas {
            let values = replace(&mut self.link().quotas, entity, values);
            quotas::alter(
                self.image,
                &AlterQuotas { changes: vec![QuotaChange { entity: entity.clone(), values }] },
            )?;
        }
        for (group, values) in group_configs {
            let changes = replace(&mut self.link().group_configs, group, values);
            let resource = ConfigResource::Group(group.clone());
            registry::alter_configs(self.image, &AlterConfigs { resource, changes, expected: Vec::new() })?;
        }
        Ok(())
    }
}

/// Records the source's new values, and returns how they differ from its earlier ones.
fn replace<K: Ord + Clone>(
    copied: &mut OrdMap<K, Configs>,
    key: &K,
    new: &Configs,
) -> Vec<(String, Option<String>)> {
    let old = if new.is_empty() { copied.remove(key) } else { copied.insert(key.clone(), new.clone()) };
    let old = old.unwrap_or_default();
    let changed = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name));
    changed.map(|name| (name.clone(), new.get(name).cloned())).collect()
}
