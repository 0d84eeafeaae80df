//! Tests the limit on repeated uses of a value in expressions, and the value counts that are computed before a request
//! is parsed.

use super::bytes;
use crate::protocol::{
    Head, Method, Request, ValueCounts, WireError, count_values, read_condition, read_update, write_bytes, write_head,
    write_text,
};
use ::bytes::Bytes;
use stator_expression::{ExpressionError, Kind, Problem, REPEATED_BYTES_MAX};

/// Size of the test value in bytes. Repeating it sixteen times reaches the limit on the total size of repeated values
/// in a request.
const VALUE_BYTES: usize = REPEATED_BYTES_MAX / 16;

/// Encodes the condition `a IN (:v, :v, ...)` with `uses` references to the value.
fn condition(uses: usize) -> Vec<u8> {
    let mut out = bytes("8301 830a 82126161");
    write_head(Head::Array(Some(uses as u64)), &mut out);
    out.extend(bytes("821100").repeat(uses));
    with_value(out)
}

/// Encodes the update `SET a0 = :v, a1 = :v, ...` with `uses` references to the value.
fn update(uses: u64) -> Vec<u8> {
    let mut out = bytes("8301");
    write_head(Head::Array(Some(uses)), &mut out);
    for number in 0..uses {
        out.extend(bytes("8313 8212"));
        write_text(&format!("a{number}"), &mut out);
        out.extend(bytes("821100"));
    }
    with_value(out)
}

fn with_value(mut tree: Vec<u8>) -> Vec<u8> {
    write_head(Head::Array(Some(1)), &mut tree);
    write_text(&"v".repeat(VALUE_BYTES), &mut tree);
    tree
}

/// Builds a request argument from the hex bytes in `prefix`, followed by each part as a CBOR byte string.
fn argument(prefix: &str, parts: &[&[u8]]) -> Bytes {
    let mut out = bytes(prefix);
    for part in parts {
        write_bytes(part, &mut out);
    }
    out.into()
}

fn too_large(kind: Kind) -> Option<WireError> {
    let problem = Problem::ExpandedPlaceholdersTooLarge { bytes_max: REPEATED_BYTES_MAX };
    Some(ExpressionError::Invalid { kind, problem }.into())
}

#[test]
fn dax_expression_is_rejected_as_too_large_if_it_uses_one_value_too_many_times() {
    assert_eq!(read_condition(&condition(17), Kind::Filter).err(), None);
    assert_eq!(read_condition(&condition(18), Kind::Filter).err(), too_large(Kind::Filter));
    assert_eq!(read_update(&update(17)).err(), None);
    assert_eq!(read_update(&update(18)).err(), too_large(Kind::Update));
}

#[test]
fn values_reused_in_expressions_count_towards_one_size_limit_per_transaction() {
    let plain = |hex: &str| Bytes::from(bytes(hex));
    for (uses, expected) in [(9, None), (10, too_large(Kind::Update))] {
        // The transaction has a condition check that repeats its value eight times, and an update.
        let arguments = [
            plain("82 0c 09"),
            plain("82 63746162 63746162"),
            plain("82 4161 4162"),
            plain("f6"),
            plain("f6"),
            plain("f6"),
            Bytes::from([argument("82", &[&condition(9)]).to_vec(), bytes("f6")].concat()),
            argument("82 f6", &[&update(uses)]),
            plain("f6"),
        ];
        assert_eq!(Request::read(Method::TransactWriteItems, &arguments).err(), expected);
    }
}

#[test]
fn counting_request_values_includes_nested_cbor_but_not_the_content_of_binary_values() {
    // A byte string that holds a list of a number, a text and a binary value.
    let nested = argument("", &[&bytes("83 01 6161 43010203")]);
    assert_eq!(count_values(&[nested, bytes("82 01 02").into()]), ValueCounts { values: 5 + 3, repeated_bytes: 0 });
    // Counting stops at a truncated string.
    assert_eq!(count_values(&[bytes("82 01 45 0102").into()]).values, 3);
}

#[test]
fn memory_estimate_grows_up_to_a_limit_each_time_an_expression_reuses_a_value() {
    let repeated_bytes = |expression: &[u8]| count_values(&[argument("", &[expression])]).repeated_bytes;
    assert_eq!(repeated_bytes(&condition(1)), 0);
    assert_eq!(repeated_bytes(&condition(4)), 3 * condition(4).len());
    assert_eq!(repeated_bytes(&update(4)), 3 * update(4).len());
    assert_eq!(repeated_bytes(&condition(100)), 2 * REPEATED_BYTES_MAX);
    // Only an expression's first 64 values are tracked individually, so any reference to a later value counts as a
    // repeated use.
    assert_eq!(repeated_bytes(&bytes("82 821100 8211183f")), 0);
    assert_eq!(repeated_bytes(&bytes("82 821100 82111840")), 8);
}
