//! The `bank` workload: transactions transfer money between accounts in several partitions and tables, and move a
//! single marker item (the "baton") between keys. A transactional read of all items must see the full total, exactly
//! one baton, and every acknowledged transfer.

use crate::{
    checking::{item, number, text},
    client::{Answer, BoxFuture, Consistency, Expression, Failure, Operation, Shape, TransactItem},
    history::Event,
    workload::{CheckResult, Session, Workload},
};
use std::collections::{BTreeMap, BTreeSet};

const ACCOUNTS: u64 = 8;
const BATONS: u64 = 4;
/// Initial balance of each account.
const BALANCE: i64 = 100;
/// Maximum number of attempts to generate a transfer that differs from an earlier one, in order to send it with the
/// earlier transfer's request token.
const TOKEN_REUSE_ATTEMPTS: u32 = 8;
/// Maximum attempts to send a transfer with the same request token.
const TRIES_MAX: u32 = 3;

pub struct Bank {
    tables: [String; 2],
}

impl Bank {
    pub fn new(table: &str) -> Bank {
        Bank { tables: [format!("{table}-a"), format!("{table}-b")] }
    }

    fn table(&self, number: u64) -> String {
        self.tables[(number % 2) as usize].clone()
    }

    fn account(&self, number: u64) -> (String, crate::Item) {
        (self.table(number), item([("pk", format!("account {number}").into())]))
    }

    fn baton(&self, number: u64) -> (String, crate::Item) {
        (self.table(number), item([("pk", format!("baton {number}").into())]))
    }

    /// Builds a transaction that creates all accounts and the marker item (the baton), unless they exist already.
    fn open(&self) -> Operation {
        let missing = || Some(Expression::new("attribute_not_exists(pk)", []));
        let accounts = (0..ACCOUNTS).map(|number| {
            let (table, mut account) = self.account(number);
            account.extend(item([("n", BALANCE.into()), ("c", 0.into())]));
            TransactItem::Put { table, item: account, condition: missing() }
        });
        let (table, baton) = self.baton(0);
        let baton = TransactItem::Put { table, item: baton, condition: missing() };
        Operation::TransactWrite { writes: accounts.chain([baton]).collect(), token: None }
    }

    fn transfer(&self, session: &Session) -> Operation {
        let (from, to) = two_of(session, ACCOUNTS);
        let amount = 1 + session.below(20) as i64;
        let (table, key) = self.account(from);
        let take = TransactItem::Update {
            table,
            key,
            update: Expression::new(
                "SET n = n - :amount, c = c + :one",
                [(":amount", amount.into()), (":one", 1.into())],
            ),
            condition: Some(Expression::new("n >= :least", [(":least", amount.into())])),
        };
        let (table, key) = self.account(to);
        let give = TransactItem::Update {
            table,
            key,
            update: Expression::new("SET n = n + :amount", [(":amount", amount.into())]),
            condition: Some(Expression::new("attribute_exists(pk)", [])),
        };
        let writes = if session.below(2) == 0 { vec![take, give] } else { vec![give, take] };
        let token = (session.below(2) == 0).then(|| format!("{} {}", session.number, session.below(1 << 60)));
        Operation::TransactWrite { writes, token }
    }

    /// Builds a different transfer that reuses the request token of `operation`. Its first write is to another account,
    /// which is often in another table or partition.
    fn reuse_token(&self, session: &Session, operation: &Operation) -> Option<Operation> {
        let Operation::TransactWrite { writes, token: Some(token) } = operation else { return None };
        let begins_at = |writes: &[TransactItem]| match writes.first() {
            Some(TransactItem::Update { table, key, .. }) => Some((table.clone(), key.clone())),
            _ => None,
        };
        (0..TOKEN_REUSE_ATTEMPTS).find_map(|_| match self.transfer(session) {
            Operation::TransactWrite { writes: others, .. } if begins_at(&others) != begins_at(writes) => {
                Some(Operation::TransactWrite { writes: others, token: Some(token.clone()) })
            }
            _ => None,
        })
    }

