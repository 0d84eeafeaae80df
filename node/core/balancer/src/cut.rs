//! Chooses where to split a partition. A *cut* is the first position of the right successor.
//!
//! A cut is at the start of a token, unless one token has more than half of the bytes or requests.

use stator_catalog::KeySpan;
use stator_item::{KeyPosition, Token};
use stator_rows::expiry;

/// Fewer samples than this say too little about the distribution of the load.
const SAMPLES_MIN: usize = 16;

/// The cuts that a partition allows.
#[derive(Clone, Copy, Debug)]
pub struct Cuts {
    /// The partition's keys.
    pub span: KeySpan,
    /// Whether a cut may be inside a token.
    pub splits_by_sort_key: bool,
}

impl Cuts {
    /// Returns the cut that divides the partition's size about evenly. `bytes_of` estimates the size of a span, and may
    /// return 0 for rows that are only in memory. Returns `None` if no cut divides nearly all of the bytes.
    pub fn by_size(&self, bytes_of: impl Fn(KeySpan) -> u64) -> Option<KeyPosition> {
        let total = bytes_of(self.span);
        let bytes_before = |cut: KeyPosition| match self.span.split_at(cut) {
            Some([left, _]) => bytes_of(left),
            None if cut <= self.span.first => 0,
            None => total,
        };
        let smaller_side = |cut: KeyPosition| {
            let left = bytes_before(cut);
            left.min(total.saturating_sub(left))
        };
        let mut near_middle = self.span.middle().into_iter().flat_map(|middle| self.aligned(middle));
        if let Some(cut) = near_middle.find(|cut| smaller_side(*cut) >= total / 4) {
            return Some(cut);
        }
        let (first, last) = self.span.tokens().into_inner();
        let median = Token(bisect(first.0, last.0, |token| bytes_before(Token(token).start()) <= total / 2));
        let beside = self.beside(median).max_by_key(|cut| smaller_side(*cut));
        let beside_bytes = beside.map_or(0, smaller_side);
        if self.splits_by_sort_key && beside_bytes < total / 4 {
            let inside = cut_inside(median, total, bytes_before, smaller_side);
            if smaller_side(inside) > beside_bytes.max(total / 16) {
                return Some(inside);
            }
        }
        let good_enough = beside_bytes.min(total / 4).max(total / 16);
        self.aligned(beside?).find(|cut| smaller_side(*cut) >= good_enough)
    }

    /// Returns the cut that divides the sampled requests, oldest first, about evenly. If one token has more than half
    /// of them and no cut inside it does so, returns a cut beside it, or `None` once it is alone.
    pub fn by_load(&self, samples: &[KeyPosition]) -> Option<KeyPosition> {
        let median = median(samples)?;
        if dominant(samples).is_some() {
            return self.by_load_inside(samples, median).or_else(|| self.beside(median.token()).next());
        }
        let best = self.beside(median.token()).max_by_key(|cut| fewer_samples(samples, *cut))?;
        // The median of a few samples is imprecise, so prefer the middle of the span unless the samples contradict it.
        let mut preferred = self.aligned(self.span.middle()?).chain(self.aligned(best));
        Some(preferred.find(|cut| 8 * fewer_samples(samples, *cut) >= 3 * samples.len()).unwrap_or(best))
    }

    /// The cut must divide both the older and the newer samples. Otherwise the load moves through the keys, as with
    /// ascending sort keys, and all of it would go to one successor.
    fn by_load_inside(&self, samples: &[KeyPosition], median: KeyPosition) -> Option<KeyPosition> {
        let below = samples.iter().filter(|sample| **sample < median).max().map(|below| median.shortest_above(below));
        let above = samples.iter().filter(|sample| **sample > median).min().map(|above| above.shortest_above(&median));
        let cut = below.into_iter().chain(above).max_by_key(|cut| fewer_samples(samples, *cut))?;
        let (older, newer) = samples.split_at(samples.len() / 2);
        let divides = |samples: &[KeyPosition]| 4 * fewer_samples(samples, cut) >= samples.len();
        let is_allowed = self.splits_by_sort_key && self.span.split_at(cut).is_some();
        (is_allowed && !cut.is_token_start() && divides(older) && divides(newer)).then_some(cut)
    }

    /// Returns the cuts directly before and after `token` that lie within the span.
    fn beside(&self, token: Token) -> impl Iterator<Item = KeyPosition> {
        [Some(token.start()), token.end().next()].into_iter().flatten().filter(|cut| self.span.split_at(*cut).is_some())
    }

