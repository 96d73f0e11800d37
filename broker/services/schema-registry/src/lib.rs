//! The HTTP client of a Confluent-compatible schema registry, for tables, the console and the command line.

mod cache;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aquifer_options::Secret;
use aquifer_runtime::Resolver;
use aquifer_schemas::{Result, Schema, SchemaError, SchemaId, Source};
use aquifer_tls::{ClientTls, TlsOptions, http_client, http_failure};
use parking_lot::Mutex;
use reqwest::StatusCode;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use url::Url;

use self::cache::{Cache, Caller};

/// The time for one schema with all its references.
const LOOKUP_LIMIT: Duration = Duration::from_secs(5);
/// The size of a response, and of a schema with all its references.
const MAX_SCHEMA_BYTES: usize = 1 << 20;
const MAX_REFERENCES: usize = 100;
/// The registry's error codes for an unknown subject, version or schema.
const NOT_REGISTERED: [u32; 3] = [40401, 40402, 40403];

/// Where the registry is, and how to authenticate with it.
#[derive(Clone, Debug, Default)]
pub struct RegistryConfig {
    /// The base URL, which may include a path.
    pub url: String,
    /// `user:password` for HTTP basic authentication.
    pub user_info: Option<Secret>,
    /// What precedes `schema.registry.` in the names of the caller's options, for error messages.
    pub option_prefix: &'static str,
    /// A PEM file with the trusted CAs. Without one, the operating system's CAs are trusted.
    pub truststore: Option<PathBuf>,
}

/// A client of a schema registry. Clones share one cache.
#[derive(Clone)]
pub struct Registry {
    shared: Arc<Shared>,
    caller: Caller,
}

struct Shared {
    url: Url,
    user_info: Option<Secret>,
    option_prefix: &'static str,
    http: reqwest::Client,
    cache: Mutex<Cache>,
    /// One schema is loaded and compiled at a time.
    loading: Arc<Semaphore>,
}

#[derive(Deserialize)]
struct Registered {
    schema: String,
    #[serde(rename = "schemaType")]
    format: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

#[derive(Deserialize)]
struct Refusal {
    error_code: u32,
}

enum LookupError {
    /// Other schemas would fail in the same way.
    Registry(String),
    Schema(SchemaError),
}

impl Registry {
    /// Creates a client, without connecting.
    ///
    /// # Errors
    /// The URL or the truststore is invalid.
    pub fn new(config: &RegistryConfig) -> Result<Self> {
        let url =
            Url::parse(&config.url).map_err(|error| SchemaError::new(format!("invalid URL: {error}")))?;
        let tls = match url.scheme() {
            "http" => None,
            "https" => {
                let (truststore, truststore_type) = (config.truststore.clone(), "PEM".to_owned());
                let options = TlsOptions { truststore, truststore_type, ..TlsOptions::default() };
                Some(ClientTls::load(&options, true).map_err(SchemaError::new)?)
            }
            _ => {
                return Err(SchemaError::new("the URL must start with http:// or https://"));
            }
        };
        Resolver::system().prefetch(url.host_str().unwrap_or_default());
        let http = http_client(tls.as_ref()).build().map_err(SchemaError::new)?;
        let shared = Arc::new(Shared {
            url,
            user_info: config.user_info.clone(),
            option_prefix: config.option_prefix,
            http,
            cache: Mutex::default(),
            loading: Arc::new(Semaphore::new(1)),
        });
        Ok(Self { shared, caller: 0 })
    }

    /// A clone whose failed lookups have a limit of their own.
    #[must_use]
    pub fn for_caller(&self, caller: u128) -> Self {
        Self { caller, ..self.clone() }
    }

    /// The result of [`Self::schema`], if it is available without a request.
    pub fn cached(&self, id: SchemaId) -> Option<Result<Arc<Schema>>> {
        self.shared.cache.lock().get(id, self.caller, Instant::now())
    }

    /// Whether a recent lookup has failed for a reason that applies to all schemas, such as a timeout or wrong credentials.
    pub fn has_outage(&self) -> bool {
        self.shared.cache.lock().has_outage(Instant::now())
    }

    /// Returns a schema from the cache or from the registry, within a few seconds.
    ///
    /// # Errors
    /// The registry is unavailable or does not have the schema, or the schema is invalid or too large.
    pub async fn schema(&self, id: SchemaId) -> Result<Arc<Schema>> {
        if let Some(known) = self.cached(id) {
            return known;
        }
        let late = || LookupError::Registry(format!("did not provide a schema within {LOOKUP_LIMIT:?}"));
        let (scope, error) = match timeout(LOOKUP_LIMIT, self.load(id)).await.unwrap_or_else(|_| Err(late()))
        {
            Ok(result) => return result,
            Err(LookupError::Schema(error)) => (Some(id), error),
            Err(LookupError::Registry(reason)) => (
                None,
                SchemaError::transient(format!(
                    "the schema registry at {} {reason}",
                    self.shared.url.origin().ascii_serialization()
                )),
            ),
        };
        self.shared.cache.lock().fail(scope, error.clone(), self.caller, Instant::now());
        Err(error)
    }

