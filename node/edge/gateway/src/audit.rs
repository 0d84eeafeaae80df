//! What the audit log is told of a request, whichever service it is for and whichever door it came through.
//!
//! Guarantees: only what is named here and in [`parameters`] gets into an event. Texts of errors do not, as they quote values.

mod items;
mod parameters;

pub(crate) use items::Trail;

use crate::{
    authorization::Rights,
    gateway::Gateway,
    service::{Call, UNKNOWN_OPERATION},
};
use http::header;
use stator_api::{ApiError, Wire};
use stator_audit::{Event, Identity, OUTCOME_UNKNOWN};
use std::{borrow::Cow, time::Duration};

const ACCESS_DENIED: &str = "AccessDeniedException";
/// How often a request looks whether a required log has caught up.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A request that is recorded when this is dropped: so a caller cannot hide what he does by hanging up.
pub(crate) struct Audited<'a> {
    gateway: &'a Gateway,
    call: &'a Call<'a>,
    service: &'static str,
    operation: Option<Cow<'static, str>>,
    error: Option<Cow<'static, str>>,
}

impl<'a> Audited<'a> {
    pub fn begin(
        gateway: &'a Gateway,
        call: &'a Call<'a>,
        service: &'static str,
        operation: Option<Cow<'static, str>>,
    ) -> Audited<'a> {
        Audited { gateway, call, service, operation, error: Some(OUTCOME_UNKNOWN.into()) }
    }

    /// Waits while a required log is behind. An error: the request must not be carried out, and is not recorded.
    pub async fn wait_for_room(&mut self) -> Result<(), ApiError> {
        let Some(audit) = self.gateway.audit.as_ref().filter(|audit| audit.holds_up()) else { return Ok(()) };
        let name = self.operation.as_deref().unwrap_or_default();
        // The status is what tells the operator of it.
        if self.call.admitted().is_err() || name == "Status" || (is_data(name) && !audit.settings.records_items()) {
            return Ok(());
        }
        let (environment, operation) = (&self.gateway.environment, self.operation.take());
        let deadline = self.gateway.deadline_in(self.gateway.settings.request_time_max);
        while audit.holds_up() {
            if environment.clock.elapsed() >= deadline.0 {
                return Err(ApiError::Unavailable(
                    "The audit log of this node is required, and cannot be written".into(),
                ));
            }
            environment.sleep(LOOK_EVERY).await;
        }
        self.operation = operation;
        Ok(())
    }

    /// `error`: its name, if the response is one.
    pub fn end(mut self, error: Option<Cow<'static, str>>) {
        self.error = error;
    }

    /// `None`: such a request is not recorded.
    fn event(&self) -> Option<Event> {
        let Audited { gateway, call, service, .. } = *self;
        let body = match &call.received.outcome {
            Ok(admitted) => &*admitted.body.bytes,
            Err(error) => return self.of_stranger(error),
        };
        let (name, notes) = (self.operation.as_deref()?, call.trail.take());
        let is_data = is_data(name);
        if is_data && notes.tables.is_empty() && notes.denial.is_none() {
            return None;
        }
        // A batch of statements succeeds though some of them are denied.
        let error = self.error.as_deref().or((is_data && notes.denial.is_some()).then_some(ACCESS_DENIED));
        let identity = call.caller().map_or(Identity::Anyone, |caller| {
            let principal = Rights { gateway, call }.principal(&gateway.tables.catalog()).ok().flatten();
            let arn = principal.map(|principal| principal.arn().to_owned()).unwrap_or_default();
            Identity::Signed { arn, access_key: caller.access_key.clone() }
        });
        let parameters = match is_data {
            // What could not be read as an expression may be a value.
            true => parameters::of_items(
                &notes,
                matches!(error, None | Some("ConditionalCheckFailedException")).then_some(body),
            ),
            false => parameters::of_management(gateway, (service, name), call.head, body),
        };
        let owner = gateway.owner().ok();
        let created = parameters["tableName"].as_str().filter(|_| notes.tables.is_empty() && error.is_none());
        let tables = notes.tables.iter().map(String::as_str).chain(created.and_then(|table| table.rsplit('/').next()));
        Some(Event {
            writes_items: is_data.then_some(notes.writes),
            tables: tables.filter_map(|table| Some(owner.as_ref()?.table_arn(table))).collect(),
            parameters,
            error_code: error.map(str::to_owned),
            error_message: notes.denial.filter(|_| error == Some(ACCESS_DENIED)),
            ..self.by(identity)
        })
    }

    /// `None`: the request was refused for its size or the load, and not for who sent it.
    fn of_stranger(&self, error: &ApiError) -> Option<Event> {
        if !error.refuses_caller() {
            return None;
        }
        // Only a key that there is: people mistake the secret for the id.
        let named =
            self.header(header::AUTHORIZATION).and_then(|all| all.split_once("Credential=")?.1.split('/').next());
        let named = named.filter(|id| self.gateway.tables.catalog().access_keys().get(id).is_some());
        let error_code = Some(Wire::from(error.clone()).short_name().to_owned());
        Some(Event { error_code, ..self.by(Identity::Stranger(named.map(str::to_owned))) })
    }

    fn by(&self, identity: Identity) -> Event {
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

impl Drop for Audited<'_> {
    fn drop(&mut self) {
        if let Some(audit) = &self.gateway.audit
            && let Some(event) = self.event()
        {
            audit.record(event);
        }
    }
}

/// Whether an operation, of whichever service, is on data. All others are management: so a new one is recorded unless somebody decides
/// otherwise.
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
