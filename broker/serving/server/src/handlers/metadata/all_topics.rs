//! The metadata of all topics, made once for all who ask at the same time and may see everything: after a restart these may be
//! thousands of clients.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::MetadataRequest;

use crate::call::Call;
use crate::errors::FatalRequestError;
use crate::metadata_cache::{Body, CacheKey};
use crate::reply::Reply;

/// A reply's part in it.
struct Part(Arc<Body>);

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl CacheKey {
    fn of(call: &Call, request: &MetadataRequest) -> Self {
        Self {
            changed: call.context.image().changed(),
            listener: call.peer.listener.clone(),
            version: call.version,
            with_operations: [
                request.include_topic_authorized_operations,
                request.include_cluster_authorized_operations,
            ],
        }
    }
}

/// Answers a request for everything, which takes so many bytes while it is made.
pub(super) async fn reply(
    call: &Arc<Call>,
    request: MetadataRequest,
    bytes: usize,
) -> Result<Reply, FatalRequestError> {
    // Whoever asks meanwhile waits for this answer, and mostly takes it.
    let mut newest = call.context.all_topics_metadata.0.lock().await;
    let question = CacheKey::of(call, &request);
    let known = newest.as_ref().filter(|(asked, _)| *asked == question);
    let body = match known.and_then(|(_, body)| body.upgrade()) {
        Some(body) => body,
        None => {
            let mut memory = call.context.requests.claim_reply(bytes).await;
            // What changes from here on may be in the answer already: then the next one is made anew for nothing.
            let question = CacheKey::of(call, &request);
            let bytes = call.body(&super::answer(call, request).await)?;
            memory.shrink(bytes.len());
            let body = Arc::new(Body { bytes, memory: memory.common() });
            *newest = Some((question, Arc::downgrade(&body)));
            body
        }
    };
    drop(newest);
    // For who judges how fast its peer takes it.
    let memory = body.memory.part();
    let mut reply = call.reply_with(Bytes::from_owner(Part(body)))?;
    reply.claims[0] = memory;
    Ok(reply)
}
