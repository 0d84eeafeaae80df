//! Sends the stored events of one target to it or to its dead-letter queue, with the target's current settings.

use crate::{
    entities::{Address, BUS, BUS_BYTES_MAX, StoredEvent, bus_settings, encode, id_of, owner},
    metrics::{Metrics, OutcomeLabel},
};
use prometheus_client::registry::Registry;
use stator_aws::arn::{Arn, hashed_uuid};
use stator_catalog::Catalog;
use stator_changelog::HOPS_MAX;
use stator_environment::BoxFuture;
use stator_eventbridge_model::{
    api::{
        names::rule_arn,
        transform::{self, Context},
    },
    delivery::{ErrorCode, Failure, SEND_TIMEOUT},
    state::{Buses, Target, TargetInput},
};
use stator_format::{FormatError, decode};
use stator_iam::ServiceRole;
use stator_item::Uuid;
use stator_messages::{Action, DueTime, EntityId, Settlement, Stored};
use stator_messaging::{
    Attribute, Batch, Definition, EntityHandler, Envelope, Kind, Messages, Messaging, SendError, SendResults, Sender,
    Targets, retry_delay,
};
use std::{sync::Arc, time::Duration};

pub(crate) const PRINCIPAL: &str = "events.amazonaws.com";
/// The size of payloads at which a send takes no further one. With that last one, it is within the limit of a target.
const SEND_BYTES_MAX: usize = 1 << 20;
/// The bytes that the transformations of one batch may read on an async worker.
const INLINE_READ_BYTES: usize = 256 << 10;
/// The longest wait for the start of a transformation on another thread.
const OFFLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The age from which a bus with a large backlog gives up failed deliveries. Healthy targets have none so old.
const BACKLOG_AGE_MIN: Duration = Duration::from_secs(if cfg!(test) { 60 } else { 3_600 });

/// The handler of buses, which also delivers the events of scheduled rules.
pub(crate) struct Deliverer {
    pub messages: Messages,
    pub metrics: Metrics,
    /// The size from which a bus gives up old deliveries, so that one target cannot block all rules.
    backlog_bytes_max: u64,
}

/// The destination of a batch.
struct Route {
    address: Address,
    rule_name: String,
    rule_arn: String,
    /// The target, with its rule's role if it has none.
    target: Target,
}

/// The result of one delivery's attempt.
#[derive(Clone)]
enum Outcome {
    Delivered,
    Retry,
    Failed(Failure),
}

impl Outcome {
    fn is_failure(&self) -> bool {
        matches!(self, Outcome::Failed(_))
    }
}

impl EntityHandler for Deliverer {
    fn kind(&self) -> Kind {
        BUS
    }

    fn definition(&self, catalog: &Catalog, entity: EntityId) -> Option<Definition> {
        let (name, bus) = catalog.section::<Buses>().bus_with_id(id_of(entity))?;
        Some(Definition { name: name.to_owned(), settings: bus_settings(bus) })
    }

    fn push<'a>(&'a self, batch: &'a Batch, targets: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(self.deliver(batch, targets))
    }
}

impl Deliverer {
    pub fn new(messaging: &Messaging, registry: &mut Registry) -> Deliverer {
        let backlog_bytes_max = (BUS_BYTES_MAX / 2).min(messaging.settings.quota_bytes / 4);
        Deliverer { messages: messaging.messages.clone(), metrics: Metrics::new(registry), backlog_bytes_max }
    }

    pub async fn deliver(&self, batch: &Batch, targets: &Targets) -> Vec<Settlement> {
        let (address, events) = match read(batch) {
            Ok(read) => read,
            Err(error) => {
                tracing::warn!(%error, "cannot read a stored event; will retry");
                return batch.retry_all();
            }
        };
        let mut catalog = self.messages.tables.catalog();
        let version = catalog.section::<Buses>().bus_with_id(address.bus).map(|(_, bus)| bus.version);
        if events.iter().any(|event| version < Some(event.bus_version)) {
            let Some(fresh) = self.messages.tables.fresh(self.messages.deadline(SEND_TIMEOUT)).await else {
                return batch.retry_all();
            };
            catalog = fresh;
        }
        let Some(route) = Route::find(&catalog, address).map(Arc::new) else {
            self.count("target_removed", batch.deliveries.len());
            return batch.settle_all(&Action::Delete);
        };
        let mut outcomes = self.attempt(&route, batch, &events, targets).await;
        if let Some(first_failure) = outcomes.iter().position(Outcome::is_failure)
            && !self.is_current(&route).await
        {
            outcomes.truncate(first_failure);
            outcomes.resize(events.len(), Outcome::Retry);
        }
        let settle = |(stored, outcome): (&Stored, Outcome)| Settlement {
            receipt: stored.receipt(),
            action: self.action(&route, stored, outcome),
        };
        batch.deliveries.iter().zip(outcomes).map(settle).collect()
    }

