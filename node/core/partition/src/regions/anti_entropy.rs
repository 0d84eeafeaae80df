//! The partition side of anti-entropy (`docs/design/anti-entropy.md`): digests of key ranges, versions of single items,
//! conditional repairs, and dropping verified tombstones.

mod digest;
mod repair;
#[cfg(test)]
mod tests;
mod versions;

use stator_commands::Refusal;

/// Returns a retryable refusal for a partition that does not know yet that its table is global. The catalog learns of a
/// replica in another region before the partition does.
fn not_replicated() -> Refusal {
    Refusal::Unavailable("the partition is not replicated to other regions yet".to_owned())
}
