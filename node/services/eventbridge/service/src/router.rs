//! Matches events with the rules of a bus, and stores each matching event once, with a delivery for each target.
//!
//! A change of a bus is acknowledged only after its entity has the new version. So the entity can tell a node that its
//! copy of the catalog lacks an acknowledged rule.

use crate::entities::{BUS, StoredEvent, bus_settings, deliveries, encode, entity, owner};
use parking_lot::Mutex;
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_eventbridge_model::{
    api::{
        event::{self, Entry, EntryError, MATCH_BUDGET},
        names::bus_arn,
    },
    state::{Bus, BusRefusal, Buses},
};
use stator_gateway::{Action, Keys};
use stator_lambda_model::trigger::{Filter, filter::Budget};
use stator_messages::{Append, NewDelivery, NewMessage, Origin, Refusal, WRITE_BYTES_MAX};
use stator_messaging::{Envelope, Messages, MessagesError, SendError, SendResults, Sender, Target, send_results};
use std::{collections::BTreeMap, sync::Arc};

const PUT_EVENTS: Action<'static> = Action { service: "events", name: "PutEvents" };
/// The most buses whose parsed rules are kept. It exceeds the number of buses, so only deleted ones can fill it.
const PARSED_MAX: usize = 200;
/// The steps of matching that one write may take on an async worker. It is less than [`MATCH_BUDGET`].
const INLINE_BUDGET: Budget = Budget(100_000);

/// The pattern and the deliveries of each enabled rule of a bus.
type ParsedRules = Arc<Vec<(Filter, Vec<NewDelivery>)>>;

/// An event on its way to a bus.
pub(crate) struct NewEvent {
    pub id: u128,
    pub json: String,
    pub trace_id: Option<String>,
    pub hops: u8,
    pub origin: Option<Origin>,
    pub is_forwarded: bool,
}

/// The reason why a bus could not take events. It may have stored some of them.
#[derive(Debug)]
pub(crate) enum PutError {
    NoSuchBus,
    NoCatalog,
    /// Expensive matching took until the deadline.
    Overloaded,
    Messages(MessagesError),
}

impl From<MessagesError> for PutError {
    fn from(error: MessagesError) -> PutError {
        PutError::Messages(error)
    }
}

impl PutError {
    pub fn entry_error(&self, bus: &str) -> EntryError {
        match self {
            PutError::NoSuchBus => EntryError::new("ResourceNotFoundException", BusRefusal::NoSuchBus(bus.to_owned())),
            PutError::NoCatalog => EntryError::new("InternalException", "the cluster did not answer in time: retry"),
            PutError::Overloaded => {
                EntryError::new("ThrottlingException", "matching takes too long: retry, or use simpler patterns")
            }
            PutError::Messages(MessagesError::Refused(Refusal::Full)) => {
                EntryError::new("ThrottlingException", "the event bus is full: repair or remove its failing targets")
            }
            PutError::Messages(
                error @ (MessagesError::Throttled(_) | MessagesError::Refused(Refusal::QuotaExceeded)),
            ) => EntryError::new("ThrottlingException", error),
            PutError::Messages(error) => EntryError::new("InternalException", error),
        }
    }
}

pub(crate) struct Router {
    pub messages: Messages,
    /// The version and the parsed rules of each bus, by its id.
    parsed: Mutex<BTreeMap<u64, (u64, ParsedRules)>>,
}

impl Router {
    pub fn new(messages: Messages) -> Router {
        Router { messages, parsed: Mutex::default() }
    }

    /// Gives the entity of a changed bus its new version. Call this before the change is acknowledged.
    pub async fn publish_version(&self, name: &str, by: Deadline) -> Result<(), MessagesError> {
        let Some(bus) = self.messages.tables.catalog().section::<Buses>().bus(name).cloned() else { return Ok(()) };
        self.messages.configure(entity(BUS, bus.id), bus_settings(&bus), by).await
    }

