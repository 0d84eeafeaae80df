//! Names the nodes of a request's partition in the reply, for clients that route by partition. See
//! `docs/design/routing.md`.

use super::{OperationHandler, fan_out::consistency};
use http::{HeaderName, HeaderValue, Response};
use stator_aws::route_hint::{ROUTE_HEADER, RouteHint};
use stator_catalog::TableDescription;
use stator_dynamodb_api::operation::{Paging, ReadConsistency};
use stator_gateway::ReplyBody;
use stator_item::Token;

const HEADER: HeaderName = HeaderName::from_static(ROUTE_HEADER);

/// Returns the hint for a request to the partition that owns `token`. Returns `None` unless the client has opted in and
/// this node forwards such requests. The request must already be authorized for the table.
pub(super) fn for_token(
    handler: &OperationHandler<'_>,
    table: &TableDescription,
    token: Token,
    read: ReadConsistency,
) -> Option<HeaderValue> {
    if !handler.call.head.headers.contains_key(HEADER) {
        return None;
    }
    let tables = &handler.gateway.tables;
    let (route, catalog) = (tables.direct_route(table.id, token, consistency(read))?, tables.catalog());
    let addresses = route.nodes.iter().map(|node| Some(catalog.node(*node)?.info.client_address.clone()));
    let hint = RouteHint {
        tokens: route.tokens.first..=route.tokens.last,
        key: table.key.hash.name.clone(),
        nodes: addresses.collect::<Option<_>>()?,
    };
    HeaderValue::try_from(hint.to_string()).ok()
}

/// Like [`for_token`], for a Query. Returns `None` for a global index, which has its own key and partitions.
pub(super) fn for_query(
    handler: &OperationHandler<'_>,
    table: &TableDescription,
    paging: &Paging,
    read: ReadConsistency,
) -> Option<HeaderValue> {
    if !handler.call.head.headers.contains_key(HEADER) || paging.table_id(table) != table.id {
        return None;
    }
    let tokens = paging.remaining_tokens();
    for_token(handler, table, (tokens.first == tokens.last).then_some(tokens.first)?, read)
}

/// Adds the hint to a response, if there is one.
pub(super) fn attach(mut response: Response<ReplyBody>, hint: Option<&HeaderValue>) -> Response<ReplyBody> {
    if let Some(hint) = hint {
        response.headers_mut().insert(HEADER, hint.clone());
    }
    response
}
