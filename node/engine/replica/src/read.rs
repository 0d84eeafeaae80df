//! Serves reads. Strong reads run on the leader, under its lease or after a quorum check. Eventually consistent reads
//! run on any replica that has caught up.

use crate::{
    disk_reads::ReadQueue,
    request::{Consistency, Request},
    rows::{LiveRows, ViewedRows, is_not_in_memory},
    shared::Shared,
};
use stator_commands::{Command, Refusal, Reply};
use stator_consensus::{ConsensusError, Group, Leadership};
use stator_environment::{DiskError, MaxReadTier};
use stator_mutants::Mutant;
use stator_partition::{PartitionState, ReadState, command::Answer, resize, strong_tables::follows_shared_table};
use stator_rows::ReadError;
use std::{sync::Arc, time::Duration};

/// Reads the applied rows as of one point in time during this call. Rows that are not in memory are read on a blocking
/// thread.
pub(crate) async fn read_now(shared: &Arc<Shared>, request: &Request) -> Result<Reply, Refusal> {
    let mut reply = match *request.command {
        // These may skip many deleted rows, which takes long even if all are in memory.
        Command::InspectEntity(_) | Command::ListEntities(_) => Err(ReadError::Rows(Box::new(DiskError::NotInMemory))),
        // A page has up to 10,000 rows, which would delay the other requests of this thread.
        Command::ReadLog(_) => Err(ReadError::Rows(Box::new(DiskError::NotInMemory))),
        // So would the megabytes of codes and rows that an approximate search compares.
        Command::Search(_) if shared.vector_codes().is_complete() => {
            Err(ReadError::Rows(Box::new(DiskError::NotInMemory)))
        }
        _ => read_within(shared, request, MaxReadTier::Memory),
    };
    if reply.as_ref().is_err_and(is_not_in_memory) {
        shared.metrics.reads_from_disk.inc();
        let reader = (shared.clone(), request.clone());
        let queue = shared.waiting_reads.for_disk.queue_for(&request.command);
        let read = move || read_within(&reader.0, &reader.1, MaxReadTier::Disk);
        let Some(read) = on_disk(shared, queue, request.deadline, read).await else {
            time_left(shared, request)?;
            return unavailable("the disk read did not complete");
        };
        reply = read;
    }
    reply.unwrap_or_else(|error| {
        // If the replica's rows were deleted during the read, the error looks like corruption, so first check whether
        // the replica is still usable.
        if let Some(reason) = shared.unusable() {
            return unavailable(reason);
        }
        shared.fail(&error);
        unavailable("the partition's rows cannot be read")
    })
}

/// Runs `read` in `queue`. Returns `None` if `deadline` passes first, a read panicked, or the node is stopping.
pub(crate) async fn on_disk<T: Send + 'static>(
    shared: &Shared,
    queue: &ReadQueue,
    deadline: Duration,
    read: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let environment = &shared.environment;
    let clock = environment.clock.clone();
    let left = deadline.saturating_sub(clock.elapsed());
    // The timeout alone does not cancel the read while nothing polls it, as in a leader that accepts no commands.
    let read = move || (clock.elapsed() < deadline).then(read);
    environment.timeout(left, queue.run(environment, shared.settings.read_threads_max, read)).await??
}

fn read_within(shared: &Shared, request: &Request, read_tier: MaxReadTier) -> Answer {
    let live = match &*request.command {
        Command::Get(get) => read_live(shared, request, |state, rows| Some(state.get_live(get, rows)), read_tier)?,
        Command::Load(load) => read_live(shared, request, |state, rows| state.load_live(load, rows), read_tier)?,
        _ => None,
    };
    live.map_or_else(|| read_viewed(shared, request, read_tier), Ok)
}

