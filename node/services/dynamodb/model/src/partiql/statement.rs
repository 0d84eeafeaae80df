//! The syntax tree of a parsed statement. Conditions and updates already use the types of `stator_expression`, while
//! table and index names are unresolved.

use stator_expression::{Condition, Path};
use stator_item::Item;

/// A parsed PartiQL statement, with its parameters substituted.
#[derive(Clone, PartialEq, Debug)]
pub enum Statement {
    /// Reads items from a table or index.
    Select(Select),
    /// Creates one item.
    Insert(Insert),
    /// Modifies one item.
    Update(Update),
    /// Deletes one item.
    Delete(Delete),
    /// `EXISTS(SELECT ...)`, a condition check in a transaction.
    Exists(Select),
}

/// The table or index in a FROM clause.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Source {
    /// The table name, as written in the statement.
    pub table: String,
    /// The index name, if the source has the form `table.index`.
    pub index: Option<String>,
}

/// A parsed SELECT statement.
#[derive(Clone, PartialEq, Debug)]
pub struct Select {
    /// The selected paths, or `None` for `SELECT *`.
    pub columns: Option<Vec<Path>>,
    /// The table or index to read from.
    pub source: Source,
    /// The WHERE clause, if any.
    pub condition: Option<Condition>,
    /// The ORDER BY keys. Empty if there is no such clause.
    pub order: Vec<OrderKey>,
}

/// One key of an ORDER BY clause.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OrderKey {
    /// The attribute to sort by.
    pub name: String,
    /// The sort direction, ascending by default.
    pub direction: Direction,
}

/// The sort direction of an ORDER BY key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Direction {
    /// `ASC`: smallest value first.
    #[default]
    Ascending,
    /// `DESC`: largest value first.
    Descending,
}

/// A parsed INSERT statement.
#[derive(Clone, PartialEq, Debug)]
pub struct Insert {
    /// The name of the table to insert into.
    pub table: String,
    /// The item from the VALUE clause.
    pub item: Item,
}

/// A parsed UPDATE statement.
#[derive(Clone, PartialEq, Debug)]
pub struct Update {
    /// The name of the table to update.
    pub table: String,
    /// The actions of the SET and REMOVE clauses.
    pub update: stator_expression::Update,
    /// The WHERE clause, which must identify the item by its primary key.
    pub condition: Option<Condition>,
    /// The RETURNING clause, if any.
    pub returning: Option<Returning>,
}

/// A parsed DELETE statement.
#[derive(Clone, PartialEq, Debug)]
pub struct Delete {
    /// The name of the table to delete from.
    pub table: String,
    /// The WHERE clause, which must identify the item by its primary key.
    pub condition: Option<Condition>,
    /// The RETURNING clause, if any. DELETE supports only `ALL OLD *`.
    pub returning: Option<Returning>,
}

/// The attributes that a `RETURNING ... *` clause selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Returning {
    /// `ALL OLD`: the whole item before the write.
    AllOld,
    /// `MODIFIED OLD`: the modified attributes before the write.
    ModifiedOld,
    /// `ALL NEW`: the whole item after the write.
    AllNew,
    /// `MODIFIED NEW`: the modified attributes after the write.
    ModifiedNew,
}

impl Statement {
    /// Returns the name of the table that the statement reads or writes.
    pub fn table(&self) -> &str {
        match self {
            Statement::Select(select) | Statement::Exists(select) => &select.source.table,
            Statement::Insert(insert) => &insert.table,
            Statement::Update(update) => &update.table,
            Statement::Delete(delete) => &delete.table,
        }
    }
}
