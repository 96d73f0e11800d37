//! A schema registry with one schema of each type, which requires a password.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

use serde_json::{Value, json};

use crate::fixture::free_address;

pub(crate) const CREDENTIALS: &str = "ann:secret";
const AUTHORIZATION: &str = "Basic YW5uOnNlY3JldA==";

/// Serves until the tests end, and returns the URL.
#[expect(clippy::disallowed_methods, reason = "the test blocks its runtime while a command runs")]
pub(crate) fn serve() -> String {
    let address = free_address();
    let listener = TcpListener::bind(&address).expect("a free port");
    thread::spawn(move || listener.incoming().try_for_each(|socket| respond(&socket?)));
    format!("http://{address}")
}

fn respond(mut socket: &TcpStream) -> io::Result<()> {
    let lines = BufReader::new(socket).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let is_authorized = head.iter().any(|line| line.ends_with(AUTHORIZATION));
    let path = head.first().and_then(|line| line.split([' ', '?']).nth(1));
    let (status, body) = match path.and_then(schema) {
        _ if !is_authorized => (401, String::new()),
        Some(schema) => (200, schema.to_string()),
        None => (404, String::new()),
    };
    write!(socket, "HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn schema(path: &str) -> Option<Value> {
    let record = |name: &str, field: &str, kind: &str| {
        json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]}).to_string()
    };
    Some(match path {
        "/schemas/ids/1" => json!({
            "schema": record("Order", "customer", "Customer"),
            "references": [{"name": "Customer", "subject": "customer", "version": 1}],
        }),
        "/subjects/customer/versions/1" => json!({"schema": record("Customer", "name", "string")}),
        "/schemas/ids/2" => {
            json!({"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message Payment { int32 id = 1; }"})
        }
        "/schemas/ids/3" => json!({"schemaType": "JSON", "schema": "{}"}),
        "/schemas/ids/4" => json!({"schema": "\"string\""}),
        _ => return None,
    })
}