/// Reads one item without taking a snapshot view of the rows, which would cost more than the read itself. Returns
/// `None` if the partition's state changed during the read, or if the command reads more than one item.
fn read_live(
    shared: &Shared,
    request: &Request,
    read: impl FnOnce(&ReadState, &LiveRows<'_>) -> Option<Answer>,
    read_tier: MaxReadTier,
) -> Result<Option<Result<Reply, Refusal>>, ReadError> {
    let state = match state_for(shared, request, &shared.state.read()) {
        Ok(state) => state,
        Err(refusal) => return Ok(Some(Err(refusal))),
    };
    let Some(reply) = read(&state, &LiveRows { rows: &*shared.rows, read_tier }) else { return Ok(None) };
    let reply = reply?;
    if let Some(reason) = shared.unusable() {
        return Ok(Some(unavailable(reason)));
    }
    // The state machine holds the state lock while it writes rows. So if this read saw rows written by a log entry, it
    // waits here until the in-memory state reflects that entry too.
    Ok(state.is_current(&shared.state.read()).then_some(reply))
}

/// Serves a read from a consistent view. Holds the state lock while it gets the partition's state and a storage
/// snapshot, and releases the lock before it reads the rows.
fn read_viewed(shared: &Shared, request: &Request, read_tier: MaxReadTier) -> Answer {
    let (state, view) = {
        let state = shared.state.read();
        match state_for(shared, request, &state) {
            Ok(state) => (state, shared.rows.view_within(read_tier)),
            Err(refusal) => return Ok(Err(refusal)),
        }
    };
    let rows = ViewedRows(view.map_err(|error| ReadError::Rows(Box::new(error)))?);
    // Check that the replica is usable after taking the storage snapshot, not before. Removing the replica or
    // installing a Raft snapshot deletes the rows, and that may have happened just before.
    match (shared.unusable(), &*request.command) {
        (Some(reason), _) => Ok(unavailable(reason)),
        (None, Command::Search(search)) => state.search(search, &rows, &|scan| shared.vector_codes().candidates(scan)),
        (None, command) => state.read(command, &rows),
    }
}

fn unavailable(reason: &str) -> Result<Reply, Refusal> {
    Err(Refusal::Unavailable(reason.to_owned()))
}

fn state_for(shared: &Shared, request: &Request, state: &PartitionState) -> Result<ReadState, Refusal> {
    resize::admit(resize::phase(state), &request.command)?;
    if request.epoch < state.epoch() {
        return Err(Refusal::StaleEpoch { current: state.epoch() });
    }
    if request.deadline <= shared.environment.clock.elapsed() {
        return Err(Refusal::DeadlinePassed);
    }
    Ok(match request.consistency {
        Consistency::Strong if follows_shared_table(state) && request.command.is_client_read() => {
            return Err(Refusal::StrongTable);
        }
        Consistency::Strong => state.for_strong_read(&request.command),
        // Eventually consistent reads see the applied rows and ignore the uncommitted writes (intents) of transactions.
        Consistency::Eventual => state.for_reads(),
    })
}

/// Serves a strong read, which sees every write acknowledged before the call. The lease is checked after the request
/// arrives and before rows are read. If another leader had acknowledged a write by then, this lease would have expired.
pub(crate) async fn strong(
    shared: &Arc<Shared>,
    group: &Group,
    request: &Request,
    leadership: Leadership,
) -> Result<Reply, Refusal> {
    if stator_mutants::is(Mutant::ReadOnFollower) {
        return read_now(shared, request).await;
    }
    if !check_lease(shared, group, leadership)? {
        // Boxed, because this path is rare and would add eight kilobytes to the future of every request.
        Box::pin(confirm_with_quorum(shared, group, request)).await?;
    }
    read_now(shared, request).await
}

/// Returns whether the lease allows a strong read now. Fails unless this replica is the leader.
pub(crate) fn check_lease(shared: &Shared, group: &Group, leadership: Leadership) -> Result<bool, Refusal> {
    if !leadership.leads {
        return Err(Refusal::NotLeader { leader: leadership.leader.map(|(_, node)| node) });
    }
    let lease = group.lease().filter(|_| shared.may_use_lease());
    // Until an entry of its own term is applied, the leader may lack acknowledged entries of earlier terms.
    let is_early = stator_mutants::is(Mutant::ReadBeforeOwnTerm);
    let is_valid = lease.is_some_and(|lease| is_early || lease.term == shared.progress.borrow().term);
    if is_valid {
        shared.metrics.reads_under_lease.inc();
    }
    Ok(is_valid)
}

/// Confirms with a quorum that this replica is the leader, and waits until it has applied all acknowledged writes.
pub(crate) async fn confirm_with_quorum(shared: &Shared, group: &Group, request: &Request) -> Result<(), Refusal> {
    shared.metrics.reads_by_quorum.inc();
    match group.read_index(time_left(shared, request)?).await {
        Ok(_) => Ok(()),
        Err(ConsensusError::NotLeader { leader }) => Err(Refusal::NotLeader { leader: leader.map(|(_, node)| node) }),
        Err(ConsensusError::TimedOut(_)) => Err(Refusal::DeadlinePassed),
        Err(error) => Err(Refusal::Unavailable(error.to_string())),
    }
}

/// Serves an eventually consistent read, if this replica has caught up and is in contact with its Raft group.
pub(crate) async fn eventual(
    shared: &Arc<Shared>,
    group: &Group,
    request: &Request,
    leadership: Leadership,
) -> Result<Reply, Refusal> {
    let mut is_cut_off = group.is_isolated();
    if is_cut_off {
        // Box the future of the leadership check, because it is large and rarely needed.
        let confirmed = Box::pin(group.confirm_leadership(time_left(shared, request)?)).await;
        if leadership.leads && confirmed.is_err() {
            return unavailable("the leader could not confirm its leadership with a majority");
        }
        is_cut_off = group.is_isolated();
    }
    if leadership.leader.is_none() || !group.knows_leader() || is_cut_off {
        return Err(Refusal::Unavailable("the replica has no contact with its leader".to_owned()));
    }
    if !group.has_caught_up() && !stator_mutants::is(Mutant::ReadBeforeCaughtUp) {
        return unavailable("the replica has not caught up with its leader");
    }
    read_now(shared, request).await
}

fn time_left(shared: &Shared, request: &Request) -> Result<Duration, Refusal> {
    let left = request.deadline.saturating_sub(shared.environment.clock.elapsed());
    if left.is_zero() { Err(Refusal::DeadlinePassed) } else { Ok(left) }
}
