//! Claims of request tokens. A claim is an item in [`SystemTable::RequestTokens`] that binds a token to one request,
//! regardless of which partitions the transaction uses.

use crate::{
    items::{Put, WriteOptions},
    reply::Refusal,
    transactions::{REQUEST_AGE_MS_MAX, RequestToken, TransactionId},
};
use bytes::Bytes;
use stator_catalog::SystemTable;
use stator_expression::{Comparator, Condition, Operand, Path, Test};
use stator_item::{
    Item, Key, KeyPart, Number, TableId, Value,
    row::{decode_item, item_encoding},
};

/// Extra time in milliseconds that a `ClientRequestToken` stays reserved (claimed) beyond its retention period. It
/// covers the time from the reservation to the transaction's commit or abort (seconds) and the clock skew between nodes
/// (a minute would mean a broken clock).
const CLAIM_MARGIN_MS: u64 = 60_000;

/// The attribute that holds the hash of the request.
const PAYLOAD: &str = "p";
/// The names of the attributes that store the fields of [`ClaimedTables`].
const HOME: &str = "home";
const NEWEST: &str = "newest";
const ATTEMPT: &str = "attempt";

const HOME_RECREATED: &str = "The table of the first item was deleted and created again after this ClientRequestToken \
                              was first used. The earlier request may have been applied to the other tables: read \
                              their items before you send it with a new token";

/// The tables of a multi-table transaction. Only the first item's table (the home table) records that the request
/// committed, and it loses that record if it is deleted and recreated. A retry must then not run while any of the other
/// original tables still exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClaimedTables {
    home: TableId,
    /// The lowest table id. Ids increase with creation time, so this is the oldest table.
    oldest: TableId,
    newest: TableId,
    /// The `TransactionId::number` of the attempt that reserved the `ClientRequestToken`.
    attempt: u128,
}

impl ClaimedTables {
    /// Records the lowest and highest id of a transaction's tables. `home` is the table of its first item. Returns
    /// `None` if the transaction uses no other table.
    pub fn of(
        transaction: TransactionId,
        home: TableId,
        tables: impl Iterator<Item = TableId>,
    ) -> Option<ClaimedTables> {
        let (oldest, newest) = tables.fold((home, home), |(oldest, newest), id| (oldest.min(id), newest.max(id)));
        (oldest != newest).then_some(ClaimedTables { home, oldest, newest, attempt: transaction.number })
    }
}

impl RequestToken {
    /// Returns the conditional put that claims (reserves) the request token. The condition fails in two cases:
    ///
    /// - A different request used the token recently.
    /// - The same request used the token, but the table of its first item had a different id at that time.
    ///
    /// [`claim_refusal`](RequestToken::claim_refusal) distinguishes the two.
    pub fn claim(&self, tables: Option<ClaimedTables>, now_ms: u64) -> Put {
        let is_missing = |name: &str| Condition::test(Test::NotExists(Path::attribute(name)));
        let mut is_same = compare(PAYLOAD, Comparator::Equal, binary(self.payload));
        if let Some(ClaimedTables { home, oldest, .. }) = tables {
            let has_same_home = compare(HOME, Comparator::Equal, number(home.0));
            let are_all_new = compare(NEWEST, Comparator::Less, number(oldest.0));
            is_same = is_same.and(is_missing(HOME).or(has_same_home).or(are_all_new));
        }
        // Treat an expired reservation of the `ClientRequestToken` as absent, because it may not have been deleted yet.
        let is_expired = compare(SystemTable::EXPIRES, Comparator::Less, number(now_ms / 1_000));
        self.put_claim(tables, now_ms, is_missing(SystemTable::HASH).or(is_same).or(is_expired))
    }

    /// Returns a put that removes the table ids from the item that reserves the `ClientRequestToken`. The put's
    /// condition fails if another attempt has reserved the token in the meantime. Use it only if the transaction's
    /// first attempt wrote nothing.
    pub fn reset_claim(&self, tables: ClaimedTables, now_ms: u64) -> Put {
        self.put_claim(None, now_ms, compare(ATTEMPT, Comparator::Equal, binary(tables.attempt)))
    }

    /// Returns the error for a failed attempt to reserve the `ClientRequestToken`. `stored` is the existing reservation
    /// as an encoded item.
    pub fn claim_refusal(&self, tables: Option<ClaimedTables>, stored: Option<&[u8]>) -> Refusal {
        let stored = stored.and_then(|item| decode_item(item).ok()).unwrap_or_default();
        let tables = tables.filter(|_| stored.get(PAYLOAD) == Some(&binary(self.payload)));
        match (tables, stored.get(HOME)) {
            // An earlier attempt of this request used a newer table (one with a higher id), so this node's copy of the
            // catalog must be outdated.
            (Some(tables), Some(Value::Number(home))) if *home > Number::from_u64(tables.home.0) => {
                Refusal::NoSuchTable
            }
            (Some(_), Some(_)) => Refusal::Invalid(HOME_RECREATED.to_owned()),
            _ => Refusal::TokenMismatch,
        }
    }