    /// Returns the nearest boundary between slices of the expiry index, if it is within an eighth of the span, and then
    /// `cut` itself. After a split at such a boundary, the successors need not rebuild that index.
    fn aligned(&self, cut: KeyPosition) -> impl Iterator<Item = KeyPosition> {
        let distance = move |other: &Token| u128::from(other.0.abs_diff(cut.token().0));
        let nearest = expiry::slices(self.span).skip(1).min_by_key(distance);
        let nearest = nearest.filter(|boundary| distance(boundary) <= (self.span.token_count() - 1) / 8);
        nearest.map(Token::start).into_iter().chain([cut])
    }
}

/// Returns the token that has more than half of the samples.
pub fn dominant(samples: &[KeyPosition]) -> Option<Token> {
    let median = median(samples)?.token();
    (2 * samples.iter().filter(|sample| sample.token() == median).count() > samples.len()).then_some(median)
}

fn median(samples: &[KeyPosition]) -> Option<KeyPosition> {
    let mut samples = samples.to_vec();
    let half = samples.len() / 2;
    (samples.len() >= SAMPLES_MIN).then(|| *samples.select_nth_unstable(half).1)
}

/// Returns the number of samples on the side of `cut` that has fewer.
fn fewer_samples(samples: &[KeyPosition], cut: KeyPosition) -> usize {
    let left = samples.iter().filter(|sample| **sample < cut).count();
    left.min(samples.len() - left)
}

/// Returns the highest number up to `high` that is not too high, or else `low`.
fn bisect(mut low: u64, mut high: u64, is_low_enough: impl Fn(u64) -> bool) -> u64 {
    while low < high {
        let probe = low.midpoint(high) + 1;
        (low, high) = if is_low_enough(probe) { (probe, high) } else { (low, probe - 1) };
    }
    low
}

