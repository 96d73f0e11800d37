//! A read-only Iceberg REST catalog with one namespace, whose tables are those of the topics.
//!
//! A user needs Read permission on a topic to list or load its table. The catalog returns only metadata, and no credentials: query
//! engines read the files with their own access to the warehouse.

mod login;
mod refusal;
mod token;

use std::sync::Arc;

use aquifer_kafka_client::{Client, ClientError};
use aquifer_runtime::{Clock, boxed};
use aquifer_types::tables::{CATALOG_PATH, CatalogEntry, NAMESPACE};
use bytes::Bytes;
use hyper::{Method, Request, Response, StatusCode};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use self::login::Logins;
use self::refusal::{Refusal, respond};
use crate::admission::{AccessMode, HttpPeer};
use crate::fields::Fields;
use crate::host::Host;
use crate::host::tables::Tables;

/// Clients refuse the other operations of the specification themselves.
const ENDPOINTS: [&str; 6] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];

type Answer = Result<Response<Bytes>, Refusal>;

/// The catalog's request handler.
pub struct Catalog {
    logins: Logins,
    host: Arc<dyn Host>,
}

impl Catalog {
    /// Creates a catalog that admits the users of the console.
    pub fn new(access: AccessMode, host: Arc<dyn Host>, clock: Clock) -> Self {
        Self { logins: Logins::new(access, Arc::clone(&host), clock), host }
    }

    /// Whether a path is one of the catalog's.
    pub fn has(path: &str) -> bool {
        path.strip_prefix(CATALOG_PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Whether the `Authorization` header of its requests identifies a user, instead of carrying `http.password`.
    pub fn has_users(&self) -> bool {
        self.logins.has_users()
    }

    /// Handles a request whose body has been received completely.
    #[boxed]
    pub async fn answer(&self, request: &Request<Bytes>, peer: HttpPeer) -> Response<Bytes> {
        let path = request.uri().path().strip_prefix(CATALOG_PATH).unwrap_or_default();
        let segments: Vec<_> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        let answer = match segments[..] {
            ["v1", "oauth", "tokens"] if request.method() == Method::POST => {
                return self
                    .logins
                    .issue_token(request, peer)
                    .await
                    .unwrap_or_else(Refusal::into_oauth_response);
            }
            ["v1", ref rest @ ..] => self.authenticated(request, rest, peer).await,
            _ => Err(Refusal::unknown_path()),
        };
        answer.unwrap_or_else(Refusal::into_response)
    }

    async fn authenticated(&self, request: &Request<Bytes>, segments: &[&str], peer: HttpPeer) -> Answer {
        let client = self.logins.client(request, peer).await?;
        let tables = self.host.tables().ok_or_else(Refusal::unknown_path)?;
        let answer = route(Visit { tables, client: &client }, request, segments).await;
        if answer.as_ref().is_err_and(Refusal::is_of_credentials) {
            self.logins.forget(request);
        }
        answer
    }
}

/// A request of an authenticated user.
#[derive(Clone, Copy)]
struct Visit<'a> {
    tables: &'a dyn Tables,
    client: &'a Client,
}

async fn route(visit: Visit<'_>, request: &Request<Bytes>, segments: &[&str]) -> Answer {
    let (method, no_content) = (request.method(), || Ok(respond(StatusCode::NO_CONTENT, Vec::new())));
    let is_head = method == Method::HEAD;
    match segments {
        // Older clients report their scans without asking whether the catalog wants that.
        ["namespaces", _, "tables", _, "metrics"] if method == Method::POST => no_content(),
        _ if method != Method::GET && !is_head => {
            Err(Refusal::forbidden("the catalog is read-only; produce records to the table's topic instead"))
        }
        ["config"] => {
            found(&json!({ "defaults": defaults(visit.tables), "overrides": {}, "endpoints": ENDPOINTS }))
        }
        ["namespaces"] => {
            match Fields::parse(request.uri().query().unwrap_or_default().as_bytes()).given("parent") {
                None => found(&json!({ "namespaces": [[NAMESPACE]] })),
                Some(NAMESPACE) => found(&json!({ "namespaces": [] })),
                Some(_) => Err(Refusal::no_namespace()),
            }
        }
        ["namespaces", NAMESPACE] if is_head => no_content(),
        ["namespaces", NAMESPACE] => found(&json!({ "namespace": [NAMESPACE], "properties": {} })),
        ["namespaces", NAMESPACE, "tables"] => visit.list().await,
        ["namespaces", NAMESPACE, "views"] => found(&json!({ "identifiers": [] })),
        ["namespaces", NAMESPACE, "tables", name] if is_head => {
            visit.find(name).await.and_then(|_| no_content())
        }
        ["namespaces", NAMESPACE, "tables", name] => visit.load(name).await,
        // Spark first takes `topics.orders.snapshots` for a table in a nested namespace.
        ["namespaces", _, "tables", name] => Err(Refusal::no_table(name)),
        ["namespaces", _] | ["namespaces", _, "tables"] => Err(Refusal::no_namespace()),
        _ => Err(Refusal::unknown_path()),
    }
}

/// The properties that a client has unless it sets them itself.
fn defaults(tables: &dyn Tables) -> Value {
    tables.s3_endpoint().map_or_else(
        || json!({}),
        |endpoint| json!({ "s3.endpoint": endpoint, "s3.path-style-access": "true" }),
    )
}

fn found(body: &Value) -> Answer {
    Ok(respond(StatusCode::OK, body.to_string().into()))
}

impl Visit<'_> {
    async fn list(self) -> Answer {
        let entries = self.tables.catalog().await.map_err(Refusal::unavailable)?;
        let mut readable = self.client.readable_topics(None).await?;
        let deleted: Vec<_> =
            entries.iter().filter(|entry| entry.is_topic_deleted).map(|entry| &*entry.topic).collect();
        if !deleted.is_empty() {
            readable.extend(self.client.readable_topics(Some(&deleted)).await?);
        }
        let visible = entries.iter().filter(|entry| readable.contains(&entry.topic));
        let identifiers: Vec<_> =
            visible.map(|entry| json!({ "namespace": [NAMESPACE], "name": entry.name })).collect();
        found(&json!({ "identifiers": identifiers }))
    }

