//! Estimates the memory use of parsed expressions in bytes. A node uses the estimates for admission control of commands
//! that other nodes forward to it.

use crate::plan::{
    condition::{Condition, Operand, Test},
    path::{Path, Step},
    projection::Projection,
    update::{Update, ValueStep},
};
use stator_item::{Value, size::heap_bytes};

/// Estimated overhead of one operand or step: its slot in a possibly half-empty vector, plus a minimal heap allocation.
const OPERAND_BYTES: usize = 128;

fn path_bytes(path: &Path) -> usize {
    let step_bytes = |step: &Step| match step {
        Step::Name(name) => OPERAND_BYTES + name.len(),
        Step::Index(_) => OPERAND_BYTES,
    };
    OPERAND_BYTES + path.name().len() + path.steps().iter().map(step_bytes).sum::<usize>()
}

fn value_bytes(value: &Value) -> usize {
    OPERAND_BYTES + heap_bytes(value)
}

impl Condition {
    /// Returns the approximate memory use of this condition in bytes.
    pub fn memory_bytes(&self) -> usize {
        let operand_bytes = |operand: &Operand| match operand {
            Operand::Path(path) | Operand::Size(path) => path_bytes(path),
            Operand::Value(value) => value_bytes(value),
        };
        let test_bytes = |test: &Test| match test {
            Test::Exists(path) | Test::NotExists(path) | Test::HasType(path, _) => path_bytes(path),
            _ => test.operands().into_iter().map(operand_bytes).sum::<usize>(),
        };
        size_of_val(self.steps()) + self.tests().map(test_bytes).sum::<usize>()
    }
}

impl Update {
    /// Returns the approximate memory use of this update in bytes.
    pub fn memory_bytes(&self) -> usize {
        let step_bytes = |step: &ValueStep| match step {
            ValueStep::Path(path) | ValueStep::IfNotExists(path) => path_bytes(path),
            ValueStep::Value(value) => value_bytes(value),
            ValueStep::ListAppend | ValueStep::Plus | ValueStep::Minus => OPERAND_BYTES,
        };
        let steps = self.sets.iter().flat_map(|assignment| &assignment.value).map(step_bytes);
        let operands = self.adds.iter().chain(&self.deletes).map(|(_, value)| value_bytes(value));
        self.touched_paths().map(path_bytes).chain(steps).chain(operands).sum()
    }
}

impl Projection {
    /// Returns the approximate memory use of this projection in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.paths().iter().map(path_bytes).sum()
    }
}
