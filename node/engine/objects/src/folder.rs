//! An object store that keeps objects as files in a folder, which several machines may share. A key is a path relative
//! to that folder.
//!
//! Symbolic links inside the folder are never followed or listed. Keys that are not valid file paths (`a//b`, `a/`,
//! `..`) cannot be written, and the keys `a` and `a/b` cannot both exist.

mod data_disk;
mod files;
mod listing;

pub use data_disk::DataDisk;

use crate::{PrefixFilter, check_bucket_name};
use bytes::Bytes;
use files::{Folder, IfExists};
use stator_environment::{Bucket, Buckets, Object, ObjectCall, ObjectError, Objects};
use std::{
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::Semaphore;

const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of concurrent file system calls. Bounds the number of threads that a hung network file system can
/// block.
const CONCURRENT_CALLS_MAX: usize = 16;

/// An object store in an existing folder. A missing folder is never recreated, because its file system may have been
/// unmounted.
pub struct FolderObjects {
    folder: Arc<Folder>,
    data_disk: DataDisk,
    calls: Arc<Semaphore>,
}

impl FolderObjects {
    pub fn new(path: PathBuf) -> FolderObjects {
        let calls = Arc::new(Semaphore::new(CONCURRENT_CALLS_MAX));
        FolderObjects { folder: Arc::new(Folder::new(path)), data_disk: DataDisk::default(), calls }
    }

    /// Makes writes reserve their space if the folder is on `data_disk`.
    #[must_use]
    pub fn beside(self, data_disk: DataDisk) -> FolderObjects {
        FolderObjects { data_disk, ..self }
    }

    /// Makes a write of any other key fail unless the folder has the file `marker`. Otherwise a write to an unmounted
    /// file system would succeed in its mount point, and be hidden by the next mount.
    #[must_use]
    pub fn requiring(self, marker: &'static str) -> FolderObjects {
        let mut folder = Folder::new(self.folder.path.clone());
        folder.marker = Some(marker);
        FolderObjects { folder: Arc::new(folder), ..self }
    }

    /// Returns the work of writing an object, which returns its ETag.
    fn write(
        &self,
        bytes: Bytes,
        if_exists: IfExists,
    ) -> impl FnOnce(&Folder, &str) -> Result<String, ObjectError> + Send + use<> {
        let data_disk = self.data_disk.clone();
        move |folder, key| {
            let _reservation = data_disk.reserve(&folder.path, bytes.len())?;
            folder.write(key, &bytes, if_exists)
        }
    }

    /// Runs `work` on a blocking thread, subject to the concurrency limit and the timeout.
    fn call<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Folder, &str) -> Result<T, ObjectError> + Send + 'static,
    ) -> ObjectCall<'_, T> {
        let (folder, key) = (self.folder.clone(), key.to_owned());
        let done = async move {
            let permit = self.calls.clone().acquire_owned().await.ok()?;
            let working = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                work(&folder, &key)
            });
            working.await.ok()
        };
        Box::pin(async move {
            tokio::time::timeout(CALL_TIMEOUT, done).await.ok().flatten().unwrap_or_else(|| {
                Err(ObjectError::Unavailable(format!(
                    "file access in the folder {} timed out or was aborted",
                    self.location()
                )))
            })
        })
    }
}

impl Objects for FolderObjects {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String> {
        self.call(key, self.write(bytes, IfExists::Replace))
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()> {
        let write = self.write(bytes, IfExists::Fail);
        self.call(key, move |folder, key| write(folder, key).map(drop))
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        let etag = etag.map(str::to_owned);
        self.call(key, move |folder, key| folder.read(key, range, etag.as_deref()))
    }

    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        let after = after.map(str::to_owned);
        self.call(prefix, move |folder, prefix| folder.list(prefix, after.as_deref()))
    }

    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        self.call(key, Folder::delete)
    }

    fn location(&self) -> String {
        self.folder.path.display().to_string()
    }
}

/// Exposes each subfolder of a folder as a bucket, including symbolic links to folders. These buckets have no owner to
/// check and do not support KMS encryption.
pub struct FolderBuckets {
    path: PathBuf,
    archive: Option<PathBuf>,
    data_disk: DataDisk,
    calls: Arc<Semaphore>,
}

impl FolderBuckets {
    /// Serves the subfolders of `path` as buckets. The backup archive's folder, `archive`, is hidden from every bucket,
    /// wherever it is located.
    pub fn new(path: PathBuf, archive: Option<PathBuf>) -> FolderBuckets {
        let calls = Arc::new(Semaphore::new(CONCURRENT_CALLS_MAX));
        FolderBuckets { path, archive, data_disk: DataDisk::default(), calls }
    }

    /// Makes writes reserve their space if their bucket is on `data_disk`.
    #[must_use]
    pub fn beside(self, data_disk: DataDisk) -> FolderBuckets {
        FolderBuckets { data_disk, ..self }
    }

    /// Returns the backup archive's path relative to `bucket`. Returns an empty string if the bucket is inside the
    /// archive, and `None` if the two do not overlap.
    fn hidden_prefix(&self, bucket: &Path) -> Option<String> {
        let (archive, bucket) = (real_path(self.archive.as_ref()?), real_path(bucket));
        if bucket.starts_with(&archive) {
            return Some(String::new());
        }
        Some(archive.strip_prefix(bucket).ok()?.to_string_lossy().into_owned())
    }
}

/// Returns the absolute form of `path`, with symbolic links resolved in the part of it that exists.
pub fn real_path(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let real = |above: &Path| {
        let mut real = above.canonicalize().ok()?;
        real.extend(path.strip_prefix(above).ok()?);
        Some(real)
    };
    path.ancestors().find_map(real).unwrap_or_else(|| path.clone())
}

impl Buckets for FolderBuckets {
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        check_bucket_name(&bucket.name)?;
        if bucket.kms.is_some() {
            let reason = format!("the bucket {} is a folder, which does not support KMS encryption", bucket.name);
            return Err(ObjectError::Denied(reason));
        }
        let path = self.path.join(&bucket.name);
        let hidden = self.hidden_prefix(&path);
        let (folder, data_disk) = (Arc::new(Folder::new(path)), self.data_disk.clone());
        let objects = Arc::new(FolderObjects { folder, data_disk, calls: self.calls.clone() });
        Ok(match hidden {
            Some(folder) => Arc::new(PrefixFilter::new(objects, &folder)),
            None => objects,
        })
    }
}
