//! Chooses how the store verifies the bytes of an upload.
//!
//! A signed SHA-256 hash works with every store, but is the largest CPU cost of an upload, for the broker and again for the store. A
//! CRC-64 detects the same damage for almost nothing. Uploads use it once the store has returned it in a response, because a store
//! that does not know the header ignores it.

use parking_lot::Mutex;
use tracing::info;

use crate::error::{AttemptError, ErrorKind};

/// The header of an upload and of its response.
pub(super) const CRC_HEADER: &str = "x-amz-checksum-crc64nvme";

/// What protects the bytes of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    /// Both the hash and the CRC, until the store has confirmed a CRC.
    Trial,
    /// Only the CRC.
    Crc,
    /// No CRC. `store.s3.unsigned.payload` decides about the hash.
    Plain,
}

/// The protection of the next upload. It never returns to an earlier state.
#[derive(Debug)]
pub(super) struct Integrity(Mutex<Protection>);

impl Integrity {
    pub(super) fn new(unsigned_payload: Option<bool>) -> Self {
        Self(Mutex::new(if unsigned_payload.is_some() { Protection::Plain } else { Protection::Trial }))
    }

    pub(super) fn protection(&self) -> Protection {
        *self.0.lock()
    }

    /// Records whether the response to a successful upload with a CRC has confirmed the CRC.
    pub(super) fn observe(&self, is_confirmed: bool) {
        if !is_confirmed {
            return self.give_up("the store does not confirm CRC64NVME checksums");
        }
        let mut protection = self.0.lock();
        if *protection == Protection::Trial {
            info!(
                "the store has confirmed a CRC64NVME checksum; uploads omit the SHA-256 hash of their payload"
            );
            *protection = Protection::Crc;
        }
    }

    pub(super) fn give_up(&self, reason: &str) {
        if std::mem::replace(&mut *self.0.lock(), Protection::Plain) != Protection::Plain {
            info!(
                reason,
                "uploads are signed with the SHA-256 hash of their payload, which takes more CPU time"
            );
        }
    }

    /// Sends a request with this protection. If the store rejects it, and accepts the request without a CRC, the CRC is given up:
    /// the store does not support it, or a bucket policy requires signed payloads.
    pub(super) async fn send<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        protection: Protection,
        request: impl Fn(Protection) -> F,
    ) -> Result<T, AttemptError> {
        match request(protection).await {
            Err(error) if is_rejection(protection, &error) => {
                request(Protection::Plain).await.inspect(|_| self.give_up(&error.detail))
            }
            result => result,
        }
    }
}

/// Whether the CRC or the missing hash may be the cause of an error. After a trial, a mismatch means damage in transit.
pub(super) fn is_rejection(protection: Protection, error: &AttemptError) -> bool {
    let says = |answers: &[&str]| answers.iter().any(|answer| error.detail.starts_with(answer));
    let is_refused = error.kind == ErrorKind::Invalid || says(&["403 AccessDenied", "501 "]);
    match protection {
        Protection::Trial => is_refused || says(&["400 BadDigest", "400 XAmzContentChecksumMismatch"]),
        Protection::Crc => is_refused,
        Protection::Plain => false,
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[test]
    fn the_hash_is_omitted_only_while_every_response_confirms_the_crc() {
        let after = |option, responses: &[bool]| {
            let integrity = Integrity::new(option);
            responses.iter().for_each(|is_confirmed| integrity.observe(*is_confirmed));
            integrity.protection()
        };
        assert_eq!(after(None, &[]), Protection::Trial);
        assert_eq!(after(None, &[true, true]), Protection::Crc);
        assert_eq!(after(None, &[true, false, true]), Protection::Plain);
        assert_eq!([false, true].map(|option| after(Some(option), &[true])), [Protection::Plain; 2]);
    }

    #[tokio::test]
    async fn the_crc_is_given_up_only_if_it_is_the_cause_of_a_rejection() {
        for (kind, detail, is_plain_accepted, expected) in [
            (ErrorKind::Invalid, "400 InvalidArgument", true, Protection::Plain),
            (ErrorKind::Denied, "403 AccessDenied", true, Protection::Plain),
            (ErrorKind::Unavailable, "501 NotImplemented", true, Protection::Plain),
            (ErrorKind::Unavailable, "400 BadDigest", true, Protection::Plain),
            (ErrorKind::Denied, "403 AccessDenied", false, Protection::Trial),
            (ErrorKind::Unavailable, "500 InternalError", true, Protection::Trial),
        ] {
            let integrity = Integrity::new(None);
            let store = |protection| match protection {
                Protection::Plain if is_plain_accepted => ready(Ok(())),
                _ => ready(Err(AttemptError::none(kind, detail))),
            };
            let sent = integrity.send(Protection::Trial, store).await;
            assert_eq!((sent.is_ok(), integrity.protection()), (expected == Protection::Plain, expected));
        }
    }
}
