#![expect(
    unsafe_code,
    reason = "O_DIRECT needs memory at a 4 KiB boundary, which std's vectors do not promise"
)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut, RangeInclusive};
use std::os::fd::AsRawFd;
use std::ptr::{NonNull, copy_nonoverlapping};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::BLOCK;
use crate::arena::Arena;

/// The capacities of the buffers that come from a pool's [`Arena`] while it has space.
const ARENA_CAPACITIES: RangeInclusive<usize> = 256 << 10..=1 << 20;

/// Memory for one I/O: starts at a [`BLOCK`] boundary, its capacity is whole blocks, and it goes back
/// to its [`BufferPool`] when dropped.
///
/// To avoid needless zeroing, the buffer tracks how much of its memory is initialized, including by earlier
/// uses. Its length never exceeds that.
pub struct AlignedBuf {
    memory: Memory,
    capacity: usize,
    len: usize,
    pool: Arc<Shelves>,
}

impl AlignedBuf {
    fn layout(capacity: usize) -> Layout {
        Layout::from_size_align(capacity, BLOCK)
            .expect("a shelf's capacity is small and BLOCK a power of two")
    }

    fn allocate(capacity: usize, pool: Arc<Shelves>) -> Self {
        let layout = Self::layout(capacity);
        assert!(layout.size() > 0, "a buffer has at least one block");
        // SAFETY: the layout's size is not zero, as asserted above.
        let start = unsafe { alloc(layout) };
        let Some(start) = NonNull::new(start) else { handle_alloc_error(layout) };
        Self { memory: Memory { start, written: 0, in_arena: false }, capacity, len: 0, pool }
    }

    /// The capacity in bytes.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Appends `bytes`.
    ///
    /// # Panics
    /// If they do not fit.
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        let end = self.end_of(bytes.len());
        // SAFETY: the target lies within the capacity, as just checked, and is borrowed by nobody else.
        unsafe { copy_nonoverlapping(bytes.as_ptr(), self.memory.start.as_ptr().add(self.len), bytes.len()) };
        self.grow_to(end);
    }

    /// Appends `count` zeros.
    ///
    /// # Panics
    /// If they do not fit.
    pub fn extend_zeros(&mut self, count: usize) {
        let end = self.end_of(count);
        // SAFETY: as in `extend_from_slice`.
        unsafe { self.memory.start.as_ptr().add(self.len).write_bytes(0, count) };
        self.grow_to(end);
    }

    /// Appends at most `count` bytes of a file from `position`, and returns the number of bytes read.
    ///
    /// # Errors
    /// The read failed.
    ///
    /// # Panics
    /// If they do not fit.
    pub fn extend_from_file(&mut self, file: &File, position: u64, count: usize) -> io::Result<usize> {
        let end = self.end_of(count);
        let position = libc::off_t::try_from(position).map_err(io::Error::other)?;
        // SAFETY: as in `extend_from_slice`; the kernel writes `count` bytes at most, and is done when this returns.
        let read = unsafe {
            libc::pread(file.as_raw_fd(), self.memory.start.as_ptr().add(self.len).cast(), count, position)
        };
        let read = usize::try_from(read).map_err(|_| io::Error::last_os_error())?;
        self.grow_to(end - count + read);
        Ok(read)
    }

    /// Sets the length; bytes beyond the old one are zeros, or whatever an earlier use left there.
    ///
    /// # Panics
    /// If `len` exceeds the capacity.
    pub fn set_len(&mut self, len: usize) {
        let written = self.memory.written;
        if len > written {
            self.len = written;
            self.extend_zeros(len - written);
        }
        self.len = len;
    }

    /// Where the buffer ends once `count` more bytes are in it.
    fn end_of(&self, count: usize) -> usize {
        let end = self.len.saturating_add(count);
        assert!(end <= self.capacity, "{end} bytes do not fit into a buffer of {}", self.capacity);
        end
    }

    /// Everything before `end` was written.
    fn grow_to(&mut self, end: usize) {
        self.len = end;
        self.memory.written = self.memory.written.max(end);
    }

    /// The first byte's address, for the kernel to read from.
    pub(crate) fn address(&self) -> *const u8 {
        self.memory.start.as_ptr()
    }

    /// The first byte's address, for the kernel to write to.
    pub(crate) fn address_mut(&mut self) -> *mut u8 {
        self.memory.start.as_ptr()
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the memory is valid for `capacity >= len` bytes, the first `written >= len` of them were written, and only `&mut self`
        // can change them.
        unsafe { std::slice::from_raw_parts(self.memory.start.as_ptr(), self.len) }
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `&mut self` makes this the only reference.
        unsafe { std::slice::from_raw_parts_mut(self.memory.start.as_ptr(), self.len) }
    }
}