    /// Returns whether the catalog's leader confirms the settings of a route's target. Giving an event up is final, so
    /// it must not ignore a repaired target or a new dead-letter queue.
    async fn is_current(&self, route: &Route) -> bool {
        let catalog = self.messages.tables.fresh(self.messages.deadline(SEND_TIMEOUT)).await;
        let current = catalog.and_then(|catalog| Route::find(&catalog, route.address.clone()));
        current.is_some_and(|current| current.target == route.target)
    }

    /// Sends a batch in as many parts as its payloads need, so that each claim is a real attempt of every delivery.
    /// The outcomes end after the first failures, which must be settled before the target stores a later event.
    async fn attempt(
        &self,
        route: &Arc<Route>,
        batch: &Batch,
        events: &[StoredEvent],
        targets: &Targets,
    ) -> Vec<Outcome> {
        let (mut outcomes, mut next, mut budget) = (vec![Outcome::Retry; events.len()], 0, INLINE_READ_BYTES);
        while next < events.len() && !outcomes[..next].iter().any(Outcome::is_failure) {
            let (mut envelopes, mut positions, mut bytes) = (Vec::new(), Vec::new(), 0);
            while next < events.len() && bytes < SEND_BYTES_MAX {
                match self.envelope(route, batch, (&batch.deliveries[next], &events[next]), &mut budget).await {
                    Some(Ok(_)) if outcomes[..next].last().is_some_and(Outcome::is_failure) => break,
                    Some(Ok(envelope)) => {
                        bytes += envelope.body.len();
                        envelopes.push(envelope);
                        positions.push(next);
                    }
                    Some(Err(failure)) => outcomes[next] = Outcome::Failed(failure),
                    None => return outcomes,
                }
                next += 1;
            }
            if envelopes.is_empty() {
                break;
            }
            let failed = |code, message: &str| Outcome::Failed(Failure::new(code, message));
            let of_all = |code, message: &str| vec![failed(code, message); positions.len()];
            let of_one = |result: Result<(), String>| {
                result.map_or_else(|reason| failed(ErrorCode::InvalidParameter, &reason), |()| Outcome::Delivered)
            };
            let sent = match self.send(route, envelopes, targets).await {
                Ok(results) if results.is_empty() => return outcomes,
                Ok(results) => {
                    // Events without a result start the next part.
                    next = positions.get(results.len()).copied().unwrap_or(next);
                    results.into_iter().map(of_one).collect()
                }
                Err(error @ SendError::NotFound) => of_all(ErrorCode::NoResource, &error.to_string()),
                Err(SendError::Denied(reason)) => of_all(ErrorCode::NoPermissions, &reason),
                Err(SendError::Unavailable(reason)) => {
                    // The rest of the batch must not overtake this part.
                    positions.extend(std::mem::replace(&mut next, events.len())..events.len());
                    self.unavailable(route, batch, &positions, &reason).await
                }
            };
            positions.into_iter().zip(sent).for_each(|(position, outcome)| outcomes[position] = outcome);
        }
        outcomes.truncate(next);
        outcomes
    }

    /// Returns the outcomes of the deliveries at `positions`, whose target is unavailable.
    async fn unavailable(&self, route: &Route, batch: &Batch, positions: &[usize], error: &str) -> Vec<Outcome> {
        tracing::warn!(rule = route.rule_arn, target = route.address.target, error, "a rule's target is unavailable");
        let is_old = |stored: &Stored| batch.age(stored) >= BACKLOG_AGE_MIN;
        let mut must_make_room = false;
        if batch.deliveries.iter().any(is_old) {
            let state = self.messages.read(batch.entity, Vec::new(), self.messages.deadline(SEND_TIMEOUT)).await;
            must_make_room =
                state.ok().flatten().is_some_and(|state| state.header.counts.bytes > self.backlog_bytes_max);
        }
        let outcome = |stored: &Stored| match route.check_retry(batch, stored, error) {
            Err(failure) => Outcome::Failed(failure),
            Ok(()) if must_make_room && is_old(stored) => {
                let message = format!("the bus needs room for new events, and the target is unavailable: {error}");
                Outcome::Failed(Failure::new(ErrorCode::FromTarget, &message))
            }
            Ok(()) => Outcome::Retry,
        };
        positions.iter().map(|position| outcome(&batch.deliveries[*position])).collect()
    }

