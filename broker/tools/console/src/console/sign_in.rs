//! The sign-in form, and the start of a session.

use std::sync::Arc;

use aquifer_oauth::AccessToken;
use bytes::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::{Request, StatusCode};
use tokio::time::Instant;

use super::{Console, PATH, Session, is_own_form, is_read};
use crate::admission::{HttpPeer, SignInMethods};
use crate::credentials::{self, SignInError, SignedIn};
use crate::fields::{Fields, link};
use crate::layout::User;
use crate::pages;
use crate::reply::{self, Reply};
use crate::sessions::secret;
use crate::sign_in_limiter::{Delay, RETRY_AFTER};

const INVALID_PASSWORD: &str = "Invalid user name or password.";
pub(super) const INVALID_TOKEN: &str =
    "The brokers do not accept this access token. It may have expired, or have the wrong issuer or audience.";

impl Console {
    /// Shows the form, or processes it.
    pub(super) async fn sign_in(
        &self,
        request: &Request<Bytes>,
        methods: &SignInMethods,
        peer: HttpPeer,
    ) -> Reply {
        if is_read(request.method()) {
            return self.anonymous_page(StatusCode::OK, &pages::sign_in(methods, &query(request), None));
        }
        let form = Fields::parse(request.body());
        let refused =
            |status, why: &str| self.anonymous_page(status, &pages::sign_in(methods, &form, Some(why)));
        if !is_own_form(request.headers()) {
            let text = "This form was submitted from another site. Sign in on this page instead.";
            return refused(StatusCode::FORBIDDEN, text);
        }
        let account =
            form.given("account").unwrap_or(if methods.password.is_some() { "kafka" } else { "kerberos" });
        let name = form.text("user").trim();
        let (identity, invalid) = match account {
            "oauth" => (form.text("access_token").to_owned(), INVALID_TOKEN),
            // The realm is optional, and Active Directory ignores case.
            "kerberos" => (name.split('@').next().unwrap_or_default().to_lowercase(), INVALID_PASSWORD),
            // A directory ignores case too.
            _ => (name.to_lowercase(), INVALID_PASSWORD),
        };
        if !self.attempts.begin(peer.address, &identity, Instant::now()) {
            let text = "Too many sign-in attempts for this user from this address. Try again in a second.";
            return refused(StatusCode::TOO_MANY_REQUESTS, text);
        }
        let Some(verified) = self.verify(methods, account, &form, peer).await else {
            return refused(StatusCode::BAD_REQUEST, "This way to sign in is not enabled.");
        };
        if !matches!(verified, Err(SignInError::Rejected { .. })) {
            self.attempts.forget(peer.address, &identity);
        }
        match verified {
            Ok(user) => self.begin(user, reply::redirect(&destination(form.text("to"))), peer),
            Err(error) => self.failed(error, invalid, peer, refused),
        }
    }

    /// Returns `None` if the console does not offer this type of account.
    async fn verify(
        &self,
        methods: &SignInMethods,
        account: &str,
        form: &Fields,
        peer: HttpPeer,
    ) -> Option<Result<SignedIn, SignInError>> {
        let (name, password) = (form.text("user").trim(), form.text("password"));
        let _permit = self.signing_in.acquire().await;
        Some(match account {
            "kafka" => {
                credentials::with_password(
                    methods.password.as_ref()?,
                    &*self.host,
                    (name, password),
                    peer.address,
                )
                .await
            }
            "kerberos" => {
                credentials::with_kerberos(
                    methods.kerberos.as_ref()?,
                    &self.kdc_threads,
                    (name, password),
                    peer.address,
                    &self.clock,
                )
                .await
            }
            "oauth" => {
                let method = methods.oauth.as_ref().filter(|method| method.provider.is_none())?;
                let token = AccessToken::parse(form.text("access_token"));
                credentials::with_token(method, token, peer.address, &self.clock).await
            }
            _ => return None,
        })
    }

    /// Reports a failed sign-in through `page`. Wrong credentials are audited, and the user sees only the text `invalid`.
    pub(super) fn failed(
        &self,
        error: SignInError,
        invalid: &str,
        peer: HttpPeer,
        page: impl Fn(StatusCode, &str) -> Reply,
    ) -> Reply {
        match error {
            SignInError::Unverified(reason) => page(StatusCode::BAD_GATEWAY, &reason),
            SignInError::Rejected { user, reason } => {
                self.host.refused(&user, &peer.address.to_canonical().to_string(), &reason);
                let mut reply = page(StatusCode::UNAUTHORIZED, invalid);
                reply.extensions_mut().insert(Delay(RETRY_AFTER));
                reply
            }
        }
    }

    /// Starts a session, and adds its cookie to `reply`.
    pub(super) fn begin(&self, signed_in: SignedIn, mut reply: Reply, peer: HttpPeer) -> Reply {
        let (Ok(token), Ok(form_token)) = (secret(), secret()) else { return self.no_randomness() };
        let SignedIn { clients, name, expires_ms } = signed_in;
        let session = Session {
            clients: Arc::new(clients),
            user: User { name, form_token, is_signed_in: true },
            notice: None,
            expires_ms,
        };
        self.lock().begin(token.clone(), session, Instant::now());
        let cookie = format!("{}={token}; Path={PATH}; HttpOnly; SameSite=Strict", self.cookie_name());
        set_cookie(&mut reply, &cookie, peer);
        reply
    }

    pub(super) fn no_randomness(&self) -> Reply {
        let text = "Cannot create a session: the system's random number generator failed.";
        self.anonymous_page(StatusCode::INTERNAL_SERVER_ERROR, &pages::refused(text))
    }
}

pub(super) fn query(request: &Request<Bytes>) -> Fields {
    Fields::parse(request.uri().query().unwrap_or_default().as_bytes())
}

/// The page to open after signing in. An address outside the console would lead to another site.
pub(super) fn destination(requested: &str) -> String {
    let overview = link("", &[]);
    let is_own = requested.starts_with(&overview) && requested.bytes().all(|byte| byte.is_ascii_graphic());
    if is_own { requested.to_owned() } else { overview }
}

/// `cookie` must be printable ASCII.
pub(super) fn set_cookie(reply: &mut Reply, cookie: &str, peer: HttpPeer) {
    let secure = if peer.encrypted { "; Secure" } else { "" };
    let value = HeaderValue::from_str(&format!("{cookie}{secure}")).expect("cookies are printable ASCII");
    reply.headers_mut().append(header::SET_COOKIE, value);
}
