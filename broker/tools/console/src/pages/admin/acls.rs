//! The list of ACLs.

use aquifer_kafka_client::{
    Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResource, AclWarnings,
};
use maud::{Markup, html};

use super::{ROWS, acl_forms, choice, explained, may_change, read_only, search};
use crate::fields::link;
use crate::layout::{Page, Pagination, Section};
use crate::pages::options::prose;
use crate::pages::{PageContext, PageError};
use crate::sorting::{Column, Sorting};

const COLUMNS: [Column<Acl>; 7] = [
    Column::text("principal", "Principal", |acl| &acl.principal),
    Column::id("permission", "Permission", |acl| Some(acl.permission.code().into())),
    Column::id("operation", "Operation", |acl| Some(acl.operation.code().into())),
    Column::id("resource", "Resource type", |acl| Some(acl.resource.code().into())),
    Column::text("name", "Resource name", |acl| &acl.name),
    Column::text("host", "Host", |acl| &acl.host),
    Column::unsorted("Action"),
];

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let query = &context.query;
    let filter = AclFilter {
        resource: query.read("resource"),
        permission: query.read("permission"),
        ..AclFilter::default()
    };
    let mut acls = match context.client.acls(&filter).await {
        Ok(acls) => acls,
        Err(error) => return explained(error, "ACLs", Section::Acls, "Describe"),
    };
    let may_change = may_change(context, AclOperation::Alter).await?;
    let (principal, name) = (query.text("principal").trim(), query.text("name").trim());
    let operation = query.read("operation");
    acls.retain(|acl| matches(acl, principal, name, operation));
    let sorting =
        Sorting::requested(query, if may_change { &COLUMNS[..] } else { &COLUMNS[..6] }, "principal");
    sorting.sort(&mut acls);
    let pagination = Pagination::requested(query, ROWS, acls.len());
    let rows = html! { @for acl in pagination.of(&acls) { (row(acl, may_change)) } };
    let kept =
        ["principal", "name", "resource", "operation", "permission"].map(|name| (name, query.text(name)));
    let body = html! {
        h1 { "ACLs" }
        form.line method="get" action=(link("acls", &[])) role="search" {
            (search("principal", "Principal", principal))
            (search("name", "Resource name", name))
            (choice("resource", "Resource type", AclResource::WORDS, query.text("resource"), true))
            (choice("operation", "Operation", AclOperation::WORDS, query.text("operation"), true))
            (choice("permission", "Permission", AclPermission::WORDS, query.text("permission"), true))
            (sorting.field())
            button { "Search" }
            @if may_change { a.button.first href=(link("acls/new", &[])) { "Create ACL" } }
        }
        @for warning in AclWarnings::of(&acls).messages() {
            div.sheet.notice.warn { p.data { "Warning: " (prose(&warning)) "." } }
        }
        div.sheet #acls {
            @if acls.is_empty() { p { "No ACLs found." } } @else { (sorting.table("ACLs", "acls", &kept, &rows)) }
            (sorting.pages(&pagination, "acls", &kept))
        }
        p.faint {
            "A search also finds the wildcard and prefixed ACLs that apply to a name, and the ACLs that imply an operation. "
            "A deny ACL overrides every allow ACL. ACLs do not restrict super users."
        }
        @if !may_change { (read_only(context, "Changing ACLs", "Alter")) }
    };
    Ok(Page { title: "ACLs".to_owned(), section: Section::Acls, body })
}

/// Whether an ACL contains the searched texts or applies to them through a wildcard or a prefix, and applies to the operation.
fn matches(acl: &Acl, principal: &str, name: &str, operation: Option<AclOperation>) -> bool {
    (acl.principal.contains(principal) || acl.covers_principal(principal))
        && (acl.name.contains(name) || acl.covers_name(name))
        && operation.is_none_or(|operation| acl.covers_operation(operation))
}

fn row(acl: &Acl, may_change: bool) -> Markup {
    html! {
        tr {
            th.data scope="row" { (acl.principal) }
            td { @if acl.permission == AclPermission::Deny { b.bad { "deny" } } @else { "allow" } }
            td.nowrap { (acl.operation.to_string()) }
            td.nowrap { (acl.resource.to_string()) }
            td.data { (acl.name) @if acl.pattern == AclPattern::Prefixed { " " span.tag { "prefix" } } }
            td { (acl.host) }
            @if may_change {
                td { a href=(acl_forms::deletion(acl)) aria-label={ "Delete: " (acl_forms::sentence(acl)) } { "Delete" } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_finds_the_wildcards_and_prefixes_that_apply() {
        let acl = |principal: &str, name: &str, pattern| Acl {
            resource: AclResource::Topic,
            name: name.to_owned(),
            pattern,
            principal: principal.to_owned(),
            host: "*".to_owned(),
            operation: AclOperation::Read,
            permission: AclPermission::Allow,
        };
        assert!(matches(&acl("User:*", "*", AclPattern::Literal), "ann", "orders", None));
        assert!(matches(&acl("User:ann", "ord", AclPattern::Prefixed), "ann", "orders", None));
        assert!(!matches(&acl("User:ann", "ord", AclPattern::Literal), "ann", "orders", None));
        assert!(!matches(&acl("User:bob", "orders", AclPattern::Literal), "ann", "", None));
    }
}
