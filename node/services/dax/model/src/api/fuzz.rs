//! Entry point for fuzzing the conversion of DAX requests into partition commands.

use crate::{
    api::data,
    protocol::{ItemRequest, Method, Request},
};
use bytes::Bytes;
use stator_catalog::KeySpan;
use stator_commands::Command;
use stator_dynamodb_model::api::{
    ApiError,
    fuzz::{batch, table},
    operation::{DeleteItem, GetItem, ManyItems, PutItem, Query, Scan, Tables, UpdateItem},
};
use std::sync::Arc;

/// Parses a DAX request and returns the partition commands that it produces. For fuzzing, the last decimal digit of an
/// attribute list id gives the number of attribute names in that list.
pub fn read_dax(method: Method, arguments: &[Bytes]) -> Result<Vec<Command>, ApiError> {
    let request = data::read(method, arguments)?;
    let names = |id: &u64| (0..id % 10).map(|number| format!("a{number}")).collect();
    let lists = request.attribute_lists().iter().map(|id| (*id, names(id))).collect();
    let tables: Tables = [table()].into_iter().map(|table| (table.name.clone(), Arc::new(table))).collect();
    let references = data::References { tables, lists };
    let (table, tables) = (&table(), &references.tables);
    match &request {
        Request::GetItem(input) => one_dax::<GetItem>(input, &references),
        Request::PutItem(input) => one_dax::<PutItem>(input, &references),
        Request::UpdateItem(input) => one_dax::<UpdateItem>(input, &references),
        Request::DeleteItem(input) => one_dax::<DeleteItem>(input, &references),
        Request::Query(input) => {
            let paging = <Query as data::DaxPages>::checked(input, &references)?.paging(table)?;
            Ok(vec![paging.page(KeySpan::ALL)])
        }
        Request::Scan(input) => {
            let paging = <Scan as data::DaxPages>::checked(input, &references)?.paging(table)?;
            Ok(vec![paging.page(KeySpan::ALL)])
        }
        Request::BatchGetItem(input, options) => {
            data::batch_get(input, options, &references)?.commands(tables).map(batch)
        }
        Request::BatchWriteItem(input, options) => {
            data::batch_write(input, options, &references)?.commands(tables).map(batch)
        }
        Request::TransactGetItems(input, options) => {
            data::transact_get(input, options, &references)?.gets(tables).map(|_| Vec::new())
        }
        Request::TransactWriteItems(input, options) => {
            data::transact_write(input, options, &references)?.writes(tables).map(|_| Vec::new())
        }
        Request::AuthorizeConnection(_)
        | Request::DefineAttributeList(_)
        | Request::DefineAttributeListId(_)
        | Request::DefineKeySchema(_)
        | Request::Endpoints => Ok(Vec::new()),
    }
}

fn one_dax<T: data::DaxItem>(input: &ItemRequest, references: &data::References) -> Result<Vec<Command>, ApiError> {
    Ok(vec![T::checked(input, references)?.command(&table())?.command])
}
