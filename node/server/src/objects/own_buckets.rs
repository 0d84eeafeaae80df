//! Gives exports, imports, Firehose and Lambda the cluster's own buckets. Each service authorizes its access itself,
//! with the bucket's policy from the same catalog: see `NamedResource`.

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use stator_cluster::Node;
use stator_environment::{Bucket, Buckets, Object, ObjectCall, ObjectError, Objects, objects::LISTED_OBJECTS_MAX};
use stator_item::Lineage;
use stator_s3_model::state;
use stator_s3_store::{Commit, ListOptions, ObjectStore, Precondition, StoreError};
use std::{
    ops::Range,
    sync::{Arc, Weak},
};

/// The cluster's own buckets, and for all other names the outside ones.
pub(super) struct AllBuckets {
    pub node: Weak<Node>,
    pub store: Arc<ObjectStore>,
    pub outside: Arc<dyn Buckets>,
}

impl Buckets for AllBuckets {
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        let stopped = || ObjectError::Unavailable("the node has stopped".to_owned());
        let catalog = self.node.upgrade().ok_or_else(stopped)?.catalog();
        let Some(own) = catalog.section::<state::Buckets>().get(&bucket.name) else { return self.outside.open(bucket) };
        let (name, account_id) = (own.name.clone(), catalog.identity().map(|identity| &identity.account_id));
        if bucket.owner.is_some() && bucket.owner.as_ref() != account_id {
            return Err(ObjectError::Denied(format!(
                "the bucket {name} belongs to another account than the expected one"
            )));
        }
        if bucket.kms.is_some() {
            return Err(ObjectError::Denied(format!("the bucket {name} does not support KMS keys: use AES256")));
        }
        Ok(Arc::new(OwnBucket { store: self.store.clone(), id: own.id, name }))
    }
}

/// One bucket. It never refers to a later bucket of the same name.
struct OwnBucket {
    store: Arc<ObjectStore>,
    id: u128,
    name: String,
}

impl OwnBucket {
    fn error(&self, key: &str, error: StoreError) -> ObjectError {
        match error {
            StoreError::NoSuchBucket => ObjectError::NoSuchBucket(format!("the bucket {} has been deleted", self.name)),
            StoreError::PreconditionFailed => ObjectError::AlreadyExists(key.to_owned()),
            StoreError::InvalidArgument(_) | StoreError::EntityTooLarge => ObjectError::Denied(error.to_string()),
            _ => ObjectError::Unavailable(format!("{}: {error}", self.location())),
        }
    }

    async fn write(&self, key: &str, bytes: Bytes, precondition: Precondition) -> Result<String, ObjectError> {
        let (size, failed) = (bytes.len() as u64, |error| self.error(key, error));
        let body = stream::once(std::future::ready(Ok::<_, StoreError>(bytes)));
        let written = self.store.write(self.id, size, None, body).await.map_err(failed)?;
        let commit = Commit { precondition, ..Commit::default() };
        Ok(self.store.commit(key, written, commit).await.map_err(failed)?.summary.etag)
    }
}

impl Objects for OwnBucket {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String> {
        Box::pin(self.write(key, bytes, Precondition::None))
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()> {
        Box::pin(async move { self.write(key, bytes, Precondition::Absent).await.map(drop) })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        Box::pin(async move {
            let failed = |error| self.error(key, error);
            let object = self.store.head(self.id, key).await.map_err(failed)?;
            let object = object.ok_or_else(|| ObjectError::NotFound(key.to_owned()))?;
            if etag.is_some_and(|etag| etag != object.summary.etag) {
                return Err(ObjectError::Changed(key.to_owned()));
            }
            let range = range.start..range.end.min(object.summary.size);
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
            let mut pieces = self.store.read(&object, range).await.map_err(failed)?;
            while let Some(piece) = pieces.try_next().await.map_err(failed)? {
                bytes.extend_from_slice(&piece);
            }
            Ok(bytes.into())
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        Box::pin(async move {
            let mut after = after.unwrap_or_default().to_owned();
            loop {
                let options = ListOptions { prefix, delimiter: "", after: &after, limit: LISTED_OBJECTS_MAX };
                let page = self.store.list(self.id, options).await.map_err(|error| self.error(prefix, error))?;
                // An empty result would end the caller's listing.
                if let Some(next) = page.next.filter(|_| page.entries.is_empty()) {
                    after = next;
                    continue;
                }
                let objects = page.entries.into_iter();
                return Ok(objects.map(|one| Object { key: one.key, bytes: one.size, etag: one.etag }).collect());
            }
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            let deleted = self.store.delete(self.id, key, Precondition::None, Lineage::NONE).await;
            deleted.map_err(|error| self.error(key, error))
        })
    }

    fn location(&self) -> String {
        format!("s3://{}", self.name)
    }
}