impl AsRef<[u8]> for AlignedBuf {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for AlignedBuf {
    fn drop(&mut self) {
        if !self.pool.put_back(self.memory, self.capacity) {
            // SAFETY: the pool takes all memory of its arena back. This was therefore allocated by `allocate` with the same layout,
            // and is not used after this.
            unsafe { dealloc(self.memory.start.as_ptr(), Self::layout(self.capacity)) };
        }
    }
}

impl fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuf({} of {} bytes)", self.len, self.capacity)
    }
}

/// Reusable buffers, grouped by size. A newly allocated megabyte costs 256 page faults.
///
/// Cheap to clone. Taking a buffer never waits or fails. The pool limits only its idle memory
/// ([`BufferPool::KEPT_BYTES`] by default); callers must limit the memory in use.
#[derive(Clone, Debug)]
pub struct BufferPool(Arc<Shelves>);

impl BufferPool {
    /// The maximum idle memory of an ordinary pool.
    pub const KEPT_BYTES: usize = 16 << 20;

    /// An empty pool.
    pub fn new() -> Self {
        Self::keeping(Self::KEPT_BYTES)
    }

    /// An empty pool with this much idle memory at most.
    pub fn keeping(limit: usize) -> Self {
        Self(Arc::new(Shelves(Mutex::new(PooledBuffers { limit, ..PooledBuffers::default() }))))
    }

    /// An empty buffer (length 0) for at least `bytes`.
    pub fn take(&self, bytes: usize) -> AlignedBuf {
        let capacity = bytes.max(1).next_multiple_of(BLOCK).next_power_of_two();
        let kept = self.0.take(capacity);
        match kept {
            Some(memory) => AlignedBuf { memory, capacity, len: 0, pool: self.0.clone() },
            None => AlignedBuf::allocate(capacity, self.0.clone()),
        }
    }

    /// A buffer of `bytes` zeros.
    pub fn zeros(&self, bytes: usize) -> AlignedBuf {
        let mut buffer = self.take(bytes);
        buffer.extend_zeros(bytes);
        buffer
    }
}

impl Default for BufferPool {
    fn default() -> Self {
        Self::new()
    }
}

/// Memory of one buffer, in use or on a shelf.
#[derive(Clone, Copy)]
struct Memory {
    start: NonNull<u8>,
    /// How many of its first bytes were ever written.
    written: usize,
    /// Whether it is a part of the pool's arena. Each buffer keeps its pool, and thus the arena, alive.
    in_arena: bool,
}

// SAFETY: the memory is owned by one buffer or one shelf alone, like a `Box<[u8]>`; nothing in it is tied to a thread.
unsafe impl Send for Memory {}
// SAFETY: a shared reference only reads plain bytes; writing needs `&mut AlignedBuf`.
unsafe impl Sync for Memory {}

struct Shelves(Mutex<PooledBuffers>);

#[derive(Default)]
struct PooledBuffers {
    limit: usize,
    /// The size of the shelved buffers that are not a part of the arena.
    allocated_bytes: usize,
    /// Shelf `n` holds buffers of `BLOCK << n` bytes. Those of the arena are at its back, and are taken first.
    shelves: Vec<VecDeque<Memory>>,
    /// Mapped when it is first needed.
    arena: Option<Arena>,
}

impl PooledBuffers {
    /// The memory that the pool would hold if no buffer were in use.
    fn bytes(&self) -> usize {
        self.allocated_bytes + self.arena.as_ref().map_or(0, Arena::used)
    }

    fn take_shelved(&mut self, capacity: usize) -> Option<Memory> {
        let memory = self.shelves.get_mut(shelf(capacity))?.pop_back()?;
        if !memory.in_arena {
            self.allocated_bytes -= capacity;
        }
        Some(memory)
    }

    fn take_from_arena(&mut self, capacity: usize) -> Option<Memory> {
        if !ARENA_CAPACITIES.contains(&capacity) || self.bytes() + capacity > self.limit {
            return None;
        }
        self.arena = self.arena.take().or_else(Arena::map);
        Some(Memory { start: self.arena.as_mut()?.take(capacity)?, written: 0, in_arena: true })
    }
}

impl Shelves {
    fn take(&self, capacity: usize) -> Option<Memory> {
        let mut kept = self.0.lock();
        let shelved = kept.take_shelved(capacity);
        if shelved.is_some_and(|memory| memory.in_arena) {
            return shelved;
        }
        let Some(memory) = kept.take_from_arena(capacity) else { return shelved };
        if let Some(replaced) = shelved {
            // SAFETY: it was on the shelf of this capacity, is not a part of the arena, and nobody else holds it.
            unsafe { dealloc(replaced.start.as_ptr(), AlignedBuf::layout(capacity)) };
        }
        Some(memory)
    }

