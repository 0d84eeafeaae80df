//! ExecuteTransaction: runs up to 100 single-item PartiQL statements atomically. They are either all reads, or all
//! writes and condition checks.

use super::{
    Operation, TableAction, Tables,
    execute_statement::STATEMENT,
    model::{self, TableReference},
    select::ItemSelect,
    statement::{BoundStatement, PARAMETERS},
    transact_write_items::{ITEMS_MAX, Outcome, reads_consumed},
    transaction_items::{REPEATED_ITEM, check_size, render_responses},
};
use crate::{
    api::{
        capacity::{CapacityDetail, TransactionMode},
        error_table::ApiError,
    },
    partiql::Statement,
};
use stator_aws::{
    reader::{self, Member, Members, Shape, Structure},
    render::Object,
};
use stator_commands::{
    Refusal,
    items::GetReply,
    transactions::{CancellationReason, LocatedGet, LocatedWrite, RequestToken},
};
use std::collections::BTreeSet;

static STATEMENT_OF_MANY: Structure =
    Structure { name: "ParameterizedStatement", members: &[STATEMENT, PARAMETERS, model::RETURN_VALUES_ON_FAILURE] };

static INPUT: Structure = Structure {
    name: "ExecuteTransactionInput",
    members: &[
        Member::required(
            "TransactStatements",
            &Shape::List { of: &Shape::Structure(&STATEMENT_OF_MANY), min: 1, max: ITEMS_MAX },
        ),
        model::CLIENT_REQUEST_TOKEN,
        model::RETURN_CONSUMED_CAPACITY,
    ],
};

/// A validated ExecuteTransaction request.
#[derive(Clone, PartialEq, Debug)]
pub struct ExecuteTransaction {
    statements: Vec<BoundStatement>,
    token: Option<String>,
    capacity: CapacityDetail,
}

/// The reads or writes of a PartiQL transaction, in statement order.
#[derive(Clone, PartialEq, Debug)]
pub enum Transaction {
    /// A read-only transaction.
    Reads(Reads),
    /// A write transaction, with its idempotency token if the client sent one.
    Writes(Vec<LocatedWrite>, Option<RequestToken>),
}

/// The single-item SELECTs of a read-only transaction.
#[derive(Clone, PartialEq, Debug)]
pub struct Reads {
    gets: Vec<LocatedGet>,
    selecting: Vec<ItemSelect>,
}

impl Reads {
    /// Returns the reads to execute. They fetch whole items, because a statement's non-key conditions may refer to any
    /// attribute.
    pub fn gets(&self) -> Vec<LocatedGet> {
        self.gets.clone()
    }
}

impl ExecuteTransaction {
    /// Parses and validates an ExecuteTransaction request body. Rejects a mix of reads and writes.
    pub fn parse(body: &[u8]) -> Result<ExecuteTransaction, ApiError> {
        let request = reader::read(body, &INPUT)?;
        let members = request.members();
        let statements = members.list("TransactStatements").unwrap_or_default().iter().filter_map(Members::of);
        let read = |(index, members)| BoundStatement::read_in_transaction(members).map_err(in_statement(index));
        let statements = statements.enumerate().map(read).collect::<Result<Vec<_>, _>>()?;
        let reads = statements.iter().filter(|bound| matches!(bound.statement, Statement::Select(_))).count();
        if reads > 0 && reads < statements.len() {
            return Err(ApiError::validation(
                "ExecuteTransaction API does not support both read and write operations in the same request.",
            ));
        }
        let token = members.text("ClientRequestToken").map(str::to_owned);
        Ok(ExecuteTransaction { statements, token, capacity: CapacityDetail::read(members) })
    }

