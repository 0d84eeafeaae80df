//! Shares a node's slots for events among functions.

use crate::queue::EventId;
use std::collections::BTreeMap;

/// The events that this node works on.
pub(crate) struct Slots {
    capacity: usize,
    /// The name of each event's function.
    taken: BTreeMap<EventId, String>,
}

impl Slots {
    pub fn new(capacity: usize) -> Slots {
        Slots { capacity, taken: BTreeMap::new() }
    }

    pub fn free(&self) -> usize {
        self.capacity.saturating_sub(self.taken.len())
    }

    /// Takes a slot, unless the event has one or its function already holds as many as are free. So a slow function
    /// leaves half of the slots to the others (Choudhury and Hahne, "Dynamic queue length thresholds", 1998).
    pub fn take(&mut self, event: &EventId, function: &str) -> bool {
        let held = self.taken.values().filter(|holder| *holder == function).count();
        if held >= self.free() || self.taken.contains_key(event) {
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
    fn an_event_gets_no_second_slot_until_it_is_released() {
        let (mut slots, event) = (Slots::new(8), (0, "event".to_owned()));
        assert!(slots.take(&event, "f"));
        assert!(!slots.take(&event, "f"));
        slots.release(&event);
        assert!(slots.take(&event, "f"));
    }
}
