mod access;
mod checks;
pub(super) mod encryption;
mod http;
mod inspect;
mod integrity;
mod lifecycle;
mod quorum;
mod roster;
mod router;
mod server;
mod unfinished;

use std::collections::BTreeMap;
use std::env;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aquifer_checksum::Checksum;
use aquifer_runtime::{Clock, Random, TaskGroup, boxed};
use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, Checksum as Algorithm};
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody, HttpResponse};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::{MultipartStore, PartId};
use object_store::{MultipartId, ObjectStore, PutOptions, RetryConfig};
use parking_lot::Mutex;
use reqwest::Method;
use tracing::info;
use url::{Host, Url, form_urlencoded};

use super::{Backend, Body, Inspection, Orphan, Page, Read, Session, UploadPlan, object};
use crate::error::{AttemptError, ErrorKind};
use crate::options::{S3Encryption, StoreOptions};
use crate::probe::{Check, SCRATCH_KEY};
use crate::servers::ServerStatus;
use crate::store::ObjectInfo;
use access::Access;
pub use access::check_endpoints;
use checks::Checks;
use http::{Crc32c, Damaged, S3Http, element};
use integrity::{Integrity, Protection, is_mismatch, is_rejection};
use router::{Endpoint, Router, Servers};
use server::{Route, Server};
use unfinished::{FirstSeen, Listing, UnfinishedUpload};

/// Concurrent parts of one upload. A higher number reduces throughput.
const PARALLEL_PARTS: usize = 4;
/// The size of the parts of an object that is too large for one request.
const PART_BYTES: usize = 8 << 20;

/// A bucket of any store that speaks S3.
pub(crate) struct S3Backend {
    bucket: Arc<AmazonS3>,
    /// For each [`Protection`], the client for the requests that create an object. Only these may have encryption headers, and
    /// `object_store` would also send them when it aborts an upload.
    creators: [AmazonS3; 3],
    /// The client for whole objects with [`Protection::Crc`]. It computes no checksum, because `object_store` lacks CRC32C.
    crc32c_creator: AmazonS3,
    integrity: Arc<Integrity>,
    /// Whether the store or a proxy has rejected a request because of its size, and has accepted the object in parts.
    limits_requests: AtomicBool,
    encryption: S3Encryption,
    /// Put before each key: empty, or ending in a slash.
    prefix: String,
    http: HttpClient,
    servers: Arc<Servers>,
    checks: TaskGroup,
    /// The bucket's own URL, for requests that `object_store` does not have.
    bucket_url: String,
    region: String,
    clock: Clock,
    first_seen: Mutex<FirstSeen>,
}

