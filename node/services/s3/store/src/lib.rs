//! Stores the objects of S3 buckets: their metadata in system tables, and their encrypted bytes in a folder or on an
//! S3-compatible server. It knows a bucket only by its id, and knows neither IAM nor HTTP. See
//! `docs/design/buckets.md`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod blob;
mod checksum;
mod collector;
#[cfg(test)]
mod encodings;
mod expiry;
pub mod fuzz;
mod listing;
mod location;
mod multipart;
mod objects;
mod rows;
#[cfg(test)]
mod tests;
mod transfer;
mod types;

pub use checksum::{Checksum, ChecksumAlgorithm};
pub use collector::Retention;
pub use location::MARKER;
pub use objects::Admission;
pub use rows::OBJECTS;
pub use transfer::Written;
pub use types::*;

use location::Location;
use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use rows::Rows;
use stator_cluster::{
    admin::{Size, text},
    system_tables::SystemItems,
};
use stator_environment::{Environment, Objects};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use transfer::Transfers;

/// The settings of a node's [`ObjectStore`].
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether the store is the default folder in the data directory, which no other node can reach.
    pub is_local: bool,
    /// The shortest pause between two passes of the garbage collector.
    pub collection_interval: Duration,
    /// How long unreferenced bytes wait for a late commit, and then again for their readers. An upload fails if it
    /// makes no progress for half of this time.
    pub grace_period: Duration,
    /// The time without a new part after which the garbage collector aborts a multipart upload.
    pub upload_idle_max: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        let (collection_interval, grace_period) = (Duration::from_secs(600), Duration::from_secs(3_600));
        Settings {
            is_local: false,
            collection_interval,
            grace_period,
            upload_idle_max: Duration::from_secs(7 * 86_400),
        }
    }
}

stator_environment::metrics! {
    struct Metrics in "stator_object_store" {
        written_bytes: Counter => "Bytes that this node has written to the store of the buckets' objects",
        read_bytes: Counter => "Bytes that this node has read from the store of the buckets' objects",
        failures: Counter => "Reads and writes of the store that failed, or that found missing or damaged bytes",
        refused_transfers: Counter => "Uploads and downloads that were refused for lack of memory",
        deleted_bytes: Counter => "Unreferenced bytes that the garbage collector has deleted",
        expired_uploads: Counter => "Multipart uploads that the garbage collector has aborted, because they were idle",
        stored_bytes: Gauge => "Bytes that the cluster may delete one day, at this node's last garbage collection",
    }
}

/// A node's access to the objects of all buckets. Every operation has its own deadline, and reads are strongly
/// consistent.
pub struct ObjectStore {
    environment: Environment,
    settings: Settings,
    rows: Rows,
    location: Location,
    transfers: Arc<Transfers>,
    metrics: Arc<Metrics>,
    retention: OnceLock<Arc<dyn Retention>>,
    admission: OnceLock<Arc<dyn Admission>>,
    /// The number of objects and the stored bytes at this node's last garbage collection.
    usage: Mutex<Option<(u64, u64)>>,
    /// Why this node's last garbage collection failed.
    collection_failure: Mutex<Option<StoreError>>,
}

impl ObjectStore {
    /// Returns a store that keeps the bytes in `objects`. Nothing is created there or in the catalog before the first
    /// write.
    pub fn new(
        items: SystemItems,
        environment: Environment,
        objects: Arc<dyn Objects>,
        settings: Settings,
        registry: &mut Registry,
    ) -> Arc<ObjectStore> {
        let (rows, metrics) = (Rows { items, environment: environment.clone() }, Arc::new(Metrics::new(registry)));
        let pause_max = settings.grace_period / 2;
        Arc::new(ObjectStore {
            location: Location::new(rows.clone(), objects.clone(), settings.is_local),
            transfers: Arc::new(Transfers::new(environment.clone(), objects, metrics.clone(), pause_max)),
            environment,
            settings,
            rows,
            metrics,
            retention: OnceLock::new(),
            admission: OnceLock::new(),
            usage: Mutex::default(),
            collection_failure: Mutex::default(),
        })
    }

    /// Makes the garbage collector keep the bytes that backups name. Only the first call has an effect.
    pub fn set_retention(&self, retention: Arc<dyn Retention>) {
        self.retention.get_or_init(|| retention);
    }

    /// Lets `admission` refuse writes and deletions of objects. Only the first call has an effect.
    pub fn set_admission(&self, admission: Arc<dyn Admission>) {
        self.admission.get_or_init(|| admission);
    }

    /// Returns the store's line of `stator status`. It has totals if this node has collected garbage.
    pub fn describe(&self, buckets: u64) -> String {
        let usage = self.usage.lock().map(|(objects, bytes)| {
            format!("; {} and {} at the last garbage collection", text::counted(objects, "objects"), Size(bytes))
        });
        let (location, buckets) = (self.location.objects.location(), text::counted(buckets, "buckets"));
        format!("the objects of {buckets} are in {location}{}", usage.unwrap_or_default())
    }

    /// Returns what is wrong with this node's access to the store, for `stator status`.
    pub async fn warning(&self) -> Option<String> {
        self.rows.items.existing_table(rows::UPLOADS)?;
        if let Some(error) = self.location.check().await.or_else(|| self.transfers.recent_failure()) {
            return Some(format!("uploads or downloads of objects fail: {error}"));
        }
        let failure = self.collection_failure.lock().clone();
        failure.map(|error| format!("the unused bytes of objects are not being deleted: {error}"))
    }

    /// Returns why the cluster must not get another node, which is that this node's own disk has objects.
    pub async fn refusal_of_new_node(&self) -> Result<Option<String>, StoreError> {
        let is_alone = self.rows.items.tables.catalog().joined_nodes().count() == 1;
        let is_refused = self.settings.is_local && is_alone && self.rows.count_objects().await? > 0;
        Ok(is_refused.then(|| {
            format!(
                "the objects of the cluster's buckets are in {}, which no other node can reach. Stop the cluster's \
                 node, copy that folder's contents to a shared folder or an S3 bucket, and start every node with \
                 --object-store FOLDER or --object-store s3://BUCKET/PREFIX",
                self.location.objects.location()
            )
        }))
    }
}
