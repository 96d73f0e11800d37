//! The console's pages, and the handlers of their forms.

mod admin;
mod balance;
mod group;
mod group_diagnosis;
mod group_members;
mod group_offsets;
mod group_reset;
mod groups;
mod legacy_clients;
mod links;
mod node_details;
mod nodes;
mod options;
mod overview;
mod performance;
mod quorum;
mod records;
mod retention;
mod sign_in;
mod topic;
mod topic_charts;
mod topic_groups;
mod topic_restore;
mod topic_table;
mod topics;

use std::sync::Arc;

use aquifer_kafka_client::{AclOperation, Client, ClientError};
use hyper::{Method, StatusCode};
use maud::html;
use tokio::sync::Semaphore;

use crate::fields::{Fields, link};
use crate::host::Host;
use crate::layout::{Page, Section, User};

pub(crate) use records::MOST_READERS;
pub(crate) use sign_in::{refused, sign_in};

/// Everything that a page needs to handle an admitted request.
pub(crate) struct PageContext<'a> {
    pub(crate) client: &'a Client,
    pub(crate) host: &'a dyn Host,
    /// Limits the concurrent requests that read records.
    pub(crate) readers: &'a Semaphore,
    /// Limits the blocking tasks that decode records. Such a task outlives a request that the browser abandons.
    pub(crate) decoders: &'a Arc<Semaphore>,
    /// Absent if the console is read-only.
    pub(crate) user: Option<&'a User>,
    /// The browser's address.
    pub(crate) address: String,
    pub(crate) now_ms: i64,
    pub(crate) query: Fields,
}

impl PageContext<'_> {
    /// Queries the brokers whether the user may perform `operation` on the cluster.
    async fn may(&self, operation: AclOperation) -> Result<bool, PageError> {
        Ok(self.client.cluster_permissions().await?.contains(&operation))
    }
}

/// The result of a request.
pub(crate) enum Outcome {
    Page(Page),
    /// Records as JSON lines.
    Download {
        topic: String,
        lines: String,
    },
    /// A change succeeded. Has the message and the redirect target.
    Done {
        text: String,
        to: String,
    },
    /// A change failed. Has the reason and the redirect target.
    Failed {
        text: String,
        to: String,
    },
}

/// Why a page cannot be shown.
#[derive(Debug)]
pub(crate) enum PageError {
    /// A request to the cluster failed.
    Cluster(ClientError),
    /// The form's input is invalid.
    Form(String),
    /// The request needs too much memory or time, and a smaller one can succeed.
    TooLarge(String),
    /// No page has this path.
    Unknown,
    /// The page does not support the HTTP method.
    Method,
}

impl From<ClientError> for PageError {
    fn from(error: ClientError) -> Self {
        Self::Cluster(error)
    }
}

impl PageError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Cluster(ClientError::Refused { .. }) => StatusCode::CONFLICT,
            Self::Cluster(_) => StatusCode::BAD_GATEWAY,
            Self::Form(_) => StatusCode::BAD_REQUEST,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Unknown => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
        }
    }

    pub(crate) fn page(&self) -> Page {
        let text = match self {
            Self::Cluster(error) => error.to_string(),
            Self::Form(text) | Self::TooLarge(text) => text.clone(),
            Self::Unknown => "Page not found.".to_owned(),
            Self::Method => "This page does not support the HTTP method.".to_owned(),
        };
        message("Request failed", &text)
    }
}

/// A page with a single message.
pub(crate) fn message(title: &str, text: &str) -> Page {
    let body = html! {
        h1 { (title) }
        div.sheet.notice.bad { p.data { (text) } p { a href=(link("", &[])) { "Back to the overview" } } }
    };
    Page { title: title.to_owned(), section: Section::Overview, body }
}

/// The page for a user who lacks Describe permission on the cluster.
fn hidden(title: &str, section: Section) -> Page {
    let text = "This page requires Describe permission on the cluster.";
    let body = html! { h1 { (title) } div.sheet.notice.warn { p { (text) } } };
    Page { title: title.to_owned(), section, body }
}