    fn put_claim(&self, tables: Option<ClaimedTables>, now_ms: u64, condition: Condition) -> Put {
        let expires_ms = now_ms.saturating_add(REQUEST_AGE_MS_MAX + CLAIM_MARGIN_MS);
        let mut item = Item::from([
            (SystemTable::HASH.to_owned(), Value::String(self.token.clone())),
            (PAYLOAD.to_owned(), binary(self.payload)),
            (SystemTable::EXPIRES.to_owned(), number(expires_ms / 1_000)),
        ]);
        if let Some(ClaimedTables { home, newest, attempt, .. }) = tables {
            item.insert(HOME.to_owned(), number(home.0));
            item.insert(NEWEST.to_owned(), number(newest.0));
            item.insert(ATTEMPT.to_owned(), binary(attempt));
        }
        let options = WriteOptions {
            condition: Some(condition),
            old_item_on_failure: tables.is_some(),
            ..WriteOptions::default()
        };
        let key = Key { hash: KeyPart::String(self.token.clone()), range: None };
        Put { key, item: item_encoding(&item).into(), options }
    }
}

fn compare(attribute: &str, comparator: Comparator, value: Value) -> Condition {
    Condition::test(Test::Compare(comparator, Operand::Path(Path::attribute(attribute)), Operand::Value(value)))
}

fn number(value: u64) -> Value {
    Value::Number(Number::from_u64(value))
}

fn binary(value: u128) -> Value {
    Value::Binary(Bytes::copy_from_slice(&value.to_be_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries to reserve the same `ClientRequestToken` for each `(payload, now_ms)` in turn, and returns whether each
    /// attempt succeeded. A failed attempt changes nothing.
    fn claim_results(requests: &[(u128, u64)]) -> Vec<bool> {
        let mut item = Item::new();
        let claim = |&(payload, now_ms): &(u128, u64)| {
            let put = RequestToken { token: "token".to_owned(), payload }.claim(None, now_ms);
            let is_claimed = put.options.condition.expect("claims are conditional").evaluate(&item);
            if is_claimed {
                item = decode_item(&put.item).expect("the claim item decodes");
            }
            is_claimed
        };
        requests.iter().map(claim).collect()
    }

    #[test]
    fn client_request_token_cannot_be_used_for_a_different_request_for_ten_minutes() {
        let over = REQUEST_AGE_MS_MAX + CLAIM_MARGIN_MS + 1_000;
        assert_eq!(claim_results(&[(1, 0), (2, 0), (1, 5), (2, REQUEST_AGE_MS_MAX)]), [true, false, true, false]);
        assert_eq!(claim_results(&[(1, 0), (2, over), (1, over)]), [true, true, false]);
        // A retry of the same request extends the reservation of its `ClientRequestToken`, because the retry may still
        // be executed.
        assert_eq!(claim_results(&[(1, 0), (1, over - 5_000), (2, over), (2, 2 * over)]), [true, true, false, true]);
    }

    #[test]
    fn request_token_reservation_stores_its_expiry_in_seconds_as_a_ttl_attribute() {
        let put = RequestToken { token: "token".to_owned(), payload: 1 }.claim(None, 5_000);
        let expires = decode_item(&put.item).expect("the claim item decodes").remove(SystemTable::EXPIRES);
        assert_eq!(expires, Some(Value::Number(Number::from_u64(5 + 11 * 60))));
    }

    fn request(payload: u128) -> RequestToken {
        RequestToken { token: "token".to_owned(), payload }
    }

    fn tables(attempt: u128, home: u64, other: u64) -> Option<ClaimedTables> {
        let transaction = TransactionId { number: attempt, ..TransactionId::default() };
        ClaimedTables::of(transaction, TableId(home), std::iter::once(TableId(other)))
    }

    fn succeeds_after(earlier: &Put, later: &Put) -> bool {
        later.options.condition.as_ref().unwrap().evaluate(&decode_item(&earlier.item).unwrap())
    }

    #[test]
    fn retry_is_rejected_if_only_the_table_of_its_first_item_was_recreated() {
        let first = request(1).claim(tables(1, 8, 9), 0);
        for (payload, home, other, expected) in [
            (1, 8, 9, None),
            (1, 8, 10, None),
            (1, 11, 10, None),
            (1, 10, 9, Some(Refusal::Invalid(HOME_RECREATED.to_owned()))),
            (1, 7, 9, Some(Refusal::NoSuchTable)),
            (2, 8, 9, Some(Refusal::TokenMismatch)),
            (2, 11, 10, Some(Refusal::TokenMismatch)),
        ] {
            let (retry, tables) = (request(payload), tables(2, home, other));
            let is_refused = !succeeds_after(&first, &retry.claim(tables, 0));
            let refusal = is_refused.then(|| retry.claim_refusal(tables, Some(&first.item[..])));
            assert_eq!(refusal, expected, "payload {payload}, tables {home} and {other}");
        }
        assert_eq!(tables(1, 8, 8), None);
    }

    #[test]
    fn request_token_is_reassigned_to_recreated_tables_unless_a_concurrent_retry_took_it() {
        let reset = request(1).reset_claim(tables(1, 8, 9).unwrap(), 0);
        assert!(succeeds_after(&request(1).claim(tables(1, 8, 9), 0), &reset));
        assert!(!succeeds_after(&request(1).claim(tables(2, 8, 9), 0), &reset));
        assert!(succeeds_after(&reset, &request(1).claim(tables(2, 10, 9), 0)));
        assert!(!succeeds_after(&reset, &request(2).claim(tables(2, 10, 9), 0)));
    }
}
