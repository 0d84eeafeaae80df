//! Quantizes a vector to one bit for each dimension, and bounds its distance from a query by those bits.
//!
//! A code has the signs of the vector's *residual*, its difference from a center, after a fixed random rotation. The
//! rotation makes the error of an estimated inner product nearly normal, whatever the data, with a deviation that is
//! known for each vector. Source: Gao and Long, "RaBitQ: Quantizing High-Dimensional Vectors with a Theoretical Error
//! Bound for Approximate Nearest Neighbor Search", SIGMOD 2024.

use stator_catalog::DistanceFunction;
use std::f32::consts::FRAC_1_SQRT_2;

const WORD_BITS: usize = u64::BITS as usize;
/// A lower bound lies this many standard deviations below the estimate. The paper's 1.9 reads a fifth more rows, and
/// with 1.5 the recall for random vectors falls to 0.96.
const DEVIATIONS: f64 = 1.7;
/// The same for the first estimate, which uses only the signs of the query.
const SIGN_DEVIATIONS: f32 = 2.2;
/// The deviations of a *wide* bound, for neighbours with nearly the same code, whose bounds would all fail together.
const WIDE_DEVIATIONS: f64 = 4.0;
/// In fewer dimensions than this, all bounds are wide.
const INDEPENDENT_DIMENSIONS_MIN: usize = 32;
/// The number of bits for each dimension of a query.
const QUERY_BITS: usize = 4;
const ROTATION_ROUNDS: usize = 3;

/// The center and the rotation of a set of codes.
pub struct Quantizer {
    function: DistanceFunction,
    center: Vec<f64>,
    /// The center at length 1, or zeros.
    direction: Vec<f64>,
    /// For each round of the rotation, a factor of 1 or -1 for each padded dimension.
    flips: Vec<f32>,
}

/// The numbers that turn a code's bits into a bound of its distance.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Factors {
    /// The length to which each sign is scaled.
    scale: f32,
    /// The standard deviation of the error in the inner product with a query of length 1.
    error: f32,
    /// The residual's squared length for Euclidean distances, and otherwise its length along the center.
    offset: f32,
}

/// A query vector, prepared for comparison with codes. A *score* is a lower bound of a distance, or of its square,
/// without the term that is the same for all vectors.
pub(super) struct Query {
    is_squared: bool,
    /// For each word of a code, the bits of the query's dimensions, from the lowest to the highest.
    planes: Vec<[u64; QUERY_BITS]>,
    /// The weighted number of differing bits at which the inner product is zero.
    midpoint: f32,
    /// For the first estimate: the number of padded dimensions, the length of each sign, and the bound of the error.
    dimensions: i32,
    sign_scale: f32,
    sign_error: f32,
    weights: Factors,
    constant: f64,
}

impl Quantizer {
    /// Returns a quantizer whose center is the median of `sample` in each dimension. Unlike the mean, it is not moved
    /// by zero vectors or a few huge ones.
    pub fn new(function: DistanceFunction, dimensions: usize, sample: &[Vec<f32>]) -> Quantizer {
        let sample: Vec<Vec<f64>> = sample.iter().map(|vector| point(function, vector)).collect();
        let center: Vec<f64> = (0..dimensions).map(|at| quantile(0.5, sample.iter().map(|point| point[at]))).collect();
        // The top bit of a linear congruential generator, with Knuth's constants.
        let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        let flips = std::iter::successors(Some(1), next).map(|state| if state >> 63 == 0 { 1.0 } else { -1.0 });
        let flips = flips.take(ROTATION_ROUNDS * dimensions.next_multiple_of(WORD_BITS)).collect();
        Quantizer { function, direction: normalized(center.clone()), center, flips }
    }

    /// Returns the distance from the center within which two thirds of `sample` lie. The errors of the codes are
    /// proportional to it. The median would jump between two clusters of equal size.
    pub fn spread(&self, sample: &[Vec<f32>]) -> f64 {
        quantile(2.0 / 3.0, sample.iter().map(|vector| length(&self.residual(vector))))
    }

