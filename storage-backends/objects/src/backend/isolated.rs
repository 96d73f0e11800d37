use std::ops::Range;
use std::sync::Arc;

use aquifer_runtime::{Pool, boxed};
use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture, maybe_done};
use futures::{FutureExt, StreamExt, stream};

use super::{Backend, Body, Chunks, Inspection, Orphan, Page, Read, Session, UploadPlan};
use crate::directory::Directory;
use crate::error::AttemptError;
use crate::lookups::LookupAllowance;
use crate::probe::Check;
use crate::servers::ServerStatus;
use crate::store::ObjectInfo;

/// Runs each call of a backend on dedicated threads, so that a caller that times out does not have to wait for the call.
#[derive(Debug)]
pub(crate) struct IsolatedBackend<B> {
    backend: Arc<B>,
    threads: Pool,
}

impl<B: Backend + 'static> IsolatedBackend<B> {
    pub(crate) fn new(backend: B, threads: Pool) -> Self {
        Self { backend: Arc::new(backend), threads }
    }
}

#[boxed]
impl<B: Backend + 'static> Backend for IsolatedBackend<B> {
    async fn put_new(&self, key: &str, parts: &[Bytes], attempt: u32) -> Result<(), AttemptError> {
        let (backend, key, parts) = (self.backend.clone(), key.to_owned(), parts.to_vec());
        self.threads.run(async move { backend.put_new(&key, &parts, attempt).await }, || true).await
    }

    async fn replace(&self, key: &str, content: Bytes) -> Result<(), AttemptError> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        self.threads.run(async move { backend.replace(&key, content).await }, || true).await
    }

    async fn begin(&self, key: &str, plan: UploadPlan) -> Result<Arc<dyn Session>, AttemptError> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        let begun = async move { backend.begin(&key, plan).await };
        let session = self.threads.run(begun, || true).await?;
        Ok(Arc::new(IsolatedSession { session, threads: self.threads.clone() }))
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Read, AttemptError> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        self.threads.run(async move { backend.read(&key, range).await }, || true).await
    }

    async fn download(&self, key: &str, range: Range<u64>) -> Result<Body, AttemptError> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        let body = self.threads.run(async move { backend.download(&key, range).await }, || true).await?;
        Ok(Body { chunks: read_ahead(body.chunks, self.threads.clone()), object_size: body.object_size })
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, AttemptError> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        self.threads.run(async move { backend.head(&key).await }, || true).await
    }

    async fn delete(&self, key: &str) -> Result<(), AttemptError> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        self.threads.run(async move { backend.delete(&key).await }, || true).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, AttemptError> {
        let (backend, prefix, after) = (self.backend.clone(), prefix.to_owned(), after.map(str::to_owned));
        self.threads.run(async move { backend.list(&prefix, after.as_deref()).await }, || true).await
    }

    async fn orphans(&self, key: Option<&str>, before_ms: i64) -> Result<Vec<Orphan>, AttemptError> {
        let (backend, key) = (self.backend.clone(), key.map(str::to_owned));
        self.threads.run(async move { backend.orphans(key.as_deref(), before_ms).await }, || true).await
    }

    async fn remove_orphan(&self, orphan: &Orphan) -> Result<(), AttemptError> {
        let (backend, orphan) = (self.backend.clone(), orphan.clone());
        self.threads.run(async move { backend.remove_orphan(&orphan).await }, || true).await
    }

    async fn remove_empty_folder(&self, folder: &str) -> Result<(), AttemptError> {
        let (backend, folder) = (self.backend.clone(), folder.to_owned());
        self.threads.run(async move { backend.remove_empty_folder(&folder).await }, || true).await
    }

    async fn inspect(&self, inspection: Inspection, key: &str) -> Result<Option<Check>, AttemptError> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        self.threads.run(async move { backend.inspect(inspection, &key).await }, || true).await
    }

    async fn directory(&self) -> Result<Option<Directory>, AttemptError> {
        let backend = self.backend.clone();
        self.threads.run(async move { backend.directory().await }, || true).await
    }

    fn keeps_versions(&self) -> Option<BoxFuture<'_, Result<bool, AttemptError>>> {
        // The future is lazy, so this only asks whether the backend has versioning.
        drop(self.backend.keeps_versions()?);
        let backend = self.backend.clone();
        let asking = async move { OptionFuture::from(backend.keeps_versions()).await.unwrap_or(Ok(false)) };
        Some(Box::pin(self.threads.run(asking, || true)))
    }

    fn credentials_end_ms(&self) -> Option<i64> {
        self.backend.credentials_end_ms()
    }

    fn lookup_allowance(&self) -> LookupAllowance {
        self.backend.lookup_allowance()
    }

    fn servers(&self) -> Vec<ServerStatus> {
        self.backend.servers()
    }

    fn is_degraded(&self) -> bool {
        self.backend.is_degraded()
    }
}

