//! Requests without retries, for callers that build their own messages, and a replaceable transport.

use std::fmt::Debug;
use std::io;
use std::ops::RangeInclusive;

use aquifer_guard::Shape;
use bytes::BytesMut;
use futures::future::BoxFuture;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::apis::{AnyRequest, Api};
use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;

/// A connection of any transport.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Opens connections in place of TCP and TLS. The simulation provides one.
pub trait Dialer: Debug + Send + Sync {
    /// Connects to the broker at `address`.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>>;
}

/// A request with other versions than this client's own.
pub(crate) struct InVersions<'a>(pub(crate) &'a dyn AnyRequest, pub(crate) RangeInclusive<i16>);

impl AnyRequest for InVersions<'_> {
    fn key(&self) -> i16 {
        self.0.key()
    }

    fn versions(&self) -> RangeInclusive<i16> {
        self.1.clone()
    }

    fn response_shape(&self) -> &'static Shape {
        self.0.response_shape()
    }

    fn request_header_version(&self, version: i16) -> i16 {
        self.0.request_header_version(version)
    }

    fn response_header_version(&self, version: i16) -> i16 {
        self.0.response_header_version(version)
    }

    fn encode_body(&self, frame: &mut BytesMut, version: i16) -> Result<(), String> {
        self.0.encode_body(frame, version)
    }
}

/// An open connection for several Produce requests in flight, which the broker handles in order.
pub struct Pipeline<'a> {
    client: &'a Client,
    connection: Connection,
}

impl<'a> Pipeline<'a> {
    /// Sends the requests, none of which may have acks=0, and passes each response to `receive` when it arrives.
    ///
    /// # Errors
    /// The remaining requests have no response, but the broker may have handled them.
    pub fn produce(
        mut self,
        requests: &'a [ProduceRequest],
        receive: &'a mut (dyn FnMut(ProduceResponse) + Send),
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let result = self.connection.call_all(requests, receive).await;
            self.client.pool.release(self.connection, result.as_ref().err());
            result
        })
    }
}

impl Client {
    /// Takes a connection to the broker at `address`.
    ///
    /// # Errors
    /// The broker is unreachable, or the login has failed.
    pub fn pipeline<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Pipeline<'a>, ClientError>> {
        Box::pin(async move { Ok(Pipeline { client: self, connection: self.pool.take(address).await? }) })
    }

    /// Sends `request` to the broker at `address`, in the newest of `versions` that the broker supports.
    ///
    /// # Errors
    /// The broker supports none of the versions, or does not respond. Error codes in the response are left to the caller.
    pub async fn to_in_versions<R: Api>(
        &self,
        address: &str,
        request: &R,
        versions: RangeInclusive<i16>,
    ) -> Result<R::Response, ClientError> {
        self.pool.send(address, &InVersions(request, versions)).await?.decode()
    }
}
