use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use aquifer_runtime::boxed;
use bytes::Bytes;
use object_store::memory::InMemory;
use object_store::{ObjectStore, PutMode};
use parking_lot::Mutex;

use super::{Backend, Body, Orphan, Page, Read, Session, UploadPlan, object};
use crate::error::AttemptError;
use crate::store::ObjectInfo;

/// Objects in this process's memory, gone with it. For tests and simulations.
#[derive(Debug, Default)]
pub(crate) struct MemoryBackend {
    objects: Arc<InMemory>,
}

#[boxed]
impl Backend for MemoryBackend {
    async fn put_new(&self, key: &str, parts: &[Bytes], _attempt: u32) -> Result<(), AttemptError> {
        put_new(&self.objects, key, parts).await
    }

    async fn replace(&self, key: &str, content: Bytes) -> Result<(), AttemptError> {
        let put = self.objects.put_opts(&object::path(key), content.into(), PutMode::Overwrite.into()).await;
        put.map(drop).map_err(|error| object::failure(&error))
    }

    async fn begin(&self, key: &str, _: UploadPlan) -> Result<Arc<dyn Session>, AttemptError> {
        let (objects, key) = (Arc::clone(&self.objects), key.to_owned());
        Ok(Arc::new(MemorySession { objects, key, parts: Mutex::default() }))
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Read, AttemptError> {
        object::read(&*self.objects, key, range).await
    }

    async fn download(&self, key: &str, range: Range<u64>) -> Result<Body, AttemptError> {
        object::download(&*self.objects, key, range).await
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, AttemptError> {
        object::head(&*self.objects, key).await
    }

    async fn delete(&self, key: &str) -> Result<(), AttemptError> {
        object::delete(&*self.objects, key).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, AttemptError> {
        object::list(&*self.objects, prefix, after).await
    }

    async fn orphans(&self, _key: Option<&str>, _before_ms: i64) -> Result<Vec<Orphan>, AttemptError> {
        Ok(Vec::new())
    }

    async fn remove_orphan(&self, _orphan: &Orphan) -> Result<(), AttemptError> {
        Ok(())
    }
}

async fn put_new(objects: &InMemory, key: &str, parts: &[Bytes]) -> Result<(), AttemptError> {
    let put = objects.put_opts(&object::path(key), object::payload(parts), PutMode::Create.into()).await;
    put.map(drop).map_err(|error| object::failure(&error))
}

#[derive(Debug)]
struct MemorySession {
    objects: Arc<InMemory>,
    key: String,
    parts: Mutex<BTreeMap<u32, Vec<Bytes>>>,
}

#[boxed]
impl Session for MemorySession {
    fn parallel(&self) -> usize {
        2
    }

    async fn part(&self, index: u32, pieces: &[Bytes]) -> Result<(), AttemptError> {
        self.parts.lock().insert(index, pieces.to_vec());
        Ok(())
    }

    async fn complete(&self) -> Result<(), AttemptError> {
        let parts: Vec<Bytes> = self.parts.lock().values().flatten().cloned().collect();
        put_new(&self.objects, &self.key, &parts).await
    }

    async fn abort(&self) -> Result<(), AttemptError> {
        self.parts.lock().clear();
        Ok(())
    }
}
