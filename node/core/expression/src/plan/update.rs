//! The parsed form of an UpdateExpression. The right-hand sides of assignments are in postfix order.

use crate::{
    error::{ExpressionError, Kind, Problem},
    plan::path::Path,
};
use serde::{Deserialize, Serialize};
use stator_item::Value;
use std::collections::BTreeSet;

/// The actions of an update on one item. In a parsed update, no two paths overlap.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Update {
    /// The `SET` actions.
    pub sets: Vec<Assignment>,
    /// The paths of the `REMOVE` actions.
    pub removes: Vec<Path>,
    /// The `ADD` actions. Each adds a number to a number, or the elements of a set to a set.
    pub adds: Vec<(Path, Value)>,
    /// The `DELETE` actions. Each removes the elements of a set from the set at its path.
    pub deletes: Vec<(Path, Value)>,
}

/// One `SET` action: `path = value`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Assignment {
    /// The path to write.
    pub path: Path,
    /// The right-hand side, in postfix order.
    pub value: Vec<ValueStep>,
}

/// One step of an assignment's right-hand side in postfix order. The steps operate on a stack of values.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ValueStep {
    /// Pushes the old item's value at this path.
    Path(Path),
    /// Pushes a literal value.
    Value(Value),
    /// `if_not_exists(path, default)`: replaces the default on top of the stack with the old item's value at the path,
    /// if that exists.
    IfNotExists(Path),
    /// Replaces the top two lists on the stack with their concatenation.
    ListAppend,
    /// Replaces the top two numbers on the stack with their sum.
    Plus,
    /// Pops the top number and subtracts it from the number below.
    Minus,
}

impl Assignment {
    /// Creates an assignment that sets `path` to a literal value.
    pub fn value(path: Path, value: Value) -> Assignment {
        Assignment { path, value: vec![ValueStep::Value(value)] }
    }
}

impl Update {
    /// Returns every path that the update changes, in the order `SET`, `REMOVE`, `ADD`, `DELETE`.
    pub fn touched_paths(&self) -> impl Iterator<Item = &Path> {
        let sets = self.sets.iter().map(|assignment| &assignment.path);
        let operands = self.adds.iter().chain(&self.deletes).map(|(path, _)| path);
        sets.chain(&self.removes).chain(operands)
    }

    /// Returns every path that the update changes or reads.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        let read = self.sets.iter().flat_map(|assignment| &assignment.value).filter_map(|step| match step {
            ValueStep::Path(path) | ValueStep::IfNotExists(path) => Some(path),
            ValueStep::Value(_) | ValueStep::ListAppend | ValueStep::Plus | ValueStep::Minus => None,
        });
        self.touched_paths().chain(read)
    }

    /// Returns the value that the update assigns to the top-level attribute `name`, if that value is a literal.
    pub fn literal(&self, name: &str) -> Option<&Value> {
        let assignment = self.sets.iter().find(|set| set.path.name() == name && set.path.steps().is_empty())?;
        match assignment.value.as_slice() {
            [ValueStep::Value(value)] => Some(value),
            _ => None,
        }
    }

    /// Rejects paths that overlap, or that treat one value as both a list and a map. The parser already does this, so
    /// it is only useful for updates that are built directly.
    pub fn check_paths(&self) -> Result<(), Problem> {
        crate::check::check_paths_disjoint(self.touched_paths().enumerate())
    }

    /// Returns the update, or an error if its paths overlap.
    pub fn checked(self) -> Result<Update, ExpressionError> {
        let invalid = |problem| ExpressionError::Invalid { kind: Kind::Update, problem };
        self.check_paths().map(|()| self).map_err(invalid)
    }

    /// Returns the names of the top-level attributes that the update changes, fully or in part.
    pub fn touched_names(&self) -> BTreeSet<&str> {
        self.touched_paths().map(Path::name).collect()
    }
}
