//! The checks of the probe that only S3 stores have.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use object_store::HeaderValue;
use object_store::client::HttpResponse;
use reqwest::Method;

use super::integrity::{NO_VERIFICATION, Protection};
use super::roster::Roster;
use super::{PART_BYTES, S3Backend, encryption, lifecycle, request, url_path};
use crate::backend::{Backend, Inspection, Session};
use crate::error::{AttemptError, ErrorKind};
use crate::options::S3Encryption;
use crate::probe::{Check, Outcome};

impl S3Backend {
    pub(super) async fn check(
        &self,
        inspection: Inspection,
        key: &str,
    ) -> Result<Option<Check>, AttemptError> {
        let outcome = match inspection {
            Inspection::Permissions => return Ok(self.permissions(key).await),
            Inspection::Encryption => return self.reported_encryption(key).await,
            Inspection::RequestedEncryption if self.encryption == S3Encryption::None => return Ok(None),
            Inspection::RequestedEncryption => return self.reported_encryption(key).await,
            Inspection::Expiry => self.expiry(key).await?,
            Inspection::Checksum => self.checksum().await?,
            Inspection::RequestSize if self.limits_requests.load(Ordering::Relaxed) => {
                Outcome::Limited(format!(
                    "the store or a proxy rejects large requests, so objects above {} MiB are uploaded in parts; in nginx, set \
                 client_max_body_size to 0",
                    PART_BYTES >> 20
                ))
            }
            Inspection::RequestSize => return Ok(None),
            Inspection::Servers => return Ok(self.server_states().await),
            Inspection::ConditionalDelete => self.conditional_delete(key).await,
        };
        Ok(Some(Check { name: inspection.name().to_owned(), outcome }))
    }

    /// Sends one request for each permission, so that a single run names all that are missing. Other checks report other errors.
    async fn permissions(&self, key: &str) -> Option<Check> {
        let written = self.put_new(key, &[Bytes::from_static(b"aquifer")], 0).await;
        // Without an object, a denial can also mean that the credentials may not list it.
        let read = if written.is_ok() { Some(self.read(key, None).await.map(drop)) } else { None };
        let aborted = match self.session(key).await {
            Ok(session) => Some(session.abort().await),
            Err(_) => None,
        };
        let results = [
            ("s3:PutObject", Some(written)),
            ("s3:GetObject", read),
            ("s3:DeleteObject", Some(self.delete(key).await)),
            ("s3:ListBucket", Some(self.list(key, None).await.map(drop))),
            ("s3:ListBucketMultipartUploads", Some(self.unfinished(&self.prefix).await.map(drop))),
            ("s3:AbortMultipartUpload", aborted),
        ];
        let (mut granted, mut missing) = (Vec::new(), Vec::new());
        for (permission, result) in results {
            match result {
                Some(Ok(())) => granted.push(permission),
                Some(Err(failure)) if failure.detail.contains(permission) => missing.push(permission),
                _ => {}
            }
        }
        if missing.is_empty() {
            let name = format!("permissions: {}", granted.join(", "));
            return (!granted.is_empty()).then_some(Check { name, outcome: Outcome::Works });
        }
        let reason = format!(
            "access denied: the credentials lack {} for the bucket and prefix of this URL; see docs/operate/stores.md#preparing-a-bucket",
            missing.join(", ")
        );
        // Only the cleanup after failed uploads needs the permissions for multipart uploads.
        let can_serve = missing.iter().all(|permission| permission.contains("Multipart"));
        let outcome = if can_serve { Outcome::Limited(reason) } else { Outcome::Fails(reason) };
        Some(Check { name: Inspection::Permissions.name().to_owned(), outcome })
    }

