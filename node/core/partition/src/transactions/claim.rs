//! A request token's claim: an item of [`SystemTable::RequestTokens`] that says what is asked for under the token, wherever its
//! transaction lies.

use super::{REQUEST_AGE_MS_MAX, RequestToken, TransactionId};
use crate::{
    items::{Put, WriteOptions},
    reply::Refusal,
};
use bytes::Bytes;
use stator_catalog::SystemTable;
use stator_expression::{Comparator, Condition, Operand, Path, Test};
use stator_item::{
    Item, Key, KeyPart, Number, TableId, Value,
    row::{decode_item, item_encoding},
};

/// How much longer than the token of a decided transaction its claim stands, in milliseconds: a claim is made before the decision,
/// and by another node's clock. Requests have seconds, and clocks that are a minute apart are broken.
const LONGER_MS: u64 = 60_000;

/// The attribute with the hash of what is asked for.
const PAYLOAD: &str = "p";
/// The attributes with the fields of [`ClaimedTables`].
const HOME: &str = "home";
const NEWEST: &str = "newest";
const ATTEMPT: &str = "attempt";

const HOME_RECREATED: &str = "The table of the first item was deleted and created again after this ClientRequestToken \
                              was first used. The earlier request may have been applied to the other tables: read \
                              their items before you send it with a new token";

/// The tables of a transaction that has more than one. Only the home's table remembers that the request committed, so
/// a retry must not reach a new table of that name while one of the other tables is still the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClaimedTables {
    home: TableId,
    /// The lowest and highest id. A table that is created later has a higher id than all before it.
    oldest: TableId,
    newest: TableId,
    /// The number of the transaction that made the claim.
    attempt: u128,
}

impl ClaimedTables {
    /// `None` if all `tables` are the home's table.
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
    /// The write that claims the token. Its condition fails if another request has used the token lately, or the same
    /// request with another home table: [`claim_refusal`](RequestToken::claim_refusal) tells which.
    pub fn claim(&self, tables: Option<ClaimedTables>, now_ms: u64) -> Put {
        let is_missing = |name: &str| Condition::test(Test::NotExists(Path::attribute(name)));
        let mut is_same = compare(PAYLOAD, Comparator::Equal, binary(self.payload));
        if let Some(ClaimedTables { home, oldest, .. }) = tables {
            let has_same_home = compare(HOME, Comparator::Equal, number(home.0));
            let are_all_new = compare(NEWEST, Comparator::Less, number(oldest.0));
            is_same = is_same.and(is_missing(HOME).or(has_same_home).or(are_all_new));
        }
        // It may have expired and still be there.
        let is_over = compare(SystemTable::EXPIRES, Comparator::Less, number(now_ms / 1_000));
        self.put_claim(tables, now_ms, is_missing(SystemTable::HASH).or(is_same).or(is_over))
    }

    /// The write that removes the tables from the claim, unless another attempt has claimed the token since. Only for
    /// a first attempt that had no effect.
    pub fn reset_claim(&self, tables: ClaimedTables, now_ms: u64) -> Put {
        self.put_claim(None, now_ms, compare(ATTEMPT, Comparator::Equal, binary(tables.attempt)))
    }

    /// The error for a claim whose condition failed on the encoded item `stored`.
    pub fn claim_refusal(&self, tables: Option<ClaimedTables>, stored: Option<&[u8]>) -> Refusal {
        let stored = stored.and_then(|item| decode_item(item).ok()).unwrap_or_default();
        let tables = tables.filter(|_| stored.get(PAYLOAD) == Some(&binary(self.payload)));
        match (tables, stored.get(HOME)) {
            // This node's copy of the catalog is older than that of the earlier attempt.
            (Some(tables), Some(Value::Number(home))) if *home > Number::from_u64(tables.home.0) => {
                Refusal::NoSuchTable
            }
            (Some(_), Some(_)) => Refusal::Invalid(HOME_RECREATED.to_owned()),
            _ => Refusal::TokenMismatch,
        }
    }

    fn put_claim(&self, tables: Option<ClaimedTables>, now_ms: u64, condition: Condition) -> Put {
        let expires_ms = now_ms.saturating_add(REQUEST_AGE_MS_MAX + LONGER_MS);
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

    /// What stands under the token after requests of these payloads at these moments; a payload that is refused changes nothing.
    fn taken(requests: &[(u128, u64)]) -> Vec<bool> {
        let mut item = Item::new();
        let claim = |&(payload, now_ms): &(u128, u64)| {
            let put = RequestToken { token: "token".to_owned(), payload }.claim(None, now_ms);
            let is_taken = put.options.condition.expect("claims are conditional").evaluate(&item);
            if is_taken {
                item = decode_item(&put.item).expect("it was just encoded");
            }
            is_taken
        };
        requests.iter().map(claim).collect()
    }

    #[test]
    fn a_token_is_its_first_payloads_for_ten_minutes() {
        let over = REQUEST_AGE_MS_MAX + LONGER_MS + 1_000;
        assert_eq!(taken(&[(1, 0), (2, 0), (1, 5), (2, REQUEST_AGE_MS_MAX)]), [true, false, true, false]);
        assert_eq!(taken(&[(1, 0), (2, over), (1, over)]), [true, true, false]);
        // A repeat that may still be carried out is remembered from then on.
        assert_eq!(taken(&[(1, 0), (1, over - 5_000), (2, over), (2, 2 * over)]), [true, true, false, true]);
    }

    #[test]
    fn a_claim_expires_in_seconds_as_time_to_live_counts() {
        let put = RequestToken { token: "token".to_owned(), payload: 1 }.claim(None, 5_000);
        let expires = decode_item(&put.item).expect("it was just encoded").remove(SystemTable::EXPIRES);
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
    fn claim_of_a_retry_fails_if_the_home_table_is_new_and_another_table_is_not() {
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
    fn reset_claim_admits_new_tables_and_fails_after_the_claim_of_another_attempt() {
        let reset = request(1).reset_claim(tables(1, 8, 9).unwrap(), 0);
        assert!(succeeds_after(&request(1).claim(tables(1, 8, 9), 0), &reset));
        assert!(!succeeds_after(&request(1).claim(tables(2, 8, 9), 0), &reset));
        assert!(succeeds_after(&reset, &request(1).claim(tables(2, 10, 9), 0)));
        assert!(!succeeds_after(&reset, &request(2).claim(tables(2, 10, 9), 0)));
    }
}
