//! Infers each list's version order from the reads, and detects anomalies that need no cycle search.

use crate::{
    anomaly::{Anomaly, Kind},
    history::{Step, Transaction, TransactionOutcome},
};
use std::collections::BTreeMap;

/// The version order of each list, as far as the reads reveal it.
pub(crate) struct Versions {
    /// The longest list that any read returned, by key.
    pub longest: BTreeMap<u64, Vec<u64>>,
    /// Index of the transaction that appended each (key, value).
    pub writers: BTreeMap<(u64, u64), usize>,
    /// By key, the elements that no read returned although their transaction took effect. They are ordered after all
    /// observed elements.
    pub unseen: BTreeMap<u64, Vec<u64>>,
    /// For each transaction, whether it took effect: it committed, or a read saw one of its appends.
    pub took_effect: Vec<bool>,
}

pub(crate) fn versions(history: &[Transaction], found: &mut Vec<Anomaly>) -> Versions {
    let mut writers = BTreeMap::new();
    for (at, transaction) in history.iter().enumerate() {
        for element in transaction.appends() {
            writers.insert(element, at);
        }
    }
    let mut longest: BTreeMap<u64, (usize, &[u64])> = BTreeMap::new();
    for (at, transaction) in history.iter().enumerate() {
        for (key, list) in transaction.reads() {
            check_elements(history, &writers, (at, key, list), found);
            let best = longest.entry(key).or_insert((at, list));
            if list.len() > best.1.len() {
                *best = (at, list);
            }
        }
        check_internal(at, transaction, found);
    }
    for (at, transaction) in history.iter().enumerate() {
        for (key, list) in transaction.reads() {
            let Some((of, best)) = longest.get(&key) else { continue };
            if !best.starts_with(list) {
                let explanation = format!("list {key} was {list:?} for T{at} and {best:?} for T{of}");
                found.push(Anomaly::without_cycle(Kind::IncompatibleOrder, vec![at, *of], explanation));
            }
        }
    }
    let longest: BTreeMap<u64, Vec<u64>> = longest.into_iter().map(|(key, (_, list))| (key, list.to_vec())).collect();
    let mut took_effect: Vec<bool> =
        history.iter().map(|transaction| transaction.outcome == TransactionOutcome::Committed).collect();
    for (key, list) in &longest {
        for writer in list.iter().filter_map(|value| writers.get(&(*key, *value))) {
            took_effect[*writer] = true;
        }
    }
    let mut unseen: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for ((key, value), writer) in &writers {
        let is_seen = longest.get(key).is_some_and(|list| list.contains(value));
        if took_effect[*writer] && !is_seen {
            unseen.entry(*key).or_default().push(*value);
        }
    }
    Versions { longest, writers, unseen, took_effect }
}

/// Reports list elements that were never appended, are duplicated, come from an aborted transaction, or are an
/// intermediate version.
fn check_elements(
    history: &[Transaction],
    writers: &BTreeMap<(u64, u64), usize>,
    (at, key, list): (usize, u64, &[u64]),
    found: &mut Vec<Anomaly>,
) {
    let mut sorted = list.to_vec();
    sorted.sort_unstable();
    if let Some([value, _]) = sorted.array_windows().find(|[one, other]| one == other) {
        let explanation = format!("T{at} saw {value} twice in list {key}: {list:?}");
        found.push(Anomaly::without_cycle(Kind::GarbageRead, vec![at], explanation));
    }
    for value in list {
        match writers.get(&(key, *value)) {
            None => {
                let explanation = format!("T{at} saw {value} in list {key}, which no transaction appended");
                found.push(Anomaly::without_cycle(Kind::GarbageRead, vec![at], explanation));
            }
            Some(writer) if history[*writer].outcome == TransactionOutcome::Aborted => {
                let explanation = format!("T{at} saw {value} in list {key}, which T{writer} appended and aborted");
                found.push(Anomaly::without_cycle(Kind::G1a, vec![*writer, at], explanation));
            }
            Some(_) => {}
        }
    }
    // The list's last element identifies the version that was read.
    if let Some(last) = list.last()
        && let Some(writer) = writers.get(&(key, *last)).filter(|writer| **writer != at)
        && let Some((_, newest)) = history[*writer].appends().filter(|(of, _)| *of == key).last()
        && newest != *last
    {
        let explanation = format!("T{at} saw list {key} end with {last}, but T{writer} appended {newest} after it");
        found.push(Anomaly::without_cycle(Kind::G1b, vec![*writer, at], explanation));
    }
}

/// Checks a transaction's internal consistency: a read must end with the transaction's own appends, and two reads
/// without an append between them must be equal.
fn check_internal(at: usize, transaction: &Transaction, found: &mut Vec<Anomaly>) {
    if transaction.outcome != TransactionOutcome::Committed {
        return;
    }
    // For each key, the list that the transaction's next read is compared with, and a flag. If the flag is `true`, the
    // list comes from an earlier read and the next read must equal it. If `false`, the next read must end with it.
    let mut known: BTreeMap<u64, (bool, Vec<u64>)> = BTreeMap::new();
    for step in &transaction.steps {
        match step {
            Step::Append { key, value } => known.entry(*key).or_default().1.push(*value),
            Step::Read { key, list } => {
                if let Some((is_whole, expected)) = known.get(key) {
                    let fits = if *is_whole { list == expected } else { list.ends_with(expected) };
                    if !fits {
                        let explanation =
                            format!("T{at} saw list {key} as {list:?}, but its own earlier steps imply {expected:?}");
                        found.push(Anomaly::without_cycle(Kind::Internal, vec![at], explanation));
                    }
                }
                known.insert(*key, (true, list.clone()));
            }
        }
    }
}
