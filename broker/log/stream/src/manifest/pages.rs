//! The cache of decoded manifests. It keeps a short *page* of ranges for each reader, so that thousands of partitions can be read at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_image::{Manifest, ManifestBlock};
use parking_lot::Mutex;

use super::codec::SealedRange;
use super::load::load;
use crate::ReadError;
use crate::shared::Shared;
use crate::sized_cache::SizedCache;

const RANGES_PER_PAGE: usize = 64;

/// The manifest's block, and the end offset of the page.
type Key = (ManifestBlock, u64);
type Page = Arc<[SealedRange]>;

#[derive(Debug)]
pub(crate) struct PageCache(Mutex<State>);

#[derive(Debug)]
struct State {
    pages: SizedCache<Key, (Key, Page)>,
    /// The keys of `pages` in order, for lookups by offset.
    keys: BTreeSet<Key>,
}

impl PageCache {
    pub(crate) fn new(budget: u64) -> Self {
        Self(Mutex::new(State { pages: SizedCache::new(budget), keys: BTreeSet::new() }))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.lock().pages.bytes()
    }

    #[cfg(test)]
    pub(crate) fn clear(&self) {
        let mut state = self.0.lock();
        state.pages.clear();
        state.keys.clear();
    }

    fn get(&self, block: ManifestBlock, offset: u64) -> Option<Page> {
        let mut state = self.0.lock();
        let key = *state.keys.range((block, offset + 1)..).next().filter(|key| key.0 == block)?;
        let (_, page) = state.pages.get(&key)?;
        (page[0].range.first <= offset).then(|| Arc::clone(page))
    }

    fn insert(&self, block: ManifestBlock, page: &Page) {
        let key = (block, page[page.len() - 1].range.end);
        let bytes: usize = page.iter().map(|sealed| size_of_val(sealed) + size_of_val(&*sealed.blocks)).sum();
        let mut state = self.0.lock();
        for (evicted, _) in state.pages.insert(key, (key, Arc::clone(page)), bytes as u64) {
            state.keys.remove(&evicted);
        }
        state.keys.insert(key);
    }
}

/// Consecutive ranges of a manifest, one of which contains `offset`. Some of the others may have been unsealed since they were cached.
pub(super) async fn page(shared: &Arc<Shared>, manifest: &Manifest, offset: u64) -> Result<Page, ReadError> {
    let cache = &shared.cold.pages;
    if let Some(page) = cache.get(manifest.block, offset) {
        return Ok(page);
    }
    let ranges = load(shared, manifest).await?;
    let page =
        ranges.into_iter().skip_while(|sealed| sealed.range.end <= offset).take(RANGES_PER_PAGE).collect();
    cache.insert(manifest.block, &page);
    Ok(page)
}