/// Follows the key in the middle of the bytes, one byte at a time, until a cut before or after its prefix is even
/// enough. So the cut is short, and reveals little of any key.
fn cut_inside(
    token: Token,
    total: u64,
    bytes_before: impl Fn(KeyPosition) -> u64,
    smaller_side: impl Fn(KeyPosition) -> u64,
) -> KeyPosition {
    let (mut prefix, mut best) = (Vec::new(), (0, token.start()));
    while prefix.len() < KeyPosition::KEY_BYTES && best.0 < total / 8 * 3 {
        let cut_at = |byte: u8| KeyPosition::new(token, &[&prefix[..], &[byte][..]].concat());
        let byte = bisect(0, u8::MAX.into(), |byte| bytes_before(cut_at(byte as u8)) <= total / 2) as u8;
        for cut in [byte, byte.saturating_add(1)].map(cut_at) {
            let bytes = smaller_side(cut);
            if bytes > best.0 {
                best = (bytes, cut);
            }
        }
        prefix.push(byte);
    }
    best.1
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    const SLICE: u64 = 1 << 58;

    fn range(first: u64, last: u64) -> Cuts {
        Cuts { span: KeySpan::of_tokens(Token(first), Token(last)), splits_by_sort_key: false }
    }

    fn by_sort_key(first: u64, last: u64) -> Cuts {
        Cuts { splits_by_sort_key: true, ..range(first, last) }
    }

    fn at(token: u64, key: &str) -> KeyPosition {
        KeyPosition::new(Token(token), key.as_bytes())
    }

    fn cut_of(cuts: Cuts, rows: &[(KeyPosition, u64)]) -> Option<KeyPosition> {
        cuts.by_size(|of| rows.iter().filter(|row| of.contains(row.0)).map(|row| row.1).sum())
    }

    fn size_cut(cuts: Cuts, rows: &[(u64, u64)]) -> Option<u64> {
        let rows: Vec<_> = rows.iter().map(|(token, bytes)| (at(*token, "k"), *bytes)).collect();
        cut_of(cuts, &rows).inspect(|cut| assert!(cut.is_token_start())).map(|cut| cut.token().0)
    }

    #[test]
    fn size_cut_is_the_middle_unless_a_side_would_get_less_than_a_quarter() {
        assert_eq!(size_cut(range(0, u64::MAX), &[(1, 300), (u64::MAX, 700)]), Some(1 << 63));
        assert_eq!(size_cut(range(0, u64::MAX), &[]), Some(1 << 63), "unflushed rows have no size");
        assert_eq!(size_cut(range(0, 999), &[(10, 400), (20, 500), (900, 100)]), Some(20));
        assert_eq!(size_cut(range(0, 999), &[(10, 10), (20, 980), (900, 10)]), None, "one key cannot be divided");
        assert_eq!(size_cut(range(7, 7), &[(7, 1_000)]), None);
    }

    #[test]
    fn size_cut_is_inside_a_token_only_if_that_dominates_and_the_table_allows_it() {
        let of_key = |prefix: &str| Vec::from_iter((0..100).map(|n| (at(20, &format!("{prefix}{n:02}")), 10)));
        let with = |bytes: u64| [of_key("order#"), vec![(at(10, "a"), bytes)]].concat();
        assert_eq!(cut_of(by_sort_key(0, 999), &with(10)), Some(at(20, "order#5")));
        assert_eq!(cut_of(by_sort_key(20, 20), &with(0)), Some(at(20, "order#5")));
        assert_eq!(cut_of(by_sort_key(0, 999), &with(500)), Some(at(20, "")));
        assert_eq!(cut_of(range(0, 999), &with(10)), None);
        let too_long = "k".repeat(KeyPosition::KEY_BYTES);
        assert_eq!(cut_of(by_sort_key(0, 999), &of_key(&too_long)), None);
        assert!(cut_of(by_sort_key(0, 999), &of_key(&too_long[1..])).is_some());
    }

    #[test]
    fn cut_moves_to_a_nearby_boundary_of_the_expiry_index() {
        assert_eq!(size_cut(range(1_000, 4 * SLICE + 5_000), &[]), Some(2 * SLICE));
        assert_eq!(size_cut(range(0, SLICE + 1), &[]), Some(SLICE / 2 + 1), "the only boundary is too far away");
        let samples: Vec<_> = (0..64).map(|number| at(number * (SLICE / 8) + 99, "k")).collect();
        assert_eq!(by_sort_key(0, u64::MAX).by_load(&samples), Some(at(4 * SLICE, "")));
    }

    #[test]
    fn token_of_a_dominant_item_is_alone_after_two_load_cuts() {
        let samples: Vec<_> = (0..64).map(|number| at(if number < 33 { 500 } else { number }, "k")).collect();
        assert_eq!((dominant(&samples), dominant(&samples[1..63])), (Some(Token(500)), Some(Token(500))));
        assert_eq!(dominant(&samples[2..]), None);
        let cuts = [(0, 999), (500, 999), (500, 500)].map(|(first, last)| by_sort_key(first, last).by_load(&samples));
        assert_eq!(cuts, [Some(at(500, "")), Some(at(501, "")), None]);
        assert_eq!(range(0, 999).by_load(&samples[..SAMPLES_MIN - 1]), None);
    }

    #[test]
    fn load_cut_is_inside_a_dominant_token_unless_its_keys_ascend() {
        let samples = |step: u64| Vec::from_iter((0..64).map(|n| at(500, &format!("{:02}-suffix", n * step % 64))));
        assert_eq!(by_sort_key(0, 999).by_load(&samples(27)), Some(at(500, "32")));
        assert_eq!(range(0, 999).by_load(&samples(27)), Some(at(500, "")));
        assert_eq!(by_sort_key(500, 500).by_load(&samples(1)), None);
    }

    proptest! {
        #[test]
        fn cut_leaves_both_successors_a_position(
            ends: [u64; 2], shift in 0..64u32, samples: [u64; 20], keys in vec("[ab]{0,3}", 22), inside: bool,
        ) {
            let first = ends[0];
            let bounds = [at(first, &keys[20]), at(first.saturating_add(ends[1] >> shift), &keys[21])];
            let span = KeySpan { first: bounds[0].min(bounds[1]), last: bounds[0].max(bounds[1]) };
            let row = |(sample, key): (&u64, &String)| (at(first.saturating_add(sample >> shift), key), sample % 1_000);
            let rows: Vec<_> = samples.iter().zip(&keys).map(row).collect();
            let cuts = Cuts { span, splits_by_sort_key: inside };
            let samples = Vec::from_iter(rows.iter().map(|row| row.0));
            for cut in cut_of(cuts, &rows).into_iter().chain(cuts.by_load(&samples)) {
                prop_assert!(span.split_at(cut).is_some() && (inside || cut.is_token_start()), "{cut:?}");
            }
        }
    }
}