    /// Builds a transaction that moves the marker item (the baton) between two random keys. It succeeds only if the
    /// marker is at the source key and a random account is not overdrawn.
    fn move_baton(&self, session: &Session) -> Operation {
        let (from, to) = two_of(session, BATONS);
        let (table, key) = self.baton(from);
        let there = Some(Expression::new("attribute_exists(pk)", []));
        let drop = TransactItem::Delete { table, key, condition: there };
        let (table, key) = self.baton(to);
        let missing = Some(Expression::new("attribute_not_exists(pk)", []));
        let take = TransactItem::Put { table, item: key, condition: missing };
        let (table, key) = self.account(session.below(ACCOUNTS));
        let check = TransactItem::Check { table, key, condition: Expression::new("n >= :zero", [(":zero", 0.into())]) };
        Operation::TransactWrite { writes: vec![drop, take, check], token: None }
    }

    fn audit(&self) -> Operation {
        let accounts = (0..ACCOUNTS).map(|number| self.account(number));
        let batons = (0..BATONS).map(|number| self.baton(number));
        Operation::TransactGet { gets: accounts.chain(batons).collect() }
    }

    /// Builds a non-transactional update of an account, which may conflict with transactions.
    fn update_note(&self, session: &Session) -> Operation {
        let (table, key) = self.account(session.below(ACCOUNTS));
        let update = Expression::new("SET note = :note", [(":note", (session.below(1_000) as i64).into())]);
        let condition = Some(Expression::new("attribute_exists(pk)", []));
        Operation::Update { table, key, update, condition }
    }

    fn read_account(&self, session: &Session) -> Operation {
        let (table, key) = self.account(session.below(ACCOUNTS));
        Operation::Get { table, key, consistency: Consistency::Strong }
    }
}

fn two_of(session: &Session, count: u64) -> (u64, u64) {
    let one = session.below(count);
    (one, (one + 1 + session.below(count - 1)) % count)
}

impl Workload for Bank {
    fn name(&self) -> &'static str {
        "bank"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        self.tables.iter().map(|table| (table.clone(), Shape::Hash)).collect()
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let operation = match session.below(20) {
                0 => self.open(),
                1..=8 => self.transfer(session),
                9..=11 => self.move_baton(session),
                12..=16 => self.audit(),
                17 | 18 => self.update_note(session),
                _ => self.read_account(session),
            };
            let other = self.reuse_token(session, &operation);
            for _ in 0..TRIES_MAX {
                let outcome = session.call(operation.clone()).await;
                let Some(other) = &other else { return };
                if session.below(4) == 0 {
                    // Reuse the `ClientRequestToken` for a different transfer. Of the two requests, the one that
                    // arrives second must be rejected.
                    let _ = session.call(other.clone()).await;
                }
                if !matches!(outcome, Err(Failure::Unknown(_))) {
                    return;
                }
            }
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            match session.call(self.audit()).await? {
                Answer::Items(_) => Ok(()),
                other => {
                    Err(Failure::Definite(format!("unexpected response to the final read of all accounts: {other:?}")))
                }
            }
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        check_tokens(history, &mut result);
        let transfers = Transfers::of(history);
        for (at, event) in history.iter().enumerate() {
            match (&event.operation, event.answer()) {
                (Operation::TransactGet { .. }, Some(Answer::Items(items))) => {
                    audit(at, event, items, &transfers, &mut result);
                }
                (
                    Operation::Get { .. } | Operation::Update { .. },
                    Some(Answer::Item(Some(seen)) | Answer::Written(Some(seen))),
                ) if number(seen, "n").is_some_and(|balance| balance < 0) => {
                    result.add_violation("no balance is negative", format!("{seen:?}"), vec![at]);
                }
                _ => {}
            }
        }
        result
    }
}

/// A request that has a request token: its index in the history, its event and its writes.
type TokenRequest<'h> = (usize, &'h Event, &'h [TransactItem]);

