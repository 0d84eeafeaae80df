//! Keeps objects, backups and exports from filling the disk that also holds the node's data.

use stator_environment::{ObjectError, Reservation, Space};
use std::{
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{Arc, OnceLock},
};

/// The archive may always write a file of this size, because it frees space only while it can renew its lease.
const LEASE_BYTES_MAX: usize = 4 << 10;

/// The file system of the node's data directory. Clones share their state, because the stores are set up before the
/// directory is opened.
#[derive(Clone, Default)]
pub struct DataDisk {
    disk: Arc<OnceLock<(u64, Arc<Space>)>>,
    small_files_use_reserve: bool,
}

impl DataDisk {
    /// Returns a clone whose small files may use half of the reserve, so that the last changes are still archived.
    #[must_use]
    pub fn for_archive(&self) -> DataDisk {
        DataDisk { small_files_use_reserve: true, ..self.clone() }
    }

    /// From now on, folders on the file system of `data` reserve the space of each object from `space`.
    pub fn set(&self, data: &Path, space: Arc<Space>) {
        if let Ok(metadata) = data.metadata() {
            self.disk.get_or_init(|| (metadata.dev(), space));
        }
    }

    /// Reserves `bytes` if `folder` is on this disk. Blocks on the disk.
    pub(super) fn reserve(&self, folder: &Path, bytes: usize) -> Result<Option<Reservation>, ObjectError> {
        let shared = self.disk.get().filter(|(device, _)| folder.metadata().is_ok_and(|it| it.dev() == *device));
        let Some((_, space)) = shared else { return Ok(None) };
        // `Space::reserve` grants every small file, but there can be any number of them.
        let fits = match self.small_files_use_reserve {
            true if bytes <= LEASE_BYTES_MAX => true,
            true => space.measure().is_none_or(|space| space.free_bytes >= space.reserve_bytes / 2),
            false => space.has_room(),
        };
        space.reserve(bytes as u64, 0).ok().filter(|_| fits).map(Some).ok_or_else(|| {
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

    #[tokio::test]
    async fn small_object_uses_the_reserve_only_in_the_archive_and_only_half_of_it() {
        for (free_mib, expected) in [(1_300, [true, true]), (1_000, [false, true]), (500, [false, false])] {
            let (folder, disk) = (tempfile::tempdir().expect("create a temp directory"), DataDisk::default());
            let free = FreeSpace { free_bytes: free_mib << 20, reserve_bytes: 1 << 30 };
            disk.set(folder.path(), Space::new(move || Some(free)));
            for (disk, fits) in [disk.clone(), disk.for_archive()].into_iter().zip(expected) {
                let objects = FolderObjects::new(folder.path().to_owned()).beside(disk);
                assert_eq!(objects.put("a", vec![0; 10_000].into()).await.is_ok(), fits, "{free_mib}");
            }
            let archive = FolderObjects::new(folder.path().to_owned()).beside(disk.for_archive());
            archive.put("lease", vec![0; 1_000].into()).await.expect("the lease always fits");
        }
    }
}
