//! The endpoint and credentials of an S3 service, from our options or else from the standard AWS environment
//! variables.

use std::path::PathBuf;

use aquifer_options::{entries, redact_url};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use url::Url;

use crate::options::S3Options;

/// The region where neither an option nor the environment names one; most private stores do not care.
const DEFAULT_REGION: &str = "us-east-1";

/// The name of an option under `store.`, and what is wrong with it.
pub(super) type InvalidOption = (&'static str, String);

/// Where the service is and how to log in there.
#[derive(Debug)]
pub(super) struct Access {
    /// Empty for Amazon's own endpoint of the region.
    pub(super) endpoints: Vec<Url>,
    pub(super) region: String,
    pub(super) ca_file: Option<PathBuf>,
    login: Login,
}

/// The sources of credentials, in the order of precedence of AWS's tools.
enum Login {
    Keys {
        key_id: String,
        secret_key: String,
        session_token: Option<String>,
    },
    /// A token from a file, such as Kubernetes mounts, is exchanged for keys at a security token service.
    WebIdentity {
        token_file: String,
        role: String,
        session: Option<String>,
        service: Option<String>,
    },
    /// An HTTP service beside this process hands out keys.
    Container {
        url: String,
        token_file: String,
    },
}

impl Access {
    /// Options override the environment, which is read through `variable`.
    pub(super) fn find(
        options: &S3Options,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, InvalidOption> {
        // AWS's tools take an empty variable for one that is not set.
        let variable = |name: &'static str| variable(name).filter(|value| !value.is_empty());
        let named = |name| variable(name).map(|value| (name, value));
        let endpoint = match &options.endpoint {
            Some(endpoint) => Some(("store.s3.endpoint", endpoint.clone())),
            None => named("AWS_ENDPOINT_URL_S3").or_else(|| named("AWS_ENDPOINT_URL")),
        };
        let endpoints = endpoint.map(|(source, list)| {
            check_endpoints(&list).map_err(|reason| ("s3.endpoint", format!("{source}: {reason}")))
        });
        let endpoints = endpoints.transpose()?.unwrap_or_default();
        let region = options.region.clone();
        let region = region.or_else(|| variable("AWS_REGION")).or_else(|| variable("AWS_DEFAULT_REGION"));
        let ca_file = options.ca_file.clone().or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from));
        let login = Login::find(options, endpoints.first(), variable)?;
        Ok(Self { endpoints, region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()), ca_file, login })
    }

    /// Tells `builder` how to log in.
    pub(super) fn log_in(&self, builder: AmazonS3Builder) -> AmazonS3Builder {
        use AmazonS3ConfigKey as Key;
        let settings = match &self.login {
            Login::Keys { key_id, secret_key, session_token } => vec![
                (Key::AccessKeyId, Some(key_id)),
                (Key::SecretAccessKey, Some(secret_key)),
                (Key::Token, session_token.as_ref()),
            ],
            Login::WebIdentity { token_file, role, session, service } => vec![
                (Key::WebIdentityTokenFile, Some(token_file)),
                (Key::RoleArn, Some(role)),
                (Key::RoleSessionName, session.as_ref()),
                (Key::StsEndpoint, service.as_ref()),
            ],
            Login::Container { url, token_file } => vec![
                (Key::ContainerCredentialsFullUri, Some(url)),
                (Key::ContainerAuthorizationTokenFile, Some(token_file)),
            ],
        };
        let given = settings.into_iter().filter_map(|(key, value)| Some((key, value?)));
        given.fold(builder, |builder, (key, value)| builder.with_config(key, value))
    }
}

