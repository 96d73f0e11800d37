//! Authorizes access to the resources that a request names.
//!
//! Without permission, a client gets the same error whether or not a topic exists. Topic ids are not secret; topic names are.

use std::sync::Arc;

use aquifer_access::{AclHost, Operation, Requester, Resource};
use aquifer_image::{Image, Topic};
use aquifer_partition::Partition;
use aquifer_sasl::{Principal, browser_address};
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use tracing::warn;

use crate::call::Call;
use crate::errors::{ApiError, unknown_partition, unknown_topic_id};
use crate::view::NO_OPERATIONS;

/// Logs the stored ACLs whose host cannot match: a DENY among them protects nothing.
pub(crate) fn warn_of_unmatchable_acls(image: &Image) {
    let mut invalid =
        image.security().acls.iter().filter_map(|acl| Some((acl, acl.host.parse::<AclHost>().err()?)));
    if let Some((acl, error)) = invalid.next() {
        let (principal, resource, count) = (&acl.principal, &acl.resource_name, 1 + invalid.count());
        warn!(
            count,
            principal,
            resource,
            "some stored ACLs have no effect and should be replaced; in the first of them, {error}"
        );
    }
}

impl Call {
    /// Whether `allows` holds for the connection's address and, for a request of the web console, also for the browser's.
    fn at_every_address(&self, allows: impl Fn(Requester<'_>) -> bool) -> bool {
        let from = |host| allows(Requester { principal: self.peer.principal(), host });
        from(self.peer.ip) && self.client_id.as_deref().and_then(browser_address).is_none_or(from)
    }

    /// Whether the caller has not authenticated.
    pub fn is_anonymous(&self) -> bool {
        *self.peer.principal() == Principal::anonymous()
    }

    /// Whether the caller has permission for `operation` on the resource.
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.at_every_address(|requester| {
            self.context.services.authorizer.allows(requester, operation, resource)
        })
    }

    /// Whether the caller has all permissions. All such callers get the same responses.
    pub(crate) fn is_unlimited(&self) -> bool {
        self.at_every_address(|requester| self.context.services.authorizer.is_unlimited(requester))
    }

    /// Fails unless the caller has permission for `operation` on the resource.
    pub fn allow(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ApiError> {
        if self.may(operation, resource) {
            return Ok(());
        }
        self.audit_denial(operation, resource);
        Err(match resource {
            Resource::Cluster => {
                ApiError::new(Code::ClusterAuthorizationFailed, "Cluster authorization failed.")
            }
            Resource::Topic(_) => {
                ApiError::new(Code::TopicAuthorizationFailed, "Topic authorization failed.")
            }
            Resource::Group(_) => {
                ApiError::new(Code::GroupAuthorizationFailed, "Group authorization failed.")
            }
            Resource::TransactionalId(_) => ApiError::new(
                Code::TransactionalIdAuthorizationFailed,
                "Transactional ID authorization failed.",
            ),
            Resource::DelegationToken(_) | Resource::User(_) => ApiError::new(
                Code::DelegationTokenAuthorizationFailed,
                "Delegation Token authorization failed.",
            ),
        })
    }

    /// Looks up a topic by name, and authorizes `operation` on it.
    pub fn topic<'a>(
        &self,
        image: &'a Image,
        name: &str,
        operation: Operation,
    ) -> Result<&'a Topic, ApiError> {
        self.allow(operation, Resource::Topic(name))?;
        image.topic_by_name(name).ok_or_else(unknown_partition)
    }

    /// Looks up a topic by id, and authorizes `operation` on it.
    pub fn topic_by_id<'a>(
        &self,
        image: &'a Image,
        id: TopicId,
        operation: Operation,
    ) -> Result<&'a Topic, ApiError> {
        let topic = image.topic(id).ok_or_else(unknown_topic_id)?;
        self.allow(operation, Resource::Topic(&topic.name))?;
        Ok(topic)
    }

    /// Authorizes `operation` on a topic id, for hot paths that look up the topic themselves. Costs nothing without an authorizer.
    pub(crate) fn allow_topic_id(&self, id: TopicId, operation: Operation) -> Result<(), ApiError> {
        if self.is_unlimited() {
            return Ok(());
        }
        self.topic_by_id(&self.context.image(), id, operation).map(drop)
    }

    /// Looks up a partition that this node leads, and authorizes `operation` on its topic.
    pub(crate) fn partition(
        &self,
        topic: &str,
        index: i32,
        operation: Operation,
    ) -> Result<Arc<Partition>, ApiError> {
        self.allow(operation, Resource::Topic(topic))?;
        Ok(self.context.services.partitions.get_by_name(topic, index)?)
    }

    /// All topics that the caller may describe.
    pub fn topics<'a>(&'a self, image: &'a Image) -> impl Iterator<Item = &'a Topic> {
        image.topics().filter(|topic| self.may(Operation::Describe, Resource::Topic(&topic.name)))
    }

    /// Fails unless the caller may create this topic, or topics in general.
    pub fn allow_creation(&self, name: &str) -> Result<(), ApiError> {
        if self.may(Operation::Create, Resource::Cluster) {
            return Ok(());
        }
        self.allow(Operation::Create, Resource::Topic(name))
    }

    /// Fails unless the caller may write to some topic, or has IdempotentWrite permission. Producers request their id before they
    /// name a topic.
    pub(crate) fn allow_producer_id(&self) -> Result<(), ApiError> {
        let authorizer = &self.context.services.authorizer;
        if self.at_every_address(|requester| {
            authorizer.allows_any(requester, Operation::Write, Resource::Topic("*"))
        }) {
            return Ok(());
        }
        self.allow(Operation::IdempotentWrite, Resource::Cluster)
    }

    /// The caller's authorized operations on a resource as a bit field, if the client requested them.
    pub fn operations(&self, asked: bool, resource: Resource<'_>) -> i32 {
        if !asked {
            return NO_OPERATIONS;
        }
        // As in Kafka, the result is empty without Describe permission on the cluster.
        if resource == Resource::Cluster && !self.may(Operation::Describe, resource) {
            return 0;
        }
        let allowed = resource.operations().iter().filter(|operation| self.may(**operation, resource));
        allowed.map(|operation| operation.bit()).sum()
    }
}
