//! Positions of triggers in a partition's state.

use super::{Trigger, TriggerChange, TriggerPosition};
use crate::{
    command::{Answer, Read, Write, answered},
    evaluate::{Outcome, Reading, Turn},
    keys::tag,
    parts::{Applying, Part, PartChange, Split, stored},
    reply::{Refusal, Reply},
    rows::{ReadError, ReadRows},
    state::{PartitionState, ReadState},
    streams::shard_id,
};
use serde::{Deserialize, Serialize};
use stator_catalog::{MappingId, StartingPosition, StreamLabel};
use stator_changelog::SequenceNumber;
use stator_format::first_version;
use std::{collections::BTreeMap, sync::Arc};

/// Most mappings that a partition remembers: the catalog allows fewer.
const TRIGGERS_MAX: usize = 10_000;

/// The event source mappings that read the streams of a partition.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Triggers(Arc<BTreeMap<MappingId, Trigger>>);

/// The mapping was made: it begins at that place, as it is now.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeginTrigger {
    pub mapping: MappingId,
    pub stream: StreamLabel,
    pub starting: StartingPosition,
    pub is_resting: bool,
}

/// How far an event source mapping has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShowTrigger {
    pub mapping: MappingId,
}

first_version!(1, Trigger => "trigger", TriggerChange => "change of a trigger");
answered!(BeginTrigger, Done);
answered!(TriggerChange, Done);
answered!(ShowTrigger, Trigger(Option<Box<Trigger>>));

impl Write for BeginTrigger {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let BeginTrigger { mapping, stream, starting, is_resting } = *self;
        let position = Box::new(beginning(reading.state(), stream, starting));
        let begin = TriggerChange::Begin { mapping, stream, position, is_resting };
        begin.evaluate(turn, reading)
    }
}

/// Where a new mapping begins: LATEST is the end of the open shard now; its children are read from their beginnings.
fn beginning(state: &PartitionState, stream: StreamLabel, starting: StartingPosition) -> TriggerPosition {
    let shards = state.parts.streams.get(stream).map(|lineage| lineage.shards()).unwrap_or_default();
    match starting {
        StartingPosition::TrimHorizon => match shards.first() {
            Some(shard) => TriggerPosition::at(Some(shard.id), SequenceNumber(shard.starting.0.saturating_sub(1))),
            None => TriggerPosition::at(None, state.last_change()),
        },
        StartingPosition::Latest => {
            let open = shards.iter().rev().find(|shard| shard.closed.is_none());
            TriggerPosition::at(open.map(|shard| shard.id), state.last_change())
        }
    }
}

impl Write for TriggerChange {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let changes = reading.state().parts.triggers.judge(self, reading.state().last_change());
        Ok(turn.done(changes.map(|changes| changes.then(|| PartChange::Triggers(self.clone())))))
    }
}

impl Read for ShowTrigger {
    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(Ok(Reply::Trigger(state.parts.triggers.0.get(&self.mapping).cloned().map(Box::new))))
    }
}

impl Triggers {
    pub(crate) fn saved_position(&self, mapping: MappingId) -> Option<&TriggerPosition> {
        self.0.get(&mapping).map(|trigger| &trigger.position)
    }

    /// Whether the change would change something. A session has seen applied records only, so the applied state can judge it.
    fn judge(&self, change: &TriggerChange, last_change: SequenceNumber) -> Result<bool, Refusal> {
        let known = self.0.get(&change.mapping());
        let unknown = || Refusal::Invalid("the partition does not know the mapping".to_owned());
        match change {
            TriggerChange::Begin { .. } if known.is_none() && self.0.len() >= TRIGGERS_MAX => {
                Err(Refusal::Invalid(format!("the partition knows {TRIGGERS_MAX} mappings already")))
            }
            TriggerChange::Begin { .. } => Ok(known.is_none()),
            TriggerChange::Open { .. } => known.map(|_| true).ok_or_else(unknown),
            TriggerChange::Move { session, position, .. } => {
                let trigger = known.ok_or_else(unknown)?;
                if trigger.session != *session || *session == 0 {
                    return Err(Refusal::Invalid("another session was opened since".to_owned()));
                }
                if position.done > last_change || !position.follows(&trigger.position) {
                    return Err(Refusal::Invalid("the position does not follow the one before".to_owned()));
                }
                Ok(**position != trigger.position)
            }
            TriggerChange::Rest { .. } => Ok(!known.ok_or_else(unknown)?.is_resting),
            TriggerChange::End { .. } => Ok(known.is_some()),
        }
    }
}

impl Part for Triggers {
    const TAGS: &'static [u8] = &[tag::TRIGGER];
    type Change = TriggerChange;
    type InFlight = ();
    type Read = Triggers;

    fn load_row(&mut self, _tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        let another = |_| ReadError::damaged("state row", "its key has another form");
        let mapping = MappingId(u128::from_be_bytes(rest.try_into().map_err(another)?));
        Arc::make_mut(&mut self.0).insert(mapping, stored(value)?);
        Ok(())
    }

    fn for_reads(&self) -> Triggers {
        self.clone()
    }

    fn apply(&mut self, change: TriggerChange, at: &mut Applying<'_>) {
        let mapping = change.mapping();
        let key = mapping.0.to_be_bytes();
        let changed = match (change, self.0.get(&mapping)) {
            (TriggerChange::Begin { stream, position, is_resting, .. }, None) => {
                Trigger { stream, session: 0, is_resting, position: *position }
            }
            (TriggerChange::Open { session, .. }, Some(trigger)) => {
                Trigger { session, is_resting: false, ..trigger.clone() }
            }
            // Another session may have been opened since this was evaluated.
            (TriggerChange::Move { session, position, .. }, Some(trigger))
                if trigger.session == session && position.follows(&trigger.position) =>
            {
                Trigger { position: *position, ..trigger.clone() }
            }
            (TriggerChange::Rest { .. }, Some(trigger)) => Trigger { session: 0, is_resting: true, ..trigger.clone() },
            (TriggerChange::End { .. }, Some(_)) => {
                Arc::make_mut(&mut self.0).remove(&mapping);
                return at.delete(tag::TRIGGER, &key);
            }
            _ => return,
        };
        at.put(tag::TRIGGER, &key, &changed);
        Arc::make_mut(&mut self.0).insert(mapping, changed);
    }

    /// What is in the streams of a table that is gone is still brought.
    fn close(&mut self, _at: &mut Applying<'_>) {}

    /// Whether records wait for a mapping that is not disabled.
    fn is_waiting(&self, last_change: SequenceNumber) -> bool {
        self.0.values().any(|trigger| {
            let position = &trigger.position;
            !trigger.is_resting && position.shard.is_some() && position.done < last_change
        })
    }

    /// Both begin with the first shards of their own: what is in their parents, the partition that is split brings.
    fn split(&self, at: &Split) -> (Triggers, Triggers) {
        let half = |partition| {
            let begun = |trigger: &Trigger| {
                let shard = Some(shard_id(partition, at.now_ms));
                Trigger { session: 0, position: TriggerPosition::at(shard, at.progress.last_change), ..trigger.clone() }
            };
            Triggers(Arc::new(self.0.iter().map(|(mapping, trigger)| (*mapping, begun(trigger))).collect()))
        };
        (half(at.partitions.0), half(at.partitions.1))
    }
}
