//! The backup service's state in the catalog (the cluster's replicated metadata): exports, imports and bulk operations.
//!
//! This crate is pure and deterministic. The inventory of backups is in [`stator_catalog::archive`], because the engine
//! needs it.

pub mod export;
pub mod import;
#[cfg(test)]
mod tests;

use export::Exports;
use import::{Imports, bulk::BulkOperations};
use stator_catalog::{Catalog, section};

/// The failure message of jobs that were running in the original cluster when it was cloned.
const JOB_ABORTED: &str = "The job was running when this cluster was cloned. It continues in the original cluster only";

/// Enables this process to decode the exports, imports and bulk operations that are stored in the catalog.
pub fn register() {
    section::register::<Exports>();
    section::register::<Imports>();
    section::register::<BulkOperations>();
}

/// Accessors for the exports, imports and bulk operations that are stored in the catalog.
pub trait BackupCatalog {
    /// Returns the running and finished table exports.
    fn exports(&self) -> &Exports;

    /// Returns the running and finished table imports.
    fn imports(&self) -> &Imports;

    /// Returns the running and finished bulk operations.
    fn bulk_operations(&self) -> &BulkOperations;
}

impl BackupCatalog for Catalog {
    fn exports(&self) -> &Exports {
        self.section()
    }

    fn imports(&self) -> &Imports {
        self.section()
    }

    fn bulk_operations(&self) -> &BulkOperations {
        self.section()
    }
}