/// Checks that a request token is bound to the first request that used it. Different requests with that token must fail
/// with a token mismatch, and no other request may.
fn check_tokens(history: &[Event], result: &mut CheckResult) {
    let mut by_token: BTreeMap<&str, Vec<TokenRequest<'_>>> = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        if let Operation::TransactWrite { writes, token: Some(token) } = &event.operation {
            by_token.entry(token).or_default().push((at, event, writes));
        }
    }
    for (token, events) in by_token {
        for (at, event, writes) in &events {
            let of_others = || events.iter().filter(|(_, _, others)| others != writes);
            let done = of_others().find(|(_, other, _)| {
                matches!(other.answer(), Some(Answer::Written(_)))
                    && other.ended_us.is_some_and(|ended| ended < event.started_us)
            });
            match (event.answer(), done) {
                (Some(Answer::TokenMismatch) | None, Some(_)) => {}
                (Some(answer), Some((done, ..))) => {
                    let explanation = format!("token {token} was already used, but a different request got {answer:?}");
                    result.add_violation("a request token is bound to one request", explanation, vec![*done, *at]);
                }
                (Some(Answer::TokenMismatch), None) => {
                    let ended_us = event.ended_us.unwrap_or(u64::MAX);
                    if !of_others().any(|(_, other, _)| other.started_us <= ended_us) {
                        let explanation = format!("mismatch reported for token {token}, but no other request used it");
                        result.add_violation("an unused request token is accepted", explanation, vec![*at]);
                    }
                }
                _ => {}
            }
        }
    }
}

/// Start and acknowledgement times of all transfers. A retried transfer is counted once.
struct Transfers {
    started_us: Vec<u64>,
    acknowledged_us: Vec<u64>,
}

impl Transfers {
    fn of(history: &[Event]) -> Transfers {
        let (mut started, mut done) = (BTreeSet::new(), BTreeSet::new());
        let mut transfers = Transfers { started_us: Vec::new(), acknowledged_us: Vec::new() };
        for (at, event) in history.iter().enumerate() {
            let Operation::TransactWrite { writes, token } = &event.operation else { continue };
            let counts = |write: &TransactItem| match write {
                TransactItem::Update { update, .. } => update.text.contains("c + :one"),
                _ => false,
            };
            if !writes.iter().any(counts) {
                continue;
            }
            let name = token.clone().unwrap_or_else(|| format!("event {at}"));
            let acknowledged = matches!(event.answer(), Some(Answer::Written(_)));
            if (acknowledged || event.is_unknown()) && started.insert(name.clone()) {
                transfers.started_us.push(event.started_us);
            }
            if let Some(ended_us) = event.ended_us.filter(|_| acknowledged)
                && done.insert(name)
            {
                transfers.acknowledged_us.push(ended_us);
            }
        }
        transfers
    }
}

