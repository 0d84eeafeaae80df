//! Reads several items atomically. All items are read twice, and if none changed in between, they form a consistent
//! snapshot.

use crate::{
    coordinator::Coordinator,
    parts::{Part, in_order, routed_parts},
};
use futures::future::join_all;
use stator_cluster::{Consistency, Deadline};
use stator_commands::{
    Ask, Command, Refusal,
    admission::{AdmittedRead, CheckCapacity},
    items::{Get, GetReply},
    transactions::{
        CancellationReason, ItemLocation, LocatedGet, TRANSACTION_BYTES_MAX, TransactGet, TransactGetResult,
    },
};
use stator_mutants::Mutant;

/// Maximum number of attempts to read a consistent snapshot before the transaction is cancelled.
const TRIES_MAX: usize = 4;

type Reserve<'a> = &'a (dyn Fn(usize) -> Result<(), Refusal> + Sync);

/// What a read transaction requests from its partitions in one round of commands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    Items,
    /// Reads the items, after all partitions have passed the capacity check.
    AdmittedItems,
    Versions,
}

/// The reason why an attempt to read a snapshot ends without items.
enum Stop {
    Refused(Refusal),
    /// The partition of the group with this index has retired.
    Retired(usize),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Stop {
        Stop::Refused(refusal)
    }
}

impl Coordinator {
    /// Reads the items as of one point in time. The transaction is cancelled if one of them is being written.
    pub async fn get(&self, gets: Vec<LocatedGet>, deadline: Deadline) -> Result<Vec<GetReply>, Refusal> {
        self.get_within(gets, &|_| Ok(()), deadline).await
    }

    /// Like [`get`](Coordinator::get), but with a memory limit. `reserve` is called with the size in bytes of each
    /// partition's items as they arrive. If it fails, the items are dropped and its error is returned.
    pub async fn get_within(
        &self,
        gets: Vec<LocatedGet>,
        reserve: Reserve<'_>,
        deadline: Deadline,
    ) -> Result<Vec<GetReply>, Refusal> {
        let mut parts = routed_parts(&*self.partition_client, gets.into_iter().map(|get| (get.location, get.get)))?;
        let round = self.admit_reads(&parts, deadline).await?;
        loop {
            let retired = match self.read_snapshot(&parts, round, reserve, deadline).await {
                Ok(results) => return Ok(results),
                Err(Stop::Refused(refusal)) => return Err(refusal),
                Err(Stop::Retired(at)) => parts.remove(at),
            };
            // Start again, so that both rounds of reads go to the same partitions.
            let (routing, table) = ((&*self.partition_client, &self.environment), retired.location.table);
            let location_of = move |get: &Get| ItemLocation { table, position: get.key.position() };
            parts.extend(Box::pin(retired.regroup(routing, location_of, deadline)).await?);
        }
    }

    async fn read_snapshot(
        &self,
        parts: &[Part<Get>],
        round: Round,
        reserve: Reserve<'_>,
        deadline: Deadline,
    ) -> Result<Vec<GetReply>, Stop> {
        let mut changed = Vec::new();
        for _ in 0..TRIES_MAX {
            let first = self.read(parts, round, reserve, deadline).await?;
            // If two successive reads of all items see the same versions, all items had these values between the reads.
            // A single partition needs no second read, because it reads its items atomically.
            let second = match parts.len() {
                0 | 1 => None,
                _ if stator_mutants::is(Mutant::SkipReadValidation) => None,
                _ => Some(self.read(parts, Round::Versions, reserve, deadline).await?),
            };
            changed = match second {
                Some(second) => first.iter().zip(&second).map(|(one, other)| one.version != other.version).collect(),
                None => vec![false; first.len()],
            };
            if !changed.contains(&true) {
                let results: Vec<GetReply> = first.into_iter().map(|result| result.reply).collect();
                let bytes: u64 = results.iter().map(|reply| reply.read_bytes).sum();
                return if bytes > TRANSACTION_BYTES_MAX {
                    Err(Refusal::TransactionTooLarge.into())
                } else {
                    Ok(results)
                };
            }
        }
        Err(conflicts(&changed).into())
    }

