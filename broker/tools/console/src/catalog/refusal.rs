//! The catalog's errors, in the forms that Iceberg's clients parse.

use aquifer_kafka_client::ClientError;
use aquifer_types::tables::{CATALOG_PATH, NAMESPACE};
use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde_json::json;

use crate::sign_in_limiter::{Delay, RETRY_AFTER};

pub(super) struct Refusal {
    status: StatusCode,
    /// The name of the exception in Iceberg's Java client.
    kind: &'static str,
    message: String,
}

impl Refusal {
    pub(super) fn unauthorized(message: impl Into<String>) -> Self {
        Self { status: StatusCode::UNAUTHORIZED, kind: "NotAuthorizedException", message: message.into() }
    }

    pub(super) fn forbidden(message: impl Into<String>) -> Self {
        Self { status: StatusCode::FORBIDDEN, kind: "ForbiddenException", message: message.into() }
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self {
            status: StatusCode::SERVICE_UNAVAILABLE,
            kind: "ServiceUnavailableException",
            message: message.into(),
        }
    }

    pub(super) fn too_frequent() -> Self {
        let message =
            "too many login attempts for this user from this address; try again in a second".to_owned();
        Self { status: StatusCode::TOO_MANY_REQUESTS, kind: "ServiceUnavailableException", message }
    }

    pub(super) fn no_table(name: &str) -> Self {
        let message = format!(
            "the table '{name}' does not exist; a topic with table.enable=true has a table in the namespace '{NAMESPACE}'"
        );
        Self { status: StatusCode::NOT_FOUND, kind: "NoSuchTableException", message }
    }

    pub(super) fn no_namespace() -> Self {
        let message = format!("the namespace does not exist; all tables are in '{NAMESPACE}'");
        Self { status: StatusCode::NOT_FOUND, kind: "NoSuchNamespaceException", message }
    }

    pub(super) fn unknown_path() -> Self {
        let message = format!("the catalog has no such resource; its URI ends with {CATALOG_PATH}");
        Self { status: StatusCode::NOT_FOUND, kind: "NotFoundException", message }
    }

    pub(super) fn is_of_credentials(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED
    }

    pub(super) fn into_response(self) -> Response<Bytes> {
        let body =
            json!({ "error": { "message": self.message, "type": self.kind, "code": self.status.as_u16() } });
        self.delayed(respond(self.status, body.to_string().into()))
    }

    /// The token endpoint has the errors of OAuth 2.
    pub(super) fn into_oauth_response(self) -> Response<Bytes> {
        let error = if self.is_of_credentials() { "invalid_client" } else { "invalid_request" };
        self.delayed(respond(
            self.status,
            json!({ "error": error, "error_description": self.message }).to_string().into(),
        ))
    }

    /// Slows down guessing.
    fn delayed(&self, mut response: Response<Bytes>) -> Response<Bytes> {
        if self.is_of_credentials() {
            response.extensions_mut().insert(Delay(RETRY_AFTER));
        }
        response
    }
}

impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Login { .. } => {
                Self::unauthorized("the user was deleted, or the password has changed")
            }
            other => Self::unavailable(other.to_string()),
        }
    }
}

pub(super) fn respond(status: StatusCode, json: Vec<u8>) -> Response<Bytes> {
    let mut response = Response::new(json.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
