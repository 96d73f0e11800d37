#![expect(unsafe_code, reason = "maps memory directly, because the allocator cannot be asked for huge pages")]

//! Memory on transparent huge pages, for large buffers of direct I/O.
//!
//! The kernel pins each page of a buffer, and passes each physically contiguous part to the device as a separate segment. A buffer of
//! 1 MiB has up to 256 segments on ordinary pages, and at most two on huge pages.

use std::ptr::{NonNull, null_mut};

use crate::BLOCK;

const HUGE_PAGE: usize = 2 << 20;

/// A mapping that is handed out from front to back, and released as a whole. Only the pages that were written take memory.
pub(crate) struct Arena {
    mapping: NonNull<u8>,
    /// The offset of the first huge page in the mapping.
    first: usize,
    used: usize,
}

// SAFETY: the mapping is owned by this value alone, and is not tied to a thread.
unsafe impl Send for Arena {}

impl Arena {
    /// The number of bytes that an arena can hand out.
    pub(crate) const BYTES: usize = 7 * HUGE_PAGE;
    const MAPPED_BYTES: usize = Self::BYTES + HUGE_PAGE;

    /// Returns `None` if the kernel refuses the mapping.
    pub(crate) fn map() -> Option<Self> {
        let (access, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        // SAFETY: an anonymous mapping at an address of the kernel's choice affects no existing memory.
        let address = unsafe { libc::mmap(null_mut(), Self::MAPPED_BYTES, access, flags, -1, 0) };
        let mapping = NonNull::new(address.cast::<u8>()).filter(|_| address != libc::MAP_FAILED)?;
        // SAFETY: the range is the mapping, and the advice does not change its contents. If it fails, the pages are ordinary ones.
        unsafe { libc::madvise(address, Self::MAPPED_BYTES, libc::MADV_HUGEPAGE) };
        Some(Self { mapping, first: address.addr().next_multiple_of(HUGE_PAGE) - address.addr(), used: 0 })
    }

    /// The number of bytes that were handed out.
    pub(crate) fn used(&self) -> usize {
        self.used
    }

    /// Hands out `bytes` at a block boundary, which stay valid until the arena is dropped.
    ///
    /// Returns `None` if they do not fit, or while the process has disabled huge pages, as an idle node does. Memory that is first
    /// written at such a time would stay on ordinary pages.
    pub(crate) fn take(&mut self, bytes: usize) -> Option<NonNull<u8>> {
        assert!(bytes.is_multiple_of(BLOCK), "an arena hands out whole blocks");
        if bytes > Self::BYTES - self.used || crate::sys::huge_pages_are_disabled() {
            return None;
        }
        // SAFETY: `first` is less than a huge page and `used` is at most `BYTES`, so the offset lies within the mapping.
        let start = unsafe { self.mapping.add(self.first + self.used) };
        self.used += bytes;
        Some(start)
    }
}

impl Drop for Arena {
    fn drop(&mut self) {
        // SAFETY: `map` has created this mapping, and the memory that was handed out is valid only until now.
        unsafe { libc::munmap(self.mapping.as_ptr().cast(), Self::MAPPED_BYTES) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_arena_begins_at_a_huge_page_and_hands_out_each_byte_once() {
        let mut arena = Arena::map().expect("a mapping");
        let first = arena.take(BLOCK).expect("it is empty").addr().get();
        assert_eq!(first % HUGE_PAGE, 0);
        assert!(arena.take(Arena::BYTES).is_none());
        assert_eq!(arena.take(Arena::BYTES - BLOCK).expect("the rest").addr().get(), first + BLOCK);
        assert!(arena.take(BLOCK).is_none());
    }
}
