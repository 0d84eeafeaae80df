//! The buckets that have notification settings.

use crate::state::Configuration;
use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::{
    Catalog, CatalogRefusal, Change, Outcome, Stamp,
    section::{self, Backup, Event, ListedResource, Section, Unused},
};
use stator_messages::EntityId;
use stator_s3_model::state::Buckets;
use std::{collections::BTreeMap, sync::Arc};

/// The kind of the entity that holds a bucket's undelivered events and its last listing.
pub const BUCKET_KIND: u8 = 14;
/// The most buckets with settings. With the limit of a request's size, it bounds the section to 16 MiB.
pub const BUCKETS_MAX: usize = 256;
const PREVIOUS_ENTITIES_MAX: usize = 4;

/// The way in which a cluster learns about the changes of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Source {
    /// The catalog's leader lists the bucket at this interval, while the bucket has rules.
    Poll {
        /// The seconds between two listings.
        interval_s: u32,
    },
    /// The store sends its events to the webhook.
    Webhook {
        /// The SHA-256 of the token.
        token_hash: [u8; 32],
    },
    /// The bucket has no events, as after a clone or a restore.
    Off,
    /// The bucket is the cluster's own, and its events come from the change log of the objects table.
    Own {
        /// The bucket's id. A later bucket of the same name does not inherit the settings.
        id: u128,
    },
}

impl Source {
    /// The source of a bucket for which none was chosen.
    pub const DEFAULT: Source = Source::Poll { interval_s: 10 };
}

/// The notification settings of a bucket.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Bucket {
    /// The rules.
    pub configuration: Arc<Configuration>,
    /// The origin of the events.
    pub source: Source,
    /// It is replaced when polling starts or stops, so that no listing is compared with one from before a pause.
    pub entity: EntityId,
    /// The entities that it replaced last, newest first. They may still have undelivered events.
    pub previous_entities: Vec<EntityId>,
}

impl Bucket {
    /// Returns the id of the bucket, if it is the cluster's own.
    pub fn own_id(&self) -> Option<u128> {
        if let Source::Own { id } = self.source { Some(id) } else { None }
    }

    /// Returns whether the cluster has deleted the bucket `name`, or has created its own bucket with that name.
    pub fn is_obsolete(&self, name: &str, catalog: &Catalog) -> bool {
        self.own_id() != catalog.section::<Buckets>().get(name).map(|own| own.id)
    }

    /// Returns the seconds between two listings, or `None` if the bucket is not listed.
    pub fn poll_interval_s(&self) -> Option<u32> {
        match self.source {
            Source::Poll { interval_s } if !self.configuration.is_empty() => Some(interval_s),
            _ => None,
        }
    }
}

/// The buckets that have rules, or another source than the default, by name.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NotifyingBuckets(pub BTreeMap<String, Bucket>);

stator_format::first_version!(1, NotifyingBuckets => "catalog's bucket notifications");

/// A change of one bucket. Its outcome is `Done` or `Unchanged`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BucketChange {
    /// The bucket's name.
    pub name: String,
    /// The new settings.
    pub update: BucketUpdate,
    /// A random number, from which the bucket gets a new entity if it needs one.
    pub random: u128,
}

/// The new settings in a [`BucketChange`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BucketUpdate {
    /// Replaces the rules.
    Configuration(Arc<Configuration>),
    /// Replaces the source.
    Source(Source),
    /// Sets the rules from a backup, and turns the source off.
    Restore(Arc<Configuration>),
    /// Replaces the rules, or fails with [`BucketRefusal::RulesChanged`].
    ConfigurationIf {
        /// The rules that the bucket must have.
        expected: Arc<Configuration>,
        /// The new rules.
        new: Arc<Configuration>,
    },
    /// Replaces the rules of one of the cluster's own buckets, which accept no other update.
    Own {
        /// The id that the bucket must have.
        id: u128,
        /// The rules that the bucket must have, if any.
        expected: Option<Arc<Configuration>>,
        /// The new rules.
        new: Arc<Configuration>,
    },
    /// Removes the settings if they are [obsolete](Bucket::is_obsolete).
    RemoveObsolete,
}

/// The reason why a [`BucketChange`] had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum BucketRefusal {
    /// See [`BUCKETS_MAX`].
    #[error("{BUCKETS_MAX} buckets have notification settings, which is the limit: remove some, and retry")]
    TooMany,
    /// See [`BucketUpdate::ConfigurationIf`].
    #[error("another request has changed the bucket's rules: read them again, and retry")]
    RulesChanged,
    /// See [`BucketUpdate::Own`].
    #[error("another request has created or deleted the bucket: retry")]
    OtherBucket,
}

stator_catalog::section_from!(NotifyingBuckets: BucketChange => Change);
stator_catalog::section_from!(NotifyingBuckets: BucketRefusal => CatalogRefusal);

/// Enables this process to decode the section.
pub fn register() {
    section::register::<NotifyingBuckets>();
}

