//! Builds the metadata of all topics once for all concurrent requests of unrestricted clients. After a restart, there can be
//! thousands of such requests.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::MetadataRequest;

use crate::call::Call;
use crate::errors::FatalRequestError;
use crate::metadata_cache::{Body, CacheKey};
use crate::reply::Reply;

/// One reply's reference to the shared body.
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

/// Responds to a request for all topics. Building the response takes `bytes` of memory.
pub(super) async fn reply(
    call: &Arc<Call>,
    request: MetadataRequest,
    bytes: usize,
) -> Result<Reply, FatalRequestError> {
    // Concurrent requests wait for this response, and can usually share it.
    let mut newest = call.context.all_topics_metadata.0.lock().await;
    let question = CacheKey::of(call, &request);
    let known = newest.as_ref().filter(|(asked, _)| *asked == question);
    let body = match known.and_then(|(_, body)| body.upgrade()) {
        Some(body) => body,
        None => {
            let mut memory = call.context.requests.claim_reply(bytes).await;
            // The response may include changes that are newer than this key. That only causes an unnecessary rebuild for the next request.
            let question = CacheKey::of(call, &request);
            let bytes = call.body(&super::answer(call, request).await)?;
            memory.shrink(bytes.len());
            let body = Arc::new(Body { bytes, memory: memory.common() });
            *newest = Some((question, Arc::downgrade(&body)));
            body
        }
    };
    drop(newest);
    // The writer needs the claim to enforce the minimum transfer rate.
    let memory = body.memory.part();
    let mut reply = call.reply_with(Bytes::from_owner(Part(body)))?;
    reply.claims[0] = memory;
    Ok(reply)
}
