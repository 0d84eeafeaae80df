//! Requests of the accelerator's clients: reads them, has the operation carried out, writes the reply.

use crate::{
    authorization::Rights, dynamodb::OperationHandler, gateway::Gateway, request_id::RequestId,
    request_memory::RequestMemory, service::Call,
};
use bytes::Bytes;
use stator_api::{
    ApiError, Operation, Wire,
    error_table::Refused,
    operation::{
        DeleteItem, GetItem, PutItem, Query, Scan, UpdateItem,
        dax::{self, DaxItem, DaxPages, References, Reply, tables_of},
    },
};
use stator_catalog::{Catalog, KeySchema, TableDescription};
use stator_changelog::ChangedBy;
use stator_cluster::{Accelerators, Deadline};
use stator_dax::{ItemRequest, Method, PageRequest, Request};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

/// Takes writes. Clients send them to such nodes only, so all nodes say it.
const LEADER: u64 = 1;
/// How often a reply is written again because it needs further attribute lists. Once is enough, unless the node forgets them meanwhile.
const WRITTEN_MAX: usize = 5;

/// A request with what is known of it, for metrics and log.
pub(super) struct Asked {
    /// `None`: the request could not be read so far.
    pub method: Option<Method>,
    is_python: bool,
    pub table: Option<Arc<TableDescription>>,
    /// The error's name and status, once the request is refused.
    pub refusal: Option<(&'static str, u16)>,
}

impl Asked {
    pub fn new(method: Option<Method>, is_python: bool) -> Asked {
        Asked { method, is_python, table: None, refusal: None }
    }

    /// The reply to the request, whatever comes of it.
    pub async fn answer(&mut self, gateway: &Gateway, call: &Call<'_>, arguments: &[Bytes]) -> Vec<u8> {
        gateway.attribute_lists.forget_if_cleared();
        let mut schemas = Vec::new();
        let answering = self.carry_out(gateway, call, arguments, &mut schemas);
        let outcome = gateway.catch_panic(call.id, answering).await.unwrap_or_else(|| Err(ApiError::internal()));
        let error = match outcome {
            Ok(reply) => return reply,
            Err(error) => gateway.what_is_missing(call, Wire::from(error.clone()).status).unwrap_or(error),
        };
        let deadline = gateway.deadline_in(gateway.settings.request_time_max);
        for _ in 0..WRITTEN_MAX {
            let unknown = match self.try_refuse(gateway, call.id, error.clone(), &schemas) {
                Ok(reply) => return reply,
                Err(unknown) => unknown,
            };
            for names in unknown {
                // Without a number for its names, an item cannot be shown.
                if define(gateway, call, names, deadline).await.is_err() {
                    return self.refuse(gateway, call.id, error);
                }
            }
        }
        self.refuse(gateway, call.id, error)
    }

    /// A refusal without the items that belong to it.
    pub fn refuse(&mut self, gateway: &Gateway, id: &RequestId, error: ApiError) -> Vec<u8> {
        self.try_refuse(gateway, id, error, &[]).unwrap_or_default()
    }

    fn try_refuse(
        &mut self,
        gateway: &Gateway,
        id: &RequestId,
        error: ApiError,
        schemas: &[KeySchema],
    ) -> Result<Vec<u8>, BTreeSet<Vec<String>>> {
        let is_write = self.method.and_then(operation).is_some_and(is_write);
        let schemas: Vec<&KeySchema> = schemas.iter().collect();
        let refused = Refused { is_write, is_python: self.is_python, request_id: id.as_str(), schemas: &schemas };
        let (refusal, reply) = refused.reply(error, &gateway.attribute_lists);
        self.refusal = Some(refusal);
        reply.finish()
    }