/// Polls `chunks` on `threads`, one chunk ahead of the consumer.
fn read_ahead(chunks: Chunks, threads: Pool) -> Chunks {
    let start = move |mut chunks: Chunks| {
        let threads = threads.clone();
        let next = async move { (chunks.next().await, chunks) };
        let mut running = Box::pin(maybe_done(async move { threads.run(next, || true).await }));
        // The first poll hands the future to the pool, where it continues by itself.
        let _ = running.as_mut().now_or_never();
        running
    };
    let first = start(chunks);
    let ahead = stream::unfold((Some(first), start), |(running, start)| async move {
        let mut running = running?;
        running.as_mut().await;
        let (chunk, rest) = running.as_mut().take_output()?;
        let chunk = chunk?;
        let next = chunk.is_ok().then(|| start(rest));
        Some((chunk, (next, start)))
    });
    ahead.boxed()
}

/// An upload to an isolated backend.
#[derive(Debug)]
struct IsolatedSession {
    session: Arc<dyn Session>,
    threads: Pool,
}

#[boxed]
impl Session for IsolatedSession {
    fn parallel(&self) -> usize {
        self.session.parallel()
    }

    async fn part(&self, index: u32, pieces: &[Bytes]) -> Result<(), AttemptError> {
        let (session, pieces) = (self.session.clone(), pieces.to_vec());
        self.threads.run(async move { session.part(index, &pieces).await }, || true).await
    }

    async fn complete(&self) -> Result<(), AttemptError> {
        let session = self.session.clone();
        self.threads.run(async move { session.complete().await }, || true).await
    }

    async fn abort(&self) -> Result<(), AttemptError> {
        let session = self.session.clone();
        self.threads.run(async move { session.abort().await }, || true).await
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::sync::mpsc::{Receiver, channel};
    use std::time::Duration;

    use super::*;
    use crate::error::ErrorKind;

    /// A backend whose object lookup blocks its thread until the test releases it.
    #[derive(Debug)]
    struct Blocking(Mutex<Receiver<()>>);

    #[boxed]
    impl Backend for Blocking {
        async fn head(&self, _: &str) -> Result<ObjectInfo, AttemptError> {
            let told = self.0.lock();
            let _ = told.recv_timeout(Duration::from_secs(20));
            Err(AttemptError::none(ErrorKind::NotFound, ""))
        }

        async fn put_new(&self, _: &str, _: &[Bytes], _: u32) -> Result<(), AttemptError> {
            unreachable!()
        }

        async fn replace(&self, _: &str, _: Bytes) -> Result<(), AttemptError> {
            unreachable!()
        }

        async fn begin(&self, _: &str, _: UploadPlan) -> Result<Arc<dyn Session>, AttemptError> {
            unreachable!()
        }

        async fn read(&self, _: &str, _: Option<Range<u64>>) -> Result<Read, AttemptError> {
            unreachable!()
        }

        async fn download(&self, _: &str, _: Range<u64>) -> Result<Body, AttemptError> {
            unreachable!()
        }

        async fn delete(&self, _: &str) -> Result<(), AttemptError> {
            unreachable!()
        }

        async fn list(&self, _: &str, _: Option<&str>) -> Result<Page, AttemptError> {
            unreachable!()
        }

        async fn orphans(&self, _: Option<&str>, _: i64) -> Result<Vec<Orphan>, AttemptError> {
            unreachable!()
        }

        async fn remove_orphan(&self, _: &Orphan) -> Result<(), AttemptError> {
            unreachable!()
        }
    }

    #[tokio::test]
    async fn a_caller_can_time_out_while_the_client_blocks() {
        let (go_on, told) = channel();
        let store = IsolatedBackend::new(Blocking(Mutex::new(told)), Pool::start("test").expect("threads"));
        let given_up = tokio::time::timeout(Duration::from_millis(10), store.head("x")).await;
        assert!(given_up.is_err(), "{given_up:?}");
        go_on.send(()).expect("it waits still");
    }
}
