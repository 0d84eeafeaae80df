//! Keeps the bytes of the objects that the archive names from being deleted.

use crate::{
    files,
    state::{layout::OBJECTS, scans::Lines},
    writer::uses_archive,
};
use stator_backup_model::archive::FileError;
use stator_backup_service::{Archive, ArchiveError};
use stator_cluster::Node;
use stator_environment::BoxFuture;
use stator_s3_store::{Retention, StoredObject};
use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::Mutex;

/// The pause after a search is this multiple of its duration, which bounds the load on the archive.
const PAUSE_FACTOR: u32 = 10;

/// Searches all files with objects in the archive, including those of a scan that no snapshot names yet.
pub struct RetainedObjects {
    // The references are weak, because the archive refers to the object store, which owns this value.
    node: Weak<Node>,
    archive: Weak<Archive>,
    /// The earliest start of the next search.
    due: Mutex<Duration>,
}

impl RetainedObjects {
    /// Returns the retention of the cluster's own archive.
    pub fn new(node: &Arc<Node>, archive: &Arc<Archive>) -> Arc<RetainedObjects> {
        Arc::new(RetainedObjects {
            node: Arc::downgrade(node),
            archive: Arc::downgrade(archive),
            due: Mutex::default(),
        })
    }
}

impl Retention for RetainedObjects {
    fn remove_retained<'a>(&'a self, blobs: &'a mut BTreeSet<u128>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let (node, archive) = self.node.upgrade().zip(self.archive.upgrade()).ok_or("the node has stopped")?;
            let (environment, mut due) = (node.environment(), self.due.lock().await);
            environment.sleep(due.saturating_sub(environment.clock.elapsed())).await;
            let started = environment.clock.elapsed();
            let result = search(&node, &archive, blobs).await;
            let now = environment.clock.elapsed();
            *due = now + result.as_ref().map_or(Duration::ZERO, |()| now.saturating_sub(started) * PAUSE_FACTOR);
            result.map_err(|error| format!("cannot find out which objects the backups need: {error}"))
        })
    }
}

async fn search(node: &Node, archive: &Archive, blobs: &mut BTreeSet<u128>) -> Result<(), ArchiveError> {
    // An archive that is not mounted would look empty. Without backups in the catalog, it may still have snapshots.
    if uses_archive(&node.catalog()) {
        archive.check().await?;
    }
    for key in files::keys(&archive.store, OBJECTS).await? {
        if blobs.is_empty() {
            break;
        }
        match files::read_lines(&archive.store, node.environment(), &key, blob_ids).await {
            Ok(ids) => ids.iter().for_each(|id| _ = blobs.remove(id)),
            // The file has expired since the listing.
            Err(_) if files::get_optional(&archive.store, &key).await?.is_none() => {}
            // Even a damaged file fails the search, because the operator can put it back from a copy.
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn blob_ids(lines: &Lines) -> Result<Vec<u128>, FileError> {
    Ok(lines.objects()?.iter().flat_map(StoredObject::blob_ids).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_from_a_later_release_fails_the_search_so_that_its_bytes_are_kept() {
        let lines = Lines::from(include_bytes!("../../../../../fuzz/corpus/metadata/objects-6").to_vec());
        assert!(blob_ids(&lines).is_ok_and(|ids| !ids.is_empty()));
        let (mut item, mut later) = (lines.items().expect("it is readable").remove(0), Lines::default());
        item.insert("details".to_owned(), stator_item::Value::Binary(vec![2].into()));
        later.push("", &hex::encode(stator_item::row::item_encoding(&item)));
        assert!(blob_ids(&later).is_err());
    }
}