    /// If capacity limits are enforced, checks that every partition has read capacity left, before any partition is
    /// charged. Returns the kind of read (`Round`) to use for the items. Fails only if a partition throttles the check.
    /// Other errors are ignored here, because the reads that follow report them.
    async fn admit_reads(&self, parts: &[Part<Get>], deadline: Deadline) -> Result<Round, Refusal> {
        let [first, _, ..] = parts else { return Ok(Round::Items) };
        if self.partition_client.admitting_node(first.location.table, first.location.position).is_none() {
            return Ok(Round::Items);
        }
        let mut checks = Vec::with_capacity(parts.len());
        for Part { location, .. } in parts {
            checks.push(self.partition_client.submit(
                location.table,
                location.position,
                CheckCapacity.into(),
                Consistency::Strong,
                deadline,
            ));
        }
        let mut outcomes = Vec::with_capacity(parts.len());
        for outcome in join_all(checks).await {
            outcomes.push(match outcome {
                Err(refusal @ Refusal::Throttled(_)) => Err(refusal),
                _ => Ok(()),
            });
        }
        throttled(parts, &outcomes).map_or(Ok(Round::AdmittedItems), Err)
    }

    async fn read(
        &self,
        parts: &[Part<Get>],
        round: Round,
        reserve: Reserve<'_>,
        deadline: Deadline,
    ) -> Result<Vec<TransactGetResult>, Stop> {
        let each = parts.iter().map(|part| async move {
            let get = TransactGet { gets: part.items.clone(), versions_only: round == Round::Versions };
            let command: Command = match round {
                Round::AdmittedItems => AdmittedRead::TransactGet(get).into(),
                Round::Items | Round::Versions => get.into(),
            };
            let outcome = part.submit(&*self.partition_client, command, None, deadline);
            let results = TransactGet::parse_outcome(outcome.await)?;
            reserve(results.iter().flatten().filter_map(|one| one.reply.item.as_ref()).map(|item| item.len()).sum())?;
            Ok::<_, Refusal>(results)
        });
        let outcomes = join_all(each).await;
        if let Some(at) = outcomes.iter().position(|outcome| matches!(outcome, Err(Refusal::Retired { .. }))) {
            return Err(Stop::Retired(at));
        }
        if let Some(cancelled) = throttled(parts, &outcomes) {
            return Err(cancelled.into());
        }
        let mut results = Vec::with_capacity(parts.len());
        for (part, outcome) in parts.iter().zip(outcomes) {
            results.push((part.positions.clone(), outcome?));
        }
        let results = in_order(results);
        let conflicting: Vec<bool> = results.iter().map(Option::is_none).collect();
        if conflicting.contains(&true) {
            Err(conflicts(&conflicting).into())
        } else {
            Ok(results.into_iter().flatten().collect())
        }
    }
}

/// Returns a cancellation that marks the items of throttled partitions, or `None` if nothing was throttled or another
/// error occurred.
fn throttled<T>(parts: &[Part<Get>], outcomes: &[Result<T, Refusal>]) -> Option<Refusal> {
    let mut is_throttled = false;
    let mut reasons = Vec::with_capacity(parts.len());
    for (part, outcome) in parts.iter().zip(outcomes) {
        let reason = match outcome {
            Ok(_) => None,
            Err(Refusal::Throttled(throttled)) => Some(CancellationReason::of_throttled(throttled)),
            Err(_) => return None,
        };
        is_throttled |= reason.is_some();
        reasons.push((part.positions.clone(), vec![reason; part.items.len()]));
    }
    is_throttled.then(|| Refusal::Cancelled(in_order(reasons)))
}

fn conflicts(conflicting: &[bool]) -> Refusal {
    let reason = |conflicts: &bool| conflicts.then_some(CancellationReason::Conflict);
    Refusal::Cancelled(conflicting.iter().map(reason).collect())
}
