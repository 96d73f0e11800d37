//! The operator's commands. Each one checks its preconditions and changes the image, and the workers do the rest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{
    AlterScram, Image, LINK_PRODUCER_IDS, LinkChange, LinkSettings, LinkState, ScramChange, Selection,
    SwitchStage, TopicLink, check_topic_name,
};
use aquifer_runtime::boxed;
use kafka_protocol::messages::InitProducerIdRequest;
use serde::{Deserialize, Serialize};

use crate::access::export::{self, ExportPage, ExportRequest};
use crate::access::users;
use crate::failover::check_level;
use crate::links::Links;
use crate::reply::{NOT_KEPT, Reply, reply};
use crate::status::LinkStatus;
use crate::switch::demotion;
use crate::switch::role::{DemoteRequest, RemoteLink, Role, cluster_id};
use crate::text::refuse;
use crate::tools::ScramUser;
use crate::topics::{Linked, step};
use crate::view::{QUERY_LIMIT, View, connect, within};
use crate::{Result, fence, other, status};

const USERS_PER_COMMAND: usize = 1_000;
/// The attempts to get a producer id from a source that is still starting.
const PROBES: u32 = 10;
/// The ranges of producer ids among which a new link chooses.
const ID_RANGES: u64 = 1 << 18;

/// A change of a link. `topics` are patterns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// Creates the link.
    Create(LinkSettings),
    /// Replaces its settings.
    Alter(LinkSettings),
    /// Begins to promote topics.
    Promote {
        /// The topics.
        topics: Vec<String>,
        /// Whether to keep the source current afterwards.
        keeps_current: bool,
        /// For how long no other producer must have written to the source.
        quiet_ms: i64,
    },
    /// Begins to return topics to the source.
    Revert(Vec<String>),
    /// Cancels the promotion of topics.
    CancelPromotion(Vec<String>),
    /// Cancels the revert of topics.
    CancelRevert(Vec<String>),
    /// Continues stopped partitions.
    Resume(Vec<String>),
    /// Makes all topics writable without the source, and fences the source when it responds again.
    Failover {
        /// The number of offsets that each partition skips beyond the known ones.
        offset_gap: i64,
        /// Also if the source responds.
        force: bool,
        /// Only report the effects.
        dry_run: bool,
    },
    /// Begins to make this standby the primary, and the source its standby.
    Switch {
        /// Also if applications still use the source.
        force: bool,
        /// Only check it.
        dry_run: bool,
    },
    /// Cancels a switch that is not decided yet.
    CancelSwitch,
    /// Turns linked topics into ordinary ones.
    Detach {
        /// The topics.
        topics: Vec<String>,
        /// Also detach topics that are not promoted.
        force: bool,
    },
    /// Deletes the link.
    Delete {
        /// Also if topics are not promoted.
        force: bool,
    },
}

impl Links {
    /// The status of every link.
    ///
    /// # Errors
    /// The quorum is unavailable, or a link was deleted meanwhile.
    #[boxed]
    pub async fn status(&self) -> Result<Vec<LinkStatus>> {
        // Another broker may have changed a link a moment ago.
        self.broker.parts.metadata.catch_up(QUERY_LIMIT).await.map_err(other)?;
        let mut all = Vec::new();
        for worker in self.workers() {
            all.push(status::collect(&worker.reporter).await?);
        }
        Ok(all)
    }

