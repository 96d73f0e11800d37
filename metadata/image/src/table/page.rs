//! A page of the stream table, and access to one of its streams.
//!
//! A commit copies the page's rows and its buffer, which are plain arrays. It shares the lists, and touches them only if the buffer is
//! full.

use std::ops::Range;
use std::sync::Arc;

use aquifer_types::StreamId;

use super::list::RangeList;
use crate::entities::{CommittedRange, Stream};

/// The capacity of a page's buffer, for each of its streams. A larger buffer is flushed less often, but each commit copies more.
const BUFFERED_PER_STREAM: usize = 4;

/// Streams of one leader, by id. A stream's position in the page is its *slot*.
///
/// In offset order, the ranges of a stream are those in its list, those in the buffer, and the one in its row.
#[derive(Debug, Default)]
pub(super) struct Page {
    rows: Vec<Row>,
    /// Ranges of all streams, in the order of their commits.
    buffer: Vec<CommittedRange>,
    /// The slot of each range in the buffer, so that a query need not read the ranges of other streams.
    buffer_slots: Vec<u8>,
    /// By slot.
    lists: Arc<Vec<RangeList>>,
}

#[derive(Debug, Clone, Copy)]
struct Row {
    stream: Stream,
    /// The number of its ranges in the buffer.
    buffered: usize,
    /// A checkpoint replaces its predecessor here, and so never reaches the buffer.
    newest: Option<CommittedRange>,
}

/// A stream with its ranges, outside any page.
pub(super) struct Detached(Row, RangeList);

impl Detached {
    pub(super) fn new(stream: Stream) -> Self {
        Self(Row { stream, buffered: 0, newest: None }, RangeList::default())
    }

    pub(super) fn id(&self) -> StreamId {
        self.0.stream.id
    }
}

impl Clone for Page {
    /// Reserves space for one range of each partition, because most copies are made for a commit.
    fn clone(&self) -> Self {
        let mut buffer = Vec::with_capacity(self.buffer.len() + self.rows.len().div_ceil(2));
        buffer.extend_from_slice(&self.buffer);
        let (rows, buffer_slots) = (self.rows.clone(), self.buffer_slots.clone());
        Self { rows, buffer, buffer_slots, lists: Arc::clone(&self.lists) }
    }
}

/// Pages are compared by identity, which tells the comparison of two tables what it can skip.
impl PartialEq for Page {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Page {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn id_at(&self, slot: usize) -> StreamId {
        self.rows[slot].stream.id
    }

    pub(super) fn slot_of(&self, id: StreamId) -> Option<usize> {
        self.rows.binary_search_by_key(&id, |row| row.stream.id).ok()
    }

    /// Like [`slot_of`](Self::slot_of), but faster if the stream closely follows the slot `previous`.
    pub(super) fn slot_after(&self, previous: usize, id: StreamId) -> Option<usize> {
        match &self.rows[previous..] {
            [_, next, ..] if next.stream.id == id => Some(previous + 1),
            [_, _, next, ..] if next.stream.id == id => Some(previous + 2),
            _ => self.slot_of(id),
        }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        (0..self.len()).map(|slot| Entry { page: self, slot })
    }

    pub(super) fn insert(&mut self, Detached(row, list): Detached) {
        let slot = self.rows.partition_point(|other| other.stream.id < row.stream.id);
        self.rows.insert(slot, row);
        Arc::make_mut(&mut self.lists).insert(slot, list);
        for other in &mut self.buffer_slots {
            *other += u8::from(usize::from(*other) >= slot);
        }
    }

    pub(super) fn remove(&mut self, slot: usize) -> Detached {
        self.flush();
        Detached(self.rows.remove(slot), Arc::make_mut(&mut self.lists).remove(slot))
    }

    /// Moves the streams from `slot` on to another page.
    pub(super) fn move_tail(&mut self, slot: usize, to: &mut Self) {
        while slot < self.len() {
            to.insert(self.remove(slot));
        }
    }

    /// Moves the buffered ranges to the lists.
    fn flush(&mut self) {
        if self.buffer.is_empty() {
            return;
        }
        let mut by_slot: Vec<_> = self.rows.iter().map(|row| Vec::with_capacity(row.buffered)).collect();
        for (range, slot) in self.buffer.iter().zip(&self.buffer_slots) {
            by_slot[usize::from(*slot)].push(*range);
        }
        (self.buffer, self.buffer_slots) = Default::default();
        for ((row, list), ranges) in self.rows.iter_mut().zip(Arc::make_mut(&mut self.lists)).zip(by_slot) {
            list.append(&ranges);
            row.buffered = 0;
        }
    }
}

/// A stream with its listed ranges.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(super) page: &'a Page,
    pub(super) slot: usize,
}

