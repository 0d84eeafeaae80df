//! Model of a register: a single value with read, write and compare-and-set operations.

use crate::Model;

/// An operation on the register, with its result. A value of `None` means that the register is empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    /// A read, with the value that it returned.
    Read(Option<u64>),
    Write(Option<u64>),
    /// Writes `to` if the register holds `from`. `succeeded` is `None` if no response arrived.
    CompareAndSet {
        from: Option<u64>,
        to: Option<u64>,
        succeeded: Option<bool>,
    },
}

/// Sequential model of a register that is initially empty.
pub struct Register;

impl Model for Register {
    type Call = Call;
    type State = Option<u64>;

    fn initial(&self) -> Option<u64> {
        None
    }

    fn step(&self, state: &Option<u64>, call: &Call) -> Option<Option<u64>> {
        match *call {
            Call::Read(seen) => (seen == *state).then_some(*state),
            Call::Write(value) => Some(value),
            Call::CompareAndSet { from, to, succeeded: Some(true) } => (from == *state).then_some(to),
            Call::CompareAndSet { from, succeeded: Some(false), .. } => (from != *state).then_some(*state),
            Call::CompareAndSet { from, to, succeeded: None } => Some(if from == *state { to } else { *state }),
        }
    }
}

#[cfg(test)]
mod tests;
