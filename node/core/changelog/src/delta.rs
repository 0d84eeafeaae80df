//! Delta encoding: one image of an item as its difference from another.
//!
//! A delta is a list of steps. Each has three big-endian `u32` (the length of a literal, and the start and length of a
//! range of the base) and then the literal. It appends the literal and then the range. The ranges together are at most
//! as long as the base, which bounds the decoded size.
//!
//! Every replica encodes its own change records, and replicas must not differ. So the choice of steps is part of the
//! format, and changing it needs a new [`RECORD_VERSION`](crate::codec::RECORD_VERSION). LZ4 with the base as its
//! dictionary is no alternative: it looks back only 64 KiB, so it saves nothing for a larger item.

use std::ops::Range;

/// The size of a step without its literal.
pub const STEP_BYTES: usize = 12;
/// The shortest range that is copied. The base is indexed in blocks of this size.
const BLOCK_BYTES: usize = 16;
/// After each run of this many positions without a match, the search takes longer strides.
const MISSES_PER_STRIDE: usize = 32;

/// Appends the delta that turns `base` into `target`. It is at most [`STEP_BYTES`] longer than `target`.
///
/// # Panics
/// Panics if an input has 4 GiB or more.
pub fn encode(base: &[u8], target: &[u8], out: &mut Vec<u8>) {
    if base.ends_with(target) {
        return push_step(&[], base.len() - target.len()..base.len(), out);
    }
    let blocks = Blocks::of(if target.len() < 2 * BLOCK_BYTES { &[] } else { base });
    let (mut done, mut at, mut misses, mut copied) = (0, 0, 0, 0);
    while let Some(block) =
        target.get(at..).and_then(<[u8]>::first_chunk).filter(|_| copied + BLOCK_BYTES <= base.len())
    {
        let Some(start) = blocks.find(block) else {
            // An odd stride meets every alignment of the blocks.
            (at, misses) = (at + 1 + 2 * (misses / MISSES_PER_STRIDE), misses + 1);
            continue;
        };
        let before = common_suffix(&base[..start], &target[done..at]);
        let length = (before + common_prefix(&base[start..], &target[at..])).min(base.len() - copied);
        push_step(&target[done..at - before], start - before..start - before + length, out);
        done = at - before + length;
        (at, misses, copied) = (done, 0, copied + length);
    }
    if done < target.len() {
        push_step(&target[done..], 0..0, out);
    }
}

/// Returns the target that `delta` describes, or `None` if it is not a valid delta for `base`.
pub fn decode(base: &[u8], mut delta: &[u8]) -> Option<Vec<u8>> {
    let (mut target, mut left) = (Vec::new(), base.len());
    while !delta.is_empty() {
        let (header, rest) = delta.split_first_chunk::<STEP_BYTES>()?;
        let [literal, start, length] = [0, 1, 2].map(|at| u32::from_be_bytes(header.as_chunks().0[at]) as usize);
        let (literal, rest) = rest.split_at_checked(literal)?;
        let range = base.get(start..)?.get(..length)?;
        (delta, left) = (rest, left.checked_sub(length)?);
        target.reserve(literal.len() + range.len());
        target.extend_from_slice(literal);
        target.extend_from_slice(range);
    }
    Some(target)
}

fn push_step(literal: &[u8], range: Range<usize>, out: &mut Vec<u8>) {
    for number in [literal.len(), range.start, range.len()] {
        out.extend_from_slice(&u32::try_from(number).expect("an item is far smaller than 4 GiB").to_be_bytes());
    }
    out.extend_from_slice(literal);
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.as_chunks::<BLOCK_BYTES>().0.iter().zip(other.as_chunks().0);
    let equal = BLOCK_BYTES * blocks.take_while(|(one, other)| one == other).count();
    equal + one[equal..].iter().zip(&other[equal..]).take_while(|(one, other)| one == other).count()
}

fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    one.iter().rev().zip(other.iter().rev()).take_while(|(one, other)| one == other).count()
}

