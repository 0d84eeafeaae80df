//! ExecuteStatement: runs one PartiQL statement. The results of a SELECT are paginated.

use super::model;
use super::statement::{BoundStatement, PARAMETERS, SelectExecution, SelectOptions, token_mismatch};
use super::{Paging, ReadConsistency, RoutedCommand, TableAction};
use crate::capacity::{CapacityDetail, ConsumedCapacity};
use crate::error_table::ApiError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};
use stator_aws::reader::{self, Member, Members, Shape, StringRule, Structure};
use stator_aws::render::{self, List, Object};
use stator_catalog::TableDescription;
use stator_commands::{Refusal, Reply};
use stator_item::json::{Json, write_value_json};
use stator_item::{Item, TableId};
use stator_partiql::STATEMENT_BYTES_MAX;

pub(super) const STATEMENT: Member =
    Member::required("Statement", &Shape::String(StringRule::Length(1, STATEMENT_BYTES_MAX)));

static INPUT: Structure = Structure {
    name: "ExecuteStatementInput",
    members: &[
        STATEMENT,
        PARAMETERS,
        model::CONSISTENT_READ,
        Member::optional("NextToken", &Shape::String(StringRule::Length(1, 32_768))),
        model::RETURN_CONSUMED_CAPACITY,
        model::LIMIT,
        model::RETURN_VALUES_ON_FAILURE,
    ],
};

/// A validated ExecuteStatement request.
#[derive(Clone, PartialEq, Debug)]
pub struct ExecuteStatement {
    bound: BoundStatement,
    reading: SelectOptions,
    /// Hash of the statement and its parameters. A `NextToken` is valid only for a request with the same hash.
    digest: [u8; DIGEST_BYTES],
    /// The table or global index that the request's `NextToken` was issued for, if the token names one.
    token_table: Option<TableId>,
}

/// The work needed to execute a PartiQL statement.
#[derive(Clone, PartialEq, Debug)]
pub enum Execution {
    /// A single write command for an INSERT, UPDATE or DELETE.
    Write(Box<RoutedCommand>),
    /// A paginated read for a SELECT.
    Read(Box<StatementPages>),
}

/// The paging state of a running SELECT.
#[derive(Clone, PartialEq, Debug)]
pub struct StatementPages {
    selecting: SelectExecution,
    /// The table or global index that the response's `NextToken` names.
    token_table: Option<TableId>,
}

impl ExecuteStatement {
    /// Parses the request body and runs all validation that does not need the table.
    pub fn parse(body: &[u8]) -> Result<ExecuteStatement, ApiError> {
        let request = reader::read(body, &INPUT)?;
        let members = request.members();
        let bound = BoundStatement::read(members)?;
        let digest = digest(members);
        let resumed = members.text("NextToken").map(|token| decode_token(token, &digest)).transpose()?;
        let (token_table, resumed) = resumed.unzip();
        let reading = SelectOptions {
            consistency: ReadConsistency::read(members),
            capacity: CapacityDetail::read(members),
            items_max: members.unsigned("Limit"),
            resumed,
        };
        Ok(ExecuteStatement { bound, reading, digest, token_table: token_table.flatten() })
    }

