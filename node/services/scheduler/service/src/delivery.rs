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
use stator_messages::{EntityId, Settlement, Stored, retry::Failure};
use stator_messaging::{Attribute, Batch, Envelope, Route, Sender, Targets};
use std::time::Duration;

/// The timeout of [`Schedules::send_at_once`]. It is short, because the next timer waits for it.
const FIRST_SEND_TIMEOUT: Duration = Duration::from_secs(2);

impl Schedules {
    /// Sends a run whose timer is still set. Returns `false` if it must be stored for [`Schedules::deliver`], which
    /// repeats it with the same origin, and decides about retries and dead letters.
    pub async fn send_at_once(&self, batch: &Batch, run: &Run, targets: &Targets) -> bool {
        let (route, by) = (self.route(batch.entity, run, &run.target.arn), self.messages.deadline(FIRST_SEND_TIMEOUT));
        let origin = Some(batch.origin_in(&run.address(), run.number, batch.age_ms));
        let envelope = Envelope { origin, ..envelope(batch.entity, run, 1, None) };
        let is_sent = targets.send(route.arn, &route.sender, vec![envelope], by).await == Ok(vec![Ok(())]);
        if is_sent {
            targets.count(&route, "delivered");
        }
        is_sent
    }

    pub async fn deliver(
        &self,
        batch: &Batch,
        stored: &Stored,
        targets: &Targets,
    ) -> Result<Vec<Settlement>, StoreError> {
        let (run, address): (Run, Address) = (decode(&stored.message.body)?, decode(&stored.delivery.target)?);
        let (target, failure) = (&run.target, address.failure.as_ref());
        let route = Route {
            is_dead_letter: failure.is_some(),
            retry: Some(target.retry),
            dead_letter: &|failure| {
                let queue = hashed_uuid(target.dead_letter_arn.as_ref()?).0;
                Some(encode(&Address { target: queue, failure: Some(failure.clone()) }))
            },
            ..self.route(batch.entity, &run, failure.and(target.dead_letter_arn.as_ref()).unwrap_or(&target.arn))
        };
        // Dead letters may be in another order than their runs, so they have the origin of their own delivery.
        let origin = failure.is_none().then(|| batch.origin_in(&run.address(), run.number, stored.delivery.created_ms));
        let envelope = Envelope { origin, ..envelope(batch.entity, &run, stored.delivery.attempts, failure) };
        Ok(targets.deliver(batch, &route, vec![Ok(envelope)]).await)
    }

    fn route<'a>(&self, entity: EntityId, run: &'a Run, arn: &'a str) -> Route<'a> {
        let (session, now_ms) =
            (format!("{:032x}", execution_id(entity, run)), self.messages.environment.clock.wall_ms());
        let role = ServiceRole { service: PRINCIPAL, source_arn: &run.group_arn, role_arn: &run.target.role_arn };
        let name = run.schedule_arn.split_once('/').map_or("", |(_, name)| name);
        Route::new((SCHEDULE.name, name), arn, Sender::role(&self.messages.tables.catalog(), role, &session, now_ms))
    }
}

/// Returns a UUID that is the same in every attempt, also if the run was never stored.
fn execution_id(entity: EntityId, run: &Run) -> u128 {
    hashed_uuid(&format!("{}/{}", entity.id, run.number)).0
}

fn envelope(entity: EntityId, run: &Run, attempt: u32, failure: Option<&Failure>) -> Envelope {
    let Run { ref schedule_arn, scheduled_ms, ref target, .. } = *run;
    let execution_id = execution_id(entity, run);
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
