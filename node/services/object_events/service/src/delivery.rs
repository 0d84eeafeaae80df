//! Sends the stored events of a bucket to one destination.

use crate::{
    PRINCIPAL,
    entity::{Address, Payload, SETTINGS},
    state::{BUCKET_KIND, NotifyingBuckets, bucket_arn, test_event},
};
use stator_aws::arn::{Owner, hashed_uuid};
use stator_catalog::Catalog;
use stator_environment::BoxFuture;
use stator_format::{FormatError, decode};
use stator_messages::{EntityId, Settlement, retry::Failure};
use stator_messaging::{Batch, Definition, EntityHandler, Envelope, Kind, Messages, Route, Sender, Targets};

/// The JSON of a batch is within the 3 MiB of a send, even if escapes make its text six times as large.
const BUCKET: Kind = Kind {
    number: BUCKET_KIND,
    name: "bucket",
    is_in_catalog: true,
    concurrency: 64,
    batch_count_max: 100,
    batch_bytes_max: 256 << 10,
};

pub(crate) struct Deliverer {
    pub messages: Messages,
}

/// A batch in the form in which it is sent.
#[derive(Default)]
struct Prepared {
    bucket: String,
    /// The ARN of the destination, or `None` for the default bus.
    destination: Option<String>,
    envelopes: Vec<Result<Envelope, Failure>>,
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
        let owner = stator_iam::owner_of(&catalog);
        let Prepared { bucket, destination, envelopes } = prepare(batch, &owner)?;
        let (destination, sender) = match destination {
            Some(arn) => (arn, Sender::service(&catalog, PRINCIPAL, &bucket_arn(&bucket))),
            // As at AWS, the default bus accepts the events of S3 without a policy.
            None => (owner.arn("events", "event-bus/default"), Sender::trusted()),
        };
        Ok(targets.deliver(batch, &Route::new((BUCKET.name, &bucket), &destination, sender), envelopes).await)
    }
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
        prepared.envelopes.push(Ok(Envelope { id, body: body.into(), ..Envelope::default() }));
    }
    Ok(prepared)
}
