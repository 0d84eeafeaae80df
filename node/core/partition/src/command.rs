//! Dispatches each command to the module that implements it, such as `transactions` or `streams`.

#[cfg(test)]
mod tests;

use crate::{
    evaluate::{EvalContext, EvalReader, Outcome},
    regions,
    state::{PartitionState, ReadState},
};
use stator_catalog::TableDescription;
use stator_commands::{Command, Refusal, Reply};
use stator_rows::{ReadError, ReadRows};

/// A command that may change the partition. It carries an id and goes through the Raft log, and only the leader accepts
/// it.
pub(crate) trait Write {
    /// Returns the keys of the rows in the `Items` column family that the command will read when it is evaluated
    /// against this table description, so that they can be prefetched.
    fn rows_needed(&self, _table: &TableDescription) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError>;
}

/// The result of a read command. The outer error is a storage failure, and the inner one a refusal.
pub type Answer = Result<Result<Reply, Refusal>, ReadError>;

/// A command that does not change the partition.
pub(crate) trait Read {
    /// Copies into the `ReadState` any data that a strongly consistent read must see, but that is not stored in a row
    /// yet.
    fn prepare(&self, _state: &PartitionState, _read: &mut ReadState) {}

    /// Executes the read. `state` and `rows` must reflect the same point in time.
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer;
}

/// Expands to the first expression for a `write` command, and to the second for a `read` command.
macro_rules! by_kind {
    (write, $of_write:expr, $of_read:expr) => {
        $of_write
    };
    (read, $of_write:expr, $of_read:expr) => {
        $of_read
    };
}

macro_rules! dispatch {
    ($($(#[$doc:meta])* $kind:ident $name:ident($command:ty as $held:ty),)+) => {
        impl PartitionState {
            /// Returns the keys of the rows in the `Items` column family that the leader will read to evaluate
            /// `command`, so that they can be prefetched. Empty for a read command, and for a `Finish`, whose rows
            /// depend on the transaction's intents.
            ///
            /// Guarantees: evaluation under the same table description reads no other row.
            pub fn rows_needed(&self, command: &Command) -> Vec<Vec<u8>> {
                let Some(table) = self.description() else { return Vec::new() };
                let rows = match command {
                    $(Command::$name(_command) => by_kind!($kind, _command.rows_needed(table), Vec::new()),)+
                };
                regions::with_tombstones(rows, self)
            }
        }

        impl EvalContext<'_> {
            pub(crate) fn dispatch(&self, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
                match self.call.command {
                    $(Command::$name(_command) => by_kind!(
                        $kind,
                        _command.evaluate(self, reader),
                        Ok(self.refused(Refusal::Invalid("a read command cannot be evaluated as a write".to_owned())))
                    ),)+
                }
            }
        }

        impl ReadState {
            pub(crate) fn prepare(&mut self, command: &Command, state: &PartitionState) {
                match command {
                    $(Command::$name(_command) => by_kind!($kind, (), _command.prepare(state, self)),)+
                }
            }

            /// Executes a read command. This state and `rows` must reflect the same point in time.
            pub fn read(&self, command: &Command, rows: &dyn ReadRows) -> Answer {
                if let Err(refusal) = crate::resize::admit(&self.phase, command) {
                    return Ok(Err(refusal));
                }
                match command {
                    $(Command::$name(_command) => by_kind!(
                        $kind,
                        Ok(Err(Refusal::Invalid("a write command cannot be executed as a read".to_owned()))),
                        _command.read(self, rows)
                    ),)+
                }
            }
        }
    };
}

stator_commands::with_commands!(dispatch);
