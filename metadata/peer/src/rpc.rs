//! Typed calls. They only encode and decode; [`Peers`] and [`Listener`] do the rest and are not generic.

use std::marker::PhantomData;
use std::time::Duration;

use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;

use crate::codec::{Codec, Raw};
use crate::{
    CallError, Caller, Channel, Declined, Listener, Peers, RpcError, Serve, StreamReceiver, StreamSender,
};

/// A channel with the types of its requests, `Q`, and of its responses, `R`. The caller and the server share one constant.
#[derive(Debug)]
pub struct Rpc<Q, R> {
    channel: &'static Channel,
    codecs: PhantomData<fn(Q) -> R>,
}

impl<Q: Codec, R: Codec> Rpc<Q, R> {
    /// Assigns message types to a channel.
    ///
    /// # Panics
    /// If the channel has other encodings. In a constant, this is a compile error.
    pub const fn on(channel: &'static Channel) -> Self {
        assert!(channel.request as u8 == Q::ENCODING as u8, "the channel's requests have another encoding");
        assert!(channel.response as u8 == R::ENCODING as u8, "the channel's responses have another encoding");
        Self { channel, codecs: PhantomData }
    }

    /// Sends `request` to `node` and waits at most `limit` for the response, as [`Peers::call`] does.
    pub fn call<'a>(
        &self,
        peers: &'a Peers,
        node: NodeId,
        request: &Q::Message,
        limit: Duration,
    ) -> impl Future<Output = Result<R::Message, RpcError>> + Send + use<'a, Q, R> {
        self.call_encoded(peers, node, Q::encode(request), limit)
    }

    /// Encodes a request once for several calls of [`Self::call_encoded`].
    pub fn encode(&self, request: &Q::Message) -> Bytes {
        Q::encode(request)
    }

    /// As [`Self::call`], with the result of [`Self::encode`].
    pub fn call_encoded<'a>(
        &self,
        peers: &'a Peers,
        node: NodeId,
        request: Bytes,
        limit: Duration,
    ) -> impl Future<Output = Result<R::Message, RpcError>> + Send + use<'a, Q, R> {
        let response = peers.call(node, self.channel, request, limit);
        async move { R::decode(response.await?).map_err(RpcError::InvalidResponse) }
    }

    /// Serves the calls from now on. `handler` receives a clone of `state` with each request. An invalid request is declined.
    pub fn serve<S, F>(
        &self,
        listener: &Listener,
        state: S,
        handler: impl Fn(S, Caller, Q::Message) -> F + Send + Sync + 'static,
    ) where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Result<R::Message, Declined>> + Send + 'static,
    {
        listener.serve(self.channel, move |caller: Caller, request: Bytes| {
            let handling = Q::decode(request).map(|request| handler(state.clone(), caller, request));
            async move { Ok(R::encode(&handling.map_err(Declined)?.await?)) }
        });
    }
}

/// On a channel of streams, the request opens a stream. Its frames are not encoded.
impl<Q: Codec> Rpc<Q, Raw> {
    /// Opens a stream to `node`, as [`Peers::open`] does.
    pub fn open<'a>(
        &self,
        peers: &'a Peers,
        node: NodeId,
        request: &Q::Message,
        limit: Duration,
    ) -> BoxFuture<'a, Result<(StreamSender, StreamReceiver), CallError>> {
        peers.open(node, self.channel, Q::encode(request), limit)
    }

    /// As [`Self::serve`], for streams.
    pub fn serve_streams<S, F>(
        &self,
        listener: &Listener,
        state: S,
        handler: impl Fn(S, Caller, Q::Message) -> F + Send + Sync + 'static,
    ) where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Result<Serve, Declined>> + Send + 'static,
    {
        listener.serve_streams(self.channel, move |caller: Caller, request: Bytes| {
            let handling = Q::decode(request).map(|request| handler(state.clone(), caller, request));
            async move { handling.map_err(Declined)?.await }
        });
    }
}

#[cfg(test)]
mod tests {
    use aquifer_runtime::{Random, TaskGroup};

    use super::*;
    use crate::codec::{Empty, Json};
    use crate::{SimulatedNetwork, channels};

    const ADD: Rpc<Json<u8>, Json<u8>> = Rpc::on(&channels::ADMIN);
    const SERVER: NodeId = NodeId(2);
    const LIMIT: Duration = Duration::from_secs(5);

    /// A client, and a server that knows only the channel of [`ADD`].
    fn connect() -> (Peers, Listener) {
        let (network, tasks) = (SimulatedNetwork::new(Random::seeded(1)), TaskGroup::new());
        let client = Peers::new(NodeId(1), 1, channels::ALL, network.transport(NodeId(1), "client"), &tasks);
        let server = Peers::new(SERVER, 1, &[channels::ADMIN], network.transport(SERVER, "server"), &tasks);
        client.set_address(SERVER, "server");
        (client, Listener::start(&server))
    }

    fn declined(reason: &str) -> Result<u8, RpcError> {
        Err(CallError::NotDelivered(reason.to_owned()).into())
    }

    #[tokio::test(start_paused = true)]
    async fn responses_and_reasons_reach_the_caller_unchanged() {
        let (client, listener) = connect();
        ADD.serve(&listener, 200_u8, |base, _, number| async move {
            base.checked_add(number).ok_or_else(|| Declined("overflow".to_owned()))
        });
        assert_eq!(ADD.call(&client, SERVER, &1, LIMIT).await, Ok(201));
        assert_eq!(ADD.call(&client, SERVER, &99, LIMIT).await, declined("overflow"));
        let invalid = ADD.call_encoded(&client, SERVER, Bytes::from_static(b"?"), LIMIT).await;
        assert_eq!(invalid, declined("expected value at line 1 column 1"));
    }

    #[tokio::test(start_paused = true)]
    async fn an_invalid_response_is_not_reported_as_an_undelivered_request() {
        let (client, listener) = connect();
        listener.serve(&channels::ADMIN, |_: Caller, _: Bytes| async { Ok(Bytes::new()) });
        assert!(matches!(ADD.call(&client, SERVER, &1, LIMIT).await, Err(RpcError::InvalidResponse(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_request_detects_a_release_without_the_channel() {
        const NEWER: Rpc<Empty, Json<u8>> = Rpc::on(&channels::BUNDLE);
        let (client, _listener) = connect();
        let unknown = NEWER.call(&client, SERVER, &(), LIMIT).await;
        assert_eq!(unknown, declined("this channel is not known here"));
        assert!(unknown.unwrap_err().is_unknown_channel());
        let unserved = ADD.call(&client, SERVER, &1, LIMIT).await;
        assert_eq!(unserved, declined("this channel is not served here"));
        let unserved = unserved.unwrap_err();
        assert!(unserved.is_unserved_channel() && !unserved.is_unknown_channel());
    }
}
