//! Follows the source's ACLs, quotas and group configs, except for those of the topics and applications that have moved.

pub(crate) mod export;
mod plan;
pub(crate) mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aquifer_group_configs::GroupKey;
use aquifer_image::{
    AccessChanges, Acl, ConfigResource, Configs, Image, Link, LinkChange, LinkState, Named, QuotaEntity,
    is_internal,
};
use aquifer_kafka_client::{AclFilter, AclOperation, AclPermission, AclResource, Client, ResourceKind};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ApiKey;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::warn;

use self::plan::{MAX_SPLIT_ACLS, Ownership, prefix};
use crate::context::Context;
use crate::fence::stored;
use crate::text::{list_first, listed};
use crate::topics::{had_earlier_link, is_selected};
use crate::view::{ROUND_INTERVAL, View, newest_version};
use crate::{ErrorKind, Result, fence, other, topic_configs};

/// An operator works through a notice, so it lists more than a sample.
const NAMES_PER_NOTICE: usize = 100;
const TASKS: [&str; 4] = ["ACLs", "quotas", "group configs", "users"];
const CHANGES_PER_COMMAND: usize = 500;
/// Kafka 4.0 added this version of Produce, and the configs of groups.
const GROUP_CONFIGS_PRODUCE_VERSION: i16 = 12;

/// Copies the ACLs, quotas, group configs and users of one link.
pub(crate) struct Access {
    context: Arc<Context>,
    /// The source's credentials. A round holds the lock, so that it cannot undo the changes of a later round.
    credentials: tokio::sync::Mutex<export::Credentials>,
    /// The differences from the source that the link leaves alone.
    notices: watch::Sender<Vec<String>>,
}

pub(crate) async fn run(access: Arc<Access>) {
    let context = &access.context;
    context.source.connected().await;
    loop {
        let began = Instant::now();
        if !context.broker.supervises(&context.broker.image()) {
            TASKS.into_iter().for_each(|task| context.report(task, Ok(())));
            access.notices.send_replace(Vec::new());
        } else if let Ok(view) = context.view() {
            // The round has reported each of its failures.
            let _ = access.follow(&view).await;
        }
        context.pause_after(began).await;
    }
}

impl Access {
    pub(crate) fn new(context: Arc<Context>, notices: watch::Sender<Vec<String>>) -> Self {
        Self { context, credentials: tokio::sync::Mutex::default(), notices }
    }

    /// One round. Each part continues if another one fails.
    pub(crate) async fn follow(&self, view: &View) -> Result<()> {
        let mut credentials = self.credentials.lock().await;
        let context = &*self.context;
        let link = context.link(&context.broker.image())?.clone();
        let mut notices = Vec::new();
        let (mut acls, mut quotas, mut users) = (Ok(()), Ok(()), Ok(()));
        if link.settings.copies_access {
            acls = follow_acls(context, view, &mut notices).await;
            quotas = follow_quotas(context, view, &mut notices).await;
        }
        let groups = follow_group_configs(context, &link, view, &mut notices).await;
        if users::follows_users(&link) {
            users = users::follow(context, view, &mut credentials, &mut notices).await;
        }
        let results = [acls, quotas, groups, users];
        for (task, result) in TASKS.into_iter().zip(&results) {
            context.report(task, result.clone());
        }
        let result: Result<()> = results.into_iter().collect();
        // The report of a failover needs the notices from before the source was lost.
        let is_cut_off = result.as_ref().is_err_and(|error| error.kind == ErrorKind::Unreachable);
        if !is_cut_off {
            self.publish(notices);
        }
        result
    }

    fn publish(&self, notices: Vec<String>) {
        let earlier = self.notices.send_replace(notices.clone());
        for notice in notices.iter().filter(|notice| !earlier.contains(notice)) {
            warn!(link = &*self.context.name, notice, "the link does not apply a change of the source");
        }
    }
}

fn ownership<'a>(image: &'a Image, link: &'a Link, view: &'a View) -> Ownership<'a> {
    let writable = image.topics().filter(|it| it.is_writable() && !is_internal(&it.name));
    let own = writable.map(|it| &*it.name).chain(link.skipped.iter().map(String::as_str));
    let coming = view
        .topics
        .iter()
        .filter(|(name, it)| is_selected(link, name, it) && image.topic_by_name(name).is_none());
    let following = image.linked_topics(&link.name).filter(|(_, it)| it.state.follows());
    Ownership::new(
        own.collect(),
        following.map(|(topic, _)| &*topic.name).chain(coming.map(|(name, _)| &**name)).collect(),
        // A standby is created again after each rehearsal, and must then follow as much as the first time.
        !link.skipped.is_empty() || (had_earlier_link(link) && !link.settings.standby),
        image.security().acls.iter().collect(),
    )
}