    /// The inner result is in the cache already.
    async fn load(&self, id: SchemaId) -> Result<Result<Arc<Schema>>, LookupError> {
        let permit =
            self.shared.loading.clone().acquire_owned().await.expect("the semaphore is never closed");
        if let Some(known) = self.cached(id) {
            return Ok(known);
        }
        let source = self.source(id).await?;
        let Self { shared, caller } = self.clone();
        // The task keeps the permit and stores its result even if the caller has timed out.
        let compiled = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let schema = Schema::compile(&source).map(Arc::new);
            let schema = schema.map_err(|error| SchemaError::new(format!("the schema is invalid: {error}")));
            match &schema {
                Ok(schema) => {
                    shared.cache.lock().insert(id, schema.clone(), source.bytes(), Instant::now());
                }
                Err(error) => shared.cache.lock().fail(Some(id), error.clone(), caller, Instant::now()),
            }
            schema
        });
        compiled.await.map_err(|error| LookupError::Schema(SchemaError::transient(error)))
    }

    async fn source(&self, id: SchemaId) -> Result<Source, LookupError> {
        let kind = if matches!(id, SchemaId::Number(_)) { "ids" } else { "guids" };
        let root = self.get(&["schemas", kind, &id.to_string()], "this schema").await?;
        let is_json = root.format.as_deref() == Some("JSON");
        let mut pending = root.references.filter(|_| !is_json).unwrap_or_default();
        let mut source = Source { format: root.format, text: root.schema, references: Vec::new() };
        let mut seen = HashSet::new();
        while let Some(Reference { name, subject, version }) = pending.pop() {
            if !seen.insert(name.clone()) {
                continue;
            }
            let what = format!("version {version} of the referenced subject '{subject}'");
            let found = self.get(&["subjects", &subject, "versions", &version.to_string()], &what).await?;
            pending.extend(found.references.unwrap_or_default());
            source.references.push((name, found.schema));
            if seen.len() > MAX_REFERENCES
                || pending.len() > MAX_REFERENCES * MAX_REFERENCES
                || source.bytes() > MAX_SCHEMA_BYTES
            {
                return Err(too_large());
            }
        }
        Ok(source)
    }

    async fn get(&self, path: &[&str], what: &str) -> Result<Registered, LookupError> {
        let mut url = self.shared.url.clone();
        url.path_segments_mut().expect("an HTTP URL has a path").pop_if_empty().extend(path);
        if path.first() == Some(&"subjects") {
            // Old records still need a version that was soft-deleted.
            url.set_query(Some("deleted=true"));
        }
        let mut request =
            self.shared.http.get(url).header("accept", "application/vnd.schemaregistry.v1+json, */*");
        if let Some((user, password)) =
            self.shared.user_info.as_ref().and_then(|it| it.reveal().split_once(':'))
        {
            request = request.basic_auth(user, Some(password));
        }
        let unavailable = |error| self.unavailable(&error);
        let mut response = request.send().await.map_err(unavailable)?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => {
                let body = response.chunk().await.map_err(unavailable)?.unwrap_or_default();
                let reason = format!("the registry does not have {what}");
                let error = match serde_json::from_slice::<Refusal>(&body) {
                    Ok(Refusal { error_code }) if NOT_REGISTERED.contains(&error_code) => {
                        SchemaError::new(reason)
                    }
                    // A proxy, or a URL with a wrong path, responds like this for all schemas.
                    _ => SchemaError::transient(format!("{reason}, or its URL is wrong")),
                };
                return Err(LookupError::Schema(error));
            }
            StatusCode::UNAUTHORIZED => {
                let option = format!("{}schema.registry.basic.auth.user.info", self.shared.option_prefix);
                return Err(LookupError::Registry(match self.shared.user_info {
                    Some(_) => format!("rejected the credentials; check {option}"),
                    None => format!("requires credentials; set {option} to USER:PASSWORD"),
                }));
            }
            status if status.is_client_error() => {
                return Err(LookupError::Schema(SchemaError::transient(format!(
                    "the registry returned {status} for {what}"
                ))));
            }
            status => return Err(LookupError::Registry(format!("returned {status}"))),
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unavailable)? {
            if body.len() + chunk.len() > MAX_SCHEMA_BYTES {
                return Err(too_large());
            }
            body.extend_from_slice(&chunk);
        }
        serde_json::from_slice(&body).map_err(|error| {
            LookupError::Schema(SchemaError::transient(format!(
                "the registry's response is malformed: {error}"
            )))
        })
    }

    fn unavailable(&self, error: &reqwest::Error) -> LookupError {
        // The remedy for an untrusted certificate names the option for brokers.
        let option = "ssl.truststore.location";
        let own_option = format!("{}schema.registry.{option}", self.shared.option_prefix);
        LookupError::Registry(format!("is unavailable: {}", http_failure(error).replace(option, &own_option)))
    }
}

fn too_large() -> LookupError {
    let limit = MAX_SCHEMA_BYTES >> 20;
    LookupError::Schema(SchemaError::new(format!(
        "the schema exceeds {limit} MiB or {MAX_REFERENCES} references"
    )))
}
