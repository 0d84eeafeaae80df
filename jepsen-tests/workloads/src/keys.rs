//! Chooses keys for a workload. A few keys are active at a time, and each is retired after a fixed number of
//! operations.

use crate::{
    client::{Failure, Operation},
    workload::Session,
};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) struct Keys {
    at_once: u64,
    operations_per_key: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Number of times each key was chosen. The keys are divided into `at_once` slots by `key % at_once`, and each slot
    /// has one active key at a time.
    uses: std::collections::BTreeMap<u64, u64>,
    generation: std::collections::BTreeMap<u64, u64>,
    values: i64,
}

impl Keys {
    pub fn new(at_once: u64, operations_per_key: u64) -> Keys {
        Keys { at_once, operations_per_key, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a random active key and a value that has never been used. A key that reaches its operation limit is
    /// replaced by a new one.
    pub fn choose(&self, session: &Session) -> (u64, i64) {
        let slot = session.below(self.at_once);
        let mut state = self.state();
        let generation = state.generation.get(&slot).copied().unwrap_or_default();
        let key = slot + generation * self.at_once;
        let uses = state.uses.entry(key).or_default();
        *uses += 1;
        if *uses >= self.operations_per_key {
            state.generation.insert(slot, generation + 1);
        }
        state.values += 1;
        (key, state.values)
    }

    /// Returns every key that has been chosen so far.
    pub fn used(&self) -> Vec<u64> {
        self.state().uses.keys().copied().collect()
    }

    /// Executes the operations that `reads` returns for every key chosen so far.
    pub async fn read_used(&self, session: &Session, reads: impl Fn(u64) -> Vec<Operation>) -> Result<(), Failure> {
        for read in self.used().into_iter().flat_map(reads) {
            session.call(read).await?;
        }
        Ok(())
    }
}
