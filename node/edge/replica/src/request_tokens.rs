//! Counts the request tokens that the replicas of a node hold in memory. Each is kept for ten minutes, and SDKs send one with every
//! transaction.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// The memory that one token takes, about.
const TOKEN_BYTES: usize = 300;

/// One replica's part of the node's count.
pub(crate) struct RequestTokens {
    own: AtomicUsize,
    of_node: Arc<AtomicUsize>,
}

impl RequestTokens {
    pub fn new(of_node: Arc<AtomicUsize>) -> RequestTokens {
        RequestTokens { own: AtomicUsize::new(0), of_node }
    }

    pub fn set(&self, count: usize) {
        let before = self.own.swap(count, Ordering::Relaxed);
        if count != before {
            // Atomic additions wrap around, so this subtracts, too.
            self.of_node.fetch_add(count.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.own.load(Ordering::Relaxed) == 0
    }

    pub fn bytes_of_node(&self) -> usize {
        self.of_node.load(Ordering::Relaxed).saturating_mul(TOKEN_BYTES)
    }
}

impl Drop for RequestTokens {
    fn drop(&mut self) {
        self.set(0);
    }
}
