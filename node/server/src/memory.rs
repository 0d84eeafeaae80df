//! Divides `--memory` among the parts of a node. See `docs/design/memory.md`.

use stator_gateway::CODE_BODY_BYTES_MAX;

const MIB: u64 = 1 << 20;
/// The program's code, its threads and other fixed costs.
const PROGRAM_BYTES: u64 = 64 * MIB;
/// The largest request, an upload of a function's code, with some room for others.
const LARGEST_REQUEST_BYTES: u64 = CODE_BODY_BYTES_MAX as u64 + 2 * MIB;
/// Half of it holds the items of the largest BatchGetItem and the reply built from them.
const REPLIES_BYTES_MIN: u64 = 64 * MIB;
/// Several of the largest transactions.
const FORWARDED_BYTES_MIN: u64 = 16 * MIB;
/// Three quarters of it hold the effects of the largest command.
const EFFECTS_BYTES_MIN: u64 = 32 * MIB;

/// The most that each part may use, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryBudget {
    /// Not given to any part: the program, connections, Raft groups, temporary copies and the allocator's free pages.
    pub headroom: u64,
    /// Request bodies whose signatures are not yet verified.
    pub unauthenticated: u64,
    pub requests: u64,
    pub replies: u64,
    /// Commands from other nodes. The replies to them get as much again.
    pub forwarded: u64,
    /// Idempotency tokens of transactions.
    pub request_tokens: u64,
    /// Effects of writes that are evaluated and not yet applied.
    pub effects: u64,
    pub accelerator: u64,
    /// Block cache, write buffers and recent log entries.
    pub storage: u64,
}

impl MemoryBudget {
    /// `accelerator`: the value of `--accelerator-memory`. A node that `stores_nothing` gives the storage's share to
    /// the accelerator.
    ///
    /// From 512 MiB on the parts add up to at most `memory`, unless `accelerator` is too large for that. Below, some
    /// parts keep the minimum that the largest request or reply needs.
    pub fn divide(memory: u64, accelerator: Option<u64>, stores_nothing: bool) -> MemoryBudget {
        let mut budget = MemoryBudget {
            headroom: PROGRAM_BYTES + memory / 32,
            unauthenticated: LARGEST_REQUEST_BYTES,
            requests: (memory / 16).max(LARGEST_REQUEST_BYTES),
            replies: (memory / 8).max(REPLIES_BYTES_MIN),
            forwarded: (memory / 64).max(FORWARDED_BYTES_MIN),
            request_tokens: memory / 16,
            effects: (memory / 16).max(EFFECTS_BYTES_MIN),
            accelerator: accelerator.unwrap_or(memory / 16),
            storage: memory / 8,
        };
        let rest = memory.saturating_sub(budget.total());
        if !stores_nothing {
            budget.storage += rest;
        } else if accelerator.is_none() {
            budget.accelerator += rest;
        }
        budget
    }

    pub fn total(&self) -> u64 {
        let MemoryBudget { headroom, unauthenticated, requests, replies, forwarded, effects, .. } = *self;
        let parts = [headroom, unauthenticated, requests, replies, 2 * forwarded, effects];
        parts.into_iter().chain([self.request_tokens, self.accelerator, self.storage]).fold(0, u64::saturating_add)
    }
}

/// A part of the budget as a length.
pub fn as_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_add_up_to_the_limit_from_512_mib_on() {
        for memory in (512..2_048).chain([8 << 10, 1 << 20]).map(|mib| mib * MIB) {
            for (accelerator, stores_nothing) in [(None, false), (None, true), (Some(memory / 8), false)] {
                assert_eq!(MemoryBudget::divide(memory, accelerator, stores_nothing).total(), memory);
            }
        }
    }

    #[test]
    fn the_total_shows_when_the_parts_do_not_fit() {
        assert!(MemoryBudget::divide(128 * MIB, None, false).total() > 128 * MIB);
        assert!(MemoryBudget::divide(512 * MIB, Some(512 * MIB), false).total() > 512 * MIB);
        assert_eq!(MemoryBudget::divide(512 * MIB, Some(u64::MAX), false).total(), u64::MAX);
    }

    #[test]
    fn the_rest_goes_to_the_storage_or_on_an_accelerator_node_to_the_accelerator() {
        assert!(MemoryBudget::divide(8_192 * MIB, None, false).storage > 4_096 * MIB);
        assert!(MemoryBudget::divide(8_192 * MIB, None, true).accelerator > 3_584 * MIB);
    }
}
