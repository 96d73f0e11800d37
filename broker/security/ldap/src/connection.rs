//! One connection to a server, always over TLS.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_runtime::Resolver;
use aquifer_tls::RejectedCertificate;
use ldap3::controls::{Control, ControlType, PagedResults, RawControl};
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapResult, Scope, SearchEntry, SearchOptions, StdStream,
};
use rustls::ClientConfig;
use tokio::time::timeout;

use crate::LdapError;

/// The time limit of a connection attempt and of an operation.
const LIMIT: Duration = Duration::from_secs(4);
const PAGE_SIZE: i32 = 100;
const MAX_PAGES: usize = 200;
const PORT_REMEDY: &str =
    "check that the server runs, and that the port suits the scheme: 636 for ldaps://, or 389 for ldap://";
/// With this control, OpenLDAP distinguishes an expired password from a wrong one.
const PASSWORD_POLICY: &str = "1.3.6.1.4.1.42.2.27.8.5.1";
/// The end of its response for an expired password.
const PASSWORD_EXPIRED: [u8; 3] = [0x81, 1, 0];
/// Result codes of RFC 4511.
const SIZE_LIMIT_EXCEEDED: u32 = 4;
const REFERRAL: u32 = 10;
const ADMIN_LIMIT_EXCEEDED: u32 = 11;
/// 389 Directory Server returns this for a locked account.
const CONSTRAINT_VIOLATION: u32 = 19;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
/// The account has no password.
const INAPPROPRIATE_AUTHENTICATION: u32 = 48;
const INVALID_CREDENTIALS: u32 = 49;
const INSUFFICIENT_ACCESS_RIGHTS: u32 = 50;
const BUSY: u32 = 51;
const UNAVAILABLE: u32 = 52;
/// A server returns this if it accepts no binds. 389 Directory Server and FreeIPA also do for an inactive or locked account.
const UNWILLING_TO_PERFORM: u32 = 53;

/// A server's verdict on a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accepted,
    Wrong,
    /// The account cannot log in at present, whatever the password.
    Barred,
}

impl Verdict {
    fn of(code: u32, text: &str) -> Option<Self> {
        match code {
            0 => Some(Self::Accepted),
            // Active Directory has one result code for all reasons, and 52e stands for a wrong password.
            INVALID_CREDENTIALS if text.contains(", data ") && !text.contains(", data 52e") => {
                Some(Self::Barred)
            }
            INVALID_CREDENTIALS => Some(Self::Wrong),
            CONSTRAINT_VIOLATION | INAPPROPRIATE_AUTHENTICATION => Some(Self::Barred),
            UNWILLING_TO_PERFORM
                if ["account", "locked", "failed logins"]
                    .iter()
                    .any(|it| text.to_lowercase().contains(it)) =>
            {
                Some(Self::Barred)
            }
            _ => None,
        }
    }
}

/// The `host:port` of a server's URL.
pub(crate) fn address(url: &str) -> Option<String> {
    let url = url::Url::parse(url).ok()?;
    let default_port = if url.scheme() == "ldaps" { 636 } else { 389 };
    Some(format!("{}:{}", url.host_str()?, url.port().unwrap_or(default_port)))
}

/// Concurrent searches share a connection. Referrals are not followed.
#[derive(Debug)]
pub(crate) struct Connection {
    ldap: Ldap,
    /// The server's position in `ldap.url`.
    pub(crate) server: usize,
    has_failed: AtomicBool,
    /// OpenLDAP keeps the state of only one paged search for each connection.
    paging: tokio::sync::Mutex<()>,
}