impl NotifyingBuckets {
    /// Returns the name and the settings of the bucket that has this entity.
    pub fn with_entity(&self, entity: EntityId) -> Option<(&str, &Bucket)> {
        self.0.iter().find(|(_, bucket)| bucket.entity == entity).map(|(name, bucket)| (name.as_str(), bucket))
    }

    /// Returns the settings of a bucket, unless they are [obsolete](Bucket::is_obsolete).
    pub fn current<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a Bucket> {
        catalog.section::<NotifyingBuckets>().0.get(name).filter(|bucket| !bucket.is_obsolete(name, catalog))
    }

    /// Returns the rules of a bucket, which are empty if it has no settings.
    pub fn configuration(catalog: &Catalog, name: &str) -> Arc<Configuration> {
        NotifyingBuckets::current(catalog, name).map(|bucket| bucket.configuration.clone()).unwrap_or_default()
    }

    /// Returns the settings that a change would give its bucket, or `None` if they are the defaults.
    pub fn after(&self, change: &BucketChange) -> Option<Bucket> {
        let (old, entity) = (self.0.get(&change.name), EntityId::with_own_token(BUCKET_KIND, change.random));
        let mut new = old.cloned().unwrap_or_else(|| Bucket {
            configuration: Arc::default(),
            source: Source::DEFAULT,
            entity,
            previous_entities: Vec::new(),
        });
        match &change.update {
            BucketUpdate::Configuration(configuration) | BucketUpdate::ConfigurationIf { new: configuration, .. } => {
                new.configuration = configuration.clone();
            }
            BucketUpdate::Own { id, new: configuration, .. } => {
                let (configuration, source) = (configuration.clone(), Source::Own { id: *id });
                let new = match old.filter(|old| old.source == source) {
                    Some(old) => Bucket { configuration, ..old.clone() },
                    None => Bucket { configuration, source, entity, previous_entities: Vec::new() },
                };
                return (!new.configuration.is_empty()).then_some(new);
            }
            BucketUpdate::RemoveObsolete => return None,
            BucketUpdate::Source(source) => new.source = *source,
            BucketUpdate::Restore(configuration) => {
                (new.configuration, new.source) = (configuration.clone(), Source::Off);
            }
        }
        if old.and_then(Bucket::poll_interval_s).is_some() != new.poll_interval_s().is_some() {
            new.entity = entity;
            new.previous_entities.splice(..0, old.map(|old| old.entity));
            new.previous_entities.truncate(PREVIOUS_ENTITIES_MAX);
        }
        (!new.configuration.is_empty() || new.source != Source::DEFAULT).then_some(new)
    }
}

impl Section for NotifyingBuckets {
    const NUMBER: u8 = 138;
    const BACKUP: Backup = Backup::Coordinated;
    type Change = BucketChange;
    type Outcome = Unused;
    type Refusal = BucketRefusal;

    fn apply(change: BucketChange, catalog: &mut Catalog, _: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let buckets = catalog.section::<NotifyingBuckets>();
        let (old, own) = (buckets.0.get(&change.name), catalog.section::<Buckets>().get(&change.name));
        let current = old.filter(|old| !old.is_obsolete(&change.name, catalog));
        let (own_id, expected) = match &change.update {
            BucketUpdate::RemoveObsolete if current.is_some() => return Ok(Outcome::Unchanged),
            BucketUpdate::RemoveObsolete => (own.map(|own| own.id), None),
            BucketUpdate::Own { id, expected, .. } => (Some(*id), expected.as_ref()),
            _ if old.is_some() && current.is_none() => return Err(BucketRefusal::OtherBucket.into()),
            BucketUpdate::ConfigurationIf { expected, .. } => (None, Some(expected)),
            _ => (None, None),
        };
        if own_id != own.map(|own| own.id) {
            return Err(BucketRefusal::OtherBucket.into());
        }
        if expected.is_some_and(|rules| *rules != NotifyingBuckets::configuration(catalog, &change.name)) {
            return Err(BucketRefusal::RulesChanged.into());
        }
        let new = buckets.after(&change);
        if old == new.as_ref() {
            return Ok(Outcome::Unchanged);
        }
        if old.is_none() && buckets.0.len() >= BUCKETS_MAX {
            return Err(BucketRefusal::TooMany.into());
        }
        let buckets = &mut catalog.section_mut::<NotifyingBuckets>().0;
        match new {
            Some(new) => buckets.insert(change.name, new),
            None => buckets.remove(&change.name),
        };
        Ok(Outcome::Done)
    }

    fn resources(&self, _: &Owner) -> Vec<ListedResource> {
        Vec::new()
    }

    stator_catalog::section_vtable!();

    fn on_event(catalog: &mut Catalog, event: Event<'_>) {
        if let Event::Cloned(_) = event {
            let buckets = catalog.section_mut::<NotifyingBuckets>().0.values_mut();
            buckets.filter(|bucket| bucket.own_id().is_none()).for_each(|bucket| bucket.source = Source::Off);
        }
    }
}
