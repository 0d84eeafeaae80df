//! Chooses keys for a workload. A few keys are active at a time, and each is retired after a fixed number of
//! operations.

use crate::{
    client::{Failure, Operation, Outcome},
    workload::Session,
};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Each write with an unknown outcome can double the search for a linearization, and an outage produces dozens.
const UNKNOWN_WRITES_MAX: u64 = 8;

pub(crate) struct Keys {
    at_once: u64,
    operations_per_key: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Number of times each key was chosen. The keys are divided into `at_once` slots by `key % at_once`, and each slot
    /// has one active key at a time.
    uses: BTreeMap<u64, u64>,
    generation: BTreeMap<u64, u64>,
    unknown_writes: BTreeMap<u64, u64>,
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

    /// Executes `operation` on `key`, or `read` in place of a write if too many writes of the key have an unknown
    /// outcome. For workloads that search for a linearization.
    pub async fn call_or_read(&self, session: &Session, key: u64, operation: Operation, read: Operation) -> Outcome {
        let is_write = matches!(operation, Operation::Put { .. } | Operation::Update { .. } | Operation::Delete { .. });
        if is_write && self.state().unknown_writes.get(&key) >= Some(&UNKNOWN_WRITES_MAX) {
            return session.call(read).await;
        }
        let outcome = session.call(operation).await;
        if is_write && matches!(outcome, Err(Failure::Unknown(_))) {
            *self.state().unknown_writes.entry(key).or_default() += 1;
        }
        outcome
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        client::{BoxFuture, Client},
        workload::ClientContext,
    };
    use std::{
        sync::Arc,
        task::{Context, Waker},
        time::Duration,
    };

    /// A database that never responds, and random numbers that always choose a write of the same key.
    struct Outage;

    impl Client for Outage {
        fn call(&self, _: Operation) -> BoxFuture<'_, Outcome> {
            Box::pin(async { Err(Failure::Unknown(String::new())) })
        }
    }

    impl ClientContext for Outage {
        fn random_below(&self, end: u64) -> u64 {
            end / 2
        }

        fn now_us(&self) -> u64 {
            0
        }

        fn wall_s(&self) -> i64 {
            0
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }

    #[test]
    fn key_with_many_unknown_writes_is_only_read() {
        for name in ["register", "local-index"] {
            let (workload, outage) = (crate::by_name(name, "").expect("the workload exists"), Arc::new(Outage));
            let session = Session { number: 0, client: outage.clone(), context: outage, history: Arc::default() };
            for _ in 0..30 {
                assert!(workload.run_step(&session).as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready());
            }
            let operations = session.history.events().into_iter().map(|event| event.operation);
            let writes = operations.filter(|called| matches!(called, Operation::Put { .. } | Operation::Delete { .. }));
            assert_eq!(writes.count() as u64, UNKNOWN_WRITES_MAX, "{name}");
        }
    }
}