impl Connection {
    pub(crate) async fn open(server: usize, url: &str, tls: Arc<ClientConfig>) -> Result<Self, LdapError> {
        let opening = async {
            let mut settings = LdapConnSettings::new().set_config(tls).set_starttls(true);
            // Without an address, the library reports what is wrong with the URL.
            if let Some(address) = address(url) {
                let socket = Resolver::system().connect(&address).await?;
                settings = settings.set_std_stream(StdStream::Tcp(socket.into_std()?));
            }
            LdapConnAsync::with_settings(settings, url).await
        };
        let (connection, ldap) = timeout(LIMIT, Box::pin(opening))
            .await
            .map_err(|_| LdapError::Unreachable(format!("no response within {LIMIT:?}; {PORT_REMEDY}")))?
            .map_err(|error| LdapError::Unreachable(described(&error)))?;
        #[expect(
            clippy::disallowed_methods,
            reason = "the task ends when the connection's last handle is dropped"
        )]
        tokio::spawn(connection.drive());
        Ok(Self { ldap, server, has_failed: AtomicBool::new(false), paging: tokio::sync::Mutex::default() })
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.has_failed.load(Ordering::Relaxed) && !self.ldap.clone().is_closed()
    }

    pub(crate) async fn close(mut self) {
        drop(timeout(LIMIT, self.ldap.unbind()).await);
    }

    pub(crate) async fn bind(&self, dn: &str, password: &str) -> Result<(Verdict, String), LdapError> {
        let mut ldap = self.ldap.clone();
        ldap.with_controls(RawControl { ctype: PASSWORD_POLICY.to_owned(), crit: false, val: None });
        let result = self.limited("a bind", ldap.simple_bind(dn, password)).await?;
        let policy =
            result.ctrls.iter().find(|it| it.1.ctype == PASSWORD_POLICY).and_then(|it| it.1.val.as_ref());
        if result.rc == INVALID_CREDENTIALS && policy.is_some_and(|it| it.ends_with(&PASSWORD_EXPIRED)) {
            return Ok((Verdict::Barred, "the password has expired".to_owned()));
        }
        match Verdict::of(result.rc, &result.text) {
            Some(verdict) => Ok((verdict, outcome(&result))),
            None => Err(LdapError::Failed(format!(
                "could not check the password of '{dn}': {}",
                outcome(&result)
            ))),
        }
    }

    /// The entries of a subtree that match a filter: all of them, or the first `most`.
    pub(crate) async fn search(
        &self,
        base: &str,
        filter: &str,
        attributes: &[&str],
        most: Option<i32>,
    ) -> Result<Vec<SearchEntry>, LdapError> {
        let mut ldap = self.ldap.clone();
        ldap.with_search_options(SearchOptions::new().sizelimit(most.unwrap_or(0)));
        let (entries, result) = self.request(ldap, (base, Scope::Subtree), filter, attributes).await?;
        match (result.rc, most) {
            (0, _) => Ok(entries),
            (SIZE_LIMIT_EXCEEDED, Some(most)) if entries.len() >= most as usize => Ok(entries),
            (SIZE_LIMIT_EXCEEDED, None) => self.search_in_pages(base, filter, attributes).await,
            _ => Err(failed(base, &result)),
        }
    }

    /// The few entries that match at or below a name that may be missing or hidden.
    pub(crate) async fn find(
        &self,
        place: (&str, Scope),
        filter: &str,
        attributes: &[&str],
    ) -> Result<Vec<SearchEntry>, LdapError> {
        let (entries, result) = self.request(self.ldap.clone(), place, filter, attributes).await?;
        match result.rc {
            0 | REFERRAL | NO_SUCH_OBJECT | INVALID_DN_SYNTAX | INSUFFICIENT_ACCESS_RIGHTS => Ok(entries),
            // Callers may do without a search that the server forbids, but not without one that it postpones.
            BUSY | UNAVAILABLE => Err(LdapError::Unreachable(failed(place.0, &result).to_string())),
            _ => Err(failed(place.0, &result)),
        }
    }

    /// RFC 2696.
    async fn search_in_pages(
        &self,
        base: &str,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Vec<SearchEntry>, LdapError> {
        let _paging = self.paging.lock().await;
        let (mut all, mut cookie) = (Vec::new(), Vec::new());
        for _ in 0..MAX_PAGES {
            let mut ldap = self.ldap.clone();
            ldap.with_controls(PagedResults { size: PAGE_SIZE, cookie });
            let (entries, result) = self.request(ldap, (base, Scope::Subtree), filter, attributes).await?;
            if result.rc != 0 {
                return Err(failed(base, &result));
            }
            all.extend(entries);
            let next =
                result.ctrls.iter().find(|it| matches!(it, Control(Some(ControlType::PagedResults), _)));
            cookie = next.map(|Control(_, raw)| raw.parse::<PagedResults>().cookie).unwrap_or_default();
            if cookie.is_empty() {
                return Ok(all);
            }
        }
        Err(LdapError::Failed(format!(
            "the search below '{base}' has more than {MAX_PAGES} pages; narrow ldap.group.base.dn"
        )))
    }

    async fn request(
        &self,
        mut ldap: Ldap,
        (base, scope): (&str, Scope),
        filter: &str,
        attributes: &[&str],
    ) -> Result<(Vec<SearchEntry>, LdapResult), LdapError> {
        // `Ldap::search` never frees the message id, but a stream without adapters does.
        let searching = async {
            let (mut stream, mut entries) =
                (ldap.streaming_search(base, scope, filter, attributes).await?, Vec::new());
            while let Some(entry) = stream.next().await? {
                if !entry.is_ref() && !entry.is_intermediate() {
                    entries.push(SearchEntry::construct(entry));
                }
            }
            Ok((entries, stream.finish().await))
        };
        self.limited("a search", Box::pin(searching)).await
    }

    async fn limited<T>(
        &self,
        what: &str,
        operation: impl Future<Output = Result<T, ldap3::LdapError>>,
    ) -> Result<T, LdapError> {
        let reason = match timeout(LIMIT, operation).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {LIMIT:?}"),
        };
        self.has_failed.store(true, Ordering::Relaxed);
        Err(LdapError::Unreachable(format!("{what} failed: {reason}")))
    }
}

