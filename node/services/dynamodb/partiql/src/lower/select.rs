//! Plans a SELECT as one Query for each requested partition key, or as a Scan.

use super::{KeyNames, alternatives, key_test};
use crate::error::PartiqlError;
use crate::statement::{Direction, OrderKey, Select};
use stator_expression::{Comparator, Condition, KeyCondition, KeyTest, Path, Problem, Projection, Step};
use stator_item::{Item, Value};
use std::collections::BTreeSet;

/// Maximum number of partition keys that one SELECT may request.
const HASH_KEYS_MAX: usize = 50;

/// The execution plan of a SELECT on a table or index.
#[derive(Clone, PartialEq, Debug)]
pub struct SelectPlan {
    /// Whether the items are found by queries or by a scan.
    pub access: Access,
    /// The part of the WHERE clause that the key conditions do not cover. It may refer to key attributes.
    pub filter: Option<Condition>,
    /// Whether to read in descending sort key order.
    pub backward: bool,
    /// The selected columns, or `None` for whole items (`SELECT *`).
    pub columns: Option<Vec<Column>>,
}

/// The access method of a SELECT.
#[derive(Clone, PartialEq, Debug)]
pub enum Access {
    /// One Query for each key condition, run in this order.
    Query(Vec<KeyCondition>),
    /// A Scan of the whole table or index.
    Scan,
}

/// One column in the result of a SELECT.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Column {
    /// The attribute name under which the column is returned.
    pub name: String,
    /// The document path of the value in the stored item.
    pub path: Path,
}

impl Select {
    /// Plans the SELECT for a table or index with these key attributes. Fails if ORDER BY is invalid or if too many
    /// partition keys are requested.
    pub fn plan(self, names: &KeyNames<'_>) -> Result<SelectPlan, PartiqlError> {
        if !self.order.is_empty() && self.condition.is_none() {
            return Err(PartiqlError::OrderWithoutWhere);
        }
        let columns = self.columns.map(|paths| paths.into_iter().map(Column::of).collect());
        let mut conjuncts = self.condition.map(Condition::into_conjuncts).unwrap_or_default();
        let Some(hashes) = take_hashes(&mut conjuncts, names.hash) else {
            if !self.order.is_empty() {
                return Err(PartiqlError::OrderWithoutHash);
            }
            return Ok(SelectPlan {
                access: Access::Scan,
                filter: Condition::all(conjuncts),
                backward: false,
                columns,
            });
        };
        let mut hashes = cartesian_product(hashes)?;
        let backward = order(&self.order, names, &mut hashes)?;
        let ranges = take_ranges(&mut conjuncts, names.range);
        let key_condition = |hash: Vec<Value>| {
            let equalities = names.hash.iter().zip(hash);
            let equalities =
                equalities.map(|(name, value)| ((*name).to_owned(), KeyTest::Compare(Comparator::Equal, value)));
            KeyCondition { tests: equalities.chain(ranges.iter().cloned()).collect() }
        };
        let access = Access::Query(hashes.into_iter().map(key_condition).collect());
        Ok(SelectPlan { access, filter: Condition::all(conjuncts), backward, columns })
    }
}

impl SelectPlan {
    /// Returns the projection of the top-level attributes that the columns need, or `None` for `SELECT *`.
    pub fn projection(&self) -> Option<Projection> {
        let columns = self.columns.as_ref()?;
        let names: BTreeSet<&str> = columns.iter().map(|column| column.path.name()).collect();
        Some(Projection::of(names.into_iter().map(Path::attribute).collect()))
    }

    /// Returns whether a column has a nested path, in which case projected items must be passed through
    /// [`SelectPlan::shape`].
    pub fn reshapes(&self) -> bool {
        self.columns.iter().flatten().any(|column| !column.path.steps().is_empty())
    }

