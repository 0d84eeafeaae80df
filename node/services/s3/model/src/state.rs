//! The buckets, as a section of the catalog. Their objects are in a system table: see `docs/design/buckets.md`.

mod backup;
mod bucket;
mod named;
#[cfg(test)]
mod tests;

pub use backup::backed_up_buckets;
pub use bucket::*;
pub use named::{AnyObjectTags, NamedResource};

use serde::{Deserialize, Serialize};
use stator_aws::{
    arn::Owner,
    tags::{self, TAGS_MAX, Tags},
};
use stator_catalog::{
    Catalog, CatalogRefusal, Change, Outcome, ResourcePolicy, Stamp,
    section::{self, Backup, ListedResource, Section, Unused},
};
use std::{collections::BTreeMap, sync::Arc};

/// The most buckets in a cluster.
pub const BUCKETS_MAX: usize = 10_000;
/// The most bytes in the policies, CORS rules and tags of all buckets, because every node has a copy of the catalog.
pub const BUCKETS_BYTES_MAX: usize = 16 << 20;

/// All buckets that the cluster serves itself.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Arc<Bucket>>", into = "Vec<Arc<Bucket>>")]
pub struct Buckets {
    by_name: BTreeMap<Arc<str>, Arc<Bucket>>,
    by_id: BTreeMap<u128, Arc<Bucket>>,
}

stator_format::first_version!(1, Buckets => "catalog's buckets");

/// A change of [`Buckets`]. Its outcome is `Done`, or `Unchanged` for an update without effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BucketChange {
    /// Adds a bucket, whose name and id must be new.
    Create(Box<Bucket>),
    /// Changes one setting of the bucket with this id.
    Update(u128, BucketUpdate),
    /// Removes the bucket with this id.
    Delete(u128),
}

/// The new value of one of a bucket's settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BucketUpdate {
    /// Replaces or removes the policy, given as JSON.
    Policy(Option<Arc<str>>),
    /// Replaces the CORS rules.
    Cors(Vec<CorsRule>),
    /// Replaces all tags.
    Tags(Tags),
    /// Removes the tags with these keys, and then sets the given ones.
    SomeTags(Vec<String>, Tags),
    /// Replaces or removes the public access block.
    PublicAccessBlock(Option<PublicAccessBlock>),
}

/// The reason why a [`BucketChange`] had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum BucketRefusal {
    /// A bucket has the name or the id of the new one.
    #[error("a bucket with this name exists")]
    Exists,
    /// No bucket has the id.
    #[error("the bucket has been deleted")]
    NotFound,
    /// See [`BUCKETS_MAX`].
    #[error("the cluster has {BUCKETS_MAX} buckets, which is the limit: delete some, and retry")]
    TooMany,
    /// See [`BUCKETS_BYTES_MAX`].
    #[error("the settings of all buckets would exceed {BUCKETS_BYTES_MAX} bytes: remove some, and retry")]
    TooLarge,
    /// See [`TAGS_MAX`].
    #[error("a bucket can have at most {TAGS_MAX} tags")]
    TooManyTags,
}

stator_catalog::section_from!(Buckets: BucketChange => Change);
stator_catalog::section_from!(Buckets: BucketRefusal => CatalogRefusal);

/// Enables this process to decode the section.
pub fn register() {
    section::register::<Buckets>();
}

impl Buckets {
    /// Returns the bucket with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<Bucket>> {
        self.by_name.get(name)
    }

    /// Returns the bucket with this id.
    pub fn with_id(&self, id: u128) -> Option<&Arc<Bucket>> {
        self.by_id.get(&id)
    }

    /// Returns all buckets in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Bucket>> {
        self.by_name.values()
    }

    fn insert(&mut self, bucket: Arc<Bucket>) {
        self.by_name.insert(bucket.name.as_str().into(), bucket.clone());
        self.by_id.insert(bucket.id, bucket);
    }
}

