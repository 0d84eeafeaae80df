//! Keeps backups and exports from filling the disk that also holds the node's data.

use stator_environment::{ObjectError, Reservation, Space};
use std::{
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{Arc, OnceLock},
};

/// The file system of the node's data directory. Clones share their state, because the stores are set up before the
/// directory is opened.
#[derive(Clone, Default)]
pub struct DataDisk(Arc<OnceLock<(u64, Arc<Space>)>>);

impl DataDisk {
    /// From now on, folders on the file system of `data` reserve the space of each object from `space`.
    pub fn set(&self, data: &Path, space: Arc<Space>) {
        if let Ok(metadata) = data.metadata() {
            self.0.get_or_init(|| (metadata.dev(), space));
        }
    }

    /// Reserves `bytes` if `folder` is on this disk. Blocks on the disk.
    pub(super) fn reserve(&self, folder: &Path, bytes: usize) -> Result<Option<Reservation>, ObjectError> {
        let shared = self.0.get().filter(|(device, _)| folder.metadata().is_ok_and(|it| it.dev() == *device));
        shared.map(|(_, space)| space.reserve(bytes as u64, 0)).transpose().map_err(|_| {
            let folder = folder.display();
            ObjectError::Unavailable(format!("{folder} is on the node's own disk, which is nearly full: free up space"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FolderObjects;
    use stator_environment::{FreeSpace, Objects};

    #[tokio::test]
    async fn object_is_refused_if_it_would_use_the_reserve_of_the_data_disk() {
        let (folder, disk) = (tempfile::tempdir().expect("create a temp directory"), DataDisk::default());
        let objects = FolderObjects::new(folder.path().to_owned()).beside(disk.clone());
        disk.set(folder.path(), Space::new(|| Some(FreeSpace { free_bytes: 10_000, reserve_bytes: 4_000 })));
        objects.put("small", vec![0; 1_000].into()).await.expect("it fits");
        assert!(matches!(objects.create("large", vec![0; 6_000].into()).await, Err(ObjectError::Unavailable(_))));
    }
}
