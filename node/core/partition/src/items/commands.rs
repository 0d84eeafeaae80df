//! Executes the commands that write single items and count items.

use super::write;
use crate::{
    command::{Answer, Read, Write},
    evaluate::{EvalContext, EvalReader, Outcome},
    state::ReadState,
};
use stator_catalog::TableDescription;
use stator_commands::{
    Reply,
    items::{Count, Delete, Put, UpdateItem},
};
use stator_rows::{ReadError, ReadRows, items::written_rows};

macro_rules! writes_one_item {
    ($($command:ident as $change:ident),+) => {$(
        impl Write for $command {
            fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
                written_rows([&self.key], table)
            }

            fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
                write::evaluate(ctx, reader, write::Change::$change(self))
            }
        }
    )+};
}

writes_one_item!(Put as Put, UpdateItem as Update, Delete as Delete);

impl Read for Count {
    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(state.table().map(|_| Reply::Counts(state.counts.clone())))
    }
}
