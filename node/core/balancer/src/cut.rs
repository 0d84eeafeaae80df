//! Chooses where to split a partition. A *cut* is the first token of the right successor.

use stator_catalog::TokenRange;
use stator_item::Token;
use stator_rows::expiry;

/// Fewer sampled tokens than this say too little about the distribution of the load.
const SAMPLES_MIN: usize = 16;

/// Returns the cut that divides the partition's size about evenly. `bytes_of` estimates the size of a range, and may
/// return 0 for rows that are only in memory. Returns `None` if nearly all bytes belong to one partition key.
pub fn by_size(tokens: TokenRange, bytes_of: impl Fn(TokenRange) -> u64) -> Option<Token> {
    let total = bytes_of(tokens);
    let smaller_side = |cut: Token| {
        let left = bytes_of(TokenRange { first: tokens.first, last: Token(cut.0 - 1) });
        left.min(total.saturating_sub(left))
    };
    let middle = middle(tokens)?;
    if let Some(cut) = aligned(tokens, middle).find(|cut| smaller_side(*cut) >= total / 4) {
        return Some(cut);
    }
    let (mut low, mut high) = (tokens.first.0, tokens.last.0);
    while low < high {
        let probe = low.midpoint(high);
        let is_past_half = bytes_of(TokenRange { first: tokens.first, last: Token(probe) }) >= total / 2;
        (low, high) = if is_past_half { (low, probe) } else { (probe + 1, high) };
    }
    let cut = beside(tokens, Token(low)).max_by_key(|cut| smaller_side(*cut))?;
    let good_enough = smaller_side(cut).min(total / 4).max(total / 16);
    aligned(tokens, cut).find(|cut| smaller_side(*cut) >= good_enough)
}

/// Returns the cut that divides the sampled requests about evenly. If one token has more than half of them, returns a
/// cut beside it, or `None` once it is alone.
pub fn by_load(tokens: TokenRange, samples: &[Token]) -> Option<Token> {
    let median = median(samples)?;
    if dominant(samples).is_some() {
        return beside(tokens, median).next();
    }
    let smaller_side = |cut: Token| {
        let left = samples.iter().filter(|token| **token < cut).count();
        left.min(samples.len() - left)
    };
    let best = beside(tokens, median).max_by_key(|cut| smaller_side(*cut))?;
    // The median of a few samples is imprecise, so prefer the middle of the range unless the samples contradict it.
    let mut preferred = aligned(tokens, middle(tokens)?).chain(aligned(tokens, best));
    Some(preferred.find(|cut| 8 * smaller_side(*cut) >= 3 * samples.len()).unwrap_or(best))
}

/// Returns the token that has more than half of the samples.
pub fn dominant(samples: &[Token]) -> Option<Token> {
    median(samples).filter(|median| 2 * samples.iter().filter(|token| *token == median).count() > samples.len())
}

fn median(samples: &[Token]) -> Option<Token> {
    let mut samples = samples.to_vec();
    let half = samples.len() / 2;
    (samples.len() >= SAMPLES_MIN).then(|| *samples.select_nth_unstable(half).1)
}

fn is_cut(tokens: TokenRange, cut: Token) -> bool {
    tokens.first < cut && cut <= tokens.last
}

fn middle(tokens: TokenRange) -> Option<Token> {
    (tokens.first < tokens.last).then(|| Token(tokens.first.0.midpoint(tokens.last.0) + 1))
}

/// Returns the cuts directly before and after `token` that lie within the range.
fn beside(tokens: TokenRange, token: Token) -> impl Iterator<Item = Token> {
    [Some(token), token.0.checked_add(1).map(Token)].into_iter().flatten().filter(move |cut| is_cut(tokens, *cut))
}

/// Returns the nearest boundary between slices of the expiry index, if it is within an eighth of the range, and then
/// `cut` itself. After a split at such a boundary, the successors need not rebuild that index.
fn aligned(tokens: TokenRange, cut: Token) -> impl Iterator<Item = Token> {
    let distance = move |other: &Token| other.0.abs_diff(cut.0);
    let nearest = expiry::slices(tokens).skip(1).min_by_key(distance);
    nearest.filter(|boundary| distance(boundary) <= (tokens.last.0 - tokens.first.0) / 8).into_iter().chain([cut])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SLICE: u64 = 1 << 58;

    fn range(first: u64, last: u64) -> TokenRange {
        TokenRange { first: Token(first), last: Token(last) }
    }

    fn size_cut(tokens: TokenRange, rows: &[(u64, u64)]) -> Option<u64> {
        let bytes_of = |of: TokenRange| rows.iter().filter(|row| of.contains(Token(row.0))).map(|row| row.1).sum();
        by_size(tokens, bytes_of).map(|cut| cut.0)
    }

    #[test]
    fn size_cut_is_the_middle_unless_a_side_would_get_less_than_a_quarter() {
        assert_eq!(size_cut(TokenRange::ALL, &[(1, 300), (u64::MAX, 700)]), Some(1 << 63));
        assert_eq!(size_cut(TokenRange::ALL, &[]), Some(1 << 63), "unflushed rows have no size");
        assert_eq!(size_cut(range(0, 999), &[(10, 400), (20, 500), (900, 100)]), Some(20));
        assert_eq!(size_cut(range(0, 999), &[(10, 10), (20, 980), (900, 10)]), None, "one key cannot be divided");
        assert_eq!(size_cut(range(7, 7), &[(7, 1_000)]), None);
    }

    #[test]
    fn cut_moves_to_a_nearby_boundary_of_the_expiry_index() {
        assert_eq!(size_cut(range(1_000, 4 * SLICE + 5_000), &[]), Some(2 * SLICE));
        assert_eq!(size_cut(range(0, SLICE + 1), &[]), Some(SLICE / 2 + 1), "the only boundary is too far away");
        let samples: Vec<Token> = (0..64).map(|number| Token(number * (SLICE / 8) + 99)).collect();
        assert_eq!(by_load(TokenRange::ALL, &samples), Some(Token(4 * SLICE)));
    }

    #[test]
    fn dominant_token_is_alone_after_two_load_cuts() {
        let samples: Vec<Token> = (0..64).map(|number| Token(if number < 33 { 500 } else { number })).collect();
        assert_eq!((dominant(&samples), dominant(&samples[1..63])), (Some(Token(500)), Some(Token(500))));
        assert_eq!(dominant(&samples[2..]), None);
        let cuts = [range(0, 999), range(500, 999), range(500, 500)].map(|tokens| by_load(tokens, &samples));
        assert_eq!(cuts, [Some(Token(500)), Some(Token(501)), None]);
        assert_eq!(by_load(range(0, 999), &samples[..SAMPLES_MIN - 1]), None);
    }

    proptest! {
        #[test]
        fn cut_leaves_both_successors_a_token(ends: [u64; 2], shift in 0..64u32, samples: [u64; 20]) {
            let first = ends[0];
            let tokens = range(first, first.saturating_add(ends[1] >> shift));
            let rows = samples.map(|sample| (first.saturating_add(sample >> shift), sample % 1_000));
            let cuts = [size_cut(tokens, &rows).map(Token), by_load(tokens, &rows.map(|row| Token(row.0)))];
            prop_assert!(cuts.into_iter().flatten().all(|cut| is_cut(tokens, cut)), "{cuts:?}");
        }
    }
}
