//! DescribeAcls, CreateAcls and DeleteAcls.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_access::{AclHost, Operation, Resource, acl};
use aquifer_image::{Acl, AclFilter, AlterAcls, Outcome};
use aquifer_server::handler::{Answer, ApiError, Call, NONE, invalid, text};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;

/// Checks that the filter uses only known values.
fn check(filter: &AclFilter) -> Result<(), ApiError> {
    let known = (1..=7).contains(&filter.resource_type)
        && (1..=4).contains(&filter.pattern_type)
        && (1..=15).contains(&filter.operation)
        && (1..=3).contains(&filter.permission);
    if known { Ok(()) } else { Err(invalid("The AclBindingFilter must not contain UNKNOWN elements.")) }
}

pub(crate) fn describe(call: Call) -> Answer {
    if let Err(failure) = authorized(&call) {
        return refuse_description(call, failure);
    }
    call.now(|call, request: DescribeAclsRequest| {
        let filter = AclFilter {
            resource_type: request.resource_type_filter,
            resource_name: owned(request.resource_name_filter.as_ref()),
            pattern_type: request.pattern_type_filter,
            principal: owned(request.principal_filter.as_ref()),
            host: owned(request.host_filter.as_ref()),
            operation: request.operation,
            permission: request.permission_type,
        };
        if let Err(failure) = check(&filter) {
            let refused = DescribeAclsResponse::default().with_error_code(failure.code);
            return refused.with_error_message(failure.text());
        }
        let image = call.image();
        let mut resources: BTreeMap<(i8, &str, i8), Vec<AclDescription>> = BTreeMap::new();
        for acl in filter.among(&image.security().acls) {
            let described = AclDescription::default()
                .with_principal(text(&*acl.principal))
                .with_host(text(&*acl.host))
                .with_operation(acl.operation)
                .with_permission_type(acl.permission);
            resources
                .entry((acl.resource_type, &acl.resource_name, acl.pattern_type))
                .or_default()
                .push(described);
        }
        let resource = |((kind, name, pattern), acls): ((i8, &str, i8), Vec<AclDescription>)| {
            DescribeAclsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(name))
                .with_pattern_type(pattern)
                .with_acls(acls)
        };
        DescribeAclsResponse::default()
            .with_error_message(None)
            .with_resources(resources.into_iter().map(resource).collect())
    })
}

pub(crate) fn create(call: Call) -> Answer {
    if let Err(failure) = authorized(&call) {
        return refuse_creation(call, failure);
    }
    call.later(|call, request: CreateAclsRequest| async move {
        let checked: Vec<Result<Acl, ApiError>> = request.creations.iter().map(new_acl).collect();
        let add = checked.iter().flatten().cloned().collect();
        let done = change(&call, AlterAcls { add, remove: Vec::new() }).await.map(drop);
        for (creation, checked) in request.creations.iter().zip(&checked) {
            let failure = checked.as_ref().err().or(done.as_ref().err());
            let code = failure.map_or(NONE, |failure| failure.code);
            call.audit(code, || audited_acl(&requested(creation)));
        }
        let result = |checked: Result<Acl, ApiError>| match checked.map(drop).and(done.clone()) {
            Ok(()) => AclCreationResult::default().with_error_code(NONE).with_error_message(None),
            Err(failure) => {
                AclCreationResult::default().with_error_code(failure.code).with_error_message(failure.text())
            }
        };
        CreateAclsResponse::default().with_results(checked.into_iter().map(result).collect())
    })
}

fn requested(creation: &AclCreation) -> Acl {
    Acl {
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.to_string(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: creation.operation,
        permission: creation.permission_type,
    }
}

/// Validates an ACL to create.
fn new_acl(creation: &AclCreation) -> Result<Acl, ApiError> {
    let acl = requested(creation);
    let is_cluster = acl.resource_type == Resource::Cluster.number();
    let wrong = if !(2..=7).contains(&acl.resource_type) {
        "Invalid resourceType"
    } else if acl.resource_name.is_empty() {
        "Invalid empty resource name"
    } else if is_cluster && acl.resource_name != Resource::CLUSTER {
        "The only valid name for the CLUSTER resource is kafka-cluster"
    } else if ![acl::LITERAL, acl::PREFIXED].contains(&acl.pattern_type) {
        "Invalid patternType"
    } else if !(acl::ALL_OPERATIONS..=Operation::TwoPhaseCommit as i8).contains(&acl.operation) {
        "Invalid operation"
    } else if ![acl::DENY, acl::ALLOW].contains(&acl.permission) {
        "Invalid permissionType"
    } else if !acl.principal.split_once(':').is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty())
    {
        "Could not parse principal: expected TYPE:NAME, such as User:alice"
    } else if acl.host.is_empty() {
        "Invalid empty host"
    } else if let Err(error) = acl.host.parse::<AclHost>() {
        return Err(invalid(error.to_string()));
    } else {
        return Ok(acl);
    };
    Err(invalid(wrong))
}

