//! The vectors of a vector index: validation, encoding in index entries, and distance functions.
//!
//! An index entry stores its vector as a binary attribute with four bytes per dimension, so a search can read vectors
//! without decoding items.
//!
//! Source: Amazon DynamoDB Developer Guide, "Writing items with vector data", "Data synchronization between tables and
//! vector indexes".

mod codes;
mod labels;
mod quantizer;

pub use codes::{APPROXIMATE_VECTORS_MIN, Candidate, Candidates, CodeScan, Quantizers, ScanOrder, VectorCodes};
pub use quantizer::Quantizer;

use crate::access::ReadError;
use stator_catalog::{DistanceFunction, VectorSchema};
use stator_item::{Item, Number, Value, row};
use std::ops::{Add, Mul, Sub};

/// The size in bytes of one dimension, which is stored as a little-endian 32-bit float.
const DIMENSION_BYTES: usize = size_of::<f32>();

/// The number of independent partial sums, which lets the compiler use SIMD instructions.
const LANES: usize = 8;

/// Below this, a cosine distance in 32 bits has fewer than four correct digits.
const SMALL_COSINE_DISTANCE: f64 = 1e-3;
/// Rounding leaves less than this between two vectors of the same direction.
const SAME_DIRECTION_DISTANCE: f64 = 1e-13;

/// Encodes the item's vector for an index entry. Returns `None` if the item has no vector that matches the schema.
pub(crate) fn encode(schema: &VectorSchema, item: &Item) -> Option<Value> {
    let value = item.get(&schema.attribute)?.expanded();
    let Value::List(values) = &*value else { return None };
    if values.len() != schema.dimensions {
        return None;
    }
    let mut encoded = Vec::with_capacity(values.len() * DIMENSION_BYTES);
    for value in values {
        encoded.extend_from_slice(&dimension(value)?.to_le_bytes());
    }
    Some(Value::Binary(encoded.into()))
}

/// Converts a value to the index's 32-bit precision. Returns `None` if it is not a number or is out of range for `f32`.
fn dimension(value: &Value) -> Option<f32> {
    match value {
        Value::Number(number) => number.to_f32(),
        _ => None,
    }
}

/// Rejects an item whose vector does not match the index's schema, with DynamoDB's error text. An item without a vector
/// is accepted.
pub fn check(index_name: &str, schema: &VectorSchema, item: &Item) -> Result<(), String> {
    let attribute = &schema.attribute;
    let Some(value) = item.get(attribute) else { return Ok(()) };
    let refusal =
        |text: String| Err(format!("One or more parameter values were invalid: {text}. IndexName: {index_name}"));
    let value = value.expanded();
    let Value::List(values) = &*value else {
        return refusal(format!("Invalid type for parameter {attribute}, Expected: L, Actual: {}", value.type_name()));
    };
    if let Some((index, wrong)) = values.iter().enumerate().find(|(_, value)| !matches!(value, Value::Number(_))) {
        return refusal(format!(
            "Invalid type for parameter {attribute}[{index}], Expected: N, Actual: {}",
            wrong.type_name()
        ));
    }
    if values.len() != schema.dimensions {
        return refusal(format!(
            "Invalid size for parameter {attribute}, Expected: {}, Actual: {}",
            schema.dimensions,
            values.len()
        ));
    }
    match values.iter().position(|value| dimension(value).is_none()) {
        Some(index) => refusal(format!("Invalid value for parameter {attribute}[{index}], Expected: a 32-bit float")),
        None => Ok(()),
    }
}

/// Returns the bytes of the vector in an encoded index entry.
pub fn of_entry<'e>(schema: &VectorSchema, entry: &'e [u8]) -> Result<&'e [u8], ReadError> {
    let vector = row::get_binary(entry, &schema.attribute)?;
    let vector = vector.filter(|vector| vector.len() == schema.dimensions * DIMENSION_BYTES);
    vector.ok_or_else(|| ReadError::damaged("vector index entry", "its vector is missing or has the wrong size"))
}

