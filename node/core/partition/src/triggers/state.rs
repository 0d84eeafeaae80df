//! The stream checkpoints of event source mappings, as stored in a partition's state.

use crate::{
    command::{Answer, Read, Write},
    evaluate::{EvalContext, EvalReader, Outcome},
    keys::tag,
    parts::{ApplyContext, Merge, Part, PartChange, Split, stored},
    state::{PartitionState, Progress, ReadState},
};
use stator_catalog::{MappingId, PartitionDescription, StartingPosition, StreamLabel};
use stator_changelog::SequenceNumber;
use stator_commands::{
    Refusal, Reply,
    resize::Drain,
    triggers::{DescribeTrigger, StartTrigger, Trigger, TriggerChange, TriggerPosition},
};
use stator_rows::{ReadError, ReadRows};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of event source mappings per partition. The limit that the cluster's catalog enforces is lower.
const TRIGGERS_MAX: usize = 10_000;

/// The event source mappings that read the streams of a partition.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Triggers(Arc<BTreeMap<MappingId, Trigger>>);

impl Write for StartTrigger {
    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let StartTrigger { mapping, stream, starting, is_disabled } = *self;
        let position = Box::new(start_position(reading.state(), stream, starting));
        let begin = TriggerChange::Begin { mapping, stream, position, is_disabled };
        begin.evaluate(ctx, reading)
    }
}

/// Returns the stream position at which a new event source mapping starts. `LATEST` is the current end of the open
/// shard. Child shards are later read from their start.
fn start_position(state: &PartitionState, stream: StreamLabel, starting: StartingPosition) -> TriggerPosition {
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
    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let changes = reading.state().parts.triggers.validate(self, reading.state().last_change());
        Ok(ctx.done(changes.map(|changes| changes.then(|| PartChange::Triggers(self.clone())))))
    }
}

impl Read for DescribeTrigger {
    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(Ok(Reply::Trigger(state.parts.triggers.0.get(&self.mapping).cloned().map(Box::new))))
    }
}

impl Triggers {
    pub(crate) fn saved_position(&self, mapping: MappingId) -> Option<&TriggerPosition> {
        self.0.get(&mapping).map(|trigger| &trigger.position)
    }

    pub(crate) fn has_session(&self, mapping: MappingId) -> bool {
        self.0.get(&mapping).is_some_and(|trigger| trigger.session != 0)
    }

    /// Returns the mappings of `sources` for a successor whose change log begins after `last_change`. Their positions
    /// name no shard, so the first session looks for one. It finds none if the stream has ended.
    fn inherited(sources: &[&Triggers], last_change: SequenceNumber) -> Triggers {
        let restart = |(mapping, trigger): (&MappingId, &Trigger)| {
            (*mapping, Trigger { session: 0, position: TriggerPosition::at(None, last_change), ..*trigger })
        };
        Triggers(Arc::new(sources.iter().flat_map(|source| source.0.iter()).map(restart).collect()))
    }