    /// Returns the number of words in a code.
    pub(super) fn words(&self) -> usize {
        self.center.len().div_ceil(WORD_BITS)
    }

    /// Returns the memory in use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Quantizer>() + 2 * size_of_val(&self.center[..]) + size_of_val(&self.flips[..])
    }

    fn residual(&self, vector: &[f32]) -> Vec<f64> {
        let mut residual = point(self.function, vector);
        residual.iter_mut().zip(&self.center).for_each(|(value, center)| *value -= center);
        residual
    }

    pub(super) fn encode(&self, vector: &[f32]) -> (Vec<u64>, Factors) {
        let residual = self.residual(vector);
        let (length, along) = (length(&residual), dot(&residual, &self.direction));
        let rotated = self.rotate(&normalized(residual));
        let signs = rotated.as_chunks().0.iter().map(|chunk| pack(chunk, |value| value > 0.0)).collect();
        if length == 0.0 {
            return (signs, Factors::default());
        }
        let (count, sum) = (rotated.len() as f64, f64::from(rotated.iter().map(|value| value.abs()).sum::<f32>()));
        let deviation = ((count / (sum * sum) - 1.0).max(0.0) / (count - 1.0)).sqrt();
        let offset = if self.function == DistanceFunction::Euclidean { length * length } else { along };
        let (scale, error) = (length / sum, length * deviation);
        (signs, Factors { scale: scale as f32, error: error as f32, offset: offset as f32 })
    }

    pub(super) fn prepare(&self, vector: &[f32], is_wide: bool) -> Query {
        let is_wide = is_wide || vector.len() < INDEPENDENT_DIMENSIONS_MIN;
        let is_squared = self.function == DistanceFunction::Euclidean;
        // Only `rest` is estimated, so it is made as short as the stored offset allows.
        let (rest, product_weight, offset_weight, constant) = if is_squared {
            let rest = self.residual(vector);
            let constant = dot(&rest, &rest);
            (rest, 2.0, 1.0, constant)
        } else {
            let point = point(self.function, vector);
            let along = dot(&point, &self.direction);
            let rest = point.iter().zip(&self.direction).map(|(value, direction)| value - along * direction).collect();
            (rest, 1.0, -along, -dot(&point, &self.center))
        };
        let base = if self.function == DistanceFunction::Cosine { 1.0 } else { 0.0 };
        // Exact distances are rounded to 32 bits, and the smallest factors underflow.
        let rounding = 4.0 * f64::from(f32::EPSILON) * (constant.abs() + base) + 1e-36;
        let weight = product_weight * length(&rest);
        let rotated = self.rotate(&normalized(rest));
        let levels = (1 << QUERY_BITS) as f32;
        let step = rotated.iter().fold(0.0_f32, |largest, value| largest.max(value.abs())) * 2.0 / levels;
        let level = |value: f32| (value / step + levels / 2.0).clamp(0.0, levels - 1.0) as u32;
        let planes = |chunk| std::array::from_fn(|plane| pack(chunk, |value| level(value) >> plane & 1 == 1));
        let centered = || rotated.iter().map(|value| level(*value) as f32 - (levels - 1.0) / 2.0);
        let squares: f32 = centered().map(|value| value * value).sum();
        let sign_scale = squares / centered().map(f32::abs).sum::<f32>();
        let deviation = (sign_scale * sign_scale * rotated.len() as f32 - squares).max(0.0).sqrt();
        let midpoint = (levels - 1.0) * rotated.len() as f32 / 2.0;
        Query {
            is_squared,
            planes: rotated.as_chunks().0.iter().map(planes).collect(),
            midpoint,
            dimensions: rotated.len() as i32,
            sign_scale,
            sign_error: if is_wide { midpoint } else { SIGN_DEVIATIONS * deviation },
            weights: Factors {
                scale: (weight * f64::from(step)) as f32,
                error: (weight * if is_wide { WIDE_DEVIATIONS } else { DEVIATIONS }) as f32,
                offset: offset_weight as f32,
            },
            constant: base + constant - rounding,
        }
    }

    /// Pads a vector to whole words, and rotates it with randomized Hadamard transforms. Those need a power of two, so
    /// the rounds transform the two ends in turn, and then mix the halves.
    fn rotate(&self, vector: &[f64]) -> Vec<f32> {
        let count = self.words() * WORD_BITS;
        let mut values: Vec<f32> = vector.iter().map(|value| *value as f32).collect();
        values.resize(count, 0.0);
        let size = 1 << count.ilog2();
        for (round, flips) in self.flips.chunks_exact(count).enumerate() {
            values.iter_mut().zip(flips).for_each(|(value, flip)| *value *= flip);
            let transformed = &mut values[round % 2 * (count - size)..][..size];
            for level in 1..=size.ilog2() {
                transformed.chunks_exact_mut(1 << level).for_each(mix_halves);
            }
            if size < count {
                mix_halves(&mut values);
            }
        }
        values
    }
}

