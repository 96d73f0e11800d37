//! Verifies a user's credentials by logging in to a broker with them. The console itself trusts no password, ticket or token.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use aquifer_kafka_client::{Client, ClientConfig, ClientError};
use aquifer_kerberos::TicketError;
use aquifer_oauth::AccessToken;
use aquifer_options::Secret;
use aquifer_runtime::{Clock, blocking};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::admission::{KerberosSignIn, OAuthSignIn, PasswordSignIn, SignInMethods};
use crate::clients::Clients;
use crate::host::Host;

/// Maximum time to wait for the KDC's verdict on a password.
const KDC_LIMIT: Duration = Duration::from_secs(15);
/// Threads that may wait for the KDC. A call cannot be cancelled, so it keeps its permit after the browser has disconnected.
pub(crate) const MAX_KDC_THREADS: usize = 4;

/// A user whom a broker has accepted.
pub(crate) struct SignedIn {
    pub(crate) clients: Clients,
    pub(crate) name: String,
    /// When the ticket or the token expires, in milliseconds since 1970.
    pub(crate) expires_ms: Option<i64>,
}

/// Why a user is not signed in.
pub(crate) enum SignInError {
    /// The credentials are wrong. Only the audit log gets the reason.
    Rejected { user: String, reason: String },
    /// The credentials could not be verified. The user sees the reason.
    Unverified(String),
}

impl SignInError {
    fn of(user: &str, error: &ClientError) -> Self {
        match error {
            ClientError::Login { .. } => Self::Rejected { user: user.to_owned(), reason: error.to_string() },
            _ => Self::Unverified(error.to_string()),
        }
    }
}

/// Reports certificate errors at startup instead of at the first sign-in.
pub(crate) fn check(methods: &SignInMethods) -> Result<(), ClientError> {
    let configs = [
        methods.password.as_ref().map(|method| &method.config),
        methods.kerberos.as_ref().map(|method| &method.config),
        methods.oauth.as_ref().map(|method| &method.config),
    ];
    configs
        .into_iter()
        .flatten()
        .try_for_each(|config| Client::new(&for_user(config, "PLAIN", "", "")).map(drop))
}

fn for_user(config: &ClientConfig, mechanism: &str, user: &str, password: &str) -> ClientConfig {
    let mut config = config.clone();
    mechanism.clone_into(&mut config.options.mechanism);
    config.typed = Some((user.to_owned(), Secret::new(password)));
    config
}

async fn connect(config: ClientConfig, user: &str, browser: IpAddr) -> Result<Clients, SignInError> {
    let (clients, failed) = (Clients::new(config), |error| SignInError::of(user, &error));
    let client = clients.for_browser(browser).map_err(failed)?;
    client.metadata(Some(&[])).await.map_err(failed)?;
    Ok(clients)
}

/// Logs in with the first mechanism that accepts the user: each mechanism has its own passwords.
pub(crate) async fn with_password(
    method: &PasswordSignIn,
    host: &dyn Host,
    (user, password): (&str, &str),
    browser: IpAddr,
) -> Result<SignedIn, SignInError> {
    let mut rejected = SignInError::Unverified("the listener offers no password mechanism".to_owned());
    let (mut mechanisms, stored) = (method.mechanisms.clone(), host.scram_mechanisms(user));
    // Each failed attempt is a refused login in the audit log, so the likely mechanism goes first.
    mechanisms.sort_by_key(|it| (!stored.contains(&it.as_str()), it != "PLAIN"));
    for mechanism in &mechanisms {
        match connect(for_user(&method.config, mechanism, user, password), user, browser).await {
            Ok(clients) => return Ok(SignedIn { clients, name: user.to_owned(), expires_ms: None }),
            Err(error @ SignInError::Rejected { .. }) => rejected = error,
            Err(error) => return Err(error),
        }
    }
    Err(rejected)
}

/// Obtains a ticket and presents it to a broker. A forged KDC cannot issue a ticket that the broker's key decrypts.
pub(crate) async fn with_kerberos(
    method: &KerberosSignIn,
    threads: &Arc<Semaphore>,
    (principal, password): (&str, &str),
    browser: IpAddr,
    clock: &Clock,
) -> Result<SignedIn, SignInError> {
    let (login, name, password) = (method.login.clone(), principal.to_owned(), Secret::new(password));
    let requested_ms = clock.wall_ms();
    let requested = timeout(KDC_LIMIT, async {
        let permit = threads.clone().acquire_owned().await;
        blocking(move || {
            let _permit = permit;
            login.log_in(&name, password.reveal())
        })
        .await
    });
    let late =
        |_| SignInError::Unverified(format!("the KDC did not respond within {KDC_LIMIT:?}; try again later"));
    let user = match requested.await.map_err(late)? {
        Ok(Ok(user)) => user,
        Ok(Err(TicketError::Rejected(reason))) => {
            return Err(SignInError::Rejected { user: principal.to_owned(), reason });
        }
        Ok(Err(error)) => return Err(SignInError::Unverified(error.to_string())),
        Err(error) => return Err(SignInError::Unverified(error.to_string())),
    };
    let lifetime_ms = i64::try_from(user.lifetime.as_millis()).unwrap_or(i64::MAX);
    let config = method.config.with_ticket(method.login.service(), user.credentials);
    let clients = connect(config, &user.name, browser).await?;
    Ok(SignedIn { clients, name: user.name, expires_ms: Some(requested_ms.saturating_add(lifetime_ms)) })
}

/// Presents the token to a broker, which verifies its signature and therefore the claims that are read here.
pub(crate) async fn with_token(
    method: &OAuthSignIn,
    token: Option<AccessToken>,
    browser: IpAddr,
    clock: &Clock,
) -> Result<SignedIn, SignInError> {
    let name = token.as_ref().and_then(|token| token.claim(&method.subject_claim)).unwrap_or_default();
    let expires_ms = token.as_ref().and_then(AccessToken::expires_ms);
    let Some(token) = token.filter(|_| expires_ms.is_some_and(|expires_ms| expires_ms > clock.wall_ms()))
    else {
        let reason = "the access token has expired, or is not a JWT".to_owned();
        return Err(SignInError::Rejected { user: name, reason });
    };
    let clients = connect(method.config.with_token(token), &name, browser).await?;
    Ok(SignedIn { clients, name, expires_ms })
}