/// Redirects to `to`, with the message `done` or with the error.
fn changed(result: Result<(), impl ToString>, done: String, to: String) -> Outcome {
    match result {
        Ok(()) => Outcome::Done { text: done, to },
        Err(error) => Outcome::Failed { text: error.to_string(), to },
    }
}

/// Handles a request for `page`, the path below the console's prefix. `form` has the fields of a POST request.
pub(crate) async fn answer(
    context: &PageContext<'_>,
    method: &Method,
    page: &str,
    form: &Fields,
) -> Result<Outcome, PageError> {
    let outcome = Box::pin(route(context, method, page, form));
    match *method {
        Method::GET => quorum::with_notice(context.host.quorum_lost(), outcome).await,
        _ => outcome.await,
    }
}

async fn route(
    context: &PageContext<'_>,
    method: &Method,
    page: &str,
    form: &Fields,
) -> Result<Outcome, PageError> {
    let shown = match (method, page) {
        (&Method::GET, "") => overview::show(context).await?,
        (&Method::GET, "nodes") => nodes::list(context).await?,
        (&Method::GET, "node") => nodes::show(context).await?,
        (&Method::POST, "node") => return nodes::change(context, form).await,
        (&Method::GET, "node/options") => node_details::options(context).await?,
        (&Method::GET, "links") => links::show(context).await?,
        (&Method::GET, "legacy-clients") => legacy_clients::show(context).await?,
        (&Method::GET, "balance") => balance::show(context).await?,
        (&Method::POST, "balance") => return balance::change(context, form).await,
        (&Method::GET, "topics") => topics::list(context).await?,
        (&Method::GET, "topics/new") if context.user.is_some() => {
            topics::form(context, &Fields::default(), None)
        }
        (&Method::GET, "topics/new") => message("Create topic", crate::layout::READ_ONLY),
        (&Method::POST, "topics/new") => return Ok(topics::create(context, form).await),
        (&Method::GET, "topic") => topic::show(context).await?,
        (&Method::POST, "topic") => return Ok(topic::change(context, form).await),
        (&Method::GET, "topic/options") => topic::options(context).await?,
        (&Method::POST, "topic/options") => return Ok(topic::set_option(context, form).await),
        _ if page.starts_with("topic/records") => return records::route(context, method, page, form).await,
        (&Method::GET, "topic/groups") => topic_groups::show(context).await?,
        (&Method::GET, "topic/table") => Box::pin(topic_table::show(context)).await?,
        (&Method::GET, "topic/restore") => Box::pin(topic_restore::show(context)).await?,
        (&Method::POST, "topic/restore") => return Box::pin(topic_restore::change(context, form)).await,
        _ if admin::has(page) => return Box::pin(admin::route(context, method, page, form)).await,
        (&Method::GET, "groups") => groups::list(context).await?,
        (&Method::GET, "group") => group::show(context).await?,
        (&Method::POST, "group") => return Ok(group::delete(context, form).await),
        (&Method::GET, "group/offsets") if context.user.is_some() => {
            Box::pin(group_reset::preview(context)).await?
        }
        (&Method::POST, "group/offsets") => return Box::pin(group_reset::apply(context, form)).await,
        (&Method::POST, "group/offsets/delete") => return group_offsets::delete(context, form).await,
        (&Method::GET, "topic/charts") => topic_charts::show(context).await?,
        (&Method::GET, "group/diagnosis") => group_diagnosis::show(context).await?,
        (&Method::GET, "group/members") => group_members::show(context).await?,
        (&Method::GET, "group/options") => group::options(context).await?,
        (&Method::POST, "group/options") => return Ok(group::set_option(context, form).await),
        (&Method::GET, "performance") => performance::show(context).await?,
        (
            _,
            ""
            | "nodes"
            | "node"
            | "node/options"
            | "balance"
            | "topics"
            | "topics/new"
            | "topic"
            | "topic/options"
            | "topic/groups"
            | "topic/restore"
            | "topic/table"
            | "groups"
            | "group"
            | "group/offsets"
            | "group/offsets/delete"
            | "topic/charts"
            | "group/diagnosis"
            | "group/members"
            | "group/options"
            | "performance"
            | "links"
            | "legacy-clients",
        ) => return Err(PageError::Method),
        _ => return Err(PageError::Unknown),
    };
    Ok(Outcome::Page(shown))
}
