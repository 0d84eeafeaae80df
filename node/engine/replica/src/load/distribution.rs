//! Estimates from the sampled requests how a replica's load is distributed over the token space.

use stator_catalog::KeySpan;
use stator_item::Token;

/// The number of equal ranges into which the heat map divides the token space.
pub const HEAT_MAP_RANGES: usize = 64;
/// The number of low bits in which the tokens of one range differ.
const RANGE_BITS: u32 = u64::BITS - HEAT_MAP_RANGES.ilog2();

/// The load in each range of the heat map, lowest tokens first. A read counts 1 and a write 3, for each 4 KiB.
pub type LoadByToken = [f32; HEAT_MAP_RANGES];

/// The load of the sampled requests.
pub(super) struct Distribution {
    by_range: [u32; HEAT_MAP_RANGES],
    /// The load of the requests that have no key, such as scans.
    without_key: u32,
    /// Whether the samples belong to an interval that has ended. They are kept until the next sample arrives, because
    /// an interval with few requests may have no sample of its own.
    is_taken: bool,
}

impl Default for Distribution {
    fn default() -> Distribution {
        Distribution { by_range: [0; HEAT_MAP_RANGES], without_key: 0, is_taken: false }
    }
}

impl Distribution {
    pub fn add(&mut self, token: Option<Token>, load: u64) {
        if self.is_taken {
            *self = Distribution::default();
        }
        let sum = match token {
            Some(token) => &mut self.by_range[(token.0 >> RANGE_BITS) as usize],
            None => &mut self.without_key,
        };
        *sum = sum.saturating_add(u32::try_from(load).unwrap_or(u32::MAX));
    }

    /// Ends the interval, and divides its `load` in proportion to the samples. Load without a known key is spread
    /// evenly over `span`.
    pub fn take(&mut self, load: u64, span: KeySpan) -> LoadByToken {
        self.is_taken = true;
        let with_key: f64 = self.by_range.iter().copied().map(f64::from).sum();
        let without_key = if with_key > 0.0 { f64::from(self.without_key) } else { 1.0 };
        let scale = load as f64 / (with_key + without_key);
        std::array::from_fn(|range| {
            ((f64::from(self.by_range[range]) + without_key * share_in_range(span, range)) * scale) as f32
        })
    }
}

/// Returns the fraction of the tokens of `span` that lies in a range of the heat map.
fn share_in_range(span: KeySpan, range: usize) -> f64 {
    let range = KeySpan::slice(range as u64, HEAT_MAP_RANGES as u64);
    span.intersection(&range).map_or(0.0, |shared| shared.token_count() as f64 / span.token_count() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded_ranges(load: LoadByToken) -> Vec<(usize, f32)> {
        load.into_iter().enumerate().filter(|(_, load)| *load > 0.0).collect()
    }

    #[test]
    fn take_puts_a_hot_key_in_one_range_and_spreads_scans_over_the_partition() {
        let (mut distribution, span) = (Distribution::default(), KeySpan::slice(31, 32));
        assert_eq!(loaded_ranges(distribution.take(8, span)), [(62, 4.0), (63, 4.0)]);
        distribution.add(Some(Token(u64::MAX)), 6);
        distribution.add(None, 2);
        assert_eq!(loaded_ranges(distribution.take(80, span)), [(62, 10.0), (63, 70.0)]);
    }

    #[test]
    fn take_uses_the_previous_samples_only_if_the_interval_has_none() {
        let mut distribution = Distribution::default();
        distribution.add(Some(Token(0)), 1);
        assert_eq!(loaded_ranges(distribution.take(16, KeySpan::ALL)), [(0, 16.0)]);
        assert_eq!(loaded_ranges(distribution.take(2, KeySpan::ALL)), [(0, 2.0)]);
        distribution.add(Some(Token(1 << RANGE_BITS)), 1);
        assert_eq!(loaded_ranges(distribution.take(16, KeySpan::ALL)), [(1, 16.0)]);
    }
}
