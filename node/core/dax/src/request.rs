//! Requests as far as they can be read without their tables: keys are strings of bytes, and values have no names.

use crate::{
    cbor::{Reader, WireError},
    expression::{read_condition_counting, read_key_condition, read_projection, read_update_counting},
    message::Method,
    options::{Options, read_options},
    value,
};
use bytes::Bytes;
use stator_expression::{Condition, KeyCondition, Kind, Projection, Update};
use stator_item::{
    Value, ValueError,
    size::{ITEM_BYTES_MAX, value_size},
    value::check_name,
};
use std::{cell::Cell, collections::BTreeSet};

/// Who says that he sends the requests of a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Authorization {
    pub access_key: String,
    pub signature: String,
    pub string_to_sign: String,
    pub session_token: Option<String>,
}

/// The values of an item but those of its key, and the id of the list that has their names.
#[derive(Clone, PartialEq, Debug)]
pub struct Values {
    pub list: u64,
    pub values: Vec<Value>,
}

/// GetItem, PutItem, UpdateItem or DeleteItem.
#[derive(Clone, PartialEq, Debug)]
pub struct ItemRequest {
    pub table: String,
    pub key: Bytes,
    /// Of a put.
    pub values: Option<Values>,
    pub options: Options,
}

/// Query or Scan.
#[derive(Clone, PartialEq, Debug)]
pub struct PageRequest {
    pub table: String,
    /// Of a Query, which must have one.
    pub key_condition: Option<KeyCondition>,
    pub options: Options,
}

/// What a BatchGetItem asks of one table.
#[derive(Clone, PartialEq, Debug)]
pub struct TableKeys {
    pub table: String,
    pub consistent_read: bool,
    pub projection: Option<Projection>,
    pub keys: Vec<Bytes>,
}

/// What a BatchWriteItem does to one table: puts with values, deletes without.
#[derive(Clone, PartialEq, Debug)]
pub struct TableWrites {
    pub table: String,
    pub writes: Vec<(Bytes, Option<Values>)>,
}

/// One item of a TransactGetItems.
#[derive(Clone, PartialEq, Debug)]
pub struct TransactionGet {
    pub table: String,
    pub key: Bytes,
    pub projection: Option<Projection>,
}

/// What a transaction does with an item.
#[derive(Clone, PartialEq, Debug)]
pub enum TransactionAction {
    Put(Values),
    Delete,
    Update(Update),
    Check,
}

/// One item of a TransactWriteItems.
#[derive(Clone, PartialEq, Debug)]
pub struct TransactionWrite {
    pub table: String,
    pub key: Bytes,
    pub action: TransactionAction,
    pub condition: Option<Condition>,
    pub old_item_on_failure: bool,
}

/// A request, by its method.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    AuthorizeConnection(Authorization),
    BatchGetItem(Vec<TableKeys>, Options),
    BatchWriteItem(Vec<TableWrites>, Options),
    DefineAttributeList(u64),
    DefineAttributeListId(Vec<String>),
    DefineKeySchema(String),
    DeleteItem(ItemRequest),
    Endpoints,
    GetItem(ItemRequest),
    PutItem(ItemRequest),
    Query(PageRequest),
    Scan(PageRequest),
    TransactGetItems(Vec<TransactionGet>, Options),
    TransactWriteItems(Vec<TransactionWrite>, Options),
    UpdateItem(ItemRequest),
}

impl Request {
    /// Reads the arguments of a method.
    pub fn read(method: Method, arguments: &[Bytes]) -> Result<Request, WireError> {
        let argument = |place: usize| arguments.get(place).map(|bytes| Reader::new(bytes)).ok_or(WireError::Truncated);
        let options = |place: usize| read_options(argument(place)?.rest());
        let table = || argument(0)?.name().map(str::to_owned);
        let item = |options_place| {
            let (table, key) = (table()?, argument(1)?.bytes()?);
            let values = if method == Method::PutItem { Some(read_values(&argument(2)?.bytes()?)?) } else { None };
            Ok::<_, WireError>(ItemRequest { table, key, values, options: options(options_place)? })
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

    /// The tables that the request names, with repetitions.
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

    /// The attribute lists that the request's values refer to.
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

    /// A map from names, each of whose entries is read from its name on.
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

/// The names of a new attribute list.
fn read_names(mut reader: Reader<'_>) -> Result<Vec<String>, WireError> {
    // No item could have them all.
    if reader.rest().len() > ITEM_BYTES_MAX {
        return Err(WireError::TooLong { max: ITEM_BYTES_MAX });
    }
    let names = reader.array_all(|name| name.name().map(str::to_owned))?;
    names.iter().try_for_each(|name| check_name(name)).map_err(ValueError::from)?;
    if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        return Err(WireError::Unexpected("a name twice"));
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

/// Arrays with an element for each item of a transaction.
struct Columns<'b> {
    arguments: &'b [Bytes],
    rows: usize,
}

impl<'b> Columns<'b> {
    fn column<T>(
        &self,
        place: usize,
        read: impl Fn(&mut Reader<'b>) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let mut reader = self.arguments.get(place).map(|bytes| Reader::new(bytes)).ok_or(WireError::Truncated)?;
        let column = reader.array_all(read)?;
        if column.len() == self.rows { Ok(column) } else { Err(WireError::Unexpected("arrays of unequal lengths")) }
    }

    /// The same of a column that may be null as a whole, or for some.
    fn optional<T>(
        &self,
        place: usize,
        read: impl Fn(&mut Reader<'b>) -> Result<T, WireError>,
    ) -> Result<Vec<Option<T>>, WireError> {
        let is_null = self.arguments.get(place).is_some_and(|bytes| Reader::new(bytes).null() == Ok(true));
        if is_null {
            return Ok((0..self.rows).map(|_| None).collect());
        }
        self.column(place, |reader| reader.unless_null(&read))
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
    // The fourth is for `ReturnValues`, which transactions do not have.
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
            _ => return Err(WireError::Unexpected("an unknown write")),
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

/// Writes of a transaction.
const PUT: u64 = 2;
const DELETE: u64 = 7;
const UPDATE: u64 = 9;
const CHECK: u64 = 12;
/// `ReturnValuesOnConditionCheckFailure`.
const ALL_OLD: u64 = 2;
