//! The checks that precede a promotion or a revert. Nothing is fenced or held until all of them have passed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_image::{LinkChange, LinkState, TopicStep};
use aquifer_kafka_client::{AclFilter, AclOperation, AclPermission, AclResource, TransactionFilter};
use tokio::time::{Instant, sleep};

use super::{LONG_PAUSE, Transitions};
use crate::reply::{NOT_KEPT, Reply, reply};
use crate::status::{END_TRANSACTIONS, LASTING_MS, LinkStatus, TopicStatus};
use crate::text::{listed, refuse, shortened};
use crate::topics::{Linked, check_clashes, step};
use crate::view::{QUERY_LIMIT, View, within};
use crate::{LinkError, Result, fence, other, status};

/// A promotion names the producers that have written within this time, which covers a weekly job.
const OCCASIONAL_MS: i64 = 8 * 86_400_000;
/// A promotion refuses if it cannot tell whether a batch of this age was forwarded.
const UNDECIDED_MS: i64 = 3_000;

fn statuses<'a>(status: &'a LinkStatus, topics: &[Linked<'_>]) -> Vec<&'a TopicStatus> {
    let names: BTreeSet<&str> = topics.iter().map(|(topic, _)| &*topic.name).collect();
    status.topics.iter().filter(|topic| names.contains(&*topic.topic)).collect()
}

impl Transitions {
    /// Topics that are already being promoted are only listed in the reply, so that the command can be repeated.
    pub(crate) async fn promote(
        &self,
        selected: &[Linked<'_>],
        keeps_current: bool,
        quiet_ms: i64,
    ) -> Result<Reply> {
        if let Some((topic, _)) = selected
            .iter()
            .find(|(_, it)| it.state != LinkState::Following && it.keeps_current != keeps_current)
        {
            return Err(other(format!(
                "topic '{}' is already being promoted, with another choice of --keep-source-current; cancel that promotion first",
                topic.name
            )));
        }
        let topics: Vec<_> =
            selected.iter().copied().filter(|(_, link)| link.state == LinkState::Following).collect();
        if topics.is_empty() {
            return Ok(reply(selected, Vec::new()));
        }
        let (view, mut status) = (self.context.view()?, self.decided_status(&topics).await?);
        if statuses(&status, &topics)
            .iter()
            .any(|it| !it.open_transactions.is_empty() && !it.has_lasting_transaction())
        {
            sleep(Duration::from_millis(LASTING_MS.unsigned_abs())).await;
            status = self.decided_status(&topics).await?;
        }
        let checked = statuses(&status, &topics);
        refuse("promoted", self.obstacles(&view, &checked, status.now_ms, quiet_ms).await)?;
        let fences = self.query_fences("promoted").await?;
        if fences.is_some() {
            fence::check_permissions(&view.client.cluster_permissions().await?, keeps_current)?;
        }
        let mut warnings =
            shortened(name_writers(&view, &checked, status.now_ms, OCCASIONAL_MS, "was").await);
        if !warnings.is_empty() {
            warnings.push(
                "make sure that these producers have moved, including jobs that run only now and then"
                    .to_owned(),
            );
        }
        let image = self.context.broker.image();
        warnings.extend(fence::leftover(&image, self.context.link(&image)?).map(String::from));
        let steps = topics.iter().map(|it| {
            // The fence of a cancelled promotion may be lifted before this step is applied.
            let fences = it.1.fenced || fences.as_ref().is_some_and(|present| !present.contains(&*it.0.name));
            TopicStep { keeps_current, fences, ..step(*it, LinkState::Fencing) }
        });
        self.context.change(LinkChange::Advance(steps.collect())).await?;
        warnings.extend(check_clashes(&status.clashing_topics).err().map(String::from));
        if fences.is_none() {
            warnings.push(
                "the source has no authorizer, so it still accepts writes to these topics; such records are reported, but not copied"
                    .to_owned(),
            );
        }
        let consuming = status.groups_on_source();
        if !keeps_current && !consuming.is_empty() {
            warnings.push(format!(
                "consumers on the source receive no new records of these topics; it has members of {consuming}"
            ));
        }
        Ok(reply(selected, warnings))
    }

    /// The status, once it shows which of the batches that were copied until now are direct writes, or after [`UNDECIDED_MS`].
    async fn decided_status(&self, topics: &[Linked<'_>]) -> Result<LinkStatus> {
        let began = Instant::now();
        loop {
            let (waited_ms, status) =
                (began.elapsed().as_millis() as i64, status::collect(&self.reporter).await?);
            if waited_ms > UNDECIDED_MS
                || statuses(&status, topics).iter().all(|it| it.undecided_ms <= waited_ms)
            {
                return Ok(status);
            }
            sleep(LONG_PAUSE).await;
        }
    }

    /// The topics that every broker of the source has fenced. A change cannot complete unless all of them respond.
    async fn query_fences(&self, done: &str) -> Result<Option<BTreeSet<String>>> {
        fence::applied(&*self.context.view()?).await.map_err(|error| {
            self.context.source.refresh();
            error.about(format_args!("no topic was {done}"))
        })
    }

    /// Why topics cannot be promoted now.
    async fn obstacles(
        &self,
        view: &View,
        topics: &[&TopicStatus],
        now_ms: i64,
        quiet_ms: i64,
    ) -> Vec<String> {
        let see = format!("see `aquifer link status {}`", self.context.name);
        let obstacle = |topic: &&TopicStatus| {
            let name = &topic.topic;
            if topic.stopped > 0 {
                Some(format!("topic '{name}' has stopped partitions; {see}"))
            } else if topic.writers_since(now_ms - quiet_ms).next().is_some() {
                None
            } else if topic.undecided_ms > UNDECIDED_MS {
                Some(format!(
                    "the source is slow to answer forwarded batches of topic '{name}', which hides its direct producers; repeat the command"
                ))
            } else if !topic.is_current {
                Some(format!("the copy of topic '{name}' is not current; {see}"))
            } else {
                topic
                    .has_lasting_transaction()
                    .then(|| format!("{}; {END_TRANSACTIONS}", topic.describe_transactions()))
            }
        };
        let writers = name_writers(view, topics, now_ms, quiet_ms, "is still").await;
        let advice = (!writers.is_empty()).then(|| {
            format!(
                "move or stop these producers, and promote when they have been quiet for {} s",
                quiet_ms / 1000
            )
        });
        topics.iter().filter_map(obstacle).chain(writers).chain(advice).collect()
    }

    pub(crate) async fn revert(&self, selected: &[Linked<'_>]) -> Result<Reply> {
        let topics: Vec<_> = selected.iter().copied().filter(|(_, link)| link.state.is_writable()).collect();
        let (status, mut reasons) = (status::collect(&self.reporter).await?, Vec::new());
        for topic in statuses(&status, selected) {
            let name = &topic.topic;
            reasons.extend(match topic.state {
                LinkState::Promoted => {
                    Some(format!("topic '{name}' {NOT_KEPT}; select the others with --topics"))
                }
                LinkState::Fencing | LinkState::Draining => {
                    Some(format!("topic '{name}' is being promoted; cancel the promotion instead"))
                }
                LinkState::FailingOver => Some(format!("topic '{name}' is failing over")),
                LinkState::Demoting => Some(format!("topic '{name}' is switching")),
                LinkState::Following | LinkState::Reverting => None,
                _ if topic.stopped > 0 => Some(format!(
                    "topic '{name}' has stopped partitions; see `aquifer link status {}`",
                    self.context.name
                )),
                _ if !topic.open_transactions.is_empty() => Some(format!(
                    "{}; stop the transactional applications first",
                    topic.describe_transactions()
                )),
                LinkState::KeepingCurrent => {
                    topic.failure.as_ref().map(|cause| format!("topic '{name}' is not kept current: {cause}"))
                }
            });
        }
        refuse("reverted", reasons)?;
        if !topics.is_empty() {
            // Producers are held from now on, so the source must be able to take the remaining records.
            self.query_fences("reverted").await?;
            self.context
                .change(LinkChange::Advance(
                    topics.iter().map(|it| step(*it, LinkState::Reverting)).collect(),
                ))
                .await?;
        }
        let warning = "the topics get the source's configs again, so changes since the promotion are undone";
        Ok(reply(selected, Vec::from_iter((!topics.is_empty()).then(|| warning.to_owned()))))
    }
}

/// Describes the producers that have written to these topics on the source within `age_ms`. Kafka reports neither their hosts nor
/// their client ids, so the principals that may write are listed too.
async fn name_writers(
    view: &View,
    topics: &[&TopicStatus],
    now_ms: i64,
    age_ms: i64,
    verb: &str,
) -> Vec<String> {
    let writers = |topic: &'_ TopicStatus| Vec::from_iter(topic.writers_since(now_ms - age_ms).copied());
    let topics: Vec<_> = topics.iter().copied().filter(|topic| !writers(topic).is_empty()).collect();
    if topics.is_empty() {
        return Vec::new();
    }
    let producer_ids: BTreeSet<i64> =
        topics.iter().flat_map(|topic| writers(topic)).map(|it| it.producer_id).collect();
    let filter =
        TransactionFilter { producer_ids: Vec::from_iter(producer_ids), ..TransactionFilter::default() };
    // Both queries only add detail. Kafka 2.8 cannot list transactions.
    let transactions =
        within(QUERY_LIMIT / 2, async { view.client.transactions(&filter).await.map_err(LinkError::from) })
            .await;
    let transactions: BTreeMap<_, _> =
        transactions.unwrap_or_default().into_iter().map(|it| (it.producer_id, it.id)).collect();
    let filter = AclFilter {
        resource: Some(AclResource::Topic),
        permission: Some(AclPermission::Allow),
        ..AclFilter::default()
    };
    let acls = within(QUERY_LIMIT / 2, async { view.client.acls(&filter).await.map_err(LinkError::from) })
        .await
        .unwrap_or_default();
    let describe = |topic: &&TopicStatus| {
        let names = writers(topic)
            .into_iter()
            .map(|writer| writer.describe(transactions.get(&writer.producer_id), now_ms));
        let allowed = acls
            .iter()
            .filter(|acl| acl.covers_name(&topic.topic) && acl.covers_operation(AclOperation::Write));
        let principals: BTreeSet<_> = allowed.map(|acl| &acl.principal).collect();
        let principals = if principals.is_empty() {
            String::new()
        } else {
            format!("; ACLs allow {} to write", listed(principals))
        };
        format!("topic '{}' {verb} written on the source by {}{principals}", topic.topic, listed(names))
    };
    topics.iter().map(describe).collect()
}
