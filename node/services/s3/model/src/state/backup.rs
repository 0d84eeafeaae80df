//! The buckets in a cluster backup. A restore keeps their ids, under which the backup has their objects.

use super::{Bucket, BucketChange, Buckets};
use serde::{Deserialize, Serialize};
use stator_catalog::{
    Catalog,
    section::{Resources, Step, StoredResources},
};
use std::sync::Arc;

#[derive(PartialEq, Default, Serialize, Deserialize)]
pub(super) struct BucketResources(Vec<Arc<Bucket>>);

/// Returns the buckets among the resources of a backup.
pub fn backed_up_buckets(stored: &StoredResources) -> Vec<Arc<Bucket>> {
    let mut all = serde_json::to_value(stored).unwrap_or_default();
    let buckets = all.get_mut(BucketResources::KEY).map(serde_json::Value::take).unwrap_or_default();
    serde_json::from_value::<BucketResources>(buckets).unwrap_or_default().0
}

impl Bucket {
    /// Returns the [`Step::resource`] of the step that restores this bucket.
    pub fn restored_resource(&self) -> String {
        format!("bucket {}", self.name)
    }
}

impl Resources for BucketResources {
    const KEY: &str = "s3_buckets";
    const KINDS: &str = "buckets";

    fn capture(catalog: &Catalog) -> BucketResources {
        BucketResources(catalog.section::<Buckets>().iter().cloned().collect())
    }

    fn steps(&self, catalog: &Catalog) -> Vec<Step> {
        let buckets = catalog.section::<Buckets>();
        let missing = self.0.iter().filter(|bucket| buckets.with_id(bucket.id).is_none());
        let steps = missing.map(|bucket| {
            let create = || BucketChange::Create(Box::new(Bucket::clone(bucket))).into();
            Step { resource: bucket.restored_resource(), change: buckets.get(&bucket.name).is_none().then(create) }
        });
        steps.collect()
    }

    fn summary(&self, catalog: &Catalog) -> Option<String> {
        match self.0.iter().filter(|bucket| catalog.section::<Buckets>().with_id(bucket.id).is_some()).count() {
            0 => None,
            1 => Some("restored 1 bucket".to_owned()),
            count => Some(format!("restored {count} buckets")),
        }
    }
}
