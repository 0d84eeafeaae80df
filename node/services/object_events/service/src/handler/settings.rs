//! Reads and changes the rules and the source of a bucket.

use super::{Answer, action, destinations, webhook};
use crate::{
    changes,
    entity::{SETTINGS, test_message},
    listing::ListingError,
    polling::{PollError, Poller, Snapshot, Unconfirmed},
    state::{
        BucketChange, BucketRefusal, BucketUpdate, Configuration, NotifyingBuckets, Source,
        api::{self, BucketStatus, EventSource, INTERVALS_S, NewSource},
        invalid_argument,
    },
};
use stator_aws::{Error, ErrorResponse};
use stator_catalog::{Catalog, CatalogRefusal};
use stator_cluster::{Deadline, PartitionClient};
use stator_environment::Bucket;
use stator_gateway::{Allowed, Call, Keys};
use stator_messages::{Append, EntityId, Mode};
use stator_messaging::Backlog;
use stator_policy::EVERY_VALUE;
use stator_s3_model::state::{Buckets, NamedResource};
use std::{sync::Arc, time::Duration};

/// The time for the first listing of a bucket. SDKs wait a minute for a response.
const FIRST_LISTING_TIMEOUT: Duration = Duration::from_secs(45);
/// The pause before the second listing, which confirms the changes in a folder.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);
/// The prefix that is listed to check that a bucket exists. It is unlikely to have objects, so the listing is cheap.
const CHECKED_PREFIX: &str = "aws/s3/none/";

pub(super) struct Request<'a> {
    pub call: &'a Call<'a>,
    pub allowed: Allowed,
    pub poller: &'a Poller,
    pub partition_client: &'a Arc<dyn PartitionClient>,
    pub bucket: &'a str,
}

fn refusal_response(refusal: CatalogRefusal) -> ErrorResponse {
    if refusal == BucketRefusal::RulesChanged.into() {
        return ErrorResponse::new(412, api::CONDITION_FAILED, refusal.to_string());
    }
    if refusal == BucketRefusal::OtherBucket.into() {
        return ErrorResponse::new(409, "OperationAborted", refusal.to_string());
    }
    invalid_argument(refusal.to_string())
}

