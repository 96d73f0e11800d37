//! Chooses how the store verifies the bytes of an upload.
//!
//! A signed SHA-256 hash is the largest CPU cost of an upload, for the broker and again for the store. A CRC-64 detects the same damage
//! for almost nothing. Uploads use it once the store has returned it in a response, because a store that does not know the header
//! ignores it. Some stores ignore the hash too, which a deliberately damaged upload reveals. They receive a `Content-MD5`.
//!
//! The trial and multipart uploads have the CRC-64, which `object_store` supports. After the trial, whole objects have a CRC32C instead,
//! which MinIO computes with the processor's instruction. It is the older standard, so a store that has confirmed a CRC-64 knows it too.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use super::is_too_large;
use crate::error::{AttemptError, ErrorKind};

/// The headers of an upload and of its response.
pub(super) const CRC64_HEADER: &str = "x-amz-checksum-crc64nvme";
pub(super) const CRC32C_HEADER: &str = "x-amz-checksum-crc32c";

/// Uploads wait for the test of the checksums, so a test without a result must be short, and is not repeated immediately.
const TEST_LIMIT: Duration = Duration::from_secs(5);
const TEST_INTERVAL: Duration = Duration::from_secs(15);

/// The warning about a store that ignores all checksums.
pub(super) const NO_VERIFICATION: &str = "the store verifies no checksum, so it accepts an upload that was damaged in transit; use an https endpoint";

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

/// What is known about the checksums that the store verifies.
#[derive(Debug)]
pub(super) struct Integrity {
    /// The protection of the next upload. It never returns to an earlier state.
    protection: Mutex<Protection>,
    needs_md5: OnceCell<bool>,
    last_test: Mutex<Option<Instant>>,
    /// The operator has turned all checksums off.
    pub(super) is_off: bool,
}

impl Integrity {
    pub(super) fn new(unsigned_payload: Option<bool>) -> Self {
        let protection = if unsigned_payload.is_some() { Protection::Plain } else { Protection::Trial };
        let is_off = unsigned_payload == Some(true);
        Self {
            protection: Mutex::new(protection),
            needs_md5: OnceCell::new_with(is_off.then_some(false)),
            last_test: Mutex::default(),
            is_off,
        }
    }

    /// Whether an upload without a CRC has a `Content-MD5`. It does until a test shows that this is useless.
    pub(super) fn needs_md5(&self) -> bool {
        self.needs_md5.get() != Some(&false)
    }

    /// Tests whether uploads need a `Content-MD5`, until a test has a result. `accepts_damage` sends a damaged upload with the hash,
    /// and with or without an MD5. Returns the protection of the next upload.
    pub(super) async fn test<F: Future<Output = Result<bool, AttemptError>>>(
        &self,
        accepts_damage: impl Fn(bool) -> F,
    ) -> Protection {
        let test = async {
            match accepts_damage(false).await {
                Ok(true) => {}
                // A bucket with object lock demands an MD5 or a CRC.
                Err(failure) if failure.detail.contains("Content-MD5") => return Ok(true),
                result => return result,
            }
            let is_verified = !accepts_damage(true).await?;
            *self.protection.lock() = Protection::Plain;
            match is_verified {
                true => {
                    info!("the store ignores the SHA-256 hash of a payload; uploads also have a Content-MD5");
                }
                false => warn!("{NO_VERIFICATION}"),
            }
            Ok(is_verified)
        };
        let tested = self.needs_md5.get_or_try_init(|| async {
            if self.last_test.lock().is_some_and(|at| at.elapsed() < TEST_INTERVAL) {
                return Err(());
            }
            *self.last_test.lock() = Some(Instant::now());
            let result = timeout(TEST_LIMIT, test).await.map_err(drop)?;
            result.map_err(|failure| debug!(failure.detail, "could not test the store's checksums"))
        });
        // The upload itself reports a store that fails.
        tested.await.map_or(Protection::Plain, |_| self.protection())
    }

    pub(super) fn protection(&self) -> Protection {
        *self.protection.lock()
    }

    /// Records whether the response to a successful upload with a CRC has confirmed the CRC.
    pub(super) fn observe(&self, is_confirmed: bool) {
        if !is_confirmed {
            return self.give_up("the store does not confirm CRC checksums");
        }
        let mut protection = self.protection.lock();
        if *protection == Protection::Trial {
            info!(
                "the store has confirmed a CRC64NVME checksum; uploads omit the SHA-256 hash of their payload"
            );
            *protection = Protection::Crc;
        }
    }

    pub(super) fn give_up(&self, reason: &str) {
        if std::mem::replace(&mut *self.protection.lock(), Protection::Plain) != Protection::Plain {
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
    let is_refused = (error.kind == ErrorKind::Invalid && !is_too_large(error))
        || error.has_response(&["403 AccessDenied", "501 "]);
    match protection {
        Protection::Trial => {
            is_refused
                || error.has_response(&[
                    "400 BadDigest",
                    "400 InvalidDigest",
                    "400 XAmzContentChecksumMismatch",
                ])
        }
        Protection::Crc => is_refused,
        Protection::Plain => false,
    }
}

/// Whether an error says that an upload does not match one of its checksums. Stores use different codes.
pub(super) fn is_mismatch(error: &AttemptError) -> bool {
    let text = error.detail.to_lowercase();
    error.has_response(&["400 "])
        && !text.contains("required")
        && ["digest", "sha256", "checksum", "md5"].iter().any(|word| text.contains(word))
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

    #[tokio::test(start_paused = true)]
    async fn a_test_without_a_result_delays_one_upload_and_is_repeated_later() {
        let (integrity, began) = (Integrity::new(None), Instant::now());
        for _ in 0..3 {
            assert_eq!(integrity.test(|_| std::future::pending()).await, Protection::Plain);
        }
        assert_eq!((began.elapsed(), integrity.needs_md5()), (TEST_LIMIT, true));
        tokio::time::sleep(TEST_INTERVAL).await;
        integrity.test(|with_md5| ready(Ok(!with_md5))).await;
        assert_eq!((integrity.protection(), integrity.needs_md5()), (Protection::Plain, true));
    }

    #[tokio::test]
    async fn a_store_that_demands_a_checksum_receives_the_crc_or_an_md5() {
        let demand = AttemptError::none(ErrorKind::Invalid, "400 InvalidRequest: Content-MD5 is required");
        let integrity = Integrity::new(None);
        assert_eq!(integrity.test(|_| ready(Err(demand.clone()))).await, Protection::Trial);
        assert!(integrity.needs_md5() && !is_mismatch(&demand));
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
