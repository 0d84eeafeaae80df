//! A thread-local pool of buffers. A recently used buffer is likely to still be in the CPU cache.
//!
//! The allocator would hand out a different block each time, so a Query of 100 KB would miss the cache on every write.

use bytes::Bytes;
use std::cell::RefCell;

/// Capacity of each pooled buffer, in bytes.
pub(super) const BUFFER_BYTES: usize = 16 * 1024;
/// Maximum number of buffers pooled per thread. Together they fill half of a small L2 cache.
const POOLED_MAX: usize = 16;

thread_local!(static POOL: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) });

/// Returns the most recently recycled buffer, or a new one if the pool is empty. The buffer is empty.
pub(super) fn buffer() -> Vec<u8> {
    POOL.with_borrow_mut(Vec::pop).unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
}

/// Converts a filled buffer to `Bytes`. If its capacity is [`BUFFER_BYTES`], it is recycled into the pool of the thread
/// that drops the last clone.
pub(super) fn freeze(buffer: Vec<u8>) -> Bytes {
    if buffer.capacity() == BUFFER_BYTES { Bytes::from_owner(PooledBuffer(buffer)) } else { buffer.into() }
}

struct PooledBuffer(Vec<u8>);

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let mut buffer = std::mem::take(&mut self.0);
        buffer.clear();
        // Ignore the error: the pool is already destroyed if the thread is exiting.
        let _ = POOL.try_with(|pool| {
            let mut pool = pool.borrow_mut();
            if pool.len() < POOLED_MAX {
                pool.push(buffer);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `test` in a new thread, so that it starts with an empty buffer pool.
    fn in_new_thread(test: impl FnOnce() + Send + 'static) {
        std::thread::spawn(test).join().expect("the test thread panicked");
    }

    #[test]
    fn buffer_is_reused_after_its_last_clone_is_dropped() {
        in_new_thread(|| {
            let mut filled = buffer();
            filled.extend_from_slice(b"text");
            let (address, bytes) = (filled.as_ptr(), freeze(filled));
            let clone = bytes.clone();
            drop(bytes);
            let other = buffer();
            assert_ne!(other.as_ptr(), address, "a buffer must not be reused while a clone of it is alive");
            assert_eq!(&clone[..], b"text");
            drop(clone);
            let again = buffer();
            assert_eq!((again.as_ptr(), again.len(), again.capacity()), (address, 0, BUFFER_BYTES));
        });
    }

    #[test]
    fn pool_keeps_a_bounded_number_of_standard_size_buffers() {
        in_new_thread(|| {
            let pooled: Vec<Bytes> = (0..2 * POOLED_MAX).map(|_| freeze(Vec::with_capacity(BUFFER_BYTES))).collect();
            let larger = freeze(Vec::with_capacity(BUFFER_BYTES + 1));
            drop((pooled, larger));
            POOL.with_borrow(|pool| {
                assert_eq!(pool.len(), POOLED_MAX);
                assert!(pool.iter().all(|buffer| buffer.capacity() == BUFFER_BYTES));
            });
        });
    }
}
