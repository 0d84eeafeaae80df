//! Seeded random numbers. The seed determines the fault schedule, but not how the processes react to it.

use fastrand::Rng;
use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

/// A seeded random number generator that can be used through a shared reference.
#[derive(Debug)]
pub struct SharedRng(Mutex<Rng>);

impl SharedRng {
    pub fn new(seed: u64) -> SharedRng {
        SharedRng(Mutex::new(Rng::with_seed(seed)))
    }

    /// Returns a random number in `0..end`, or 0 if `end` is 0.
    pub fn below(&self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.0.lock().unwrap_or_else(PoisonError::into_inner).u64(..end) }
    }

    pub fn between(&self, least: Duration, most: Duration) -> Duration {
        let spread = u64::try_from(most.saturating_sub(least).as_millis()).unwrap_or(u64::MAX);
        least + Duration::from_millis(self.below(spread.saturating_add(1)))
    }

    /// Returns a random element, or `None` if the slice is empty.
    pub fn pick<'a, T>(&self, items: &'a [T]) -> Option<&'a T> {
        items.get(usize::try_from(self.below(items.len() as u64)).unwrap_or(0))
    }

    /// Returns up to `count` distinct elements, in random order.
    pub fn pick_some<T: Clone>(&self, items: &[T], count: usize) -> Vec<T> {
        let mut left = items.to_vec();
        let mut picked = Vec::with_capacity(count);
        while picked.len() < count && !left.is_empty() {
            picked.push(left.swap_remove(usize::try_from(self.below(left.len() as u64)).unwrap_or(0)));
        }
        picked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_sequence() {
        let draws = |seed| {
            let rng = SharedRng::new(seed);
            (0..50).map(|_| rng.below(6)).collect::<Vec<_>>()
        };
        assert_eq!(draws(7), draws(7));
        assert_ne!(draws(7), draws(8));
        assert!(draws(7).iter().all(|draw| *draw < 6) && (0..6).all(|side| draws(7).contains(&side)));
        assert_eq!(SharedRng::new(1).below(0), 0);
    }

    #[test]
    fn pick_some_returns_distinct_elements() {
        let mut some = SharedRng::new(3).pick_some(&[1, 2, 3, 4, 5], 4);
        some.sort_unstable();
        some.dedup();
        assert_eq!(some.len(), 4);
        assert_eq!(SharedRng::new(3).pick_some(&[1], 4), [1]);
    }
}
