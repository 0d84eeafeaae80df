//! Ingests rows into a partition that a restore or an import is building, without the Raft log.
//!
//! Guarantees: no ingestion starts after the replica has applied the end of the build or the table's deletion. None is
//! running once the replica is closed, so no ingested row outlives the removal of the replica.

mod runs;

pub use runs::{Merge, SortedRuns};

use crate::shared::Shared;
use parking_lot::Mutex;
use stator_commands::Refusal;
use stator_environment::{DiskError, Environment, Family, SortedFiles};
use stator_partition::archive::is_being_built;
use std::sync::Arc;

/// Held while a replica ingests files. The state lock cannot serve, because an ingestion may wait for seconds.
#[derive(Clone, Default)]
pub(crate) struct IngestionLock(Arc<Mutex<()>>);

impl IngestionLock {
    /// Waits for the running ingestion, if there is one.
    pub async fn wait(&self, environment: &Environment) {
        if self.0.try_lock().is_none() {
            let lock = self.0.clone();
            environment.blocking(move || drop(lock.lock())).await;
        }
    }
}

/// Rows of one key range, in key order, that are invisible until they are ingested. All calls block on the disk, and
/// fail with [`Refusal::Unavailable`].
pub struct BulkLoad {
    shared: Arc<Shared>,
    lock: IngestionLock,
    files: Box<dyn SortedFiles>,
}

impl BulkLoad {
    pub(crate) fn new(shared: Arc<Shared>, lock: IngestionLock, family: Family) -> Result<BulkLoad, Refusal> {
        let files = shared.rows.create_files(family).map_err(|error| failed(&shared, &error))?;
        Ok(BulkLoad { files, shared, lock })
    }

    /// Appends a row, which must belong to the partition and sort after the previous row.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Refusal> {
        self.files.put(key, value).map_err(|error| failed(&self.shared, &error))
    }

    /// Adds the rows to the replica durably. After an error or a crash, some of them may have been added. The caller
    /// must wait for this call before it ends the build.
    pub fn ingest(self) -> Result<(), Refusal> {
        while_building(&self.shared, &self.lock, || self.files.ingest())
    }
}

/// Runs `change` if the partition is being built, and keeps the replica from closing meanwhile.
fn while_building(
    shared: &Shared,
    lock: &IngestionLock,
    change: impl FnOnce() -> Result<(), DiskError>,
) -> Result<(), Refusal> {
    let _guard = lock.0.lock();
    let is_being_built = is_being_built(&shared.state.read());
    match shared.unusable().or((!is_being_built).then_some("the partition is not being built")) {
        Some(reason) => Err(Refusal::Unavailable(reason.to_owned())),
        None => change().map_err(|error| failed(shared, &error)),
    }
}

fn failed(shared: &Shared, error: &DiskError) -> Refusal {
    tracing::warn!(partition = %shared.partition, %error, "cannot write the files of a new partition; will retry");
    Refusal::Unavailable(error.to_string())
}
