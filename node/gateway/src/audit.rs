//! Builds the audit log event for a request, for all services and protocols.
//!
//! An event contains only the fields listed here and in [`parameters`]. Error messages are left out, because they can
//! quote item values.

mod items;
mod parameters;

pub(crate) use items::AuditTrail;

use crate::{
    authorization::Rights,
    gateway::Gateway,
    service::{Call, UNKNOWN_OPERATION},
};
use http::header;
use stator_audit::{Event, Identity, OUTCOME_UNKNOWN};
use stator_dynamodb_api::{ApiError, ErrorResponse};
use std::{borrow::Cow, time::Duration};

const ACCESS_DENIED: &str = "AccessDeniedException";
/// Interval at which a waiting request checks whether a mandatory audit log has written its backlog.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Records a request in the audit log when dropped, so that a caller cannot avoid the log by disconnecting.
pub(crate) struct AuditGuard<'a> {
    gateway: &'a Gateway,
    call: &'a Call<'a>,
    service: &'static str,
    operation: Option<Cow<'static, str>>,
    error: Option<Cow<'static, str>>,
}

impl<'a> AuditGuard<'a> {
    pub fn start(
        gateway: &'a Gateway,
        call: &'a Call<'a>,
        service: &'static str,
        operation: Option<Cow<'static, str>>,
    ) -> AuditGuard<'a> {
        AuditGuard { gateway, call, service, operation, error: Some(OUTCOME_UNKNOWN.into()) }
    }

    /// If the audit log is mandatory and has fallen behind, waits for it to catch up. If the wait fails, the request
    /// must not be executed, and is not recorded.
    pub async fn wait_for_log(&mut self) -> Result<(), ApiError> {
        let Some(audit) = self.gateway.audit.as_ref().filter(|audit| audit.blocks_requests()) else { return Ok(()) };
        let name = self.operation.as_deref().unwrap_or_default();
        // `Status` is exempt, because operators use it to find out that the audit log is stuck.
        if self.call.admitted().is_err() || name == "Status" || (is_data(name) && !audit.settings.records_items()) {
            return Ok(());
        }
        let (environment, operation) = (&self.gateway.environment, self.operation.take());
        let deadline = self.gateway.deadline_in(self.gateway.settings.request_timeout);
        while audit.blocks_requests() {
            if environment.clock.elapsed() >= deadline.0 {
                return Err(ApiError::Unavailable(
                    "The audit log of this node is required, and cannot be written".into(),
                ));
            }
            environment.sleep(POLL_INTERVAL).await;
        }
        self.operation = operation;
        Ok(())
    }

    /// Records the request with its outcome. `error` is the error's name if the request failed.
    pub fn end(mut self, error: Option<Cow<'static, str>>) {
        self.error = error;
    }

    /// Builds the audit event, or returns `None` if this kind of request is not recorded.
    fn event(&self) -> Option<Event> {
        let AuditGuard { gateway, call, service, .. } = *self;
        let body = match &call.received.outcome {
            Ok(admitted) => &*admitted.body.bytes,
            Err(error) => return self.unauthenticated_event(error),
        };
        let (name, accesses) = (self.operation.as_deref()?, call.trail.take());
        let is_data = is_data(name);
        if is_data && accesses.tables.is_empty() && accesses.denial.is_none() {
            return None;
        }
        // A batch of statements succeeds even if some are denied, so report the denial explicitly.
        let error = self.error.as_deref().or((is_data && accesses.denial.is_some()).then_some(ACCESS_DENIED));
        let identity = call.caller().map_or(Identity::Unverified, |caller| {
            let principal = Rights { gateway, call }.principal(&gateway.tables.catalog()).ok().flatten();
            let arn = principal.map(|principal| principal.arn().to_owned()).unwrap_or_default();
            Identity::Signed { arn, access_key: caller.access_key.clone() }
        });
        let parameters = match is_data {
            // Log expressions only if they were valid, because an unparsable expression may contain item values.
            true => parameters::for_data_event(
                &accesses,
                matches!(error, None | Some("ConditionalCheckFailedException")).then_some(body),
            ),
            false => parameters::for_management_event(gateway, (service, name), call.head, body),
        };
        let owner = gateway.owner().ok();
        let created = parameters["tableName"].as_str().filter(|_| accesses.tables.is_empty() && error.is_none());
        let tables =
            accesses.tables.iter().map(String::as_str).chain(created.and_then(|table| table.rsplit('/').next()));
        Some(Event {
            writes_items: is_data.then_some(accesses.writes),
            tables: tables.filter_map(|table| Some(owner.as_ref()?.table_arn(table))).collect(),
            parameters,
            error_code: error.map(str::to_owned),
            error_message: accesses.denial.filter(|_| error == Some(ACCESS_DENIED)),
            ..self.base_event(identity)
        })
    }

    /// Builds the event for a failed authentication. Returns `None` if the request was rejected for its size or for
    /// overload.
    fn unauthenticated_event(&self, error: &ApiError) -> Option<Event> {
        if !error.is_auth_error() {
            return None;
        }
        // Log the access key id only if it exists, because users sometimes send the secret in place of the id.
        let key_id =
            self.header(header::AUTHORIZATION).and_then(|all| all.split_once("Credential=")?.1.split('/').next());
        let key_id = key_id.filter(|id| self.gateway.tables.catalog().access_keys().get(id).is_some());
        let error_code = Some(ErrorResponse::from(error.clone()).short_name().to_owned());
        Some(Event { error_code, ..self.base_event(Identity::Unauthenticated(key_id.map(str::to_owned))) })
    }

    fn base_event(&self, identity: Identity) -> Event {
        Event {
            identity,
            service: self.service,
            name: self.operation.as_deref().unwrap_or(UNKNOWN_OPERATION).to_owned(),
            address: self.call.peer.address,
            user_agent: self.header(header::USER_AGENT).map(str::to_owned),
            request_id: Some(self.call.id.as_str().to_owned()),
            ..Event::default()
        }
    }

    fn header(&self, name: header::HeaderName) -> Option<&str> {
        self.call.head.headers.get(name)?.to_str().ok()
    }
}

impl Drop for AuditGuard<'_> {
    fn drop(&mut self) {
        if let Some(audit) = &self.gateway.audit
            && let Some(event) = self.event()
        {
            audit.record(event);
        }
    }
}

/// Returns whether an operation of any service is a data event, as CloudTrail uses the term. All others are management
/// events, so a new operation is recorded by default.
fn is_data(operation: &str) -> bool {
    matches!(
        operation,
        "GetItem"
            | "PutItem"
            | "UpdateItem"
            | "DeleteItem"
            | "Query"
            | "Scan"
            | "SearchVectors"
            | "BatchGetItem"
            | "BatchWriteItem"
            | "TransactGetItems"
            | "TransactWriteItems"
            | "ExecuteStatement"
            | "BatchExecuteStatement"
            | "ExecuteTransaction"
            | "GetShardIterator"
            | "GetRecords"
            | "Invoke"
            | "InvokeAsync"
            | "DefineAttributeList"
            | "DefineAttributeListId"
            | "DefineKeySchema"
    )
}
