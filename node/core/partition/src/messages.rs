//! Executes the commands for durable messages with the state machine in `stator-messages`. The partition keeps no
//! state for them apart from their rows and the sum of their sizes.

use crate::{
    command::{Answer, Read, Write},
    effects::{CountChange, Effects},
    evaluate::{EvalContext, EvalReader, Outcome},
    state::{PartitionState, ReadState},
};
use bytes::Bytes;
use stator_catalog::{SystemTable, TableDescription};
use stator_commands::{
    Command, Refusal, Reply,
    messages::{
        EntityPage, EntityState, InspectEntity, Inspection, ListEntities, REPLY_BYTES_MAX, ReadClaimed, ReadEntity,
        ReadLastSequence, ReadLog, Receive, Received, WaitForLog, WaitForMessage, WriteEntity,
    },
};
use stator_item::{IndexNumber, TableId, Token};
use stator_messages::{BATCH_MAX, EntityId, Header, KeySpace, LogRange, Reader, Times};
use stator_rows::{ReadError, ReadRow, ReadRows, items::MESSAGES};

fn holds_messages(table: &TableDescription) -> bool {
    table.name == SystemTable::MESSAGES.name()
}

/// Returns the index number of the messages' rows, if the partition holds messages.
pub(crate) fn index(state: &PartitionState) -> Option<IndexNumber> {
    state.description().is_some_and(|table| holds_messages(table)).then_some(MESSAGES)
}

/// Returns the size of the partition's messages in bytes, or `None` if it belongs to another table.
pub fn stored_bytes(state: &PartitionState) -> Option<u64> {
    // The estimate after a split can fall below zero.
    index(state).map(|index| state.counts.get(&index).map_or(0, |count| count.bytes.cast_signed().max(0) as u64))
}

/// Reads the rows that the evaluation of a write to an entity will probably need, so that they are cached. These rows
/// depend on each other, so the only way to find them is to evaluate the write on the applied rows.
pub fn prefetch(table: TableId, command: &Command, now_ms: u64, rows: &dyn ReadRow) {
    if let Some((entity, write)) = command.entity_write() {
        let times = Times { now_ms, age_ms: now_ms };
        drop(stator_messages::evaluate(KeySpace { table }, entity, &write, times, &mut |key| rows.get(key)));
    }
}

fn wrong_table() -> Refusal {
    Refusal::Invalid("this table holds no durable messages".to_owned())
}

fn evaluate(
    (entity, write, age_ms): (EntityId, &stator_messages::Write, u64),
    ctx: &EvalContext<'_>,
    reader: &mut EvalReader<'_>,
) -> Result<Outcome, ReadError> {
    let space = match reader.table_for(entity.token.start()) {
        Ok(table) if holds_messages(table) => KeySpace { table: table.id },
        Ok(_) => return Ok(ctx.refused(wrong_table())),
        Err(refusal) => return Ok(ctx.refused(refusal)),
    };
    let (times, mut effects) = (Times { now_ms: ctx.now.wall_ms, age_ms }, None);
    let reply = stator_messages::evaluate(space, entity, write, times, &mut |key| reader.row(key))?.map(|evaluated| {
        let count = CountChange { index: MESSAGES, items: 0, bytes: evaluated.bytes_change };
        let counts = if count.bytes == 0 { Vec::new() } else { vec![count] };
        effects = (!evaluated.rows.is_empty()).then(|| Effects { rows: evaluated.rows, counts, ..Effects::default() });
        evaluated.reply
    });
    Ok((effects, ctx.timestamp, Ok(Reply::EntityWritten(reply))))
}

impl Write for WriteEntity {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        evaluate((self.entity, &self.write, self.age_ms), ctx, reader)
    }
}

/// Only claims. The replica adds the candidates before, and runs [`ReadClaimed`] afterwards.
impl Write for Receive {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        evaluate((self.entity, &stator_messages::Write::Claim(self.claim.clone()), self.age_ms), ctx, reader)
    }
}

