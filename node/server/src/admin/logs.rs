//! Serves the log output of functions to `stator logs`.

use super::Administration;
use stator_lambda_service::log_group;
use stator_logs_api::{LogsError, LogsWireError};
use stator_proto::admin::{FindLogsReply, FindLogsRequest, LogEvent};
use tonic::Status;

/// Returns a function's log events. This also works for a deleted function while its log is retained.
pub(super) async fn logs_of(admin: &Administration, request: FindLogsRequest) -> Result<FindLogsReply, Status> {
    let FindLogsRequest { function, filter, start_ms, next_token } = request;
    let catalog = admin.node.newest_catalog(admin.node.deadline(super::CATALOG_TIMEOUT)).await;
    let known = catalog.functions().get(&function);
    let version = known.and_then(|known| known.version(None)).map(|version| &**version);
    let group = log_group(&function, version);
    let token = (!next_token.is_empty()).then_some(next_token);
    match admin.logs.find(&group, &filter, start_ms, token.as_deref()).await {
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
        Err(LogsError::ResourceNotFound(_)) if known.is_some() => Ok(FindLogsReply::default()),
        Err(LogsError::ResourceNotFound(_)) => {
            Err(Status::not_found(format!("no function or function log named {function} exists")))
        }
        Err(error) => Err(match LogsWireError::from(error) {
            LogsWireError { status: 500.., message, .. } => super::unavailable(&admin.node, message),
            LogsWireError { message, .. } => Status::invalid_argument(message),
        }),
    }
}