impl<'a> Entry<'a> {
    pub(crate) fn stream(self) -> &'a Stream {
        &self.page.rows[self.slot].stream
    }

    /// The ranges that end after `from`, in offset order.
    pub(crate) fn ranges(self, from: u64) -> Ranges<'a> {
        let Self { page, slot } = self;
        let row = &page.rows[slot];
        let mut ranges =
            Ranges { newest: row.newest.as_ref().filter(|it| it.end > from), ..Ranges::default() };
        if row.newest.is_none_or(|newest| newest.first > from) {
            (ranges.front, ranges.chunks) = page.lists[slot].after(from);
            if row.buffered > 0 {
                (ranges.buffered, ranges.selection) = (0..page.buffer.len(), Some((self, from)));
            }
        }
        ranges
    }
}

/// Iterates over ranges of one stream. The fields hold the remaining ranges, in offset order.
#[derive(Default)]
pub(crate) struct Ranges<'a> {
    front: &'a [CommittedRange],
    chunks: &'a [Arc<[CommittedRange]>],
    back: &'a [CommittedRange],
    /// Positions in the buffer.
    buffered: Range<usize>,
    /// The stream whose buffered ranges are wanted, and the offset after which they must end.
    selection: Option<(Entry<'a>, u64)>,
    newest: Option<&'a CommittedRange>,
}

fn select(selection: Option<(Entry<'_>, u64)>, at: usize) -> Option<&CommittedRange> {
    let (Entry { page, slot }, from) = selection?;
    (usize::from(page.buffer_slots[at]) == slot && page.buffer[at].end > from).then(|| &page.buffer[at])
}

impl Iterator for Ranges<'_> {
    type Item = CommittedRange;

    #[inline]
    fn next(&mut self) -> Option<CommittedRange> {
        if self.front.is_empty() {
            self.front =
                self.chunks.split_off_first().map_or_else(|| std::mem::take(&mut self.back), Arc::as_ref);
        }
        let buffered = || self.buffered.find_map(|at| select(self.selection, at));
        self.front.split_off_first().or_else(buffered).or_else(|| self.newest.take()).copied()
    }
}

impl DoubleEndedIterator for Ranges<'_> {
    fn next_back(&mut self) -> Option<CommittedRange> {
        if self.back.is_empty() {
            self.back =
                self.chunks.split_off_last().map_or_else(|| std::mem::take(&mut self.front), Arc::as_ref);
        }
        let buffered = || self.buffered.by_ref().rev().find_map(|at| select(self.selection, at));
        self.newest.take().or_else(buffered).or_else(|| self.back.split_off_last()).copied()
    }
}

/// A stream that is being changed. The caller maintains the totals in [`Stream`].
pub(crate) struct EntryMut<'a> {
    pub(super) page: &'a mut Page,
    pub(super) slot: usize,
    /// The number of ranges in the table.
    pub(super) range_count: &'a mut usize,
}

impl EntryMut<'_> {
    pub(crate) fn stream(&mut self) -> &mut Stream {
        &mut self.page.rows[self.slot].stream
    }

    /// The ranges that end after `from`, in offset order.
    pub(crate) fn ranges(&self, from: u64) -> Ranges<'_> {
        Entry { page: self.page, slot: self.slot }.ranges(from)
    }

    /// Adds a range that follows all others.
    pub(crate) fn push(&mut self, range: CommittedRange) {
        *self.range_count += 1;
        let page = &mut *self.page;
        let Some(previous) = page.rows[self.slot].newest.replace(range) else { return };
        page.rows[self.slot].buffered += 1;
        page.buffer.push(previous);
        page.buffer_slots.push(u8::try_from(self.slot).expect("a page has fewer than 256 streams"));
        if page.buffer.len() >= BUFFERED_PER_STREAM * page.len() {
            page.flush();
        }
    }

    /// Replaces the ranges that begin within `offsets` with ranges that do so too.
    pub(crate) fn replace(&mut self, offsets: Range<u64>, new: &[CommittedRange]) {
        self.page.flush();
        let list = &mut Arc::make_mut(&mut self.page.lists)[self.slot];
        list.append(self.page.rows[self.slot].newest.take_if(|it| it.first < offsets.end).as_slice());
        *self.range_count = *self.range_count + new.len() - list.replace(offsets, new);
    }

    /// Removes the ranges that end at or before `offset`, and passes them to `removed` in offset order.
    pub(crate) fn remove_until(&mut self, offset: u64, mut removed: impl FnMut(&CommittedRange)) {
        let row = &mut self.page.rows[self.slot];
        if row.buffered > 0 || !self.page.lists[self.slot].is_empty() {
            if let Some(last) = self.ranges(0).take_while(|range| range.end <= offset).inspect(removed).last()
            {
                self.replace(0..last.end, &[]);
            }
        } else if let Some(only) = row.newest.take_if(|range| range.end <= offset) {
            *self.range_count -= 1;
            removed(&only);
        }
    }
}
