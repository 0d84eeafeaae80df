//! Evaluates a write to a shared table as if that had the global indexes of the client's replica table.

use crate::{
    command::Write,
    evaluate::{EvalContext, EvalReader, Outcome},
    items::{
        WriteError,
        write::{self, Change},
    },
};
use stator_catalog::TableDescription;
use stator_commands::{
    Reply,
    items::{WriteKind, check_keys},
    strong_tables::WriteWithIndexes,
};
use stator_rows::{ReadError, items::written_rows};

impl Write for WriteWithIndexes {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows([self.write.key()], table)
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        write::into_outcome(ctx, evaluate(self, ctx, reader))
    }
}

fn evaluate(
    indexed: &WriteWithIndexes,
    ctx: &EvalContext<'_>,
    reader: &mut EvalReader<'_>,
) -> Result<Outcome, WriteError> {
    let planned = write::plan(reader, Change::of(&indexed.write))?;
    let table = TableDescription { global_indexes: indexed.indexes.clone(), ..planned.table.clone() };
    let (old, new) = (planned.images.old.as_ref(), planned.images.new.as_ref());
    if let Some(new) = new {
        let kind = if matches!(planned.change, Change::Put(_)) { WriteKind::Put } else { WriteKind::Update };
        check_keys(&table, &*new.tree()?, kind)?;
    }
    let (effects, mut written) = planned.effects_of(reader, ctx.timestamp)?;
    write::add_global_writes(&table, old, new, &mut written)?;
    Ok((effects, ctx.timestamp, Ok(Reply::Written(written))))
}