pub(crate) fn delete(call: Call) -> Answer {
    if let Err(failure) = authorized(&call) {
        return refuse_deletion(call, failure);
    }
    call.later(|call, request: DeleteAclsRequest| async move {
        let filters: Vec<AclFilter> = request.filters.iter().map(deletion).collect();
        let checked: Vec<Result<(), ApiError>> = filters.iter().map(check).collect();
        let sound = filters.into_iter().zip(&checked).filter(|(_, checked)| checked.is_ok());
        let remove = sound.map(|(filter, _)| filter).collect();
        // The filters are evaluated when the command is applied, because this node's image may lack the newest ACLs.
        let mut removed = match change(&call, AlterAcls { add: Vec::new(), remove }).await {
            Ok(Outcome::AclsRemoved { by_filter }) => Ok(by_filter.into_iter()),
            Ok(_) => Ok(Vec::new().into_iter()),
            Err(failure) => Err(failure),
        };
        let result = |(checked, filter): (Result<(), ApiError>, &DeleteAclsFilter)| {
            let acls = checked.and_then(|()| match &mut removed {
                Ok(by_filter) => Ok(by_filter.next().unwrap_or_default()),
                Err(failure) => Err(failure.clone()),
            });
            match &acls {
                Ok(acls) => acls.iter().for_each(|acl| call.audit(NONE, || audited_acl(acl))),
                Err(failure) => call.audit(failure.code, || {
                    let name = filter.resource_name_filter.as_deref().unwrap_or(acl::ANY);
                    let principal = filter.principal_filter.as_deref().unwrap_or(acl::ANY);
                    (format!("acl:{name}"), format!("rules of {principal}"))
                }),
            }
            match acls {
                Ok(acls) => DeleteAclsFilterResult::default()
                    .with_error_message(None)
                    .with_matching_acls(acls.iter().map(deleted).collect()),
                Err(failure) => DeleteAclsFilterResult::default()
                    .with_error_code(failure.code)
                    .with_error_message(failure.text()),
            }
        };
        let results = checked.into_iter().zip(&request.filters).map(result);
        DeleteAclsResponse::default().with_filter_results(results.collect())
    })
}

fn deletion(filter: &DeleteAclsFilter) -> AclFilter {
    AclFilter {
        resource_type: filter.resource_type_filter,
        resource_name: owned(filter.resource_name_filter.as_ref()),
        pattern_type: filter.pattern_type_filter,
        principal: owned(filter.principal_filter.as_ref()),
        host: owned(filter.host_filter.as_ref()),
        operation: filter.operation,
        permission: filter.permission_type,
    }
}

fn owned(part: Option<&StrBytes>) -> Option<String> {
    part.map(ToString::to_string)
}

fn deleted(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type)
        .with_resource_name(text(&*acl.resource_name))
        .with_pattern_type(acl.pattern_type)
        .with_principal(text(&*acl.principal))
        .with_host(text(&*acl.host))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission)
}

async fn change(call: &Arc<Call>, command: AlterAcls) -> Result<Outcome, ApiError> {
    if command.add.is_empty() && command.remove.is_empty() {
        return Ok(Outcome::Done);
    }
    Ok(call.services().metadata.propose(command).await?)
}

fn authorized(call: &Call) -> Result<(), ApiError> {
    if call.services().authorizer.keeps_acls() {
        return Ok(());
    }
    Err(ApiError::new(Code::SecurityDisabled, "No Authorizer is configured."))
}

pub(crate) fn refuse_description(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: DescribeAclsRequest| {
        DescribeAclsResponse::default().with_error_code(failure.code).with_error_message(failure.text())
    })
}

pub(crate) fn refuse_creation(call: Call, failure: ApiError) -> Answer {
    call.now(|_, request: CreateAclsRequest| {
        let refused =
            AclCreationResult::default().with_error_code(failure.code).with_error_message(failure.text());
        CreateAclsResponse::default().with_results(vec![refused; request.creations.len()])
    })
}

pub(crate) fn refuse_deletion(call: Call, failure: ApiError) -> Answer {
    call.now(|_, request: DeleteAclsRequest| {
        let refused = DeleteAclsFilterResult::default()
            .with_error_code(failure.code)
            .with_error_message(failure.text());
        DeleteAclsResponse::default().with_filter_results(vec![refused; request.filters.len()])
    })
}

/// An ACL as the audit log shows it: its resource, and its rule.
pub fn audited_acl(acl: &Acl) -> (String, String) {
    let kind = match acl.resource_type {
        2 => "topic",
        3 => "group",
        4 => "cluster",
        5 => "transactional-id",
        6 => "token",
        _ => "user",
    };
    let pattern = if acl.pattern_type == acl::PREFIXED { "*" } else { "" };
    let permission = if acl.permission == acl::DENY { "deny" } else { "allow" };
    let operation = Operation::numbered(acl.operation).map_or("All".to_owned(), |one| format!("{one:?}"));
    let rule = format!("{permission} {} {operation} from {}", acl.principal, acl.host);
    (format!("acl:{kind}:{}{pattern}", acl.resource_name), rule)
}
