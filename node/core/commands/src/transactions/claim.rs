//! Claims of request tokens. A claim is a row in [`SystemTable::RequestTokens`](stator_catalog::SystemTable) that binds
//! a token to one request, regardless of which partitions the transaction uses.

use crate::{ask::impl_ask, reply::Refusal, transactions::RequestToken};
use serde::{Deserialize, Serialize};
use stator_item::{KeyPart, KeyPosition, TableId};

/// Extra time in milliseconds that a `ClientRequestToken` stays claimed beyond its retention period. It covers the time
/// from the claim to the transaction's commit or abort, which is seconds.
pub const CLAIM_MARGIN_MS: u64 = 30_000;

const HOME_RECREATED: &str = "The table of the first item was deleted and created again after this ClientRequestToken \
                              was first used. The earlier request may have been applied to the other tables: read \
                              their items before you send it with a new token";

/// Claims the request tokens of several transactions, each independently of the others. Idempotent.
///
/// The reply has one result for each claim: whether an earlier attempt of the request had claimed the token, or the
/// refusal of [`Claim::evaluate`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClaimTokens {
    /// The claims, whose tokens must all belong to the partition.
    pub claims: Vec<Claim>,
}

impl_ask!(ClaimTokens, TokensClaimed(Vec<Result<bool, Refusal>>));

/// One attempt's claim of its request's token.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Claim {
    /// The token and the hash of the request.
    pub request: RequestToken,
    /// A random number that distinguishes this attempt from the client's other attempts.
    pub attempt: u128,
    /// `None` for a transaction in one table.
    pub tables: Option<ClaimedTables>,
    /// Only removes the tables from this attempt's claim, if no other attempt has used the token. The attempt must have
    /// written nothing.
    pub is_reset: bool,
}

/// The stored part of the latest claim of a token, apart from the request's hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Claimant {
    attempt: u128,
    tables: Option<ClaimedTables>,
    /// Whether another attempt had claimed the token before.
    pub is_retry: bool,
}

/// The tables of a multi-table transaction. Only the first item's table (the home table) records that the request
/// committed, and it loses that record if it is deleted and recreated. A retry must then not run while any of the other
/// original tables still exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClaimedTables {
    home: TableId,
    /// The lowest table id. Ids increase with creation time, so this is the oldest table.
    oldest: TableId,
    newest: TableId,
}

impl ClaimedTables {
    /// Records the lowest and highest id of a transaction's tables. `home` is the table of its first item. Returns
    /// `None` if the transaction uses no other table.
    pub fn of(home: TableId, tables: impl Iterator<Item = TableId>) -> Option<ClaimedTables> {
        let (oldest, newest) = tables.fold((home, home), |(oldest, newest), id| (oldest.min(id), newest.max(id)));
        (oldest != newest).then_some(ClaimedTables { home, oldest, newest })
    }

    /// Returns the tables to store if an attempt with these tables follows one with `earlier`.
    fn after(self, earlier: ClaimedTables) -> Result<ClaimedTables, Refusal> {
        match self.home {
            // The attempt may be a late one, which does not know the newest table.
            home if home == earlier.home => Ok(ClaimedTables { newest: self.newest.max(earlier.newest), ..self }),
            _ if earlier.newest < self.oldest => Ok(self),
            // This node's copy of the catalog is outdated.
            home if home < earlier.home => Err(Refusal::NoSuchTable),
            _ => Err(Refusal::Invalid(HOME_RECREATED.to_owned())),
        }
    }
}

impl Claim {
    /// Returns the position of the claim in the table of request tokens.
    pub fn position(&self) -> KeyPosition {
        KeyPosition::of(&[KeyPart::String(self.request.token.clone())], &[])
    }

