//! ExecuteStatement: runs one PartiQL statement. The results of a SELECT are paginated.

use super::{
    Operation, ReadConsistency, RoutedCommand, TableAction, model,
    select::{SelectExecution, SelectOptions, SelectReads, token_mismatch},
    statement::{BoundStatement, PARAMETERS},
};
use crate::{
    api::{
        capacity::{CapacityDetail, ConsumedCapacity},
        error_table::ApiError,
    },
    partiql::{STATEMENT_BYTES_MAX, Statement},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use sha2::{Digest as _, Sha256};
use stator_aws::{
    reader::{self, Member, Members, Shape, StringRule, Structure},
    render::{self, List, Object},
};
use stator_catalog::TableDescription;
use stator_commands::{Refusal, Reply};
use stator_item::{
    Item, TableId,
    json::{Json, write_value_json},
};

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
        // Unlike Query and Scan, DynamoDB accepts more than 32 bits here.
        Member::optional("Limit", &Shape::Long { min: Some(1), max: None }),
        model::RETURN_VALUES_ON_FAILURE,
    ],
};

/// A validated ExecuteStatement request.
#[derive(Clone, PartialEq, Debug)]
pub struct ExecuteStatement<'b> {
    /// The request body. It is parsed again to issue a `NextToken`, so that other requests need not be hashed.
    body: &'b [u8],
    bound: BoundStatement,
    reading: SelectOptions,
    /// The table or global index that the request's `NextToken` was issued for, if it has one.
    token: Option<TableId>,
}

/// The work needed to execute a PartiQL statement.
#[derive(Clone, PartialEq, Debug)]
pub enum Execution<'s> {
    /// A single write command for an INSERT, UPDATE or DELETE.
    Write(Box<RoutedCommand>),
    /// A paginated read for a SELECT.
    Read(Box<StatementPages<'s>>),
}

/// The paging state of a running SELECT.
#[derive(Clone, PartialEq, Debug)]
pub struct StatementPages<'s> {
    selecting: SelectExecution<'s>,
    /// The format of the response's `NextToken`.
    read_table: TableId,
}

impl<'b> ExecuteStatement<'b> {
    /// Parses the request body and runs all validation that does not need the table.
    pub fn parse(body: &'b [u8]) -> Result<ExecuteStatement<'b>, ApiError> {
        let request = reader::read(body, &INPUT)?;
        let members = request.members();
        let bound = BoundStatement::read(members)?;
        let resumed = members.text("NextToken").map(|token| decode_token(token, &digest(members))).transpose()?;
        let (token, resumed) = resumed.unzip();
        let reading = SelectOptions {
            consistency: ReadConsistency::read(members),
            capacity: CapacityDetail::read(members),
            items_max: members.unsigned("Limit"),
            resumed,
        };
        Ok(ExecuteStatement { body, bound, reading, token })
    }

    /// Returns the statement's action and table. The caller must check an ARN against the cluster's
    /// [`Owner`](stator_aws::arn::Owner).
    pub fn action(&self) -> TableAction<'_> {
        self.bound.action(Operation::ExecuteStatement)
    }

    /// Returns the requested read consistency, or `Strong` for a write.
    pub fn consistency(&self) -> ReadConsistency {
        if self.bound.is_read() { self.reading.consistency } else { ReadConsistency::Strong }
    }

    /// Validates the statement against the table and plans its execution.
    pub fn execution<'s>(&'s self, table: &'s TableDescription) -> Result<Execution<'s>, ApiError> {
        let Statement::Select(select) = &self.bound.statement else {
            return Ok(Execution::Write(Box::new(self.bound.write(table)?.ok_or_else(ApiError::internal)?)));
        };
        let selecting = SelectExecution::begin((select, &self.bound.table), table, &self.reading)?;
        let read_table = match &selecting.reads {
            SelectReads::Scan(paging) => paging.table_id(table),
            SelectReads::Keys(reads) => reads.table_id(),
        };
        if self.token.is_some_and(|issued_for| issued_for != read_table) {
            let text = "Requested resource not found: the table or index of this NextToken was deleted";
            return Err(ApiError::ResourceNotFound(text.to_owned()));
        }
        Ok(Execution::Read(Box::new(StatementPages { selecting, read_table })))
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
        pages: &StatementPages<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let mut object = Object::begin(out);
        if self.reading.capacity != CapacityDetail::None {
            let out = object.member("ConsumedCapacity");
            pages.selecting.consumed().write_json(&self.bound.table.given, table, self.reading.capacity, out);
        }
        let mut list = List::begin(object.member("Items"));
        for row in pages.selecting.rows() {
            render::item(&row?, list.element())?;
        }
        list.end();
        if let Some((range, key)) = pages.selecting.last_key(table) {
            object.member("LastEvaluatedKey").extend_from_slice(&key);
            render::string(&self.encode_token(pages.read_table, range, &key)?, object.member("NextToken"));
        }
        object.end();
        Ok(())
    }

    /// Encodes a `NextToken`: version, table id, statement digest, the index of the key range in which
    /// the page ended, and the last key as JSON.
    fn encode_token(&self, table: TableId, range: usize, key: &[u8]) -> Result<String, ApiError> {
        let digest = digest(reader::read(self.body, &INPUT)?.members());
        let range = u32::try_from(range).unwrap_or(u32::MAX);
        Ok(STANDARD.encode([&[TOKEN_VERSION][..], &table.0.to_be_bytes(), &digest, &range.to_be_bytes(), key].concat()))
    }
}

impl<'s> StatementPages<'s> {
    /// Returns the reads that the caller must run before it renders the page.
    pub fn reads_mut(&mut self) -> &mut SelectReads<'s> {
        &mut self.selecting.reads
    }
}

/// The first byte of a `NextToken`.
const TOKEN_VERSION: u8 = 2;
const DIGEST_BYTES: usize = 16;

/// Hashes the statement text and its parameters. A `NextToken` is valid only for a request with the same hash.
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

/// Decodes a `NextToken` into its table id, the index of its key range and its last key. Fails if it is malformed or
/// was issued for another statement.
fn decode_token(token: &str, digest: &[u8; DIGEST_BYTES]) -> Result<(TableId, (usize, Item)), ApiError> {
    let read = || {
        let bytes = STANDARD.decode(token).ok()?;
        let (table, rest) = bytes.strip_prefix(&[TOKEN_VERSION])?.split_first_chunk::<8>()?;
        let (range, key) = rest.strip_prefix(digest)?.split_first_chunk::<4>()?;
        let json = Json::parse(key)?;
        let key = super::attributes::item(json.as_object()?).ok()?;
        Some((TableId(u64::from_be_bytes(*table)), (usize::try_from(u32::from_be_bytes(*range)).ok()?, key)))
    };
    read().ok_or_else(token_mismatch)
}
