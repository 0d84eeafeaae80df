//! Counts the values of a request without building them, so that their memory can be reserved first.

use crate::cbor::{Head, Reader};
use crate::expression::heads;
use bytes::Bytes;
use stator_expression::REPEATED_BYTES_MAX;

/// Upper bounds for one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ValueCounts {
    /// CBOR items, including those in the byte strings that hold items and expressions.
    pub values: usize,
    /// Bytes that expressions add by referring to a value more than once.
    pub repeated_bytes: usize,
}

/// Counts the arguments of a request. Accepts any bytes: counting stops where parsing would.
pub fn count_values(arguments: &[Bytes]) -> ValueCounts {
    let mut counts = ValueCounts::default();
    for argument in arguments {
        count(argument, true, &mut counts);
    }
    // A query has a key condition and a filter, and an update has a condition. Each has its own limit.
    ValueCounts { repeated_bytes: counts.repeated_bytes.min(2 * REPEATED_BYTES_MAX), ..counts }
}

/// The byte strings of an argument hold CBOR again. Those inside them are binary values.
fn count(bytes: &[u8], is_argument: bool, counts: &mut ValueCounts) {
    let (mut reader, mut previous) = (Reader::new(bytes), Head::Null);
    // The first 64 values of an expression, as bits. A reference to a later one counts as a repeat.
    let (mut used, mut is_reference) = (0_u64, false);
    while let Ok(head) = reader.head() {
        counts.values += 1;
        match head {
            Head::Bytes(length) | Head::Text(length) => {
                let Ok(content) = reader.take(length) else { return };
                if is_argument && matches!(head, Head::Bytes(_)) {
                    count(content, false, counts);
                }
            }
            Head::Unsigned(index) if is_reference => {
                let bit = if index < 64 { 1_u64 << index } else { 0 };
                if bit == 0 || used & bit != 0 {
                    counts.repeated_bytes = counts.repeated_bytes.saturating_add(bytes.len());
                }
                used |= bit;
            }
            _ => {}
        }
        is_reference = (previous, head) == (Head::Array(Some(2)), Head::Unsigned(heads::VALUE));
        previous = head;
    }
}
