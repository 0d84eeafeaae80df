//! Reads several items as of one moment: reads all of them twice, and items that did not change in between existed together.

use crate::{
    coordinator::Coordinator,
    parts::{Part, in_order, parts},
};
use futures::future::join_all;
use stator_cluster::{Consistency, Deadline};
use stator_mutants::Mutant;
use stator_partition::{
    Ask, Command, Refusal,
    admission::{AdmittedRead, CheckCapacity},
    items::{Get, Got},
    transactions::{CancellationReason, PlacedGet, TRANSACTION_BYTES_MAX, TransactGet, TransactGot},
};

/// How often items that change meanwhile are read again before the transaction is cancelled.
const TRIES_MAX: usize = 4;

type Reserve<'a> = &'a (dyn Fn(usize) -> Result<(), Refusal> + Sync);

/// What one round of commands reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    Items,
    /// The items, after all partitions have admitted the transaction.
    AdmittedItems,
    Versions,
}

impl Coordinator {
    /// Reads items as of one moment. Cancelled if a write on one of them is in progress.
    pub async fn get(&self, gets: Vec<PlacedGet>, deadline: Deadline) -> Result<Vec<Got>, Refusal> {
        self.get_within(gets, &|_| Ok(()), deadline).await
    }

    /// As [`get`](Coordinator::get), within a memory limit. `reserve` is called with the bytes of each partition's
    /// items as they arrive. If it fails, the items are dropped and its error is returned.
    pub async fn get_within(
        &self,
        gets: Vec<PlacedGet>,
        reserve: Reserve<'_>,
        deadline: Deadline,
    ) -> Result<Vec<Got>, Refusal> {
        let parts = parts(&*self.door, gets.into_iter().map(|get| (get.place, get.get)))?;
        let round = self.admit_reads(&parts, deadline).await?;
        let mut changed = Vec::new();
        for _ in 0..TRIES_MAX {
            let first = self.read(&parts, round, reserve, deadline).await?;
            // At the moment between the two rounds each item was as both rounds read it. Items of a single partition were read at one
            // moment already.
            let second = match parts.len() {
                0 | 1 => None,
                _ if stator_mutants::is(Mutant::ReadOnce) => None,
                _ => Some(self.read(&parts, Round::Versions, reserve, deadline).await?),
            };
            changed = match second {
                Some(second) => first.iter().zip(&second).map(|(one, other)| one.version != other.version).collect(),
                None => vec![false; first.len()],
            };
            if !changed.contains(&true) {
                let got: Vec<Got> = first.into_iter().map(|got| got.got).collect();
                let bytes: u64 = got.iter().map(|got| got.read_bytes).sum();
                return if bytes > TRANSACTION_BYTES_MAX { Err(Refusal::TransactionTooLarge) } else { Ok(got) };
            }
        }
        Err(conflicts(&changed))
    }

    /// Where capacity is enforced, checks it in all partitions before any of them is charged, and returns the round
    /// that reads the items. Fails only if a partition throttles the check; the reads report other errors.
    async fn admit_reads(&self, parts: &[Part<Get>], deadline: Deadline) -> Result<Round, Refusal> {
        let [first, _, ..] = parts else { return Ok(Round::Items) };
        if self.door.admitting_node(first.place.table, first.place.token).is_none() {
            return Ok(Round::Items);
        }
        let mut checks = Vec::with_capacity(parts.len());
        for Part { place, .. } in parts {
            checks.push(self.door.submit(
                place.table,
                place.token,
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
    ) -> Result<Vec<TransactGot>, Refusal> {
        let each = parts.iter().map(|part| async move {
            let get = TransactGet { gets: part.items.clone(), versions_only: round == Round::Versions };
            let command: Command = match round {
                Round::AdmittedItems => AdmittedRead::TransactGet(get).into(),
                Round::Items | Round::Versions => get.into(),
            };
            let outcome = self.door.submit(part.place.table, part.place.token, command, Consistency::Strong, deadline);
            let got = TransactGet::answered(outcome.await)?;
            reserve(got.iter().flatten().filter_map(|one| one.got.item.as_ref()).map(|item| item.len()).sum())?;
            Ok::<_, Refusal>(got)
        });
        let outcomes = join_all(each).await;
        if let Some(cancelled) = throttled(parts, &outcomes) {
            return Err(cancelled);
        }
        let mut got = Vec::with_capacity(parts.len());
        for (part, outcome) in parts.iter().zip(outcomes) {
            got.push((part.at.clone(), outcome?));
        }
        let got = in_order(got);
        let conflicting: Vec<bool> = got.iter().map(Option::is_none).collect();
        if conflicting.contains(&true) { Err(conflicts(&conflicting)) } else { Ok(got.into_iter().flatten().collect()) }
    }
}

/// The cancellation for items whose partitions throttled the read. `None` if there is another error, too.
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
        reasons.push((part.at.clone(), vec![reason; part.items.len()]));
    }
    is_throttled.then(|| Refusal::Cancelled(in_order(reasons)))
}

fn conflicts(conflicting: &[bool]) -> Refusal {
    let reason = |conflicts: &bool| conflicts.then_some(CancellationReason::Conflict);
    Refusal::Cancelled(conflicting.iter().map(reason).collect())
}
