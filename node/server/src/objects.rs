//! The node's configured object stores: the backup archive, the store of the cluster's own buckets, and the outside
//! buckets that clients may use.

mod own_buckets;
mod temporary;

use crate::{
    error::ServerError,
    settings::archive::{ArchiveAccess, ArchiveKey, ArchiveLocation, ArchiveSettings, BucketsLocation},
    trust, variable,
};
use prometheus_client::registry::Registry;
use stator_backup_model::archive::Keyring;
use stator_backup_service::{Archive, ArchiveDeps};
use stator_catalog::{AcceleratorView, TimeScale};
use stator_cluster::{Node, system_tables::SystemItems};
use stator_cluster_backup_service::ClusterBackup;
use stator_environment::{Bucket, Buckets, ObjectError, Objects, Space};
use stator_objects::{DataDisk, FolderBuckets, FolderObjects, PrefixFilter, S3, S3Buckets, real_path};
use stator_s3_store::{MARKER, ObjectStore};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

const NO_BUCKETS: &str =
    "is not a bucket of this cluster: create it, or start every node with --buckets FOLDER or --buckets s3://";

/// The node's object stores. They are set up before the node starts, without contacting any server, so that invalid
/// settings leave nothing behind.
pub struct ObjectStores {
    archive: Arc<dyn Objects>,
    /// Whether `--archive` was omitted. The default archive is a local directory, and is used only while this is the
    /// cluster's only storage node.
    archive_is_default: bool,
    archive_keys: Vec<ArchiveKey>,
    archive_interval: Duration,
    /// The store of the objects in the cluster's own buckets, and its location.
    object_store: (Arc<dyn Objects>, ArchiveLocation),
    object_store_is_default: bool,
    access: ArchiveAccess,
    /// Files and folders that functions must not see.
    pub secrets: Vec<PathBuf>,
    buckets: Option<Arc<dyn Buckets>>,
    buckets_location: BucketsLocation,
    buckets_are_default: bool,
    folders: Vec<PathBuf>,
    pub(crate) data_disk: DataDisk,
}

impl ObjectStores {
    /// Validates the settings and sets up the stores. `interval` is the subcommand's default for `--archive-interval`.
    pub fn new(settings: &ArchiveSettings, data: &Path, interval: Duration) -> Result<ObjectStores, ServerError> {
        let (access, data) = (&settings.access, real_path(data));
        let location = access.archive.clone().unwrap_or_else(|| default_archive(&data));
        let (archive_folder, archive_in_s3) = match &location {
            ArchiveLocation::Folder(folder) => (Some(folder.clone()), None),
            ArchiveLocation::S3(location) => (None, Some(location.clone())),
        };
        let mut folders = Vec::from_iter(archive_folder.clone());
        let data_disk = DataDisk::default();
        let open = |location: &ArchiveLocation, configure: &dyn Fn(FolderObjects) -> FolderObjects| match location {
            ArchiveLocation::Folder(folder) => {
                Ok(Arc::new(configure(FolderObjects::new(folder.clone()))) as Arc<dyn Objects>)
            }
            ArchiveLocation::S3(_) => archive_at(location, access),
        };
        let objects_at = settings.object_store.clone().unwrap_or_else(|| ArchiveLocation::Folder(data.join("objects")));
        if settings.object_store.is_some() && (contains(&location, &objects_at) || contains(&objects_at, &location)) {
            let advice = "--object-store and --archive overlap: give each its own directory or prefix";
            return Err(ServerError::Usage(advice.to_owned()));
        }
        if let ArchiveLocation::Folder(folder) = &objects_at {
            folders.push(folder.clone());
        }
        let archive = open(&location, &|folder| folder.beside(data_disk.for_archive()))?;
        let object_store =
            (open(&objects_at, &|folder| folder.beside(data_disk.clone()).requiring(MARKER))?, objects_at);
        let buckets_location = settings.buckets.clone().unwrap_or(BucketsLocation::Folder(default_buckets(&data)));
        let buckets: Option<Arc<dyn Buckets>> = match buckets_location.clone() {
            BucketsLocation::None => None,
            BucketsLocation::S3 => Some(Arc::new(S3Buckets::new(server(access)?, archive_in_s3))),
            BucketsLocation::Folder(folder) => {
                check_outside_buckets(&folder, [&data].into_iter().chain(&access.archive_key_file))?;
                folders.push(folder.clone());
                Some(Arc::new(FolderBuckets::new(folder, archive_folder).beside(data_disk.clone())))
            }
        };
        let tokens = ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"];
        let tokens = tokens.into_iter().filter_map(variable).map(PathBuf::from);
        let outside = folders.iter().filter(|folder| !folder.starts_with(&data)).cloned();
        Ok(ObjectStores {
            archive,
            archive_is_default: access.archive.is_none(),
            archive_keys: access.keys()?,
            archive_interval: settings.archive_interval.unwrap_or(interval),
            object_store,
            object_store_is_default: settings.object_store.is_none(),
            access: access.clone(),
            secrets: access.archive_key_file.iter().cloned().chain(tokens).chain(outside).collect(),
            buckets,
            buckets_location,
            buckets_are_default: settings.buckets.is_none(),
            folders,
            data_disk,
        })
    }

