//! Derives the edges of the dependency graph from data dependencies, process order and real-time order.

use crate::{
    graph::{Dependency, Edge},
    history::{Transaction, TransactionOutcome},
    versions::Versions,
};
use std::collections::BTreeMap;

pub(crate) fn edges(history: &[Transaction], versions: &Versions) -> Vec<Edge> {
    let mut edges = write_write_edges(versions);
    edges.extend(read_edges(history, versions));
    edges.extend(process_edges(history, versions));
    edges.extend(real_time_edges(history, versions));
    edges
}

fn writer(versions: &Versions, key: u64, value: u64) -> Option<usize> {
    versions.writers.get(&(key, value)).copied().filter(|writer| versions.took_effect[*writer])
}

/// Returns the write-write edges. Each list element was appended after its predecessor, and elements that were never
/// read were appended after the last element that was read.
fn write_write_edges(versions: &Versions) -> Vec<Edge> {
    let mut edges = Vec::new();
    let mut add = |key: u64, before: u64, after: u64| {
        if let (Some(from), Some(to)) = (writer(versions, key, before), writer(versions, key, after)) {
            edges.push(Edge { from, to, dependency: Dependency::WriteWrite, element: Some((key, after)) });
        }
    };
    for (key, list) in &versions.longest {
        for [before, after] in list.array_windows() {
            add(*key, *before, *after);
        }
        if let Some(last) = list.last() {
            for after in versions.unseen.get(key).into_iter().flatten() {
                add(*key, *last, *after);
            }
        }
    }
    edges
}

/// Returns the write-read edges (a read saw an append) and the read-write edges (a read missed the next append).
fn read_edges(history: &[Transaction], versions: &Versions) -> Vec<Edge> {
    let mut edges = Vec::new();
    for (at, transaction) in history.iter().enumerate() {
        for (key, list) in transaction.reads() {
            // Find the last element appended by another transaction. Any elements after it are the reader's own.
            let seen = list.iter().rev().find_map(|value| {
                let from = writer(versions, key, *value)?;
                (from != at).then_some((from, *value))
            });
            if let Some((from, value)) = seen {
                edges.push(Edge { from, to: at, dependency: Dependency::WriteRead, element: Some((key, value)) });
            }
            let longest = versions.longest.get(&key).map_or(&[][..], Vec::as_slice);
            let next: Vec<u64> = match longest.get(list.len()) {
                Some(next) if longest.starts_with(list) => vec![*next],
                Some(_) => Vec::new(),
                // Elements that no read returned have an unknown order, but all of them were appended after this read.
                None => versions.unseen.get(&key).cloned().unwrap_or_default(),
            };
            for value in next {
                if let Some(to) = writer(versions, key, value) {
                    edges.push(Edge { from: at, to, dependency: Dependency::ReadWrite, element: Some((key, value)) });
                }
            }
        }
    }
    edges
}

fn process_edges(history: &[Transaction], versions: &Versions) -> Vec<Edge> {
    let mut processes: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
    for (at, transaction) in history.iter().enumerate() {
        // Skip transactions without a response, because they may take effect after the process's next transaction.
        if versions.took_effect[at] && transaction.outcome == TransactionOutcome::Committed {
            processes.entry(transaction.process).or_default().push(at);
        }
    }
    let mut edges = Vec::new();
    for members in processes.values_mut() {
        members.sort_by_key(|at| history[*at].started);
        for [from, to] in members.array_windows() {
            edges.push(Edge { from: *from, to: *to, dependency: Dependency::Process, element: None });
        }
    }
    edges
}

/// Returns the real-time edges, omitting those implied by transitivity.
fn real_time_edges(history: &[Transaction], versions: &Versions) -> Vec<Edge> {
    let mut timeline: Vec<(u64, bool, usize)> = Vec::new();
    for (at, transaction) in history.iter().enumerate().filter(|(at, _)| versions.took_effect[*at]) {
        // If one transaction starts at the same time as another ends, sort the start first, so that they count as
        // concurrent and the checker allows either order.
        timeline.push((transaction.started, false, at));
        if let Some(ended) = transaction.ended.filter(|_| transaction.outcome == TransactionOutcome::Committed) {
            timeline.push((ended, true, at));
        }
    }
    timeline.sort_unstable();
    let (mut latest, mut edges): (Vec<usize>, Vec<Edge>) = (Vec::new(), Vec::new());
    for (_, is_end, at) in timeline {
        if is_end {
            latest.retain(|before| history[*before].ended.is_none_or(|ended| ended >= history[at].started));
            latest.push(at);
        } else {
            let before =
                latest.iter().map(|from| Edge { from: *from, to: at, dependency: Dependency::RealTime, element: None });
            edges.extend(before);
        }
    }
    edges
}
