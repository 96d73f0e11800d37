//! The table of all streams and their listed ranges.
//!
//! A command changes thousands of streams of one leader, whose ids are scattered among those of other leaders. The table therefore
//! groups the streams by leader into copy-on-write pages, so that a command costs a tree operation for each page and not for each range.
//!
//! ```text
//!   leaders   stream -> leader
//!   pages     (leader, lower bound of the ids) -> | rows: streams, each with its newest range |
//!                                                 | buffer: the ranges of the last commits    |
//!                                                 | lists: the older ranges of each stream    |
//! ```
//!
//! The layout depends on a node's history, for example on when it loaded a snapshot. No query, comparison or encoding reveals it.

mod list;
mod page;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_types::{NodeId, StreamId};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use self::page::{Detached, Page, Ranges};
pub(crate) use self::page::{Entry, EntryMut};
use crate::entities::{CommittedRange, Partition, Stream};

/// New streams fill a page up to this size. A change of a single stream copies its whole page.
const PAGE_STREAMS: usize = 64;
/// A page is split above this size. The margin lets it receive moved partitions cheaply.
const MAX_PAGE_STREAMS: usize = 96;

type Leader = Option<NodeId>;
type PageKey = (Leader, StreamId);

/// The streams and their listed ranges. Cloning costs O(1).
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamTable {
    /// Derived from the partitions: whatever changes the leader of a partition calls [`follow_leader`](Self::follow_leader).
    leaders: OrdMap<StreamId, Leader>,
    /// No page is empty.
    pages: OrdMap<PageKey, Arc<Page>>,
    range_count: usize,
}

impl StreamTable {
    pub(crate) fn len(&self) -> usize {
        self.leaders.len()
    }

    pub(crate) fn range_count(&self) -> usize {
        self.range_count
    }

    pub(crate) fn leader(&self, id: StreamId) -> Leader {
        *self.leaders.get(&id)?
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<Entry<'_>> {
        self.find(id, None).map(|(_, entry)| entry)
    }

    pub(crate) fn get_mut(&mut self, id: StreamId) -> Option<EntryMut<'_>> {
        let (key, Entry { slot, .. }) = self.find(id, None)?;
        Some(EntryMut {
            page: Arc::make_mut(&mut self.pages[&key]),
            slot,
            range_count: &mut self.range_count,
        })
    }

    /// A stream's ranges that end after `from`, in offset order.
    pub(crate) fn ranges(&self, id: StreamId, from: u64) -> Ranges<'_> {
        ranges_of(self.get(id), from)
    }

    /// The ranges of all streams, in an unspecified order.
    pub(crate) fn all_ranges(&self) -> impl Iterator<Item = CommittedRange> {
        self.pages.values().flat_map(|page| page.entries()).flat_map(|entry| entry.ranges(0))
    }

    /// All streams with their leaders, by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Stream, Leader)> {
        let mut cursors = BTreeMap::new();
        self.leaders.iter().map(move |(&id, &leader)| {
            cursors.entry(leader).or_insert_with(|| self.cursor()).get(id).expect("each stream is in a page")
        })
    }

    pub(crate) fn cursor(&self) -> Cursor<'_> {
        Cursor { table: self, previous: None }
    }

    /// Calls `change` for each item whose stream exists, in order. Like a [`Cursor`], this is fastest with ascending ids of one leader.
    pub(crate) fn update<T>(
        &mut self,
        items: &[T],
        id_of: impl Fn(&T) -> StreamId,
        mut change: impl FnMut(EntryMut<'_>, &T),
    ) {
        let (mut items, mut leader) = (items, None);
        while let Some(item) = items.split_off_first() {
            let Some((key, Entry { mut slot, .. })) = self.find(id_of(item), leader) else { continue };
            let (page, range_count) = (Arc::make_mut(&mut self.pages[&key]), &mut self.range_count);
            change(EntryMut { page, slot, range_count }, item);
            while let [item, rest @ ..] = items
                && let Some(next) = page.slot_after(slot, id_of(item))
            {
                (items, slot) = (rest, next);
                change(EntryMut { page, slot, range_count }, item);
            }
            leader = key.0;
        }
    }

    /// Adds a new stream without ranges.
    pub(crate) fn insert(&mut self, stream: Stream, leader: Leader) {
        self.attach(Detached::new(stream), leader);
    }

    /// Removes a stream and its ranges.
    pub(crate) fn remove(&mut self, id: StreamId) {
        self.range_count -= self.ranges(id, 0).count();
        self.detach(id);
        self.leaders.remove(&id);
    }

    /// Moves the streams of a partition to the pages of its leader.
    pub(crate) fn follow_leader(&mut self, partition: &Partition) {
        self.set_leader(partition.data, partition.leader);
        self.set_leader(partition.meta, partition.leader);
    }

    fn set_leader(&mut self, id: StreamId, leader: Leader) {
        if self.leader(id) != leader
            && let Some(stream) = self.detach(id)
        {
            self.attach(stream, leader);
        }
    }

    /// Pairs the streams that may differ from an older table, by id. Pages that both tables share are skipped.
    pub(crate) fn compare<'a>(&'a self, older: &'a Self) -> Vec<Pair<'a>> {
        let mut pairs = Vec::new();
        for item in older.pages.diff(&self.pages) {
            if let DiffItem::Remove(_, page) | DiffItem::Update { old: (_, page), .. } = item {
                pairs.extend(page.entries().map(|it| Pair { id: it.stream().id, old: Some(it), new: None }));
            }
            if let DiffItem::Add(_, page) | DiffItem::Update { new: (_, page), .. } = item {
                pairs.extend(page.entries().map(|it| Pair { id: it.stream().id, old: None, new: Some(it) }));
            }
        }
        pairs.sort_unstable_by_key(|pair| pair.id);
        pairs.dedup_by(|other, pair| {
            if pair.id == other.id {
                (pair.old, pair.new) = (pair.old.or(other.old), pair.new.or(other.new));
            }
            pair.id == other.id
        });
        pairs
    }

    /// Locates a stream. A correct guess of its leader saves the lookup in the largest tree.
    fn find(&self, id: StreamId, guess: Leader) -> Option<(PageKey, Entry<'_>)> {
        let find_at = |leader| {
            let (key, page) = self.page_for(leader, id)?;
            Some((key, Entry { page, slot: page.slot_of(id)? }))
        };
        guess.and_then(|_| find_at(guess)).or_else(|| find_at(*self.leaders.get(&id)?))
    }

    fn page_for(&self, leader: Leader, id: StreamId) -> Option<(PageKey, &Page)> {
        let (key, page) = self.pages.get_prev(&(leader, id))?;
        (key.0 == leader).then_some((*key, page))
    }

    fn attach(&mut self, stream: Detached, leader: Leader) {
        let id = stream.id();
        self.leaders.insert(id, leader);
        let key = self.page_for(leader, id).map_or((leader, StreamId(0)), |(key, page)| {
            let last = page.id_at(page.len() - 1);
            if page.len() >= PAGE_STREAMS && last < id { (leader, StreamId(last.0 + 1)) } else { key }
        });
        let page = Arc::make_mut(self.pages.entry(key).or_default());
        page.insert(stream);
        if page.len() > MAX_PAGE_STREAMS {
            let mut upper = Page::default();
            page.move_tail(page.len() / 2, &mut upper);
            self.pages.insert((leader, upper.id_at(0)), Arc::new(upper));
        }
    }

    /// Takes a stream out of its page. The rest of the page joins the preceding page if it fits there.
    fn detach(&mut self, id: StreamId) -> Option<Detached> {
        let (key @ (leader, bound), Entry { slot, .. }) = self.find(id, None)?;
        let page = Arc::make_mut(&mut self.pages[&key]);
        let (stream, left) = (page.remove(slot), page.len());
        let preceding = bound.0.checked_sub(1).and_then(|below| self.page_for(leader, StreamId(below)));
        if left == 0 {
            self.pages.remove(&key);
        } else if let Some((preceding, _)) = preceding.filter(|(_, page)| page.len() + left <= PAGE_STREAMS) {
            let page = self.pages.remove(&key).expect("the page was looked up");
            Arc::unwrap_or_clone(page).move_tail(0, Arc::make_mut(&mut self.pages[&preceding]));
        }
        Some(stream)
    }
}

