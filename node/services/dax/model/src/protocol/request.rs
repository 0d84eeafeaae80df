//! Decodes DAX requests as far as is possible without the table schema: keys remain byte strings, and item values have
//! no names yet.

use crate::protocol::{
    cbor::{Reader, WireError},
    expression::{read_condition_counting, read_key_condition, read_projection, read_update_counting},
    message::Method,
    options::{Options, read_options},
    value,
};
use bytes::Bytes;
use stator_aws::sigv4::DetachedSignature;
use stator_expression::{Condition, KeyCondition, Kind, Projection, Update};
use stator_item::{
    Value, ValueError,
    size::{ITEM_BYTES_MAX, value_size},
    value::check_name,
};
use std::{cell::Cell, collections::BTreeSet};

/// The credentials that a client presents to authenticate a connection. They have not been verified yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Authorization {
    /// The id of the client's access key.
    pub access_key: String,
    /// The Signature Version 4 signature.
    pub signature: String,
    /// The string that the client claims to have signed.
    pub string_to_sign: String,
    /// The session token, if the credentials are temporary.
    pub session_token: Option<String>,
}

impl Authorization {
    /// Returns the signature in the form that `stator_aws::sigv4::authorize_connection` verifies.
    pub fn detached(&self) -> DetachedSignature<'_> {
        DetachedSignature {
            service: "dax",
            // The Go DAX client signs the host name with an `https://` prefix.
            hosts: &[b"dax.amazonaws.com", b"https://dax.amazonaws.com"],
            access_key: &self.access_key,
            signature: &self.signature,
            string_to_sign: &self.string_to_sign,
            session_token: self.session_token.as_deref(),
        }
    }
}

/// The non-key attribute values of an item, with the id of the attribute list that holds their names.
#[derive(Clone, PartialEq, Debug)]
pub struct Values {
    /// The id of the attribute list.
    pub list: u64,
    /// The values, in the order of the names in the attribute list.
    pub values: Vec<Value>,
}

/// The arguments of a GetItem, PutItem, UpdateItem or DeleteItem request.
#[derive(Clone, PartialEq, Debug)]
pub struct ItemRequest {
    /// The `TableName` of the request.
    pub table: String,
    /// The encoded primary key.
    pub key: Bytes,
    /// The item's non-key values. Present only for PutItem.
    pub values: Option<Values>,
    /// The optional parameters, including expressions.
    pub options: Options,
}

/// The arguments of a Query or Scan request.
#[derive(Clone, PartialEq, Debug)]
pub struct PageRequest {
    /// The `TableName` of the request.
    pub table: String,
    /// The key condition, which a valid Query must have. Always `None` for a Scan.
    pub key_condition: Option<KeyCondition>,
    /// The optional parameters, including expressions.
    pub options: Options,
}

/// The keys that a BatchGetItem request reads from one table.
#[derive(Clone, PartialEq, Debug)]
pub struct TableKeys {
    /// The name of the table to read from.
    pub table: String,
    /// Whether the reads are strongly consistent (`ConsistentRead`).
    pub consistent_read: bool,
    /// The decoded `ProjectionExpression`.
    pub projection: Option<Projection>,
    /// The encoded primary keys.
    pub keys: Vec<Bytes>,
}

/// The writes of a BatchWriteItem request to one table.
#[derive(Clone, PartialEq, Debug)]
pub struct TableWrites {
    /// The name of the table to write to.
    pub table: String,
    /// The encoded primary key of each write, with the item's values for a put or `None` for a delete.
    pub writes: Vec<(Bytes, Option<Values>)>,
}

/// One read of a TransactGetItems request.
#[derive(Clone, PartialEq, Debug)]
pub struct TransactionGet {
    /// The name of the table to read from.
    pub table: String,
    /// The encoded primary key.
    pub key: Bytes,
    /// The decoded `ProjectionExpression`.
    pub projection: Option<Projection>,
}

/// The action that a write transaction performs on one item.
#[derive(Clone, PartialEq, Debug)]
pub enum TransactionAction {
    /// Creates or replaces the item with these values.
    Put(Values),
    /// Deletes the item.
    Delete,
    /// Applies an update expression to the item.
    Update(Update),
    /// Only evaluates the condition (`ConditionCheck`).
    Check,
}

