//! GSSAPI, with a ticket cache or a keytab.

use std::path::PathBuf;
use std::sync::Arc;

use aquifer_kerberos::{ClientCredentials, ClientStep, TicketError, TicketSource};
use aquifer_runtime::blocking;
use aquifer_sasl::LoginModule;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{Exchange, LoginOptions, module_flag, module_option};
use crate::config::ConfigError;
use crate::error::ClientError;

const DEFAULT_SERVICE: &str = "kafka";
/// A login takes three messages.
const MAX_MESSAGES: usize = 8;
/// Threads of one client that may wait for the KDC. A call cannot be cancelled, so it keeps its permit after its caller gives up.
const MAX_BLOCKED_THREADS: usize = 2;

#[derive(Debug)]
pub(crate) struct KerberosLogin {
    service: String,
    credentials: Arc<ClientCredentials>,
    threads: Arc<Semaphore>,
}

impl KerberosLogin {
    pub(super) fn new(service: String, credentials: Arc<ClientCredentials>) -> Self {
        Self { service, credentials, threads: Arc::new(Semaphore::new(MAX_BLOCKED_THREADS)) }
    }

    pub(super) fn of(options: &LoginOptions, module: Option<&LoginModule>) -> Result<Self, String> {
        let service = match (options.service.as_deref(), module_option(module, "serviceName")) {
            (Some(own), Some(other)) if own != other => {
                return Err(format!(
                    "sasl.kerberos.service.name is '{own}', but serviceName in sasl.jaas.config is '{other}'; remove one of them"
                ));
            }
            (own, other) => own.or(other).unwrap_or(DEFAULT_SERVICE).to_owned(),
        };
        Ok(Self::new(service, Arc::new(ClientCredentials::new(ticket_source(options, module)?))))
    }

    pub(super) async fn run(&self, exchange: &mut Exchange<'_>) -> Result<(), ClientError> {
        let (credentials, service) = (self.credentials.clone(), self.service.clone());
        let host = exchange.connection.host().to_owned();
        let (mut client, mut message) =
            call(exchange, &self.threads, move || credentials.begin(&service, &host)).await?;
        let principal = client.principal().to_owned();
        exchange.handshake(&principal).await?;
        for _ in 0..MAX_MESSAGES {
            let response = exchange.send(message).await?;
            let (same, step) =
                call(exchange, &self.threads, move || client.step(&response).map(|step| (client, step)))
                    .await?;
            match step {
                ClientStep::Continue(next) => (client, message) = (same, next),
                ClientStep::Last(last) => return exchange.send(last).await.map(drop),
            }
        }
        Err(exchange.refused(format!("the GSSAPI exchange did not complete after {MAX_MESSAGES} messages")))
    }
}

fn ticket_source(options: &LoginOptions, module: Option<&LoginModule>) -> Result<TicketSource, String> {
    let (principal, keytab) = (options.principal.clone(), options.keytab.clone());
    if module.is_none() {
        return Ok(TicketSource { principal, keytab, ..TicketSource::default() });
    }
    let text = |name| module_option(module, name).map(str::to_owned);
    let file = |path: String| PathBuf::from(path.trim_start_matches("file:").trim_start_matches("FILE:"));
    let prefers_cache = module_flag(module, "useTicketCache");
    let keytab = match (module_flag(module, "useKeyTab"), text("keyTab").map(file).or(keytab)) {
        (true, Some(keytab)) => Some(keytab),
        (_, _) if prefers_cache => None,
        _ => {
            return Err(
                "the Krb5LoginModule in sasl.jaas.config names no credentials; add useTicketCache=true, or \
                        useKeyTab=true keyTab=\"/path\" principal=\"name@REALM\""
                    .to_owned(),
            );
        }
    };
    Ok(TicketSource {
        principal: text("principal").or(principal),
        cache: text("ticketCache"),
        keytab,
        prefers_cache,
    })
}

/// Calls the Kerberos library on a thread that may block.
async fn call<T: Send + 'static>(
    exchange: &mut Exchange<'_>,
    threads: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, TicketError> + Send + 'static,
) -> Result<T, ClientError> {
    let limit = exchange.connection.request_limit();
    let done = timeout(limit, async {
        let permit = threads.clone().acquire_owned().await;
        blocking(move || {
            let _permit = permit;
            work()
        })
        .await
    });
    match done.await {
        Ok(Ok(Ok(value))) => Ok(value),
        Ok(Ok(Err(TicketError::Unavailable(reason)))) => Err(exchange.unavailable(reason)),
        Ok(Ok(Err(error))) => Err(ConfigError::Credentials(error.to_string()).into()),
        Ok(Err(unfinished)) => Err(exchange.unavailable(unfinished.to_string())),
        Err(_) => Err(exchange.unavailable(format!(
            "no Kerberos ticket was obtained within {limit:?}; check the KDC, and its address in krb5.conf"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use aquifer_sasl::parse_jaas;

    use super::*;

    #[test]
    fn the_login_module_selects_the_cache_or_the_keytab() {
        let source = |options: &str| {
            let modules = parse_jaas(&format!("Krb5LoginModule required {options};")).expect("well formed");
            ticket_source(&LoginOptions::default(), modules.first())
        };
        let keytab = source("useKeyTab=true keyTab=\"file:/a\" principal=\"ann\"").expect("complete");
        let expected = TicketSource {
            principal: Some("ann".to_owned()),
            keytab: Some("/a".into()),
            ..TicketSource::default()
        };
        assert_eq!(keytab, expected);
        let cache =
            source("useTicketCache=true useKeyTab=false keyTab=\"/a\" ticketCache=\"/c\"").expect("complete");
        assert_eq!((cache.cache.as_deref(), cache.keytab), (Some("/c"), None));
        assert!(source("keyTab=\"/a\"").expect_err("no flag").contains("useKeyTab=true"));
    }
}