    async fn carry_out(
        &mut self,
        gateway: &Gateway,
        call: &Call<'_>,
        arguments: &[Bytes],
        schemas: &mut Vec<KeySchema>,
    ) -> Result<Vec<u8>, ApiError> {
        call.admitted()?;
        let method = self.method.ok_or(ApiError::UnknownOperation)?;
        let mut memory = RequestMemory::new(gateway);
        memory.reserve(stator_api::memory::of_dax(arguments)).await?;
        let request = dax::read(method, arguments)?;
        let mut handler = OperationHandler {
            operation: operation(method).unwrap_or(Operation::DescribeTable),
            gateway,
            door: &*gateway.dax_door,
            call,
            body: b"",
            deadline: gateway.deadline_in(gateway.settings.request_time_max),
            writer: ChangedBy::at(0),
            table: &mut self.table,
            pieces: Vec::new(),
            out: Vec::new(),
        };
        let references = find_references(&mut handler, &request).await.map_err(|error| match error {
            // Nothing was done yet, so a write may be sent again.
            ApiError::Internal(_) => ApiError::unavailable(),
            error => error,
        })?;
        memory.reserve(attribute_names_bytes(&request, &references) * stator_api::memory::COPIES).await?;
        if let Request::TransactWriteItems(writes, _) = &request {
            schemas.extend(writes.iter().filter_map(|write| references.schema(&write.table).cloned()));
        }
        let reply = answer(&mut handler, &request, &references).await?;
        call.reply_memory.reserve_reply(reply.len())?;
        Ok(reply)
    }
}

/// DynamoDB's operation; `None`: it is a question about names.
fn operation(method: Method) -> Option<Operation> {
    Some(match method {
        Method::BatchGetItem => Operation::BatchGetItem,
        Method::BatchWriteItem => Operation::BatchWriteItem,
        Method::DeleteItem => Operation::DeleteItem,
        Method::GetItem => Operation::GetItem,
        Method::PutItem => Operation::PutItem,
        Method::Query => Operation::Query,
        Method::Scan => Operation::Scan,
        Method::TransactGetItems => Operation::TransactGetItems,
        Method::TransactWriteItems => Operation::TransactWriteItems,
        Method::UpdateItem => Operation::UpdateItem,
        Method::AuthorizeConnection
        | Method::DefineAttributeList
        | Method::DefineAttributeListId
        | Method::DefineKeySchema
        | Method::Endpoints => return None,
    })
}

fn is_write(operation: Operation) -> bool {
    matches!(
        operation,
        Operation::BatchWriteItem
            | Operation::DeleteItem
            | Operation::PutItem
            | Operation::TransactWriteItems
            | Operation::UpdateItem
    )
}

/// The most bytes of names that the items of the request take from their attribute lists.
fn attribute_names_bytes(request: &Request, references: &References) -> usize {
    let items = match request {
        Request::BatchWriteItem(tables, _) => tables.iter().map(|table| table.writes.len()).sum::<usize>(),
        Request::TransactWriteItems(writes, _) => writes.len(),
        _ => 1,
    };
    let lists = references.lists.values().map(|names| names.iter().map(|name| name.len()).sum::<usize>());
    items * lists.max().unwrap_or(0)
}

/// The tables and attribute lists that the request names.
async fn find_references(handler: &mut OperationHandler<'_>, request: &Request) -> Result<References, ApiError> {
    let mut references = References::default();
    for table in tables_of(request)? {
        references.tables.insert(table.name.clone(), handler.look_up_table(&table).await?);
    }
    for id in request.attribute_lists() {
        references.lists.insert(id, handler.gateway.attribute_lists.names(id, handler.deadline).await?);
    }
    Ok(references)
}

async fn answer(
    handler: &mut OperationHandler<'_>,
    request: &Request,
    references: &References,
) -> Result<Vec<u8>, ApiError> {
    let gateway = handler.gateway;
    match request {
        Request::AuthorizeConnection(_) | Request::Endpoints => Err(ApiError::internal()),
        Request::DefineAttributeList(id) => {
            let names = gateway.attribute_lists.names(*id, handler.deadline).await?;
            write(handler, |reply| {
                reply.array(names.len());
                names.iter().for_each(|name| reply.text(name));
                Ok(())
            })
            .await
        }
        Request::DefineAttributeListId(names) => {
            let id = define(gateway, handler.call, names.clone(), handler.deadline).await?;
            write(handler, |reply| {
                reply.whole(id);
                Ok(())
            })
            .await
        }
        Request::DefineKeySchema(_) => {
            let table = references.tables.values().next().ok_or_else(ApiError::no_such_table)?;
            let key: Vec<_> = std::iter::once(&table.key.hash).chain(&table.key.range).collect();
            write(handler, |reply| {
                reply.map(key.len());
                key.iter().for_each(|attribute| {
                    reply.text(&attribute.name);
                    reply.text(attribute.key_type.name());
                });
                Ok(())
            })
            .await
        }
        Request::DeleteItem(asked) => one_item::<DeleteItem>(handler, asked, references).await,
        Request::GetItem(asked) => one_item::<GetItem>(handler, asked, references).await,
        Request::PutItem(asked) => one_item::<PutItem>(handler, asked, references).await,
        Request::UpdateItem(asked) => one_item::<UpdateItem>(handler, asked, references).await,
        Request::Query(asked) => many_items::<Query>(handler, asked, references).await,
        Request::Scan(asked) => many_items::<Scan>(handler, asked, references).await,
        Request::BatchGetItem(asked, options) => {
            let input = dax::batch_get(asked, options, references)?;
            let (tables, outcomes) = handler.read_batch(&input).await?;
            write(handler, |reply| dax::reply_to_batch_get(&input, asked, &tables, &outcomes, reply)).await
        }
        Request::BatchWriteItem(asked, options) => {
            let input = dax::batch_write(asked, options, references)?;
            let (tables, outcomes) = handler.write_batch(&input).await?;
            write(handler, |reply| dax::reply_to_batch_write(&input, &tables, &outcomes, reply)).await
        }
        Request::TransactGetItems(asked, options) => {
            let input = dax::transact_get(asked, options, references)?;
            let (tables, got) = handler.transact_get(&input).await?;
            write(handler, |reply| dax::reply_to_transact_get(&input, asked, &tables, &got, reply)).await
        }
        Request::TransactWriteItems(asked, options) => {
            let input = dax::transact_write(asked, options, references)?;
            let (tables, outcome) = handler.transact_write(&input).await?;
            write(handler, |reply| {
                dax::reply_to_transact_write(&input, &tables, &outcome, reply);
                Ok(())
            })
            .await
        }
    }
}

async fn one_item<T: DaxItem>(
    handler: &mut OperationHandler<'_>,
    asked: &ItemRequest,
    references: &References,
) -> Result<Vec<u8>, ApiError> {
    let input = T::checked(asked, references)?;
    let (table, outcome) = handler.one_item(&input).await?;
    let answer = outcome?;
    write(handler, |reply| input.reply(asked, &table, &answer, reply)).await
}

async fn many_items<T: DaxPages>(
    handler: &mut OperationHandler<'_>,
    asked: &PageRequest,
    references: &References,
) -> Result<Vec<u8>, ApiError> {
    let input = T::checked(asked, references)?;
    let (table, paging) = handler.many_items(&input).await?;
    write(handler, |reply| paging.reply_to_dax(asked, &table, reply)).await
}

/// The id of an attribute list. A new list counts towards the caller's quota.
async fn define(gateway: &Gateway, call: &Call<'_>, names: Vec<String>, deadline: Deadline) -> Result<u64, ApiError> {
    let caller = Rights { gateway, call }.principal(&gateway.tables.catalog())?;
    gateway.attribute_lists.define(names, caller.as_ref(), deadline).await
}

/// Writes a reply, again if attribute lists in it had no number yet.
async fn write(
    handler: &OperationHandler<'_>,
    write: impl Fn(&mut Reply<'_>) -> Result<(), ApiError>,
) -> Result<Vec<u8>, ApiError> {
    let gateway = handler.gateway;
    let written = || -> Result<Result<Vec<u8>, BTreeSet<Vec<String>>>, ApiError> {
        let mut reply = Reply::new(&gateway.attribute_lists);
        write(&mut reply)?;
        Ok(reply.finish())
    };
    for _ in 0..WRITTEN_MAX {
        let unknown = match written()? {
            Ok(reply) => return Ok(reply),
            Err(unknown) => unknown,
        };
        for names in unknown {
            let defined = define(gateway, handler.call, names, handler.deadline).await;
            defined.map_err(|error| reply_error(handler.operation, error))?;
        }
    }
    Err(ApiError::internal())
}

/// The error for an operation that succeeded, but whose reply needs an attribute list that could not be defined.
///
/// A write gets an internal error, because no DAX client retries a write after one (see [`Refused`]). The Python client
/// retries after a `ValidationException`, which would apply the write again.
fn reply_error(operation: Operation, cause: ApiError) -> ApiError {
    match operation {
        // Some of its items may be unprocessed.
        Operation::BatchWriteItem => ApiError::internal(),
        _ if is_write(operation) => ApiError::Internal(format!(
            "The write was applied, so do not repeat it. Its return values cannot be sent: {cause}"
        )),
        _ => cause,
    }
}

/// The reply that names all nodes.
pub(super) fn endpoints(accelerators: &Accelerators, catalog: &Catalog) -> Vec<u8> {
    let mut reply = Reply::new(&NoItems);
    let nodes = accelerators.told(catalog);
    reply.array(nodes.len());
    for (node, address) in nodes {
        let ip = address.ip().to_canonical();
        reply.map(7);
        reply.whole(0);
        reply.whole(node.0);
        reply.whole(1);
        reply.text(&ip.to_string());
        reply.whole(2);
        match ip {
            IpAddr::V4(ip) => reply.bytes(&ip.octets()),
            IpAddr::V6(ip) => reply.bytes(&ip.octets()),
        }
        reply.whole(3);
        reply.whole(address.port().into());
        reply.whole(4);
        reply.whole(LEADER);
        // Zone, and the session of the leader, which nobody looks at.
        reply.whole(5);
        reply.text("");
        reply.whole(6);
        reply.whole(0);
    }
    reply.finish().unwrap_or_default()
}

/// Of replies without items.
struct NoItems;

impl dax::ListIds for NoItems {
    fn id(&self, _names: &[&str]) -> Option<u64> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_whose_reply_exceeds_the_quota_is_reported_as_applied() {
        let quota = || ApiError::Validation("the limit is reached".to_owned());
        let ApiError::Internal(text) = reply_error(Operation::UpdateItem, quota()) else {
            panic!("clients would retry")
        };
        assert!(text.starts_with("The write was applied") && text.ends_with("the limit is reached"), "{text}");
        assert!(matches!(reply_error(Operation::GetItem, quota()), ApiError::Validation(_)));
    }
}