    /// Returns the statement's action and table. The caller must check an ARN against the cluster's
    /// [`Owner`](stator_aws::arn::Owner).
    pub fn action(&self) -> TableAction<'_> {
        self.bound.action()
    }

    /// Returns the requested read consistency, or `Strong` for a write.
    pub fn consistency(&self) -> ReadConsistency {
        if self.bound.is_read() { self.reading.consistency } else { ReadConsistency::Strong }
    }

    /// Validates the statement against the table and plans its execution.
    pub fn execution(&self, table: &TableDescription) -> Result<Execution, ApiError> {
        if let Some(routed) = self.bound.write(table)? {
            return Ok(Execution::Write(Box::new(routed)));
        }
        let selecting = self.bound.select(table, self.reading.clone())?.ok_or_else(ApiError::internal)?;
        let read_table = selecting.paging.table_id(table);
        if self.token_table.is_some_and(|issued_for| issued_for != read_table) {
            let text = "Requested resource not found: the table or index of this NextToken was deleted";
            return Err(ApiError::ResourceNotFound(text.to_owned()));
        }
        Ok(Execution::Read(Box::new(StatementPages { selecting, token_table: Some(read_table) })))
    }

    /// Writes the response body for a write statement.
    pub fn render_written(
        &self,
        table: &TableDescription,
        outcome: Result<Reply, Refusal>,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let written = self.bound.write_result(outcome)?;
        let mut object = Object::begin(out);
        if self.reading.capacity != CapacityDetail::None {
            let mut consumed = ConsumedCapacity::default();
            consumed.add_write(&written);
            let out = object.member("ConsumedCapacity");
            consumed.write_json(&self.bound.table.given, table, self.reading.capacity, out);
        }
        let mut items = List::begin(object.member("Items"));
        if let Some(attributes) = &written.attributes {
            render::item(attributes, items.element())?;
        }
        items.end();
        object.end();
        Ok(())
    }

    /// Writes the response body for a SELECT.
    pub fn render_read(
        &self,
        table: &TableDescription,
        pages: &StatementPages,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let SelectExecution { paging, queries_done, .. } = &pages.selecting;
        let mut object = Object::begin(out);
        if self.reading.capacity != CapacityDetail::None {
            let out = object.member("ConsumedCapacity");
            paging.consumed().write_json(&self.bound.table.given, table, self.reading.capacity, out);
        }
        let mut list = List::begin(object.member("Items"));
        for item in paging.items() {
            let out = list.element();
            match pages.selecting.reshape_item(item)? {
                Some(shaped) => render::item(&shaped, out)?,
                None => render::item(item, out)?,
            }
        }
        list.end();
        if let Some(key) = paging.last_key(table) {
            let queries_done = queries_done + paging.ranges_done();
            object.member("LastEvaluatedKey").extend_from_slice(&key);
            render::string(&self.token(pages.token_table, queries_done, &key), object.member("NextToken"));
        }
        object.end();
        Ok(())
    }

    /// Encodes a `NextToken`: version, table id (from version 2), statement digest, how many of the SELECT's queries
    /// are complete, and the last key as JSON.
    fn token(&self, table: Option<TableId>, queries_done: usize, key: &[u8]) -> String {
        let queries_done = u32::try_from(queries_done).unwrap_or(u32::MAX);
        let head = match table {
            Some(table) => [&[TOKEN_WITH_TABLE][..], &table.0.to_be_bytes()].concat(),
            None => vec![TOKEN_WITHOUT_TABLE],
        };
        let bytes = [&head[..], &self.digest, &queries_done.to_be_bytes(), key].concat();
        STANDARD.encode(bytes)
    }
}

impl StatementPages {
    /// Returns the paging state, to which the caller passes each page that a partition returns.
    pub fn paging_mut(&mut self) -> &mut Paging {
        &mut self.selecting.paging
    }

    /// Selects a `NextToken` version that every node can read at this cluster format version.
    pub fn set_cluster_format(&mut self, format: u32) {
        if format < TOKEN_WITH_TABLE_FORMAT {
            self.token_table = None;
        }
    }
}

/// Version byte of a `NextToken` that does not contain a table id.
const TOKEN_WITHOUT_TABLE: u8 = 1;
const TOKEN_WITH_TABLE: u8 = 2;
/// The first cluster format version in which all nodes can read [`TOKEN_WITH_TABLE`] tokens.
const TOKEN_WITH_TABLE_FORMAT: u32 = 6;
const DIGEST_BYTES: usize = 16;

/// Hashes the statement text and its parameters.
fn digest(members: Members<'_>) -> [u8; DIGEST_BYTES] {
    let mut hasher = Sha256::new();
    let statement = members.text("Statement").unwrap_or_default();
    hasher.update((statement.len() as u64).to_be_bytes());
    hasher.update(statement);
    let mut parameters_json = Vec::new();
    for json in members.list("Parameters").unwrap_or_default() {
        // Invalid parameter values have already been rejected.
        if let Ok(value) = super::attributes::value(json) {
            write_value_json(&value, &mut parameters_json);
        }
    }
    hasher.update(&parameters_json);
    hasher.finalize().first_chunk().copied().unwrap_or_default()
}

/// Decodes a `NextToken` into its table id, number of completed queries and last key. Fails if it is malformed or was
/// issued for another statement.
fn decode_token(token: &str, digest: &[u8; DIGEST_BYTES]) -> Result<(Option<TableId>, (usize, Item)), ApiError> {
    let read = || {
        let bytes = STANDARD.decode(token).ok()?;
        let (table, rest) = match bytes.split_first()? {
            (&TOKEN_WITHOUT_TABLE, rest) => (None, rest),
            (&TOKEN_WITH_TABLE, rest) => {
                let (table, rest) = rest.split_first_chunk::<8>()?;
                (Some(TableId(u64::from_be_bytes(*table))), rest)
            }
            _ => return None,
        };
        let rest = rest.strip_prefix(digest)?;
        let (queries_done, key) = rest.split_first_chunk::<4>()?;
        let json = Json::parse(key)?;
        let key = super::attributes::item(json.as_object()?).ok()?;
        Some((table, (usize::try_from(u32::from_be_bytes(*queries_done)).ok()?, key)))
    };
    read().ok_or_else(token_mismatch)
}
