//! Describing, creating and deleting ACLs.

use aquifer_runtime::boxed;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;

use crate::client::Client;
use crate::codes::codes;
use crate::error::{ClientError, accepted};

/// Matches everything in a filter.
const ANY: i8 = 1;

codes! {
    /// The type of resource that an ACL protects.
    AclResource {
        /// Topics.
        Topic = 2 "topic",
        /// Consumer groups.
        Group = 3 "group",
        /// The cluster, whose name is `kafka-cluster`.
        Cluster = 4 "cluster",
        /// Transactional ids of producers.
        TransactionalId = 5 "transactional-id",
        /// Delegation tokens.
        DelegationToken = 6 "delegation-token",
        /// Users on whose behalf others request delegation tokens.
        User = 7 "user",
    }
}

codes! {
    /// How an ACL's name is matched against resource names.
    AclPattern {
        /// The names are equal, or the ACL's name is `*`.
        Literal = 3 "literal",
        /// The ACL's name is a prefix of the resource name.
        Prefixed = 4 "prefixed",
    }
}

codes! {
    /// The operation that an ACL controls.
    AclOperation {
        /// All operations.
        All = 2 "all",
        /// Reads records, or takes part in a group.
        Read = 3 "read",
        /// Writes records.
        Write = 4 "write",
        /// Creates topics.
        Create = 5 "create",
        /// Deletes.
        Delete = 6 "delete",
        /// Adds partitions to a topic, or changes the cluster's security settings.
        Alter = 7 "alter",
        /// Lists a resource and reads its state.
        Describe = 8 "describe",
        /// Sends inter-broker requests.
        ClusterAction = 9 "cluster-action",
        /// Reads configs.
        DescribeConfigs = 10 "describe-configs",
        /// Changes configs.
        AlterConfigs = 11 "alter-configs",
        /// Writes without duplicates; `write` to any topic is enough since Kafka 2.8.
        IdempotentWrite = 12 "idempotent-write",
        /// Creates delegation tokens for other users.
        CreateTokens = 13 "create-tokens",
        /// Describes the delegation tokens of other users.
        DescribeTokens = 14 "describe-tokens",
        /// Takes part in two-phase commits.
        TwoPhaseCommit = 15 "two-phase-commit",
    }
}

codes! {
    /// Whether the ACL allows or denies the operation.
    AclPermission {
        /// Denies the operation, even if another ACL allows it.
        Deny = 2 "deny",
        /// Allows the operation.
        Allow = 3 "allow",
    }
}

/// An access control rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The resource type.
    pub resource: AclResource,
    /// The resource name.
    pub name: String,
    /// How the name is compared.
    pub pattern: AclPattern,
    /// The principal, such as `User:ann`.
    pub principal: String,
    /// The client's host; `*` matches all hosts.
    pub host: String,
    /// The operation.
    pub operation: AclOperation,
    /// Whether the ACL allows or denies the operation.
    pub permission: AclPermission,
}

impl Acl {
    /// Whether the ACL applies to the resource with this name: exactly, as a prefix, or as the wildcard.
    pub fn covers_name(&self, name: &str) -> bool {
        match self.pattern {
            AclPattern::Literal => self.name == name || self.name == "*",
            AclPattern::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Whether the ACL applies to this principal.
    pub fn covers_principal(&self, principal: &str) -> bool {
        self.principal == principal || self.principal == "User:*"
    }

    /// Whether the ACL applies to this operation. Only an allow ACL implies other operations.
    pub fn covers_operation(&self, operation: AclOperation) -> bool {
        use AclOperation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        match (self.operation, operation) {
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs) => {
                self.permission == AclPermission::Allow
            }
            (own, _) => own == All || own == operation,
        }
    }
}

/// Selects ACLs. A field that is `None` matches any value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The resource type.
    pub resource: Option<AclResource>,
    /// The resource name.
    pub name: Option<String>,
    /// How the name is compared.
    pub pattern: Option<AclPattern>,
    /// The principal, such as `User:ann`.
    pub principal: Option<String>,
    /// The client's host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<AclOperation>,
    /// Whether the ACL allows or denies the operation.
    pub permission: Option<AclPermission>,
}

