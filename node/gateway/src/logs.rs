//! The CloudWatch Logs API, whose requests are recognized by their `X-Amz-Target` header.

use crate::{
    gateway::Gateway,
    reply::{self, JSON_1_1},
    reply_body::ReplyBody,
    reply_memory::wait_for_end_of_overdraft,
    request_memory::RequestMemory,
    service::{Call, Refusal, Service, is_json, target},
};
use http::{Response, request};
use stator_dynamodb_api::operation::targets_logs;
use stator_logs_api::{LogsError, LogsWireError, Operation};
use std::borrow::Cow;

/// A CloudWatch Logs request. Holds its operation, or the error for an unknown operation.
pub(crate) struct Logs(Result<Operation, LogsError>);

impl Service for Logs {
    const NAME: &'static str = "logs";
    type Error = LogsError;

    fn claim(head: &request::Parts) -> Option<Logs> {
        let target = target(head).filter(|target| targets_logs(target.as_bytes()) && is_json(head))?;
        Some(Logs(Operation::from_target(target)))
    }

    fn operation(&self) -> Option<Cow<'static, str>> {
        self.0.as_ref().ok().map(|operation| format!("{operation:?}").into())
    }

    async fn answer(&mut self, gateway: &Gateway, call: &Call<'_>) -> Result<Response<ReplyBody>, LogsError> {
        wait_for_end_of_overdraft(gateway, call).await?;
        let admitted = call.admitted()?;
        let operation = self.0.clone()?;
        let logs = gateway.logs.as_ref().ok_or(LogsError::UnknownOperation)?;
        let mut memory = RequestMemory::new(gateway);
        memory.reserve(stator_dynamodb_api::memory::of_json(&admitted.body.bytes)).await?;
        Ok(reply::typed(200, logs.answer(operation, &admitted.body.bytes).await?, JSON_1_1))
    }

    fn refuse(&self, _gateway: &Gateway, error: LogsError) -> Refusal {
        let wire = LogsWireError::from(error);
        (wire.type_name.into(), reply::typed(wire.status, wire.body(), JSON_1_1))
    }
}
