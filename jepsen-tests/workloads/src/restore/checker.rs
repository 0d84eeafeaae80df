//! Checker of the `restore` workload. Verifies the contents of restored tables, and that restores succeed when they
//! must.

use super::RESTORE_ATTEMPTS_MAX;
use crate::{
    backup_wire::{BackupAnswer, BackupCall, BackupStatus, RestoreSource},
    checking::{number, text},
    client::{Answer, Failure, Item, Operation, PageSource, TransactItem},
    history::Event,
    workload::CheckResult,
};
use std::collections::{BTreeMap, BTreeSet};

/// If CreateBackup takes longer than this, the server may have replied before the backup's point in time was fixed, so
/// that time may be after the response. The server waits five seconds, but its clock may run fast.
const BARRIER_WAIT_US: u64 = 3_000_000;

const ATOMIC: &str = "a restored table contains all writes of a transaction or none";
const POINT_IN_TIME: &str =
    "a restored table has all writes acknowledged before its restore point, and none started after it";
const ONE_HISTORY: &str = "restored tables are snapshots of a single history";
const RESTORABLE: &str = "available backups and times in the recovery window can be restored";

/// A table that was restored and read.
struct RestoredTable<'h> {
    name: &'h str,
    /// History indexes of the restore request, the Scan and, for a backup, the CreateBackup request.
    witnesses: Vec<usize>,
    /// The backup or time that was restored, or `None` if the client never learned the time.
    restore_point: Option<RestoreSource>,
    /// The earliest and latest time, on the clients' clock, to which the table may have been restored. The table must
    /// have all writes acknowledged before the earliest time, and none started after the latest.
    between_us: (u64, u64),
    items: BTreeMap<&'h str, &'h Item>,
}

/// A transfer: its index in the history, and the amount that it adds to each of its two accounts.
struct Transfer<'h> {
    at: usize,
    halves: Vec<(&'h str, i64)>,
}

pub(super) fn check_restores(table: &str, history: &[Event]) -> CheckResult {
    let mut result = CheckResult::default();
    let (mut restored, transfers) = (restored(history), transfers(history));
    narrow_bounds(&mut restored);
    for one in &restored {
        check_transfers(one, &transfers, history, &mut result);
        check_notes(one, history, &mut result);
        check_index(one, history, &mut result);
    }
    check_order(&restored, &mut result);
    check_failures(history, &mut result);
    check_refused_times(history, &mut result);
    check_backups(history, &mut result);
    for (at, event) in history.iter().enumerate() {
        let is_read = matches!(event.operation, Operation::Page { .. });
        if event.answer() == Some(&Answer::NoSuchTable) && (is_read || event.operation.table() == table) {
            result.add_violation("an active table exists", event.operation.table().to_owned(), vec![at]);
        }
    }
    result.stats.insert("tables restored".to_owned(), restored.len() as f64);
    result
}

/// Returns the backup and restore operations, each with its history index, event, request and response.
fn calls(history: &[Event]) -> impl Iterator<Item = (usize, &Event, &BackupCall, Option<&BackupAnswer>)> + Clone {
    history.iter().enumerate().filter_map(|(at, event)| {
        let Operation::Backups { call, .. } = &event.operation else { return None };
        Some((at, event, call, if let Some(Answer::Backups(answer)) = event.answer() { Some(answer) } else { None }))
    })
}

/// Returns the history index and the items of the first page read from the table `name`, or from its index.
fn page<'h>(history: &'h [Event], name: &str, is_index: bool) -> Option<(usize, &'h [Item])> {
    history.iter().enumerate().find_map(|(at, event)| match (&event.operation, event.answer()) {
        (Operation::Page { table, of, .. }, Some(Answer::Page { items, .. }))
            if table == name && (*of != PageSource::Scan) == is_index =>
        {
            Some((at, &items[..]))
        }
        _ => None,
    })
}