/// One write of a TransactWriteItems request.
#[derive(Clone, PartialEq, Debug)]
pub struct TransactionWrite {
    /// The name of the table to write to.
    pub table: String,
    /// The encoded primary key.
    pub key: Bytes,
    /// The action to perform on the item.
    pub action: TransactionAction,
    /// The decoded `ConditionExpression`.
    pub condition: Option<Condition>,
    /// Whether `ReturnValuesOnConditionCheckFailure` is `ALL_OLD`.
    pub old_item_on_failure: bool,
}

/// A decoded DAX request, with one variant for each method.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Authenticates the connection.
    AuthorizeConnection(Authorization),
    /// Reads several items from one or more tables.
    BatchGetItem(Vec<TableKeys>, Options),
    /// Puts or deletes several items in one or more tables.
    BatchWriteItem(Vec<TableWrites>, Options),
    /// Looks up the names in the attribute list with this id.
    DefineAttributeList(u64),
    /// Looks up or assigns the id of the attribute list with these names.
    DefineAttributeListId(Vec<String>),
    /// Looks up the key schema of the table with this name.
    DefineKeySchema(String),
    /// Deletes one item.
    DeleteItem(ItemRequest),
    /// Lists the endpoints of the DAX cluster's nodes.
    Endpoints,
    /// Reads one item.
    GetItem(ItemRequest),
    /// Creates or replaces one item.
    PutItem(ItemRequest),
    /// Reads a page of the items that match a key condition.
    Query(PageRequest),
    /// Reads a page of all items in a table or index.
    Scan(PageRequest),
    /// Reads several items atomically.
    TransactGetItems(Vec<TransactionGet>, Options),
    /// Writes several items atomically.
    TransactWriteItems(Vec<TransactionWrite>, Options),
    /// Applies an update expression to one item.
    UpdateItem(ItemRequest),
}

impl Request {
    /// Decodes a request from its method and its framed arguments.
    pub fn read(method: Method, arguments: &[Bytes]) -> Result<Request, WireError> {
        let argument = |index: usize| arguments.get(index).map(|bytes| Reader::new(bytes)).ok_or(WireError::Truncated);
        let options = |index: usize| read_options(argument(index)?.rest());
        let table = || argument(0)?.name().map(str::to_owned);
        let item = |options_index| {
            let (table, key) = (table()?, argument(1)?.bytes()?);
            let values = if method == Method::PutItem { Some(read_values(&argument(2)?.bytes()?)?) } else { None };
            Ok::<_, WireError>(ItemRequest { table, key, values, options: options(options_index)? })
        };
        Ok(match method {
            Method::AuthorizeConnection => Request::AuthorizeConnection(Authorization {
                access_key: argument(0)?.name()?.to_owned(),
                signature: argument(1)?.name()?.to_owned(),
                string_to_sign: argument(2)?.name()?.to_owned(),
                session_token: argument(3)?.unless_null(|token| token.name().map(str::to_owned))?,
            }),
            Method::BatchGetItem => Request::BatchGetItem(argument(0)?.map_of(read_table_keys)?, options(1)?),
            Method::BatchWriteItem => Request::BatchWriteItem(argument(0)?.map_of(read_table_writes)?, options(1)?),
            Method::DefineAttributeList => Request::DefineAttributeList(argument(0)?.unsigned()?),
            Method::DefineAttributeListId => Request::DefineAttributeListId(read_names(argument(0)?)?),
            Method::DefineKeySchema => Request::DefineKeySchema(table()?),
            Method::DeleteItem => Request::DeleteItem(item(2)?),
            Method::Endpoints => Request::Endpoints,
            Method::GetItem => Request::GetItem(item(2)?),
            Method::PutItem => Request::PutItem(item(3)?),
            Method::Query => {
                let key_condition = argument(1)?.unless_null(|condition| read_key_condition(&condition.bytes()?))?;
                Request::Query(PageRequest { table: table()?, key_condition, options: options(2)? })
            }
            Method::Scan => Request::Scan(PageRequest { table: table()?, key_condition: None, options: options(1)? }),
            Method::TransactGetItems => Request::TransactGetItems(read_gets(arguments)?, options(3)?),
            Method::TransactWriteItems => Request::TransactWriteItems(read_writes(arguments)?, options(8)?),
            Method::UpdateItem => Request::UpdateItem(item(2)?),
        })
    }