/// Returns the vector in a stored index row.
pub fn of_row(schema: &VectorSchema, stored: &[u8]) -> Result<Vec<f32>, ReadError> {
    let vector = of_entry(schema, row::split_row(stored)?.encoded_item)?;
    Ok(vector.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect())
}

/// Decodes an index entry's vector into a list of numbers, at the index's 32-bit precision.
pub fn decode(encoded: &Value) -> Value {
    let Value::Binary(vector) = encoded else { return Value::Null };
    let number = |bytes: &[u8; DIMENSION_BYTES]| Number::from_f32(f32::from_le_bytes(*bytes)).unwrap_or_default();
    Value::List(vector.as_chunks().0.iter().map(|bytes| Value::Number(number(bytes))).collect())
}

/// Computes distances from a query vector. Smaller is nearer for every distance function.
pub struct DistanceCalculator<'v> {
    function: DistanceFunction,
    vector: &'v [f32],
    length: f64,
}

impl<'v> DistanceCalculator<'v> {
    /// Creates a calculator of distances from `vector`.
    pub fn new(function: DistanceFunction, vector: &'v [f32]) -> DistanceCalculator<'v> {
        let length = vector.iter().map(|value| f64::from(*value) * f64::from(*value)).sum::<f64>().sqrt();
        DistanceCalculator { function, vector, length }
    }

    /// Returns the distance between the query vector and an encoded vector. Never returns NaN.
    pub fn distance(&self, vector: &[u8]) -> f64 {
        match self.function {
            DistanceFunction::Euclidean => sum::<SquaredDifference>(self.vector, vector).sqrt(),
            DistanceFunction::DotProduct => -sum::<Product>(self.vector, vector),
            DistanceFunction::Cosine => {
                let length = sum::<OthersSquare>(self.vector, vector).sqrt();
                if length == 0.0 || self.length == 0.0 {
                    // A zero vector has no direction, so treat it as orthogonal to every vector.
                    return 1.0;
                }
                let cosine = sum::<Product>(self.vector, vector) / length / self.length;
                let distance = f64::from(1.0 - cosine as f32).min(2.0);
                if distance > SMALL_COSINE_DISTANCE { distance } else { self.small_cosine_distance(vector) }
            }
        }
    }

    /// Computes in 64 bits, because 32 bits cannot order vectors that have a large common offset.
    fn small_cosine_distance(&self, vector: &[u8]) -> f64 {
        let length = sum_in::<f64, OthersSquare>(self.vector, vector).sqrt();
        let distance = 1.0 - sum_in::<f64, Product>(self.vector, vector) / length / self.length;
        if distance < SAME_DIRECTION_DISTANCE { 0.0 } else { distance }
    }
}

trait Float: Copy + Default + From<f32> + Into<f64> + Add<Output = Self> + Sub<Output = Self> + Mul<Output = Self> {}

impl Float for f32 {}

impl Float for f64 {}

/// The per-dimension term that a distance function sums.
trait Term {
    fn of<F: Float>(one: F, other: F) -> F;
}

struct Product;

struct SquaredDifference;

struct OthersSquare;

impl Term for Product {
    fn of<F: Float>(one: F, other: F) -> F {
        one * other
    }
}

impl Term for SquaredDifference {
    fn of<F: Float>(one: F, other: F) -> F {
        (one - other) * (one - other)
    }
}

impl Term for OthersSquare {
    fn of<F: Float>(_: F, other: F) -> F {
        other * other
    }
}

/// Sums the distance function's per-dimension terms in `f32`, which is more than twice as fast as `f64`. If the sum is
/// not a normal `f32`, recomputes it in `f64`, which holds any product of two `f32` values.
fn sum<T: Term>(ours: &[f32], theirs: &[u8]) -> f64 {
    let quick = sum_in::<f32, T>(ours, theirs);
    if quick.is_normal() { f64::from(quick) } else { sum_in::<f64, T>(ours, theirs) }
}

fn sum_in<F: Float, T: Term>(ours: &[f32], theirs: &[u8]) -> F {
    let (ours, our_rest) = ours.as_chunks::<LANES>();
    let (theirs, their_rest) = theirs.as_chunks::<DIMENSION_BYTES>().0.as_chunks::<LANES>();
    let term = |one: f32, other: [u8; DIMENSION_BYTES]| T::of(F::from(one), F::from(f32::from_le_bytes(other)));
    let mut sums = [F::default(); LANES];
    for (ours, theirs) in ours.iter().zip(theirs) {
        for lane in 0..LANES {
            sums[lane] = sums[lane] + term(ours[lane], theirs[lane]);
        }
    }
    let rest = our_rest.iter().zip(their_rest).map(|(one, other)| term(*one, *other));
    sums.into_iter().chain(rest).fold(F::default(), |sum, one| sum + one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn item(vector: &[&str]) -> Item {
        let number = |text: &&str| Value::Number(text.parse().expect("the text is a number"));
        Item::from([("v".to_owned(), Value::List(vector.iter().map(number).collect()))])
    }

    fn schema(dimensions: usize) -> VectorSchema {
        VectorSchema { attribute: "v".into(), dimensions, distance: DistanceFunction::Cosine, filters: Vec::new() }
    }

    fn encoded(vector: &[f32]) -> Vec<u8> {
        vector.iter().flat_map(|value| value.to_le_bytes()).collect()
    }

    fn distance(function: DistanceFunction, one: &[f32], other: &[f32]) -> f64 {
        DistanceCalculator::new(function, one).distance(&encoded(other))
    }

    #[test]
    fn invalid_vector_is_rejected_with_a_specific_error() {
        let refused = |item: &Item| check("i", &schema(2), item);
        assert_eq!(refused(&item(&["1", "0.5"])), Ok(()));
        assert_eq!(refused(&Item::new()), Ok(()), "an item need not have a vector");
        let set = Item::from([("v".to_owned(), Value::NumberSet(["1".parse().expect("the text is a number")].into()))]);
        let text = Item::from([("v".to_owned(), Value::List(vec![Value::Number(Number::ZERO), Value::Null]))]);
        for (wrong, message) in [
            (item(&["1"]), "Invalid size for parameter v, Expected: 2, Actual: 1. IndexName: i"),
            (item(&["1", "2", "3"]), "Invalid size for parameter v, Expected: 2, Actual: 3. IndexName: i"),
            (set, "Invalid type for parameter v, Expected: L, Actual: NS. IndexName: i"),
            (text, "Invalid type for parameter v[1], Expected: N, Actual: NULL. IndexName: i"),
            (item(&["1", "1e39"]), "Invalid value for parameter v[1], Expected: a 32-bit float. IndexName: i"),
        ] {
            assert!(refused(&wrong).expect_err("the vector is rejected").ends_with(message), "{wrong:?}");
            assert_eq!(encode(&schema(2), &wrong), None, "{wrong:?}");
        }
    }

    /// The expected distances are values given in AWS's Developer Guide.
    #[test]
    fn distances_match_the_examples_in_the_aws_guide() {
        let (one, tenfold) = ([1.0, 0.0, 0.0, 0.0], [10.0, 0.0, 0.0, 0.0]);
        assert_eq!(distance(DistanceFunction::Cosine, &one, &tenfold), 0.0);
        assert_eq!(distance(DistanceFunction::Cosine, &one, &[-1.0, 0.0, 0.0, 0.0]), 2.0);
        assert_eq!(distance(DistanceFunction::Euclidean, &one, &tenfold), 9.0);
        assert_eq!(distance(DistanceFunction::DotProduct, &one, &tenfold), -10.0);
    }

    #[test]
    fn cosine_distance_is_exact_for_a_large_common_offset_and_zero_for_the_same_direction() {
        let apart = distance(DistanceFunction::Cosine, &[10_000.0, 0.0], &[10_000.0, 1.0]);
        assert!((apart / 5e-9 - 1.0).abs() < 1e-6, "{apart}");
        assert_eq!(distance(DistanceFunction::Cosine, &[1.0, 2.0, 3.0], &[0.1, 0.2, 0.3]), 0.0);
    }

    #[test]
    fn zero_vector_has_cosine_distance_1_from_any_vector() {
        assert_eq!(distance(DistanceFunction::Cosine, &[0.0, 0.0], &[1.0, 2.0]), 1.0);
        assert_eq!(distance(DistanceFunction::Cosine, &[1.0, 2.0], &[0.0, 0.0]), 1.0);
    }

    #[test]
    fn reading_a_vector_from_an_index_entry_fails_if_the_dimension_count_differs() {
        let vector = encode(&schema(2), &item(&["1", "-0.5"])).expect("the vector matches the schema");
        let entry = row::item_encoding(&Item::from([("v".to_owned(), vector)]));
        assert_eq!(of_entry(&schema(2), &entry).ok(), Some(&encoded(&[1.0, -0.5])[..]));
        assert!(of_entry(&schema(1), &entry).is_err() && of_entry(&schema(3), &entry).is_err());
    }

    /// The squared lengths of these vectors overflow or underflow a 32-bit float.
    #[test]
    fn distances_are_correct_for_very_long_and_very_short_vectors() {
        for length in [3e38_f32, 1e-30] {
            let (one, other) = ([length, 0.0], [0.0, length]);
            assert_eq!(distance(DistanceFunction::Cosine, &one, &one), 0.0);
            assert_eq!(distance(DistanceFunction::Cosine, &one, &other), 1.0);
            let apart = distance(DistanceFunction::Euclidean, &one, &other) / f64::from(length);
            assert!((apart - std::f64::consts::SQRT_2).abs() < 1e-6, "{apart}");
        }
    }

    proptest! {
        #[test]
        fn distances_match_a_naive_f64_computation(
            (one, other) in (1..40_usize).prop_flat_map(|dimensions| {
                let vector = || prop::collection::vec(-9.0_f32..9.0, dimensions);
                (vector(), vector())
            }),
        ) {
            let pairs = || one.iter().zip(&other).map(|(one, other)| (f64::from(*one), f64::from(*other)));
            let dot: f64 = pairs().map(|(one, other)| one * other).sum();
            let close = |found: f64, expected: f64| (found - expected).abs() < 1e-3;
            let euclidean = pairs().map(|(one, other)| (one - other).powi(2)).sum::<f64>().sqrt();
            prop_assert!(close(distance(DistanceFunction::DotProduct, &one, &other), -dot));
            prop_assert!(close(distance(DistanceFunction::Euclidean, &one, &other), euclidean));
            let length = |vector: &[f32]| vector.iter().map(|value| f64::from(*value).powi(2)).sum::<f64>().sqrt();
            let cosine = dot / length(&one) / length(&other);
            prop_assert!(close(distance(DistanceFunction::Cosine, &one, &other), 1.0 - cosine));
            prop_assert!((0.0..1e-6).contains(&distance(DistanceFunction::Cosine, &one, &one)));
        }

        #[test]
        fn distance_between_finite_vectors_is_finite(
            one in prop::collection::vec(any::<f32>(), 9),
            other in prop::collection::vec(any::<f32>(), 9),
        ) {
            let finite = |vector: &[f32]| vector.iter().all(|value| value.is_finite());
            prop_assume!(finite(&one) && finite(&other));
            for function in [DistanceFunction::Cosine, DistanceFunction::Euclidean, DistanceFunction::DotProduct] {
                prop_assert!(distance(function, &one, &other).is_finite());
            }
        }
    }
}
