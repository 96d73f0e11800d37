//! The ACL that keeps producers from writing to a promoted topic on the source. It does not apply to super users.

use std::collections::BTreeSet;

use aquifer_image::{Image, Link};
use aquifer_kafka_client::{
    Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResource, Client, ClientError,
    TransactionFilter, accepted,
};
use futures::future::try_join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeAclsRequest, MetadataRequest};

use crate::problem::Problem;
use crate::text::listed;
use crate::view::{View, topic_name};
use crate::{ErrorKind, Result, other};

const ACLS_PER_REQUEST: usize = 1_000;
/// The topic config that fences a source without an authorizer. No batch is that small.
pub(crate) const SIZE_LIMIT: (&str, &str) = ("max.message.bytes", "1");

pub(crate) const NO_SUPER_USER: &str = "the source cannot be kept current, because the link's user is not in its super.users; add the \
    user, or promote without --keep-source-current";

/// Checks the user's permissions on the source cluster. A super user has all of them, but only the fence shows whether a user with all
/// of them is one.
pub(crate) fn check_permissions(rights: &[AclOperation], keeps_current: bool) -> Result<()> {
    let reason = if !rights.contains(&AclOperation::Alter) {
        "the link's user needs the Alter permission on the source cluster, to deny writes to promoted topics"
    } else if keeps_current && !rights.contains(&AclOperation::ClusterAction) {
        NO_SUPER_USER
    } else {
        return Ok(());
    };
    Err(ErrorKind::Permission.error(reason))
}

pub(crate) fn acl(topic: &str) -> Acl {
    Acl {
        resource: AclResource::Topic,
        name: topic.to_owned(),
        pattern: AclPattern::Literal,
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Write,
        permission: AclPermission::Deny,
    }
}

/// The topics to which a coordinator of the source will still write a transaction marker, in spite of the fence. The copy does not
/// show a transaction that has added a partition without writing a record to it.
pub(crate) async fn awaiting_markers(client: &Client) -> Result<BTreeSet<String>> {
    let states = ["Ongoing", "PrepareCommit", "PrepareAbort"].map(str::to_owned).into();
    let listed =
        match client.transactions(&TransactionFilter { states, ..TransactionFilter::default() }).await {
            // Kafka 2.8 cannot list transactions.
            Err(ClientError::Unsupported { .. }) => Vec::new(),
            listed => listed?,
        };
    let ids: Vec<_> = listed.into_iter().map(|it| it.id).collect();
    let unfinished = client.describe_transactions(&ids).await?;
    Ok(unfinished.into_iter().flat_map(|it| it.partitions).map(|it| it.topic).collect())
}

/// Fences the topics, and returns those whose fence every broker of the source has applied. `None` if it has no authorizer.
pub(crate) async fn raise(view: &View, topics: &[&str]) -> Result<Option<BTreeSet<String>>> {
    let Some(present) = applied(view).await? else { return Ok(None) };
    if create(&view.client, topics, &present).await? { applied(view).await } else { Ok(Some(present)) }
}

/// Fences the topics through any broker of the source. Returns whether it has an authorizer.
pub(crate) async fn create_missing(client: &Client, topics: &[&str]) -> Result<bool> {
    let present = match client.acls(&AclFilter { name: None, ..AclFilter::from(&acl("")) }).await {
        Err(error) if error.code() == Some(Code::SecurityDisabled) => return Ok(false),
        present => present?.into_iter().map(|acl| acl.name).collect(),
    };
    create(client, topics, &present).await.map(|_| true)
}

/// Returns whether any fence was missing.
async fn create(client: &Client, topics: &[&str], present: &BTreeSet<String>) -> Result<bool> {
    let missing: Vec<_> =
        topics.iter().filter(|topic| !present.contains(**topic)).map(|topic| acl(topic)).collect();
    for acls in missing.chunks(ACLS_PER_REQUEST) {
        client.create_acls(acls).await?;
    }
    Ok(!missing.is_empty())
}

pub(crate) async fn lift(client: &Client, topics: &[&str]) -> Result<()> {
    let filters: Vec<_> = topics.iter().map(|topic| AclFilter::from(&acl(topic))).collect();
    for filters in filters.chunks(ACLS_PER_REQUEST) {
        match client.delete_acls(filters).await {
            Err(error) if error.code() != Some(Code::SecurityDisabled) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// The topics that are fenced on every broker of the source. `None` if it has no authorizer.
pub(crate) async fn applied(view: &View) -> Result<Option<BTreeSet<String>>> {
    Ok(of_brokers(view).await?.into_iter().reduce(|all, next| &all & &next))
}

/// The topics that each broker of the source has fenced. The list is empty if the source has no authorizer.
pub(crate) async fn of_brokers(view: &View) -> Result<Vec<BTreeSet<String>>> {
    let Acl { resource, pattern, principal, host, operation, permission, .. } = acl("");
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(resource.code())
        .with_resource_name_filter(None)
        .with_pattern_type_filter(pattern.code())
        .with_principal_filter(Some(principal.into()))
        .with_host_filter(Some(host.into()))
        .with_operation(operation.code())
        .with_permission_type(permission.code());
    let responses = try_join_all(view.brokers.iter().map(|address| view.ask(address, &request))).await?;
    let mut all = Vec::new();
    for response in responses {
        match accepted("the source's ACLs", response.error_code, response.error_message.as_deref()) {
            Err(error) if error.code() == Some(Code::SecurityDisabled) => return Ok(Vec::new()),
            result => result?,
        }
        all.push(response.resources.iter().map(|resource| resource.resource_name.to_string()).collect());
    }
    if all.is_empty() { Err(other("the source lists no brokers")) } else { Ok(all) }
}

/// The topics on which the client's user lacks one of these permissions, with the permission.
pub(crate) async fn denied(
    client: &Client,
    topics: &[&str],
    needed: &[AclOperation],
) -> Result<Vec<(String, AclOperation)>> {
    let topics = topics.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
    let request =
        MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(false);
    let response = client.any(&request.with_include_topic_authorized_operations(true)).await?;
    let mut denied = Vec::new();
    for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
        let lacking = needed
            .iter()
            .filter(|operation| topic.topic_authorized_operations & (1 << operation.code()) == 0);
        denied.extend(lacking.map(|operation| {
            (topic.name.as_deref().map(ToString::to_string).unwrap_or_default(), *operation)
        }));
    }
    Ok(denied)
}

/// An ACL of the source as this cluster stores it.
pub(crate) fn stored(acl: &Acl) -> aquifer_image::Acl {
    aquifer_image::Acl {
        resource_type: acl.resource.code(),
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission: acl.permission.code(),
    }
}

/// The fences that this cluster still has from its own time as an old primary. The link removes only those that it has copied.
pub(crate) fn leftover(image: &Image, link: &Link) -> Option<Problem> {
    let following = image.linked_topics(&link.name).filter(|(_, it)| it.state.follows());
    let fences = following.map(|(topic, _)| stored(&acl(&topic.name)));
    let own = fences.filter(|acl| image.security().acls.contains(acl) && !link.acls.contains(acl));
    Some(Problem {
        subject: Some(listed(own.map(|acl| acl.resource_name))).filter(|names| !names.is_empty())?,
        cause: "an ACL of this cluster denies all writes, also after a failover or a promotion".to_owned(),
        remedy: "run `aquifer acl delete --deny --principal 'User:*' --operation write --topic TOPIC`"
            .to_owned(),
    })
}
