//! Shorthands for tests that split and merge partitions.

use super::{Leader, features::key_of};
use crate::test_helpers::resize;
use stator_item::Token;

/// Retires `source`, and returns the leaders of its successors. The right one begins at `cut`.
pub(crate) fn split(source: &mut Leader, cut: Token) -> [Leader; 2] {
    resize(&mut [source], Some(cut)).try_into().unwrap_or_else(|_| panic!("a split has two successors"))
}

/// Retires two adjacent partitions, and returns the leader of their successor.
pub(crate) fn merge(left: &mut Leader, right: &mut Leader) -> Leader {
    resize(&mut [left, right], None).remove(0)
}

/// Returns the first key, such as `a=3`, whose token is in the given quarter of all tokens.
pub(crate) fn key_in_quarter(quarter: u64) -> String {
    let is_in_quarter = |key: &String| key_of(key).token().0 >> 62 == quarter;
    (0..u32::MAX).map(|number| format!("a={number}")).find(is_in_quarter).expect("each quarter has keys")
}