    fn put_back(&self, memory: Memory, capacity: usize) -> bool {
        let mut kept = self.0.lock();
        if !memory.in_arena && kept.bytes() + capacity > kept.limit {
            return false;
        }
        let shelf = shelf(capacity);
        if kept.shelves.len() <= shelf {
            kept.shelves.resize_with(shelf + 1, VecDeque::new);
        }
        if !memory.in_arena {
            kept.allocated_bytes += capacity;
        }
        if !memory.in_arena && ARENA_CAPACITIES.contains(&capacity) {
            kept.shelves[shelf].push_front(memory);
        } else {
            kept.shelves[shelf].push_back(memory);
        }
        true
    }
}

impl Drop for Shelves {
    fn drop(&mut self) {
        let kept = self.0.get_mut();
        for (shelf, buffers) in kept.shelves.iter_mut().enumerate() {
            for memory in buffers.drain(..).filter(|memory| !memory.in_arena) {
                // SAFETY: a buffer on shelf `n` was allocated with the layout of `BLOCK << n` bytes, and
                // nobody else holds it.
                unsafe { dealloc(memory.start.as_ptr(), AlignedBuf::layout(BLOCK << shelf)) };
            }
        }
    }
}

impl fmt::Debug for Shelves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kept = self.0.lock();
        write!(f, "Shelves({} bytes kept)", kept.bytes())
    }
}

fn shelf(capacity: usize) -> usize {
    debug_assert!(capacity.is_power_of_two() && capacity >= BLOCK);
    (capacity / BLOCK).trailing_zeros() as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_start_at_a_block_and_come_back_from_the_pool() {
        let pool = BufferPool::new();
        let mut first = pool.take(5_000);
        assert_eq!(first.capacity(), 2 * BLOCK);
        assert_eq!(first.address() as usize % BLOCK, 0);
        first.extend_from_slice(b"abc");
        first.extend_zeros(2);
        assert_eq!(&*first, b"abc\0\0");
        let address = first.address() as usize;
        drop(first);
        let again = pool.take(8_000);
        assert_eq!((again.address() as usize, again.len()), (address, 0));
    }

    #[test]
    fn set_len_never_exposes_uninitialized_bytes() {
        let pool = BufferPool::new();
        let mut first = pool.take(BLOCK);
        first.extend_from_slice(&[7; 10]);
        first.set_len(4);
        first.set_len(12);
        assert_eq!(&*first, [7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 0, 0]);
        drop(first);
        let mut again = pool.take(BLOCK);
        again.set_len(20);
        assert_eq!((&again[..10], &again[10..]), (&[7; 10][..], &[0; 10][..]));
    }

    #[test]
    fn a_read_from_a_file_appends_to_the_buffer() {
        let mut file = tempfile::tempfile().expect("a file");
        std::io::Write::write_all(&mut file, b"0123456789").expect("written");
        let mut buffer = BufferPool::new().take(BLOCK);
        buffer.extend_from_slice(b"ab");
        assert_eq!(buffer.extend_from_file(&file, 7, 100).expect("read"), 3);
        assert_eq!(buffer.extend_from_file(&file, 10, 100).expect("read"), 0);
        assert_eq!(&*buffer, b"ab789");
    }

    #[test]
    fn the_pool_retains_a_limited_number_of_bytes() {
        let pool = BufferPool::new();
        let buffers: Vec<_> = (0..40).map(|_| pool.take(1 << 20)).collect();
        drop(buffers);
        assert_eq!(pool.0.0.lock().bytes(), BufferPool::KEPT_BYTES);
    }

    #[test]
    fn large_buffers_come_from_the_arena_first_and_outlive_their_pool() {
        let pool = BufferPool::new();
        let filled = |number: u8| {
            let mut buffer = pool.take(1 << 20);
            buffer.extend_from_slice(&vec![number; 1 << 20]);
            buffer
        };
        for _ in 0..2 {
            let buffers: Vec<_> = (0..20).map(filled).collect();
            let in_arena = buffers.iter().take_while(|buffer| buffer.memory.in_arena).count();
            assert_eq!(in_arena, Arena::BYTES >> 20);
            assert!(buffers.iter().zip(0..).all(|(buffer, number)| **buffer == vec![number; 1 << 20]));
        }
        assert!(!pool.take(BLOCK).memory.in_arena);
        let last = filled(9);
        drop(pool);
        assert!(*last == vec![9; 1 << 20]);
    }

    #[test]
    fn a_large_buffer_from_the_time_without_huge_pages_is_replaced() {
        let pool = BufferPool::new();
        drop(AlignedBuf::allocate(1 << 20, pool.0.clone()));
        assert!(pool.take(1 << 20).memory.in_arena);
        assert_eq!(pool.0.0.lock().bytes(), 1 << 20);
    }

    #[test]
    #[should_panic(expected = "do not fit")]
    fn a_buffer_does_not_grow() {
        BufferPool::new().take(1).extend_zeros(BLOCK + 1);
    }
}
