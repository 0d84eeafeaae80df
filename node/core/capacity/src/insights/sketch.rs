//! The space-saving sketch: the most frequent keys of a stream in bounded memory.
//!
//! Guarantees for a stream of `n` keys: a count is never too low, and it is too high by at most `max_error`, which is
//! at most `n / KEYS_MAX`. Every key that occurs more than `n / KEYS_MAX` times is tracked.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of keys that one sketch tracks.
pub const KEYS_MAX: usize = 256;

/// The estimated number of requests for a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeyCount {
    /// Upper bound on the number of requests for the key.
    pub requests: u64,
    /// Maximum overestimate in `requests`: the count that this key inherited from the key it evicted.
    pub max_error: u64,
}

#[derive(Debug)]
pub(crate) struct Sketch<K> {
    counted: BTreeMap<Arc<K>, KeyCount>,
    /// The tracked keys ordered by count, for finding the least frequent one.
    by_count: BTreeSet<(u64, Arc<K>)>,
}

impl<K> Default for Sketch<K> {
    fn default() -> Sketch<K> {
        Sketch { counted: BTreeMap::new(), by_count: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Sketch<K> {
    pub fn count(&mut self, key: &K) {
        let known = self.counted.get_key_value(key).map(|(key, counted)| (key.clone(), *counted));
        let (key, counted) = match known {
            Some((key, counted)) => {
                let entry = (counted.requests, key);
                self.by_count.remove(&entry);
                (entry.1, counted)
            }
            None => (Arc::new(key.clone()), self.evict_if_full()),
        };
        let counted = KeyCount { requests: counted.requests.saturating_add(1), ..counted };
        self.by_count.insert((counted.requests, key.clone()));
        self.counted.insert(key, counted);
    }

    /// Evicts the least frequent key if the sketch is full. Returns the initial count for a new key: that of the
    /// evicted key, or zero.
    fn evict_if_full(&mut self) -> KeyCount {
        if self.counted.len() < KEYS_MAX {
            return KeyCount::default();
        }
        let Some((requests, rarest)) = self.by_count.pop_first() else { return KeyCount::default() };
        self.counted.remove(&rarest);
        KeyCount { requests, max_error: requests }
    }

    pub fn counted(&self) -> impl Iterator<Item = (&K, KeyCount)> {
        self.counted.iter().map(|(key, counted)| (&**key, *counted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn sketch_counts_stay_within_the_error_bounds(
            stream in proptest::collection::vec(prop_oneof![0..20_u32, 0..2_000_u32], 0..4_000),
        ) {
            let mut sketch = Sketch::default();
            let mut exact = BTreeMap::<u32, u64>::new();
            for key in &stream {
                sketch.count(key);
                *exact.entry(*key).or_default() += 1;
            }
            let counted: BTreeMap<u32, KeyCount> = sketch.counted().map(|(key, counted)| (*key, counted)).collect();
            let error_max = (stream.len() / KEYS_MAX) as u64;
            prop_assert_eq!(counted.len(), exact.len().min(KEYS_MAX));
            prop_assert_eq!(sketch.by_count.len(), counted.len());
            prop_assert_eq!(counted.values().map(|it| it.requests).sum::<u64>(), stream.len() as u64);
            for (key, KeyCount { requests, max_error }) in &counted {
                prop_assert!(*requests >= exact[key] && requests - max_error <= exact[key], "{key}");
                prop_assert!(*max_error <= error_max);
            }
            for (key, _) in exact.iter().filter(|(_, count)| **count > error_max) {
                prop_assert!(counted.contains_key(key), "{key}");
            }
        }
    }
}
