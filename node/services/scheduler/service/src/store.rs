//! Reads and changes the entities of schedules. Each change is one commit, which is repeated if another came first.

use crate::{
    entities::{DEFINITION_ROW, PROGRESS_ROW, Progress, SCHEDULE, SETTINGS, Snapshot, encode, entity},
    state::{GroupRefusal, Groups, Schedule},
};
use stator_cluster::Deadline;
use stator_commands::messages::ListEntities;
use stator_environment::Backoff;
use stator_format::{FormatError, decode};
use stator_item::Token;
use stator_messages::{Commit, EntityId, Priority, Refusal};
use stator_messaging::{Messages, MessagesError};

/// The number of entities that one page visits.
const PAGE_ENTITIES: u32 = 200;
/// The delays after conflicts. They grow, as the entity may be waiting for its trim.
const CONFLICT_BACKOFF: Backoff = Backoff::from_millis(5, 1_000);

/// The reason why a schedule could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("Schedule {0} already exists.")]
    Exists(String),
    #[error("Schedule {0} does not exist.")]
    NotFound(String),
    #[error(transparent)]
    Group(#[from] GroupRefusal),
    #[error("{0}")]
    Invalid(String),
    #[error("the catalog's leader did not answer in time")]
    NoCatalog,
    #[error(transparent)]
    Messages(#[from] MessagesError),
    #[error(transparent)]
    Format(#[from] FormatError),
}

/// A page of schedules. It may be empty although more follow.
pub struct SchedulePage {
    /// The schedules, each with its position, from which a later page can start.
    pub schedules: Vec<(EntityId, Schedule)>,
    /// The start of the next page, or `None` after the last page.
    pub next: Option<EntityId>,
}

/// Lists the schedules of all groups, from the start or from a position. It includes the schedules of groups that are
/// being deleted, which [`Groups::is_active`] tells apart.
pub async fn list_schedules(
    messages: &Messages,
    from: Option<EntityId>,
    by: Deadline,
) -> Result<SchedulePage, StoreError> {
    let from = from.unwrap_or(EntityId::new(SCHEDULE.number, Token(0), 0));
    let page = messages.list(ListEntities { from, states: vec![DEFINITION_ROW], count_max: PAGE_ENTITIES }, by).await?;
    let rows = page.entities.iter().filter_map(|state| Some((state.entity, state.states.first()?.as_deref()?)));
    let schedules = rows.map(|(entity, row)| Ok((entity, decode(row)?))).collect::<Result<_, FormatError>>()?;
    Ok(SchedulePage { schedules, next: page.next })
}

/// Stores a schedule from a cluster backup as disabled, in the group with its group's name. The call can be repeated,
/// and fails with `Exists` only for a schedule with another creation time. This node's catalog must have the group.
pub async fn restore_schedule(messages: &Messages, mut schedule: Schedule, by: Deadline) -> Result<(), StoreError> {
    let group_id = messages.tables.catalog().section::<Groups>().group(&schedule.group).map(|group| group.id);
    schedule.group_id = group_id.ok_or_else(|| GroupRefusal::NotFound(schedule.group.clone()))?;
    schedule.timing.is_enabled = false;
    match create(messages, &schedule, by).await {
        Err(exists @ StoreError::Exists(_)) => {
            let existing = read(messages, entity(schedule.group_id, &schedule.name), by).await?.schedule;
            if existing.is_some_and(|existing| existing.created_ms == schedule.created_ms) {
                Ok(())
            } else {
                Err(exists)
            }
        }
        created => created,
    }
}

pub(crate) async fn read(messages: &Messages, entity: EntityId, by: Deadline) -> Result<Snapshot, StoreError> {
    let state = messages.read(entity, vec![DEFINITION_ROW, PROGRESS_ROW], by).await?;
    Ok(Snapshot::new(entity, state.as_ref(), messages.environment.clock.wall_ms())?)
}

/// Creates a schedule, unless a request with the same client token has created it.
pub(crate) async fn create(messages: &Messages, new: &Schedule, by: Deadline) -> Result<(), StoreError> {
    let plan = |old: &Snapshot| match &old.schedule {
        Some(existing) if new.client_token.is_some() && existing.client_token == new.client_token => Ok(None),
        Some(_) => Err(StoreError::Exists(new.name.clone())),
        None => Ok(Some(Commit { create: Some(SETTINGS), ..put(old, new)? })),
    };
    modify(messages, entity(new.group_id, &new.name), plan, by).await.map(drop)
}

pub(crate) async fn update(messages: &Messages, new: &Schedule, by: Deadline) -> Result<(), StoreError> {
    let plan = |old: &Snapshot| {
        let existing = old.schedule.as_ref().ok_or_else(|| StoreError::NotFound(new.name.clone()))?;
        let (created_ms, client_token) = (existing.created_ms, existing.client_token.clone());
        put(old, &Schedule { created_ms, client_token, ..new.clone() }).map(Some)
    };
    let old = modify(messages, entity(new.group_id, &new.name), plan, by).await?;
    if next_run_ms(&old, new)? != old.progress.next_run_ms {
        let runs = old.due_runs(messages.environment.clock.wall_ms());
        messages.report_deleted((SCHEDULE.name, &format!("{}/{}", new.group, new.name)), runs);
    }
    Ok(())
}

pub(crate) async fn delete(messages: &Messages, group_id: u64, name: &str, by: Deadline) -> Result<(), StoreError> {
    let not_found = || StoreError::NotFound(name.to_owned());
    let plan = |old: &Snapshot| old.schedule.as_ref().map(|_| Some(old.delete())).ok_or_else(not_found);
    modify(messages, entity(group_id, name), plan, by).await.map(drop)
}

/// Commits a change of `old`. If that deletes the schedule, reports its undelivered runs.
pub(crate) async fn commit(
    messages: &Messages,
    old: &Snapshot,
    new: Commit,
    by: Deadline,
) -> Result<(), MessagesError> {
    let deleted = old.schedule.as_ref().filter(|_| new.delete);
    messages.commit(old.entity, new, by).await?;
    if let Some(Schedule { group, name, .. }) = deleted {
        let stored = old.deliveries.saturating_sub(old.progress.timer.is_some().into());
        let runs = stored + old.due_runs(messages.environment.clock.wall_ms());
        messages.report_deleted((SCHEDULE.name, &format!("{group}/{name}")), runs);
    }
    Ok(())
}

/// Returns the scheduled time of the next run once `new` is stored.
fn next_run_ms(old: &Snapshot, new: &Schedule) -> Result<Option<u64>, StoreError> {
    // A run that waits in its flexible window is before the time of the update.
    let waiting_ms = old.progress.next_run_ms.filter(|run_ms| *run_ms <= new.modified_ms);
    Ok(match &old.schedule {
        Some(existing) if existing.timing == new.timing => old.progress.next_run_ms,
        _ if !new.timing.is_enabled => None,
        Some(existing) if waiting_ms.is_some_and(|run_ms| new.timing.keeps_run(&existing.timing, run_ms)) => waiting_ms,
        _ => {
            let runs = new.timing.runs().map_err(|error| StoreError::Invalid(error.to_string()))?;
            let never = || StoreError::Invalid("The schedule would never run: check its expression and dates.".into());
            let first_ms = runs.first(new.modified_ms).ok_or_else(never)?;
            // Enabling a one-time schedule again must not repeat its run.
            if old.progress.last_run_ms == Some(first_ms) { runs.next(first_ms, first_ms) } else { Some(first_ms) }
        }
    })
}

/// Returns the commit that stores a definition with its timer.
fn put(old: &Snapshot, new: &Schedule) -> Result<Commit, StoreError> {
    let mut commit = old.set_timer(new, Progress { next_run_ms: next_run_ms(old, new)?, ..old.progress });
    commit.states.push((DEFINITION_ROW, Some(encode(new))));
    Ok(Commit { priority: Priority::Start, ..commit })
}

/// Commits the change that `plan` makes of the current state, and returns that state.
async fn modify(
    messages: &Messages,
    entity: EntityId,
    plan: impl Fn(&Snapshot) -> Result<Option<Commit>, StoreError>,
    by: Deadline,
) -> Result<Snapshot, StoreError> {
    let mut delay = CONFLICT_BACKOFF.min;
    loop {
        let old = read(messages, entity, by).await?;
        let Some(planned) = plan(&old)? else { return Ok(old) };
        match commit(messages, &old, planned, by).await {
            Err(MessagesError::Refused(Refusal::Conflict | Refusal::NoSuchEntity))
                if messages.deadline(delay).0 < by.0 => {}
            committed => return Ok(committed.map(|()| old)?),
        }
        messages.environment.sleep(delay).await;
        delay = CONFLICT_BACKOFF.after(delay);
    }
}
