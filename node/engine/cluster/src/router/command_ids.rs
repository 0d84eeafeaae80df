//! Generates command ids without a system call for each write.

use stator_commands::CommandId;
use stator_environment::Random;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts up from a random 128-bit number, so the ids of two processes do not overlap in practice. Ids must be unique,
/// but need not be unpredictable, because only nodes choose them.
pub(super) struct CommandIds {
    first: u128,
    issued: AtomicU64,
}

impl CommandIds {
    pub fn new(random: &dyn Random) -> CommandIds {
        CommandIds { first: random.next_u128(), issued: AtomicU64::new(0) }
    }

    pub fn issue(&self) -> CommandId {
        CommandId(self.first.wrapping_add(u128::from(self.issued.fetch_add(1, Ordering::Relaxed))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_testkit::SeededRandom;
    use std::collections::BTreeSet;

    #[test]
    fn ids_differ_within_a_process_and_across_processes() {
        let random = SeededRandom::new(1);
        let processes = [CommandIds::new(&*random), CommandIds::new(&*random)];
        let ids: BTreeSet<_> = processes.iter().flat_map(|ids| [ids.issue(), ids.issue(), ids.issue()]).collect();
        assert_eq!(ids.len(), 6);
    }
}