/// Runs `read` if the partition holds the messages under `token`.
fn read(
    (state, rows): (&ReadState, &dyn ReadRows),
    token: Token,
    read: impl FnOnce(Reader<'_>) -> Result<Reply, ReadError>,
) -> Answer {
    match state.table() {
        Ok(table) if !holds_messages(table) => Ok(Err(wrong_table())),
        Ok(_) if !state.progress.span.has_whole_token(token) => {
            Ok(Err(Refusal::StaleEpoch { current: state.progress.epoch }))
        }
        Ok(table) => read(Reader { space: KeySpace { table: table.id }, rows }).map(Ok),
        Err(refusal) => Ok(Err(refusal)),
    }
}

impl Read for ReadClaimed {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        read((state, rows), self.entity.token, |reader| {
            let (mut deliveries, mut has_gap) = (Vec::with_capacity(self.receipts.len()), false);
            for receipt in &self.receipts {
                let stored = reader.stored(self.entity, receipt.delivery)?.filter(|one| one.receipt() == *receipt);
                // A retry can arrive after another claim has taken the start of a group. The rest must not overtake it.
                has_gap |= stored.is_none();
                deliveries.extend(stored.filter(|stored| !has_gap || stored.delivery.group.is_none()));
            }
            Ok(Reply::Received(Received { deliveries, had_candidates: true }))
        })
    }
}

/// The state machine cannot wait, so the replica answers this command itself.
impl Read for WaitForMessage {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        read((state, rows), self.entity.token, |_| Ok(Reply::MayBeDue(true)))
    }
}

impl Read for ReadLog {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let range = LogRange { bytes_max: self.range.bytes_max.min(REPLY_BYTES_MAX), ..self.range };
        read((state, rows), self.entity.token, |reader| {
            Ok(Reply::LogPage(Box::new(reader.log(self.entity, range, self.age_ms)?)))
        })
    }
}

/// Answers at once. The replica repeats the read whenever the entity changes.
impl Read for WaitForLog {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        read((state, rows), self.entity.token, |reader| {
            let has_changed = |header: Header| {
                header.may_have_records_from(self.from)
                    || header.deleted_ms.is_none() && header.settings.version > self.settings_version
            };
            Ok(Reply::MayBeDue(reader.header(self.entity)?.is_some_and(has_changed)))
        })
    }
}

impl Read for ReadLastSequence {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        read((state, rows), self.entity.token, |reader| {
            let version = reader.header(self.entity)?.map_or(0, |header| header.settings.version);
            Ok(Reply::LastSequence((reader.last_sequence(self.entity, self.sender.clone())?, version)))
        })
    }
}

fn with_states(
    reader: Reader<'_>,
    (entity, header): (EntityId, Header),
    names: &[Bytes],
) -> Result<EntityState, ReadError> {
    let read = |name: &Bytes| match header.deleted_ms {
        Some(_) => Ok(None),
        None => Ok(reader.state(entity, name)?.map(|state| state.0)),
    };
    let states = names.iter().map(read).collect::<Result<_, ReadError>>()?;
    Ok(EntityState { entity, header, states })
}

impl Read for ReadEntity {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        read((state, rows), self.entity.token, |reader| {
            let found = reader.header(self.entity)?;
            let found = found.map(|header| with_states(reader, (self.entity, header), &self.states)).transpose()?;
            Ok(Reply::Entity(found.map(Box::new)))
        })
    }
}

impl Read for ListEntities {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let (kinds, last) = ([self.from.kind()], state.progress.span.last.token());
        read((state, rows), self.from.token, |reader| {
            let (mut entities, mut bytes) = (Vec::new(), 0);
            let mut next = reader.first_entity(&kinds, self.from, last)?;
            for _ in 0..(self.count_max as usize).clamp(1, BATCH_MAX) {
                let Some((entity, header)) = next.take_if(|_| bytes < REPLY_BYTES_MAX) else { break };
                if header.deleted_ms.is_none() {
                    let found = with_states(reader, (entity, header), &self.states)?;
                    bytes += found.states.iter().flatten().map(|state| state.len() as u64).sum::<u64>();
                    entities.push(found);
                }
                next = reader.next_entity(&kinds, entity, last)?;
            }
            let next_partition = || Some(EntityId::new(self.from.kind(), Token(last.0.checked_add(1)?), 0));
            Ok(Reply::Entities(EntityPage { entities, next: next.map(|(entity, _)| entity).or_else(next_partition) }))
        })
    }
}

impl Read for InspectEntity {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let InspectEntity { entity, mode, peek_max, now_ms, from_ms } = *self;
        read((state, rows), entity.token, |reader| {
            let Some(header) = reader.header(entity)?.filter(|header| header.deleted_ms.is_none()) else {
                return Ok(Reply::Inspection(Box::default()));
            };
            let limits = ((peek_max as usize).min(BATCH_MAX), REPLY_BYTES_MAX as usize);
            Ok(Reply::Inspection(Box::new(Inspection {
                stats: reader.stats((entity, &header), mode, from_ms..=now_ms)?,
                bytes: header.counts.bytes,
                peeked: reader.peek((entity, &header), mode, from_ms, limits)?,
            })))
        })
    }
}
