//! The cache of decoded manifests. It keeps a short *page* of ranges for each reader, so that thousands of partitions can be read at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_image::ManifestBlock;
use parking_lot::Mutex;

use crate::manifest::codec::SealedRange;
use crate::sized_cache::SizedCache;

/// The manifest's block, and the end offset of the page.
type Key = (ManifestBlock, u64);
pub(crate) type Page = Arc<[SealedRange]>;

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

    pub(crate) fn clear(&self) {
        let mut state = self.0.lock();
        state.pages.clear();
        state.keys.clear();
    }

    pub(crate) fn get(&self, block: ManifestBlock, offset: u64) -> Option<Page> {
        let mut state = self.0.lock();
        let key = *state.keys.range((block, offset + 1)..).next().filter(|key| key.0 == block)?;
        let (_, page) = state.pages.get(&key)?;
        (page[0].range.first <= offset).then(|| Arc::clone(page))
    }

    pub(crate) fn insert(&self, block: ManifestBlock, page: &Page) {
        let key = (block, page[page.len() - 1].range.end);
        let bytes: usize = page.iter().map(|sealed| size_of_val(sealed) + size_of_val(&*sealed.blocks)).sum();
        let mut state = self.0.lock();
        for (evicted, _) in state.pages.insert(key, (key, Arc::clone(page)), bytes as u64) {
            state.keys.remove(&evicted);
        }
        state.keys.insert(key);
    }
}