impl Query {
    /// Returns the score of a code, unless it is above `score_max`. A first estimate, at a quarter of the cost, rules
    /// out most codes.
    #[inline]
    pub(super) fn score(&self, signs: &[u64], factors: &Factors, score_max: f32) -> Option<f32> {
        let opposite: u32 = signs.iter().zip(&self.planes).map(|(word, [.., signs])| (word ^ signs).count_ones()).sum();
        // Signs alone exaggerate a correlation, which is safe only for a positive one.
        let agreeing = (self.dimensions - 2 * opposite as i32).max(0);
        if self.score_of(self.sign_scale * agreeing as f32 + self.sign_error, factors) > score_max {
            return None;
        }
        let mut differing = 0;
        for (word, planes) in signs.iter().zip(&self.planes) {
            let [ones, twos, fours, eights] = planes;
            differing += (word ^ ones).count_ones()
                + 2 * (word ^ twos).count_ones()
                + 4 * (word ^ fours).count_ones()
                + 8 * (word ^ eights).count_ones();
        }
        Some(self.score_of(self.midpoint - differing as f32, factors)).filter(|score| *score <= score_max)
    }

    /// Returns the score of a code whose signs have this inner product with the query's levels.
    #[inline]
    fn score_of(&self, product: f32, factors: &Factors) -> f32 {
        let weights = &self.weights;
        let product = weights.scale * factors.scale * product;
        let score = weights.offset * factors.offset - product - weights.error * factors.error;
        // After an overflow nothing is known, so the vector may be at any distance.
        if score.is_finite() { score } else { f32::NEG_INFINITY }
    }

    /// Returns the highest score of a vector that may be within `distance`.
    pub(super) fn score_max(&self, distance: f64) -> f32 {
        ((if self.is_squared { distance * distance } else { distance } - self.constant) as f32).next_up()
    }

    pub(super) fn distance_min(&self, score: f32) -> f64 {
        let bound = f64::from(score) + self.constant;
        if self.is_squared { bound.max(0.0).sqrt() } else { bound }
    }
}

/// Returns the point that stands for a vector. Only directions matter to the cosine distance.
fn point(function: DistanceFunction, vector: &[f32]) -> Vec<f64> {
    let point = vector.iter().map(|value| f64::from(*value)).collect();
    if function == DistanceFunction::Cosine { normalized(point) } else { point }
}

/// Scales a vector to length 1, unless it is zero.
fn normalized(mut vector: Vec<f64>) -> Vec<f64> {
    let factor = Some(length(&vector).recip()).filter(|factor| factor.is_finite()).unwrap_or(0.0);
    vector.iter_mut().for_each(|value| *value *= factor);
    vector
}

fn dot(one: &[f64], other: &[f64]) -> f64 {
    one.iter().zip(other).map(|(one, other)| one * other).sum()
}

fn length(vector: &[f64]) -> f64 {
    dot(vector, vector).sqrt()
}

