//! Sends the run of a schedule to its target or its dead-letter queue, with the schedule's role.

use crate::{
    PRINCIPAL,
    api::RunContext,
    entities::{Address, Run, SCHEDULE, encode},
    store::StoreError,
    timers::Schedules,
};
use stator_aws::arn::hashed_uuid;
use stator_format::decode;
use stator_iam::ServiceRole;
use stator_item::Uuid;
use stator_messages::{Settlement, Stored, retry::Failure};
use stator_messaging::{Attribute, Batch, Envelope, Route, Sender, Targets};

impl Schedules {
    pub async fn deliver(
        &self,
        batch: &Batch,
        stored: &Stored,
        targets: &Targets,
    ) -> Result<Vec<Settlement>, StoreError> {
        let (run, address): (Run, Address) = (decode(&stored.message.body)?, decode(&stored.delivery.target)?);
        let (target, failure) = (&run.target, address.failure.as_ref());
        let (session, now_ms) = (format!("{:032x}", run.execution_id), self.messages.environment.clock.wall_ms());
        let role = ServiceRole { service: PRINCIPAL, source_arn: &run.group_arn, role_arn: &target.role_arn };
        let sender = Sender::role(&self.messages.tables.catalog(), role, &session, now_ms);
        let name = run.schedule_arn.split_once('/').map_or("", |(_, name)| name);
        let route = Route {
            is_dead_letter: failure.is_some(),
            retry: Some(target.retry),
            dead_letter: &|failure| {
                let queue = hashed_uuid(target.dead_letter_arn.as_ref()?).0;
                Some(encode(&Address { target: queue, failure: Some(failure.clone()) }))
            },
            ..Route::new(
                (SCHEDULE.name, name),
                failure.and(target.dead_letter_arn.as_ref()).unwrap_or(&target.arn),
                sender,
            )
        };
        Ok(targets.deliver(batch, &route, vec![Ok(envelope(&run, stored.delivery.attempts, failure))]).await)
    }
}

fn envelope(run: &Run, attempt: u32, failure: Option<&Failure>) -> Envelope {
    let Run { ref schedule_arn, scheduled_ms, execution_id, ref target, .. } = *run;
    let context = RunContext { schedule_arn, scheduled_ms, execution_id, attempt };
    let envelope = Envelope { id: execution_id, body: context.payload(target).into(), ..Envelope::default() };
    let Some(failure) = failure else { return Envelope { group: target.message_group.clone(), ..envelope } };
    let of_run = [
        ("EXECUTION_ID", Uuid(execution_id).to_string()),
        ("IS_PAYLOAD_TRUNCATED", "false".to_owned()),
        ("SCHEDULED_TIME", context.scheduled_time()),
        ("SCHEDULE_ARN", schedule_arn.clone()),
        ("TARGET_ARN", target.arn.clone()),
    ];
    Envelope { attributes: failure.attributes().into_iter().chain(of_run).map(Attribute::text).collect(), ..envelope }
}