impl From<Vec<Arc<Bucket>>> for Buckets {
    fn from(all: Vec<Arc<Bucket>>) -> Buckets {
        let mut buckets = Buckets::default();
        all.into_iter().for_each(|bucket| buckets.insert(bucket));
        buckets
    }
}

impl From<Buckets> for Vec<Arc<Bucket>> {
    fn from(buckets: Buckets) -> Vec<Arc<Bucket>> {
        buckets.by_name.into_values().collect()
    }
}

impl Section for Buckets {
    const NUMBER: u8 = 200;
    const BACKUP: Backup = Backup::of::<backup::BucketResources>();
    type Change = BucketChange;
    type Outcome = Unused;
    type Refusal = BucketRefusal;

    fn apply(change: BucketChange, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let buckets = catalog.section::<Buckets>();
        let find = |id| buckets.with_id(id).cloned().ok_or(BucketRefusal::NotFound);
        match change {
            BucketChange::Create(bucket) => {
                if buckets.get(&bucket.name).is_some() || buckets.with_id(bucket.id).is_some() {
                    return Err(BucketRefusal::Exists.into());
                }
                if buckets.by_name.len() >= BUCKETS_MAX {
                    return Err(BucketRefusal::TooMany.into());
                }
                Ok(store(None, *bucket, catalog, at)?)
            }
            BucketChange::Update(id, update) => {
                let old = find(id)?;
                Ok(store(Some(&old), updated(Bucket::clone(&old), update)?, catalog, at)?)
            }
            BucketChange::Delete(id) => {
                let bucket = find(id)?;
                let buckets = catalog.section_mut::<Buckets>();
                buckets.by_name.remove(bucket.name.as_str());
                buckets.by_id.remove(&id);
                Ok(Outcome::Done)
            }
        }
    }

    fn resources(&self, _: &Owner) -> Vec<ListedResource> {
        let listed = self.iter().map(|bucket| {
            let arn = bucket_arn(&bucket.name);
            let (objects, policy) = (format!("{arn}/*"), bucket.policy.as_ref().map(|policy| policy.document.clone()));
            ListedResource::tagged(arn.clone(), "s3:GetBucketTagging", &bucket.tags)
                .with_tags_inherited_by([objects.clone()])
                .with_policy_for(vec![arn, objects], "s3:GetBucketPolicy", policy)
        });
        listed.collect()
    }

    stator_catalog::section_vtable!();
}

fn updated(mut bucket: Bucket, update: BucketUpdate) -> Result<Bucket, BucketRefusal> {
    match update {
        BucketUpdate::Policy(document) if bucket.policy.as_ref().map(|old| &old.document) == document.as_ref() => {}
        BucketUpdate::Policy(document) => bucket.policy = document.map(|new| ResourcePolicy::with_revision(new, 0)),
        BucketUpdate::Cors(rules) => bucket.cors = rules,
        BucketUpdate::Tags(tags) => bucket.tags = tags,
        BucketUpdate::SomeTags(remove, set) => tags::apply(&mut bucket.tags, set, &remove, BucketRefusal::TooManyTags)?,
        BucketUpdate::PublicAccessBlock(block) => bucket.public_access_block = block,
    }
    Ok(bucket)
}

fn store(old: Option<&Bucket>, mut new: Bucket, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, BucketRefusal> {
    if old == Some(&new) {
        return Ok(Outcome::Unchanged);
    }
    let added = new.variable_bytes().saturating_sub(old.map_or(0, Bucket::variable_bytes));
    let total = || catalog.section::<Buckets>().iter().map(|bucket| bucket.variable_bytes()).sum::<usize>();
    if added > 0 && total() + added > BUCKETS_BYTES_MAX {
        return Err(BucketRefusal::TooLarge);
    }
    if old.is_none_or(|old| old.policy != new.policy) {
        new.policy = new.policy.map(|policy| ResourcePolicy::new(catalog, policy.document, at));
    }
    catalog.section_mut::<Buckets>().insert(Arc::new(new));
    Ok(Outcome::Done)
}
