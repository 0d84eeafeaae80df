//! Reads: strong ones on the leader, under its lease or after asking a quorum; eventual ones on any replica that has caught up.

use crate::{
    request::{Consistency, Request},
    rows::{LiveRows, ViewedRows, is_beyond_reach},
    shared::Shared,
};
use stator_consensus::{ConsensusError, Group, Leadership};
use stator_environment::Reach;
use stator_mutants::Mutant;
use stator_partition::{Command, PartitionState, ReadState, Refusal, Reply, command::Answer, rows::ReadError};
use std::{sync::Arc, time::Duration};

/// Answers from the applied rows of one moment during this call. Rows that are not in memory are read on a thread for blocking work.
async fn read_now(shared: &Arc<Shared>, request: &Request) -> Result<Reply, Refusal> {
    let mut reply = read_within(shared, request, Reach::Memory);
    if reply.as_ref().is_err_and(is_beyond_reach) {
        shared.metrics.reads_from_disk.inc();
        let reader = (shared.clone(), request.clone());
        let read = shared.environment.blocking(move || read_within(&reader.0, &reader.1, Reach::Disk)).await;
        reply = read.unwrap_or_else(|| Ok(unavailable("its rows were not read to the end")));
    }
    reply.unwrap_or_else(|error| {
        // Rows that were dropped under the read look like damage.
        if let Some(reason) = shared.unusable() {
            return unavailable(reason);
        }
        shared.fail(&error);
        unavailable("its rows cannot be read")
    })
}

fn read_within(shared: &Shared, request: &Request, reach: Reach) -> Answer {
    let live = match &*request.command {
        Command::Get(get) => read_live(shared, request, |state, rows| Some(get.read_live(state, rows)), reach)?,
        Command::Load(load) => read_live(shared, request, |state, rows| load.read_live(state, rows), reach)?,
        _ => None,
    };
    live.map_or_else(|| read_viewed(shared, request, reach), Ok)
}

/// Reads one item without a view of the rows, which would cost more than the read itself. `None` if the partition's state changed
/// meanwhile, or the command reads more than one.
fn read_live(
    shared: &Shared,
    request: &Request,
    read: impl FnOnce(&ReadState, &LiveRows<'_>) -> Option<Answer>,
    reach: Reach,
) -> Result<Option<Result<Reply, Refusal>>, ReadError> {
    let state = match state_for(shared, request, &shared.state.read()) {
        Ok(state) => state,
        Err(refusal) => return Ok(Some(Err(refusal))),
    };
    let Some(reply) = read(&state, &LiveRows { rows: &*shared.rows, reach }) else { return Ok(None) };
    let reply = reply?;
    if let Some(reason) = shared.unusable() {
        return Ok(Some(unavailable(reason)));
    }
    // Apply holds the lock while it writes rows. So if this read has seen rows of an entry, it waits here for that entry's state.
    Ok(state.is_current(&shared.state.read()).then_some(reply))
}

/// Takes the state and a view of the rows together, under the lock that apply holds while it writes. Reads the rows without the lock.
fn read_viewed(shared: &Shared, request: &Request, reach: Reach) -> Answer {
    let (state, view) = {
        let state = shared.state.read();
        match state_for(shared, request, &state) {
            Ok(state) => (state, shared.rows.view_within(reach)),
            Err(refusal) => return Ok(Err(refusal)),
        }
    };
    let rows = ViewedRows(view.map_err(|error| ReadError::Rows(Box::new(error)))?);
    // Checked after the view was taken, as the rows may have been dropped before that, for good or for a snapshot.
    match shared.unusable() {
        Some(reason) => Ok(unavailable(reason)),
        None => request.command.read(&state, &rows),
    }
}

fn unavailable(reason: &str) -> Result<Reply, Refusal> {
    Err(Refusal::Unavailable(reason.to_owned()))
}

fn state_for(shared: &Shared, request: &Request, state: &PartitionState) -> Result<ReadState, Refusal> {
    if request.epoch < state.epoch() {
        return Err(Refusal::StaleEpoch { current: state.epoch() });
    }
    if request.deadline <= shared.environment.clock.elapsed() {
        return Err(Refusal::DeadlinePassed);
    }
    Ok(match request.consistency {
        Consistency::Strong => state.for_strong_read(&request.command),
        // Eventual reads see rows as they are applied, and ignore intents.
        Consistency::Eventual => state.for_reads(),
    })
}

/// Sees every write that was acknowledged before the call. The lease is checked after the request arrived and before rows are read: if
/// another leader had acknowledged a write by then, this lease would be over.
pub(crate) async fn strong(
    shared: &Arc<Shared>,
    group: &Group,
    request: &Request,
    leadership: Leadership,
) -> Result<Reply, Refusal> {
    if stator_mutants::is(Mutant::ReadOnFollower) {
        return read_now(shared, request).await;
    }
    if !leadership.leads {
        return Err(Refusal::NotLeader { leader: leadership.leader.map(|(_, node)| node) });
    }
    let lease = group.lease().filter(|_| shared.settings.lease_reads);
    // Until an entry of its own term is applied, the leader may lack acknowledged entries of earlier terms.
    let is_early = stator_mutants::is(Mutant::ReadBeforeOwnTerm);
    if lease.is_some_and(|lease| is_early || lease.term == shared.progress.borrow().term) {
        shared.metrics.reads_under_lease.inc();
        return read_now(shared, request).await;
    }
    shared.metrics.reads_by_quorum.inc();
    let left = time_left(shared, request)?;
    // Boxed, as it is rare: else the future of every request would be larger by its eight kilobytes.
    match Box::pin(group.read_index(left)).await {
        Ok(_) => read_now(shared, request).await,
        Err(ConsensusError::NotLeader { leader }) => Err(Refusal::NotLeader { leader: leader.map(|(_, node)| node) }),
        Err(ConsensusError::TimedOut(_)) => Err(Refusal::DeadlinePassed),
        Err(error) => Err(Refusal::Unavailable(error.to_string())),
    }
}

/// Sees some earlier state, of a replica that has caught up and is in contact with its group.
pub(crate) async fn eventual(
    shared: &Arc<Shared>,
    group: &Group,
    request: &Request,
    leadership: Leadership,
) -> Result<Reply, Refusal> {
    let mut is_cut_off = group.is_cut_off();
    if is_cut_off {
        // Boxed, because this is rare and its future is large.
        let confirmed = Box::pin(group.confirm_leadership(time_left(shared, request)?)).await;
        if leadership.leads && confirmed.is_err() {
            return unavailable("no majority confirms its leadership");
        }
        is_cut_off = group.is_cut_off();
    }
    if leadership.leader.is_none() || !group.knows_leader() || is_cut_off {
        return Err(Refusal::Unavailable("it does not hear its leader".to_owned()));
    }
    if !group.has_caught_up() && !stator_mutants::is(Mutant::ReadBeforeCaughtUp) {
        return unavailable("it has not caught up with its leader");
    }
    read_now(shared, request).await
}

fn time_left(shared: &Shared, request: &Request) -> Result<Duration, Refusal> {
    let left = request.deadline.saturating_sub(shared.environment.clock.elapsed());
    if left.is_zero() { Err(Refusal::DeadlinePassed) } else { Ok(left) }
}