fn restored(history: &[Event]) -> Vec<RestoredTable<'_>> {
    let mut all = Vec::new();
    for (at, event, call, answer) in calls(history) {
        let BackupCall::Restore { source, target } = call else { continue };
        let Some((scan, items)) = page(history, target, false) else { continue };
        let (mut witnesses, read_us) = (vec![at, scan], history[scan].started_us);
        let time =
            if let Some(BackupAnswer::Restoring { at_ms }) = answer { Some(RestoreSource::Time(*at_ms)) } else { None };
        let (restore_point, between_us) = match source {
            RestoreSource::Latest => (time, (event.started_us, event.effective_by_us().unwrap_or(read_us))),
            RestoreSource::Time(_) => (time, (0, read_us)),
            RestoreSource::Backup(arn) => {
                let created = calls(history)
                    .find(|(_, _, call, answer)| **call == BackupCall::Create && status(*answer, arn).is_some());
                witnesses.extend(created.map(|(at, ..)| at));
                let from_us = created.map_or(0, |(_, created, ..)| created.started_us);
                let by_us =
                    created.and_then(|(_, created, ..)| created.ended_us).filter(|us| us - from_us < BARRIER_WAIT_US);
                (Some(source.clone()), (from_us, by_us.unwrap_or(read_us)))
            }
        };
        let items = items.iter().filter_map(|item| Some((text(item, "pk")?, item))).collect();
        all.push(RestoredTable { name: target, witnesses, restore_point, between_us, items });
    }
    all
}

fn status(answer: Option<&BackupAnswer>, arn: &str) -> Option<BackupStatus> {
    let Some(BackupAnswer::Backups(backups)) = answer else { return None };
    backups.iter().find(|(other, _)| other == arn).map(|(_, status)| *status)
}

/// Narrows the time range to which each table may have been restored by comparing the restores, because clients cannot
/// read the database's clocks. A write that is required in a restore to an earlier time is also required in one to a
/// later time. A write that is forbidden in the later restore is also forbidden in the earlier one.
fn narrow_bounds(restored: &mut [RestoredTable<'_>]) {
    let time = |one: &RestoredTable<'_>| {
        if let Some(RestoreSource::Time(at_ms)) = one.restore_point { Some(at_ms) } else { None }
    };
    let known: Vec<_> = restored.iter().filter_map(|one| Some((time(one)?, one.between_us))).collect();
    for one in restored {
        let Some(at_ms) = time(one) else { continue };
        for (other_ms, (from_us, by_us)) in &known {
            if *other_ms <= at_ms {
                one.between_us.0 = one.between_us.0.max(*from_us);
            }
            if *other_ms >= at_ms {
                one.between_us.1 = one.between_us.1.min(*by_us);
            }
        }
    }
}

fn transfers(history: &[Event]) -> BTreeMap<i64, Transfer<'_>> {
    let mut all = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        let Operation::TransactWrite { writes, .. } = &event.operation else { continue };
        for write in writes {
            if let TransactItem::Update { key, update, .. } = write
                && let (Some(pk), Some(amount)) = (text(key, "pk"), number(&update.values, ":amount"))
                && let [id] = list(&update.values, ":new")
            {
                all.entry(*id).or_insert(Transfer { at, halves: Vec::new() }).halves.push((pk, amount));
            }
        }
    }
    all
}

fn list<'h>(item: &'h Item, name: &str) -> &'h [i64] {
    item.get(name).and_then(|value| value.list()).unwrap_or_default()
}

impl RestoredTable<'_> {
    /// Returns the IDs of the transfers listed in the account `pk`.
    fn listed(&self, pk: &str) -> &[i64] {
        self.items.get(pk).map_or(&[], |item| list(item, "l"))
    }

    fn may_have(&self, write: &Event) -> bool {
        (write.is_unknown() || is_written(write)) && write.started_us <= self.between_us.1
    }

    fn must_have(&self, write: &Event) -> bool {
        is_written(write) && write.ended_us.is_some_and(|ended_us| ended_us < self.between_us.0)
    }

    fn add_violation(&self, property: &'static str, detail: String, write: Option<usize>, result: &mut CheckResult) {
        let witnesses = self.witnesses.iter().copied().chain(write).collect();
        result.add_violation(property, format!("{} {detail}", self.name), witnesses);
    }
}

fn is_written(event: &Event) -> bool {
    matches!(event.answer(), Some(Answer::Written(_)))
}

