//! One connection that sends any request, as any user.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{
    RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::row::{Call, text};

pub(crate) struct Client(TcpStream);

impl Client {
    pub(crate) async fn connect(address: &str) -> Self {
        Self(TcpStream::connect(address).await.expect("the node listens"))
    }

    /// Connects where clients log in by PLAIN.
    pub(crate) async fn log_in(address: &str, user: &str, password: &str) -> Self {
        let mut client = Self::connect(address).await;
        let chosen = client.call(1, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))).await;
        assert_eq!(chosen.error_code, 0, "PLAIN is offered");
        let token = format!("\0{user}\0{password}");
        let proved = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
        assert_eq!(client.call(2, &proved).await.error_code, 0, "{user} comes in");
        client
    }

    pub(crate) async fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let call = Call::new(version, request);
        let mut answer = self.ask(&call).await.expect("the connection stays open");
        R::Response::decode(&mut answer, version).expect("a response")
    }

    /// The body of the answer; `None` if the broker closes the connection instead.
    pub(crate) async fn ask(&mut self, call: &Call) -> Option<Bytes> {
        let header = RequestHeader::default()
            .with_request_api_key(call.key)
            .with_request_api_version(call.version)
            .with_client_id(Some(text("rights")));
        let mut frame = BytesMut::new();
        frame.put_u32(0);
        header.encode(&mut frame, call.headers.0).expect("a header");
        frame.put_slice(&call.body);
        let length = u32::try_from(frame.len() - 4).expect("small");
        frame[..4].copy_from_slice(&length.to_be_bytes());
        self.0.write_all(&frame).await.ok()?;
        let mut length = [0; 4];
        self.0.read_exact(&mut length).await.ok()?;
        let mut answer = vec![0; (&length[..]).get_u32() as usize];
        self.0.read_exact(&mut answer).await.ok()?;
        let mut answer = Bytes::from(answer);
        ResponseHeader::decode(&mut answer, call.headers.1).expect("a header");
        Some(answer)
    }
}
