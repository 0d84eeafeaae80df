//! An in-memory object store for tests and the simulation. All calls complete immediately and are deterministic.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::check_bucket_name;
use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{Bucket, Buckets, Object, ObjectCall, ObjectError, Objects, objects::LISTED_OBJECTS_MAX};
use std::{
    collections::BTreeMap,
    ops::{Bound, Range},
    sync::Arc,
};

/// An in-memory object store. A call takes effect when its future is first polled.
pub struct MemoryObjects {
    name: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Maps each key to the object's contents and the sequence number of its last write, which serves as the ETag.
    objects: BTreeMap<String, (Bytes, u64)>,
    writes: u64,
}

impl State {
    fn write(&mut self, key: &str, bytes: Bytes) -> String {
        self.writes += 1;
        self.objects.insert(key.to_owned(), (bytes, self.writes));
        etag_of(self.writes)
    }
}

fn etag_of(write: u64) -> String {
    format!("{write:032x}")
}

impl MemoryObjects {
    /// Creates an empty store, which appears as `memory://NAME` in messages.
    pub fn new(name: &str) -> MemoryObjects {
        MemoryObjects { name: name.to_owned(), state: Mutex::default() }
    }

    /// Returns a copy of all stored objects, by key.
    pub fn contents(&self) -> BTreeMap<String, Bytes> {
        self.state.lock().objects.iter().map(|(key, (bytes, _))| (key.clone(), bytes.clone())).collect()
    }

    fn name_of(&self, key: &str) -> String {
        format!("{}/{key}", self.location())
    }
}

impl Objects for MemoryObjects {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String> {
        Box::pin(async move { Ok(self.state.lock().write(key, bytes)) })
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            let mut state = self.state.lock();
            if state.objects.contains_key(key) {
                return Err(ObjectError::AlreadyExists(self.name_of(key)));
            }
            state.write(key, bytes);
            Ok(())
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        Box::pin(async move {
            let state = self.state.lock();
            let (bytes, write) = state.objects.get(key).ok_or_else(|| ObjectError::NotFound(self.name_of(key)))?;
            if etag.is_some_and(|etag| etag != etag_of(*write)) {
                return Err(ObjectError::Changed(self.name_of(key)));
            }
            let end = range.end.min(bytes.len() as u64);
            Ok(bytes.slice(range.start.min(end) as usize..end as usize))
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        Box::pin(async move {
            let from = after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
            let state = self.state.lock();
            let objects = state.objects.range::<str, _>((from, Bound::Unbounded));
            let page = objects.take_while(|(key, _)| key.starts_with(prefix)).take(LISTED_OBJECTS_MAX);
            let object = |(key, (bytes, write)): (&String, &(Bytes, u64))| Object {
                key: key.clone(),
                bytes: bytes.len() as u64,
                etag: etag_of(*write),
            };
            Ok(page.map(object).collect())
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            self.state.lock().objects.remove(key);
            Ok(())
        })
    }

    fn location(&self) -> String {
        format!("memory://{}", self.name)
    }
}

/// In-memory buckets, which accept any expected owner. Unlike in other stores, `open` itself fails if the bucket does
/// not exist.
#[derive(Default)]
pub struct MemoryBuckets {
    buckets: Mutex<BTreeMap<String, Arc<MemoryObjects>>>,
}

impl MemoryBuckets {
    /// Returns the bucket with this name, creating it if it does not exist.
    pub fn get_or_create(&self, name: &str) -> Arc<MemoryObjects> {
        self.buckets.lock().entry(name.to_owned()).or_insert_with(|| Arc::new(MemoryObjects::new(name))).clone()
    }
}

impl Buckets for MemoryBuckets {
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        check_bucket_name(&bucket.name)?;
        match self.buckets.lock().get(&bucket.name) {
            Some(objects) => Ok(objects.clone()),
            None => Err(ObjectError::NoSuchBucket(format!("the bucket {} does not exist", bucket.name))),
        }
    }
}