/// A hash table of the base's blocks. Of the blocks that collide, it keeps the first.
struct Blocks<'a> {
    blocks: &'a [[u8; BLOCK_BYTES]],
    numbers: Vec<u32>,
}

impl Blocks<'_> {
    fn of(base: &[u8]) -> Blocks<'_> {
        let blocks = base.as_chunks().0;
        let mut table = Blocks { blocks, numbers: vec![0; (2 * blocks.len()).next_power_of_two()] };
        for (number, block) in blocks.iter().enumerate().rev() {
            let slot = table.slot(block);
            table.numbers[slot] = number as u32;
        }
        table
    }

    fn slot(&self, block: &[u8; BLOCK_BYTES]) -> usize {
        const MULTIPLIER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        let hash = (u128::from_le_bytes(*block).wrapping_mul(MULTIPLIER) >> 96) as u64;
        ((hash * self.numbers.len() as u64) >> 32) as usize
    }

    /// Returns the offset of an equal block in the base.
    fn find(&self, block: &[u8; BLOCK_BYTES]) -> Option<usize> {
        let number = self.numbers[self.slot(block)] as usize;
        (self.blocks.get(number) == Some(block)).then_some(number * BLOCK_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*, sample::Index};

    fn delta(base: &[u8], target: &[u8]) -> Vec<u8> {
        let mut delta = Vec::new();
        encode(base, target, &mut delta);
        assert_eq!(decode(base, &delta).as_deref(), Some(target));
        assert!(delta.len() <= target.len() + STEP_BYTES);
        delta
    }

    fn noise(bytes: usize) -> Vec<u8> {
        let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        std::iter::successors(Some(1), next).map(|state| (state >> 56) as u8).take(bytes).collect()
    }

    #[test]
    fn delta_of_small_changes_at_both_ends_and_in_the_middle_of_the_largest_item_is_small() {
        for base in [noise(400_000), vec![b'x'; 400_000]] {
            let target = [b"one", &base[2..150_000], b"another", &base[150_003..399_990], b"last"].concat();
            assert!(delta(&base, &target).len() < 150);
        }
    }

    /// If this fails, replicas of two releases would store different bytes for one change.
    #[test]
    fn delta_of_a_known_change_has_known_steps() {
        let base = noise(100);
        let target = [&base[..40], b"new", &base[41..]].concat();
        let steps = [[0, 0, 40], [3, 41, 59]].as_flattened().iter().flat_map(|number: &u32| number.to_be_bytes());
        assert_eq!(delta(&base, &target), steps.chain(*b"new").collect::<Vec<u8>>());
    }

    #[test]
    fn decoding_a_delta_that_copies_more_than_the_base_fails() {
        let (base, whole) = (noise(64), delta(&noise(64), &noise(64)));
        assert_eq!(decode(&base, &whole.repeat(2)), None);
        assert_eq!(decode(&base[1..], &whole), None);
        delta(&base, &base.repeat(3));
    }

    proptest! {
        #[test]
        fn delta_of_any_edits_round_trips(
            base in prop_oneof![vec(any::<u8>(), 0..600), vec(0..2_u8, 0..600)],
            pieces in vec((vec(any::<u8>(), 0..20), any::<Index>(), 0..300_usize), 0..6),
        ) {
            let mut target = Vec::new();
            for (literal, start, length) in pieces {
                target.extend(literal.iter().chain(base.iter().skip(start.index(base.len() + 1)).take(length)));
            }
            delta(&base, &target);
        }

        #[test]
        fn decoding_arbitrary_bytes_as_a_delta_gives_a_bounded_result(
            base in vec(any::<u8>(), 0..40),
            delta in vec(prop_oneof![9 => Just(0), 1 => 0..40_u8], 0..60),
        ) {
            prop_assert!(decode(&base, &delta).is_none_or(|target| target.len() <= base.len() + delta.len()));
        }
    }
}
