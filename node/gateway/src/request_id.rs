//! Request ids for the `x-amzn-RequestId` header. As at AWS, an id is either 52 digits and capital letters or a UUID,
//! depending on the service.

use stator_environment::Random;
use stator_item::Uuid;
use std::sync::atomic::{AtomicU64, Ordering};

const LENGTH: usize = 52;
const DIGITS: &[u8; 32] = b"0123456789ABCDEFGHIJKLMNOPQRSTUV";

/// An ASCII request id, padded with trailing NUL bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RequestId([u8; LENGTH]);

impl RequestId {
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default().trim_end_matches('\0')
    }
}

impl From<Uuid> for RequestId {
    fn from(uuid: Uuid) -> RequestId {
        let mut digits = [0; LENGTH];
        digits.iter_mut().zip(uuid.to_string().bytes()).for_each(|(slot, digit)| *slot = digit);
        RequestId(digits)
    }
}

/// Generates request ids that are unique within this process and, with overwhelming probability, across processes.
///
/// The ids are not secret. They are derived from five random seeds and a counter, which avoids a system call per
/// request.
pub struct RequestIds {
    seeds: [u64; 5],
    counter: AtomicU64,
}

impl RequestIds {
    pub fn new(random: &dyn Random) -> RequestIds {
        RequestIds { seeds: std::array::from_fn(|_| random.next_u64()), counter: AtomicU64::new(0) }
    }

    /// Returns a new id of 52 characters.
    pub fn next(&self) -> RequestId {
        let count = self.counter.fetch_add(1, Ordering::Relaxed);
        let mut digits = [0; LENGTH];
        for (seed, chunk) in self.seeds.iter().zip(digits.chunks_mut(12)) {
            let mut word = mixed(seed.wrapping_add(count.wrapping_mul(0x9E37_79B9_7F4A_7C15)));
            for digit in chunk {
                *digit = DIGITS[(word & 31) as usize];
                word >>= 5;
            }
        }
        RequestId(digits)
    }
}

/// The SplitMix64 finalizer: every input bit affects every output bit.
fn mixed(mut word: u64) -> u64 {
    word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_environment::SystemRandom;
    use std::collections::BTreeSet;

    #[test]
    fn request_ids_are_unique_and_in_aws_format() {
        let ids = RequestIds::new(&SystemRandom);
        let seen: BTreeSet<String> = (0..1_000).map(|_| ids.next().as_str().to_owned()).collect();
        assert_eq!(seen.len(), 1_000);
        for id in seen {
            assert_eq!(id.len(), 52);
            assert!(id.bytes().all(|digit| digit.is_ascii_digit() || digit.is_ascii_uppercase()), "{id}");
        }
    }
}