/// Names a topic, because after an earlier link, one that was created for a test cannot be distinguished from a moved one.
fn notice(
    ownership: &Ownership<'_>,
    what: &str,
    names: impl ExactSizeIterator<Item = String>,
) -> Option<String> {
    let topic = ownership.own.first().filter(|_| names.len() > 0)?;
    Some(format!(
        "topics such as '{topic}' belong to this cluster, so {what}: {}",
        list_first(NAMES_PER_NOTICE, names)
    ))
}

/// Whether an ACL is a fence that must not apply here. A fence that this link has not raised applies from before the copy exists
/// until the promotion begins, because forwarded batches would otherwise bypass it.
fn is_void_fence(image: &Image, link: &Link, acl: &Acl) -> bool {
    acl.permission == AclPermission::Deny.code()
        && prefix(acl).is_none()
        && *acl == stored(&fence::acl(&acl.resource_name))
        && match image.topic_by_name(&acl.resource_name) {
            Some(topic) => topic.link.as_ref().is_none_or(|it| it.fenced || it.state != LinkState::Following),
            None => link.skipped.contains(&acl.resource_name),
        }
}

/// Removes copied fences without waiting for the source, because the link may be deleted right after a promotion.
pub(crate) async fn remove_fences(context: Arc<Context>) {
    let mut images = context.broker.parts.metadata.changes();
    loop {
        let image = images.borrow_and_update().clone();
        let link = image.link(&context.name).filter(|_| context.broker.supervises(&image));
        let fences =
            link.iter().flat_map(|link| link.acls.iter().filter(|acl| is_void_fence(&image, link, acl)));
        let fences: Vec<_> = fences.cloned().collect();
        let version =
            |image: &Image| (image.changed().topics, image.changed().brokers, image.changed().security);
        let seen = version(&image);
        drop(image);
        if !fences.is_empty() {
            let topics = listed(fences.iter().map(|acl| &acl.resource_name));
            warn!(
                link = &*context.name,
                topics, "removing the copied ACLs that deny all writes to moved topics"
            );
        }
        if apply(&context, &fences, |it| &mut it.removed).await.is_err() {
            sleep(ROUND_INTERVAL).await;
        } else if images.wait_for(|image| version(image) != seen).await.is_err() {
            return;
        }
    }
}

async fn apply<T: Clone>(
    context: &Context,
    all: &[T],
    field: fn(&mut AccessChanges) -> &mut Vec<T>,
) -> Result<()> {
    for chunk in all.chunks(CHANGES_PER_COMMAND) {
        let mut changes = AccessChanges::default();
        field(&mut changes).extend_from_slice(chunk);
        context.change(LinkChange::Access(changes)).await?;
    }
    Ok(())
}

async fn follow_acls(context: &Context, view: &View, notices: &mut Vec<String>) -> Result<()> {
    let before = context.broker.image();
    let found = match view.client.acls(&AclFilter::default()).await {
        Err(error) if error.code() == Some(Code::SecurityDisabled) => return Ok(()),
        found => found?,
    };
    let image = context.broker.image();
    let link = context.link(&image)?;
    // A fence may have been raised or lifted during the query.
    let is_void = |acl: &Acl| is_void_fence(&before, link, acl) || is_void_fence(&image, link, acl);
    let (fences, theirs): (BTreeSet<_>, _) = found.iter().map(stored).partition(is_void);
    let ownership = ownership(&image, link, view);
    let mut plan = ownership.plan(&theirs, &link.acls.iter().cloned().collect());
    // A split pattern can have the form of a fence too.
    plan.added.retain(|acl| !is_void(acl));
    // An operator may have created such an ACL to make the topic read-only.
    plan.withheld.extend(fences.into_iter().filter(|acl| {
        let topic = image.topic_by_name(&acl.resource_name).filter(|topic| topic.is_writable());
        topic.is_some_and(|topic| topic.link.as_ref().map_or(!ownership.has_moved, |it| !it.fenced))
            && !image.security().acls.contains(acl)
    }));
    let withheld = "these ACLs of the source are missing here, or cover only single topics and allow no new ones; create them here if they are needed";
    notices.extend(notice(&ownership, withheld, plan.withheld.iter().map(describe)));
    let kept = "these ACLs remain although the source lacks them; delete them here to revoke them";
    notices.extend(notice(&ownership, kept, plan.kept.iter().map(describe)));
    apply(context, &plan.added, |it| &mut it.added).await?;
    apply(context, &plan.removed, |it| &mut it.removed).await?;
    if plan.unsplit.is_empty() {
        return Ok(());
    }
    Err(other(format!(
        "limiting these changes to the following topics would take more than {MAX_SPLIT_ACLS} ACLs; make them here too: {}",
        listed(plan.unsplit.iter().map(describe))
    )))
}