    /// Returns each statement's action and table, in order. The caller must check ARNs against the cluster's
    /// [`Owner`](stator_aws::arn::Owner).
    pub fn actions(&self) -> impl Iterator<Item = TableAction<'_>> {
        self.statements.iter().map(|bound| bound.action(Operation::ExecuteTransaction))
    }

    fn references(&self) -> impl Iterator<Item = &TableReference> {
        self.statements.iter().map(|bound| &bound.table)
    }

    /// Validates the statements against their tables and returns the reads or writes. Rejects two statements on the
    /// same item.
    pub fn transaction(&self, tables: &Tables) -> Result<Transaction, ApiError> {
        let (mut seen, mut writes) = (BTreeSet::new(), Vec::new());
        let mut reads = Reads { gets: Vec::new(), selecting: Vec::new() };
        for (index, bound) in self.statements.iter().enumerate() {
            let table = tables.get(&bound.table.name).ok_or_else(ApiError::no_such_table)?;
            let key = match bound.transaction_write(table).map_err(in_statement(index))? {
                Some(write) => {
                    let key = write.write.key().clone();
                    writes.push(write);
                    key
                }
                None => {
                    let (get, selecting) = bound.transaction_get(table).map_err(in_statement(index))?;
                    reads.selecting.push(selecting);
                    let key = get.get.key.clone();
                    reads.gets.push(get);
                    key
                }
            };
            if !seen.insert((table.id, key)) {
                return Err(ApiError::validation(REPEATED_ITEM));
            }
        }
        if writes.is_empty() {
            return Ok(Transaction::Reads(reads));
        }
        check_size(&writes)?;
        let names = self.references().map(|table| table.name.as_str());
        let request = self.token.as_ref().map(|token| RequestToken::of(token, names.zip(&writes)));
        Ok(Transaction::Writes(writes, request))
    }

    /// Returns a copy of the request with only its first statement, whose partition stores the idempotency token.
    /// Returns `None` if the request has no token.
    pub fn first_item_with_token(&self) -> Option<ExecuteTransaction> {
        let token = Some(self.token.clone()?);
        Some(ExecuteTransaction { statements: vec![self.statements.first()?.clone()], token, capacity: self.capacity })
    }

    /// Returns the reads that an idempotent retry of a committed transaction is charged for. Empty if the client did
    /// not request consumed capacity.
    pub fn reads_of_repeat(&self, writes: &[LocatedWrite]) -> Vec<LocatedGet> {
        if self.capacity == CapacityDetail::None {
            return Vec::new();
        }
        writes.iter().map(LocatedWrite::read).collect()
    }

    /// Converts the error of a rejected transaction to its PartiQL error. A failed condition of an INSERT is reported
    /// as a duplicate item.
    pub fn refusal(&self, refusal: Refusal) -> ApiError {
        let Refusal::Cancelled(mut reasons) = refusal else { return refusal.into() };
        for (bound, reason) in self.statements.iter().zip(&mut reasons) {
            if let (Statement::Insert(_), Some(CancellationReason::ConditionFailed { old_item })) =
                (&bound.statement, &reason)
            {
                *reason = Some(CancellationReason::Duplicate { old_item: old_item.clone() });
            }
        }
        ApiError::TransactionCanceled(reasons)
    }

    /// Writes the response body for a write transaction. `Responses` is empty, as in DynamoDB.
    pub fn render_written(&self, tables: &Tables, outcome: &Outcome, out: &mut Vec<u8>) {
        let mut object = Object::begin(out);
        if self.capacity != CapacityDetail::None {
            let references: Vec<_> = self.references().collect();
            let (mode, consumed) = outcome.consumed(&references);
            mode.render(&consumed, tables, self.capacity, object.member("ConsumedCapacity"));
        }
        object.member("Responses").extend_from_slice(b"[]");
        object.end();
    }

    /// Writes the response body for a read transaction. `got` must be in statement order.
    pub fn render_read(
        &self,
        tables: &Tables,
        reads: &Reads,
        got: &[GetReply],
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let mut object = Object::begin(out);
        if self.capacity != CapacityDetail::None {
            let references: Vec<_> = self.references().collect();
            let consumed = reads_consumed(&references, got);
            TransactionMode::Read.render(&consumed, tables, self.capacity, object.member("ConsumedCapacity"));
        }
        let items = reads.selecting.iter().zip(got).map(|(selecting, got)| selecting.row(got.item.as_ref()));
        render_responses(items, object.member("Responses"))?;
        object.end();
        Ok(())
    }
}

/// Returns a function that adds the index of the invalid statement to a validation error, as DynamoDB does.
fn in_statement(index: usize) -> impl Fn(ApiError) -> ApiError {
    move |error| match error {
        ApiError::Validation(message) => {
            ApiError::Validation(format!("Validation failed in TransactStatements[{index}]: {message}"))
        }
        other => other,
    }
}
