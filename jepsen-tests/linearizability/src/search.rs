//! The search for a linearization. Its cost depends on the number of concurrent operations rather than on the history's
//! length.

use crate::{History, Model, OperationId};
use std::collections::HashSet;

/// The result of a linearizability check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The history is linearizable in this order of operations.
    Linearizable(Vec<OperationId>),
    /// The history is not linearizable. `prefix` is the longest legal order found. One of the operations in `stuck`
    /// must come next, but none of them can.
    Violation { prefix: Vec<OperationId>, stuck: Vec<OperationId> },
    /// The search reached its step limit without a result. Tests must treat this as a failure.
    Unknown { steps: u64 },
}

/// Checks whether `history` is linearizable with respect to `model`, using at most `steps_max` search steps.
pub fn check<M: Model>(model: &M, history: &History<M::Call>, steps_max: u64) -> Verdict {
    Search::new(model, history).run(steps_max)
}

/// The start or the end of an operation.
#[derive(Clone, Copy)]
struct Event {
    operation: usize,
    is_end: bool,
}

const NONE: usize = usize::MAX;

struct Search<'a, M: Model> {
    model: &'a M,
    history: &'a History<M::Call>,
    events: Vec<Event>,
    /// The events that are not linearized yet, as a doubly linked list over `events`; slot 0 is its head.
    next: Vec<usize>,
    previous: Vec<usize>,
    /// For each operation, the slots of its start and end events in the linked list.
    start_at: Vec<usize>,
    end_at: Vec<usize>,
    answered: usize,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, history: &'a History<M::Call>) -> Self {
        let count = history.operations.len();
        // If one operation starts at the same time as another ends, sort the start first, so that they count as
        // concurrent and the checker allows either order.
        let mut timeline: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * count);
        for (operation, recorded) in history.operations.iter().enumerate() {
            timeline.push((recorded.started, false, operation));
            timeline.push((recorded.ended.unwrap_or(u64::MAX), true, operation));
        }
        timeline.sort_unstable();
        let events: Vec<Event> = timeline.iter().map(|&(_, is_end, operation)| Event { operation, is_end }).collect();
        let (mut start_at, mut end_at) = (vec![NONE; count], vec![NONE; count]);
        for (at, event) in events.iter().enumerate() {
            if event.is_end { end_at[event.operation] = at + 1 } else { start_at[event.operation] = at + 1 }
        }
        let next = (1..=events.len()).chain([NONE]).collect();
        let previous = [NONE].into_iter().chain(0..events.len()).collect();
        let answered = history.operations.iter().filter(|operation| operation.ended.is_some()).count();
        Search { model, history, events, next, previous, start_at, end_at, answered }
    }

    fn run(mut self, steps_max: u64) -> Verdict {
        let mut state = self.model.initial();
        let mut done = vec![0u64; self.history.operations.len().div_ceil(64)];
        let mut visited: HashSet<(Vec<u64>, M::State)> = HashSet::new();
        let mut order: Vec<(usize, M::State)> = Vec::new();
        let mut best: Vec<usize> = Vec::new();
        let (mut steps, mut answered_done) = (0, 0);
        let mut at = self.next[0];
        while answered_done < self.answered {
            steps += 1;
            if steps > steps_max {
                return Verdict::Unknown { steps: steps - 1 };
            }
            // Backtrack on reaching an end event or the end of the list: one of the operations that started earlier
            // must be linearized next, and all of them have been tried.
            if at == NONE || self.events[at - 1].is_end {
                if order.len() > best.len() {
                    best = order.iter().map(|(operation, _)| *operation).collect();
                }
                let Some((operation, before)) = order.pop() else {
                    return self.violation(&best);
                };
                state = before;
                done[operation / 64] &= !(1 << (operation % 64));
                answered_done -= usize::from(self.history.operations[operation].ended.is_some());
                self.relink(operation);
                at = self.next[self.start_at[operation]];
                continue;
            }
            let operation = self.events[at - 1].operation;
            let stepped = self.model.step(&state, &self.history.operations[operation].call);
            if let Some(after) = stepped {
                done[operation / 64] |= 1 << (operation % 64);
                if visited.insert((done.clone(), after.clone())) {
                    order.push((operation, std::mem::replace(&mut state, after)));
                    answered_done += usize::from(self.history.operations[operation].ended.is_some());
                    self.unlink(operation);
                    at = self.next[0];
                    continue;
                }
                done[operation / 64] &= !(1 << (operation % 64));
            }
            at = self.next[at];
        }
        Verdict::Linearizable(order.into_iter().map(|(operation, _)| OperationId(operation)).collect())
    }

    fn unlink(&mut self, operation: usize) {
        for slot in [self.start_at[operation], self.end_at[operation]] {
            let (before, after) = (self.previous[slot], self.next[slot]);
            self.next[before] = after;
            if after != NONE {
                self.previous[after] = before;
            }
        }
    }

    fn relink(&mut self, operation: usize) {
        for slot in [self.end_at[operation], self.start_at[operation]] {
            let (before, after) = (self.previous[slot], self.next[slot]);
            self.next[before] = slot;
            if after != NONE {
                self.previous[after] = slot;
            }
        }
    }

    /// Builds the violation for the longest legal order `best`, listing the operations that are in progress right after
    /// it. One of them must come next, but none can.
    fn violation(&self, best: &[usize]) -> Verdict {
        let mut left: Vec<usize> =
            (0..self.history.operations.len()).filter(|operation| !best.contains(operation)).collect();
        left.sort_by_key(|&operation| self.start_at[operation]);
        let first_end = left.iter().map(|&operation| self.end_at[operation]).min().unwrap_or(NONE);
        left.retain(|&operation| self.start_at[operation] < first_end);
        Verdict::Violation {
            prefix: best.iter().map(|&operation| OperationId(operation)).collect(),
            stuck: left.into_iter().map(OperationId).collect(),
        }
    }
}
