//! Creating and deleting ACLs.

use aquifer_kafka_client::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResource};
use maud::html;

use super::{choice, input, rejection};
use crate::fields::{Fields, link};
use crate::layout::{Page, Section, token};
use crate::pages::{Outcome, PageContext, PageError, changed};

/// The only name of the cluster resource.
const CLUSTER: &str = "kafka-cluster";

/// The operations that brokers check on a type of resource. An ACL with another operation would have no effect.
fn operations(resource: AclResource) -> &'static [AclOperation] {
    use AclOperation as Op;
    match resource {
        AclResource::Topic => &[
            Op::All,
            Op::Read,
            Op::Write,
            Op::Create,
            Op::Delete,
            Op::Alter,
            Op::Describe,
            Op::DescribeConfigs,
            Op::AlterConfigs,
        ],
        AclResource::Group => {
            &[Op::All, Op::Read, Op::Delete, Op::Describe, Op::DescribeConfigs, Op::AlterConfigs]
        }
        AclResource::Cluster => &[
            Op::All,
            Op::Create,
            Op::Alter,
            Op::Describe,
            Op::ClusterAction,
            Op::DescribeConfigs,
            Op::AlterConfigs,
            Op::IdempotentWrite,
        ],
        AclResource::TransactionalId => &[Op::All, Op::Write, Op::Describe, Op::TwoPhaseCommit],
        AclResource::DelegationToken => &[Op::All, Op::Describe],
        AclResource::User => &[Op::All, Op::CreateTokens, Op::DescribeTokens],
    }
}

/// The form for new ACLs, as it was filled in, and why it was rejected.
pub(super) fn form(context: &PageContext<'_>, filled: &Fields, rejected: Option<&str>) -> Page {
    let body = html! {
        h1 { "Create ACL" }
        (rejection(rejected))
        form.stack.sheet method="post" action=(link("acls/new", &[])) {
            (token(context.user))
            (input("principal", "Principal", filled.text("principal"), "For example User:ann, or User:* for all users."))
            (choice("permission", "Permission", &["allow", "deny"], filled.text("permission"), false))
            (choice("resource", "Resource type", AclResource::WORDS, filled.text("resource"), false))
            (input("name", "Resource name", filled.text("name"), "The literal name * matches all resources. The cluster needs no name."))
            (choice("pattern", "Name pattern", AclPattern::WORDS, filled.text("pattern"), false))
            fieldset.choices {
                legend { "Operations" }
                @for word in AclOperation::WORDS {
                    label { input type="checkbox" name="operation" value=(word) checked[filled.all("operation").contains(word)]; " " (word) }
                }
                small { "A producer needs write on its topics. A consumer needs read on its topics and on its group." }
            }
            (input("host", "Host", filled.given("host").unwrap_or("*"), "The client's IP address, or * for all addresses."))
            div { button.first { "Create" } }
        }
    };
    Page { title: "Create ACL".to_owned(), section: Section::Acls, body }
}

pub(super) async fn create(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let created = async {
        let acls = wanted(form)?;
        context.client.create_acls(&acls).await.map_err(|error| error.to_string())?;
        Ok::<_, String>(acls.len())
    };
    let text = match created.await {
        Ok(1) => "Created 1 ACL.".to_owned(),
        Ok(count) => format!("Created {count} ACLs."),
        Err(error) => return Outcome::Page(self::form(context, form, Some(&error))),
    };
    Outcome::Done { text, to: link("acls", &[("principal", form.text("principal").trim())]) }
}

/// The ACLs that a form describes, one for each operation.
fn wanted(form: &Fields) -> Result<Vec<Acl>, String> {
    let principal = form.text("principal").trim();
    if !principal.split_once(':').is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty()) {
        return Err("Enter the principal with its type, for example User:ann.".to_owned());
    }
    let resource: AclResource = form.text("resource").parse()?;
    let name = match (resource, form.given("name")) {
        (_, Some(name)) => name,
        (AclResource::Cluster, None) => CLUSTER,
        (_, None) => return Err("Enter a resource name, or * for all resources of the type.".to_owned()),
    };
    let mut acls = Vec::new();
    for word in form.all("operation") {
        let operation: AclOperation = word.parse()?;
        if !operations(resource).contains(&operation) {
            let valid: Vec<_> = operations(resource).iter().map(ToString::to_string).collect();
            let valid = valid.join(", ");
            return Err(format!(
                "The operation {operation} does not apply to a {resource}. Choose from: {valid}."
            ));
        }
        acls.push(Acl {
            resource,
            name: name.to_owned(),
            pattern: form.text("pattern").parse()?,
            principal: principal.to_owned(),
            host: form.given("host").unwrap_or("*").to_owned(),
            operation,
            permission: form.text("permission").parse()?,
        });
    }
    if acls.is_empty() { Err("Select at least one operation.".to_owned()) } else { Ok(acls) }
}

