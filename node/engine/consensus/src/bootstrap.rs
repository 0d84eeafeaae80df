//! Bootstraps a Raft group: sets its initial members and elects its first leader.

use crate::{
    ConsensusError, LogPosition, Member,
    members::running,
    raft_types::{Entry, RaftMembership, log_id},
    replica::{Core, Replica, fatal_error},
};
use openraft::{
    EntryPayload,
    errors::{InitializeError, RaftError},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// Implements [`crate::Group::initialize`].
pub(crate) async fn initialize(replica: &Arc<Replica>, voters: &[Member]) -> Result<(), ConsensusError> {
    let nodes: BTreeMap<u64, u64> = voters.iter().map(|(replica, node)| (replica.0, node.0)).collect();
    if !nodes.contains_key(&replica.id.0) {
        return Err(ConsensusError::Refused("only one of the initial voters can initialize a group".to_owned()));
    }
    let mut leadership = replica.leadership.subscribe();
    // Only the voter with the lowest ID starts an election immediately, because several simultaneous candidates could
    // split the vote.
    let mut is_first = nodes.keys().next() == Some(&replica.id.0);
    let timeout = Duration::from_millis(replica.node.settings.election_ms_min);
    let mut has_only_voted_since = None;
    loop {
        if leadership.borrow_and_update().leader.is_some() {
            return Ok(());
        }
        let running = running(replica)?;
        if is_first {
            match running.raft.initialize(nodes.clone()).await {
                Err(RaftError::APIError(InitializeError::NotAllowed(found))) if found.last_log_id.is_none() => {
                    let now = replica.node.now();
                    if now >= *has_only_voted_since.get_or_insert(now) + timeout {
                        write_first_entry(replica, &nodes).await?;
                    }
                }
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(RaftError::APIError(InitializeError::NotInMembers(error))) => {
                    return Err(ConsensusError::Refused(error.to_string()));
                }
                Err(RaftError::Fatal(fatal)) => return Err(fatal_error(&fatal)),
            }
        }
        is_first = true;
        // Ignore a timeout: the next iteration checks for a leader again either way.
        _ = replica.node.environment.timeout(timeout, leadership.changed()).await;
    }
}

/// Writes the group's first log entry directly. This entry is identical on all members.
///
/// openraft refuses to initialize a replica that has already voted, and a replica that knows no members never
/// campaigns. Without this step, voters would wait forever for a candidate that failed before it sent them any entry.
async fn write_first_entry(replica: &Arc<Replica>, nodes: &BTreeMap<u64, u64>) -> Result<(), ConsensusError> {
    let members = RaftMembership::new(vec![nodes.keys().copied().collect()], nodes.clone())
        .map_err(|error| ConsensusError::Refused(error.to_string()))?;
    let first = Entry { log_id: log_id(LogPosition { term: 0, index: 0 }), payload: EntryPayload::Membership(members) };
    let ((done, outcome), restarted) = (oneshot::channel(), replica.clone());
    // Restart the openraft instance in a separate task, so that the caller's timeout cannot cancel the restart and
    // leave the replica stopped.
    replica.node.spawn("raft first entry", async move {
        let result = restart_with(&restarted, first).await;
        _ = done.send(result.inspect_err(|error| restarted.fail(error.to_string())));
    });
    outcome.await.unwrap_or(Err(ConsensusError::Stopped))
}

async fn restart_with(replica: &Arc<Replica>, first: Entry) -> Result<(), ConsensusError> {
    let _guard = replica.incoming.lock().await;
    if replica.running().is_none() {
        return Ok(());
    }
    replica.stop(Core::Closed).await;
    // Check the log again, because a leader may have sent entries in the meantime.
    if replica.log().last()?.is_none() {
        replica.log().append_durably(vec![first]).await?;
    }
    replica.start().await
}
