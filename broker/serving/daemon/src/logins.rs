//! Sets up the SASL mechanisms of a listener, and the external resources that they need, such as keytabs and signing keys.

use std::sync::Arc;

use aquifer_kerberos::Gssapi;
use aquifer_oauth::OAuthBearer;
use aquifer_runtime::{Clock, OnEnd, TaskGroup, blocking};
use aquifer_server::Sasl;
use aquifer_settings::{GSSAPI, Listener, OAUTHBEARER, SaslSettings};

/// A mechanism that cannot be offered.
#[derive(Debug, thiserror::Error)]
#[error("the listener '{listener}' cannot offer {mechanism}: {reason}")]
pub(crate) struct MechanismError {
    listener: String,
    mechanism: &'static str,
    reason: String,
}

impl MechanismError {
    fn new(listener: &str, mechanism: &'static str, reason: impl ToString) -> Self {
        Self { listener: listener.to_owned(), mechanism, reason: reason.to_string() }
    }
}

/// The mechanism GSSAPI, if the listener offers it. Blocks.
fn kerberos(listener: &str, settings: &SaslSettings) -> Result<Option<Arc<Gssapi>>, MechanismError> {
    let Some((options, key)) = &settings.kerberos else { return Ok(None) };
    let opened = Gssapi::open(options, key.clone());
    opened.map(Some).map_err(|error| MechanismError::new(listener, GSSAPI, error))
}

/// The SASL mechanisms of a listener, and the state that refreshes their keys.
pub(crate) struct Logins {
    sasl: Sasl,
    pub(crate) oauth: Option<Arc<OAuthBearer>>,
}

impl Logins {
    /// Checks the keys that are stored on this machine. Blocks.
    ///
    /// # Errors
    /// A configuration problem that the operator must fix.
    pub(crate) fn check(listener: &str, settings: &SaslSettings) -> Result<(), MechanismError> {
        kerberos(listener, settings).map(drop)
    }

    /// Loads the mechanisms' keys from files and remote services.
    ///
    /// # Errors
    /// A configuration problem that the operator must fix. Transient failures are only logged.
    pub(crate) async fn open(
        listener: &str,
        settings: &SaslSettings,
        all: &[Listener],
    ) -> aquifer_lifecycle::Result<Self> {
        let mut sasl = Sasl {
            mechanisms: settings.mechanisms.clone(),
            plain: settings.plain.clone(),
            plain_of_node: all.iter().filter_map(|it| Some(it.sasl.as_ref()?.plain.clone())).collect(),
            has_directory_logins: settings.has_directory_logins,
            max_sessions: settings.max_sessions.clone(),
            limits: settings.limits,
            ..Sasl::default()
        };
        let (name, of_kerberos) = (listener.to_owned(), settings.clone());
        if let Some(opened) = blocking(move || kerberos(&name, &of_kerberos)).await?? {
            sasl.others.insert(GSSAPI.to_owned(), opened);
        }
        let mut oauth = None;
        if let Some((options, trust)) = &settings.oauth {
            let opened = OAuthBearer::open(options.clone(), trust, Clock::system()).await;
            let opened = opened.map_err(|reason| MechanismError::new(listener, OAUTHBEARER, reason))?;
            sasl.others.insert(OAUTHBEARER.to_owned(), opened.clone());
            oauth = Some(opened);
        }
        Ok(Self { sasl, oauth })
    }

    /// Returns the mechanisms, and starts refreshing the OAuth keys in `tasks`.
    pub(crate) fn serve(self, tasks: &TaskGroup) -> Arc<Sasl> {
        if let Some(oauth) = self.oauth {
            let stopping = tasks.stopping().child_token();
            tasks.spawn("JWKS refresh", OnEnd::Continue, async move {
                oauth.keep_fresh(stopping).await;
                Ok::<(), std::convert::Infallible>(())
            });
        }
        Arc::new(self.sasl)
    }
}
