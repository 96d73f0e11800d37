//! Creates a topic whose name a link selects on the link's source, and copies it immediately.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_coordinator::{CreationMode, SourceCreations, SourceRefusal, TopicCreation};
use aquifer_kafka_client::Metadata;
use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use tokio::time::{Instant, sleep};

use super::{Change, Changes, Outcome};
use crate::text::listed;
use crate::topics::{pending, selects};
use crate::view::{QUERY_LIMIT, View, metadata_request, topic_name, within};
use crate::{ErrorKind, LinkError, Result, catalog, other};

const CREATION: Change = Change { task: "creation of topics", permission: "Create" };
/// The limit of a step that delays a Metadata response, or a creation that does not need the source.
const SHORT_LIMIT: Duration = Duration::from_secs(2);
/// A new topic takes a moment to reach all brokers of the source, and a failed broker to leave its metadata.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How a link that selects a name relates to it, from the weakest claim to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// The link has not handed over all its topics, so clients of the source may use the name too.
    Follows,
    /// The same, and the source may already have the topic.
    Unreachable,
    /// The source has the topic.
    Exists,
}

/// What a link knows about the names of one request.
struct Survey<'a> {
    changes: &'a Changes,
    claims: BTreeMap<&'a str, Claim>,
    /// Those of the topics that the source has.
    found: Result<View>,
}

pub(crate) async fn run(links: &[&Changes], topics: &[TopicCreation], mode: CreationMode) -> SourceCreations {
    let limit = if mode == CreationMode::Automatic { SHORT_LIMIT } else { QUERY_LIMIT };
    let surveys = join_all(links.iter().map(|changes| survey(changes, topics, limit))).await;
    let mut surveys: Vec<_> = surveys.into_iter().flatten().collect();
    let (mut results, mut shares) = (SourceCreations::new(), vec![Vec::new(); surveys.len()]);
    for topic in topics {
        let claims: Vec<_> = surveys.iter().map(|it| it.claims.get(&*topic.name).copied()).collect();
        match &owners(&claims)[..] {
            [] => {}
            [owner] => shares[*owner].push(topic),
            several => {
                let message = format!(
                    "Several links select the topic: {}. Create it on one of their sources, or exclude it from the other links \
                     with `aquifer link alter --exclude-topics`.",
                    listed(several.iter().map(|at| &surveys[*at].changes.context.name))
                );
                let refusal = SourceRefusal { code: Code::PolicyViolation.code(), message };
                results.insert(topic.name.clone(), Err(refusal));
            }
        }
    }
    for (survey, topics) in surveys.iter_mut().zip(shares).filter(|(_, topics)| !topics.is_empty()) {
        let created = within(limit, survey.create_with_retries(&topics, mode)).await;
        for TopicCreation { name, .. } in topics {
            let result = created.as_ref().map_err(Clone::clone).and_then(|created| {
                created.get(name).cloned().ok_or_else(|| other("the source's response lacks the topic"))
            });
            results
                .insert(name.clone(), result.unwrap_or_else(|error| Err(survey.changes.unavailable(&error))));
        }
    }
    results
}

/// The positions of the links whose sources could get a topic. A topic without any is local.
fn owners(claims: &[Option<Claim>]) -> Vec<usize> {
    let Some(strongest) = claims.iter().flatten().max().copied() else { return Vec::new() };
    let owners = (0..claims.len()).filter(|at| claims[*at] == Some(strongest));
    owners.take(if strongest == Claim::Follows { claims.len() } else { 1 }).collect()
}