    /// Returns the envelope of a delivery, or the reason why it is given up. It transforms the event on another thread
    /// once `budget` is spent, and returns `None` if that thread stays busy.
    async fn envelope(
        &self,
        route: &Arc<Route>,
        batch: &Batch,
        (stored, event): (&Stored, &StoredEvent),
        budget: &mut usize,
    ) -> Option<Result<Envelope, Failure>> {
        let envelope = match route.envelope(batch, stored, event) {
            Ok(envelope) if route.address.failure.is_none() => envelope,
            dead_letter_or_failure => return Some(dead_letter_or_failure),
        };
        let body = self.transform(route, &route.target.input, (stored, event), budget).await?;
        let partition_key = match route.target.partition_key_path.clone().map(TargetInput::Path) {
            Some(path) => self.transform(route, &path, (stored, event), budget).await?.map(transform::partition_key),
            None => Ok(None),
        };
        let complete =
            |body: String| Ok(Envelope { body: body.into(), group: partition_key?.or(envelope.group), ..envelope });
        Some(body.and_then(complete).map_err(|reason| Failure::new(ErrorCode::InvalidParameter, &reason)))
    }

    async fn transform(
        &self,
        route: &Arc<Route>,
        input: &TargetInput,
        (stored, event): (&Stored, &StoredEvent),
        budget: &mut usize,
    ) -> Option<Result<String, String>> {
        let ingested_ms = stored.message.created_ms;
        if let Some(result) = transform::payload_within(input, &event.json, route.context(ingested_ms), budget) {
            return Some(result);
        }
        let (route, input, json) = (route.clone(), input.clone(), event.json.clone());
        let job = move || transform::payload(&input, &json, route.context(ingested_ms));
        self.messages.offload(self.messages.deadline(OFFLOAD_TIMEOUT), job).await
    }

    /// Sends envelopes. A denial is final, so it is confirmed with the leader's catalog, which may have a new policy.
    async fn send(&self, route: &Route, envelopes: Vec<Envelope>, targets: &Targets) -> Result<SendResults, SendError> {
        let (catalog, by) = (self.messages.tables.catalog(), self.messages.deadline(SEND_TIMEOUT));
        let now_ms = self.messages.environment.clock.wall_ms();
        let (arn, role) = match route.address.failure {
            None => (&route.target.arn, route.target.role_arn.as_ref()),
            Some(_) => (route.target.dead_letter_arn.as_ref().ok_or(SendError::NotFound)?, None),
        };
        let sender = match role {
            Some(role_arn) => {
                let role = ServiceRole { service: PRINCIPAL, source_arn: &route.rule_arn, role_arn };
                Sender::role(&catalog, role, &route.rule_name, now_ms)
            }
            None => Sender::service(&catalog, PRINCIPAL, &route.rule_arn),
        };
        match targets.send(arn, &sender, envelopes.clone(), by).await {
            Err(SendError::Denied(reason)) => {
                let fresh = self.messages.tables.fresh(by).await.ok_or(SendError::Unavailable(reason))?;
                targets.send(arn, &sender.refreshed(&fresh, now_ms), envelopes, by).await
            }
            sent => sent,
        }
    }

    fn action(&self, route: &Route, stored: &Stored, outcome: Outcome) -> Action {
        let is_dead_letter = route.address.failure.is_some();
        let (label, action) = match outcome {
            Outcome::Delivered => (if is_dead_letter { "dead_lettered" } else { "delivered" }, Action::Delete),
            Outcome::Retry => {
                let delay_ms = retry_delay(stored.delivery.attempts).as_millis() as u64;
                ("retried", Action::Reschedule(DueTime::After(delay_ms)))
            }
            Outcome::Failed(failure) => {
                let (rule, target, code) = (&route.rule_arn, &route.address.target, failure.code.name());
                let is_dropped = is_dead_letter || route.target.dead_letter_arn.is_none();
                let error = &failure.message;
                tracing::warn!(rule, target, code, error, is_dead_letter, is_dropped, "cannot deliver an event");
                if !is_dropped {
                    return route.dead_letter(failure);
                }
                ("dropped", Action::Delete)
            }
        };
        self.count(label, 1);
        action
    }