    /// Validates `change` and returns whether it would modify the state. Unapplied log entries can be ignored here,
    /// because the task that delivers stream records sees only applied ones.
    fn validate(&self, change: &TriggerChange, last_change: SequenceNumber) -> Result<bool, Refusal> {
        let known = self.0.get(&change.mapping());
        let unknown = || Refusal::Invalid("the event source mapping is not registered in the partition".to_owned());
        match change {
            TriggerChange::Begin { .. } if known.is_none() && self.0.len() >= TRIGGERS_MAX => Err(Refusal::Invalid(
                format!("the partition already has the maximum of {TRIGGERS_MAX} event source mappings"),
            )),
            TriggerChange::Begin { .. } => Ok(known.is_none()),
            TriggerChange::Open { .. } => known.map(|_| true).ok_or_else(unknown),
            TriggerChange::Move { session, position, .. } => {
                let trigger = known.ok_or_else(unknown)?;
                if trigger.session != *session || *session == 0 {
                    return Err(Refusal::Invalid(
                        "the session is no longer the open session of the event source mapping".to_owned(),
                    ));
                }
                if position.done > last_change || !position.follows(&trigger.position) {
                    return Err(Refusal::Invalid(
                        "the new position of the event source mapping is not a valid successor of the saved one"
                            .to_owned(),
                    ));
                }
                Ok(**position != trigger.position)
            }
            TriggerChange::Disable { .. } => Ok(!known.ok_or_else(unknown)?.is_disabled),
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
        let malformed = |_| ReadError::damaged("state row", "its key is malformed");
        let mapping = MappingId(u128::from_be_bytes(rest.try_into().map_err(malformed)?));
        Arc::make_mut(&mut self.0).insert(mapping, stored(value)?);
        Ok(())
    }

    fn for_reads(&self) -> Triggers {
        self.clone()
    }

    fn apply(&mut self, change: TriggerChange, at: &mut ApplyContext<'_>) {
        let mapping = change.mapping();
        let key = mapping.0.to_be_bytes();
        let changed = match (change, self.0.get(&mapping)) {
            (TriggerChange::Begin { stream, position, is_disabled, .. }, None) => {
                Trigger { stream, session: 0, is_disabled, position: *position }
            }
            (TriggerChange::Open { session, .. }, Some(trigger)) => {
                Trigger { session, is_disabled: false, ..trigger.clone() }
            }
            // Check again that this change comes from the mapping's current delivery task (session), because a newer
            // one may have started since the leader evaluated the change.
            (TriggerChange::Move { session, position, .. }, Some(trigger))
                if trigger.session == session && position.follows(&trigger.position) =>
            {
                Trigger { position: *position, ..trigger.clone() }
            }
            (TriggerChange::Disable { .. }, Some(trigger)) => {
                Trigger { session: 0, is_disabled: true, ..trigger.clone() }
            }
            (TriggerChange::End { .. }, Some(_)) => {
                Arc::make_mut(&mut self.0).remove(&mapping);
                return at.delete(tag::TRIGGER, &key);
            }
            _ => return,
        };
        at.put(tag::TRIGGER, &key, &changed);
        Arc::make_mut(&mut self.0).insert(mapping, changed);
    }

    /// Keeps all event source mappings when the table is deleted, because the records left in its streams are still
    /// delivered.
    fn close(&mut self, _at: &mut ApplyContext<'_>) {}

    /// Returns whether any enabled event source mapping has unprocessed stream records.
    fn has_pending_work(&self, last_change: SequenceNumber) -> bool {
        self.0.values().any(|trigger| {
            let position = &trigger.position;
            !trigger.is_disabled && position.shard.is_some() && position.done < last_change
        })
    }

    fn split(&self, at: &Split) -> (Triggers, Triggers) {
        let half = Triggers::inherited(&[self], at.progress.last_change);
        (half.clone(), half)
    }

    fn merge(left: &Triggers, right: &Triggers, at: &Merge) -> Triggers {
        Triggers::inherited(&[left, right], at.left.last_change.max(at.right.last_change))
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        for (mapping, trigger) in self.0.iter() {
            at.put(tag::TRIGGER, &mapping.0.to_be_bytes(), trigger);
        }
    }

    /// Keeps all mappings, because the retired partition delivers the records of its shards.
    fn retire(&mut self, _at: &mut ApplyContext<'_>, _successors: &[PartitionDescription]) {}

    /// A mapping is drained once it has left its last shard, which includes the final call of a tumbling window. The
    /// partition's deletion waits for all mappings, because their runners count the records that have expired unread.
    fn is_drained(&self, consumer: Drain, progress: &Progress) -> bool {
        let is_at_end = |position: &TriggerPosition| position.shard.is_none() && position.done >= progress.last_change;
        match consumer {
            // An unknown mapping is being deleted. Its records were not delivered, so the successors must not begin.
            Drain::Mapping(mapping) => self.saved_position(mapping).is_some_and(is_at_end),
            Drain::All => self.0.values().all(|trigger| is_at_end(&trigger.position)),
            _ => true,
        }
    }
}
