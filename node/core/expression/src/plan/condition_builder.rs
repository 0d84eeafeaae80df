//! Builds a postfix condition from predicates, `AND`, `OR`, `NOT` and parentheses in source order.
//!
//! Operators wait on an explicit stack until their operands are complete (the shunting-yard algorithm). Deep nesting
//! therefore needs no recursion, and memory use is linear in the length of the expression.

use crate::plan::condition::{Condition, ConditionStep, Test};

/// A boolean operator or opening parenthesis whose right-hand side is not complete yet.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Pending {
    /// An opening parenthesis, with its position in the expression.
    Parenthesis(usize),
    Or,
    And,
    Not,
}

/// Builds a `Condition` from its elements in source order. The caller must ensure that the order is valid syntax.
#[derive(Default, Debug)]
pub struct ConditionBuilder {
    steps: Vec<ConditionStep>,
    pending: Vec<Pending>,
}

impl ConditionBuilder {
    /// Adds an opening parenthesis. `position` is returned when the parenthesis is closed.
    pub fn open(&mut self, position: usize) {
        self.pending.push(Pending::Parenthesis(position));
    }

    /// Adds a `NOT`, which applies to the next predicate or parenthesized group.
    pub fn not(&mut self) {
        self.pending.push(Pending::Not);
    }

    /// Adds a predicate.
    pub fn test(&mut self, test: Test) {
        self.steps.push(ConditionStep::Test(test));
        self.flush_operators(Pending::Not);
    }

    /// Adds an `AND` after a complete operand.
    pub fn and(&mut self) {
        self.flush_operators(Pending::And);
        self.pending.push(Pending::And);
    }

    /// Adds an `OR` after a complete operand.
    pub fn or(&mut self) {
        self.flush_operators(Pending::Or);
        self.pending.push(Pending::Or);
    }

    /// Adds a closing parenthesis after a complete condition. Returns the position of the matching opening parenthesis,
    /// or `None` if there is none.
    pub fn close(&mut self) -> Option<usize> {
        self.flush_operators(Pending::Or);
        let position = self.pop_parenthesis()?;
        self.flush_operators(Pending::Not);
        Some(position)
    }

    /// Removes the opening parenthesis that was just added, because it encloses an operand rather than a condition.
    /// Returns its position, or `None` if the last pending element is not a parenthesis.
    pub fn pop_parenthesis(&mut self) -> Option<usize> {
        let Some(Pending::Parenthesis(position)) = self.pending.last().copied() else { return None };
        self.pending.pop();
        Some(position)
    }

    /// Returns the finished condition, or `None` if it is incomplete.
    pub fn finish(mut self) -> Option<Condition> {
        self.flush_operators(Pending::Or);
        if self.pending.is_empty() { Condition::from_steps(self.steps) } else { None }
    }

    /// Moves the pending operators that bind at least as tightly as `connective` to the output, because their operands
    /// are complete.
    fn flush_operators(&mut self, connective: Pending) {
        while let Some(top) = self.pending.last().copied() {
            let step = match top {
                Pending::Not => ConditionStep::Not,
                Pending::And if connective != Pending::Not => ConditionStep::And,
                Pending::Or if connective == Pending::Or => ConditionStep::Or,
                _ => return,
            };
            self.steps.push(step);
            self.pending.pop();
        }
    }
}
