//! The `ttl` workload writes items that expire within a few seconds, and renews most of them for a day at about their
//! expiry time. An item must either be deleted before the renewal or survive. No item may be deleted before its expiry
//! time.
//!
//! A day is longer than any injected clock jump, so clock faults cannot explain the deletion of a renewed item.

use crate::{
    checking::{item, number, text},
    client::{Answer, BoxFuture, Consistency, Expression, Failure, Item, Operation, Shape},
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use std::{collections::BTreeMap, time::Duration};

/// Time to live, in seconds, that an item gets when the workload extends its expiry time.
const DAY_S: i64 = 24 * 60 * 60;
/// An item's TTL counts as extended if its expiry time is more than this number of seconds in the future.
const RENEWED_THRESHOLD_S: i64 = DAY_S / 2;
/// Maximum number of polls while waiting for an expired item to be deleted. Clocks that were set back delay the
/// deletion.
const POLLS_MAX: u32 = 150;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub struct Expiries {
    table: String,
    /// Each key is used for a single workload step, so only one client writes the item.
    keys: Keys,
}

impl Expiries {
    pub fn new(table: String) -> Expiries {
        Expiries { table, keys: Keys::new(1, 1) }
    }

    fn put(&self, key: u64, expires: i64) -> Operation {
        let mut item = key_item(key);
        item.insert("expires".to_owned(), expires.into());
        Operation::Put { table: self.table.clone(), item, condition: None }
    }

    fn renew(&self, key: u64, expires: i64) -> Operation {
        let update = Expression::new("SET expires = :expires", [(":expires", expires.into())]);
        let condition = Some(Expression::new("attribute_exists(pk)", []));
        Operation::Update { table: self.table.clone(), key: key_item(key), update, condition }
    }

    fn read(&self, key: u64) -> Operation {
        Operation::Get { table: self.table.clone(), key: key_item(key), consistency: Consistency::Strong }
    }
}

fn key_item(key: u64) -> Item {
    item([("pk", format!("session {key}").into())])
}

impl Workload for Expiries {
    fn name(&self) -> &'static str {
        "ttl"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Expiring)]
    }

    /// Puts an item that expires soon, and usually reads and renews it around its expiry time. All outcomes are
    /// recorded in the history.
    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, _) = self.keys.choose(session);
            let expires = session.context.wall_s() + 1 + session.below(2) as i64;
            if session.call(self.put(key, expires)).await.is_err() {
                return;
            }
            if session.below(4) == 0 {
                return;
            }
            // Read the item shortly before it expires. The update that extends its TTL then races with the TTL
            // deletion, as both happen within about a second of the expiry time.
            let left_ms = (expires - session.context.wall_s()).max(0) as u64 * 1_000;
            let read_delay_ms = left_ms.saturating_sub(session.below(1_500));
            session.context.sleep(Duration::from_millis(read_delay_ms)).await;
            let _ = session.call(self.read(key)).await;
            session.context.sleep(Duration::from_millis(left_ms - read_delay_ms + session.below(1_200))).await;
            let _ = session.call(self.renew(key, session.context.wall_s() + DAY_S)).await;
            for _ in 0..3 {
                session.context.sleep(Duration::from_millis(session.below(600))).await;
                let _ = session.call(self.read(key)).await;
            }
        })
    }

    /// Reads every item again, and waits until those whose TTL was not extended have been deleted.
    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            for key in self.keys.used() {
                for poll in 0..=POLLS_MAX {
                    let Answer::Item(Some(found)) = session.call(self.read(key)).await? else { break };
                    let now_s = session.context.wall_s();
                    if number(&found, "expires").is_some_and(|expires| expires > now_s + RENEWED_THRESHOLD_S) {
                        break;
                    }
                    if poll == POLLS_MAX {
                        return Err(Failure::Unknown(format!(
                            "expired item {found:?} still exists at Unix time {now_s}"
                        )));
                    }
                    session.context.sleep(POLL_INTERVAL).await;
                }
            }
            Ok(())
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        let mut items: BTreeMap<&str, ItemTracker> = BTreeMap::new();
        for (at, event) in history.iter().enumerate() {
            let (Operation::Get { key, .. } | Operation::Update { key, .. } | Operation::Put { item: key, .. }) =
                &event.operation
            else {
                continue;
            };
            items.entry(text(key, "pk").unwrap_or_default()).or_default().observe(at, event, &mut result);
        }
        let count =
            |predicate: fn(&ItemTracker) -> bool| items.values().filter(|tracker| predicate(tracker)).count() as f64;
        result.stats.insert("items renewed".to_owned(), count(|tracker| tracker.renewed.is_some()));
        result.stats.insert("items expired".to_owned(), count(|tracker| tracker.deleted_at.is_some()));
        result
    }
}

const RENEWED_SURVIVES: &str = "a renewed item is not deleted";
const NO_EARLY_EXPIRY: &str = "no item is deleted before its expiry time";
const NO_RESURRECTION: &str = "an expired item does not reappear";