impl Login {
    fn find(
        options: &S3Options,
        endpoint: Option<&Url>,
        variable: impl Fn(&'static str) -> Option<String>,
    ) -> Result<Self, InvalidOption> {
        let key_id = options.access_key.clone().or_else(|| variable("AWS_ACCESS_KEY_ID"));
        let given = options.secret_key.as_ref().map(|secret| secret.reveal().to_owned());
        // The token belongs to the secret key that it was given out with.
        let session_token = if given.is_none() { variable("AWS_SESSION_TOKEN") } else { None };
        let secret_key = given.or_else(|| variable("AWS_SECRET_ACCESS_KEY"));
        match (key_id, secret_key) {
            (Some(key_id), Some(secret_key)) => {
                return Ok(Self::Keys { key_id, secret_key, session_token });
            }
            (None, Some(_)) => return Err(missing("s3.access.key", "AWS_ACCESS_KEY_ID")),
            (Some(_), None) => return Err(missing("s3.secret.key", "AWS_SECRET_ACCESS_KEY")),
            (None, None) => {}
        }
        if let Some(token_file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") {
            let role = variable("AWS_ROLE_ARN").ok_or_else(|| {
                (
                    "s3.access.key",
                    "AWS_WEB_IDENTITY_TOKEN_FILE is set, so AWS_ROLE_ARN must be set too".to_owned(),
                )
            })?;
            // MinIO's security token service shares the S3 endpoint.
            let first_general = || Some(entries(&variable("AWS_ENDPOINT_URL")?).next()?.to_owned());
            let service = variable("AWS_ENDPOINT_URL_STS").or_else(first_general);
            let service = service.or_else(|| endpoint.map(Url::to_string));
            return Ok(Self::WebIdentity {
                token_file,
                role,
                session: variable("AWS_ROLE_SESSION_NAME"),
                service,
            });
        }
        let container = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI");
        if let (Some(url), Some(token_file)) = (container, variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"))
        {
            return Ok(Self::Container { url, token_file });
        }
        Err(missing("s3.access.key", "AWS_ACCESS_KEY_ID"))
    }
}

/// Shows the login method without any secret.
impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Keys { session_token: None, .. } => "Keys",
            Self::Keys { session_token: Some(_), .. } => "Keys with a session token",
            Self::WebIdentity { .. } => "WebIdentity",
            Self::Container { .. } => "Container",
        })
    }
}

fn missing(option: &'static str, variable: &str) -> InvalidOption {
    (option, format!("not set; set store.{option}, or the environment variable {variable}"))
}

/// Parses the value of `store.s3.endpoint`.
///
/// # Errors
/// What is wrong with the list, without any credentials that it contains.
pub fn check_endpoints(list: &str) -> Result<Vec<Url>, String> {
    // A comma may be part of a password, which the error of a single entry would reveal.
    if list.contains(',') && list.contains('@') {
        return Err(
            "a URL contains credentials; set store.s3.access.key and store.s3.secret.key instead".to_owned()
        );
    }
    let mut urls: Vec<Url> = Vec::new();
    for entry in entries(list) {
        let url = check_endpoint(entry)?;
        if urls.contains(&url) {
            return Err(format!("'{entry}' is listed twice"));
        }
        if urls.first().is_some_and(|first| first.scheme() != url.scheme()) {
            return Err("the list mixes http and https, so only some requests would be encrypted".to_owned());
        }
        urls.push(url);
    }
    if urls.is_empty() {
        Err("it lists no URL; use http://host:port or https://host:port".to_owned())
    } else {
        Ok(urls)
    }
}

fn check_endpoint(endpoint: &str) -> Result<Url, String> {
    let parsed = Url::parse(endpoint);
    let endpoint = redact_url(endpoint);
    match parsed {
        // The S3 client quotes the endpoint in its errors.
        Ok(url) if !url.username().is_empty() || url.password().is_some() => Err(format!(
            "'{endpoint}' contains credentials; set store.s3.access.key and store.s3.secret.key instead"
        )),
        _ if endpoint.contains('{') => {
            Err(format!("'{endpoint}' has a range of names; list each server instead"))
        }
        Ok(url) if matches!(url.scheme(), "http" | "https") && has_plain_host(&url) && url.path() == "/" => {
            Ok(url)
        }
        Ok(_) => Err(format!("'{endpoint}' is not http://host:port or https://host:port")),
        Err(error) => Err(format!("'{endpoint}': {error}; use http://host:port or https://host:port")),
    }
}

/// A URL may have characters in its host name on which the S3 client panics.
fn has_plain_host(url: &Url) -> bool {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || ".-_[:]".contains(character);
    url.host_str().is_some_and(|host| host.chars().all(is_plain))
}

#[cfg(test)]
mod tests {
    use aquifer_options::Secret;

    use super::*;

    fn find(options: &S3Options, environment: &[(&str, &str)]) -> Result<Access, InvalidOption> {
        let value = |name: &str| environment.iter().find(|(known, _)| *known == name);
        Access::find(options, |name| value(name).map(|(_, value)| (*value).to_owned()))
    }

