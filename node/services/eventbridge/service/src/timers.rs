//! Scheduled rules. A catalog change marks a rule's timer as pending, and a controller then sets or removes it. A timer
//! that is due checks the leader's catalog, so an outdated one has no effect even before the controller has acted.

use crate::{
    delivery::Deliverer,
    entities::{BUS, RULE, RULE_SETTINGS, StoredEvent, Timer, deliveries, encode, entity, id_of, owner},
};
use bytes::Bytes;
use stator_catalog::Catalog;
use stator_environment::BoxFuture;
use stator_eventbridge_model::{
    api::event::Entry,
    schedule_expression::Expression,
    state::{BusChange, Buses, DEFAULT_BUS, Rule, rule_arn},
};
use stator_format::decode;
use stator_item::{Lineage, Uuid};
use stator_jobs::Job;
use stator_messages::{
    Action, Commit, DeliveryId, DueTime, EntityId, Header, Mode, NewDelivery, NewMessage, Refusal, Settlement, Stored,
};
use stator_messaging::{Batch, EntityHandler, Kind, Messages, MessagesError, Targets};
use std::{sync::Arc, time::Duration};

const TIMER_ROW: Bytes = Bytes::from_static(b"timer");
const TIMEOUT: Duration = Duration::from_secs(5);
const NO_CATALOG: &str = "the catalog's leader did not answer";

type TimerError = Box<dyn std::error::Error + Send + Sync>;

/// Returns the first run of a rule after `after_ms`, or `None` if it is disabled or has no further run.
pub(crate) fn next_run_ms(rule: &Rule, after_ms: u64) -> Option<u64> {
    let expression = Expression::parse_for_rule(rule.active_schedule()?).ok()?;
    expression.next_after(after_ms.max(rule.timer_start_ms), rule.timer_start_ms)
}

/// Returns a commit that sets a timer for the rule's first run after `after_ms`. Without such a run, the state row
/// still records the version, so that a repeated step of the controller does not set the first timer again.
fn set_timer(header: Option<&Header>, rule: &Rule, after_ms: u64, now_ms: u64) -> Commit {
    let state_version = header.map_or(0, |header| header.state_version);
    let first_number = Commit::first_number_at(header, now_ms);
    let run_ms = next_run_ms(rule, after_ms);
    let body = encode(&Timer { version: rule.timer_version, next: run_ms.map(|run_ms| (run_ms, first_number + 1)) });
    let timer = run_ms.map(|run_ms| {
        let delivery = NewDelivery { mode: Mode::Push, target: Bytes::new(), group: None, due: DueTime::At(run_ms) };
        NewMessage {
            body: body.clone(),
            lineage: Lineage::NONE,
            deduplication_id: None,
            origin: None,
            deliveries: vec![delivery],
        }
    });
    Commit {
        create: Some(RULE_SETTINGS),
        state_version,
        first_number: Some(first_number),
        states: vec![(TIMER_ROW, Some(body))],
        messages: Vec::from_iter(timer),
        ..Commit::default()
    }
}

/// The handler of the entities of scheduled rules.
pub(crate) struct ScheduledRules(pub Arc<Deliverer>);

impl EntityHandler for ScheduledRules {
    fn kind(&self) -> Kind {
        RULE
    }

    /// All scheduled rules are on the default bus.
    fn owner_of(&self, _: EntityId) -> u128 {
        0
    }

    fn push<'a>(&'a self, batch: &'a Batch, targets: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(async move {
            let Some(timer) = batch.deliveries.first().filter(|first| first.delivery.group.is_none()) else {
                return self.0.deliver(batch, targets).await;
            };
            self.fire(batch, timer).await.unwrap_or_else(|error| {
                if error.downcast_ref() != Some(&MessagesError::Refused(Refusal::Conflict)) {
                    tracing::warn!(%error, "cannot run a scheduled rule; will retry");
                }
                if error.downcast_ref().is_some_and(MessagesError::is_full) {
                    return batch.retry_full_timer();
                }
                batch.retry_all()
            })
        })
    }
}

