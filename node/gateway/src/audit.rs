//! Builds the audit log event for a request, for all services and protocols.
//!
//! An event contains only the fields listed here and the parameters that the service allows. Error messages are left
//! out, because they can quote item values.

mod parameters;
mod trail;

pub(crate) use parameters::for_each_string;
pub use parameters::{Allowlist, parameter_name};
pub use trail::AuditTrail;

use crate::{
    authentication::Sender,
    pipeline::{Call, UNKNOWN_OPERATION},
    service::{Category, Handler},
};
use http::header;
use serde_json::Value;
use stator_audit::{Event, Identity, OUTCOME_UNKNOWN, SignedBy};
use stator_aws::{Error, ErrorResponse};
use std::{borrow::Cow, time::Duration};

const ACCESS_DENIED: &str = "AccessDeniedException";
/// The name of [`ACCESS_DENIED`] in the query protocol.
const QUERY_ACCESS_DENIED: &str = "AccessDenied";
/// Interval at which a waiting request checks whether a mandatory audit log has written its backlog.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Records a request in the audit log when dropped, so that a caller cannot avoid the log by disconnecting.
pub struct AuditGuard<'a, H: Handler> {
    /// The service that handles the request, or `None` if no service recognized it.
    handler: Option<&'a H>,
    call: &'a Call<'a>,
    operation: Option<Cow<'static, str>>,
    category: Category,
    error: Option<Cow<'static, str>>,
}

impl<'a, H: Handler> AuditGuard<'a, H> {
    /// Starts auditing a request. Its outcome is recorded as unknown unless [`end`](AuditGuard::end) is called.
    pub fn start(handler: &'a H, request: &H::Request, call: &'a Call<'a>) -> Self {
        let (operation, category) = (H::operation(request), H::category(request));
        let may_be_recorded = call.gateway.audit.as_ref().is_some_and(|audit| match category {
            Category::Management | Category::Diagnostic => true,
            Category::Data => audit.settings.records_items(),
            Category::Monitoring => false,
        });
        if may_be_recorded {
            call.trail.record_allowed_actions();
        }
        AuditGuard { handler: Some(handler), call, operation, category, error: Some(OUTCOME_UNKNOWN.into()) }
    }

    pub(crate) fn unclaimed(call: &'a Call<'a>) -> Self {
        AuditGuard { handler: None, call, operation: None, category: Category::Management, error: None }
    }

    /// If the audit log is mandatory and has fallen behind, waits for it to catch up. If the wait fails, the request
    /// must not be executed, and is not recorded.
    pub(crate) async fn wait_for_log(&mut self) -> Result<(), Error> {
        let gateway = self.call.gateway;
        let Some(audit) = gateway.audit.as_ref().filter(|audit| audit.blocks_requests()) else { return Ok(()) };
        let is_unrecorded = self.category == Category::Data && !audit.settings.records_items();
        let never_waits = matches!(self.category, Category::Diagnostic | Category::Monitoring);
        if self.call.admitted().is_err() || never_waits || is_unrecorded {
            return Ok(());
        }
        let (environment, operation) = (&gateway.environment, self.operation.take());
        let deadline = gateway.request_deadline();
        while audit.blocks_requests() {
            if environment.clock.elapsed() >= deadline.0 {
                return Err(Error::Unavailable("The audit log of this node is required, and cannot be written".into()));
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
        let (call, gateway) = (self.call, self.call.gateway);
        let (body, sender) = match &call.received.outcome {
            Ok(admitted) => (&*admitted.body.bytes, admitted.effective_sender()),
            Err(error) => return self.unauthenticated_event(error),
        };
        if self.category == Category::Monitoring && !is_access_denied(self.error.as_deref()) {
            return None;
        }
        if matches!(sender, Sender::Unsigned) && call.web_identity.get().is_none() {
            let error_code = self.error.as_deref().map(str::to_owned);
            return Some(Event { error_code, ..self.base_event(Identity::Unauthenticated(None)) });
        }
        let is_data = self.category == Category::Data;
        if is_data && !call.trail.has_table_or_denial() {
            return None;
        }
        let (name, accesses) = (self.operation.as_deref()?, call.trail.take());
        // A batch of statements succeeds even if some are denied, so report the denial explicitly.
        let error = self.error.as_deref().or((is_data && accesses.denial.is_some()).then_some(ACCESS_DENIED));
        let is_loggable = !is_data || matches!(error, None | Some("ConditionalCheckFailedException"));
        let body = if is_loggable { body } else { &[] };
        let mut parameters = self.handler?.audit_parameters((name, self.category), call.head, body);
        if is_data {
            accesses.add_to(&mut parameters);
        }
        let owner = gateway.owner().ok();
        let created = parameters["tableName"].as_str().filter(|_| accesses.tables.is_empty() && error.is_none());
        let tables =
            accesses.tables.iter().map(String::as_str).chain(created.and_then(|table| table.rsplit('/').next()));
        Some(Event {
            writes_items: is_data.then_some(accesses.writes),
            tables: tables.filter_map(|table| Some(owner.as_ref()?.table_arn(table))).collect(),
            parameters,
            response: if error.is_none_or(|name| name == OUTCOME_UNKNOWN) { accesses.response } else { Value::Null },
            error_code: error.map(str::to_owned),
            error_message: accesses.denial.filter(|_| is_access_denied(error)),
            authorizations: accesses.authorizations,
            ..self.base_event(identity(call, sender))
        })
    }

    /// Builds the event for a failed authentication. Returns `None` if the request was rejected for its size or for
    /// overload.
    fn unauthenticated_event(&self, error: &Error) -> Option<Event> {
        if !error.is_auth_error() {
            return None;
        }
        // Log the access key id only if it exists, because users sometimes send the secret in place of the id.
        let key_id =
            self.header(header::AUTHORIZATION).and_then(|all| all.split_once("Credential=")?.1.split('/').next());
        let key_id = key_id.filter(|id| stator_iam::credential(&self.call.gateway.tables.catalog(), id).is_some());
        let error_code = Some(ErrorResponse::from(error.clone()).short_name().to_owned());
        Some(Event { error_code, ..self.base_event(Identity::Unauthenticated(key_id.map(str::to_owned))) })
    }

    fn base_event(&self, identity: Identity) -> Event {
        Event {
            identity,
            service: H::NAME,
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

fn is_access_denied(error: Option<&str>) -> bool {
    matches!(error, Some(ACCESS_DENIED | QUERY_ACCESS_DENIED))
}

/// Returns the `userIdentity` of an admitted request.
fn identity(call: &Call<'_>, sender: &Sender) -> Identity {
    if let Some(caller) = call.web_identity.get() {
        return Identity::WebIdentity { provider: caller.arn().to_owned() };
    }
    let Sender::Signed(signed) = sender else { return Identity::Unverified };
    let caller = &signed.principal.identity.caller;
    Identity::Signed(Box::new(SignedBy {
        arn: caller.arn().to_owned(),
        principal_id: caller.user_id(),
        access_key: signed.caller.access_key.clone(),
        user_name: caller.user_name().map(str::to_owned),
        role_arn: caller.role_session().map(|(role_arn, _)| role_arn.to_owned()),
        issued_ms: call.session().map(|session| session.issued_ms),
    }))
}

impl<H: Handler> Drop for AuditGuard<'_, H> {
    fn drop(&mut self) {
        if let Some(audit) = &self.call.gateway.audit
            && let Some(event) = self.event()
        {
            audit.record(event);
        }
    }
}
