//! Lambda's state in the catalog (the cluster's metadata): functions and event source mappings, and the changes to
//! them.
//!
//! This crate is pure and deterministic. It knows neither Lambda's wire protocol nor how functions run.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]
#![warn(missing_docs)]

mod function;
mod function_changes;
mod mapping;
mod mapping_changes;
mod sections;
#[cfg(test)]
mod tests;

pub use function::*;
pub use mapping::*;

use stator_catalog::{Catalog, section};

/// Enables this process to decode the functions and event source mappings that the catalog stores.
pub fn register() {
    section::register::<Functions>();
    section::register::<Mappings>();
    section::register::<sections::LatestDescriptions>();
}

/// Accessors for the Lambda functions and event source mappings that the catalog stores.
pub trait LambdaCatalog {
    /// Returns all Lambda functions.
    fn functions(&self) -> &Functions;

    /// Returns all event source mappings.
    fn mappings(&self) -> &Mappings;
}

impl LambdaCatalog for Catalog {
    fn functions(&self) -> &Functions {
        self.section()
    }

    fn mappings(&self) -> &Mappings {
        self.section()
    }
}
