//! The pages, each with what can be changed there.

mod group;
mod groups;
mod nodes;
mod overview;
mod performance;
mod quorum;
mod records;
mod sign_in;
mod topic;
mod topics;

use aquifer_kafka_client::{AclOperation, Client, ClientError};
use hyper::{Method, StatusCode};
use maud::html;
use tokio::sync::Semaphore;

use crate::fields::{Fields, link};
use crate::host::Host;
use crate::layout::{Page, Place, User};

pub(crate) use records::MOST_READERS;
pub(crate) use sign_in::{refused, sign_in};

/// A request of somebody who may look.
pub(crate) struct Ask<'a> {
    pub(crate) client: &'a Client,
    pub(crate) host: &'a dyn Host,
    /// Places for those who read records.
    pub(crate) readers: &'a Semaphore,
    /// Absent where nobody signs in: then nothing can be changed.
    pub(crate) user: Option<&'a User>,
    /// Where the browser is.
    pub(crate) address: String,
    pub(crate) now_ms: i64,
    pub(crate) query: Fields,
}

impl Ask<'_> {
    /// Whether this user may do something with the cluster as a whole. The brokers know.
    async fn may(&self, operation: AclOperation) -> Result<bool, Problem> {
        Ok(self.client.cluster_rights().await?.contains(&operation))
    }
}

/// What a request leads to.
pub(crate) enum Outcome {
    Page(Page),
    /// Something was changed: what to say, and where to go on.
    Done {
        text: String,
        to: String,
    },
    /// It was not: why, and where to go on.
    Failed {
        text: String,
        to: String,
    },
}

/// Why there is no page.
#[derive(Debug)]
pub(crate) enum Problem {
    /// The cluster's answer.
    Cluster(ClientError),
    /// What was filled in.
    Form(String),
    /// Nothing has this address.
    Unknown,
    /// The page takes another method.
    Method,
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        Self::Cluster(error)
    }
}

impl Problem {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Cluster(ClientError::Refused { .. }) => StatusCode::CONFLICT,
            Self::Cluster(_) => StatusCode::BAD_GATEWAY,
            Self::Form(_) => StatusCode::BAD_REQUEST,
            Self::Unknown => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
        }
    }

    pub(crate) fn page(&self) -> Page {
        let text = match self {
            Self::Cluster(error) => error.to_string(),
            Self::Form(text) => text.clone(),
            Self::Unknown => "There is no such page.".to_owned(),
            Self::Method => "This address takes no such request.".to_owned(),
        };
        message("This did not work", &text)
    }
}

/// A page that says one thing.
pub(crate) fn message(title: &str, text: &str) -> Page {
    let body = html! {
        h1 { (title) }
        div.sheet.notice.bad { p.data { (text) } p { a href=(link("", &[])) { "To the overview" } } }
    };
    Page { title: title.to_owned(), place: Place::Overview, body }
}

/// In place of what needs the right to describe the cluster.
fn hidden(title: &str, place: Place) -> Page {
    let text = "Only who may describe the cluster sees this: an ACL would have to allow it.";
    let body = html! { h1 { (title) } div.sheet.notice.warn { p { (text) } } };
    Page { title: title.to_owned(), place, body }
}

/// What a changed form leads to: `done` and back to `to`, or the cluster's words.
fn changed(result: Result<(), impl ToString>, done: String, to: String) -> Outcome {
    match result {
        Ok(()) => Outcome::Done { text: done, to },
        Err(error) => Outcome::Failed { text: error.to_string(), to },
    }
}

/// Answers a request for `page`, the part of the path behind the console's. `form` came with POST.
pub(crate) async fn answer(
    ask: &Ask<'_>,
    method: &Method,
    page: &str,
    form: &Fields,
) -> Result<Outcome, Problem> {
    let outcome = Box::pin(route(ask, method, page, form));
    match *method {
        Method::GET => quorum::with_notice(ask.host.quorum_lost(), outcome).await,
        _ => outcome.await,
    }
}

async fn route(ask: &Ask<'_>, method: &Method, page: &str, form: &Fields) -> Result<Outcome, Problem> {
    let shown = match (method, page) {
        (&Method::GET, "") => overview::show(ask).await?,
        (&Method::GET, "nodes") => nodes::list(ask).await?,
        (&Method::GET, "node") => nodes::show(ask).await?,
        (&Method::POST, "node") => return nodes::change(ask, form).await,
        (&Method::GET, "topics") => topics::list(ask).await?,
        (&Method::GET, "topics/new") if ask.user.is_some() => topics::form(ask, &Fields::default(), None),
        (&Method::POST, "topics/new") => return Ok(topics::create(ask, form).await),
        (&Method::GET, "topic") => topic::show(ask).await?,
        (&Method::POST, "topic") => return Ok(topic::change(ask, form).await),
        (&Method::GET, "topic/options") => topic::options(ask).await?,
        (&Method::POST, "topic/options") => return Ok(topic::set_option(ask, form).await),
        (&Method::GET, "topic/records") => records::show(ask).await?,
        (&Method::GET, "groups") => groups::list(ask).await?,
        (&Method::GET, "group") => group::show(ask).await?,
        (&Method::POST, "group") => return Ok(group::delete(ask, form).await),
        (&Method::GET, "group/offsets") if ask.user.is_some() => group::preview(ask).await?,
        (&Method::POST, "group/offsets") => return group::commit(ask, form).await,
        (&Method::GET, "performance") => performance::show(ask).await?,
        (
            _,
            "" | "nodes" | "node" | "topics" | "topics/new" | "topic" | "topic/options" | "topic/records"
            | "groups" | "group" | "group/offsets" | "performance",
        ) => return Err(Problem::Method),
        _ => return Err(Problem::Unknown),
    };
    Ok(Outcome::Page(shown))
}
