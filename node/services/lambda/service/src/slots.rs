//! Shares a node's concurrency slots for asynchronous events fairly among functions.

use crate::queue::EventId;
use std::collections::BTreeMap;

/// A function with no running event may start one even if all concurrency slots are taken. This is allowed until the
/// number of slots in use reaches this multiple of the node's capacity, which bounds the memory for event payloads.
const OVERCOMMIT: usize = 4;

/// Tracks the concurrency slots of the asynchronous events that this node is processing.
pub(crate) struct Slots {
    capacity: usize,
    /// Maps each event that holds a slot to the name of its function.
    taken: BTreeMap<EventId, String>,
}

impl Slots {
    pub fn new(capacity: usize) -> Slots {
        Slots { capacity, taken: BTreeMap::new() }
    }

    /// Returns whether the slots in use have reached `OVERCOMMIT` times the capacity, so that no function can get one.
    pub fn is_full(&self) -> bool {
        self.taken.len() >= self.capacity.saturating_mul(OVERCOMMIT)
    }

    /// Takes a concurrency slot for an event. Fails if the event already has one, or if its function already holds at
    /// least as many slots as remain free. One slow function can thus take only half of the slots (Choudhury and Hahne,
    /// "Dynamic queue length thresholds", 1998). Seven slow functions together can still fill 64 slots, so a function
    /// that holds no slot gets one even if none is free.
    pub fn take(&mut self, event: &EventId, function: &str) -> bool {
        let held = self.taken.values().filter(|holder| *holder == function).count();
        let free = self.capacity.saturating_sub(self.taken.len());
        if held >= free.max(1) || self.is_full() || self.taken.contains_key(event) {
            return false;
        }
        self.taken.insert(event.clone(), function.to_owned());
        true
    }

    pub fn release(&mut self, event: &EventId) {
        self.taken.remove(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_busy_function_takes_half_of_the_free_slots() {
        let mut slots = Slots::new(64);
        let taken = ["a", "b", "c"]
            .map(|function| (0..100).filter(|number| slots.take(&(*number, function.to_owned()), function)).count());
        assert_eq!(taken, [32, 16, 8]);
    }

    #[test]
    fn busy_functions_leave_each_other_function_one_concurrent_event_up_to_a_total_limit() {
        let mut slots = Slots::new(64);
        let taken: Vec<usize> = (0..300)
            .map(|function| format!("f{function}"))
            .map(|function| (0..40).filter(|number| slots.take(&(*number, function.clone()), &function)).count())
            .collect();
        assert_eq!(taken[..9], [32, 16, 8, 4, 2, 1, 1, 1, 1]);
        assert_eq!(taken.iter().sum::<usize>(), 256);
        assert!(slots.is_full());
    }

    #[test]
    fn event_cannot_take_a_second_concurrency_slot_until_it_releases_the_first() {
        let (mut slots, event) = (Slots::new(8), (0, "event".to_owned()));
        assert!(slots.take(&event, "f"));
        assert!(!slots.take(&event, "f"));
        slots.release(&event);
        assert!(slots.take(&event, "f"));
    }
}
