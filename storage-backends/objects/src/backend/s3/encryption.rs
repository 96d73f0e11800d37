//! Server-side encryption: how it is requested, how a store reports it, and how a store rejects it.

use object_store::HeaderValue;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use crate::backend::object::HttpFailure;
use crate::error::{AttemptError, ErrorKind};
use crate::options::{S3Encryption, S3Options};

/// The header that names an object's encryption, in requests and in responses.
pub(super) const HEADER: &str = "x-amz-server-side-encryption";
const SSE_S3: &str = "AES256";
const SSE_KMS: &str = "aws:kms";

/// Adds the encryption options to a client. An error names the option that is wrong.
pub(super) fn request(
    mut builder: AmazonS3Builder,
    options: &S3Options,
) -> Result<AmazonS3Builder, (&'static str, String)> {
    const KEY_ID: &str = "s3.encryption.kms.key.id";
    if options.encryption != S3Encryption::SseKms {
        let reason = "it requires store.s3.encryption=sse-kms; set that option, or remove this one";
        if options.kms_key_id.is_some() {
            return Err((KEY_ID, reason.to_owned()));
        }
        if options.kms_bucket_key {
            return Err(("s3.encryption.kms.bucket.key", reason.to_owned()));
        }
    }
    let algorithm = match options.encryption {
        S3Encryption::None => return Ok(builder),
        S3Encryption::SseS3 => SSE_S3,
        S3Encryption::SseKms => SSE_KMS,
    };
    if let Some(key_id) = &options.kms_key_id {
        if key_id.is_empty() || !key_id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err((KEY_ID, "specify the name, id or ARN of a KMS key, without spaces".to_owned()));
        }
        builder = builder.with_sse_kms_encryption(key_id);
    }
    if options.kms_bucket_key {
        builder = builder.with_bucket_key(true);
    }
    // `object_store` has no method for SSE-S3, or for SSE-KMS with the store's default key.
    let key = "aws_server_side_encryption".parse::<AmazonS3ConfigKey>();
    Ok(builder.with_config(key.map_err(|error| ("s3.encryption", error.to_string()))?, algorithm))
}

/// The encryption that the [`HEADER`] of a response reports.
pub(super) fn reported(header: Option<&HeaderValue>) -> S3Encryption {
    match header.and_then(|value| value.to_str().ok()) {
        Some(SSE_S3) => S3Encryption::SseS3,
        // This includes the dual-layer variant, `aws:kms:dsse`.
        Some(algorithm) if algorithm.starts_with(SSE_KMS) => S3Encryption::SseKms,
        _ => S3Encryption::None,
    }
}

/// Whether an S3 error code comes from the store's KMS: `KMS.…` on Amazon S3, and `kms:…` on MinIO.
pub(super) fn is_kms_code(code: &str) -> bool {
    code.starts_with("KMS.") || code.starts_with("kms:")
}

/// Whether an error concerns the encryption key. Ceph uses the codes of objects, such as `NoSuchKey`, so only its message differs.
pub(super) fn is_key_error(http: &HttpFailure) -> bool {
    is_kms_code(&http.code) || http.message.contains("retrieve the actual key")
}

/// Translates an error response that concerns encryption. The remedy comes first, because a long message is shortened.
pub(crate) fn failure(http: &HttpFailure) -> Option<AttemptError> {
    let (kind, remedy) = match (http.status, http.code.as_str()) {
        (_, "KMS.ThrottlingException") => (ErrorKind::Throttled, "the store's KMS limits the request rate"),
        (501, _) if http.message.contains("KMS") || http.message.contains("encryption") => (
            ErrorKind::Invalid,
            "the store does not support this encryption; configure a KMS in the store, or change store.s3.encryption",
        ),
        (401 | 403, _) if is_key_error(http) || http.message.contains("kms:") => {
            (ErrorKind::Denied, "allow these credentials to generate and decrypt data keys with the KMS key")
        }
        (400 | 404, _) if is_key_error(http) => (
            ErrorKind::Invalid,
            "the store cannot use the KMS key; check store.s3.encryption.kms.key.id, and that the key exists and is enabled",
        ),
        (500.., _) if is_key_error(http) => {
            return Some(AttemptError::unknown(ErrorKind::Unavailable, http.to_string()));
        }
        _ => return None,
    };
    Some(AttemptError::none(kind, format!("{remedy}: {http}")))
}