/// The checker's state for one item, which a single client writes and reads sequentially.
#[derive(Default)]
struct ItemTracker {
    /// The item's original expiry time in Unix seconds.
    expires: i64,
    /// Index of the event that put the item.
    put_at: Option<usize>,
    /// Index of the first event that showed that the item's TTL was extended.
    renewed: Option<usize>,
    /// Index of the first event that showed the item as deleted.
    deleted_at: Option<usize>,
}

impl ItemTracker {
    fn observe(&mut self, at: usize, event: &Event, result: &mut CheckResult) {
        if let Operation::Put { item, .. } = &event.operation {
            self.expires = number(item, "expires").unwrap_or_default();
        }
        match (&event.operation, event.answer()) {
            (Operation::Put { .. }, Some(Answer::Written(_))) => self.put_at = Some(at),
            (Operation::Update { .. }, Some(Answer::Written(_))) => self.observe_present(true, at, result),
            (Operation::Update { .. }, Some(Answer::ConditionFailed)) => self.observe_absent(at, event, result),
            (Operation::Get { .. }, Some(Answer::Item(found))) => match found {
                Some(found) => {
                    let expires = number(found, "expires").unwrap_or_default();
                    self.observe_present(expires > self.expires + RENEWED_THRESHOLD_S, at, result);
                }
                None => self.observe_absent(at, event, result),
            },
            _ => {}
        }
    }

    fn observe_present(&mut self, is_renewed: bool, at: usize, result: &mut CheckResult) {
        if let Some(deleted_at) = self.deleted_at {
            result.add_violation(
                NO_RESURRECTION,
                "the item was deleted and then reappeared".to_owned(),
                vec![deleted_at, at],
            );
        }
        if is_renewed {
            self.renewed.get_or_insert(at);
        }
    }

    fn observe_absent(&mut self, at: usize, event: &Event, result: &mut CheckResult) {
        if let Some(renewed) = self.renewed {
            result.add_violation(
                RENEWED_SURVIVES,
                "the item was renewed for a day, but is missing".to_owned(),
                vec![renewed, at],
            );
        } else if let Some(put_at) = self.put_at {
            if event.is_before(self.expires) {
                let explanation =
                    format!("the item expires at {}, but was already missing at {:?}", self.expires, event.latest_s);
                result.add_violation(NO_EARLY_EXPIRY, explanation, vec![put_at, at]);
            }
            // Record a deletion only after an acknowledged put. Otherwise the item may be missing because its put is
            // still in flight.
            self.deleted_at.get_or_insert(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_valid, assert_violation, event, failed, unknown, with_latest_s};

    fn expiries() -> Expiries {
        Expiries::new("t".to_owned())
    }

    fn put() -> (Operation, Answer) {
        (expiries().put(1, 100), Answer::Written(None))
    }

    fn renewed(answer: Answer) -> (Operation, Answer) {
        (expiries().renew(1, 100 + DAY_S), answer)
    }

    fn read(expires: Option<i64>) -> (Operation, Answer) {
        let found = expires.map(|expires| item([("pk", "session 1".into()), ("expires", expires.into())]));
        (expiries().read(1), Answer::Item(found))
    }

    #[test]
    fn checker_allows_an_item_to_expire_if_extending_its_ttl_may_have_failed() {
        let written = || renewed(Answer::Written(None));
        let stays = [event(0, 9, put()), event(10, 19, written()), event(20, 29, read(Some(100 + DAY_S)))];
        assert_valid(&expiries(), &stays);
        let gone = || event(20, 29, read(None));
        assert_valid(&expiries(), &[event(0, 9, put()), event(10, 19, renewed(Answer::ConditionFailed)), gone()]);
        // The item may expire if the update that extends its TTL has an unknown outcome or definitely failed.
        assert_valid(&expiries(), &[event(0, 9, put()), unknown(10, expiries().renew(1, 9)), gone()]);
        assert_valid(&expiries(), &[event(0, 9, put()), failed(10, 19, expiries().renew(1, 9)), gone()]);
        // A put without a response may take effect late.
        assert_valid(&expiries(), &[unknown(0, expiries().put(1, 100)), gone(), event(30, 39, read(Some(100)))]);
    }

    #[test]
    fn deletion_of_an_item_whose_ttl_was_extended_is_a_violation() {
        let written = || renewed(Answer::Written(None));
        assert_violation(&expiries(), &[event(0, 9, put()), event(10, 19, written()), event(20, 29, read(None))]);
        let lost = unknown(10, expiries().renew(1, 100 + DAY_S));
        let seen = event(20, 29, read(Some(100 + DAY_S)));
        assert_violation(&expiries(), &[event(0, 9, put()), lost, seen, event(30, 39, read(None))]);
    }

    #[test]
    fn deletion_before_expiry_time_is_a_violation() {
        let absent_at = |second| [event(0, 9, put()), with_latest_s(second, event(10, 19, read(None)))];
        assert_valid(&expiries(), &absent_at(100));
        assert_violation(&expiries(), &absent_at(99));
    }

    #[test]
    fn expired_item_reappearing_is_a_violation() {
        assert_violation(&expiries(), &[event(0, 9, put()), event(10, 19, read(None)), event(20, 29, read(Some(100)))]);
        let back = renewed(Answer::Written(None));
        assert_violation(&expiries(), &[event(0, 9, put()), event(10, 19, read(None)), event(20, 29, back)]);
    }
}