    async fn load(self, name: &str) -> Answer {
        #[derive(serde::Serialize)]
        #[serde(rename_all = "kebab-case")]
        struct Loaded<'a> {
            metadata_location: &'a str,
            metadata: &'a RawValue,
            config: Value,
        }
        let table = self.tables.load(&self.find(name).await?.name).await.map_err(Refusal::unavailable)?;
        let damaged = |error| Refusal::unavailable(format!("{} is damaged: {error}", table.url));
        let metadata = serde_json::from_slice(&table.metadata).map_err(damaged)?;
        let body = serde_json::to_vec(&Loaded { metadata_location: &table.url, metadata, config: json!({}) })
            .map_err(damaged)?;
        Ok(respond(StatusCode::OK, body))
    }

    /// Without the permission, a user cannot learn whether a table exists.
    async fn find(self, name: &str) -> Result<CatalogEntry, Refusal> {
        let entry = named(self.tables.catalog().await.map_err(Refusal::unavailable)?, name);
        let topic = entry.as_ref().map_or(name, |entry| &entry.topic);
        let is_topic_name = topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if is_topic_name && !self.may_read(topic).await? {
            return Err(Refusal::forbidden(format!(
                "the table '{name}' requires Read permission on its topic"
            )));
        }
        entry.ok_or_else(|| Refusal::no_table(name))
    }

    async fn may_read(self, topic: &str) -> Result<bool, ClientError> {
        Ok(self.client.readable_topics(Some(&[topic])).await?.contains(topic))
    }
}

/// Trino and Hive write all names in lower case, so a name also selects the only table that differs from it just in case.
fn named(mut entries: Vec<CatalogEntry>, name: &str) -> Option<CatalogEntry> {
    entries.retain(|entry| entry.name.eq_ignore_ascii_case(name));
    if entries.len() > 1 {
        entries.retain(|entry| entry.name == name);
    }
    entries.pop()
}
