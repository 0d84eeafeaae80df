//! Sends the stored events of a bucket to one destination.

use crate::{
    PRINCIPAL,
    entity::{Address, Payload, SETTINGS},
    metrics::{Metrics, OutcomeLabel},
    state::{BUCKET_KIND, NotifyingBuckets, bucket_arn, test_event},
};
use stator_aws::arn::{Owner, hashed_uuid};
use stator_catalog::Catalog;
use stator_environment::BoxFuture;
use stator_format::{FormatError, decode};
use stator_messages::{Action, DueTime, EntityId, Settlement, Stored};
use stator_messaging::{
    Batch, Definition, EntityHandler, Envelope, Kind, Messages, SendError, Sender, Targets, retry_delay,
};
use std::{sync::Arc, time::Duration};

/// The JSON of a batch is within the 3 MiB of a send, even if escapes make its text six times as large.
const BUCKET: Kind = Kind {
    number: BUCKET_KIND,
    name: "bucket",
    is_in_catalog: true,
    concurrency: 64,
    batch_count_max: 100,
    batch_bytes_max: 256 << 10,
};
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Deliverer {
    pub messages: Messages,
    pub metrics: Arc<Metrics>,
}

/// A batch in the form in which it is sent.
#[derive(Default)]
struct Prepared {
    bucket: String,
    /// The ARN of the destination, or `None` for the default bus.
    destination: Option<String>,
    envelopes: Vec<Envelope>,
}

impl EntityHandler for Deliverer {
    fn kind(&self) -> Kind {
        BUCKET
    }

    fn definition(&self, catalog: &Catalog, entity: EntityId) -> Option<Definition> {
        let (name, _) = catalog.section::<NotifyingBuckets>().with_entity(entity)?;
        Some(Definition { name: name.to_owned(), settings: SETTINGS })
    }

    fn push<'a>(&'a self, batch: &'a Batch, targets: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(async move {
            self.deliver(batch, targets).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot read a stored object event; will retry");
                batch.retry_all()
            })
        })
    }
}

impl Deliverer {
    async fn deliver(&self, batch: &Batch, targets: &Targets) -> Result<Vec<Settlement>, FormatError> {
        let catalog = self.messages.tables.catalog();
        let Some(identity) = catalog.identity() else { return Ok(batch.retry_all()) };
        let owner = Owner::new(&identity.region, &identity.account_id);
        let Prepared { bucket, destination, envelopes } = prepare(batch, &owner)?;
        let (destination, sender) = match destination {
            Some(arn) => (arn, Sender::service(&catalog, PRINCIPAL, &bucket_arn(&bucket))),
            // As at AWS, the default bus accepts the events of S3 without a policy.
            None => (owner.arn("events", "event-bus/default"), Sender::trusted()),
        };
        let sent = targets.send(&destination, &sender, envelopes, self.messages.deadline(SEND_TIMEOUT)).await;
        let (mut settlements, mut last_failure) = (Vec::new(), None);
        for (index, stored) in batch.deliveries.iter().enumerate() {
            let (outcome, error) = match sent.as_ref().map(|results| results.get(index)) {
                Ok(Some(Ok(()))) => ("delivered", None),
                Ok(Some(Err(reason))) => ("dropped", Some(reason.clone())),
                // The rest is pushed once these settlements are stored.
                Ok(None) => break,
                Err(SendError::Unavailable(reason)) if !batch.is_too_old(stored) => ("retried", Some(reason.clone())),
                Err(error) => ("dropped", Some(error.to_string())),
            };
            self.metrics.deliveries.get_or_create(&OutcomeLabel { outcome }).inc();
            last_failure = error.map(|error| (outcome, error)).or(last_failure);
            let action = if outcome == "retried" { retry(stored) } else { Action::Delete };
            settlements.push(Settlement { receipt: stored.receipt(), action });
        }
        if let Some((outcome, error)) = last_failure {
            tracing::warn!(bucket, destination, outcome, error, "cannot deliver object events");
        }
        Ok(settlements)
    }
}

fn retry(stored: &Stored) -> Action {
    Action::Reschedule(DueTime::After(retry_delay(stored.delivery.attempts).as_millis() as u64))
}

fn prepare(batch: &Batch, owner: &Owner) -> Result<Prepared, FormatError> {
    let mut prepared = Prepared::default();
    for stored in &batch.deliveries {
        let stamp = (stored.delivery.message, stored.message.created_ms);
        let (payload, address): (Payload, Address) = (decode(&stored.message.body)?, decode(&stored.delivery.target)?);
        let body = match (&payload, &address) {
            (Payload::Test { bucket }, _) => test_event(bucket, stamp),
            (Payload::Event(event), Address::Rule { id, .. }) => event.record(owner, id, stamp),
            (Payload::Event(event), Address::DefaultBus) => event.bus_entry(owner, stamp),
        };
        prepared.bucket = match payload {
            Payload::Event(event) => event.bucket,
            Payload::Test { bucket } => bucket,
        };
        if let Address::Rule { destination, .. } = address {
            prepared.destination = Some(destination);
        }
        let id = hashed_uuid(&format!("{}/{}", batch.entity.id, stored.id.number)).0;
        let envelope = Envelope { id, body: body.into(), hops: 1, origin: batch.origin(stored), ..Envelope::default() };
        prepared.envelopes.push(envelope);
    }
    Ok(prepared)
}