    /// Returns the names of the tables that the request refers to. A name may occur more than once.
    pub fn tables(&self) -> Vec<&str> {
        match self {
            Request::AuthorizeConnection(_)
            | Request::DefineAttributeList(_)
            | Request::DefineAttributeListId(_)
            | Request::Endpoints => Vec::new(),
            Request::DefineKeySchema(table) => vec![table],
            Request::DeleteItem(item) | Request::GetItem(item) | Request::PutItem(item) | Request::UpdateItem(item) => {
                vec![&item.table]
            }
            Request::Query(page) | Request::Scan(page) => vec![&page.table],
            Request::BatchGetItem(tables, _) => tables.iter().map(|keys| &*keys.table).collect(),
            Request::BatchWriteItem(tables, _) => tables.iter().map(|writes| &*writes.table).collect(),
            Request::TransactGetItems(gets, _) => gets.iter().map(|get| &*get.table).collect(),
            Request::TransactWriteItems(writes, _) => writes.iter().map(|write| &*write.table).collect(),
        }
    }

    /// Returns the ids of the attribute lists that the request's items refer to.
    pub fn attribute_lists(&self) -> BTreeSet<u64> {
        let of_batch = |writes: &TableWrites| -> Vec<u64> {
            writes.writes.iter().filter_map(|(_, values)| Some(values.as_ref()?.list)).collect()
        };
        match self {
            Request::PutItem(item) => item.values.iter().map(|values| values.list).collect(),
            Request::BatchWriteItem(tables, _) => tables.iter().flat_map(of_batch).collect(),
            Request::TransactWriteItems(writes, _) => {
                let put = |write: &TransactionWrite| match &write.action {
                    TransactionAction::Put(values) => Some(values.list),
                    _ => None,
                };
                writes.iter().filter_map(put).collect()
            }
            _ => BTreeSet::new(),
        }
    }
}

