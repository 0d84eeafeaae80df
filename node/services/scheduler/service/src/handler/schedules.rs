//! The operations on schedules.

use super::{Answer, Named, Request, SIGNING_NAME, groups::PAGE_MAX};
use crate::{
    PRINCIPAL,
    api::{
        Operation,
        generated::*,
        invalid,
        schedules::{describe, schedule_of, state_of, summarize},
    },
    entities::{SCHEDULE, entity, offset_ms},
    state::{DEFAULT_GROUP, Group, Groups, Schedule, group_arn},
    store::{self, StoreError},
};
use stator_aws::{memory, pagination};
use stator_commands::messages::REPLY_BYTES_MAX;
use stator_gateway::{ANY_RESOURCE, Action, Keys, RequestMemory, Resource};
use stator_iam::ServiceRole;
use stator_item::Token;
use stator_messages::EntityId;
use stator_messaging::Messages;
use std::sync::Arc;

/// The most pages of entities that one ListSchedules request reads.
const LIST_READS_MAX: usize = 32;

fn named<'a>(group: &'a Option<String>, name: &'a str) -> Named<'a> {
    Named { group: group.as_deref().unwrap_or(DEFAULT_GROUP), schedule: Some(name) }
}

impl Request<'_> {
    /// Authorizes the operation on a schedule, and returns its group and the client for its entity.
    async fn authorize_schedule(&self, named: Named<'_>) -> Answer<(Arc<Group>, &Messages)> {
        // The group may have been deleted and created again, which gives its schedules other entities.
        if named.group != DEFAULT_GROUP {
            self.call.refresh().await?;
        }
        let allowed = self.authorize(self.operation, &named, &Keys::default())?;
        Ok((self.group(named.group)?, self.messages.get(allowed)))
    }

    /// Answers CreateSchedule and UpdateSchedule, which have the same members.
    pub async fn put_schedule(
        &self,
        input: CreateScheduleInput,
        memory: &mut RequestMemory<'_>,
    ) -> Answer<CreateScheduleOutput> {
        let named = named(&input.group_name, &input.name);
        let ((group, messages), schedule_arn) = (self.authorize_schedule(named).await?, named.arn(&self.owner));
        self.call.authorize_pass_role(&input.target.role_arn, PRINCIPAL, &schedule_arn)?;
        if self.operation == Operation::UpdateSchedule && input.action_after_completion.as_deref() == Some("DELETE") {
            let deletion = Action { service: SIGNING_NAME, name: Operation::DeleteSchedule.name() };
            self.call.check_not_denied(deletion, &named, &())?;
        }
        if group.is_deleting {
            return Err(errors::CONFLICT.response(format!("Schedule group {} is being deleted.", named.group)));
        }
        memory.reserve(input.target.input.as_ref().map_or(0, |json| memory::of_json(json.as_bytes()))).await?;
        let schedule = schedule_of(input, group.id, &self.owner, self.call.gateway.environment.clock.wall_ms())?;
        self.check_trust(&schedule).await?;
        let by = self.call.gateway.request_deadline();
        match self.operation {
            Operation::CreateSchedule => store::create(messages, &schedule, by).await?,
            _ => store::update(messages, &schedule, by).await?,
        }
        Ok(CreateScheduleOutput { schedule_arn })
    }

    /// Checks that the schedule's role trusts the service for its group, unless authentication is disabled.
    async fn check_trust(&self, schedule: &Schedule) -> Answer<()> {
        let (source_arn, now_ms) = (group_arn(&self.owner, &schedule.group), schedule.modified_ms);
        let role = ServiceRole { service: PRINCIPAL, source_arn: &source_arn, role_arn: &schedule.target.role_arn };
        if self.call.identity()?.is_none()
            || role.check_trust(&self.call.gateway.tables.catalog(), now_ms).is_ok()
            || role.check_trust(&*self.call.refresh().await?, now_ms).is_ok()
        {
            return Ok(());
        }
        Err(invalid("The execution role you provide must allow AWS EventBridge Scheduler to assume the role."))
    }

    pub async fn delete_schedule(&self, input: DeleteScheduleInput) -> Answer<()> {
        let (group, messages) = self.authorize_schedule(named(&input.group_name, &input.name)).await?;
        Ok(store::delete(messages, group.id, &input.name, self.call.gateway.request_deadline()).await?)
    }

    /// Also returns the time of the schedule's next run, within its flexible window.
    pub async fn get_schedule(&self, input: GetScheduleInput) -> Answer<(GetScheduleOutput, Option<u64>)> {
        let (group, messages) = self.authorize_schedule(named(&input.group_name, &input.name)).await?;
        let entity = entity(group.id, &input.name);
        let found = store::read(messages, entity, self.call.gateway.request_deadline()).await?;
        let schedule = found.schedule.ok_or(StoreError::NotFound(input.name))?;
        let next_run_ms = found.progress.next_run_ms.map(|run_ms| run_ms.saturating_add(offset_ms(entity, &schedule)));
        Ok((describe(schedule, &self.owner), next_run_ms))
    }

    pub async fn list_schedules(
        &self,
        input: ListSchedulesInput,
        memory: &mut RequestMemory<'_>,
    ) -> Answer<ListSchedulesOutput> {
        let catalog = self.call.refresh().await?;
        let messages = self.messages.get(self.authorize(self.operation, &ANY_RESOURCE, &Keys::default())?);
        input.group_name.as_deref().map(|name| self.group(name)).transpose()?;
        let is_listed = |schedule: &Schedule| {
            catalog.section::<Groups>().is_active(&schedule.group, schedule.group_id)
                && input.group_name.as_ref().is_none_or(|group| *group == schedule.group)
                && input.state.as_ref().is_none_or(|state| state == state_of(schedule))
                && schedule.name.starts_with(input.name_prefix.as_deref().unwrap_or_default())
        };
        let parse = |token| parse_token(token).ok_or_else(|| invalid("The NextToken is not valid."));
        let mut next = input.next_token.as_deref().map(parse).transpose()?;
        let (limit, by) = (pagination::limit(input.max_results, PAGE_MAX), self.call.gateway.request_deadline());
        memory.reserve(2 * REPLY_BYTES_MAX as usize).await?;
        let mut schedules = Vec::new();
        for _ in 0..LIST_READS_MAX {
            let page = store::list_schedules(messages, next, by).await?;
            let mut listed = page.schedules.into_iter().filter(|(_, schedule)| is_listed(schedule));
            let room = limit - schedules.len();
            schedules.extend(listed.by_ref().take(room).map(|(_, schedule)| summarize(schedule, &self.owner)));
            let beyond_limit = listed.next().map(|(entity, _)| entity);
            next = beyond_limit.or(page.next);
            if beyond_limit.is_some() || next.is_none() {
                break;
            }
        }
        Ok(ListSchedulesOutput { schedules, next_token: next.map(|next| format!("{:x}-{:x}", next.token.0, next.id)) })
    }
}

fn parse_token(text: &str) -> Option<EntityId> {
    let (token, id) = text.split_once('-')?;
    let (token, id) = (u64::from_str_radix(token, 16).ok()?, u128::from_str_radix(id, 16).ok()?);
    Some(EntityId::new(SCHEDULE.number, Token(token), id))
}
