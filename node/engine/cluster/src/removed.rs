//! Ensures that a replica that was removed from this node is never reopened.
//!
//! After a restart, the node may receive a stale catalog that still lists the replica. If reopened, the replica would
//! have forgotten its log and its votes, and could give a former member a false majority. So the node stores the
//! catalog revision at which it last removed a replica, and never creates an empty replica based on an older catalog.

use crate::catalog::removed_key;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stator_catalog::Catalog;
use stator_environment::{DiskError, Family, Rows, WriteBatch};
use stator_format::first_version;
use stator_mutants::Mutant;
use std::sync::Arc;

#[derive(Serialize, Deserialize)]
struct Revision(u64);

first_version!(1, Revision => "revision of the last removal of a replica");

pub(crate) struct LastRemoval {
    rows: Arc<dyn Rows>,
    revision: Mutex<u64>,
}

impl LastRemoval {
    pub fn load(rows: Arc<dyn Rows>) -> Result<LastRemoval, DiskError> {
        let stored = rows.get(Family::State, &removed_key())?;
        let decoded = stored.map_or(Ok(Revision(0)), |stored| stator_format::decode(&stored));
        let Revision(revision) = decoded.map_err(|error| DiskError::Damaged(error.to_string()))?;
        Ok(LastRemoval { rows, revision: Mutex::new(revision) })
    }

    pub fn revision(&self) -> u64 {
        *self.revision.lock()
    }

    /// Returns whether `catalog` is older than the catalog revision at which this node last removed a replica. If so,
    /// `catalog` may still list the removed replica.
    pub fn is_after(&self, catalog: &Catalog) -> bool {
        catalog.revision() < self.revision() && !stator_mutants::is(Mutant::ReopenRemoved)
    }

    /// Records the catalog's revision before a replica is removed. The record is durable after the next flush, which
    /// must happen before the replica's log is deleted.
    pub fn record(&self, catalog: &Catalog) -> Result<(), DiskError> {
        self.raise_to(catalog.revision())
    }

    /// Writes the record again, because its file is damaged.
    pub fn rewrite(&self) -> Result<(), DiskError> {
        self.raise_to(0)
    }

    pub fn raise_to(&self, at_least: u64) -> Result<(), DiskError> {
        let mut revision = self.revision.lock();
        *revision = at_least.max(*revision);
        let mut batch = WriteBatch::default();
        batch.put(Family::State, removed_key(), stator_format::encode(&Revision(*revision), 12));
        self.rows.write(batch)
    }
}
