//! Sends the run of a schedule to its target or its dead-letter queue, with the schedule's role.

use crate::{
    PRINCIPAL,
    api::RunContext,
    entities::{Address, Run, encode},
    metrics::OutcomeLabel,
    store::StoreError,
    timers::Schedules,
};
use stator_aws::arn::hashed_uuid;
use stator_eventbridge_model::delivery::{ErrorCode, Failure, SEND_TIMEOUT};
use stator_format::decode;
use stator_iam::ServiceRole;
use stator_item::Uuid;
use stator_messages::{Action, Settlement, Stored};
use stator_messaging::{Attribute, Batch, Envelope, SendError, SendResults, Sender, Targets};

impl Schedules {
    pub async fn deliver(
        &self,
        batch: &Batch,
        stored: &Stored,
        targets: &Targets,
    ) -> Result<Vec<Settlement>, StoreError> {
        let (run, address): (Run, Address) = (decode(&stored.message.body)?, decode(&stored.delivery.target)?);
        let count = |outcome| self.metrics.deliveries.get_or_create(&OutcomeLabel { outcome }).inc();
        let is_dead_letter = address.failure.is_some();
        let failure = match self.attempt(batch, stored, (&run, address.failure.as_ref()), targets).await {
            Ok(true) => {
                count(if is_dead_letter { "dead_lettered" } else { "delivered" });
                return Ok(batch.settle_all(&Action::Delete));
            }
            Ok(false) => {
                count("retried");
                return Ok(batch.retry_all());
            }
            Err(failure) => failure,
        };
        let queue = run.target.dead_letter_arn.as_ref().filter(|_| !is_dead_letter);
        let (schedule, code, error) = (&run.schedule_arn, failure.code.name(), &failure.message);
        tracing::warn!(schedule, code, error, is_dead_letter, is_dropped = queue.is_none(), "cannot deliver a run");
        let Some(queue) = queue else {
            count("dropped");
            return Ok(batch.settle_all(&Action::Delete));
        };
        let address = Address { target: hashed_uuid(queue).0, failure: Some(failure) };
        Ok(batch.settle_all(&Action::Redirect(encode(&address))))
    }

    /// Returns whether the receiver has stored the run, or the reason why it is given up.
    async fn attempt(
        &self,
        batch: &Batch,
        stored: &Stored,
        (run, failure): (&Run, Option<&Failure>),
        targets: &Targets,
    ) -> Result<bool, Failure> {
        let arn = failure.and(run.target.dead_letter_arn.as_ref()).unwrap_or(&run.target.arn);
        let attempt = stored.delivery.attempts;
        let envelope = Envelope { origin: batch.origin(stored), ..envelope(run, attempt, failure) };
        match self.send(arn, run, envelope, targets).await.map(|mut results| results.pop()) {
            Ok(Some(Err(reason))) => Err(Failure::new(ErrorCode::InvalidParameter, &reason)),
            Ok(result) => Ok(result.is_some()),
            Err(error @ SendError::NotFound) => Err(Failure::new(ErrorCode::NoResource, &error.to_string())),
            Err(SendError::Denied(reason)) => Err(Failure::new(ErrorCode::NoPermissions, &reason)),
            Err(SendError::Unavailable(error)) => {
                tracing::warn!(schedule = run.schedule_arn, error, "a schedule's target is unavailable");
                if failure.is_none() {
                    run.target.retry.check_retries(attempt, &error)?;
                    run.target.retry.check_age(batch.age(stored), attempt)?;
                } else if batch.is_too_old(stored) {
                    return Err(Failure::new(ErrorCode::FromTarget, &error));
                }
                Ok(false)
            }
        }
    }

    /// Sends a run. A denial is final, so it is confirmed with the leader's catalog, which may have a new policy.
    async fn send(
        &self,
        arn: &str,
        run: &Run,
        envelope: Envelope,
        targets: &Targets,
    ) -> Result<SendResults, SendError> {
        let (tables, by) = (&self.messages.tables, self.messages.deadline(SEND_TIMEOUT));
        let (session, now_ms) = (format!("{:032x}", run.execution_id), self.messages.environment.clock.wall_ms());
        let role = ServiceRole { service: PRINCIPAL, source_arn: &run.group_arn, role_arn: &run.target.role_arn };
        let sender = Sender::role(&tables.catalog(), role, &session, now_ms);
        match targets.send(arn, &sender, vec![envelope.clone()], by).await {
            Err(SendError::Denied(reason)) => {
                let fresh = tables.fresh(by).await.ok_or(SendError::Unavailable(reason))?;
                targets.send(arn, &sender.refreshed(&fresh, now_ms), vec![envelope], by).await
            }
            sent => sent,
        }
    }
}

fn envelope(run: &Run, attempt: u32, failure: Option<&Failure>) -> Envelope {
    let Run { ref schedule_arn, scheduled_ms, execution_id, ref target, .. } = *run;
    let context = RunContext { schedule_arn, scheduled_ms, execution_id, attempt };
    let envelope = Envelope { id: execution_id, body: context.payload(target).into(), hops: 1, ..Envelope::default() };
    let Some(failure) = failure else { return Envelope { group: target.message_group.clone(), ..envelope } };
    let of_run = [
        ("EXECUTION_ID", Uuid(execution_id).to_string()),
        ("IS_PAYLOAD_TRUNCATED", "false".to_owned()),
        ("SCHEDULED_TIME", context.scheduled_time()),
        ("SCHEDULE_ARN", schedule_arn.clone()),
        ("TARGET_ARN", target.arn.clone()),
    ];
    let attribute =
        |(name, value): (&str, String)| (name.into(), Attribute { data_type: "String".into(), value: value.into() });
    Envelope { attributes: failure.attributes().into_iter().chain(of_run).map(attribute).collect(), ..envelope }
}
