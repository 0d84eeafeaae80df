//! The common interface of the Raft log and the row store in these tests. Calls change a state, and a crash must leave
//! the state after some prefix of the calls.

use fastrand::Rng;
use std::{error::Error, fmt::Debug, path::Path, sync::Arc};

pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// Callback that receives how many of the workload's operations the store has acknowledged as durable so far.
pub type Acknowledge = Arc<dyn Fn(usize) + Send + Sync>;

/// A storage component under test, together with its reference model and workload generator.
pub trait Store: Sized {
    /// The complete readable contents of the store.
    type State: Clone + Default + PartialEq + Debug;
    type Call;

    /// Opens the store as a node would, in a data directory under `root`.
    fn open(root: &Path) -> Outcome<Self>;

    fn read(&self) -> Outcome<Self::State>;

    /// Executes the calls, and returns once a clean shutdown would preserve all of them.
    fn perform(&self, calls: Vec<Self::Call>, acknowledge: &Acknowledge) -> Outcome<()>;

    /// Generates a random call that is valid in `state`.
    fn choose(state: &Self::State, random: &mut Rng) -> Self::Call;

    /// Applies `call` to the reference model's `state`.
    fn apply(state: &mut Self::State, call: &Self::Call);
}

/// A sequence of calls, and the expected state after each prefix of it, including the empty prefix.
pub struct Script<S: Store> {
    pub calls: Vec<S::Call>,
    pub states: Vec<S::State>,
}

impl<S: Store> Script<S> {
    /// Generates `length` calls. Deterministic, so every process with the same state and seed gets the same script.
    pub fn new(mut state: S::State, seed: u64, length: usize) -> Script<S> {
        let mut random = Rng::with_seed(seed);
        let mut script = Script { calls: Vec::new(), states: vec![state.clone()] };
        for _ in 0..length {
            let call = S::choose(&state, &mut random);
            S::apply(&mut state, &call);
            script.calls.push(call);
            script.states.push(state.clone());
        }
        script
    }
}

/// Returns a random value, long enough to differ from every other value in the workload.
pub fn value(random: &mut Rng, padding_max: usize) -> bytes::Bytes {
    let length = 8 + random.usize(..=padding_max);
    (0..length).map(|_| random.alphanumeric() as u8).collect()
}