/// `None` if the link selects none of the topics.
async fn survey<'a>(
    changes: &'a Changes,
    topics: &'a [TopicCreation],
    limit: Duration,
) -> Option<Survey<'a>> {
    let image = changes.context.broker.image();
    let link = changes.context.link(&image).ok()?;
    let names: Vec<_> = topics.iter().map(|it| &*it.name).filter(|it| selects(link, it)).collect();
    if names.is_empty() {
        return None;
    }
    let follows = link.settings.standby
        || link.skipped.is_empty()
        || image.linked_topics(&link.name).any(|(_, it)| it.state.follows());
    let found = within(if follows { limit } else { SHORT_LIMIT }, look_up(changes, &names)).await;
    let last = changes.context.view().ok();
    // The topics that `aquifer link alter` has added are not in the image before the next round.
    let has_pending = || last.as_ref().is_some_and(|view| pending(&image, link, view) > 0);
    let otherwise = match found {
        Ok(_) => (follows || has_pending()).then_some(Claim::Follows),
        Err(_) => follows.then_some(Claim::Unreachable),
    };
    let known = found.as_ref().ok().or(last.as_deref());
    let claims = names.into_iter().filter_map(|name| match known.and_then(|view| view.topics.get(name)) {
        Some(topic) => (!topic.is_internal).then_some((name, Claim::Exists)),
        None => Some((name, otherwise?)),
    });
    Some(Survey { changes, claims: claims.collect(), found })
}

/// A current view that has only these topics.
async fn look_up(changes: &Changes, names: &[&str]) -> Result<View> {
    let client = changes.reachable_view().await?.client.clone();
    let response = client.any(&metadata_request(names, false)).await?;
    View::new(client, response)
}