fn audit(at: usize, event: &Event, items: &[Option<crate::Item>], transfers: &Transfers, result: &mut CheckResult) {
    let (accounts, batons) = items.split_at(items.len().min(ACCOUNTS as usize));
    let there: Vec<&crate::Item> = accounts.iter().flatten().collect();
    let batons: Vec<&crate::Item> = batons.iter().flatten().collect();
    let (accounts_expected, total_expected, batons_expected) = match there.len() {
        0 => (0, 0, 0),
        _ => (ACCOUNTS as usize, ACCOUNTS as i64 * BALANCE, 1),
    };
    let total: i64 = there.iter().filter_map(|account| number(account, "n")).sum();
    if (there.len(), total) != (accounts_expected, total_expected) {
        let explanation = format!("{} accounts hold a total of {total}, expected {total_expected}", there.len());
        result.add_violation("the total balance is constant", explanation, vec![at]);
    }
    if let Some(debtor) = there.iter().find(|account| number(account, "n").is_some_and(|balance| balance < 0)) {
        result.add_violation("no balance is negative", format!("{debtor:?}"), vec![at]);
    }
    if batons.len() != batons_expected {
        let names: Vec<&str> = batons.iter().filter_map(|baton| text(baton, "pk")).collect();
        result.add_violation("exactly one baton item exists", format!("found baton items {names:?}"), vec![at]);
    }
    let counted: i64 = there.iter().filter_map(|account| number(account, "c")).sum();
    let least = transfers.acknowledged_us.iter().filter(|ended| **ended < event.started_us).count() as i64;
    let ended_us = event.ended_us.unwrap_or(u64::MAX);
    let most = transfers.started_us.iter().filter(|started| **started <= ended_us).count() as i64;
    if !there.is_empty() && !(least..=most).contains(&counted) {
        let explanation = format!("{counted} transfers were applied, but {least} were acknowledged and {most} started");
        result.add_violation("a transfer is applied once and is visible once acknowledged", explanation, vec![at]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_valid, assert_violation, event, unknown};

    fn bank() -> Bank {
        Bank::new("t")
    }

    fn transfer(token: &str) -> Operation {
        let update = Expression::new("SET n = n - :amount, c = c + :one", []);
        let write = TransactItem::Update { table: "t-a".to_owned(), key: item([]), update, condition: None };
        Operation::TransactWrite { writes: vec![write], token: Some(token.to_owned()) }
    }

    fn done(token: &str) -> (Operation, Answer) {
        (transfer(token), Answer::Written(None))
    }

    fn audit_result(balances: [i64; 8], counted: i64, batons: usize) -> (Operation, Answer) {
        let account = |balance: i64| Some(item([("n", balance.into()), ("c", 0.into())]));
        let mut items: Vec<_> = balances.into_iter().map(account).collect();
        items[0].as_mut().expect("the first account exists").insert("c".to_owned(), counted.into());
        items.extend((0..BATONS as usize).map(|number| (number < batons).then(|| item([("pk", "baton".into())]))));
        (bank().audit(), Answer::Items(items))
    }

    const ALL: [i64; 8] = [100; 8];

    #[test]
    fn consistent_reads_of_all_accounts_are_accepted() {
        assert_valid(&bank(), &[event(0, 9, (bank().audit(), Answer::Items(vec![None; 12])))]);
        assert_valid(
            &bank(),
            &[event(0, 9, done("a")), event(10, 19, audit_result([90, 110, 100, 100, 100, 100, 100, 100], 1, 1))],
        );
        assert_valid(
            &bank(),
            &[
                unknown(0, transfer("a")),
                event(10, 19, audit_result(ALL, 0, 1)),
                event(20, 29, audit_result(ALL, 1, 1)),
            ],
        );
        assert_valid(
            &bank(),
            &[unknown(0, transfer("a")), event(10, 19, done("a")), event(20, 29, audit_result(ALL, 1, 1))],
        );
    }

    fn begins_at(account: &str, token: &str) -> Operation {
        let update = Expression::new("SET n = n - :amount, c = c + :one", []);
        let key = item([("pk", account.into())]);
        let write = TransactItem::Update { table: "t-a".to_owned(), key, update, condition: None };
        Operation::TransactWrite { writes: vec![write], token: Some(token.to_owned()) }
    }

    #[test]
    fn different_transfer_with_a_reused_request_token_must_fail_with_a_token_mismatch() {
        let [one, other] = ["account 1", "account 2"].map(|account| move |token| begins_at(account, token));
        let written = |operation| (operation, Answer::Written(None));
        let mismatch = |operation| (operation, Answer::TokenMismatch);
        assert_valid(&bank(), &[event(0, 9, written(one("a"))), event(10, 19, mismatch(other("a")))]);
        assert_valid(&bank(), &[event(0, 9, written(one("a"))), event(10, 19, written(one("a")))]);
        assert_valid(&bank(), &[event(0, 9, written(one("a"))), unknown(10, other("a"))]);
        assert_valid(
            &bank(),
            &[unknown(0, one("a")), event(10, 19, written(other("a"))), event(20, 29, mismatch(one("a")))],
        );
        assert_valid(&bank(), &[event(0, 15, mismatch(one("a"))), event(10, 19, written(other("a")))]);
        assert_violation(&bank(), &[event(0, 9, written(one("a"))), event(10, 19, written(other("a")))]);
        let cancelled = (other("a"), Answer::Cancelled(vec!["ConditionalCheckFailed".to_owned()]));
        assert_violation(&bank(), &[event(0, 9, written(one("a"))), event(10, 19, cancelled)]);
        assert_violation(&bank(), &[event(0, 9, mismatch(one("a")))]);
    }

    #[test]
    fn partial_lost_or_duplicated_transactions_are_violations() {
        assert_violation(&bank(), &[event(0, 9, audit_result([90, 100, 100, 100, 100, 100, 100, 100], 0, 1))]);
        assert_violation(&bank(), &[event(0, 9, audit_result([-1, 201, 100, 100, 100, 100, 100, 100], 0, 1))]);
        assert_violation(&bank(), &[event(0, 9, audit_result(ALL, 0, 2))]);
        assert_violation(&bank(), &[event(0, 9, audit_result(ALL, 0, 0))]);
        assert_violation(&bank(), &[event(0, 9, done("a")), event(10, 19, audit_result(ALL, 0, 1))]);
        assert_violation(
            &bank(),
            &[unknown(0, transfer("a")), event(10, 19, done("a")), event(20, 29, audit_result(ALL, 2, 1))],
        );
    }
}