impl From<&Acl> for AclFilter {
    /// The filter that matches only this ACL.
    fn from(acl: &Acl) -> Self {
        Self {
            resource: Some(acl.resource),
            name: Some(acl.name.clone()),
            pattern: Some(acl.pattern),
            principal: Some(acl.principal.clone()),
            host: Some(acl.host.clone()),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

impl Client {
    /// The rules that a filter matches.
    ///
    /// # Errors
    /// The user may not describe ACLs, or the cluster has no authorizer.
    #[boxed]
    pub async fn acls(&self, filter: &AclFilter) -> Result<Vec<Acl>, ClientError> {
        let text = |text: &Option<String>| text.clone().map(StrBytes::from_string);
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(filter.resource.map_or(ANY, AclResource::code))
            .with_resource_name_filter(text(&filter.name))
            .with_pattern_type_filter(filter.pattern.map_or(ANY, AclPattern::code))
            .with_principal_filter(text(&filter.principal))
            .with_host_filter(text(&filter.host))
            .with_operation(filter.operation.map_or(ANY, AclOperation::code))
            .with_permission_type(filter.permission.map_or(ANY, AclPermission::code));
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            accepted("ACLs", answer.error_code, answer.error_message.as_deref())?;
            let mut acls = Vec::new();
            for resource in &answer.resources {
                for acl in &resource.acls {
                    acls.push(read(
                        (resource.resource_type, &resource.resource_name, resource.pattern_type),
                        (&acl.principal, &acl.host, acl.operation, acl.permission_type),
                    )?);
                }
            }
            acls.sort();
            Ok(acls)
        })
        .await
    }

    /// Creates ACLs. Existing ACLs are unchanged.
    ///
    /// # Errors
    /// An ACL is rejected. The others may have been created.
    #[boxed]
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<(), ClientError> {
        self.create_each_acl(acls).await?.into_iter().collect()
    }

    /// Creates ACLs in one request, and returns the result of each.
    ///
    /// # Errors
    /// No broker responds.
    #[boxed]
    pub async fn create_each_acl(&self, acls: &[Acl]) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        let text = |text: &String| StrBytes::from_string(text.clone());
        let creations = acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(acl.resource.code())
                .with_resource_name(text(&acl.name))
                .with_resource_pattern_type(acl.pattern.code())
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            let mut results = Vec::new();
            for (index, acl) in acls.iter().enumerate() {
                let what = format!("ACL for {} on {} '{}'", acl.principal, acl.resource, acl.name);
                let result = answer.results.get(index).ok_or_else(|| ClientError::Missing(what.clone()))?;
                match accepted(what, result.error_code, result.error_message.as_deref()) {
                    Err(error) if error.is_retriable() => return Err(error),
                    result => results.push(result),
                }
            }
            Ok(results)
        })
        .await
    }

    /// Deletes the ACLs that match any of the filters, and returns them.
    ///
    /// # Errors
    /// The broker refuses.
    #[boxed]
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<Vec<Acl>, ClientError> {
        let text = |text: &Option<String>| text.clone().map(StrBytes::from_string);
        let filters = filters.iter().map(|filter| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(filter.resource.map_or(ANY, AclResource::code))
                .with_resource_name_filter(text(&filter.name))
                .with_pattern_type_filter(filter.pattern.map_or(ANY, AclPattern::code))
                .with_principal_filter(text(&filter.principal))
                .with_host_filter(text(&filter.host))
                .with_operation(filter.operation.map_or(ANY, AclOperation::code))
                .with_permission_type(filter.permission.map_or(ANY, AclPermission::code))
        });
        let request = DeleteAclsRequest::default().with_filters(filters.collect());
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            let mut acls = Vec::new();
            for result in &answer.filter_results {
                accepted("ACLs", result.error_code, result.error_message.as_deref())?;
                for acl in &result.matching_acls {
                    accepted("ACLs", acl.error_code, acl.error_message.as_deref())?;
                    acls.push(read(
                        (acl.resource_type, &acl.resource_name, acl.pattern_type),
                        (&acl.principal, &acl.host, acl.operation, acl.permission_type),
                    )?);
                }
            }
            acls.sort();
            acls.dedup();
            Ok(acls)
        })
        .await
    }
}

/// Converts an ACL from a response. An unknown code is an error, because a partial ACL would be misleading.
fn read(
    (resource, name, pattern): (i8, &StrBytes, i8),
    (principal, host, operation, permission): (&StrBytes, &StrBytes, i8, i8),
) -> Result<Acl, ClientError> {
    let known = || {
        Some(Acl {
            resource: AclResource::from_code(resource)?,
            name: name.to_string(),
            pattern: AclPattern::from_code(pattern)?,
            principal: principal.to_string(),
            host: host.to_string(),
            operation: AclOperation::from_code(operation)?,
            permission: AclPermission::from_code(permission)?,
        })
    };
    let unknown = || ClientError::Records {
        what: format!("an ACL for {} on '{}'", &**principal, &**name),
        reason: "its resource type, pattern type, operation or permission is unknown to this release"
            .to_owned(),
    };
    known().ok_or_else(unknown)
}
