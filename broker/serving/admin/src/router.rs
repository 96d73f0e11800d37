//! Routes the requests of the admin API by method and path.

use aquifer_audit::Actor;
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::{Method, StatusCode};
use matchit::Match;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// A request, as its handler sees it.
pub(crate) struct Call {
    parameters: Vec<(String, String)>,
    body: Bytes,
    /// The sender, for the audit log.
    pub(crate) actor: Actor,
}

/// A response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) body: Value,
}

type Handler = Box<dyn Fn(Call) -> BoxFuture<'static, Reply> + Send + Sync>;

/// The routes of the API. Each path has one method.
#[derive(Default)]
pub(crate) struct Router {
    routes: matchit::Router<(Method, Handler)>,
}

impl Call {
    /// The path parameter `{name}`.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The body, which may contain secrets.
    pub(crate) fn body(&self) -> &[u8] {
        &self.body
    }

    /// The body, decoded from JSON.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, String> {
        serde_json::from_slice(&self.body).map_err(|error| format!("cannot parse the request: {error}"))
    }

    /// The path parameter `{node}`.
    pub(crate) fn node(&self) -> Result<NodeId, Reply> {
        let text = self.parameter("node").unwrap_or_default();
        let node = text.parse().ok().map(NodeId).filter(|node| *node <= NodeId::MAX);
        node.ok_or_else(|| Reply::error(StatusCode::BAD_REQUEST, format!("'{text}' is not a valid node id")))
    }
}

impl Reply {
    /// An error response.
    pub(crate) fn error(status: StatusCode, reason: impl Into<String>) -> Self {
        Self { status, body: json!({ "error": reason.into() }) }
    }
}

impl<T: Serialize> From<Result<T, String>> for Reply {
    fn from(result: Result<T, String>) -> Self {
        match result.map(|answer| serde_json::to_value(answer)) {
            Ok(Ok(body)) => Self { status: StatusCode::OK, body },
            Ok(Err(error)) => Self::error(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            Err(reason) => Self::error(StatusCode::CONFLICT, reason),
        }
    }
}

impl Router {
    /// Adds a route. A path parameter such as `{name}` matches any text without a slash.
    pub(crate) fn route<H, F>(mut self, method: Method, path: &'static str, handler: H) -> Self
    where
        H: Fn(Call) -> F + Send + Sync + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        let handler: Handler = Box::new(move |call| Box::pin(handler(call)));
        let pattern = padded(path).replace(".{", "{");
        self.routes.insert(pattern, (method, handler)).expect("the routes do not conflict");
        self
    }

    /// Passes a request to the handler of its route.
    pub(crate) async fn answer(&self, method: &Method, path: &str, body: Bytes, actor: Actor) -> Reply {
        let padded = padded(path);
        let Ok(Match { value: (allowed, handler), params }) = self.routes.at(&padded) else {
            return Reply::error(StatusCode::NOT_FOUND, format!("unknown path {path}"));
        };
        if allowed != method {
            let reason = format!("{path} does not support the method {method}");
            return Reply::error(StatusCode::METHOD_NOT_ALLOWED, reason);
        }
        let parameters =
            params.iter().map(|(name, value)| (name.to_owned(), value[1..].to_owned())).collect();
        handler(Call { parameters, body, actor }).await
    }
}

/// Prefixes each segment with a dot, because `matchit` matches no empty parameter. The handler must report an empty name: clients
/// take 404 to mean that the node's release lacks the command.
fn padded(path: &str) -> String {
    path.replace('/', "/.")
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn answer(method: Method, path: &str) -> Reply {
        let named = |call: Call| async move { Reply::from(call.node().map_err(|_| "no node".to_owned())) };
        let router = Router::default().route(Method::GET, "/v1/nodes/{node}", named).route(
            Method::POST,
            "/v1/nodes/{node}/drain",
            |_| async { Reply::from(Ok::<_, String>("drained")) },
        );
        router.answer(&method, path, Bytes::new(), Actor::default()).await
    }

    #[tokio::test]
    async fn a_path_finds_its_handler_by_method_and_parts() {
        assert_eq!(
            answer(Method::GET, "/v1/nodes/7").await,
            Reply { status: StatusCode::OK, body: json!(7) }
        );
        assert_eq!(answer(Method::POST, "/v1/nodes/7/drain").await.body, json!("drained"));
        assert_eq!(answer(Method::GET, "/v1/nodes/7/drain").await.status, StatusCode::METHOD_NOT_ALLOWED);
        assert_eq!(answer(Method::POST, "/v1/nodes//drain").await.body, json!("drained"));
        for path in ["/", "/v1/nodes", "/v1/nodes/7/drain/now", "/v2/nodes/7"] {
            assert_eq!(answer(Method::GET, path).await.status, StatusCode::NOT_FOUND, "{path}");
        }
        for path in ["/v1/nodes/x", "/v1/nodes/", "/v1/nodes/-1", "/v1/nodes/4294967295"] {
            assert_eq!(answer(Method::GET, path).await.status, StatusCode::CONFLICT, "{path}");
        }
    }
}
