//! The ListTables operation.

use crate::api::ApiError;
use stator_aws::{
    reader::{self, Member, Shape, Structure},
    render::{self, List, Object},
};
use stator_catalog::Catalog;

const LIMIT_MAX: usize = 100;

static INPUT: Structure = Structure {
    name: "ListTablesInput",
    members: &[
        Member::optional("ExclusiveStartTableName", &Shape::NAME),
        Member::optional("Limit", &Shape::Integer { min: Some(1), max: Some(LIMIT_MAX as i64) }),
    ],
};

/// A validated ListTables request.
#[derive(Clone, PartialEq, Debug)]
pub struct ListTables {
    after: Option<String>,
    limit: usize,
}

impl ListTables {
    /// Parses and validates a ListTables request body.
    pub fn parse(body: &[u8]) -> Result<ListTables, ApiError> {
        let request = reader::read_named(body, &INPUT)?;
        let members = request.members();
        let limit = members.integer("Limit").and_then(|limit| usize::try_from(limit).ok()).unwrap_or(LIMIT_MAX);
        Ok(ListTables { after: members.text("ExclusiveStartTableName").map(str::to_owned), limit })
    }

    /// Writes the response, with one page of sorted table names. Tables are listed regardless of their status.
    pub fn render(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        let mut names: Vec<&str> = catalog.table_names(self.after.as_deref()).take(self.limit + 1).collect();
        let more = names.len() > self.limit;
        names.truncate(self.limit);
        let mut body = Object::begin(out);
        let mut list = List::begin(body.member("TableNames"));
        for name in &names {
            render::string(name, list.element());
        }
        list.end();
        if let Some(last) = names.last().filter(|_| more) {
            render::string(last, body.member("LastEvaluatedTableName"));
        }
        body.end();
    }
}