impl Survey<'_> {
    /// Outlasts the failure of a broker of the source, because a task of Kafka Connect does not repeat a creation.
    async fn create_with_retries(
        &mut self,
        topics: &[&TopicCreation],
        mode: CreationMode,
    ) -> Result<SourceCreations> {
        loop {
            match self.create(topics, mode).await {
                Err(error) if error.kind == ErrorKind::Unreachable && mode == CreationMode::Explicit => {
                    sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
            self.found = look_up(self.changes, &Vec::from_iter(self.claims.keys().copied())).await;
        }
    }

    async fn create(&self, topics: &[&TopicCreation], mode: CreationMode) -> Result<SourceCreations> {
        let (changes, view) = (self.changes, self.found.as_ref().map_err(Clone::clone)?);
        let turn = changes.creations.try_acquire();
        let _turn = turn.map_err(|_| other("too many creations of topics are in progress"))?;
        let (existing, new): (Vec<&TopicCreation>, Vec<_>) =
            topics.iter().partition(|it| view.topics.contains_key(&it.name));
        let mut results = match mode {
            _ if new.is_empty() => SourceCreations::new(),
            _ if changes.context.is_standby() => {
                new.iter().map(|it| (it.name.clone(), Err(standby_refusal(changes)))).collect()
            }
            CreationMode::Automatic => create_automatically(changes, view, &new).await?,
            _ => create_explicitly(changes, view, &new, mode == CreationMode::ValidateOnly).await?,
        };
        let code = Code::TopicAlreadyExists.code();
        for TopicCreation { name, .. } in existing {
            let message = format!("Topic '{name}' already exists.");
            results.insert(name.clone(), Err(SourceRefusal { code, message }));
        }
        let patience = match mode {
            CreationMode::ValidateOnly => return Ok(results),
            CreationMode::Automatic => Duration::ZERO,
            CreationMode::Explicit => QUERY_LIMIT / 2,
        };
        let exists = |result: &Outcome<_>| result.as_ref().err().is_none_or(|it| it.code == code);
        let names = topics.iter().map(|it| &*it.name).filter(|name| results.get(*name).is_some_and(exists));
        let mut missing = names.collect();
        if let Err(error) = copy(changes, &mut missing, patience).await {
            let refusal = changes.unavailable(&error.about("it exists there, but has no copy here yet"));
            results.extend(missing.into_iter().map(|name| (name.to_owned(), Err(refusal.clone()))));
        }
        Ok(results)
    }
}

fn standby_refusal(changes: &Changes) -> SourceRefusal {
    let message = format!(
        "The standby link '{0}' selects the topic. Create it on the source, or exclude it with `aquifer link alter {0} --exclude-topics`.",
        changes.context.name
    );
    SourceRefusal { code: Code::PolicyViolation.code(), message }
}

/// Kafka reports an unknown topic both while it creates the topic and if it never will. The client's next request finds the topic.
async fn create_automatically(
    changes: &Changes,
    view: &View,
    topics: &[&TopicCreation],
) -> Result<SourceCreations> {
    let names: Vec<_> = topics.iter().map(|it| &*it.name).collect();
    let response = view.client.any(&metadata_request(&names, true)).await?;
    let results = response.topics.into_iter().filter_map(|it| {
        let name = it.name?.to_string();
        let outcome = changes.outcome(CREATION, &name, it.error_code, None);
        Some((name, outcome.map(|()| (-1, -1))))
    });
    Ok(results.collect())
}

async fn create_explicitly(
    changes: &Changes,
    view: &View,
    topics: &[&TopicCreation],
    validate_only: bool,
) -> Result<SourceCreations> {
    let config = |(name, value): &(String, String)| {
        CreatableTopicConfig::default().with_name(name.clone().into()).with_value(Some(value.clone().into()))
    };
    let topics = topics.iter().map(|topic| {
        CreatableTopic::default()
            .with_name(topic_name(&topic.name))
            .with_num_partitions(topic.partitions.unwrap_or(-1))
            .with_replication_factor(topic.replication_factor.unwrap_or(-1))
            .with_configs(topic.configs.iter().map(config).collect())
    });
    let request = CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(QUERY_LIMIT.as_millis() as i32)
        .with_validate_only(validate_only);
    // With ZooKeeper, only the controller creates topics.
    let cluster = view.client.any(&metadata_request(&[], false)).await?;
    let nodes = Metadata::from_response(&cluster).nodes;
    let controller = nodes.iter().find(|node| node.id == cluster.controller_id.0);
    let controller = controller.ok_or_else(|| other("the source has no controller"))?;
    let results = view.client.to(&controller.address, &request).await?.topics.into_iter().map(|it| {
        let outcome = changes.outcome(CREATION, &it.name, it.error_code, it.error_message.as_deref());
        (it.name.to_string(), outcome.map(|()| (it.num_partitions, it.replication_factor)))
    });
    Ok(results.collect())
}

/// Creates the copies of topics, and leaves those that still have none in `missing`. Another broker may create them first.
async fn copy(changes: &Changes, missing: &mut Vec<&str>, patience: Duration) -> Result<()> {
    let began = Instant::now();
    while !missing.is_empty() {
        let view = look_up(changes, missing).await?;
        let followed = catalog::follow(&changes.context, &view).await.and_then(LinkError::join);
        let image = changes.context.broker.image();
        missing.retain(|name| image.topic_by_name(name).is_none());
        if missing.is_empty() {
            break;
        }
        let error = followed.err().unwrap_or_else(|| other("the source does not list it to the link's user"));
        if error.kind == ErrorKind::Permission || began.elapsed() >= patience {
            return Err(error);
        }
        sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Claim::{Exists, Follows, Unreachable};
    use super::*;

    #[test]
    fn a_name_belongs_to_the_source_that_has_it_or_may_have_it() {
        assert_eq!(owners(&[Some(Follows), Some(Unreachable), Some(Exists), Some(Exists)]), [2]);
        assert_eq!(owners(&[Some(Follows), Some(Unreachable)]), [1]);
    }

    #[test]
    fn a_new_name_belongs_to_every_link_that_still_follows() {
        assert!(owners(&[None, None]).is_empty());
        assert_eq!(owners(&[None, Some(Follows)]), [1]);
        assert_eq!(owners(&[Some(Follows), None, Some(Follows)]), [0, 2]);
    }
}