    /// Performs an operation.
    ///
    /// # Errors
    /// A message that says why it was refused, and what to do.
    #[boxed]
    pub async fn operate(&self, name: &str, operation: Operation) -> Result<Reply> {
        self.broker.parts.metadata.catch_up(QUERY_LIMIT).await.map_err(other)?;
        if let Operation::Create(settings) = operation {
            return self.create(name, settings).await;
        }
        let (worker, image) = (self.worker(name)?, self.broker.image());
        let select =
            |patterns: &[String], filter: fn(&TopicLink) -> bool| select(&image, name, patterns, filter);
        let ids = |topics: &[Linked<'_>]| topics.iter().map(|(topic, _)| topic.id).collect();
        let advance =
            |topics: &[Linked<'_>], to| LinkChange::Advance(topics.iter().map(|it| step(*it, to)).collect());
        let link = worker.context.link(&image)?;
        let (topics, change) = match operation {
            Operation::Create(_) => unreachable!("handled above"),
            Operation::Promote { .. } | Operation::Revert(_) if link.failover.is_some() => {
                return Err(other(format!(
                    "link '{name}' has failed over; to return, copy the topics with a new link on its source"
                )));
            }
            Operation::Promote { .. } if link.settings.standby => {
                return Err(other(format!(
                    "link '{name}' is a standby. For a planned switch, run `aquifer link switch {name}`; to migrate, first run \
                     `aquifer link alter {name} --no-standby`; if the source is lost, run `aquifer link failover {name}`"
                )));
            }
            Operation::Failover { offset_gap, force, dry_run } => {
                return worker.failovers.fail_over(offset_gap, force, dry_run).await;
            }
            Operation::Switch { force, dry_run } => return worker.switches.begin(force, dry_run).await,
            Operation::CancelSwitch => return worker.switches.cancel_on_request().await,
            Operation::Promote { topics, keeps_current, quiet_ms } => {
                let mut selected = select(&topics, |it| {
                    it.state != LinkState::KeepingCurrent && it.state != LinkState::Reverting
                })?;
                if selected.iter().all(|(_, it)| it.state == LinkState::Promoted) && keeps_current {
                    let names =
                        selected.iter().map(|(topic, _)| format!("topic '{}' {NOT_KEPT}", topic.name));
                    refuse("promoted", names.collect())?;
                }
                selected.retain(|(_, it)| it.state.follows());
                return worker.transitions.promote(&selected, keeps_current, quiet_ms).await;
            }
            Operation::Revert(patterns) => {
                return worker
                    .transitions
                    .revert(&select(&patterns, |it| it.state != LinkState::Following || it.fenced)?)
                    .await;
            }
            Operation::Alter(settings) => (Vec::new(), LinkChange::Configure(checked(&image, settings)?)),
            Operation::Delete { force } => {
                (image.linked_topics(name).collect(), LinkChange::Delete { force })
            }
            Operation::CancelPromotion(patterns) => {
                let topics =
                    select(&patterns, |it| matches!(it.state, LinkState::Fencing | LinkState::Draining))?;
                let change = advance(&topics, LinkState::Following);
                (topics, change)
            }
            Operation::CancelRevert(patterns) => {
                let topics = select(&patterns, |it| it.state == LinkState::Reverting)?;
                let change = advance(&topics, LinkState::KeepingCurrent);
                (topics, change)
            }
            Operation::Resume(patterns) => {
                let topics = select(&patterns, |it| it.stopped.values().any(|stop| stop.is_resumable()))?;
                let change = LinkChange::Resume(ids(&topics), self.broker.now_ms());
                (topics, change)
            }
            Operation::Detach { topics, force } => {
                let topics = select(&topics, |_| true)?;
                let change = LinkChange::Detach { topics: ids(&topics), force };
                (topics, change)
            }
        };
        let reply = match change {
            LinkChange::Delete { force: true } | LinkChange::Detach { force: true, .. } => {
                worker.failovers.repair(&topics).await?
            }
            _ => reply(&topics, Vec::new()),
        };
        worker.context.change(change).await.map(|()| reply)
    }

    /// Stores the SCRAM credentials of the source's users. Returns the users who have other credentials here, which are kept unless
    /// `replace` is set.
    ///
    /// # Errors
    /// A credential is malformed, or the quorum is unavailable.
    #[boxed]
    pub async fn import_users(&self, users: Vec<ScramUser>, replace: bool) -> Result<Vec<String>> {
        self.broker.parts.metadata.catch_up(QUERY_LIMIT).await.map_err(other)?;
        let (image, mut changes, mut kept) = (self.broker.image(), Vec::new(), BTreeSet::new());
        for ScramUser { user, mechanism, keys } in users {
            let key_bytes =
                [(1, 32), (2, 64)].into_iter().find(|(number, _)| *number == mechanism).map(|it| it.1);
            if [&keys.stored_key, &keys.server_key].iter().any(|key| Some(key.len()) != key_bytes)
                || keys.iterations == 0
            {
                return Err(other(format!("the credential of user '{user}' is malformed")));
            }
            match image.security().scram.get(&(user.clone(), mechanism)) {
                Some(known) if **known == keys => {}
                Some(_) if !replace => drop(kept.insert(user)),
                _ => changes.push(ScramChange { user, mechanism, keys: Some(keys) }),
            }
        }
        for changes in changes.chunks(USERS_PER_COMMAND) {
            self.broker
                .parts
                .metadata
                .propose(AlterScram { changes: changes.to_vec() })
                .await
                .map_err(other)?;
        }
        Ok(Vec::from_iter(kept))
    }

    /// Returns credentials to a standby. They include every change that was committed before the call.
    ///
    /// # Errors
    /// The quorum is unavailable, the request is for another cluster, or this cluster follows the standby's users.
    #[boxed]
    pub async fn export_users(&self, request: ExportRequest) -> Result<ExportPage> {
        export::respond(&self.broker, request).await
    }

    /// This cluster's role in the link `name`, for the other cluster of a switch.
    ///
    /// # Errors
    /// The quorum is unavailable.
    #[boxed]
    pub async fn role(&self, name: &str) -> Result<Role> {
        let image = self.broker.current_image().await?;
        let cluster = cluster_id(&image);
        let Some(link) = image.link(name) else { return Ok(Role { cluster, link: None }) };
        let mut final_logs = None;
        if link.switch_stage() == Some(SwitchStage::Demoting) {
            final_logs = Some(self.worker(name)?.switches.final_logs(&image).await.map_err(String::from));
        }
        let link = RemoteLink {
            source: link.source.clone(),
            settings: link.settings.clone(),
            skipped: link.skipped.iter().cloned().collect(),
            switch: link.switch,
            has_failed_over: link.failover.is_some(),
            has_copied_users: !link.users.is_empty(),
            next_producer: image.next_producer().get(),
            final_logs,
        };
        Ok(Role { cluster, link: Some(link) })
    }

    /// Makes this primary read-only for the switch of its standby's link `name`. Returns the topics that this concerns.
    ///
    /// # Errors
    /// The standby does not confirm the switch, or this cluster could not follow it.
    #[boxed]
    pub async fn demote(&self, name: &str, request: DemoteRequest) -> Result<Vec<String>> {
        demotion::demote(&self.broker, name, request).await
    }

    async fn create(&self, name: &str, settings: LinkSettings) -> Result<Reply> {
        // The name becomes part of a path.
        check_topic_name(name)
            .map_err(|_| other("the name of a link may contain only letters, digits, '.', '_' and '-'"))?;
        let (settings, broker) = (checked(&self.broker.image(), settings)?, &self.broker);
        let client = Arc::new(connect(broker.source_config(name)?.0)?);
        let view = within(QUERY_LIMIT, View::read(client))
            .await
            .map_err(|error| error.about("cannot read the source"))?;
        if broker.image().cluster_id().is_some_and(|own| own.to_string() == view.cluster) {
            return Err(other(format!(
                "the source has this cluster's id, {}; check its bootstrap.servers",
                view.cluster
            )));
        }
        // Another cluster may have forwarded batches to the source, for example in a rehearsal. Its ids are unknown, so ours are random.
        let distance = broker.parts.random.below(ID_RANGES).cast_signed() * LINK_PRODUCER_IDS;
        // A standby does not even take a producer id from its source.
        let newest = if settings.standby { 0 } else { within(QUERY_LIMIT, newest_producer(&view)).await? };
        let (source_producer, mut warnings) = (newest.saturating_add(distance), Vec::new());
        if settings.standby
            && fence::check_permissions(&view.client.cluster_permissions().await?, false).is_err()
        {
            warnings.push("the link's user lacks the Alter permission on the source cluster, so a failover cannot fence it".to_owned());
        }
        if settings.standby && settings.copies_access {
            warnings.extend(users::replacement_warning(&broker.image(), &view).await);
        }
        if !broker.config.enforces_acls && fence::applied(&view).await.map_or(true, |fences| fences.is_some())
        {
            warnings.push(
                "the source has an authorizer and this cluster has none, so every client here can read and write the linked topics; \
                 set authorizer.class.name"
                    .to_owned(),
            );
        }
        broker.change(name, LinkChange::Create { source: view.cluster, source_producer, settings }).await?;
        Ok(reply(&[], warnings))
    }
}

/// A producer id that the source has just assigned, or 0 if the link's user may not have one.
async fn newest_producer(view: &View) -> Result<i64> {
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    for _ in 0..PROBES {
        let response = view.client.any(&request).await?;
        if !aquifer_kafka_client::accepted("", response.error_code, None)
            .is_err_and(|error| error.is_retriable())
        {
            return Ok(response.producer_id.0.max(0));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Err(other("the source assigns no producer ids at the moment; try again"))
}

fn checked(image: &Image, settings: LinkSettings) -> Result<LinkSettings> {
    if settings.standby {
        check_level(image)?;
    }
    if settings.bytes_per_second == 0 { Err(other("the rate must be positive")) } else { Ok(settings) }
}

/// The link's topics that match the patterns and pass the filter. Each pattern must match a topic of the link.
fn select<'a>(
    image: &'a Image,
    link: &'a str,
    patterns: &[String],
    filter: fn(&TopicLink) -> bool,
) -> Result<Vec<Linked<'a>>> {
    let matches = |pattern: &&String| {
        image.linked_topics(link).any(|it| aquifer_types::matches_pattern(pattern, &it.0.name))
    };
    if let Some(pattern) = patterns.iter().find(|pattern| !matches(pattern)) {
        return Err(other(format!(
            "no topic of link '{link}' matches '{pattern}'; `*` matches any text, and other characters match themselves"
        )));
    }
    let selection = Selection { include: patterns.to_vec(), exclude: Vec::new() };
    Ok(image
        .linked_topics(link)
        .filter(|(topic, link)| selection.contains(&topic.name) && filter(link))
        .collect())
}