    /// Reads the bucket's rules. Without the permission for that, it relies on the date that some stores announce for an object.
    async fn expiry(&self, key: &str) -> Result<Outcome, AttemptError> {
        let rule = match self.bucket_setting("lifecycle").await {
            Ok(configuration) => lifecycle::harmful_rule(&configuration, &self.prefix),
            Err(failure) if failure.kind == ErrorKind::NotFound || failure.has_response(&["501 "]) => {
                Ok(None)
            }
            Err(failure) => Err(failure.detail),
        };
        let found = match rule {
            Ok(None) => return Ok(Outcome::Works),
            Ok(Some(rule)) => rule,
            Err(reason) => match self.headers_of(key).await?.headers().get("x-amz-expiration") {
                Some(date) => {
                    format!("a lifecycle rule expires objects ({})", date.to_str().unwrap_or_default())
                }
                None => return Ok(Outcome::Limited(format!("could not read the bucket's rules: {reason}"))),
            },
        };
        Ok(Outcome::Fails(format!(
            "{found}, which loses records and the state of partitions regardless of any topic's retention; remove the rule, and \
             see docs/operate/stores.md#expiry-rules"
        )))
    }

    async fn checksum(&self) -> Result<Outcome, AttemptError> {
        let protection = self.protection().await;
        let reason = match protection {
            _ if !self.accepts_damage(protection, self.integrity.needs_md5()).await? => {
                return Ok(Outcome::Works);
            }
            _ if self.integrity.is_off => {
                "with store.s3.unsigned.payload=true, the store accepts an upload that was damaged in transit; use it only with https"
            }
            Protection::Crc => {
                "the store confirms a CRC without verifying it; set store.s3.unsigned.payload=false"
            }
            Protection::Trial | Protection::Plain => NO_VERIFICATION,
        };
        Ok(Outcome::Limited(reason.to_owned()))
    }

    /// `None` unless encryption is requested or reported. The store's disks cannot be inspected from here.
    async fn reported_encryption(&self, key: &str) -> Result<Option<Check>, AttemptError> {
        let reported = encryption::reported(self.headers_of(key).await?.headers().get(encryption::HEADER));
        let expected = if self.encryption == S3Encryption::None { reported } else { self.encryption };
        let name = match expected {
            S3Encryption::None => return Ok(None),
            S3Encryption::SseS3 => "encryption at rest: the store reports SSE-S3",
            S3Encryption::SseKms => "encryption at rest: the store reports SSE-KMS",
        };
        let outcome = match reported == expected {
            true => Outcome::Works,
            false => Outcome::Fails(
                "the store accepted an object, but does not report the requested encryption for it; enable \
                 server-side encryption in the store, or change store.s3.encryption"
                    .to_owned(),
            ),
        };
        Ok(Some(Check { name: name.into(), outcome }))
    }

    async fn conditional_delete(&self, key: &str) -> Outcome {
        let mut request = request(Method::DELETE);
        request
            .headers_mut()
            .insert("if-match", HeaderValue::from_static("\"0123456789abcdef0123456789abcdef\""));
        let response = self.send(request, &url_path(&self.full(key)), &[]).await;
        if !response.is_ok_and(|response| response.status().is_success()) && self.head(key).await.is_ok() {
            return Outcome::Works;
        }
        let ignored =
            "the store ignored If-Match and deleted the object. Aquifer does not rely on conditional deletes";
        Outcome::Limited(ignored.to_owned())
    }

    async fn headers_of(&self, key: &str) -> Result<HttpResponse, AttemptError> {
        super::found(self.send(request(Method::HEAD), &url_path(&self.full(key)), &[]).await?)
    }

    /// Waits until each server has been checked. `None` if there is only one.
    async fn server_states(&self) -> Option<Check> {
        self.servers.until(Roster::is_decided).await;
        let servers = self.servers.roster.borrow().status();
        let problems = servers.iter().filter_map(|it| Some(format!("{}: {}", it.name, it.problem.as_ref()?)));
        let problems: Vec<_> = problems.collect();
        let name = format!("servers: {} of {} are in use", servers.len() - problems.len(), servers.len());
        let outcome = if problems.is_empty() {
            Outcome::Works
        } else if problems.len() == servers.len() || servers.iter().any(|server| server.is_foreign) {
            Outcome::Fails(problems.join("; "))
        } else {
            Outcome::Limited(problems.join("; "))
        };
        (!servers.is_empty()).then_some(Check { name, outcome })
    }
}