    /// Creates the archive and bucket directories. Call it after opening the data directory. A failure is only logged:
    /// the node still serves its tables, and backups and exports report the error later.
    pub fn create_folders(&self) {
        for folder in self.folders.iter().filter(|folder| !folder.is_dir()) {
            if let Err(error) = fs::create_dir_all(folder) {
                tracing::warn!(folder = %folder.display(), %error, "cannot create a directory for backups or buckets");
            }
            // Sync the parent directories. Ignore errors: if this process cannot open a directory, it did not create
            // that directory and need not sync it.
            folder.ancestors().for_each(|above| drop(File::open(above).and_then(|above| above.sync_all())));
        }
    }

    /// Opens the node's handle to the backup archive and to the buckets for exports and imports. `data` is the data
    /// directory, whose disk has `space`, and `split_bytes` is the size at which partitions split.
    pub fn open(
        &self,
        node: &Arc<Node>,
        buckets: Arc<dyn Buckets>,
        (data, space): (&Path, Arc<Space>),
        split_bytes: u64,
        scale: TimeScale,
        registry: &mut Registry,
    ) -> Arc<Archive> {
        let (interval, import_partition_bytes) = (self.archive_interval, split_bytes / 2);
        let mut settings = stator_backup_service::Settings { interval, import_partition_bytes, ..Default::default() };
        crate::time_scale::shorten_archive(&mut settings, scale);
        let access = self.access.clone();
        let other = move |location: &str| {
            let location = location.parse().map_err(ObjectError::Denied)?;
            archive_at(&location, &access).map_err(|error| ObjectError::Denied(error.to_string()))
        };
        let deps = ArchiveDeps {
            objects: self.archive.clone(),
            is_default: self.archive_is_default,
            keys: Keyring::new(&self.archive_keys),
            open_other: Arc::new(other),
            buckets,
            temporary: temporary::temporary_files(data.to_owned(), space),
            settings,
        };
        Archive::new(node, deps, registry)
    }

    /// Opens the objects of the cluster's own buckets, and starts their garbage collector.
    pub fn start_object_store(&self, node: &Arc<Node>, scale: TimeScale, registry: &mut Registry) -> Arc<ObjectStore> {
        let mut settings = stator_s3_store::Settings { is_local: self.object_store_is_default, ..Default::default() };
        crate::time_scale::shorten_object_store(&mut settings, scale);
        let items = SystemItems { partition_client: node.partition_client(), tables: node.clone() };
        let store =
            ObjectStore::new(items, node.environment().clone(), self.object_store.0.clone(), settings, registry);
        store.start_collector(node);
        store
    }

    /// Returns the buckets that clients may use. `store` has the objects of the cluster's own.
    pub fn buckets(&self, node: &Arc<Node>, store: Arc<ObjectStore>) -> Arc<dyn Buckets> {
        let outside = Arc::new(AllowedBuckets {
            buckets: self.buckets.clone(),
            location: self.buckets_location.clone(),
            is_default: self.buckets_are_default,
            object_store: self.object_store.1.clone(),
            node: Arc::downgrade(node),
        });
        Arc::new(own_buckets::AllBuckets { node: Arc::downgrade(node), store, outside })
    }
}

pub(crate) fn default_buckets(data: &Path) -> PathBuf {
    data.join("buckets")
}

pub(crate) fn default_archive_folder(data: &Path) -> PathBuf {
    data.join("archive")
}

pub fn default_archive(data: &Path) -> ArchiveLocation {
    ArchiveLocation::Folder(default_archive_folder(data))
}

pub fn archive_at(location: &ArchiveLocation, access: &ArchiveAccess) -> Result<Arc<dyn Objects>, ServerError> {
    Ok(match location {
        ArchiveLocation::Folder(folder) => Arc::new(FolderObjects::new(folder.clone())),
        ArchiveLocation::S3(location) => Arc::new(server(access)?.objects(location)),
    })
}

/// Returns the S3 endpoint. `AWS_ENDPOINT_URL` is deliberately ignored, because users typically point it at Stator
/// itself.
fn endpoint(access: &ArchiveAccess) -> Option<String> {
    access.s3_endpoint.clone().or_else(|| variable("AWS_ENDPOINT_URL_S3"))
}