/// An ACL in words.
pub(super) fn sentence(acl: &Acl) -> String {
    let Acl { resource, name, principal, operation, .. } = acl;
    let verb = if acl.permission == AclPermission::Allow { "is allowed" } else { "is denied" };
    let target = match acl.pattern {
        _ if *resource == AclResource::Cluster => "the cluster".to_owned(),
        AclPattern::Literal if name == "*" => format!("every {resource}"),
        AclPattern::Literal => format!("the {resource} '{name}'"),
        AclPattern::Prefixed => format!("every {resource} that starts with '{name}'"),
    };
    let host = if acl.host == "*" { "any host" } else { &acl.host };
    format!("{principal} {verb} the operation {operation} on {target} from {host}")
}

/// The address of the page that deletes exactly this ACL.
pub(super) fn deletion(acl: &Acl) -> String {
    link(
        "acls/delete",
        &[
            ("principal", &acl.principal),
            ("permission", &acl.permission.to_string()),
            ("operation", &acl.operation.to_string()),
            ("resource", &acl.resource.to_string()),
            ("name", &acl.name),
            ("pattern", &acl.pattern.to_string()),
            ("host", &acl.host),
        ],
    )
}

/// The ACL in an address from [`deletion`].
fn addressed(query: &Fields) -> Option<Acl> {
    Some(Acl {
        resource: query.read("resource")?,
        name: query.text("name").to_owned(),
        pattern: query.read("pattern")?,
        principal: query.text("principal").to_owned(),
        host: query.text("host").to_owned(),
        operation: query.read("operation")?,
        permission: query.read("permission")?,
    })
}

pub(super) fn confirm(context: &PageContext<'_>) -> Result<Page, PageError> {
    let acl = addressed(&context.query).ok_or(PageError::Unknown)?;
    let body = html! {
        h1 { "Delete ACL" }
        form.sheet.notice.warn method="post" action=(deletion(&acl)) {
            (token(context.user))
            p.data { b { (sentence(&acl)) "." } }
            p { "The deletion takes effect immediately, also for clients that are connected." }
            div.actions { button.risky { "Delete ACL" } a href=(link("acls", &[])) { "Cancel" } }
        }
    };
    Ok(Page { title: "Delete ACL".to_owned(), section: Section::Acls, body })
}

pub(super) async fn delete(context: &PageContext<'_>) -> Result<Outcome, PageError> {
    let acl = addressed(&context.query).ok_or(PageError::Unknown)?;
    let done = format!("Deleted the ACL: {}.", sentence(&acl));
    let result = match context.client.delete_acls(&[AclFilter::from(&acl)]).await {
        Ok(deleted) if deleted.is_empty() => Err("Nothing was deleted: the ACL does not exist.".to_owned()),
        other => other.map(drop).map_err(|error| error.to_string()),
    };
    Ok(changed(result, done, link("acls", &[])))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acls(form: &str) -> Result<Vec<Acl>, String> {
        wanted(&Fields::parse(format!("{form}&permission=allow&pattern=literal").as_bytes()))
    }

    #[test]
    fn a_form_that_would_have_no_effect_is_rejected() {
        for (form, reason) in [
            ("principal=ann&resource=topic&name=t&operation=read", "User:ann"),
            ("principal=User:ann&resource=topic&operation=read", "resource name"),
            ("principal=User:ann&resource=topic&name=t", "at least one"),
            ("principal=User:ann&resource=group&name=g&operation=write", "does not apply to a group"),
        ] {
            assert!(acls(form).is_err_and(|error| error.contains(reason)), "{form}");
        }
    }

    #[test]
    fn the_deletion_address_identifies_the_acl() {
        let acls =
            acls("principal=User:a%26b&resource=cluster&operation=alter&operation=describe").expect("valid");
        assert_eq!((acls.len(), acls[0].name.as_str()), (2, CLUSTER));
        let address = deletion(&acls[1]);
        let (_, query) = address.split_once('?').expect("a query");
        assert_eq!(addressed(&Fields::parse(query.as_bytes())).as_ref(), Some(&acls[1]));
    }
}
