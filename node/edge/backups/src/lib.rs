//! The archive at work: `docs/backups.md`.
//!
//! A [`Store`] is the files alone, and needs no cluster: it lists, verifies and reads them. An [`Archive`] is a node's way to its cluster's
//! store: it proves that the store is the right one, cuts tables, and begins backups and restores. A [`Loader`] brings items into a new table.
//!
//! Not here: the files' formats (`stator_archive`), who writes them (`stator_consumers`), and what leads backups and restores to their ends
//! (`stator_controllers`).

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod archive;
mod claim;
mod drill;
mod error;
mod fork;
mod histories;
mod lease;
mod loader;
mod metrics;
mod reading;
mod requests;
mod rollback;
mod settings;
mod skew;
mod store;
mod survey;

pub use archive::{Archive, ArchiveParts, OtherArchives};
pub use drill::Comparison;
pub use error::ArchiveError;
pub use fork::has_diverged;
pub use histories::{ChainSpan, DIVERGED_MARKERS, Histories};
pub use lease::Lease;
pub use loader::Loader;
pub use reading::{ChangedItems, Items, Point};
pub use settings::Settings;
pub use skew::ClockSkews;
pub use store::{ChainKey, Store};
pub use survey::{Restorable, Wanted};
