//! Serves a cluster without authentication, whose visitors share one identity and need no cookie.

use aquifer_kafka_client::{Client, ClientError};
use bytes::Bytes;
use hyper::{Method, Request, StatusCode};
use parking_lot::Mutex;

use super::{Console, REFRESH, method_and_form};
use crate::admission::{HttpPeer, OpenAccess};
use crate::clients::Clients;
use crate::layout::{Notice, Page, READ_ONLY, User, document};
use crate::pages::{self, Outcome, PageError};
use crate::reply::{self, Reply};
use crate::sessions::secret;

/// The name of Kafka's principal for clients without authentication.
const ANONYMOUS: &str = "ANONYMOUS";

/// The state that all visitors share.
pub(super) struct Visitors {
    clients: Clients,
    /// Absent if the console is read-only.
    user: Option<User>,
    /// The outcome of the last change, until a page has shown it.
    notice: Mutex<Option<Notice>>,
}

impl Visitors {
    pub(super) fn new(access: &OpenAccess) -> Result<Self, ClientError> {
        Client::new(&access.config)?;
        let user = access.allows_changes.then(|| User {
            name: ANONYMOUS.to_owned(),
            form_token: secret().expect("the system has a random number generator"),
            is_signed_in: false,
        });
        Ok(Self { clients: Clients::new(access.config.clone()), user, notice: Mutex::default() })
    }
}

impl Console {
    pub(super) async fn show(&self, request: &Request<Bytes>, page: &str, peer: HttpPeer) -> Reply {
        let Visitors { clients, user, notice } =
            self.visitors.as_ref().expect("an open cluster has visitors");
        let (method, form) = method_and_form(request);
        if method != Method::GET {
            let Some(user) = user else {
                return self.anonymous_page(
                    StatusCode::FORBIDDEN,
                    &pages::message("Nothing was changed", READ_ONLY),
                );
            };
            if let Some(refusal) = self.refuse_foreign_form(&form, user) {
                return refusal;
            }
        }
        let client = match clients.for_browser(peer.address) {
            Ok(client) => client,
            Err(error) => {
                return self.anonymous_page(StatusCode::BAD_GATEWAY, &PageError::Cluster(error).page());
            }
        };
        let context = self.context(&client, user.as_ref(), request, peer);
        let shown = |status, page: &Page| {
            let is_refresh = request.headers().contains_key(REFRESH);
            let notice = if is_refresh { None } else { notice.lock().take() };
            let (cluster, node) = (self.host.cluster_name(), self.host.node());
            reply::page(status, document(page, user.as_ref(), notice.as_ref(), cluster, node, &self.assets))
        };
        let redirect = |done, text, to: &str| {
            *notice.lock() = Some(Notice { done, text });
            reply::redirect(to)
        };
        match Box::pin(pages::answer(&context, &method, page, &form)).await {
            Ok(Outcome::Page(page)) => shown(StatusCode::OK, &page),
            Ok(Outcome::Download { topic, lines }) => reply::download(&topic, lines),
            Ok(Outcome::Done { text, to }) => redirect(true, text, &to),
            Ok(Outcome::Failed { text, to }) => redirect(false, text, &to),
            Err(error) => shown(error.status(), &error.page()),
        }
    }
}
