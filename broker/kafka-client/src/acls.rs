//! Who may do what.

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
    /// What an ACL protects.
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
        /// Users, for whom others ask for tokens.
        User = 7 "user",
    }
}

codes! {
    /// How an ACL's name is held against a resource's.
    AclPattern {
        /// They are equal, or the ACL's is `*`.
        Literal = 3 "literal",
        /// The resource's begins with it.
        Prefixed = 4 "prefixed",
    }
}

codes! {
    /// What somebody does.
    AclOperation {
        /// Everything.
        All = 2 "all",
        /// Reads records, or takes part in a group.
        Read = 3 "read",
        /// Writes records.
        Write = 4 "write",
        /// Makes topics.
        Create = 5 "create",
        /// Deletes.
        Delete = 6 "delete",
        /// Grows topics, or changes what protects the cluster.
        Alter = 7 "alter",
        /// Sees that it is there, and how it stands.
        Describe = 8 "describe",
        /// What only brokers do.
        ClusterAction = 9 "cluster-action",
        /// Sees options.
        DescribeConfigs = 10 "describe-configs",
        /// Sets options.
        AlterConfigs = 11 "alter-configs",
        /// Writes without duplicates; `write` to any topic is enough since Kafka 2.8.
        IdempotentWrite = 12 "idempotent-write",
        /// Makes tokens for others.
        CreateTokens = 13 "create-tokens",
        /// Sees tokens of others.
        DescribeTokens = 14 "describe-tokens",
        /// Takes part in transactions of two phases.
        TwoPhaseCommit = 15 "two-phase-commit",
    }
}

codes! {
    /// What an ACL says.
    AclPermission {
        /// No, whatever others say.
        Deny = 2 "deny",
        /// Yes.
        Allow = 3 "allow",
    }
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// What it protects.
    pub resource: AclResource,
    /// Its name.
    pub name: String,
    /// How the name is compared.
    pub pattern: AclPattern,
    /// Whom it is about, as in `User:ann`.
    pub principal: String,
    /// From where; `*` for everywhere.
    pub host: String,
    /// What they do.
    pub operation: AclOperation,
    /// Whether they may.
    pub permission: AclPermission,
}

/// Which rules are meant; what is `None` is not looked at.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// What they protect.
    pub resource: Option<AclResource>,
    /// Its name.
    pub name: Option<String>,
    /// How the name is compared.
    pub pattern: Option<AclPattern>,
    /// Whom they are about.
    pub principal: Option<String>,
    /// From where.
    pub host: Option<String>,
    /// What those do.
    pub operation: Option<AclOperation>,
    /// Whether they may.
    pub permission: Option<AclPermission>,
}

impl Client {
    /// The rules that a filter matches.
    ///
    /// # Errors
    /// They may not be seen, or the cluster has no authorizer.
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

    /// Adds rules. Those that are there already stay as they are.
    ///
    /// # Errors
    /// One of them is refused; others may have been added.
    #[boxed]
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<(), ClientError> {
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
            for (acl, result) in acls.iter().zip(&answer.results) {
                let what = format_args!("ACL for {} on {} '{}'", acl.principal, acl.resource, acl.name);
                accepted(what, result.error_code, result.error_message.as_deref())?;
            }
            Ok(())
        })
        .await
    }

    /// Deletes the rules that a filter matches; gives those that were deleted.
    ///
    /// # Errors
    /// The broker refuses.
    #[boxed]
    pub async fn delete_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>, ClientError> {
        let text = |text: &Option<String>| text.clone().map(StrBytes::from_string);
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(filter.resource.map_or(ANY, AclResource::code))
            .with_resource_name_filter(text(&filter.name))
            .with_pattern_type_filter(filter.pattern.map_or(ANY, AclPattern::code))
            .with_principal_filter(text(&filter.principal))
            .with_host_filter(text(&filter.host))
            .with_operation(filter.operation.map_or(ANY, AclOperation::code))
            .with_permission_type(filter.permission.map_or(ANY, AclPermission::code));
        let request = DeleteAclsRequest::default().with_filters(vec![filter]);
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
            Ok(acls)
        })
        .await
    }
}

/// A rule of an answer. One that this client does not understand is an error: half of it would mislead.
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