    fn count(&self, outcome: &'static str, count: usize) {
        self.metrics.deliveries.get_or_create(&OutcomeLabel { outcome }).inc_by(count as u64);
    }
}

fn read(batch: &Batch) -> Result<(Address, Vec<StoredEvent>), FormatError> {
    let address = decode(batch.deliveries.first().map_or(&[][..], |first| &first.delivery.target))?;
    Ok((address, batch.deliveries.iter().map(|stored| decode(&stored.message.body)).collect::<Result<_, _>>()?))
}

impl Route {
    fn find(catalog: &Catalog, address: Address) -> Option<Route> {
        let (bus_name, bus) = catalog.section::<Buses>().bus_with_id(address.bus)?;
        let (name, rule) = bus.rule_with_id(address.rule)?;
        let mut target = rule.targets.get(&address.target)?.clone();
        target.role_arn = target.role_arn.or_else(|| rule.settings.role_arn.clone());
        Some(Route { address, rule_name: name.to_owned(), rule_arn: rule_arn(&owner(catalog), bus_name, name), target })
    }

    /// Returns the final failure if a delivery whose receiver was unavailable must not be retried.
    fn check_retry(&self, batch: &Batch, stored: &Stored, error: &str) -> Result<(), Failure> {
        if self.address.failure.is_some() {
            return if batch.is_too_old(stored) { Err(Failure::new(ErrorCode::FromTarget, error)) } else { Ok(()) };
        }
        self.target.retry.check_retries(stored.delivery.attempts, error)?;
        self.target.retry.check_age(batch.age(stored), stored.delivery.attempts)
    }

    fn dead_letter(&self, failure: Failure) -> Action {
        Action::Redirect(encode(&Address { failure: Some(failure), ..self.address.clone() }))
    }

    fn context(&self, ingested_ms: u64) -> Context<'_> {
        Context { rule_arn: &self.rule_arn, rule_name: &self.rule_name, ingested_ms }
    }

    /// Returns the envelope of a delivery. Only a dead letter has its body already.
    fn envelope(&self, batch: &Batch, stored: &Stored, event: &StoredEvent) -> Result<Envelope, Failure> {
        let mut envelope = Envelope {
            id: hashed_uuid(&format!("{}/{}/{}", event.id, self.address.rule, self.address.target)).0,
            trace_id: event.trace_id.clone(),
            hops: stored.message.hops.saturating_add(1),
            origin: batch.origin(stored),
            ..Envelope::default()
        };
        if let Some(failure) = &self.address.failure {
            let arns = [("RULE_ARN", self.rule_arn.clone()), ("TARGET_ARN", self.target.arn.clone())];
            for (name, value) in failure.attributes().into_iter().chain(arns) {
                envelope.attributes.insert(name.into(), Attribute { data_type: "String".into(), value: value.into() });
            }
            return Ok(Envelope { body: event.json.clone().into(), ..envelope });
        }
        if envelope.hops > HOPS_MAX {
            let message = format!("the event has passed {HOPS_MAX} functions, topics and buses, so it is in a loop");
            return Err(Failure::new(ErrorCode::Loop, &message));
        }
        // A loop of buses with several targets would multiply its events at each of its hops.
        let service = Arn::parse(&self.target.arn).map(|arn| arn.service);
        if event.is_forwarded && service == Some("events") {
            return Err(Failure::new(
                ErrorCode::Loop,
                "an event that a rule has sent to a bus cannot go to another bus",
            ));
        }
        // Each shard has its own marker. With a new path, a retry could go to a shard that has stored a later event.
        if let (Some("kinesis"), Some(path), Some(origin)) =
            (service, &self.target.partition_key_path, &mut envelope.origin)
        {
            origin.sender = [&origin.sender[..], &hashed_uuid(path).0.to_be_bytes()[..]].concat().into();
        }
        // As at AWS, the default partition key is the event's id.
        let partition_key = (service == Some("kinesis")).then(|| Uuid(event.id).to_string());
        Ok(Envelope { group: partition_key.or_else(|| self.target.message_group.clone()), ..envelope })
    }
}
