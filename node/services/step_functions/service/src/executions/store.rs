//! Reads executions from their entities.

use super::{
    Description, Error, Executions, Summary,
    capacity::reserve,
    is_machine_deleted,
    records::{
        IDENTITY_ROW, INPUT_ROW, Identity, PROGRESS_ROW, Progress, ROOT_ROW, StoredInput, StoredOutcome, outcome_row,
        state_row,
    },
    revisions::{self, Program},
};
use bytes::Bytes;
use stator_cluster::Deadline;
use stator_format::{Record, decode};
use stator_messages::{EntityId, Header};
use stator_messaging::Messages;
use stator_step_functions_model::language::State;
use std::{collections::BTreeMap, sync::Arc};

/// The most rows of the interpreter's state in one read. The reply has at most 4 MiB.
const STATE_ROWS_PER_READ: usize = 16;
/// A state up to this size is read at once, however many rows it has.
const SMALL_STATE_BYTES: u64 = 2 << 20;

/// The small rows of an execution, as of one version.
#[derive(Clone)]
pub(super) struct Head {
    pub identity: Arc<Identity>,
    pub progress: Progress,
    /// The entity's state version.
    pub version: u64,
}

/// An execution with the interpreter's state.
pub(super) struct Execution {
    pub head: Head,
    pub program: Arc<Program>,
    pub state: State,
}

/// An entity as it was read. It may not exist, or may be a tombstone.
pub(super) struct Snapshot {
    pub header: Option<Header>,
    pub head: Option<Head>,
    /// The further row that was requested.
    pub row: Option<Bytes>,
}

impl Snapshot {
    pub fn version(&self) -> u64 {
        self.header.as_ref().map_or(0, |header| header.state_version)
    }
}

/// Reads the head of an execution, together with another row.
pub(super) async fn read(
    messages: &Messages,
    entity: EntityId,
    row: Option<Bytes>,
    by: Deadline,
) -> Result<Snapshot, Error> {
    let names = [IDENTITY_ROW, PROGRESS_ROW].into_iter().chain(row).collect();
    let (header, rows) = messages.read(entity, names, by).await?.map(|found| (found.header, found.states)).unzip();
    let mut rows = rows.into_iter().flatten();
    let (identity, progress, row) = (rows.next().flatten(), rows.next().flatten(), rows.next().flatten());
    let head = match (&header, identity) {
        (Some(header), Some(identity)) => {
            let (identity, progress) = (Arc::new(decode(&identity)?), required(progress)?);
            Some(Head { identity, progress, version: header.state_version })
        }
        _ => None,
    };
    Ok(Snapshot { header, head, row })
}

pub(super) async fn read_head(messages: &Messages, entity: EntityId, by: Deadline) -> Result<Option<Head>, Error> {
    Ok(read(messages, entity, None, by).await?.head)
}

/// Decodes a row that every execution has.
pub(super) fn required<T: Record>(row: Option<Bytes>) -> Result<T, Error> {
    Ok(decode(&row.ok_or_else(|| Error::Unavailable(format!("the {} is missing", T::NAME)))?)?)
}

/// Reads the interpreter's state, given its root row. Returns `None` if a later step has deleted one of its rows.
/// Rows never change, so the others are consistent with the root.
pub(super) async fn load(
    executions: &Executions,
    head: Head,
    root: Option<Bytes>,
    by: Deadline,
) -> Result<Option<Execution>, Error> {
    let root = root.ok_or_else(|| Error::Unavailable(format!("the state of {} is missing", head.identity.arn)))?;
    let (ids, mut rows) = (State::row_ids(&root)?, BTreeMap::new());
    let is_small = head.progress.state_bytes <= SMALL_STATE_BYTES;
    for ids in ids.chunks(if is_small { stator_messages::BATCH_MAX } else { STATE_ROWS_PER_READ }) {
        let names = ids.iter().copied().map(state_row).collect();
        let found = executions.messages.read(head.identity.entity, names, by).await?;
        let Some(found) = found.filter(|it| it.header.state_version == head.version || !it.states.contains(&None))
        else {
            return Ok(None);
        };
        rows.extend(ids.iter().copied().zip(found.states).filter_map(|(id, row)| Some((id, row?))));
    }
    let program = revisions::of_execution(executions, &head.identity, by).await?;
    let state = if is_small {
        State::load(&root, &rows)?
    } else {
        executions.offload(head.identity.holder(), by, move || State::load(&root, &rows)).await??
    };
    Ok(Some(Execution { head, program, state }))
}

/// Returns the current description of an execution.
pub(super) async fn describe(
    executions: &Executions,
    entity: EntityId,
    by: Deadline,
) -> Result<Option<Description>, Error> {
    let messages = &executions.messages;
    loop {
        let Some(head) = read_head(messages, entity, by).await? else { return Ok(None) };
        let Some((_, mut description)) =
            describe_at(messages, entity, head.progress.summary(&head.identity), by).await?
        else {
            return Ok(None);
        };
        if description.redrive_refusal.is_some() {
            return Ok(Some(description));
        }
        // The rows and the state's copy of them. Nothing is parsed.
        let bytes = 2 * head.progress.state_bytes as usize;
        let _memory =
            reserve(executions.environment(), (&executions.capacity.loading, bytes), head.identity.holder(), by)
                .await?;
        let snapshot = read(messages, entity, Some(ROOT_ROW), by).await?;
        if snapshot.version() == head.version
            && let Some(Execution { program, state, .. }) = load(executions, head, snapshot.row, by).await?
        {
            description.redrive_refusal = state.check_redrive(&program.definition, executions.now_ms()).err();
            return Ok(Some(description));
        }
    }
}

/// Returns the description that an execution had together with `summary`. It does not check whether a failed execution
/// is within the limits for a redrive.
pub(super) async fn describe_at(
    messages: &Messages,
    entity: EntityId,
    summary: Summary,
    by: Deadline,
) -> Result<Option<(Identity, Description)>, Error> {
    let names = vec![IDENTITY_ROW, INPUT_ROW, outcome_row(summary.redrive_count)];
    let mut rows = messages.read(entity, names, by).await?.into_iter().flat_map(|found| found.states);
    let Some(identity) = rows.next().flatten() else { return Ok(None) };
    let (identity, StoredInput(input)): (Identity, _) = (decode(&identity)?, required(rows.next().flatten())?);
    let outcome = summary.stopped_ms.map(|_| required(rows.next().flatten())).transpose()?;
    let mut description = identity.describe(summary, input, outcome.map(|StoredOutcome(outcome)| outcome));
    if description.redrive_refusal.is_none() && is_machine_deleted(messages, identity.machine(), by).await? {
        description.redrive_refusal = Some("State machine is in DELETING status");
    }
    Ok(Some((identity, description)))
}