impl Request<'_> {
    pub async fn get_notification(&self) -> Answer<String> {
        self.check_owner()?;
        let catalog = self.call.gateway.tables.newest(self.call.gateway.request_deadline()).await;
        match NotifyingBuckets::current(&catalog, self.bucket) {
            Some(bucket) => Ok(bucket.configuration.to_xml()),
            None if self.own_id(&catalog).is_some() => Ok(Configuration::default().to_xml()),
            None => self.check_exists().await.map(|()| Configuration::default().to_xml()),
        }
    }

    pub async fn put_notification(&self, body: &[u8]) -> Answer<()> {
        self.check_owner()?;
        let (gateway, mut configuration) = (self.call.gateway, Configuration::from_xml(body)?);
        for rule in configuration.rules.iter_mut().filter(|rule| rule.id.is_empty()) {
            rule.id = format!("{:032x}", gateway.environment.random.next_u128());
        }
        let catalog = self.authorize_again().await?;
        let skipped =
            self.header("x-amz-skip-destination-validation").is_some_and(|text| text.eq_ignore_ascii_case("true"));
        // Leave out the existing destinations, so that a deleted one does not block changes, and none is tested again.
        let old = NotifyingBuckets::configuration(&catalog, self.bucket);
        self.check_listing_not_denied(&old, &configuration)?;
        let mut added = configuration.clone();
        added.rules.retain(|rule| !skipped && old.rules.iter().all(|known| known.destination != rule.destination));
        destinations::check(gateway, &catalog, self.bucket, &added)?;
        let (test, new) = (test_message(self.bucket, &added), Arc::new(configuration));
        let expected = match self.header(api::CONDITION_HEADER) {
            None => None,
            Some(hash) if hash == api::configuration_hash(&old.to_xml()) => Some(old),
            Some(_) => return Err(refusal_response(BucketRefusal::RulesChanged.into())),
        };
        let entity = match (self.own_id(&catalog), expected) {
            (Some(id), expected) => self.update_own(BucketUpdate::Own { id, expected, new }).await?,
            (None, Some(expected)) => self.update(&catalog, BucketUpdate::ConfigurationIf { expected, new }).await?,
            (None, None) => self.update(&catalog, BucketUpdate::Configuration(new)).await?,
        };
        if let Some((entity, test)) = entity.zip(test) {
            let append = Append { settings: Some(SETTINGS), settings_version: None, messages: vec![test] };
            self.poller.messages.append(entity, append, gateway.request_deadline()).await.map_err(PollError::from)?;
        }
        Ok(())
    }

    pub async fn put_source(&self, body: &[u8]) -> Answer<NewSource> {
        let source =
            serde_json::from_slice(body).map_err(|error| invalid_argument(format!("Invalid source: {error}")))?;
        let catalog = self.authorize_again().await?;
        if self.own_id(&catalog).is_some() {
            return Err(invalid_argument(
                "Stator stores this bucket, so it needs no source. Change its rules instead.",
            ));
        }
        let (source, token) = match source {
            EventSource::Poll { interval_s } if INTERVALS_S.contains(&interval_s) => {
                (Source::Poll { interval_s }, None)
            }
            EventSource::Poll { .. } => return Err(invalid_argument("The interval must be from 1 second to 1 day.")),
            EventSource::Own => return Err(invalid_argument("Only a bucket of Stator's own has this source.")),
            EventSource::Off => (Source::Off, None),
            EventSource::Webhook => {
                // The holder of the token can cause the same events as a writer of the bucket.
                let objects = NamedResource::prefix(self.bucket, "");
                ["PutObject", "DeleteObject"]
                    .iter()
                    .try_for_each(|name| self.call.authorize(action(name), &objects).map(drop))?;
                let random = &self.call.gateway.environment.random;
                let token = format!("{:032x}{:032x}", random.next_u128(), random.next_u128());
                (Source::Webhook { token_hash: webhook::hash(&token) }, Some(token))
            }
        };
        self.update(&catalog, BucketUpdate::Source(source)).await.map(|_| NewSource { token })
    }

    pub async fn list_buckets(&self) -> Answer<Vec<BucketStatus>> {
        let (gateway, mut all) = (self.call.gateway, Vec::new());
        let (by, catalog) = (gateway.request_deadline(), gateway.tables.newest(gateway.request_deadline()).await);
        for (name, bucket) in &catalog.section::<NotifyingBuckets>().0 {
            let may_read =
                self.call.is_allowed(action("GetBucketNotification"), &NamedResource::bucket(name), &Keys::default());
            if !may_read || bucket.is_obsolete(name, &catalog) {
                continue;
            }
            if gateway.environment.clock.elapsed() >= by.0 {
                return Err(Error::unavailable().into());
            }
            let Snapshot { summary, mut undelivered, .. } = self.poller.read(bucket.entity).await?;
            for entity in &bucket.previous_entities {
                undelivered += self.poller.read(*entity).await?.undelivered;
            }
            let mut backlog = Backlog::default();
            if undelivered > 0 {
                for entity in bucket.previous_entities.iter().chain([&bucket.entity]) {
                    let inspection = self.poller.messages.inspect(*entity, Mode::Push, 0, by).await;
                    let stats = inspection.map_err(PollError::from)?.stats;
                    backlog.add(&stats, gateway.environment.clock.wall_ms());
                }
            }
            all.push(BucketStatus {
                name: name.clone(),
                source: bucket.source.into(),
                configuration: bucket.configuration.clone(),
                undelivered,
                oldest_age_seconds: backlog.oldest_age_seconds,
                objects: summary.objects,
                error: summary.error,
            });
        }
        Ok(all)
    }

    /// Events show the keys of objects. AWS asks for no permission to list them, so only a `Deny` counts.
    fn check_listing_not_denied(&self, old: &Configuration, new: &Configuration) -> Result<(), Error> {
        let adds_bus = new.sends_to_eventbridge && !old.sends_to_eventbridge;
        if !adds_bus && new.rules.iter().all(|rule| old.rules.contains(rule)) {
            return Ok(());
        }
        let keys = Keys::default().with("s3:prefix", [EVERY_VALUE]);
        self.call.check_not_denied(action("ListBucket"), &NamedResource::bucket(self.bucket), &keys)
    }

    fn own_id(&self, catalog: &Catalog) -> Option<u128> {
        catalog.section::<Buckets>().get(self.bucket).map(|bucket| bucket.id)
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.call.head.headers.get(name)?.to_str().ok()
    }

    fn check_owner(&self) -> Result<(), Error> {
        let account_id = self.call.gateway.owner()?.account_id;
        match self.header("x-amz-expected-bucket-owner") {
            Some(expected) if expected != account_id => Err(Error::AccessDenied("Access Denied".to_owned())),
            _ => Ok(()),
        }
    }

    /// Authorizes a change with the leader's catalog, which it returns, because this node may lack a revocation.
    async fn authorize_again(&self) -> Result<Arc<Catalog>, Error> {
        let catalog = self.call.refresh().await?;
        self.call.authorize(action("PutBucketNotification"), &NamedResource::bucket(self.bucket)).map(|_| catalog)
    }

    async fn check_exists(&self) -> Answer<()> {
        let listing = async {
            let store = self.poller.buckets.open(&Bucket { name: self.bucket.to_owned(), ..Bucket::default() })?;
            store.list(CHECKED_PREFIX, None).await.map(drop).map_err(ListingError::from)
        };
        let gateway = self.call.gateway;
        let listed = gateway.environment.timeout(gateway.settings.request_timeout, listing).await;
        Ok(listed.unwrap_or_else(|| Err(ListingError::Timeout(self.bucket.to_owned()))).map_err(PollError::from)?)
    }

    /// Like [`update`](Self::update), for one of the cluster's own buckets.
    async fn update_own(&self, update: BucketUpdate) -> Answer<Option<EntityId>> {
        let gateway = self.call.gateway;
        changes::drain_changes(&self.poller.messages, self.partition_client)
            .await
            .map_err(|error| Error::Unavailable(error.to_string()))?;
        let change =
            BucketChange { name: self.bucket.to_owned(), update, random: gateway.environment.random.next_u128() };
        gateway.change_catalog(self.allowed, change.into(), gateway.request_deadline(), refusal_response).await?;
        Ok(NotifyingBuckets::current(&gateway.tables.catalog(), self.bucket).map(|bucket| bucket.entity))
    }

    /// Changes the bucket's settings, and returns its entity if it still has one. If the bucket is polled, this returns
    /// only after its first listing is stored, so that every later upload causes an event.
    async fn update(&self, catalog: &Catalog, update: BucketUpdate) -> Answer<Option<EntityId>> {
        let (gateway, buckets) = (self.call.gateway, catalog.section::<NotifyingBuckets>());
        let change =
            BucketChange { name: self.bucket.to_owned(), update, random: gateway.environment.random.next_u128() };
        let (old, new) = (buckets.0.get(self.bucket), buckets.after(&change));
        if let Some(old) = old.filter(|old| old.poll_interval_s().is_some()) {
            self.finish_polls(old.entity).await;
        }
        let (by, mut first) = (gateway.deadline_in(FIRST_LISTING_TIMEOUT), None);
        match new {
            // List before the change, so that a bucket that cannot be polled is refused.
            Some(new) if new.poll_interval_s().is_some() && old.is_none_or(|old| old.entity != new.entity) => {
                let listed = self.poller.list((self.bucket, new.entity), by).await.map_err(PollError::from)?;
                first = Some((new.entity, listed));
            }
            // The settings of a bucket that the store has lost can still be changed and removed.
            _ if old.is_some() => {}
            _ => self.check_exists().await?,
        }
        gateway.change_catalog(self.allowed, change.into(), gateway.request_deadline(), refusal_response).await?;

        let catalog = gateway.tables.catalog();
        let Some(bucket) = catalog.section::<NotifyingBuckets>().0.get(self.bucket) else { return Ok(None) };
        if let Some((entity, (listing, _permit))) = first.take().filter(|(entity, _)| *entity == bucket.entity) {
            let unconfirmed = &mut Unconfirmed::new();
            let stored = self.poller.store((self.bucket, entity), Snapshot::default(), &listing, unconfirmed).await;
            stored.or_else(|error| if error.is_conflict() { Ok(()) } else { Err(error) })?;
        }
        if bucket.poll_interval_s().is_some() {
            self.complete_first_listing(bucket.entity, by).await?;
        }
        Ok(Some(bucket.entity))
    }

    /// Stores the events of all earlier uploads, so that they follow the rules of their time. A failure does not stop
    /// the change, because the settings of a bucket that the store has lost must remain changeable.
    async fn finish_polls(&self, entity: EntityId) {
        let (gateway, mut unconfirmed, mut polls) = (self.call.gateway, Unconfirmed::new(), 0);
        let by = gateway.deadline_in(FIRST_LISTING_TIMEOUT);
        while polls < 2 && gateway.environment.clock.elapsed() < by.0 {
            match self.poller.poll((self.bucket, entity), &mut unconfirmed, by).await {
                Ok(()) if unconfirmed.is_empty() => return,
                Ok(()) => polls += 1,
                Err(error) if error.is_conflict() => {}
                Err(error) => {
                    return tracing::warn!(bucket = self.bucket, %error, "cannot poll a bucket before its change");
                }
            }
            gateway.environment.sleep(CONFIRMATION_DELAY).await;
        }
    }

    /// Polls until a listing is stored. This is needed after a failed request, or if the controller has interfered.
    async fn complete_first_listing(&self, entity: EntityId, by: Deadline) -> Result<(), PollError> {
        while self.poller.read(entity).await?.summary.objects.is_none() {
            match self.poller.poll((self.bucket, entity), &mut Unconfirmed::new(), by).await {
                Err(error) if !error.is_conflict() => return Err(error),
                _ if self.call.gateway.environment.clock.elapsed() < by.0 => {}
                outcome => return outcome,
            }
        }
        Ok(())
    }
}