/// Checks the transfers and balances of a restored table. Reports only the first violation, because any others usually
/// follow from it.
fn check_transfers(
    one: &RestoredTable<'_>,
    transfers: &BTreeMap<i64, Transfer<'_>>,
    history: &[Event],
    result: &mut CheckResult,
) {
    let mut expected: BTreeMap<&str, (i64, usize)> = BTreeMap::new();
    for (id, Transfer { at, halves }) in transfers {
        let found = halves.iter().filter(|(pk, _)| one.listed(pk).contains(id)).count();
        let (property, detail) = match found {
            0 if one.must_have(&history[*at]) => (POINT_IN_TIME, "lacks"),
            0 => continue,
            _ if found < halves.len() => (ATOMIC, "has half of"),
            _ if !one.may_have(&history[*at]) => (POINT_IN_TIME, "has"),
            _ => {
                for (pk, amount) in halves {
                    let (balance, count) = expected.entry(pk).or_default();
                    (*balance, *count) = (*balance + amount, *count + 1);
                }
                continue;
            }
        };
        return one.add_violation(property, format!("{detail} transfer {id}"), Some(*at), result);
    }
    for (pk, account) in one.items.iter().filter(|(pk, _)| pk.starts_with("account")) {
        let (found, expected) = (number(account, "grade").zip(Some(one.listed(pk).len())), expected.get(pk).copied());
        if found != expected {
            let detail = format!("has (balance, transfers) {found:?} for {pk}, expected {expected:?}");
            return one.add_violation("each balance matches the account's transfers", detail, None, result);
        }
    }
}

/// Checks the items that are written outside of transfers ("notes") in a restored table. Each must come from a write
/// that may have happened before the restored point in time and was not certainly overwritten by then.
fn check_notes(one: &RestoredTable<'_>, history: &[Event], result: &mut CheckResult) {
    let mut writes: BTreeMap<&str, Vec<(&Event, Option<&Item>)>> = BTreeMap::new();
    writes.extend(one.items.keys().filter(|pk| !pk.starts_with("account")).map(|pk| (*pk, Vec::new())));
    for event in history {
        let (key, left) = match &event.operation {
            Operation::Put { item, .. } => (item, Some(item)),
            Operation::Delete { key, .. } => (key, None),
            _ => continue,
        };
        writes.entry(text(key, "pk").unwrap_or_default()).or_default().push((event, left));
    }
    for (pk, writes) in writes {
        let found = one.items.get(pk).copied();
        let last_us = writes.iter().filter(|(write, _)| one.must_have(write)).map(|(write, _)| write.started_us).max();
        let may_be_latest = |write: &Event| write.effective_by_us().is_none_or(|by_us| Some(by_us) >= last_us);
        let explains =
            |(write, left): &(&Event, Option<&Item>)| *left == found && one.may_have(write) && may_be_latest(write);
        if !(writes.iter().any(explains) || (found.is_none() && last_us.is_none())) {
            return one.add_violation(
                POINT_IN_TIME,
                format!("has the unexpected item {found:?} for {pk}"),
                None,
                result,
            );
        }
    }
}

fn check_index(one: &RestoredTable<'_>, history: &[Event], result: &mut CheckResult) {
    let Some((at, indexed)) = page(history, one.name, true) else { return };
    if indexed.len() != one.items.len()
        || indexed.iter().collect::<BTreeSet<_>>() != one.items.values().copied().collect()
    {
        let detail = format!("has {} items, which differ from its {} index entries", one.items.len(), indexed.len());
        one.add_violation("a restored table's global index matches its items", detail, Some(at), result);
    }
}