fn describe(acl: &Acl) -> String {
    let words = [
        AclPermission::from_code(acl.permission).map(|it| it.to_string()),
        Some(acl.principal.clone()),
        AclOperation::from_code(acl.operation).map(|it| format!("{it} on")),
        AclResource::from_code(acl.resource_type).map(|it| it.to_string()),
        Some(prefix(acl).map_or_else(|| acl.resource_name.clone(), |prefix| format!("{prefix}*"))),
    ];
    Vec::from_iter(words.into_iter().flatten()).join(" ")
}

fn describe_entity(QuotaEntity { user, client_id, ip }: &QuotaEntity) -> String {
    let parts = [("user", user), ("client id", client_id), ("address", ip)].map(|(kind, name)| {
        match name.as_ref()? {
            Named::Default => Some(format!("the default {kind}")),
            Named::Name(name) => Some(format!("{kind} {name}")),
        }
    });
    Vec::from_iter(parts.into_iter().flatten()).join(" with ")
}

async fn follow_quotas(context: &Context, view: &View, notices: &mut Vec<String>) -> Result<()> {
    let theirs = view.client.quotas().await?.into_iter().map(|quota| {
        let part =
            |kind: &str| quota.entity.get(kind).map(|name| name.clone().map_or(Named::Default, Named::Name));
        let values = quota.values.iter().map(|(name, value)| (name.clone(), value.to_string()));
        (QuotaEntity { user: part("user"), client_id: part("client-id"), ip: part("ip") }, values.collect())
    });
    let image = context.broker.image();
    let link = context.link(&image)?;
    let ownership = ownership(&image, link, view);
    let (changed, withheld): (Vec<_>, Vec<_>) =
        differences(link.quotas.iter(), theirs.collect()).into_iter().partition(|(entity, values)| {
            ownership.follows_quota(entity) || is_equal(image.security().quotas.get(entity), values)
        });
    let withheld = withheld.iter().map(|(entity, _)| describe_entity(entity));
    notices.extend(notice(&ownership, "the source's changes of these quotas are not applied", withheld));
    apply(context, &changed, |it| &mut it.quotas).await
}

fn is_equal(present: Option<&Configs>, values: &Configs) -> bool {
    present.map_or(values.is_empty(), |present| present == values)
}

pub(crate) async fn has_group_configs(client: &Client) -> Result<bool> {
    Ok(newest_version(client, ApiKey::Produce).await? >= Some(GROUP_CONFIGS_PRODUCE_VERSION))
}

async fn follow_group_configs(
    context: &Context,
    link: &Link,
    view: &View,
    notices: &mut Vec<String>,
) -> Result<()> {
    let client = &view.client;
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
    let image = context.broker.image();
    let link = context.link(&image)?;
    let ownership = ownership(&image, link, view);
    let (changed, withheld): (Vec<_>, Vec<_>) =
        differences(link.group_configs.iter(), theirs).into_iter().partition(|(group, values)| {
            let present = image.configs(&ConfigResource::Group(group.clone()));
            // A new link does not know yet which groups an earlier one has moved.
            let is_own = link.moved_groups.contains(group)
                || (present.is_some() && !link.group_configs.contains_key(group));
            !(ownership.has_moved && is_own) || is_equal(present, values)
        });
    let withheld = withheld.into_iter().map(|(group, _)| group);
    notices.extend(notice(
        &ownership,
        "the source's changes of the configs of these groups are not applied",
        withheld,
    ));
    apply(context, &changed, |it| &mut it.group_configs).await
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