fn server(access: &ArchiveAccess) -> Result<Arc<S3>, ServerError> {
    S3::new(endpoint(access).as_deref(), trust::client_config()?).map_err(ServerError::Usage)
}

/// Fails if any path in `protected` is inside the buckets directory, because clients can read and write everything in a
/// bucket.
fn check_outside_buckets<'a>(
    buckets: &Path,
    mut protected: impl Iterator<Item = &'a PathBuf>,
) -> Result<(), ServerError> {
    match protected.find(|path| real_path(path).starts_with(real_path(buckets))) {
        None => Ok(()),
        Some(path) => Err(ServerError::Usage(format!(
            "--buckets {}: clients could read {}, which is inside that directory. Use a separate directory for buckets",
            buckets.display(),
            path.display()
        ))),
    }
}

struct AllowedBuckets {
    buckets: Option<Arc<dyn Buckets>>,
    location: BucketsLocation,
    /// Whether the buckets are in the default local directory. Other nodes cannot see it, so it is allowed only with a
    /// single storage node.
    is_default: bool,
    object_store: ArchiveLocation,
    node: Weak<Node>,
}

impl Buckets for AllowedBuckets {
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        let node = self.node.upgrade().ok_or_else(|| ObjectError::Denied("the node has stopped".to_owned()))?;
        let catalog = node.catalog();
        let objects = match &self.buckets {
            Some(buckets) if !self.is_default || AcceleratorView(&catalog).storage_nodes().count() <= 1 => {
                buckets.open(bucket)?
            }
            _ => return Err(ObjectError::NoSuchBucket(format!("{} {NO_BUCKETS}", bucket.name))),
        };
        let hide = |objects: Arc<dyn Objects>, location| match prefix_in_bucket(location, &self.location, &bucket.name)
        {
            Some(prefix) => Arc::new(PrefixFilter::new(objects, &prefix)) as Arc<dyn Objects>,
            None => objects,
        };
        let objects = hide(objects, self.object_store.clone());
        // The archive's copy is set while the node runs, so `self.buckets` hides only the archive itself.
        let Some(copy) = &catalog.section::<ClusterBackup>().copy else { return Ok(objects) };
        let copy = copy.location.parse().map_err(ObjectError::Denied)?;
        Ok(hide(objects, copy))
    }
}

/// Returns whether `inner` is `outer` or lies inside it.
fn contains(outer: &ArchiveLocation, inner: &ArchiveLocation) -> bool {
    match (outer, inner) {
        (ArchiveLocation::Folder(outer), ArchiveLocation::Folder(inner)) => {
            real_path(inner).starts_with(real_path(outer))
        }
        (ArchiveLocation::S3(outer), ArchiveLocation::S3(inner)) => {
            outer.bucket() == inner.bucket() && Path::new(&inner.clone().split().1).starts_with(outer.clone().split().1)
        }
        _ => false,
    }
}

/// Returns the key prefix of `archive` in `bucket`. It is empty if the whole bucket is inside the archive, and `None`
/// if the two do not overlap.
fn prefix_in_bucket(archive: ArchiveLocation, buckets: &BucketsLocation, bucket: &str) -> Option<String> {
    match (archive, buckets) {
        (ArchiveLocation::S3(archive), BucketsLocation::S3) => {
            archive.bucket().eq_ignore_ascii_case(bucket).then(|| archive.split().1)
        }
        (ArchiveLocation::Folder(archive), BucketsLocation::Folder(buckets)) => {
            let (archive, bucket) = (real_path(&archive), real_path(&buckets.join(bucket)));
            if bucket.starts_with(&archive) {
                return Some(String::new());
            }
            Some(archive.strip_prefix(bucket).ok()?.to_string_lossy().into_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_copy_is_found_only_in_the_buckets_that_overlap_it() {
        for (copy, buckets, prefix) in [
            ("s3://shop/a/copy", "s3://", Some("a/copy")),
            ("s3://shop", "s3://", Some("")),
            ("s3://other/copy", "s3://", None),
            ("s3://shop/copy", "/missing/buckets", None),
            ("/missing/buckets/shop/a/copy", "/missing/buckets", Some("a/copy")),
            ("/missing/buckets/shop", "/missing/buckets", Some("")),
            ("/missing", "/missing/buckets", Some("")),
            ("/missing/buckets/shop-2", "/missing/buckets", None),
        ] {
            let found = prefix_in_bucket(copy.parse().unwrap(), &buckets.parse().unwrap(), "shop");
            assert_eq!(found.as_deref(), prefix, "{copy} in {buckets}");
        }
    }
}
