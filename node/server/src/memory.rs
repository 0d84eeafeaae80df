//! Divides `--memory` among the parts of a node. See `docs/design/memory.md`.

use stator_lambda_model::api::CODE_BODY_BYTES_MAX;

const MIB: u64 = 1 << 20;
/// The program's code, its threads and other fixed costs.
const PROGRAM_BYTES: u64 = 64 * MIB;
/// Size of the largest request (a function code upload), plus a margin for other requests.
const LARGEST_REQUEST_BYTES: u64 = CODE_BODY_BYTES_MAX as u64 + 2 * MIB;
/// Minimum budget for replies. Half of it fits the items of the largest BatchGetItem and the reply built from them.
const REPLIES_BYTES_MIN: u64 = 64 * MIB;
/// Minimum budget for commands forwarded by other nodes. It fits several transactions of the maximum size.
const FORWARDED_BYTES_MIN: u64 = 16 * MIB;
/// Minimum memory budget for row changes that leaders have computed but not yet applied. A large command may use only
/// three quarters of the budget, which is enough for the largest command.
const EFFECTS_BYTES_MIN: u64 = 32 * MIB;

/// The memory limit of each node component, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryBudget {
    /// Memory not assigned to any component. It covers the program, connections, Raft groups, temporary copies and the
    /// allocator's free pages.
    pub headroom: u64,
    /// Budget in bytes for request bodies whose signatures are not yet verified.
    pub unauthenticated: u64,
    pub requests: u64,
    pub replies: u64,
    /// Budget for commands forwarded by other nodes. Their replies have a separate budget of the same size.
    pub forwarded: u64,
    /// Row changes (effects) of writes that have been evaluated but not yet applied.
    pub effects: u64,
    pub accelerator: u64,
    /// Block cache, write buffers and recent log entries.
    pub storage: u64,
}

impl MemoryBudget {
    /// Splits `memory` bytes among the components. `accelerator` is the size of the read cache
    /// (`--accelerator-memory`). A cache-only node gives the remainder to the read cache instead of the storage.
    ///
    /// For 512 MiB or more, the budgets add up to at most `memory`, unless `accelerator` is too large. Below 512 MiB
    /// the total can be higher, because some components keep the minimum that the largest request or reply needs.
    pub fn divide(memory: u64, accelerator: Option<u64>, is_accelerator: bool) -> MemoryBudget {
        let mut budget = MemoryBudget {
            headroom: PROGRAM_BYTES + memory / 32,
            unauthenticated: LARGEST_REQUEST_BYTES,
            requests: (memory / 16).max(LARGEST_REQUEST_BYTES),
            replies: (memory / 8).max(REPLIES_BYTES_MIN),
            forwarded: (memory / 64).max(FORWARDED_BYTES_MIN),
            effects: (memory / 16).max(EFFECTS_BYTES_MIN),
            accelerator: accelerator.unwrap_or(memory / 16),
            storage: memory / 8,
        };
        let rest = memory.saturating_sub(budget.total());
        if !is_accelerator {
            budget.storage += rest;
        } else if accelerator.is_none() {
            budget.accelerator += rest;
        }
        budget
    }

    pub fn total(&self) -> u64 {
        let MemoryBudget { headroom, unauthenticated, requests, replies, forwarded, effects, .. } = *self;
        let parts = [headroom, unauthenticated, requests, replies, 2 * forwarded, effects];
        parts.into_iter().chain([self.accelerator, self.storage]).fold(0, u64::saturating_add)
    }
}

/// Converts a byte budget to `usize`, saturating on overflow.
pub fn as_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn component_budgets_add_up_to_the_memory_limit_if_it_is_at_least_512_mib() {
        for memory in (512..2_048).chain([8 << 10, 1 << 20]).map(|mib| mib * MIB) {
            for (accelerator, is_accelerator) in [(None, false), (None, true), (Some(memory / 8), false)] {
                assert_eq!(MemoryBudget::divide(memory, accelerator, is_accelerator).total(), memory);
            }
        }
    }

    #[test]
    fn total_memory_budget_exceeds_the_limit_if_the_limit_is_tiny_or_the_cache_is_too_large() {
        assert!(MemoryBudget::divide(128 * MIB, None, false).total() > 128 * MIB);
        assert!(MemoryBudget::divide(512 * MIB, Some(512 * MIB), false).total() > 512 * MIB);
        assert_eq!(MemoryBudget::divide(512 * MIB, Some(u64::MAX), false).total(), u64::MAX);
    }

    #[test]
    fn spare_memory_goes_to_the_cache_on_an_accelerator_node_and_to_storage_otherwise() {
        assert!(MemoryBudget::divide(8_192 * MIB, None, false).storage > 4_096 * MIB);
        assert!(MemoryBudget::divide(8_192 * MIB, None, true).accelerator > 3_584 * MIB);
    }
}
