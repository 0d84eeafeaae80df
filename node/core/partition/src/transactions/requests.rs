//! The request tokens of the transactions that this partition has committed, or the [claims](super::claims) of tokens.
//!
//! Each is a row next to the items, at the position of its transaction's first item. So it splits and
//! moves with that item, and takes no memory. The rows are not deleted one by one. They are written to the current one
//! of three *generations*, and a generation is deleted as one range once all its tokens have expired. The third is a
//! spare, for when a clock that was ahead keeps one from expiring.

use super::RememberedRequest;
use crate::{evaluate::EvalReader, keys::tag, parts::ApplyContext};
use serde::{Deserialize, Serialize};
use stator_commands::transactions::{REQUEST_AGE_MS_MAX, RequestToken};
use stator_format::first_version;
use stator_item::{IndexNumber, KeyPosition, TableId, key};
use stator_rows::{FamilyKind, ReadError, items::REQUEST_TOKENS};
use std::collections::BTreeSet;

/// The tokens that were committed in one interval of this length expire together.
const INTERVAL_MS: u64 = 10_000;

/// Records which rows of request tokens are valid.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Requests {
    /// For each generation, the intervals in which its unexpired tokens were committed, counted from 1970.
    intervals: [BTreeSet<u64>; REQUEST_TOKENS.len()],
    /// The generation that gets new tokens.
    current: usize,
}

first_version!(1, Requests => "generations of request tokens", RememberedRequest => "request token");

fn row_key(table: TableId, generation: IndexNumber, home: KeyPosition, token: &str) -> Vec<u8> {
    let (mut row_key, _) = key::token_bounds(table, generation, home.token(), home.token());
    row_key.extend_from_slice(home.padded_key());
    row_key.extend_from_slice(token.as_bytes());
    row_key
}

/// Returns the keys of the rows that may have the request's token.
pub(super) fn rows_needed(table: TableId, home: KeyPosition, request: Option<&RequestToken>) -> Vec<Vec<u8>> {
    let keys = |request: &RequestToken| REQUEST_TOKENS.map(|index| row_key(table, index, home, &request.token));
    request.into_iter().flat_map(keys).collect()
}

impl Requests {
    /// Returns the generations that have rows, each with its unexpired intervals.
    fn generations(&self) -> impl Iterator<Item = (IndexNumber, &BTreeSet<u64>)> {
        REQUEST_TOKENS.into_iter().zip(&self.intervals).filter(|(_, intervals)| !intervals.is_empty())
    }

    /// Returns the index numbers under which the partition has rows of request tokens.
    pub fn indexes(&self) -> impl Iterator<Item = IndexNumber> {
        self.generations().map(|(index, _)| index)
    }

    /// Returns the time in milliseconds before which tokens may be dropped, or `None` if that would drop none.
    pub fn due(&self, now_ms: u64) -> Option<u64> {
        let oldest = self.intervals.iter().filter_map(BTreeSet::first).min()?;
        now_ms.checked_sub(REQUEST_AGE_MS_MAX).filter(|before_ms| *oldest < before_ms / INTERVAL_MS)
    }

    pub fn remember(
        &mut self,
        (home, token): (KeyPosition, &str),
        request: &RememberedRequest,
        at: &mut ApplyContext<'_>,
    ) {
        let row_key = row_key(at.progress.table, REQUEST_TOKENS[self.current], home, token);
        at.writes.put(FamilyKind::Items, row_key, stator_format::encode(request, 64));
        if self.intervals[self.current].insert(request.decided_ms / INTERVAL_MS) {
            self.write_row(at);
        }
    }

    /// Expires the intervals that ended by `before_ms`. Once that has begun in the current generation, new tokens go to
    /// an empty one, or else replace one that would not expire for long.
    pub fn forget(&mut self, before_ms: u64, at: &mut ApplyContext<'_>) {
        let (table, span, mut is_current_expiring) = (at.progress.table, at.progress.span, false);
        for (number, intervals) in self.intervals.iter_mut().enumerate() {
            let kept = intervals.split_off(&(before_ms / INTERVAL_MS));
            let has_expired = !std::mem::replace(intervals, kept).is_empty();
            is_current_expiring |= has_expired && number == self.current;
            if has_expired && intervals.is_empty() {
                at.delete_items(span.bounds(table, REQUEST_TOKENS[number]));
            }
        }
        // Only a clock that was ahead can have written these. Their ten minutes have passed, as those of the current
        // generation have.
        let is_ahead = |intervals: &BTreeSet<u64>| {
            intervals
                .first()
                .is_some_and(|first| first * INTERVAL_MS > before_ms.saturating_add(2 * REQUEST_AGE_MS_MAX))
        };
        let ahead =
            (0..self.intervals.len()).find(|number| *number != self.current && is_ahead(&self.intervals[*number]));
        let next = self.intervals.iter().position(BTreeSet::is_empty).or(ahead);
        if let Some(next) = next.filter(|_| is_current_expiring) {
            if !std::mem::take(&mut self.intervals[next]).is_empty() {
                at.delete_items(span.bounds(table, REQUEST_TOKENS[next]));
            }
            self.current = next;
        }
        self.write_row(at);
    }

    /// Returns the state of the successor of a merge. An expired token whose row still exists may become valid again,
    /// for less than ten minutes, if the other source has not expired its interval yet.
    pub fn merge(left: &Requests, right: &Requests) -> Requests {
        let intervals = std::array::from_fn(|number| &left.intervals[number] | &right.intervals[number]);
        Requests { intervals, current: left.current }
    }

    pub fn write_row(&self, at: &mut ApplyContext<'_>) {
        if *self == Requests::default() { at.delete(tag::REQUEST, &[]) } else { at.put(tag::REQUEST, &[], self) }
    }

    /// Decodes the row that [`write_row`](Requests::write_row) has written.
    pub fn load(value: &[u8]) -> Result<Requests, ReadError> {
        let is_valid = |requests: &Requests| requests.current < REQUEST_TOKENS.len();
        let requests = Some(crate::parts::stored(value)?).filter(is_valid);
        requests.ok_or_else(|| ReadError::damaged("state row", "it names an unknown generation of request tokens"))
    }
}

impl EvalReader<'_> {
    /// Returns the record of a request token whose transaction had its first item at `home`, unless it has expired.
    pub fn request(&mut self, home: KeyPosition, token: &str) -> Result<Option<RememberedRequest>, ReadError> {
        if let Some((request, entry)) = self.in_flight().transactions.request(home, token) {
            self.depend_on(*entry);
            return Ok(Some(request.clone()));
        }
        let (state, mut latest) = (self.state(), None::<RememberedRequest>);
        for (index, intervals) in state.parts.transactions.requests.generations() {
            let Some(row) = self.row(&row_key(state.table(), index, home, token))? else { continue };
            let request: RememberedRequest =
                stator_format::decode(&row).map_err(|error| ReadError::damaged("request token", error))?;
            let is_later = latest.as_ref().is_none_or(|other| other.decided_ms < request.decided_ms);
            if is_later && intervals.contains(&(request.decided_ms / INTERVAL_MS)) {
                latest = Some(request);
            }
        }
        Ok(latest)
    }
}
