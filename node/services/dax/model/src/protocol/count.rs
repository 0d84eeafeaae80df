//! Counts the values in a DAX request without decoding them, so that memory for them can be reserved first.

use crate::protocol::{
    cbor::{Head, Reader},
    expression::opcodes,
};
use bytes::Bytes;
use stator_expression::REPEATED_BYTES_MAX;

/// Upper bounds on the values in one request, used to reserve memory before the request is parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ValueCounts {
    /// The number of CBOR data items, including those nested in the byte strings that encode DynamoDB items and
    /// expressions.
    pub values: usize,
    /// The extra bytes that result from expressions referring to the same value more than once.
    pub repeated_bytes: usize,
}

/// Counts the values in the arguments of a request. Accepts any input: counting stops at the point where parsing would
/// fail.
pub fn count_values(arguments: &[Bytes]) -> ValueCounts {
    let mut counts = ValueCounts::default();
    for argument in arguments {
        count(argument, true, &mut counts);
    }
    // The bytes of values that are used more than once are limited per expression. A request has at most two
    // expressions with values: a key condition and a filter, or an update and a condition.
    ValueCounts { repeated_bytes: counts.repeated_bytes.min(2 * REPEATED_BYTES_MAX), ..counts }
}

/// Returns the maximum bytes needed to parse and execute a request with these arguments. Excludes the attribute names
/// that its attribute list ids refer to.
pub fn memory_bytes(arguments: &[Bytes]) -> usize {
    let counts = count_values(arguments);
    let bytes: usize = arguments.iter().map(Bytes::len).sum();
    stator_aws::memory::of_values(bytes + counts.repeated_bytes, counts.values)
}

/// Adds the CBOR items in `bytes` to `counts`. A byte string directly inside a request argument holds nested CBOR,
/// which is counted recursively. Byte strings nested more deeply are opaque binary values.
fn count(bytes: &[u8], is_argument: bool, counts: &mut ValueCounts) {
    let (mut reader, mut previous) = (Reader::new(bytes), Head::Null);
    // `used` is a bitmap that records which of the expression's first 64 values have been referenced. Any reference to
    // a later value counts as a repeated use.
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
        is_reference = (previous, head) == (Head::Array(Some(2)), Head::Unsigned(opcodes::VALUE));
        previous = head;
    }
}