impl<'b> Reader<'b> {
    fn unless_null<T>(
        &mut self,
        read: impl FnOnce(&mut Reader<'b>) -> Result<T, WireError>,
    ) -> Result<Option<T>, WireError> {
        if self.null()? { Ok(None) } else { read(self).map(Some) }
    }

    fn array_all<T>(&mut self, read: impl Fn(&mut Reader<'b>) -> Result<T, WireError>) -> Result<Vec<T>, WireError> {
        (0..self.array()?).map(|_| read(self)).collect()
    }

    /// Reads a map by calling `read` once for each entry. `read` must consume both the key and the value.
    fn map_of<T>(&mut self, read: impl Fn(&mut Reader<'b>) -> Result<T, WireError>) -> Result<Vec<T>, WireError> {
        (0..self.map()?).map(|_| read(self)).collect()
    }
}

fn read_values(bytes: &[u8]) -> Result<Values, WireError> {
    let mut reader = Reader::new(bytes);
    let (list, mut values) = (reader.unsigned()?, Vec::new());
    let mut item_bytes = 0;
    while !reader.rest().is_empty() {
        let value = value::read(&mut reader)?;
        item_bytes += value_size(&value);
        if item_bytes > ITEM_BYTES_MAX {
            return Err(WireError::ItemTooLarge);
        }
        values.push(value);
    }
    Ok(Values { list, values })
}

/// Decodes and validates the attribute names of a DefineAttributeListId request.
fn read_names(mut reader: Reader<'_>) -> Result<Vec<String>, WireError> {
    // Reject a list of attribute names that is larger than the item size limit, because no item could have all those
    // names.
    if reader.rest().len() > ITEM_BYTES_MAX {
        return Err(WireError::TooLong { max: ITEM_BYTES_MAX });
    }
    let names = reader.array_all(|name| name.name().map(str::to_owned))?;
    names.iter().try_for_each(|name| check_name(name)).map_err(ValueError::from)?;
    if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        return Err(WireError::Unexpected("an attribute list contains a duplicate name"));
    }
    Ok(names)
}

fn read_table_keys(reader: &mut Reader<'_>) -> Result<TableKeys, WireError> {
    let table = reader.name()?.to_owned();
    reader.array_of(3)?;
    let consistent_read = reader.flag()?;
    let projection = reader.unless_null(|projection| read_projection(&projection.bytes()?))?;
    Ok(TableKeys { table, consistent_read, projection, keys: reader.array_all(Reader::bytes)? })
}

fn read_table_writes(reader: &mut Reader<'_>) -> Result<TableWrites, WireError> {
    let table = reader.name()?.to_owned();
    let mut writes = Vec::new();
    for _ in 0..reader.array()?.div_ceil(2) {
        writes.push((reader.bytes()?, reader.unless_null(|values| read_values(&values.bytes()?))?));
    }
    Ok(TableWrites { table, writes })
}

/// The arguments of a transaction request, which are parallel arrays with one element for each item.
struct Columns<'b> {
    arguments: &'b [Bytes],
    rows: usize,
}

impl<'b> Columns<'b> {
    fn column<T>(
        &self,
        index: usize,
        read: impl Fn(&mut Reader<'b>) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let mut reader = self.arguments.get(index).map(|bytes| Reader::new(bytes)).ok_or(WireError::Truncated)?;
        let column = reader.array_all(read)?;
        if column.len() == self.rows {
            Ok(column)
        } else {
            Err(WireError::Unexpected("the argument arrays of a transaction differ in length"))
        }
    }

    /// Reads one of a transaction's parallel argument arrays. Either the whole array or individual elements may be
    /// null.
    fn optional<T>(
        &self,
        index: usize,
        read: impl Fn(&mut Reader<'b>) -> Result<T, WireError>,
    ) -> Result<Vec<Option<T>>, WireError> {
        let is_null = self.arguments.get(index).is_some_and(|bytes| Reader::new(bytes).null() == Ok(true));
        if is_null {
            return Ok((0..self.rows).map(|_| None).collect());
        }
        self.column(index, |reader| reader.unless_null(&read))
    }
}

fn read_gets(arguments: &[Bytes]) -> Result<Vec<TransactionGet>, WireError> {
    let tables = arguments.first().map(|bytes| Reader::new(bytes).array_all(|name| name.name().map(str::to_owned)));
    let tables = tables.ok_or(WireError::Truncated)??;
    let columns = Columns { arguments, rows: tables.len() };
    let keys = columns.column(1, Reader::bytes)?;
    let projections = columns.optional(2, |projection| read_projection(&projection.bytes()?))?;
    let gets = tables.into_iter().zip(keys).zip(projections);
    Ok(gets.map(|((table, key), projection)| TransactionGet { table, key, projection }).collect())
}

fn read_writes(arguments: &[Bytes]) -> Result<Vec<TransactionWrite>, WireError> {
    let operations = arguments.first().map(|bytes| Reader::new(bytes).array_all(Reader::unsigned));
    let operations = operations.ok_or(WireError::Truncated)??;
    let columns = Columns { arguments, rows: operations.len() };
    let tables = columns.column(1, |name| name.name().map(str::to_owned))?;
    let keys = columns.column(2, Reader::bytes)?;
    let values = columns.optional(3, |values| read_values(&values.bytes()?))?;
    // Argument 4 is skipped: it holds `ReturnValues`, which transactions do not support.
    let on_failure = columns.optional(5, Reader::unsigned)?;
    let repeated_bytes = Cell::new(0);
    let conditions = columns
        .optional(6, |condition| read_condition_counting(&condition.bytes()?, Kind::Condition, &repeated_bytes))?;
    let updates = columns.optional(7, |update| read_update_counting(&update.bytes()?, &repeated_bytes))?;
    let mut writes = Vec::new();
    let changes = values.into_iter().zip(updates);
    let conditions = on_failure.into_iter().zip(conditions);
    for ((operation, (table, key)), (change, (on_failure, condition))) in
        operations.into_iter().zip(tables.into_iter().zip(keys)).zip(changes.zip(conditions))
    {
        let action = match (operation, change) {
            (PUT, (Some(values), _)) => TransactionAction::Put(values),
            (DELETE, _) => TransactionAction::Delete,
            (UPDATE, (_, Some(update))) => TransactionAction::Update(update),
            (CHECK, _) => TransactionAction::Check,
            _ => return Err(WireError::Unexpected("unknown or incomplete write in a transaction")),
        };
        writes.push(TransactionWrite {
            table,
            key,
            action,
            condition,
            old_item_on_failure: on_failure == Some(ALL_OLD),
        });
    }
    Ok(writes)
}

/// The operation code of a put in TransactWriteItems. The codes of the other operations follow.
const PUT: u64 = 2;
const DELETE: u64 = 7;
const UPDATE: u64 = 9;
const CHECK: u64 = 12;
/// The code for `ALL_OLD` in `ReturnValuesOnConditionCheckFailure`.
const ALL_OLD: u64 = 2;
