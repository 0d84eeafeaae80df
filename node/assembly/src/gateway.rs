//! Builds a node's gateway (its client-facing HTTP server) with the handlers of all services.

mod forwarding;
mod other_services;
#[cfg(test)]
mod tests;

pub use crate::backends::Backends;
pub use forwarding::ForwardedRequests;

use crate::{
    Workflows,
    services::{HandlerContext, SERVICES},
};
use forwarding::LinkForwarder;
use other_services::OtherServices;
use stator_dynamodb_service::handler::{DynamoDb, DynamoDbEndpoint};
use stator_gateway::{Gateway, GatewayDeps, Guarded, Services};
use stator_transactions::Coordinator;
use std::sync::Arc;

/// Creates a gateway with all AWS services. `extend` adds the caller's own services, such as the admin API.
pub fn build(deps: GatewayDeps, mut backends: Backends, extend: impl FnOnce(Services) -> Services) -> DynamoDbEndpoint {
    if let Some(links) = &backends.links {
        backends.partition_client = stator_global_tables_service::with_strong_tables(links, backends.partition_client);
        backends.statement_partition_client =
            stator_global_tables_service::with_strong_tables(links, backends.statement_partition_client);
    }
    let (client, context) = (&backends.partition_client, HandlerContext::new(&deps, &backends));
    let extensions = SERVICES.iter().filter_map(|service| service.dynamodb_extension);
    let dynamodb = Arc::new(DynamoDb {
        coordinator: Guarded::new(Coordinator::new(client.clone(), deps.tables.clone(), deps.environment.clone())),
        partition_client: context.partition_client.clone(),
        statement_partition_client: Guarded::new(backends.statement_partition_client.clone()),
        links: backends.links.clone().map(Guarded::new),
        extensions: extensions.map(|extension| extension(&context)).collect(),
        faults: backends.faults.clone(),
    });

    let handlers = SERVICES.iter().filter_map(|service| service.add_handler);
    let services = handlers.fold(Services::new(dynamodb.clone()), |services, add| add(services, &context));
    let Backends { links, workflows, logs, functions, public_apis, .. } = backends;
    let services = match links {
        Some(links) => extend(services).with_forwarder(Arc::new(LinkForwarder(links))),
        None => extend(services),
    };
    let others = Arc::new(OtherServices { served: services.signing_names().to_vec() });
    let gateway = Gateway::new(deps, services.with(others));
    if let Some(Workflows { tasks, invoker, .. }) = workflows {
        tasks.connect(&gateway, logs, functions.is_none().then_some(invoker));
    }
    if let Some((connections, _)) = public_apis {
        connections.set_gateway(&gateway);
    }
    DynamoDbEndpoint { gateway, service: dynamodb }
}
