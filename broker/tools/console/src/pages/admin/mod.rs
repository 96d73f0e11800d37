//! The pages for users, ACLs, quotas and transactions. The brokers enforce the permissions, and these pages explain them.

mod acl_forms;
mod acls;
mod hanging;
mod quota_forms;
mod quotas;
mod transactions;
mod users;

use aquifer_kafka_client::{AclOperation, ClientError, code_name};
use hyper::Method;
use maud::{Markup, html};

use super::{Outcome, PageContext, PageError};
use crate::fields::Fields;
use crate::layout::{Page, Section};

/// Rows on one page of a list.
const ROWS: usize = 50;

const PAGES: [&str; 13] = [
    "users",
    "users/new",
    "user",
    "acls",
    "acls/new",
    "acls/delete",
    "quotas",
    "quotas/new",
    "quota",
    "transactions",
    "transaction",
    "transactions/hanging",
    "transactions/abort",
];

/// Whether `page` is one of these pages.
pub(super) fn has(page: &str) -> bool {
    PAGES.contains(&page)
}

pub(super) async fn route(
    context: &PageContext<'_>,
    method: &Method,
    page: &str,
    form: &Fields,
) -> Result<Outcome, PageError> {
    let (signed_in, empty) = (context.user.is_some(), Fields::default());
    let shown = match (method, page) {
        (&Method::GET, "users") => users::list(context).await?,
        (&Method::GET, "users/new") if signed_in => users::form(context, "", None),
        (&Method::POST, "users/new") => return Ok(users::create(context, form).await),
        (&Method::GET, "user") => users::show(context).await?,
        (&Method::POST, "user") => return Ok(users::change(context, form).await),
        (&Method::GET, "acls") => acls::list(context).await?,
        (&Method::GET, "acls/new") if signed_in => acl_forms::form(context, &empty, None),
        (&Method::POST, "acls/new") => return Ok(acl_forms::create(context, form).await),
        (&Method::GET, "acls/delete") if signed_in => acl_forms::confirm(context)?,
        (&Method::POST, "acls/delete") => return acl_forms::delete(context).await,
        (&Method::GET, "quotas") => quotas::list(context).await?,
        (&Method::GET, "quotas/new") if signed_in => quota_forms::form(context, &empty, None),
        (&Method::POST, "quotas/new") => return Ok(quota_forms::create(context, form).await),
        (&Method::GET, "quota") if signed_in => quota_forms::show(context).await?,
        (&Method::POST, "quota") => return Ok(quota_forms::change(context, form).await),
        (&Method::GET, "transactions") => transactions::list(context).await?,
        (&Method::GET, "transaction") => transactions::show(context).await?,
        (&Method::POST, "transaction") => return Ok(transactions::abort(context, form).await),
        (&Method::GET, "transactions/hanging") => hanging::list(context).await?,
        (&Method::GET, "transactions/abort") if signed_in => hanging::confirm(context).await?,
        (&Method::POST, "transactions/abort") => return hanging::abort(context, form).await,
        _ => return Err(PageError::Method),
    };
    Ok(Outcome::Page(shown))
}

/// Whether a broker refused with the error code that has this name.
fn is_refusal(error: &ClientError, name: &str) -> bool {
    error.code().is_some_and(|code| code_name(code) == name)
}

/// The page that explains why the brokers refused a list, or else the error. `permission` is the required one on the cluster.
fn explained(error: ClientError, title: &str, section: Section, permission: &str) -> Result<Page, PageError> {
    let text = if is_refusal(&error, "CLUSTER_AUTHORIZATION_FAILED") {
        html! { "This page requires " (permission) " permission on the cluster. Ask an administrator for an ACL that allows it." }
    } else if is_refusal(&error, "SECURITY_DISABLED") {
        html! {
            "This cluster has no authorizer, so it has no ACLs and every client may do everything. To enforce ACLs, set "
            code { "authorizer.class.name" } " and " code { "super.users" } " on every node. To try ACLs, run "
            code { "aquifer quickstart --secure" } "."
        }
    } else {
        return Err(error.into());
    };
    let body = html! { h1 { (title) } div.sheet.notice.warn { p { (text) } } };
    Ok(Page { title: title.to_owned(), section, body })
}

/// Whether to offer the forms that need `operation` on the cluster.
async fn may_change(context: &PageContext<'_>, operation: AclOperation) -> Result<bool, PageError> {
    Ok(context.user.is_some() && context.may(operation).await?)
}

/// Explains to a signed-in user why a page offers no forms.
fn read_only(context: &PageContext<'_>, action: &str, permission: &str) -> Markup {
    html! { @if context.user.is_some() { p.faint { (action) " requires " (permission) " permission on the cluster." } } }
}

/// The reason why a form was rejected.
fn rejection(reason: Option<&str>) -> Markup {
    html! { @if let Some(reason) = reason { div.sheet.notice.bad role="alert" { p.data { (reason) } } } }
}

/// A labelled list of choices. With `all`, the first choice selects everything.
fn choice(name: &str, label: &str, words: &[&str], chosen: &str, all: bool) -> Markup {
    html! {
        div.field {
            label for=(name) { (label) }
            select id=(name) name=(name) {
                @if all { option value="" { "any" } }
                @for word in words { option selected[*word == chosen] { (word) } }
            }
        }
    }
}

/// A labelled field of a search form.
fn search(name: &str, label: &str, value: &str) -> Markup {
    html! { div.field { label for=(name) { (label) } input id=(name) name=(name) type="search" value=(value); } }
}

/// A labelled field for a name or a value, with a hint below it.
fn input(name: &str, label: &str, value: &str, hint: &str) -> Markup {
    let hint_id = format!("{name}-hint");
    html! {
        div.field {
            label for=(name) { (label) }
            input id=(name) name=(name) value=(value) aria-describedby=(hint_id) autocomplete="off" spellcheck="false" autocapitalize="none";
            small id=(hint_id) { (hint) }
        }
    }
}
