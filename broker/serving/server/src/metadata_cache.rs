//! The encoded Metadata response for all topics, which concurrent requests share.

use std::sync::{Arc, Weak};

use aquifer_image::Changed;
use bytes::Bytes;
use tokio::sync::Mutex;

use crate::budget::Common;

/// The newest response, kept only while it is being sent to a client.
#[derive(Debug, Default)]
pub(crate) struct AllTopicsCache(pub(crate) Mutex<Option<(CacheKey, Weak<Body>)>>);

/// Everything that the response depends on.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CacheKey {
    pub(crate) changed: Changed,
    pub(crate) listener: Arc<str>,
    pub(crate) version: i16,
    pub(crate) with_operations: [bool; 2],
}

#[derive(Debug)]
pub(crate) struct Body {
    pub(crate) bytes: Bytes,
    pub(crate) memory: Common,
}
