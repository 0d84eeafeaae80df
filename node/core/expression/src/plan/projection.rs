//! The parsed form of a ProjectionExpression.

use crate::{
    error::{ExpressionError, Kind},
    plan::path::Path,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The document paths to return from an item. In a parsed projection, no two paths overlap.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Projection {
    paths: Vec<Path>,
}

impl Projection {
    /// Creates a projection without checking for overlap. Use it for paths that cannot overlap, such as the top-level
    /// attributes of `AttributesToGet` or of an index projection.
    pub fn of(paths: Vec<Path>) -> Projection {
        Projection { paths }
    }

    /// Like [`of`](Projection::of), but rejects overlapping paths.
    pub fn checked(paths: Vec<Path>) -> Result<Projection, ExpressionError> {
        let invalid = |problem| ExpressionError::Invalid { kind: Kind::Projection, problem };
        crate::check::check_paths_disjoint(paths.iter().enumerate()).map_err(invalid)?;
        Ok(Projection { paths })
    }

    /// Returns the paths in source order.
    pub fn paths(&self) -> &[Path] {
        &self.paths
    }

    /// Returns the names of the top-level attributes that the projection reads.
    pub fn attribute_names(&self) -> BTreeSet<&str> {
        self.paths.iter().map(Path::name).collect()
    }
}