    /// Returns the claimant after this claim. `stored` has the request's hash and the claimant of an unexpired claim.
    ///
    /// Fails with `TokenMismatch` if a different request has the token. Fails with `Invalid` or `NoSuchTable` if the
    /// same request had its first item in a different table (see [`ClaimedTables`]).
    pub fn evaluate(&self, stored: Option<(u128, Claimant)>) -> Result<Claimant, Refusal> {
        let (attempt, tables) = (self.attempt, self.tables.filter(|_| !self.is_reset));
        match stored {
            None => Ok(Claimant { attempt, tables, is_retry: false }),
            Some((payload, _)) if payload != self.request.payload => Err(Refusal::TokenMismatch),
            Some((_, own)) if self.is_reset && own.attempt == attempt && !own.is_retry => {
                Ok(Claimant { tables, ..own })
            }
            Some((_, earlier)) if self.is_reset || earlier.attempt == attempt => Ok(earlier),
            Some((_, earlier)) => {
                let tables = tables.map(|tables| earlier.tables.map_or(Ok(tables), |earlier| tables.after(earlier)));
                Ok(Claimant { attempt, tables: tables.transpose()?, is_retry: true })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(payload: u128, attempt: u128, home: u64, other: u64) -> Claim {
        let tables = ClaimedTables::of(TableId(home), std::iter::once(TableId(other)));
        Claim { request: RequestToken { token: "token".to_owned(), payload }, attempt, tables, is_reset: false }
    }

    /// Evaluates the claims in turn, and returns whether the last one is a retry.
    fn last_result(claims: &[Claim]) -> Result<bool, Refusal> {
        let (mut stored, mut result) = (None, Ok(false));
        for claim in claims {
            let claimant = claim.evaluate(stored);
            stored = claimant.as_ref().ok().map(|claimant| (claim.request.payload, *claimant)).or(stored);
            result = claimant.map(|claimant| claimant.is_retry);
        }
        result
    }

    fn home_recreated() -> Result<bool, Refusal> {
        Err(Refusal::Invalid(HOME_RECREATED.to_owned()))
    }

    #[test]
    fn repeated_claim_gets_its_first_result_unless_another_attempt_came_between() {
        let attempts = |numbers: &[u128]| last_result(&Vec::from_iter(numbers.iter().map(|it| claim(1, *it, 8, 8))));
        let results = [&[1][..], &[1, 1], &[1, 2], &[1, 2, 2], &[1, 2, 1]].map(attempts);
        assert_eq!(results, [false, false, true, true, true].map(Ok));
    }

    #[test]
    fn retry_is_rejected_if_only_the_table_of_its_first_item_was_recreated() {
        for (payload, home, other, expected) in [
            (1, 8, 9, Ok(true)),
            (1, 8, 10, Ok(true)),
            (1, 11, 10, Ok(true)),
            (1, 10, 9, home_recreated()),
            (1, 7, 9, Err(Refusal::NoSuchTable)),
            (2, 8, 9, Err(Refusal::TokenMismatch)),
            (2, 11, 10, Err(Refusal::TokenMismatch)),
        ] {
            let result = last_result(&[claim(1, 1, 8, 9), claim(payload, 2, home, other)]);
            assert_eq!(result, expected, "payload {payload}, tables {home} and {other}");
        }
    }

    #[test]
    fn late_claim_does_not_hide_a_newer_table_from_the_next_retry() {
        let claims = [claim(1, 1, 8, 9), claim(1, 2, 8, 10), claim(1, 1, 8, 9), claim(1, 3, 11, 10)];
        assert_eq!(last_result(&claims), home_recreated());
    }

    #[test]
    fn request_token_is_reassigned_to_recreated_tables_unless_a_concurrent_retry_took_it() {
        let (first, retry) = (|| claim(1, 1, 8, 9), || claim(1, 3, 10, 9));
        let reset = || Claim { is_reset: true, ..first() };
        assert_eq!(last_result(&[first(), reset(), retry()]), Ok(true));
        assert_eq!(last_result(&[first(), reset(), first(), retry()]), Ok(true), "a late copy of the first claim");
        assert_eq!(last_result(&[first(), claim(1, 2, 8, 9), reset(), retry()]), home_recreated());
        assert_eq!(last_result(&[first(), claim(1, 2, 8, 9), first(), reset(), retry()]), home_recreated());
        assert_eq!(last_result(&[first(), reset(), claim(2, 3, 10, 9)]), Err(Refusal::TokenMismatch));
    }
}
