//! The backend through which a process accesses a [`SimulatedStore`].

use std::collections::BTreeMap;
use std::future::pending;
use std::ops::Range;
use std::sync::Arc;

use aquifer_runtime::boxed;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::time::sleep_until;

use super::{Backend, Body, Orphan, Page, Read, Session, UploadPlan, windows};
use crate::error::{AttemptError, ErrorKind};
use crate::simulated::{Request, SimulatedOutcome, SimulatedStore, Write};
use crate::store::ObjectInfo;

/// Objects in one page of a listing, as with S3.
const PAGE: usize = 1000;
/// The size of the chunks of a download. A fault can interrupt it before each chunk.
const CHUNK_BYTES: u64 = 1 << 20;

/// The store as one process reaches it.
#[derive(Debug)]
pub(crate) struct SimulatedBackend {
    store: SimulatedStore,
    process: u64,
}

impl SimulatedBackend {
    pub(crate) fn new(store: SimulatedStore, process: u64) -> Self {
        Self { store, process }
    }

    /// Simulates the latency and faults of a read-only request.
    async fn ask(&self, request: Request) -> Result<(), AttemptError> {
        match self.store.request(self.process, request) {
            SimulatedOutcome::Refused(kind) => Err(AttemptError::none(kind, "simulated refusal")),
            SimulatedOutcome::Silent => pending().await,
            SimulatedOutcome::Arrives { at, answered } => {
                sleep_until(at).await;
                if answered { Ok(()) } else { pending().await }
            }
        }
    }

    async fn write(&self, request: Request, write: Write) -> Result<(), AttemptError> {
        match self.store.request(self.process, request) {
            SimulatedOutcome::Refused(kind) => Err(AttemptError::none(kind, "simulated refusal")),
            SimulatedOutcome::Silent => pending().await,
            SimulatedOutcome::Arrives { at, answered } => {
                // From here on, the write takes effect even if the caller stops waiting.
                let result = self.store.issue(at, write);
                sleep_until(at).await;
                self.store.settle();
                if !answered || self.store.is_dead(self.process) {
                    return pending().await;
                }
                result.lock().take().expect("its time has come")
            }
        }
    }
}

fn length(parts: &[Bytes]) -> usize {
    parts.iter().map(Bytes::len).sum()
}

fn put(key: &str, parts: &[Bytes]) -> Write {
    let mut bytes = BytesMut::with_capacity(length(parts));
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    Write::Put { key: key.to_owned(), bytes: bytes.freeze(), replaces: false }
}

fn not_found(key: &str) -> AttemptError {
    AttemptError::none(ErrorKind::NotFound, format!("no object {key}"))
}

#[boxed]
impl Backend for SimulatedBackend {
    async fn put_new(&self, key: &str, parts: &[Bytes], _attempt: u32) -> Result<(), AttemptError> {
        self.write(Request::Put { bytes: length(parts) }, put(key, parts)).await
    }

    async fn replace(&self, key: &str, bytes: Bytes) -> Result<(), AttemptError> {
        let request = Request::Put { bytes: bytes.len() };
        self.write(request, Write::Put { key: key.to_owned(), bytes, replaces: true }).await
    }

    async fn begin(&self, key: &str, _: UploadPlan) -> Result<Arc<dyn Session>, AttemptError> {
        self.ask(Request::Other).await?;
        let backend = Self::new(self.store.clone(), self.process);
        Ok(Arc::new(SimulatedSession { backend, key: key.to_owned(), parts: Mutex::default() }))
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Read, AttemptError> {
        self.ask(Request::Get).await?;
        if self.store.is_unreadable(key) {
            return Err(AttemptError::none(ErrorKind::Unavailable, "simulated refusal"));
        }
        let (bytes, _) = self.store.object(key).ok_or_else(|| not_found(key))?;
        let object_size = bytes.len() as u64;
        let range = range.unwrap_or(0..object_size);
        let (start, end) = (range.start.min(object_size) as usize, range.end.min(object_size) as usize);
        self.store.count_read(end - start);
        Ok(Read { bytes: bytes.slice(start..end), object_size })
    }

    async fn download(&self, key: &str, range: Range<u64>) -> Result<Body, AttemptError> {
        self.ask(Request::Get).await?;
        let (bytes, _) = self.store.object(key).ok_or_else(|| not_found(key))?;
        let object_size = bytes.len() as u64;
        let (store, process) = (self.store.clone(), self.process);
        let range = range.start.min(object_size)..range.end.min(object_size);
        let chunks = windows(range, CHUNK_BYTES, move |window| {
            let (store, chunk) = (store.clone(), bytes.slice(window.start as usize..window.end as usize));
            async move {
                match store.transfer(process) {
                    Some(true) => store.count_read(chunk.len()),
                    Some(false) => return Err(AttemptError::none(ErrorKind::Unavailable, "simulated reset")),
                    None => pending().await,
                }
                Ok(chunk)
            }
        });
        Ok(Body { chunks, object_size })
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, AttemptError> {
        self.ask(Request::Other).await?;
        let (bytes, modified_ms) = self.store.object(key).ok_or_else(|| not_found(key))?;
        Ok(ObjectInfo { key: key.to_owned(), size: bytes.len() as u64, modified_ms })
    }

    async fn delete(&self, key: &str) -> Result<(), AttemptError> {
        self.write(Request::Delete, Write::Delete { key: key.to_owned() }).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, AttemptError> {
        self.ask(Request::List).await?;
        let mut objects = self.store.list(prefix, after, PAGE + 1);
        let more = objects.len() > PAGE;
        objects.truncate(PAGE);
        Ok(Page { objects, more })
    }

    async fn orphans(&self, _key: Option<&str>, _before_ms: i64) -> Result<Vec<Orphan>, AttemptError> {
        self.ask(Request::List).await.map(|()| Vec::new())
    }

    async fn remove_orphan(&self, _orphan: &Orphan) -> Result<(), AttemptError> {
        self.ask(Request::Other).await
    }
}

/// Buffers the parts in the process, and sends them when the upload completes.
#[derive(Debug)]
struct SimulatedSession {
    backend: SimulatedBackend,
    key: String,
    parts: Mutex<BTreeMap<u32, Vec<Bytes>>>,
}

#[boxed]
impl Session for SimulatedSession {
    fn parallel(&self) -> usize {
        2
    }

    async fn part(&self, index: u32, pieces: &[Bytes]) -> Result<(), AttemptError> {
        self.backend.ask(Request::Put { bytes: length(pieces) }).await?;
        self.parts.lock().insert(index, pieces.to_vec());
        Ok(())
    }

    async fn complete(&self) -> Result<(), AttemptError> {
        let parts: Vec<Bytes> = self.parts.lock().values().flatten().cloned().collect();
        self.backend.write(Request::Other, put(&self.key, &parts)).await
    }

    async fn abort(&self) -> Result<(), AttemptError> {
        self.parts.lock().clear();
        Ok(())
    }
}
