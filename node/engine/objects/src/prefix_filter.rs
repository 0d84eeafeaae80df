//! Hides the backup archive, or the store of the cluster's own buckets, from clients that use the bucket that holds it.

use bytes::Bytes;
use stator_environment::{Object, ObjectCall, ObjectError, Objects};
use std::{ops::Range, sync::Arc};

/// Wraps an object store and hides one folder (key prefix). Its objects are omitted from listings, and all other access
/// to them is denied.
pub struct PrefixFilter {
    objects: Arc<dyn Objects>,
    /// Path components of the hidden folder. If empty, all objects are hidden.
    folder: Vec<String>,
}

/// Splits a path into its non-empty components, because some servers treat `a//b` and `/a/b` as `a/b`.
fn names(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !name.is_empty())
}

impl PrefixFilter {
    pub fn new(objects: Arc<dyn Objects>, folder: &str) -> PrefixFilter {
        PrefixFilter { objects, folder: names(folder).map(str::to_owned).collect() }
    }

    fn is_hidden(&self, key: &str) -> bool {
        names(key).take(self.folder.len()).eq(self.folder.iter().map(String::as_str))
    }

    fn check(&self, key: &str) -> Result<(), ObjectError> {
        if self.is_hidden(key) {
            let location = self.objects.location();
            return Err(ObjectError::Denied(format!(
                "{location}/{key} is inside the backup archive or --object-store: choose another bucket or prefix"
            )));
        }
        Ok(())
    }
}

impl Objects for PrefixFilter {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String> {
        Box::pin(async move {
            self.check(key)?;
            self.objects.put(key, bytes).await
        })
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            self.check(key)?;
            self.objects.create(key, bytes).await
        })
    }

    fn check_create<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            self.check(key)?;
            self.objects.check_create(key).await
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        Box::pin(async move {
            self.check(key)?;
            self.objects.get(key, range, etag).await
        })
    }

    fn get_version<'a>(&'a self, key: &'a str, version: &'a str, range: Range<u64>) -> ObjectCall<'a, Bytes> {
        Box::pin(async move {
            self.check(key)?;
            self.objects.get_version(key, version, range).await
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        Box::pin(async move {
            if self.folder.is_empty() {
                return Ok(Vec::new());
            }
            let inside = format!("{}/", self.folder.join("/"));
            let mut after = after.map(str::to_owned);
            // Fetch listing pages until one has a visible object. After a fully hidden page, skip past the whole backup
            // archive in one step.
            loop {
                let mut page = self.objects.list(prefix, after.as_deref()).await?;
                let Some(last) = page.last().map(|object| object.key.clone()) else { return Ok(page) };
                page.retain(|object| !self.is_hidden(&object.key));
                if !page.is_empty() {
                    return Ok(page);
                }
                after = Some(if last.starts_with(&inside) { last.max(format!("{inside}~")) } else { last });
            }
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(async move {
            self.check(key)?;
            self.objects.delete(key).await
        })
    }

    fn location(&self) -> String {
        self.objects.location()
    }
}