impl S3Backend {
    /// Does not contact the store. An error names the option that is wrong.
    pub(crate) fn open(
        url: &Url,
        options: &StoreOptions,
        clock: Clock,
        random: &Random,
    ) -> Result<Self, (&'static str, String)> {
        let StoreOptions { s3: options, resolver, .. } = options;
        let bucket = url.host_str().unwrap_or_default();
        let prefix = match url.path().trim_matches('/') {
            "" => String::new(),
            path => format!("{path}/"),
        };
        let access = Access::find(options, |name| env::var(name).ok())?;
        let integrity = Arc::new(Integrity::new(options.unsigned_payload));
        let tls = server::tls_config(access.ca_file.as_deref()).map_err(|reason| ("s3.ca.file", reason))?;
        let direct = Server::new(String::new(), 0, Route::ByName(resolver.clone()), tls.clone());
        let servers = Arc::new(Servers::new(
            format!("s3://{bucket}/{prefix}").trim_end_matches('/').to_owned(),
            endpoints(&access.endpoints, bucket, options.path_style)?,
            direct.map_err(|reason| ("s3.ca.file", reason))?,
        ));
        let login =
            Router { servers: Arc::clone(&servers), credentials: None, region: access.region.clone() };

        let mut builder = access
            .log_in(AmazonS3Builder::new())
            .with_bucket_name(bucket)
            .with_region(&access.region)
            .with_allow_http(true)
            .with_virtual_hosted_style_request(!options.path_style)
            .with_unsigned_payload(options.unsigned_payload == Some(true))
            // A bulk delete returns 200 even if some deletes fail, whereas each single delete has its own
            // status.
            .with_disable_bulk_delete(true)
            // Retries are ours: on tokio's time, with our limits, and aware of create-once.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(S3Http::new(login.clone(), Arc::clone(&integrity)));
        let bucket_url = match access.endpoints.first() {
            Some(endpoint) => {
                // `object_store` wants the bucket in the endpoint if it is to be in the host name.
                let bucket_url = bucket_url(endpoint, bucket, options.path_style);
                builder = builder.with_endpoint(if options.path_style {
                    endpoint.to_string()
                } else {
                    bucket_url.clone()
                });
                bucket_url
            }
            None => format!("https://{bucket}.s3.{}.amazonaws.com", access.region),
        };
        let build = |builder: AmazonS3Builder| builder.build().map_err(|error| ("url", error.to_string()));
        // Only a finished client has a provider of credentials.
        let credentials = Arc::clone(build(builder.clone())?.credentials());
        let router = Router { credentials: Some(Arc::clone(&credentials)), ..login };
        let http = S3Http::new(router.clone(), Arc::clone(&integrity));
        let builder = builder.with_credentials(credentials).with_http_connector(http.clone());
        let bucket = build(builder.clone())?;
        let plain = encryption::request(builder, options)?;
        let trial = plain.clone().with_checksum_algorithm(Algorithm::CRC64NVME);
        let backend = Self {
            bucket: Arc::new(bucket),
            crc32c_creator: build(plain.clone().with_unsigned_payload(true))?,
            creators: [build(trial.clone())?, build(trial.with_unsigned_payload(true))?, build(plain)?],
            integrity,
            limits_requests: AtomicBool::new(false),
            encryption: options.encryption,
            prefix,
            http: HttpClient::new(http),
            servers,
            checks: TaskGroup::new(),
            bucket_url,
            region: access.region,
            clock,
            first_seen: Mutex::default(),
        };
        let checks = Checks {
            router,
            creator: backend.creators[Protection::Plain as usize].clone(),
            bucket_url: backend.bucket_url.clone(),
            prefix: backend.prefix.clone(),
            resolver: resolver.clone(),
            tls,
            random: random.clone(),
            tasks: backend.checks.clone(),
        };
        checks.start();
        Ok(backend)
    }

