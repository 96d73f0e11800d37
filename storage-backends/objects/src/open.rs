use std::path::{Path, PathBuf};
use std::sync::Arc;

use aquifer_disk::Drives;
use aquifer_options::redact_url;
use aquifer_runtime::{Clock, Pool, Random};
use futures::future::BoxFuture;
use url::Url;

use crate::backend::{Backend, FileBackend, HdfsBackend, IsolatedBackend, MemoryBackend, S3Backend};
use crate::error::OpenError;
use crate::metrics::Metrics;
use crate::options::StoreOptions;
use crate::store::Store;

/// Opens the store at `url`:
///
/// - `file:///path`: a directory, created if absent;
/// - `s3://bucket/prefix`: a bucket, see [`S3Options`](crate::S3Options);
/// - `hdfs://service/path` or `hdfs://host:port/path`, see [`HdfsOptions`](crate::HdfsOptions);
/// - `memory://`: this process's memory.
///
/// `file` needs the directory to be writable; the others are not contacted: see [`probe()`](crate::probe()).
/// `clock` determines the age of leftovers, and `random` adds jitter to retries and names staged files.
///
/// # Errors
/// The URL or an option is wrong, or the directory cannot be used.
pub fn open<'a>(
    url: &'a str,
    options: &'a StoreOptions,
    clock: Clock,
    random: Random,
) -> BoxFuture<'a, Result<Store, OpenError>> {
    Box::pin(async move {
        let parsed = parse(url)?;
        let option = |(option, reason): (&'static str, String)| OpenError::Option {
            url: shown(&parsed).to_string(),
            option,
            reason,
        };
        let no_threads = |error: std::io::Error| OpenError::Unusable {
            url: shown(&parsed).to_string(),
            reason: format!("could not start the client threads: {error}"),
        };
        let metrics = Arc::<Metrics>::default();
        let backend: Box<dyn Backend> = match parsed.scheme() {
            "memory" => Box::new(MemoryBackend::default()),
            "file" => {
                let backend = open_file(&parsed, random.clone(), options.drives.clone()).await?;
                isolate(backend, store_threads().map_err(no_threads)?)
            }
            "s3" => {
                let threads = store_threads().map_err(no_threads)?;
                let (url, options) = (parsed.clone(), options.clone());
                let (clock, random) = (clock.clone(), random.clone());
                // Its checks open connections that transfers use later, and a connection stays on its runtime.
                let opening = async move { S3Backend::open(&url, &options, clock, &random) };
                isolate(threads.run(opening, || true).await.map_err(option)?, threads)
            }
            "hdfs" => {
                let threads = Pool::background("aquifer-hdfs").map_err(no_threads)?;
                let (url, options) = (parsed.clone(), options.clone());
                let (random, metrics) = (random.clone(), Arc::clone(&metrics));
                // It reads files.
                let opening = async move { HdfsBackend::open(&url, &options, random, metrics) };
                Box::new(IsolatedBackend::new(threads.run(opening, || true).await.map_err(option)?, threads))
            }
            scheme => unreachable!("{scheme} is no scheme that parse() lets pass"),
        };
        Ok(Store::new(shown(&parsed), backend, metrics, options, clock, random))
    })
}

/// The threads for a backend's work, such as hashing, encrypting and copying whole objects, which must not delay clients.
fn store_threads() -> std::io::Result<Pool> {
    Pool::background_unless_simulated("aquifer-store")
}

fn isolate(backend: impl Backend + 'static, threads: Pool) -> Box<dyn Backend> {
    match threads.handle() {
        Some(_) => Box::new(IsolatedBackend::new(backend, threads)),
        None => Box::new(backend),
    }
}

/// Checks the syntax of a store URL, without contacting the store.
///
/// # Errors
/// The URL is invalid.
pub fn check_url(url: &str) -> Result<(), OpenError> {
    parse(url).map(drop)
}

/// Whether `url` names a directory on the file system of `path`. Neither has to exist yet.
pub fn is_on_file_system_of(url: &str, path: &Path) -> bool {
    let directory =
        parse(url).ok().filter(|url| url.scheme() == "file").and_then(|url| url.to_file_path().ok());
    directory.is_some_and(|directory| aquifer_disk::is_same_file_system(&directory, path))
}

fn parse(url: &str) -> Result<Url, OpenError> {
    let parsed = Url::parse(url).map_err(|error| url_error(url, error.to_string()))?;
    match parsed.scheme() {
        "memory" | "file" => {}
        "s3" | "hdfs" if parsed.host_str().unwrap_or_default().is_empty() => {
            return Err(url_error(url, "the bucket or name service is missing".to_owned()));
        }
        "s3" | "hdfs" => {}
        "viewfs" => {
            let reason = "ViewFS is not supported, so name the target of the mount point, from fs.viewfs.mounttable in core-site.xml";
            return Err(url_error(url, reason.to_owned()));
        }
        scheme => return Err(url_error(url, format!("the scheme '{scheme}' is unknown"))),
    }
    if parsed.query().is_some() || parsed.fragment().is_some() {
        return Err(url_error(url, "it contains '?' or '#'; use the store.* options instead".to_owned()));
    }
    if parsed.password().is_some() {
        return Err(url_error(
            &shown(&parsed),
            "it contains a password; set credentials with the store.* options".to_owned(),
        ));
    }
    Ok(parsed)
}

/// The URL as logs and errors show it.
fn shown(url: &Url) -> Arc<str> {
    let mut url = url.clone();
    // Fails for URLs that cannot have credentials, which then need no hiding.
    let _ = url.set_password(None);
    let _ = url.set_username("");
    url.as_str().trim_end_matches('/').into()
}

fn url_error(url: &str, reason: String) -> OpenError {
    OpenError::Url { url: redact_url(url), reason }
}

async fn open_file(url: &Url, random: Random, drives: Drives) -> Result<FileBackend, OpenError> {
    let path: PathBuf = url.to_file_path().map_err(|()| {
        url_error(url.as_str(), "a file URL must have three slashes and an absolute path".to_owned())
    })?;
    let opened = tokio::task::spawn_blocking(move || FileBackend::open(&path, random, &drives)).await;
    let opened = opened.unwrap_or_else(|error| Err(std::io::Error::other(error)));
    opened.map_err(|error| OpenError::Unusable {
        url: url.to_string(),
        reason: format!("{error}; this user must be able to create the directory and write to it"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn open_default(url: &str) -> Result<Store, OpenError> {
        open(url, &StoreOptions::default(), Clock::system(), Random::seeded(1)).await
    }

    #[tokio::test]
    async fn a_bad_url_is_an_error_that_says_what_is_allowed() {
        for url in ["", "nonsense", "ftp://host/x", "file://host/x", "s3://user:secret@b/", "memory://?x=1"] {
            let error = open_default(url).await.expect_err(url).to_string();
            assert!(error.contains("use file:///path"), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_directory_that_cannot_be_created_is_named() {
        let error = open_default("file:///proc/nothing/here").await.expect_err("not creatable").to_string();
        assert!(error.contains("file:///proc/nothing/here"), "{error}");
    }
}
