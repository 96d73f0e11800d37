//! Routes the requests of the admin API by method and path.

use std::collections::HashMap;

use aquifer_audit::Actor;
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::routes::{self, Route};

/// A request, as its handler sees it.
pub(crate) struct Call {
    /// The parameter in the path; empty if the route has none.
    pub(crate) parameter: String,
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

/// The handlers, by the paths of their routes.
#[derive(Default)]
pub(crate) struct Router {
    handlers: HashMap<String, Handler>,
}

impl Call {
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
        let text = &self.parameter;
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

/// The reason why an operation failed.
impl From<String> for Reply {
    fn from(reason: String) -> Self {
        Self::error(StatusCode::CONFLICT, reason)
    }
}

impl<T: Serialize, E: Into<Reply>> From<Result<T, E>> for Reply {
    fn from(result: Result<T, E>) -> Self {
        match result.map(|answer| serde_json::to_value(answer)) {
            Ok(Ok(body)) => Self { status: StatusCode::OK, body },
            Ok(Err(error)) => Self::error(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            Err(error) => error.into(),
        }
    }
}

impl Router {
    /// Adds the handler of a route. Each call receives a clone of `state`.
    pub(crate) fn route<S, H, F, T>(mut self, route: Route, state: &S, handler: H) -> Self
    where
        S: Clone + Send + Sync + 'static,
        H: Fn(S, Call) -> F + Send + Sync + 'static,
        F: Future<Output = Result<T, Reply>> + Send + 'static,
        T: Serialize + 'static,
    {
        let state = state.clone();
        let handler: Handler = Box::new(move |call| Box::pin(handler(state.clone(), call).map(Reply::from)));
        assert!(self.handlers.insert(route.path.into(), handler).is_none(), "a route has one handler");
        self
    }

    /// Passes a request to the handler of its route.
    pub(crate) async fn answer(&self, method: &Method, path: &str, body: Bytes, actor: Actor) -> Reply {
        match find(method, path) {
            Ok((route, parameter)) => {
                self.handlers[&*route.path](Call { parameter: parameter.to_owned(), body, actor }).await
            }
            Err(reply) => reply,
        }
    }

    /// Whether every route has a handler.
    pub(crate) fn is_complete(&self) -> bool {
        self.handlers.len() == routes::ALL.len()
    }
}

/// The route of a request, and the parameter in its path.
pub(crate) fn find<'a>(method: &Method, path: &'a str) -> Result<(&'static Route, &'a str), Reply> {
    match routes::ALL.iter().find_map(|route| Some((route, route.matches(path)?))) {
        Some((route, parameter)) if route.method == method => Ok((route, parameter)),
        Some(_) => {
            let reason = format!("{path} does not support the method {method}");
            Err(Reply::error(StatusCode::METHOD_NOT_ALLOWED, reason))
        }
        None => Err(Reply::error(StatusCode::NOT_FOUND, format!("unknown path {path}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn answer(method: Method, path: &str) -> Reply {
        let router = Router::default().route(routes::NODE, &(), |(), call| async move { call.node() }).route(
            routes::DRAIN,
            &(),
            |(), _| async { Ok("drained") },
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
            assert_eq!(answer(Method::GET, path).await.status, StatusCode::BAD_REQUEST, "{path}");
        }
    }
}