    fn full(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    /// Signs and sends a request that `object_store` does not have.
    async fn send(
        &self,
        mut request: HttpRequest,
        path: &str,
        query: &[(&str, String)],
    ) -> Result<HttpResponse, AttemptError> {
        let invalid = |error: String| AttemptError::none(ErrorKind::Invalid, error);
        let url = format!("{}{path}", self.bucket_url);
        let mut url = Url::parse(&url).map_err(|error| invalid(format!("{url}: {error}")))?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        *request.uri_mut() = url.as_str().parse().map_err(|_| invalid(format!("{url} is not a URI")))?;
        let credential = self.bucket.credentials().get_credential().await;
        let credential = credential.map_err(|error| object::failure(&error))?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .try_authorize(&mut request, None)
            .map_err(|error| object::failure(&error))?;
        self.http.execute(request).await.map_err(|error| object::http_error(&error))
    }

    /// The XML document of a setting of the bucket, such as `versioning`.
    async fn bucket_setting(&self, name: &str) -> Result<String, AttemptError> {
        text_of(found(self.send(request(Method::GET), "", &[(name, String::new())]).await?)?).await
    }

    /// The protection of the next upload.
    async fn protection(&self) -> Protection {
        self.integrity.test(|with_md5| self.accepts_damage(Protection::Plain, with_md5)).await
    }

    /// Whether the store accepts an upload that differs from its checksums.
    async fn accepts_damage(&self, protection: Protection, with_md5: bool) -> Result<bool, AttemptError> {
        let mut options = PutOptions::default();
        options.extensions.insert(Damaged { with_md5 });
        match self.put_whole(SCRATCH_KEY, &[Bytes::from_static(b"aquifer")], protection, options).await {
            Ok(()) => {
                // The next test deletes an object that remains.
                let _ = self.delete(SCRATCH_KEY).await;
                Ok(true)
            }
            Err(failure) if is_mismatch(&failure) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Sends an object in one request, which the HTTP client makes conditional.
    async fn put_whole(
        &self,
        key: &str,
        parts: &[Bytes],
        protection: Protection,
        mut options: PutOptions,
    ) -> Result<(), AttemptError> {
        let failed = |error| object::failure(&error);
        let mut creator = &self.creators[protection as usize];
        if protection == Protection::Crc {
            let credential = self.bucket.credentials().get_credential().await.map_err(failed)?;
            let crc = parts.iter().fold(Checksum::default(), |sum, part| sum.append(part)).crc();
            options.extensions.insert(Crc32c { crc, credential, region: self.region.clone() });
            creator = &self.crc32c_creator;
        }
        let path = object::path(&self.full(key));
        creator.put_opts(&path, object::payload(parts), options).await.map(drop).map_err(failed)
    }

    async fn session(&self, key: &str) -> Result<S3Session, AttemptError> {
        let path = &object::path(&self.full(key));
        let create = |protection| async move {
            let creator = self.creators[protection as usize].clone();
            let id = creator.create_multipart(path).await.map_err(|error| object::failure(&error))?;
            let (bucket, integrity) = (Arc::clone(&self.bucket), Arc::clone(&self.integrity));
            Ok(S3Session { bucket, creator, integrity, path: path.clone(), id, parts: Mutex::default() })
        };
        // A trial needs a request that can be repeated without the CRC, and a part cannot.
        let protection = match self.protection().await {
            Protection::Crc => Protection::Crc,
            Protection::Trial | Protection::Plain => Protection::Plain,
        };
        self.integrity.send(protection, create).await
    }

    async fn put_in_parts(&self, key: &str, pieces: &[Bytes]) -> Result<(), AttemptError> {
        let (session, parts) = (self.session(key).await?, split(pieces, PART_BYTES));
        let put = async {
            try_join_all(parts.iter().zip(0..).map(|(part, index)| session.part(index, part))).await?;
            session.complete().await
        };
        let put = put.await;
        if put.is_err() {
            // If this fails too, a sweep removes the parts.
            let _ = session.abort().await;
        }
        put
    }

    /// If the credentials may list only a prefix, some stores deny the read of a missing key. A listing shows that it is missing.
    async fn or_missing<T, F>(&self, full: &str, read: impl Fn() -> F) -> Result<T, AttemptError>
    where
        F: Future<Output = Result<T, AttemptError>>,
    {
        let denial = match read().await {
            Err(failure) if failure.has_response(&["403 AccessDenied"]) => failure,
            result => return result,
        };
        let path = object::path(full);
        let first = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
        let page = self.bucket.list_paginated(Some(path.as_ref()), first).await.map_err(|error| {
            Some(object::failure(&error)).filter(|failure| failure.kind.is_transient()).unwrap_or(denial)
        })?;
        if page.result.objects.first().map_or(page.page_token.is_none(), |first| first.location > path) {
            return Err(AttemptError::none(ErrorKind::NotFound, ""));
        }
        // The object may have appeared since the denial.
        read().await
    }

    /// The incomplete uploads of keys below `prefix`.
    async fn unfinished(&self, prefix: &str) -> Result<Vec<UnfinishedUpload>, AttemptError> {
        let (mut uploads, mut listing) = (Vec::new(), Listing::begin(prefix));
        while let Some(query) = listing.next_page() {
            let page = text_of(self.send(request(Method::GET), "", &query).await?).await?;
            uploads.append(&mut listing.take_page(&page));
        }
        Ok(uploads)
    }

    fn own(&self, full: &str) -> Option<String> {
        full.strip_prefix(&self.prefix).map(str::to_owned)
    }
}

fn request(method: Method) -> HttpRequest {
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.method_mut() = method;
    request
}

/// The HTTP client returns a 404 as a response.
fn found(response: HttpResponse) -> Result<HttpResponse, AttemptError> {
    match response.status() {
        status if status.is_success() => Ok(response),
        status => Err(AttemptError::none(ErrorKind::NotFound, status.to_string())),
    }
}

async fn text_of(response: HttpResponse) -> Result<String, AttemptError> {
    let page = response.into_body().bytes().await.map_err(|error| object::http_error(&error))?;
    Ok(String::from_utf8_lossy(&page).into_owned())
}

fn is_too_large(failure: &AttemptError) -> bool {
    failure.has_response(&["413 ", "400 EntityTooLarge"])
}

/// Regroups `pieces` into parts of `part_bytes`, without copying them.
fn split(pieces: &[Bytes], part_bytes: usize) -> Vec<Vec<Bytes>> {
    let (mut parts, mut position) = (Vec::new(), 0);
    for mut rest in pieces.iter().cloned() {
        while !rest.is_empty() {
            let (index, length) = (position / part_bytes, rest.len().min(part_bytes - position % part_bytes));
            parts.resize_with(index + 1, Vec::new);
            parts[index].push(rest.split_to(length));
            position += length;
        }
    }
    parts
}

fn bucket_url(endpoint: &Url, bucket: &str, path_style: bool) -> String {
    let authority = endpoint.authority();
    match path_style {
        true => format!("{}://{authority}/{bucket}", endpoint.scheme()),
        false => format!("{}://{bucket}.{authority}", endpoint.scheme()),
    }
}

/// The URLs whose addresses are used as separate servers. Amazon balances its load itself, and changes its addresses within seconds.
fn endpoints(urls: &[Url], bucket: &str, path_style: bool) -> Result<Vec<Endpoint>, (&'static str, String)> {
    let is_one_server = |url: &Url| match url.host() {
        Some(Host::Domain(name)) => name.ends_with(".amazonaws.com") || name.ends_with(".amazonaws.com.cn"),
        _ => true,
    };
    if matches!(urls, [only] if is_one_server(only)) {
        return Ok(Vec::new());
    }
    let endpoint = |url: &Url| {
        let bucket_url = bucket_url(url, bucket, path_style);
        let bucket_url =
            Url::parse(&bucket_url).map_err(|error| ("s3.endpoint", format!("{bucket_url}: {error}")))?;
        Ok(Endpoint { url: url.clone(), bucket_url })
    };
    urls.iter().map(endpoint).collect()
}

/// The path of an object below the URL of its bucket.
fn url_path(full_key: &str) -> String {
    let mut path = String::new();
    for segment in object::path(full_key).as_ref().split('/') {
        path.push('/');
        path.extend(form_urlencoded::byte_serialize(segment.as_bytes()));
    }
    path
}

impl Drop for S3Backend {
    fn drop(&mut self) {
        self.checks.stopping().cancel();
    }
}

impl std::fmt::Debug for S3Backend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Backend").field("bucket", &self.bucket_url).field("prefix", &self.prefix).finish()
    }
}

#[boxed]
impl Backend for S3Backend {
    async fn put_new(&self, key: &str, parts: &[Bytes], _attempt: u32) -> Result<(), AttemptError> {
        let is_large = parts.iter().map(Bytes::len).sum::<usize>() > PART_BYTES;
        if is_large && self.limits_requests.load(Ordering::Relaxed) {
            return self.put_in_parts(key, parts).await;
        }
        let put = |protection| self.put_whole(key, parts, protection, PutOptions::default());
        let reason = match self.integrity.send(self.protection().await, put).await {
            Err(failure) if is_large && is_too_large(&failure) => failure.detail,
            result => return result,
        };
        self.put_in_parts(key, parts).await?;
        if !self.limits_requests.swap(true, Ordering::Relaxed) {
            info!(reason, "the store rejects large requests; large objects are uploaded in parts");
        }
        Ok(())
    }

