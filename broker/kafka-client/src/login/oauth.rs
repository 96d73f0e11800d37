//! OAUTHBEARER, with client credentials or a token file.

use std::path::Path;

use aquifer_oauth::{Extensions, OAuthClient, ProviderOutage, TokenEndpoint, TokenRequestError, TokenSource};
use aquifer_options::{Options as _, Secret};
use aquifer_runtime::Clock;
use aquifer_sasl::LoginModule;
use aquifer_tls::TlsOptions;

use super::{Exchange, LoginOptions, module_option};
use crate::config::ConfigError;
use crate::error::ClientError;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// Maximum length of the broker's reason in an error message.
const MAX_REASON_CHARS: usize = 200;

#[derive(Debug)]
pub(crate) struct OAuthLogin {
    tokens: TokenSource,
    extensions: Extensions,
}

impl OAuthLogin {
    pub(super) fn new(tokens: TokenSource) -> Self {
        Self { tokens, extensions: Extensions::default() }
    }

    pub(super) fn of(options: &LoginOptions, module: Option<&LoginModule>) -> Result<Self, String> {
        if let Some(method) = options.method.as_deref().filter(|method| !method.eq_ignore_ascii_case("oidc"))
        {
            return Err(format!(
                "sasl.oauthbearer.method is '{method}', but this client supports only 'oidc'"
            ));
        }
        let url = options.token_url.as_deref().ok_or_else(|| {
            format!(
                "sasl.mechanism is OAUTHBEARER, but {URL} is not set; set it to the identity provider's token endpoint, or to \
                 file:///path of a file that contains a token"
            )
        })?;
        let mut login = Self::new(match TokenSource::file(url) {
            Some(file) => file,
            None => client_credentials(url, options, module)?,
        });
        let listed = options.extensions.iter().map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let in_module = module.into_iter().flat_map(|module| &module.options);
        let in_module =
            in_module.filter_map(|(name, value)| Some((name.strip_prefix("extension_")?, value.as_str())));
        for (name, value) in listed.chain(in_module) {
            login.extensions.add(name, value)?;
        }
        Ok(login)
    }

    pub(super) async fn run(&self, exchange: &mut Exchange<'_>) -> Result<(), ClientError> {
        let token = match self.tokens.token(&Clock::system()).await {
            Ok(token) => token,
            // Like a broken connection, this failure is retried.
            Err(TokenRequestError::Unavailable(ProviderOutage { reason, is_tls_failure })) => {
                let address = exchange.connection.address().to_owned();
                return Err(ClientError::Connection { address, reason, is_tls_failure });
            }
            Err(TokenRequestError::Failed(reason)) => return Err(ConfigError::Credentials(reason).into()),
        };
        exchange.handshake(&token.claim("sub").unwrap_or_else(|| "(unknown)".to_owned())).await?;
        let challenge = exchange.send(token.first_message(&self.extensions)).await?;
        if challenge.is_empty() {
            return Ok(());
        }
        // The broker records the failure only after this acknowledgement (RFC 7628), to which it responds with an error.
        let _ = exchange.send("\x01").await;
        let reason = String::from_utf8_lossy(&challenge);
        Err(exchange.refused(format!(
            "the broker rejected the OAuth token ({reason:.MAX_REASON_CHARS$}); its log has the reason, such as a wrong issuer or audience"
        )))
    }
}

fn client_credentials(
    url: &str,
    options: &LoginOptions,
    module: Option<&LoginModule>,
) -> Result<TokenSource, String> {
    let text = |name| module_option(module, name).map(str::to_owned);
    let id =
        options.java_client_id.clone().or_else(|| text("clientId")).or_else(|| options.client_id.clone());
    let secret = options.java_client_secret.clone().or_else(|| text("clientSecret").map(Secret::new));
    let (Some(id), Some(secret)) = (id, secret.or_else(|| options.client_secret.clone())) else {
        return Err(format!(
            "{URL} is not a file:///path, so it requires a client id and a secret; set \
             sasl.oauthbearer.client.credentials.client.id and sasl.oauthbearer.client.credentials.client.secret"
        ));
    };
    let client = OAuthClient { id, secret: Some(secret), url_encodes: options.url_encodes };
    let endpoint = TokenEndpoint::new(url, client, &trust(options, module)?)
        .map_err(|reason| format!("{URL}: {reason}"))?;
    Ok(TokenSource::client_credentials(endpoint, options.scope.clone().or_else(|| text("scope"))))
}

/// The CAs of the token endpoint. As in Java and librdkafka, the truststore for the brokers does not apply.
fn trust(options: &LoginOptions, module: Option<&LoginModule>) -> Result<TlsOptions, String> {
    let in_module = module.map(|module| module.options.clone()).unwrap_or_default();
    let mut trust = TlsOptions::read(&in_module).map_err(|invalid| format!("sasl.jaas.config: {invalid}"))?;
    if trust.truststore.is_none() && trust.authorities.is_none() {
        // The value `probe` selects the CAs of the operating system, which are the default.
        trust.truststore = options.ca_file.clone().filter(|path| path != Path::new("probe"));
        trust.authorities.clone_from(&options.ca_pem);
        "PEM".clone_into(&mut trust.truststore_type);
    }
    Ok(trust)
}