    const KEYS: [(&str, &str); 3] =
        [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret"), ("AWS_SESSION_TOKEN", "token")];

    #[test]
    fn unset_options_are_read_from_the_environment() {
        let environment = [
            &KEYS[..],
            &[("AWS_ENDPOINT_URL", "http://all:1"), ("AWS_REGION", "here"), ("AWS_CA_BUNDLE", "/ca.pem")],
        ];
        let access = find(&S3Options::default(), &environment.concat()).expect("all is given");
        assert_eq!(access.endpoints[0].as_str(), "http://all:1/");
        assert_eq!((access.region.as_str(), access.ca_file), ("here", Some("/ca.pem".into())));
        assert!(matches!(access.login, Login::Keys { session_token: Some(token), .. } if token == "token"));
    }

    #[test]
    fn the_more_specific_variable_wins_and_an_empty_one_is_ignored() {
        let endpoints = [("AWS_ENDPOINT_URL", "http://all:1"), ("AWS_ENDPOINT_URL_S3", "http://s3:1")];
        let regions = [("AWS_REGION", ""), ("AWS_DEFAULT_REGION", "there")];
        let environment = [&KEYS[..], &endpoints, &regions].concat();
        let access = find(&S3Options::default(), &environment).expect("all is given");
        assert_eq!((access.endpoints[0].as_str(), &*access.region), ("http://s3:1/", "there"));
    }

    #[test]
    fn options_override_the_environment_and_do_not_inherit_its_session_token() {
        let environment = [&KEYS[..], &[("AWS_ENDPOINT_URL_S3", "http://s3:1"), ("AWS_REGION", "here")]];
        let options = S3Options {
            endpoint: Some("http://option:1".to_owned()),
            region: Some("option".to_owned()),
            access_key: Some("own".to_owned()),
            secret_key: Some(Secret::new("own")),
            ..S3Options::default()
        };
        let access = find(&options, &environment.concat()).expect("all is given");
        assert_eq!((access.endpoints[0].as_str(), &*access.region), ("http://option:1/", "option"));
        assert!(matches!(access.login, Login::Keys { key_id, session_token: None, .. } if key_id == "own"));
    }

    #[test]
    fn each_entry_of_a_list_of_endpoints_is_checked() {
        assert_eq!(check_endpoints("http://a:1, http://[::1]/,").expect("valid").len(), 2);
        for list in ["http://a:1,b:2", "http://a/,http://key:hush,hush@b", ","] {
            assert!(!check_endpoints(list).expect_err(list).contains("hush"));
        }
        for (list, problem) in [
            ("http://minio{1...4}:9000", "list each server"),
            ("http://a`b", "is not http://host:port"),
            ("http://a:1,http://a:1/", "twice"),
            ("https://a,http://b", "mixes http and https"),
        ] {
            assert!(check_endpoints(list).expect_err(list).contains(problem), "{list}");
        }
    }

    #[test]
    fn without_keys_web_identity_or_container_credentials_are_used() {
        let identity = [("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), ("AWS_ROLE_ARN", "role")];
        let options = S3Options { endpoint: Some("http://minio:1".to_owned()), ..S3Options::default() };
        let access = find(&options, &identity).expect("all is given");
        let service = Some("http://minio:1/".to_owned());
        assert!(matches!(access.login, Login::WebIdentity { service: at, .. } if at == service));

        let container = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1/keys"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "/token"),
        ];
        let access = find(&options, &container).expect("all is given");
        assert!(matches!(access.login, Login::Container { .. }));
    }

    #[test]
    fn an_error_names_the_missing_or_invalid_option_or_variable() {
        let problem = |environment: &[_]| find(&S3Options::default(), environment).expect_err("it is wrong");
        assert!(problem(&[]).1.contains("AWS_ACCESS_KEY_ID"));
        assert_eq!(problem(&KEYS[..1]).0, "s3.secret.key");
        assert!(problem(&[("AWS_WEB_IDENTITY_TOKEN_FILE", "/token")]).1.contains("AWS_ROLE_ARN"));
        let (option, reason) = problem(&[KEYS[0], KEYS[1], ("AWS_ENDPOINT_URL", "minio:9000")]);
        assert_eq!(option, "s3.endpoint");
        assert!(reason.starts_with("AWS_ENDPOINT_URL: 'minio:9000'"), "{reason}");
    }
}