fn quantile(share: f64, values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    let at = (values.len() as f64 * share) as usize;
    if values.is_empty() { 0.0 } else { *values.select_nth_unstable_by(at, f64::total_cmp).1 }
}

fn pack(values: &[f32; WORD_BITS], is_set: impl Fn(f32) -> bool) -> u64 {
    values.iter().fold(0, |word, value| word << 1 | u64::from(is_set(*value)))
}

/// Rotates each pair of one value from the first half and one from the second by 45 degrees.
fn mix_halves(values: &mut [f32]) {
    let (first, second) = values.split_at_mut(values.len() / 2);
    for (one, other) in first.iter_mut().zip(second) {
        (*one, *other) = ((*one + *other) * FRAC_1_SQRT_2, (*one - *other) * FRAC_1_SQRT_2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vector::DistanceCalculator;

    const FUNCTIONS: [DistanceFunction; 3] =
        [DistanceFunction::Euclidean, DistanceFunction::DotProduct, DistanceFunction::Cosine];

    /// Returns the share of all pairs of `vectors` whose distance is below its bound.
    fn violations(function: DistanceFunction, vectors: &[Vec<f32>]) -> f64 {
        let quantizer = Quantizer::new(function, vectors[0].len(), vectors);
        let bytes = |vector: &[f32]| vector.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<u8>>();
        let codes: Vec<_> = vectors.iter().map(|vector| (quantizer.encode(vector), bytes(vector))).collect();
        let mut count = 0;
        for vector in vectors {
            let (query, exact) = (quantizer.prepare(vector, false), DistanceCalculator::new(function, vector));
            for ((signs, factors), bytes) in &codes {
                let distance = exact.distance(bytes);
                let score = query.score(signs, factors, query.score_max(distance));
                count += usize::from(score.is_none_or(|score| query.distance_min(score) > distance));
            }
        }
        count as f64 / vectors.len().pow(2) as f64
    }

    fn uniform(dimensions: usize, scale: f32) -> Vec<Vec<f32>> {
        let next = |state: &u64| Some(state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(3));
        let mut values = std::iter::successors(Some(7), next).map(|state| (state >> 40) as f32 / (1 << 24) as f32);
        (0..80).map(|_| values.by_ref().take(dimensions).map(|value| value * scale).collect()).collect()
    }

    /// A normal error exceeds 1.7 deviations in 4.5 % of all pairs. A much lower share means that the bound is loose.
    #[test]
    fn bound_fails_for_about_five_percent_of_pairs_in_any_number_of_dimensions() {
        for (function, dimensions) in FUNCTIONS.into_iter().flat_map(|it| [50, 64, 200, 448].map(|size| (it, size))) {
            let share = violations(function, &uniform(dimensions, 1.0));
            assert!((0.02..0.07).contains(&share), "{function:?} in {dimensions} dimensions: {share}");
        }
    }

    #[test]
    fn bound_almost_never_fails_in_few_dimensions() {
        for (function, dimensions) in FUNCTIONS.into_iter().flat_map(|it| [2, 3, 8].map(|size| (it, size))) {
            let mut vectors = uniform(dimensions, 2.0);
            vectors.iter_mut().flatten().for_each(|value| *value -= 1.0);
            assert!(violations(function, &vectors) < 0.001, "{function:?} in {dimensions} dimensions");
        }
    }

    #[test]
    fn bound_holds_for_sparse_huge_tiny_and_zero_vectors() {
        let sparse = (0..80).map(|one| (0..384).map(|at| f32::from(at % 80 == one || at == 2 * one)).collect());
        let mixed = [uniform(16, 1.0), uniform(16, 3e38), uniform(16, 0.0)].concat();
        for vectors in [sparse.collect(), uniform(100, 3e38), uniform(100, 1e-30), uniform(100, 0.0), mixed] {
            for function in FUNCTIONS {
                let share = violations(function, &vectors);
                assert!(share < 0.08, "{function:?} of {:?}: {share}", &vectors[0][..2]);
            }
        }
    }
}
