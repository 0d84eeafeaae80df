//! What the log and the rows have in common: calls change a state, and a crash leaves the state after a prefix of them.

use fastrand::Rng;
use std::{error::Error, fmt::Debug, path::Path, sync::Arc};

pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// Is told how many calls, counted from the first, the store has promised to keep.
pub type Acknowledge = Arc<dyn Fn(usize) + Send + Sync>;

/// A part of the product, with its model and its workload.
pub trait Store: Sized {
    /// All that can be read.
    type State: Clone + Default + PartialEq + Debug;
    type Call;

    /// Opens it as a node does, in a data directory somewhere under `root`.
    fn open(root: &Path) -> Outcome<Self>;

    fn read(&self) -> Outcome<Self::State>;

    /// Makes the calls, and returns when a clean shutdown would keep them all.
    fn perform(&self, calls: Vec<Self::Call>, acknowledge: &Acknowledge) -> Outcome<()>;

    /// Chooses a call that is allowed in `state`.
    fn choose(state: &Self::State, random: &mut Rng) -> Self::Call;

    /// The model.
    fn apply(state: &mut Self::State, call: &Self::Call);
}

/// Calls, and the state after each prefix of them, the empty one included.
pub struct Script<S: Store> {
    pub calls: Vec<S::Call>,
    pub states: Vec<S::State>,
}

impl<S: Store> Script<S> {
    /// The same in every process that has the same state and seed.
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

/// Bytes that no other call has written.
pub fn value(random: &mut Rng, padding_max: usize) -> bytes::Bytes {
    let length = 8 + random.usize(..=padding_max);
    (0..length).map(|_| random.alphanumeric() as u8).collect()
}
