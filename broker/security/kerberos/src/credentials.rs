//! A client's Kerberos tickets, from a ticket cache, a keytab or a password. Calls that contact the KDC block.

use std::ffi::CString;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_sasl::KerberosNames;
use parking_lot::Mutex;

use crate::client::GssapiClient;
use crate::keytab::principals;
use crate::library::{Credential, Gss, GssError};
use crate::{GssapiError, KerberosOptions, ServiceKey};

/// The first of MIT Kerberos' error codes.
const FIRST_CODE: u32 = 0x96c7_3a00;
/// No KDC responds; the address of no KDC can be resolved.
const KDC_UNAVAILABLE: [u32; 2] = [FIRST_CODE + 156, FIRST_CODE + 220];
/// The clocks differ too much; no KDC is configured for the realm; there is no default realm.
const MISCONFIGURED: [u32; 3] = [FIRST_CODE + 37, FIRST_CODE + 154, FIRST_CODE + 224];
/// The library starts most of its messages with this text.
const PREAMBLE: &str = "Unspecified GSS failure.  Minor code may provide more information: ";

/// Why a client has no ticket for a broker.
#[derive(Debug, thiserror::Error)]
pub enum TicketError {
    /// The KDC cannot be reached. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The principal or the password is wrong.
    #[error("{0}")]
    Rejected(String),
    /// The configuration or the credentials cannot be used.
    #[error("{0}")]
    Unusable(String),
}

impl TicketError {
    pub(crate) fn of(action: &str, error: &GssError, remedy: &str) -> Self {
        let reason = error.to_string().replace(PREAMBLE, "");
        match KDC_UNAVAILABLE.contains(&error.minor) {
            true => {
                Self::Unavailable(format!("{action}: {reason}; check the KDC, and its address in krb5.conf"))
            }
            false => Self::Unusable(format!("{action}: {reason}; {remedy}")),
        }
    }
}

/// Where a client's tickets come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TicketSource {
    /// The client's principal. Default: the principal of the ticket cache, or the first one in the keytab.
    pub principal: Option<String>,
    /// The name of the ticket cache. Default: `$KRB5CCNAME`, or the cache that krb5.conf specifies.
    pub cache: Option<String>,
    /// The keytab. Without one, the ticket cache is used.
    pub keytab: Option<PathBuf>,
    /// Whether a valid ticket in the ticket cache takes precedence over the keytab.
    pub prefers_cache: bool,
}

/// The credentials that all connections of a client share.
pub struct ClientCredentials {
    tickets: Tickets,
    /// Stays loaded after the first login, because it holds the ticket cache that is in memory.
    library: OnceLock<Result<Gss, String>>,
    /// A renewal replaces the contents of the cache, so no other login may read the cache at the same time.
    busy: Mutex<()>,
}

enum Tickets {
    /// Opened for each login, so that a new ticket from `kinit` or from the keytab takes effect.
    Renewed { source: TicketSource, private_cache: String },
    /// Obtained once with a password, and never renewed.
    Fixed(Arc<Credential>),
}

impl fmt::Debug for ClientCredentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.tickets {
            Tickets::Renewed { source, .. } => source.fmt(formatter),
            Tickets::Fixed(_) => formatter.write_str("a Kerberos ticket"),
        }
    }
}

impl ClientCredentials {
    /// Credentials that are first read when a login begins.
    pub fn new(source: TicketSource) -> Self {
        // Tickets from a keytab must not replace those in the user's own cache.
        let private_cache = format!("MEMORY:aquifer-client-{:x}", RandomState::new().hash_one(()));
        Self {
            tickets: Tickets::Renewed { source, private_cache },
            library: OnceLock::new(),
            busy: Mutex::new(()),
        }
    }

    /// Begins a login to the principal `service/host`, and returns its first message. It blocks.
    ///
    /// # Errors
    /// There is no valid ticket, or the KDC issues none for the broker.
    pub fn begin(&self, service: &str, host: &str) -> Result<(GssapiClient, Vec<u8>), TicketError> {
        let gss =
            self.library.get_or_init(load).as_ref().map_err(|text| TicketError::Unusable(text.clone()))?;
        let _busy = self.busy.lock();
        let (credential, principal) = match &self.tickets {
            Tickets::Fixed(credential) => {
                valid(Ok(credential.clone()), "cannot use the Kerberos ticket", "sign in again")?
            }
            Tickets::Renewed { source, private_cache } => match &source.keytab {
                None => from_cache(gss, source)?,
                Some(keytab) => match source.prefers_cache.then(|| from_cache(gss, source)) {
                    Some(Ok(cached)) => cached,
                    _ => from_keytab(gss, keytab, source.principal.as_deref(), private_cache)?,
                },
            },
        };
        let begun =
            gss.service_name(service, host).and_then(|name| GssapiClient::begin(credential, principal, name));
        begun.map_err(|error| {
            TicketError::of(
                &format!("cannot get a Kerberos ticket for {service}/{host}"),
                &error,
                "check sasl.kerberos.service.name, and that the broker's address has the host name of its principal",
            )
        })
    }
}

fn load() -> Result<Gss, String> {
    Gss::load().map_err(|error| GssapiError::from(error).to_string())
}

/// A credential with its principal.
type Opened = (Arc<Credential>, String);