impl PartialEq for StreamTable {
    fn eq(&self, other: &Self) -> bool {
        !self.compare(other).iter().any(|pair| pair.streams_differ() || pair.ranges_differ())
    }
}

impl Eq for StreamTable {}

/// Looks up many streams. A lookup needs no tree operation if the stream is in the page of the previous one.
pub(crate) struct Cursor<'a> {
    table: &'a StreamTable,
    previous: Option<(Leader, Entry<'a>)>,
}

impl<'a> Cursor<'a> {
    /// A stream and its leader.
    pub(crate) fn get(&mut self, id: StreamId) -> Option<(&'a Stream, Leader)> {
        if let Some((leader, entry)) = &mut self.previous
            && let Some(slot) = entry.page.slot_after(entry.slot, id)
        {
            entry.slot = slot;
            return Some((entry.stream(), *leader));
        }
        let ((leader, _), entry) = self.table.find(id, self.previous.and_then(|(leader, _)| leader))?;
        self.previous = Some((leader, entry));
        Some((entry.stream(), leader))
    }
}

/// One stream in two tables, of which at least one has it.
#[derive(Clone, Copy)]
pub(crate) struct Pair<'a> {
    pub(crate) id: StreamId,
    pub(crate) old: Option<Entry<'a>>,
    pub(crate) new: Option<Entry<'a>>,
}

impl Pair<'_> {
    pub(crate) fn streams_differ(&self) -> bool {
        self.old.map(Entry::stream) != self.new.map(Entry::stream)
    }

    fn ranges_differ(&self) -> bool {
        ranges_of(self.old, 0).ne(ranges_of(self.new, 0))
    }

    /// The ranges that were added or changed.
    pub(crate) fn new_ranges(&self) -> impl Iterator<Item = CommittedRange> {
        unmatched(self.new, self.old, |new, old| new == old)
    }

    /// The old ranges at whose first offsets no range begins any more.
    pub(crate) fn removed_ranges(&self) -> impl Iterator<Item = CommittedRange> {
        unmatched(self.old, self.new, |old, new| old.first == new.first)
    }
}

/// The ranges of `entry` that match no range of `other`. Only ranges with the same first offset can match.
fn unmatched<'a>(
    entry: Option<Entry<'a>>,
    other: Option<Entry<'a>>,
    matches: impl Fn(&CommittedRange, &CommittedRange) -> bool,
) -> impl Iterator<Item = CommittedRange> {
    let mut others = ranges_of(other, 0).peekable();
    ranges_of(entry, 0).filter(move |range| {
        while others.next_if(|other| other.first < range.first).is_some() {}
        !others.peek().is_some_and(|other| matches(range, other))
    })
}

fn ranges_of(entry: Option<Entry<'_>>, from: u64) -> Ranges<'_> {
    entry.map(|entry| entry.ranges(from)).unwrap_or_default()
}
