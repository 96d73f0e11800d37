//! Follows the source's ACLs, quotas and group configs, until all topics are promoted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aquifer_group_configs::GroupKey;
use aquifer_image::{AccessChanges, Acl, Configs, Link, LinkChange, Named, QuotaEntity};
use aquifer_kafka_client::{self as client, AclFilter, Client, ResourceKind};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ApiKey;
use tokio::time::Instant;

use crate::source::newest_version;
use crate::worker::Worker;
use crate::{Result, fence, topic_configs};

const CHANGES_PER_COMMAND: usize = 500;
/// Kafka 4.0 added this version of Produce, and the configs of groups.
const GROUP_CONFIGS_PRODUCE_VERSION: i16 = 12;

pub(crate) async fn run(worker: Arc<Worker>) {
    worker.connected().await;
    loop {
        let (began, image) = (Instant::now(), worker.broker.image());
        let is_finished = {
            let mut topics = image.linked_topics(&worker.name).peekable();
            topics.peek().is_some() && topics.all(|(_, link)| !link.state.follows())
        };
        let (link, view) = (worker.link(&image), worker.view());
        let (mut acls, mut quotas, mut groups) = (Ok(()), Ok(()), Ok(()));
        if let (Ok(link), Ok(view), true) = (link, view, worker.broker.supervises(&image) && !is_finished) {
            if link.settings.copies_access {
                acls = follow_acls(&worker, link, &view.client).await;
                quotas = follow_quotas(&worker, link, &view.client).await;
            }
            groups = follow_group_configs(&worker, link, &view.client).await;
        }
        drop(image);
        worker.report("ACLs", acls);
        worker.report("quotas", quotas);
        worker.report("group configs", groups);
        worker.pause_after(began).await;
    }
}

async fn follow_acls(worker: &Worker, link: &Link, client: &Client) -> Result<()> {
    let before = worker.broker.image();
    let listed = match client.acls(&AclFilter::default()).await {
        Err(error) if error.code() == Some(Code::SecurityDisabled) => return Ok(()),
        listed => listed?,
    };
    // A fence may have been raised or lifted during the query.
    let images = [before, worker.broker.image()];
    let is_fence = |acl: &client::Acl| {
        let topics = images.iter().filter_map(|image| image.topic_by_name(&acl.name)?.link.as_ref());
        let is_own = link.skipped.contains(&acl.name) || topics.into_iter().any(|topic| topic.fenced);
        is_own && *acl == fence::acl(&acl.name) && !link.acls.contains(&stored(acl))
    };
    let theirs: BTreeSet<Acl> = listed.iter().filter(|acl| !is_fence(acl)).map(stored).collect();
    let mut added: Vec<_> = theirs.iter().filter(|acl| !link.acls.contains(*acl)).cloned().collect();
    let mut removed: Vec<_> = link.acls.iter().filter(|acl| !theirs.contains(acl)).cloned().collect();
    // Denials are added first and removed last, so that no step allows more than both states do.
    added.sort_by_key(|acl| acl.permission);
    removed.sort_by_key(|acl| -acl.permission);
    for added in added.chunks(CHANGES_PER_COMMAND) {
        worker
            .change(LinkChange::Access(AccessChanges { added: added.to_vec(), ..AccessChanges::default() }))
            .await?;
    }
    for removed in removed.chunks(CHANGES_PER_COMMAND) {
        worker
            .change(LinkChange::Access(AccessChanges {
                removed: removed.to_vec(),
                ..AccessChanges::default()
            }))
            .await?;
    }
    Ok(())
}

fn stored(acl: &client::Acl) -> Acl {
    Acl {
        resource_type: acl.resource.code(),
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission: acl.permission.code(),
    }
}

async fn follow_quotas(worker: &Worker, link: &Link, client: &Client) -> Result<()> {
    let theirs = client.quotas().await?.into_iter().map(|quota| {
        let part =
            |kind: &str| quota.entity.get(kind).map(|name| name.clone().map_or(Named::Default, Named::Name));
        let values = quota.values.iter().map(|(name, value)| (name.clone(), value.to_string()));
        (QuotaEntity { user: part("user"), client_id: part("client-id"), ip: part("ip") }, values.collect())
    });
    for quotas in differences(link.quotas.iter(), theirs.collect()).chunks(CHANGES_PER_COMMAND) {
        worker
            .change(LinkChange::Access(AccessChanges { quotas: quotas.to_vec(), ..AccessChanges::default() }))
            .await?;
    }
    Ok(())
}

pub(crate) async fn has_group_configs(client: &Client) -> Result<bool> {
    Ok(newest_version(client, ApiKey::Produce).await? >= Some(GROUP_CONFIGS_PRODUCE_VERSION))
}

async fn follow_group_configs(worker: &Worker, link: &Link, client: &Client) -> Result<()> {
    if !has_group_configs(client).await? {
        return Ok(());
    }
    let listed = client.groups().await?;
    let names = listed
        .iter()
        .map(|group| &*group.id)
        .filter(|id| !id.is_empty() && link.settings.groups.contains(id));
    // A group's configs can outlive the group.
    let names: BTreeSet<&str> = names.chain(link.group_configs.keys().map(String::as_str)).collect();
    let mut theirs = BTreeMap::new();
    for (group, configs) in
        topic_configs::describe(client, ResourceKind::Group, &Vec::from_iter(names)).await?
    {
        let own =
            configs?.into_iter().filter(|(_, (_, is_own))| *is_own).map(|(name, (value, _))| (name, value));
        let is_valid = |(name, value): &(String, String)| {
            GroupKey::find(name).is_some_and(|key| key.spec.kind.check(value).is_ok())
        };
        theirs.insert(group, own.filter(is_valid).collect());
    }
    for changed in differences(link.group_configs.iter(), theirs).chunks(CHANGES_PER_COMMAND) {
        let changes = AccessChanges { group_configs: changed.to_vec(), ..AccessChanges::default() };
        worker.change(LinkChange::Access(changes)).await?;
    }
    Ok(())
}

/// The entries whose values differ from the `copied` ones. An entry that the source lacks has no values.
fn differences<'a, K: Ord + Clone + 'a>(
    copied: impl Iterator<Item = (&'a K, &'a Configs)>,
    mut theirs: BTreeMap<K, Configs>,
) -> Vec<(K, Configs)> {
    let mut changed = Vec::new();
    for (key, old) in copied {
        let new = theirs.remove(key).unwrap_or_default();
        changed.extend((new != *old).then(|| (key.clone(), new)));
    }
    changed.extend(theirs.into_iter().filter(|(_, values)| !values.is_empty()));
    changed
}