    /// Puts events on a bus in order, and adds their results to `results`. After an error, the rest have no result.
    /// Events with an origin also [stop after refusals](stator_messaging::stop_after_refusals).
    pub async fn put(
        &self,
        name: &str,
        events: &[NewEvent],
        results: &mut Vec<Result<(), EntryError>>,
        by: Deadline,
    ) -> Result<(), PutError> {
        let (mut catalog, mut is_fresh) = (self.messages.tables.catalog(), false);
        while results.len() < events.len() && !must_wait(&events[results.len()], results) {
            let outcome = match catalog.section::<Buses>().bus(name) {
                Some(bus) => self.put_some(bus, is_fresh, &events[results.len()..], by).await,
                None => Err(PutError::Messages(Refusal::NoSuchEntity.into())),
            };
            match outcome {
                Ok(some) => results.extend(some),
                Err(PutError::Messages(MessagesError::Refused(refusal))) => match refusal {
                    Refusal::NoSuchEntity if is_fresh => return Err(PutError::NoSuchBus),
                    Refusal::NoSuchEntity | Refusal::StaleSettings { .. } if !is_fresh => {
                        (catalog, is_fresh) = (self.messages.tables.fresh(by).await.ok_or(PutError::NoCatalog)?, true);
                    }
                    _ => return Err(PutError::Messages(refusal.into())),
                },
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Puts the first events that fit in one write, and returns their results. A fresh catalog needs no check of its
    /// version, because it has every change that was acknowledged before the request.
    pub async fn put_some(
        &self,
        bus: &Bus,
        is_fresh: bool,
        events: &[NewEvent],
        by: Deadline,
    ) -> Result<Vec<Result<(), EntryError>>, PutError> {
        let (rules, entity, mut budget) = (self.parsed_rules(bus), entity(BUS, bus.id), INLINE_BUDGET);
        let (mut results, mut messages, mut positions, mut bytes) = (Vec::new(), Vec::new(), Vec::new(), 0);
        // Write after half of the remaining time, because matching all events may take longer than the deadline allows.
        let clock = &self.messages.environment.clock;
        let write_at = by.0 - by.0.saturating_sub(clock.elapsed()) / 2;
        for event in events {
            let matched = self.deliveries_for(&event.json, &rules, &mut budget, by).await?;
            if matched.is_ok() && must_wait(event, &results) {
                break;
            }
            let matched = matched.map(|deliveries| message_for(event, bus, deliveries));
            if let Ok(Some(message)) = &matched {
                bytes += message.bytes();
                if bytes > WRITE_BYTES_MAX && !messages.is_empty() {
                    break;
                }
                positions.push(results.len());
            }
            results.push(matched.map(|message| messages.extend(message)));
            if clock.elapsed() >= write_at {
                break;
            }
        }
        if messages.is_empty() {
            // Check the version with a read, so that a bus without matching rules writes nothing.
            if !is_fresh {
                let header = self.messages.read(entity, Vec::new(), by).await?.map(|found| found.header);
                header
                    .filter(|header| header.deleted_ms.is_none() && header.settings.version <= bus.version)
                    .ok_or(MessagesError::Refused(Refusal::NoSuchEntity))?;
            }
            return Ok(results);
        }
        let settings_version = (!is_fresh).then_some(bus.version);
        let append = Append { settings: Some(bus_settings(bus)), settings_version, messages };
        for (position, result) in
            positions.into_iter().zip(send_results(&self.messages.append(entity, append, by).await?))
        {
            results[position] = result.map_err(|reason| EntryError::new("InvalidArgument", reason));
        }
        Ok(results)
    }

    /// Returns the deliveries of an event, or its error. It matches on another thread once `budget` is spent.
    async fn deliveries_for(
        &self,
        json: &str,
        rules: &ParsedRules,
        budget: &mut Budget,
        by: Deadline,
    ) -> Result<Result<Vec<NewDelivery>, EntryError>, PutError> {
        if budget.0 > 0
            && let Some(matched) = match_rules(json, rules, budget).transpose()
        {
            return Ok(matched);
        }
        let (json, rules, mut budget) = (json.to_owned(), rules.clone(), MATCH_BUDGET);
        let job = move || match_rules(&json, &rules, &mut budget)?.ok_or_else(event::too_complex);
        self.messages.offload(by, job).await.ok_or(PutError::Overloaded)
    }

    fn parsed_rules(&self, bus: &Bus) -> ParsedRules {
        if let Some((_, rules)) = self.parsed.lock().get(&bus.id).filter(|(version, _)| *version == bus.version) {
            return rules.clone();
        }
        let active = bus.rules.iter().filter(|(_, rule)| rule.settings.is_enabled && !rule.targets.is_empty());
        let rules = active.filter_map(|(name, rule)| {
            let filter = Filter::parse([rule.settings.pattern.as_deref()?]);
            let filter = filter.inspect_err(|_| tracing::warn!(rule = name, "ignoring a rule with an invalid pattern"));
            Some((filter.ok()?, deliveries(bus, rule)))
        });
        let (rules, mut parsed) = (Arc::new(rules.collect::<Vec<_>>()), self.parsed.lock());
        if parsed.len() >= PARSED_MAX {
            parsed.clear();
        }
        parsed.insert(bus.id, (bus.version, rules.clone()));
        rules
    }

    /// Returns the name of the bus with this ARN and a catalog that has it.
    async fn find<'a>(&self, arn: &'a str, by: Deadline) -> Result<(&'a str, Arc<Catalog>), PutError> {
        let mut catalog = self.messages.tables.catalog();
        let name = arn.strip_prefix(&bus_arn(&owner(&catalog), "")).ok_or(PutError::NoSuchBus)?;
        if catalog.section::<Buses>().bus(name).is_none() {
            catalog = self.messages.tables.fresh(by).await.ok_or(PutError::NoCatalog)?;
        }
        Ok((name, catalog))
    }

    async fn receive(
        &self,
        arn: &str,
        sender: &Sender,
        envelopes: Vec<Envelope>,
        by: Deadline,
    ) -> Result<SendResults, SendError> {
        let send_error = |error: PutError| match error {
            PutError::NoSuchBus => SendError::NotFound,
            _ => SendError::Unavailable(error.entry_error(arn).message),
        };
        let (name, catalog) = self.find(arn, by).await.map_err(send_error)?;
        let now_ms = self.messages.environment.clock.wall_ms();
        let entries = Vec::from_iter(envelopes.iter().map(|envelope| Entry::from_json(&envelope.body)));
        let mut denials = denials_of(&entries, (name, arn), sender, &catalog, now_ms)?;
        // The denial of one event is final, so confirm it. The sender confirms the denial of a whole batch.
        if denials.iter().any(Option::is_some) {
            let fresh = self.messages.tables.fresh(by).await.ok_or_else(|| send_error(PutError::NoCatalog))?;
            denials = denials_of(&entries, (name, arn), &sender.refreshed(&fresh, now_ms), &fresh, now_ms)?;
        }
        let (mut events, mut accepted, owner) = (Vec::new(), Vec::new(), owner(&catalog));
        for ((envelope, entry), denial) in envelopes.iter().zip(entries).zip(denials) {
            let entry = denial.map_or_else(|| entry.map_err(|error| error.message), Err);
            // The sender must settle a refusal before a later event is stored.
            if entry.is_ok() && envelope.origin.is_some() && matches!(accepted.last(), Some(Err(_))) {
                break;
            }
            accepted.push(entry.map(|entry| {
                let Envelope { id, trace_id, hops, origin, .. } = envelope.clone();
                let (json, is_forwarded) = (entry.to_event(id, &owner, now_ms), entry.is_forwarded());
                events.push(NewEvent { id, json, trace_id, hops, origin, is_forwarded });
            }));
        }
        let mut results = Vec::new();
        // Return the results so far despite an error, so that the sender's retry does not match those events again.
        if let Err(error) = self.put(name, &events, &mut results, by).await
            && results.is_empty()
        {
            return Err(send_error(error));
        }
        let mut results = results.into_iter().map(|result| result.map_err(|error| error.message));
        Ok(accepted.into_iter().map_while(|one| if one.is_ok() { results.next() } else { Some(one) }).collect())
    }
}

impl Target for Router {
    fn send<'a>(
        &'a self,
        arn: &'a str,
        sender: &'a Sender,
        messages: Vec<Envelope>,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        Box::pin(self.receive(arn, sender, messages, deadline))
    }
}

/// Returns whether the sender of an event must first settle the refusal of the previous one.
fn must_wait(event: &NewEvent, earlier: &[Result<(), EntryError>]) -> bool {
    event.origin.is_some() && earlier.last().is_some_and(Result::is_err)
}

/// Returns the condition keys of `events:PutEvents` for one event.
pub(crate) fn event_keys(source: Option<&String>, detail_type: Option<&String>, is_forwarded: bool) -> Keys {
    let keys = Keys::default().with("events:source", source).with("events:detail-type", detail_type);
    keys.with("events:eventBusInvocation", [is_forwarded.to_string()])
}

/// Authorizes each valid entry for a bus, and returns the message of each denial. Fails if all entries are denied.
fn denials_of(
    entries: &[Result<Entry<'_>, EntryError>],
    (name, arn): (&str, &str),
    sender: &Sender,
    catalog: &Catalog,
    now_ms: u64,
) -> Result<Vec<Option<String>>, SendError> {
    let tags = &catalog.section::<Buses>().bus(name).ok_or(SendError::NotFound)?.tags;
    let tags = Keys::default().with_resource_tags(tags);
    let denials = Vec::from_iter(entries.iter().map(|entry| {
        let entry = entry.as_ref().ok()?;
        let keys = event_keys(Some(&entry.source), Some(&entry.detail_type), entry.is_forwarded());
        Some(sender.authorize(catalog, PUT_EVENTS, (arn, None), &(&keys, &tags), now_ms).err()?.to_string())
    }));
    match denials.first() {
        Some(Some(reason)) if denials.iter().all(Option::is_some) => Err(SendError::Denied(reason.clone())),
        _ => Ok(denials),
    }
}

/// Returns the deliveries of the rules that an event matches, or `None` if the budget is too small.
fn match_rules(json: &str, rules: &ParsedRules, budget: &mut Budget) -> Result<Option<Vec<NewDelivery>>, EntryError> {
    let (parsed, mut deliveries) = (event::parse(json)?, Vec::new());
    for (filter, targets) in rules.iter() {
        let Some(is_match) = filter.matches_within(&parsed, budget) else { return Ok(None) };
        if is_match {
            deliveries.extend_from_slice(targets);
        }
    }
    Ok(Some(deliveries))
}

/// Returns the message for an event, or `None` if it has no deliveries.
fn message_for(new: &NewEvent, bus: &Bus, deliveries: Vec<NewDelivery>) -> Option<NewMessage> {
    if deliveries.is_empty() {
        return None;
    }
    let (json, trace_id) = (new.json.clone(), new.trace_id.clone());
    let body =
        encode(&StoredEvent { bus_version: bus.version, id: new.id, json, trace_id, is_forwarded: new.is_forwarded });
    Some(NewMessage { body, hops: new.hops, deduplication_id: None, origin: new.origin.clone(), deliveries })
}
