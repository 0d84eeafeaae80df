//! Serves the log output of functions to `stator logs`, and the lags of event source mappings to the web console.

mod lags;

pub use lags::{list_mapping_lags, own_mapping_lags};

use crate::log_group;
use stator_aws::ErrorResponse;
use stator_catalog::Catalog;
use stator_cluster::{
    Node,
    admin::{newest_catalog, unavailable},
};
use stator_lambda_model::state::LambdaCatalog;
use stator_logs_service::{Logs, api::LogsError};
use stator_proto::admin::{FindLogsReply, FindLogsRequest, LogEvent};
use tonic::Status;

/// Returns the name of the log group that [`find_logs`] searches.
pub fn current_log_group(catalog: &Catalog, function: &str) -> String {
    let version = catalog.functions().get(function).and_then(|record| record.version(None));
    log_group(function, version.map(|version| &**version))
}

/// Returns a function's log events. This also works for a deleted function while its log is retained.
pub async fn find_logs(node: &Node, logs: &Logs, request: FindLogsRequest) -> Result<FindLogsReply, Status> {
    let FindLogsRequest { function, filter, start_ms, next_token } = request;
    let catalog = newest_catalog(node).await;
    let record = catalog.functions().get(&function);
    let group = current_log_group(&catalog, &function);
    let token = (!next_token.is_empty()).then_some(next_token);
    match logs.find(&group, &filter, start_ms, token.as_deref()).await {
        Ok(found) => {
            let events = found.events.into_iter().map(|event| LogEvent {
                id: event.id,
                stream: event.stream,
                at_ms: event.at_ms,
                message: event.message,
            });
            Ok(FindLogsReply { events: events.collect(), next_token: found.next_token.unwrap_or_default() })
        }
        // The function exists but has not logged anything yet.
        Err(LogsError::ResourceNotFound(_)) if record.is_some() => Ok(FindLogsReply::default()),
        Err(LogsError::ResourceNotFound(_)) => {
            Err(Status::not_found(format!("no function or function log named {function} exists")))
        }
        Err(error) => Err(match ErrorResponse::from(error) {
            ErrorResponse { status: 500.., message, .. } => unavailable(node, message.unwrap_or_default()),
            ErrorResponse { message, .. } => Status::invalid_argument(message.unwrap_or_default()),
        }),
    }
}
