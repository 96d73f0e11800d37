//! Support for handlers in other crates that send records: the fetch quota, memory claims, long waits and zero-copy responses.

use std::any::Any;
use std::sync::Arc;

use aquifer_access::Quota;
use aquifer_types::TopicId;
use bytes::{Bytes, BytesMut};
use tokio::time::Instant;

use crate::budget::Claim;
use crate::call::Call;
use crate::errors::FatalRequestError;
use crate::login::check_not_revoked;
use crate::reply::{Reply, ReplyBuilder};
use crate::{arrival, wire};

/// Reserved memory, which is released when this is dropped.
#[derive(Debug, Default)]
pub struct MemoryClaim(Claim);

impl MemoryClaim {
    /// The reserved size.
    pub fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// Releases all but `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        self.0.shrink(bytes);
    }
}

impl Call {
    /// Moves the connection to the threads for consumers, and returns the most bytes of records that a response may have.
    pub fn begin_fetch(&self) -> usize {
        self.peer.fetching(true);
        let quota = self.context.quotas.most(Quota::Fetched, self.client());
        self.context.config.limits.fetch_max_bytes.min(quota as usize)
    }

    /// Whether the client's `consumer_byte_rate` allows more records now. If not, the response makes the client pause.
    pub fn has_fetch_quota(&self) -> bool {
        let spent = self.context.quotas.spend(Quota::Fetched, self.client(), 0.0);
        spent.map_err(|pause| self.throttle(pause)).is_ok()
    }

    /// Counts records that are about to be sent. If they exceed the client's quota, the response makes the client pause.
    pub fn charge_fetched(&self, bytes: usize) {
        self.context.metrics.fetched_bytes.add(bytes);
        self.charge(Quota::Fetched, bytes as f64);
    }

    /// Reserves what a detached request keeps during a long wait. `None` if too many requests wait already.
    pub fn claim_for_waiting(&self, bytes: usize) -> Option<MemoryClaim> {
        self.context.requests.waiting().try_claim(bytes).map(MemoryClaim)
    }

    /// Reserves up to `bytes` for records from the caches.
    pub async fn claim_for_cached_records(&self, bytes: usize) -> MemoryClaim {
        MemoryClaim(self.context.fetches.cached.claim_some(bytes).await)
    }

    /// Reserves up to `bytes` for records from the object store.
    pub async fn claim_for_stored_records(&self, bytes: usize) -> MemoryClaim {
        MemoryClaim(self.context.fetches.claim_cold(bytes).await)
    }

    /// Whether a move of the partition to this broker is in progress, or has just completed.
    pub fn expects_partition(&self, topic: TopicId, index: i32) -> bool {
        let image = self.image();
        image
            .partition(topic, index)
            .is_some_and(|partition| partition.leader == Some(self.context.config.node))
            || arrival::image_is_behind(&self.context, &image, (topic, index), arrival::NO_EPOCH)
    }

    /// Records whether a fetch names [expected](Self::expects_partition) partitions, and returns whether their errors may still be
    /// withheld from the client.
    pub fn holds_early_partitions(&self, has_early: bool) -> bool {
        self.peer.hold_fetch(has_early).is_some_and(|until| Instant::now() < until)
    }

    /// Fails if the client's credential was revoked while the request waited.
    pub fn check_not_revoked(&self) -> Result<(), FatalRequestError> {
        check_not_revoked(&self.context, &self.peer)
            .map_err(|error| FatalRequestError::Close(error.to_string()))
    }

    /// A value that is dropped when the connection ends. From the first call on, the server also watches the socket while a request
    /// waits: see [`disconnected`](Self::disconnected).
    ///
    /// # Panics
    /// If an earlier call on the connection has used another type.
    pub fn connection_state<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let state = self.peer.handler_state().get_or_init(|| Arc::new(create()));
        state.clone().downcast().unwrap_or_else(|_| panic!("a connection has one type of handler state"))
    }

    /// Resolves when the client has closed a connection that has a [state](Self::connection_state).
    pub async fn disconnected(&self) {
        self.peer.hung_up().cancelled().await;
    }

    /// Whether [`disconnected`](Self::disconnected) has resolved.
    pub fn is_disconnected(&self) -> bool {
        self.peer.hung_up().is_cancelled()
    }
}

/// Writes a response of a flexible version by hand, so that its records are sent without a copy.
pub struct ResponseWriter<'a> {
    call: &'a Call,
    reply: ReplyBuilder,
}

impl<'a> ResponseWriter<'a> {
    /// Writes the header and the throttle time. `capacity` estimates the size of the response without its records.
    pub fn new(call: &'a Call, capacity: usize) -> Self {
        let mut reply = ReplyBuilder::new(call.header, capacity).pause(call.pause());
        reply.put_throttle_time();
        Self { call, reply }
    }

    /// The buffer for fields of a fixed size.
    pub fn out(&mut self) -> &mut BytesMut {
        self.reply.tail()
    }

    /// Writes the length of a list.
    pub fn length(&mut self, length: usize) {
        wire::put_length(self.out(), true, length);
    }

    /// Writes a string, or null.
    pub fn text(&mut self, text: Option<&str>) {
        match text {
            Some(text) => wire::put_text(self.out(), true, text),
            None => wire::put_null_list(self.out(), true),
        }
    }

    /// Ends a structure that has no tagged fields.
    pub fn end_struct(&mut self) {
        wire::put_uvarint(self.out(), 0);
    }

    /// Writes a field of records.
    pub fn records(&mut self, batches: &[Bytes]) {
        self.length(batches.iter().map(Bytes::len).sum());
        batches.iter().for_each(|batch| self.reply.share(batch.clone()));
    }

    /// The response, which holds `claims` until it is sent.
    pub fn finish(self, claims: [MemoryClaim; 2]) -> Result<Reply, FatalRequestError> {
        let mut reply = self.reply.finish().ok_or_else(|| FatalRequestError::Encode {
            api: self.call.api.shape.api,
            version: self.call.version,
            reason: "the response exceeds the maximum frame size".to_owned(),
        })?;
        reply.claims = claims.map(|claim| claim.0);
        Ok(reply)
    }
}