    async fn replace(&self, key: &str, content: Bytes) -> Result<(), AttemptError> {
        let mut options = PutOptions::default();
        options.extensions.insert(http::Replaces);
        let parts = [content];
        let put = |protection| self.put_whole(key, &parts, protection, options.clone());
        self.integrity.send(self.protection().await, put).await
    }

    async fn begin(&self, key: &str, _: UploadPlan) -> Result<Arc<dyn Session>, AttemptError> {
        Ok(Arc::new(self.session(key).await?))
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Read, AttemptError> {
        let key = &self.full(key);
        self.or_missing(key, || object::read(&*self.bucket, key, range.clone())).await
    }

    async fn download(&self, key: &str, range: Range<u64>) -> Result<Body, AttemptError> {
        let key = &self.full(key);
        self.or_missing(key, || object::download(&*self.bucket, key, range.clone())).await
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, AttemptError> {
        let found = object::head(&*self.bucket, &self.full(key)).await;
        // The response to a HEAD has no body, so only a GET shows the cause, such as a missing KMS key or permission.
        if found.as_ref().is_err_and(|failure| {
            matches!(failure.kind, ErrorKind::NotFound | ErrorKind::Denied | ErrorKind::Invalid)
        }) {
            self.read(key, Some(0..1)).await?;
            // The object has appeared since the first request.
            return object::head(&*self.bucket, &self.full(key)).await;
        }
        found
    }

    async fn delete(&self, key: &str) -> Result<(), AttemptError> {
        object::delete(&*self.bucket, &self.full(key)).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, AttemptError> {
        let after = after.map(|after| self.full(after));
        let page =
            object::list(&*self.bucket, self.full(prefix).trim_end_matches('/'), after.as_deref()).await?;
        let objects = page.objects.into_iter();
        let objects =
            objects.filter_map(|info| Some(ObjectInfo { key: self.own(&info.key)?, ..info })).collect();
        Ok(Page { objects, ..page })
    }

    /// MinIO lists uploads only for an exact key or the empty prefix. If our prefix returns none, the whole
    /// bucket is searched.
    async fn orphans(&self, key: Option<&str>, before_ms: i64) -> Result<Vec<Orphan>, AttemptError> {
        let prefix = key.map_or_else(|| self.prefix.clone(), |key| self.full(key));
        let mut uploads = self.unfinished(&prefix).await?;
        if uploads.is_empty() && key.is_none() && !prefix.is_empty() {
            uploads = self.unfinished("").await?;
        }
        uploads.retain(|upload| upload.key.starts_with(&self.prefix));
        if key.is_none() {
            self.first_seen.lock().date(&mut uploads, self.clock.wall_ms());
        }
        Ok(uploads
            .into_iter()
            .filter(|upload| upload.initiated_ms.unwrap_or_else(|| self.clock.wall_ms()) < before_ms)
            .filter_map(|upload| Some(Orphan { key: self.own(&upload.key)?, handle: upload.id }))
            .filter(|orphan| key.is_none_or(|key| orphan.key == key))
            .collect())
    }

    async fn remove_orphan(&self, orphan: &Orphan) -> Result<(), AttemptError> {
        abort(&self.bucket, &object::path(&self.full(&orphan.key)), &orphan.handle).await
    }

    fn keeps_versions(&self) -> Option<BoxFuture<'_, Result<bool, AttemptError>>> {
        Some(Box::pin(async {
            let page = self.bucket_setting("versioning").await?;
            Ok(matches!(element(&page, "Status"), Some("Enabled" | "Suspended")))
        }))
    }

    async fn inspect(&self, inspection: Inspection, key: &str) -> Result<Option<Check>, AttemptError> {
        self.check(inspection, key).await
    }

    fn servers(&self) -> Vec<ServerStatus> {
        self.servers.roster.borrow().status()
    }

    fn is_degraded(&self) -> bool {
        self.servers.quorum.is_doubted()
    }
}

async fn abort(
    bucket: &AmazonS3,
    path: &object_store::path::Path,
    id: &MultipartId,
) -> Result<(), AttemptError> {
    match bucket.abort_multipart(path, id).await.map_err(|error| object::failure(&error)) {
        Err(failure) if failure.kind != ErrorKind::NotFound => Err(failure),
        _ => Ok(()),
    }
}

#[derive(Debug)]
struct S3Session {
    bucket: Arc<AmazonS3>,
    creator: AmazonS3,
    integrity: Arc<Integrity>,
    path: object_store::path::Path,
    id: MultipartId,
    parts: Mutex<BTreeMap<u32, PartId>>,
}

impl S3Session {
    /// A store may support the CRC only for whole objects, so every multipart upload is a trial. The next one omits the CRC.
    fn failure(&self, error: &object_store::Error) -> AttemptError {
        let failure = object::failure(error);
        if is_rejection(Protection::Trial, &failure) {
            self.integrity.give_up(&failure.detail);
        }
        failure
    }
}

#[boxed]
impl Session for S3Session {
    fn parallel(&self) -> usize {
        PARALLEL_PARTS
    }

    async fn part(&self, index: u32, pieces: &[Bytes]) -> Result<(), AttemptError> {
        let part = object::payload(pieces);
        let part = self.creator.put_part(&self.path, &self.id, index as usize, part).await;
        let part = part.map_err(|error| self.failure(&error))?;
        self.parts.lock().insert(index, part);
        Ok(())
    }

    async fn complete(&self) -> Result<(), AttemptError> {
        let parts = self.parts.lock().values().cloned().collect();
        let completed = self.creator.complete_multipart(&self.path, &self.id, parts).await;
        completed.map(drop).map_err(|error| self.failure(&error))
    }

    async fn abort(&self) -> Result<(), AttemptError> {
        abort(&self.bucket, &self.path, &self.id).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_in_the_path_or_in_the_host() {
        let endpoint = Url::parse("http://minio:9000").expect("an endpoint");
        assert_eq!(bucket_url(&endpoint, "b", true), "http://minio:9000/b");
        assert_eq!(bucket_url(&endpoint, "b", false), "http://b.minio:9000");
    }
}