/// Checks each pair of restored tables: the transfers in the table restored to the earlier time must be a prefix of
/// those in the other table. Tables restored to the same time must be equal.
fn check_order(restored: &[RestoredTable<'_>], result: &mut CheckResult) {
    let is_prefix = |one: &RestoredTable<'_>, of: &RestoredTable<'_>| {
        one.items.keys().all(|pk| of.listed(pk).starts_with(one.listed(pk)))
    };
    for (count, one) in restored.iter().enumerate() {
        for other in &restored[..count] {
            let holds = match (&one.restore_point, &other.restore_point) {
                (Some(ours), Some(theirs)) if ours == theirs => one.items == other.items,
                (Some(RestoreSource::Time(ours)), Some(RestoreSource::Time(theirs))) if ours < theirs => {
                    is_prefix(one, other)
                }
                (Some(RestoreSource::Time(_)), Some(RestoreSource::Time(_))) => is_prefix(other, one),
                _ => is_prefix(one, other) || is_prefix(other, one),
            };
            if !holds {
                let detail = format!(
                    "{} restored from {:?} conflicts with {} restored from {:?}",
                    one.name, one.restore_point, other.name, other.restore_point
                );
                return result.add_violation(ONE_HISTORY, detail, [&one.witnesses[..], &other.witnesses].concat());
            }
        }
    }
}

/// Checks that every accepted restore produces a table. A restore may fail only if its point in time is no longer
/// restorable, which happens when the archiving of changes falls too far behind.
fn check_failures(history: &[Event], result: &mut CheckResult) {
    for (at, _, call, answer) in calls(history) {
        let (BackupCall::Restore { source, target }, Some(BackupAnswer::Restoring { at_ms })) = (call, answer) else {
            continue;
        };
        let is_missed = |event: &Event| {
            matches!(&event.operation, Operation::DescribeTable { table } if table == target)
                && event.answer() == Some(&Answer::NoSuchTable)
        };
        let Some(missed) = history.iter().position(is_missed) else { continue };
        let has_left = |answer: Option<&BackupAnswer>| match answer {
            // DescribeContinuousBackups reports the restorable times in whole seconds.
            Some(BackupAnswer::Window(window)) => window.is_none_or(|(earliest_ms, _)| earliest_ms + 1_000 > *at_ms),
            _ => false,
        };
        if matches!(source, RestoreSource::Backup(_))
            || !calls(history).any(|(later, .., response)| later > at && has_left(response))
        {
            result.add_violation(RESTORABLE, format!("the restore of {target} failed"), vec![at, missed]);
        }
    }
}

/// Reports a restore time that was rejected on every attempt, although the recovery window read before each attempt
/// contained it.
fn check_refused_times(history: &[Event], result: &mut CheckResult) {
    let mut refusals: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
    for (at, event, _, answer) in calls(history) {
        if event.group != 0 && answer == Some(&BackupAnswer::OutsideOfWindow) {
            refusals.entry(event.group).or_default().push(at);
        }
    }
    for refused in refusals.into_values().filter(|refused| refused.len() >= RESTORE_ATTEMPTS_MAX) {
        result.add_violation(
            RESTORABLE,
            "a time inside the recovery window was rejected repeatedly".to_owned(),
            refused,
        );
    }
}

/// Checks that a backup that was seen as AVAILABLE is found on every node until a client deletes it.
fn check_backups(history: &[Event], result: &mut CheckResult) {
    for (at, event, call, answer) in calls(history) {
        let (BackupCall::Describe { arn } | BackupCall::Restore { source: RestoreSource::Backup(arn), .. }) = call
        else {
            continue;
        };
        if answer != Some(&BackupAnswer::NoSuchBackup) && status(answer, arn) != Some(BackupStatus::Deleted) {
            continue;
        }
        let is_deleted = calls(history).any(|(_, other, call, answer)| {
            let is_refused =
                answer == Some(&BackupAnswer::InUse) || matches!(other.outcome, Some(Err(Failure::Definite(_))));
            matches!(call, BackupCall::Delete { arn: deleted } if deleted == arn)
                && !is_refused
                && Some(other.started_us) <= event.ended_us
        });
        let seen = calls(history).find(|(_, other, _, answer)| {
            status(*answer, arn) == Some(BackupStatus::Available)
                && other.ended_us.is_some_and(|ended_us| ended_us < event.started_us)
        });
        if let Some((seen, ..)) = seen.filter(|_| !is_deleted) {
            result.add_violation(RESTORABLE, format!("{arn} is missing, but was never deleted"), vec![seen, at]);
        }
    }
}
