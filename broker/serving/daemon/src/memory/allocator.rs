//! Controls when mimalloc returns freed memory to the kernel.

#![expect(unsafe_code, reason = "no library wraps these functions of mimalloc")]

use std::ffi::c_long;

use libmimalloc_sys::{mi_collect, mi_option_set_default, mi_option_t};

/// `mi_option_purge_delay`, for which the bindings have no constant.
const PURGE_DELAY: mi_option_t = 15;
/// Even a node that stays busy returns the memory of a past burst after this time.
const KEPT_MS: c_long = 600_000;

/// Keeps freed memory for reuse, unless the environment variable `MIMALLOC_PURGE_DELAY` is set.
pub(super) fn keep_freed_memory() {
    // SAFETY: The call stores one integer, before the threads that read it are started.
    unsafe { mi_option_set_default(PURGE_DELAY, KEPT_MS) }
}

/// Returns the memory that has been kept.
pub(super) fn release_freed_memory() {
    // SAFETY: Any thread may call this function at any time, and it affects only memory that is free.
    unsafe { mi_collect(true) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_has_the_number_and_the_default_of_the_purge_delay() {
        // SAFETY: No other test uses the options of mimalloc.
        let delay_ms = || unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        assert_eq!(delay_ms(), 1_000);
        keep_freed_memory();
        assert_eq!(delay_ms(), KEPT_MS);
    }
}