fn failed(base: &str, result: &LdapResult) -> LdapError {
    LdapError::Failed(match result.rc {
        NO_SUCH_OBJECT => {
            format!("'{base}' does not exist or is hidden; check ldap.user.base.dn and ldap.group.base.dn")
        }
        SIZE_LIMIT_EXCEEDED => format!(
            "the search below '{base}' exceeds the server's size limit; raise it for ldap.bind.dn (size.prtotal in OpenLDAP)"
        ),
        _ => format!("the search below '{base}' failed: {}", outcome(result)),
    })
}

fn outcome(result: &LdapResult) -> String {
    let text = match (result.text.trim_end_matches(['\0', '\n']), result.rc) {
        ("", INVALID_CREDENTIALS) => "invalid credentials",
        ("", ADMIN_LIMIT_EXCEEDED | SIZE_LIMIT_EXCEEDED) => "a limit of the server was exceeded",
        ("", INSUFFICIENT_ACCESS_RIGHTS) => "insufficient permissions",
        ("", _) => "the server gave no reason",
        (text, _) => text,
    };
    format!("{} (LDAP result {})", text.replace(char::is_control, " "), result.rc)
}

/// A failure to connect, with its remedy.
fn described(error: &ldap3::LdapError) -> String {
    let ldap3::LdapError::Io { source } = error else { return error.to_string() };
    match RejectedCertificate::of(source) {
        Some(rejected) => for_directory(rejected),
        None => format!("{source}; {PORT_REMEDY}"),
    }
}

/// A message about TLS, with the name of the directory's option.
pub(crate) fn for_directory(message: &impl ToString) -> String {
    message.to_string().replace("ssl.truststore.", "ldap.ssl.truststore.")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn an_inactive_or_locked_account_is_neither_an_outage_nor_a_wrong_password() {
        assert_eq!(Verdict::of(53, "Account inactivated."), Some(Verdict::Barred));
        assert_eq!(Verdict::of(49, "AcceptSecurityContext error, data 775, v1db1"), Some(Verdict::Barred));
        assert_eq!(Verdict::of(49, "AcceptSecurityContext error, data 52e, v1db1"), Some(Verdict::Wrong));
        assert_eq!(Verdict::of(51, "busy"), None);
        assert_eq!(Verdict::of(53, "operation restricted"), None);
    }

    #[tokio::test]
    async fn a_completed_search_frees_its_message_id() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (driver, ldap) =
            LdapConnAsync::new(&format!("ldap://{}", listener.local_addr().unwrap())).await.unwrap();
        let (mut socket, _) = listener.accept().await.unwrap();
        let serving = async {
            socket.read_u8().await.unwrap();
            let search_done = [0x30, 12, 2, 1, 1, 0x65, 7, 10, 1, 0, 4, 0, 4, 0];
            socket.write_all(&search_done).await.unwrap();
        };
        let searching = async {
            let connection = Connection { ldap, server: 0, has_failed: false.into(), paging: ().into() };
            connection.search("dc=a", "(cn=a)", &[], None).await.unwrap();
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
            // The library exposes the last id and the ids in use only in this form.
            assert!(format!("{connection:?}").contains("(1, {})"), "{connection:?}");
        };
        tokio::join!(Box::pin(driver.drive()), serving, searching).0.unwrap();
    }
}
