//! The memory allocators, and how long they keep freed pages.

mod trim;

use std::ffi::{c_int, c_long};
pub use trim::trim_periodically;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay` of `mimalloc.h`, for which the Rust bindings have no constant.
const PURGE_DELAY: c_int = 15;
/// mimalloc keeps freed pages for a second. Large requests free over 100 MiB in that time.
const SHORT_PURGE_DELAY_MS: c_long = 10;
/// With at least this much `--memory`, the unassigned memory can hold the pages freed in one second, and reusing those
/// pages saves page faults.
const AMPLE_MEMORY_BYTES: u64 = 4 << 30;

// SAFETY: these are the signatures in `mimalloc.h`. Both functions check the option and access one word of a static
// table. Other threads read that word without a lock, and either value is valid.
#[allow(unsafe_code)]
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// With a small `--memory`, returns freed pages to the system sooner. `MIMALLOC_PURGE_DELAY` overrides this.
pub fn configure(memory_bytes: u64) {
    if memory_bytes < AMPLE_MEMORY_BYTES {
        mi_option_set_default(PURGE_DELAY, SHORT_PURGE_DELAY_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test also checks that the purge delay has mimalloc's default of one second. That check fails if a new
    /// mimalloc release changes the option's number.
    #[test]
    fn allocator_returns_freed_pages_sooner_only_under_a_small_memory_limit() {
        configure(AMPLE_MEMORY_BYTES);
        assert_eq!(mi_option_get(PURGE_DELAY), 1_000);
        configure(512 << 20);
        assert_eq!(mi_option_get(PURGE_DELAY), SHORT_PURGE_DELAY_MS);
    }
}