    /// Builds a result row from a projected item. Omits columns that the item does not have.
    pub fn shape(&self, item: &Item) -> Item {
        let columns = self.columns.iter().flatten();
        columns.filter_map(|column| Some((column.name.clone(), column.path.find(item)?.into_owned()))).collect()
    }
}

impl Column {
    /// Creates the column for `path`, named after the path's last name and any indexes after it: `a.b[0]` becomes
    /// `b[0]`.
    fn of(path: Path) -> Column {
        let mut name = path.name().to_owned();
        for step in path.steps() {
            match step {
                Step::Name(last) => name.clone_from(last),
                Step::Index(index) => name.push_str(&format!("[{index}]")),
            }
        }
        Column { name, path }
    }
}

/// Removes the partition key conditions from `conjuncts` and returns the allowed values of each key attribute. Returns
/// `None` and removes nothing if an attribute has no such condition.
fn take_hashes(conjuncts: &mut Vec<Condition>, names: &[&str]) -> Option<Vec<Vec<Value>>> {
    let mut positions = Vec::new();
    let mut hashes = Vec::new();
    for name in names {
        let alternatives = |(position, conjunct)| Some((position, alternatives(conjunct, name)?));
        let (position, values) = conjuncts.iter().enumerate().find_map(alternatives)?;
        positions.push(position);
        hashes.push(values);
    }
    remove(conjuncts, positions);
    Some(hashes)
}

/// Removes and returns the sort key conditions that a Query supports: equalities on the leading attributes, then at
/// most one test of another kind.
fn take_ranges(conjuncts: &mut Vec<Condition>, names: &[&str]) -> Vec<(String, KeyTest)> {
    let mut positions = Vec::new();
    let mut tests = Vec::new();
    for name in names {
        let test = |(position, conjunct)| Some((position, key_test(conjunct, name)?));
        let Some((position, test)) = conjuncts.iter().enumerate().find_map(test) else { break };
        let last = !matches!(test, KeyTest::Compare(Comparator::Equal, _));
        positions.push(position);
        tests.push(((*name).to_owned(), test));
        if last {
            break;
        }
    }
    remove(conjuncts, positions);
    tests
}

fn remove(conjuncts: &mut Vec<Condition>, mut positions: Vec<usize>) {
    positions.sort_unstable();
    for position in positions.into_iter().rev() {
        conjuncts.remove(position);
    }
}

/// Returns every distinct partition key that the attributes' values can form (their Cartesian product). Fails if there
/// are more than `HASH_KEYS_MAX`.
fn cartesian_product(attributes: Vec<Vec<Value>>) -> Result<Vec<Vec<Value>>, PartiqlError> {
    let mut keys: Vec<Vec<Value>> = vec![Vec::new()];
    for values in attributes {
        let mut seen = BTreeSet::new();
        let values: Vec<Value> = values.into_iter().filter(|value| seen.insert(value.clone())).collect();
        let operands_count = keys.len() * values.len();
        if operands_count > HASH_KEYS_MAX {
            return Err(Problem::OperandsCount { operator: "IN", operands_count }.into());
        }
        let longer = |key: &Vec<Value>| {
            values.iter().map(|value| [key.as_slice(), std::slice::from_ref(value)].concat()).collect::<Vec<_>>()
        };
        keys = keys.iter().flat_map(longer).collect();
    }
    Ok(keys)
}

/// Sorts the partition keys as ORDER BY requires. Returns whether items must be read in descending sort key order.
fn order(order: &[OrderKey], names: &KeyNames<'_>, hashes: &mut [Vec<Value>]) -> Result<bool, PartiqlError> {
    let mut backward = false;
    for OrderKey { name, direction } in order {
        let descending = *direction == Direction::Descending;
        if names.hash.contains(&name.as_str()) {
            hashes.sort();
            if descending {
                hashes.reverse();
            }
        } else if names.range.contains(&name.as_str()) {
            backward = descending;
        } else {
            return Err(PartiqlError::OrderByNonKey(name.clone()));
        }
    }
    Ok(backward)
}
