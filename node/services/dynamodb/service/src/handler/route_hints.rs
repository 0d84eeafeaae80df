//! Names the nodes of a request's partition in the reply, for clients that route by partition. See
//! `docs/design/routing.md`.

use super::{OperationHandler, fan_out::consistency};
use http::{HeaderName, HeaderValue, Response};
use stator_aws::route_hint::{ROUTE_HEADER, RouteHint};
use stator_catalog::TableDescription;
use stator_dynamodb_model::api::operation::{Paging, ReadConsistency};
use stator_gateway::ReplyBody;
use stator_item::KeyPosition;

const HEADER: HeaderName = HeaderName::from_static(ROUTE_HEADER);

/// Returns the hint for a request to the partition that owns `position`. Returns `None` unless the client has opted in
/// and this node forwards such requests. The request must already be authorized for the table.
pub(super) fn for_position(
    handler: &OperationHandler<'_>,
    table: &TableDescription,
    position: KeyPosition,
    read: ReadConsistency,
) -> Option<HeaderValue> {
    if !handler.call.head.headers.contains_key(HEADER) {
        return None;
    }
    let tables = &handler.gateway.tables;
    let (route, catalog) = (tables.direct_route(table.id, position, consistency(read))?, tables.catalog());
    let addresses = route.nodes.iter().map(|node| Some(catalog.node(*node)?.info.client_address.clone()));
    let (token, key) = (position.token(), table.key.hash.name.clone());
    // Clients route by token. A hint without nodes makes them spread the requests of a token that is split.
    let hint = match route.span.whole_tokens().filter(|tokens| tokens.contains(&token)) {
        Some(tokens) => RouteHint { tokens, key, nodes: addresses.collect::<Option<_>>()? },
        None => RouteHint { tokens: token..=token, key, nodes: Vec::new() },
    };
    HeaderValue::try_from(hint.to_string()).ok()
}

/// Like [`for_position`], for a Query. Returns `None` for a global index, which has its own key and partitions.
pub(super) fn for_query(
    handler: &OperationHandler<'_>,
    table: &TableDescription,
    paging: &Paging,
    read: ReadConsistency,
) -> Option<HeaderValue> {
    if !handler.call.head.headers.contains_key(HEADER) || paging.table_id(table) != table.id {
        return None;
    }
    for_position(handler, table, paging.next_position().filter(|_| paging.remaining_span().is_none())?, read)
}

/// Adds the hint to a response, if there is one.
pub(super) fn attach(mut response: Response<ReplyBody>, hint: Option<&HeaderValue>) -> Response<ReplyBody> {
    if let Some(hint) = hint {
        response.headers_mut().insert(HEADER, hint.clone());
    }
    response
}