impl ScheduledRules {
    /// Replaces a timer with its event and the next timer, in one commit.
    async fn fire(&self, batch: &Batch, stored: &Stored) -> Result<Vec<Settlement>, TimerError> {
        let Deliverer { messages, metrics, .. } = &*self.0;
        let (timer, by): (Timer, _) = (decode(&stored.message.body)?, messages.deadline(TIMEOUT));
        let catalog = messages.tables.fresh(by).await.ok_or(NO_CATALOG)?;
        let bus = catalog.section::<Buses>().bus(DEFAULT_BUS);
        let found = bus.and_then(|bus| Some((bus, bus.rule_with_id(id_of(batch.entity))?)));
        let Some((bus, (name, rule))) = found.filter(|(_, (_, rule))| rule.timer_version == timer.version) else {
            return Ok(batch.settle_all(&Action::Delete));
        };
        let Some((schedule, (run_ms, _))) = rule.active_schedule().zip(timer.next) else {
            return Ok(batch.settle_all(&Action::Delete));
        };
        let Some(state) = messages.read(batch.entity, Vec::new(), by).await? else { return Ok(Vec::new()) };
        let now_ms = messages.environment.clock.wall_ms().max(run_ms);
        let skipped = Expression::parse_for_rule(schedule)?.count(run_ms, now_ms);
        let mut commit = set_timer(Some(&state.header), rule, now_ms, now_ms);
        (commit.create, commit.settlements) = (None, batch.settle_all(&Action::Delete));
        if !rule.targets.is_empty() {
            let (id, owner) = (Uuid::random(messages.environment.random.next_u128()).0, owner(&catalog));
            let json = Entry::scheduled(rule_arn(&owner, DEFAULT_BUS, name), run_ms).to_event(id, &owner, now_ms);
            let body = encode(&StoredEvent { bus_version: bus.version, id, json, trace_id: None, is_forwarded: false });
            let deliveries = deliveries(bus, rule);
            commit.messages.push(NewMessage {
                body,
                lineage: Lineage::NONE,
                deduplication_id: None,
                origin: None,
                deliveries,
            });
        }
        messages.commit(batch.entity, commit, by).await?;
        metrics.skipped_runs.inc_by(skipped);
        messages.report_skipped(("rule", name), skipped, batch.was_full());
        Ok(Vec::new())
    }
}

/// Makes the timers of changed rules agree with the catalog.
pub(crate) struct TimerController(pub Messages);

impl Job for TimerController {
    const NAME: &'static str = "rule timers";
    const CONCURRENCY: usize = 16;
    /// An entry of [`Buses::pending_timers`].
    type Id = (u64, u64);
    type Error = TimerError;

    fn due(&self, catalog: &Catalog) -> Vec<(u64, u64)> {
        catalog.section::<Buses>().pending_timers.iter().map(|(rule, version)| (*rule, *version)).collect()
    }

    async fn work(&self, &(id, version): &(u64, u64)) -> Result<(), TimerError> {
        let (messages, entity, by) = (&self.0, entity(RULE, id), self.0.deadline(TIMEOUT));
        if messages.tables.catalog().section::<Buses>().pending_timers.get(&id) != Some(&version) {
            return Ok(());
        }
        // Read the entity before the catalog, so that the commit cannot replace a timer from a newer catalog.
        let state = messages.read(entity, vec![TIMER_ROW], by).await?;
        let catalog = messages.tables.fresh(by).await.ok_or(NO_CATALOG)?;
        let row = state.as_ref().and_then(|state| state.states.first()?.as_deref());
        let old: Option<Timer> = row.map(decode).transpose()?;
        // The old expression is gone, so all runs that its timer has missed count as one.
        let now_ms = messages.environment.clock.wall_ms();
        let due = u64::from(old.as_ref().and_then(|old| old.next).is_some_and(|(run_ms, _)| run_ms <= now_ms));
        match catalog.section::<Buses>().bus(DEFAULT_BUS).and_then(|bus| bus.rule_with_id(id)) {
            None => {
                messages.delete(entity, by).await?;
                let live = state.filter(|state| state.header.deleted_ms.is_none());
                let timers = u64::from(old.is_some_and(|old| old.next.is_some()));
                let events = live.map_or(0, |state| state.header.counts.pushed.saturating_sub(timers) + due);
                messages.report_deleted((BUS.name, DEFAULT_BUS), events);
            }
            Some((_, rule)) if old.as_ref().is_some_and(|old| old.version == rule.timer_version) => {}
            Some((_, rule)) => {
                let mut commit = set_timer(state.as_ref().map(|state| &state.header), rule, 0, now_ms);
                commit
                    .cancellations
                    .extend(old.and_then(|old| old.next).map(|(_, number)| DeliveryId { mode: Mode::Push, number }));
                messages.commit(entity, commit, by).await?;
                messages.report_deleted((BUS.name, DEFAULT_BUS), due);
            }
        }
        messages.tables.change(BusChange::TimerUpdated { rule: id, version }.into(), by).await?;
        Ok(())
    }

    async fn failed(&self, _: &(u64, u64), error: TimerError, stalled: Duration) {
        if stalled >= TIMEOUT {
            tracing::warn!(%error, "cannot update the timer of a scheduled rule; will retry");
        }
    }
}
