//! Signing in at an identity provider.
//!
//! ```text
//!   sign-in/provider ── cookie: state, PKCE verifier ──> provider ── code, state ──> sign-in/callback ──> token ──> brokers
//! ```
//!
//! The browser holds the state of an unfinished sign-in, so anonymous visitors occupy no memory on the node.

use std::time::Duration;

use aquifer_oauth::CodeFlow;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::{Request, StatusCode};
use maud::html;

use super::sign_in::{INVALID_TOKEN, destination, query, set_cookie};
use super::{Console, cookie, same, text_of};
use crate::admission::{HttpPeer, SignInMethods};
use crate::credentials::{self, SignInError};
use crate::fields::{Fields, link};
use crate::layout::{Page, Section};
use crate::pages;
use crate::reply::{self, Reply};
use crate::sessions::secret;

/// How long a user may take to sign in at the provider.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(600);
/// The longest destination that is remembered. Browsers discard cookies of more than 4 KiB.
const MAX_DESTINATION_BYTES: usize = 2000;

/// An unfinished sign-in, as its cookie stores it.
struct Attempt {
    state: String,
    verifier: String,
    to: String,
}

impl Attempt {
    fn encode(&self) -> String {
        format!("{}.{}.{}", self.state, self.verifier, URL_SAFE_NO_PAD.encode(&self.to))
    }

    fn decode(text: &str) -> Option<Self> {
        let (state, rest) = text.split_once('.').filter(|(state, _)| !state.is_empty())?;
        let (verifier, to) = rest.split_once('.')?;
        let to = destination(str::from_utf8(&URL_SAFE_NO_PAD.decode(to).ok()?).ok()?);
        Some(Self { state: state.to_owned(), verifier: verifier.to_owned(), to })
    }
}

impl Console {
    /// Sends the browser to the provider.
    pub(super) fn visit_provider(
        &self,
        request: &Request<Bytes>,
        methods: &SignInMethods,
        peer: HttpPeer,
    ) -> Reply {
        let Some(flow) = methods.oauth.as_ref().and_then(|method| method.provider.as_ref()) else {
            return reply::redirect(&link("sign-in", &[]));
        };
        let (Ok(state), Ok(verifier)) = (secret(), secret()) else { return self.no_randomness() };
        let mut reply = reply::redirect(&flow.authorization_url(&origin(request, peer), &state, &verifier));
        let query = query(request);
        let to =
            destination(query.given("to").filter(|to| to.len() <= MAX_DESTINATION_BYTES).unwrap_or_default());
        self.store_attempt(&mut reply, &Attempt { state, verifier, to }.encode(), ATTEMPT_LIMIT, peer);
        reply
    }

    /// Completes the sign-in of a browser that the provider has sent back.
    pub(super) async fn return_from_provider(
        &self,
        request: &Request<Bytes>,
        methods: &SignInMethods,
        peer: HttpPeer,
    ) -> Reply {
        let Some((method, flow)) =
            methods.oauth.as_ref().and_then(|method| Some((method, method.provider.as_ref()?)))
        else {
            return reply::redirect(&link("sign-in", &[]));
        };
        let query = query(request);
        let refused = |status, why: &str| {
            self.anonymous_page(status, &pages::sign_in(methods, &Fields::default(), Some(why)))
        };
        // Without this comparison, another site could sign a visitor in to an account of its own choice.
        let attempt = cookie(request.headers(), &self.attempt_cookie_name()).and_then(Attempt::decode);
        let Some(attempt) = attempt.filter(|attempt| same(&attempt.state, query.text("state"))) else {
            let text =
                "This sign-in has expired, or did not start at this address in this browser. Sign in again.";
            return refused(StatusCode::FORBIDDEN, text);
        };
        let mut reply = if let Some(code) = query.given("code") {
            let _permit = self.signing_in.acquire().await;
            let verified = match flow.redeem(&origin(request, peer), code, &attempt.verifier).await {
                Ok(token) => credentials::with_token(method, Some(token), peer.address, &self.clock).await,
                Err(error) => Err(SignInError::Unverified(error.to_string())),
            };
            match verified {
                Ok(user) => self.begin(user, self.continue_to(&attempt.to), peer),
                Err(error) => self.failed(error, INVALID_TOKEN, peer, refused),
            }
        } else {
            let reason = query
                .given("error_description")
                .or_else(|| query.given("error"))
                .unwrap_or("no reason given");
            refused(StatusCode::UNAUTHORIZED, &format!("The identity provider did not sign you in: {reason}"))
        };
        self.store_attempt(&mut reply, "", Duration::ZERO, peer);
        reply
    }

    /// A page that opens `to`. A redirect would continue the provider's navigation, to which browsers add no `SameSite=Strict` cookie.
    fn continue_to(&self, to: &str) -> Reply {
        let body =
            html! { div.narrow { h1 { "Signed in" } p { a href=(to) { "Continue to the console" } } } };
        let mut reply = self.anonymous_page(
            StatusCode::OK,
            &Page { title: "Signed in".to_owned(), section: Section::Nowhere, body },
        );
        let refresh =
            HeaderValue::from_str(&format!("0; url={to}")).expect("destinations are printable ASCII");
        reply.headers_mut().insert(header::REFRESH, refresh);
        reply
    }

    /// The cookie is `SameSite=Lax` because it must arrive with the navigation from the provider's site.
    fn store_attempt(&self, reply: &mut Reply, value: &str, lifetime: Duration, peer: HttpPeer) {
        let (name, path, seconds) = (self.attempt_cookie_name(), CodeFlow::CALLBACK_PATH, lifetime.as_secs());
        set_cookie(
            reply,
            &format!("{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Lax"),
            peer,
        );
    }

    fn attempt_cookie_name(&self) -> String {
        format!("{}-oauth", self.cookie_name())
    }
}

/// The browser chooses the `Host` header, but the provider accepts only the redirect URLs that are registered with it.
fn origin(request: &Request<Bytes>, peer: HttpPeer) -> String {
    format!(
        "{}://{}",
        if peer.encrypted { "https" } else { "http" },
        text_of(request.headers(), header::HOST)
    )
}