fn from_cache(gss: &Gss, source: &TicketSource) -> Result<Opened, TicketError> {
    let store: Vec<_> = source.cache.iter().map(|name| (c"ccache", c_text(name.as_bytes()))).collect();
    let opened = gss.client_credential(source.principal.as_deref(), &store).map(Arc::new);
    valid(
        opened,
        "cannot use the Kerberos ticket cache",
        "run kinit, configure a keytab, or set sasl.mechanism to another mechanism than GSSAPI",
    )
}

fn from_keytab(
    gss: &Gss,
    keytab: &Path,
    principal: Option<&str>,
    cache: &str,
) -> Result<Opened, TicketError> {
    let path = keytab.display();
    let file = std::fs::read(keytab)
        .map_err(|error| TicketError::Unusable(format!("cannot read the keytab {path}: {error}")))?;
    let found = principals(&file)
        .ok_or_else(|| TicketError::Unusable(GssapiError::NoKeytab(keytab.to_owned()).to_string()))?;
    if let Some(principal) = principal.and_then(|principal| gss.full_name(principal).ok())
        && !found.contains(&principal)
    {
        let error =
            GssapiError::NoKey { path: keytab.to_owned(), principal, found: found.into_iter().collect() };
        return Err(TicketError::Unusable(error.to_string()));
    }
    let store = [
        (c"client_keytab", c_text(keytab.as_os_str().as_encoded_bytes())),
        (c"ccache", c_text(cache.as_bytes())),
    ];
    let opened = gss.client_credential(principal, &store).map(Arc::new);
    valid(
        opened,
        &format!("cannot log in to Kerberos with the keytab {path}"),
        "check krb5.conf, and that the keytab has the current key",
    )
}

/// Fails unless the credential has a ticket that has not expired.
fn valid(
    opened: Result<Arc<Credential>, GssError>,
    action: &str,
    remedy: &str,
) -> Result<Opened, TicketError> {
    let failed = |error| TicketError::of(action, &error, remedy);
    let credential = opened.map_err(failed)?;
    let (principal, lifetime) = credential.describe().map_err(failed)?;
    if lifetime.is_zero() {
        return Err(TicketError::Unusable(format!(
            "{action}: the ticket of {principal} has expired; {remedy}"
        )));
    }
    Ok((credential, principal))
}

fn c_text(bytes: &[u8]) -> CString {
    CString::new(bytes).unwrap_or_default()
}

/// Obtains tickets for the users of one listener from their passwords.
#[derive(Clone, Debug)]
pub struct PasswordLogin {
    rules: Vec<String>,
    broker_principal: String,
}

/// A user to whom a KDC has issued a ticket. Only a login to a broker proves that this KDC is genuine.
#[derive(Debug)]
pub struct KerberosUser {
    /// The user name that brokers derive from the principal.
    pub name: String,
    /// The ticket.
    pub credentials: ClientCredentials,
    /// The remaining lifetime of the ticket.
    pub lifetime: Duration,
}

impl PasswordLogin {
    /// For a listener with these options and this key.
    pub fn new(options: &KerberosOptions, key: &ServiceKey) -> Self {
        Self { rules: options.names.clone(), broker_principal: key.principal.clone() }
    }

    /// The service name in the brokers' principals.
    pub fn service(&self) -> &str {
        self.broker_principal.split(['/', '@']).next().unwrap_or_default()
    }

    /// Requests a ticket from the KDC. It blocks.
    ///
    /// # Errors
    /// The KDC rejects the password or is unavailable, or the listener has no user name for the principal.
    pub fn log_in(&self, principal: &str, password: &str) -> Result<KerberosUser, TicketError> {
        // Escapes would give one principal many spellings, and so evade a limit on attempts per name.
        let is_plain = !principal.is_empty()
            && !principal.contains(|letter: char| letter.is_control() || letter == '\\');
        if !is_plain || password.is_empty() || password.contains('\0') {
            return Err(TicketError::Rejected(
                "the principal or the password is empty or malformed".to_owned(),
            ));
        }
        let gss = &load().map_err(TicketError::Unusable)?;
        let failed = |error: GssError| match TicketError::of(
            "cannot log in to Kerberos",
            &error,
            "check krb5.conf and the clocks",
        ) {
            TicketError::Unusable(_) if !MISCONFIGURED.contains(&error.minor) => {
                TicketError::Rejected(error.to_string().replace(PREAMBLE, ""))
            }
            other => other,
        };
        let principal = gss.full_name(principal).map_err(failed)?;
        // The rules come first, so that a visitor cannot make this host contact the KDC of a realm that the listener rejects.
        self.user_name(gss, &principal)?;
        let credential = gss.password_credential(&principal, password).map_err(failed)?;
        let (principal, lifetime) = credential.describe().map_err(failed)?;
        let credentials = ClientCredentials {
            tickets: Tickets::Fixed(Arc::new(credential)),
            library: OnceLock::new(),
            busy: Mutex::new(()),
        };
        Ok(KerberosUser { name: self.user_name(gss, &principal)?, credentials, lifetime })
    }

    fn user_name(&self, gss: &Gss, principal: &str) -> Result<String, TicketError> {
        let own_realm = || self.broker_principal.rsplit_once('@').map_or("", |(_, realm)| realm).to_owned();
        let names = KerberosNames::parse(
            &gss.default_realm().unwrap_or_else(own_realm),
            self.rules.iter().map(String::as_str),
        )
        .map_err(|error| TicketError::Unusable(GssapiError::from(error).to_string()))?;
        names.short_name(principal).ok_or_else(|| {
            TicketError::Rejected(format!(
                "no rule in sasl.kerberos.principal.to.local.rules maps {principal} to a user name"
            ))
        })
    }
}
