//! Interprets the participants' replies: whether the transaction can commit, and otherwise which error to report.

use super::{AllPrepared, Stop, Transaction};
use crate::parts::{Part, in_order};
use stator_commands::{
    Refusal, Reply,
    transactions::{CancellationReason, PrepareResult, TransactionWrite},
};
use stator_item::Timestamp;

/// Checks that all participants have prepared. If not, returns why the undecided transaction must stop.
pub(super) fn check_prepared(
    transaction: &Transaction,
    outcomes: Vec<Result<Reply, Refusal>>,
) -> Result<AllPrepared, Stop> {
    let (mut reasons, mut refused) = (Vec::new(), None);
    for (part, outcome) in transaction.parts.iter().zip(&outcomes) {
        let none = || vec![None; part.items.len()];
        let of_part = match outcome {
            Ok(Reply::Prepared(_)) => none(),
            Ok(Reply::Repeated(repeated)) => return Err(Stop::Repeated(repeated.clone())),
            Err(Refusal::Cancelled(of_part)) => of_part.clone(),
            Err(Refusal::Overloaded) => vec![Some(CancellationReason::Throttled); part.items.len()],
            Err(Refusal::Throttled(throttled)) => part.throttled(throttled),
            Err(refusal) => {
                refused = Some(more_severe(refused, refusal.clone()));
                none()
            }
            Ok(_) => {
                refused = Some(more_severe(refused, unexpected()));
                none()
            }
        };
        reasons.push((part.positions.clone(), of_part));
    }
    if transaction.request.is_some()
        && let Some(refusal) = outcomes.first().and_then(unchecked_token)
    {
        return Err(Stop::Refused(refusal));
    }
    let is_cancelled = reasons.iter().any(|(_, of_part)| of_part.iter().any(Option::is_some));
    match refused {
        // Report request-level errors first, then per-item reasons, then unresponsive participants.
        Some(refusal) if rank(&refusal) > 0 || !is_cancelled => return Err(Stop::Refused(refusal)),
        _ if is_cancelled => {
            let unchecked = outcomes.iter().find_map(unchecked_token).filter(|_| transaction.request.is_some());
            return Err(Stop::Refused(unchecked.unwrap_or_else(|| Refusal::Cancelled(in_order(reasons)))));
        }
        _ => {}
    }
    Ok(all_prepared(&transaction.parts, &outcomes))
}

/// Returns the error to report if this participant may have failed before it looked up the request token.
///
/// In that case the transaction must not be reported as cancelled. An earlier request with the same token may have
/// committed at the deciding (home) partition, or may have intents at any participant and commit later. After a
/// cancellation the client would start over with a new token, whereas SDKs retry the returned error with the same
/// token.
///
/// `Throttled` and `Cancelled` need no such error: before it sends them, a leader looks for the token and for intents
/// with that token.
fn unchecked_token(outcome: &Result<Reply, Refusal>) -> Option<Refusal> {
    match outcome {
        Ok(_) | Err(Refusal::Cancelled(_) | Refusal::Throttled(_)) => None,
        Err(Refusal::Overloaded) => Some(Refusal::Overloaded),
        Err(refusal) => Some(more_severe(None, refusal.clone())),
    }
}

pub(super) fn all_prepared(parts: &[Part<TransactionWrite>], outcomes: &[Result<Reply, Refusal>]) -> AllPrepared {
    let mut all = AllPrepared { timestamp: Timestamp::MIN, written: Vec::with_capacity(parts.len()) };
    for (part, outcome) in parts.iter().zip(outcomes) {
        let Ok(Reply::Prepared(PrepareResult { timestamp, written })) = outcome else { continue };
        all.timestamp = all.timestamp.max(*timestamp);
        all.written.push((part.positions.clone(), written.clone()));
    }
    all
}

/// Determines whether the transaction may have committed, given that the deciding (home) partition refused the decision
/// command.
pub(super) fn classify_refusal(refusal: Refusal) -> Stop {
    match refusal {
        Refusal::TokenMismatch
        | Refusal::TransactionInProgress
        | Refusal::NoSuchTable
        | Refusal::TooLargeForOne
        | Refusal::DiskFull(_) => Stop::Refused(refusal),
        // The partition refuses decisions for transactions this old, so this one can never commit.
        Refusal::TooOld => Stop::Refused(not_prepared()),
        _ => Stop::Unknown,
    }
}

fn rank(refusal: &Refusal) -> u8 {
    match refusal {
        Refusal::TokenMismatch => 4,
        Refusal::TransactionInProgress => 3,
        Refusal::NoSuchTable => 2,
        Refusal::Invalid(_) | Refusal::DiskFull(_) => 1,
        _ => 0,
    }
}

/// Returns the more severe of two refusals, which is the one that the client receives.
fn more_severe(one: Option<Refusal>, other: Refusal) -> Refusal {
    // Even if a participant did not reply, the transaction had no effect, because it was never decided.
    let other = if rank(&other) == 0 { not_prepared() } else { other };
    one.filter(|one| rank(one) >= rank(&other)).unwrap_or(other)
}

fn not_prepared() -> Refusal {
    Refusal::Unavailable("not all participants have prepared".to_owned())
}

pub(super) fn unexpected() -> Refusal {
    Refusal::Unavailable("a participant sent an unexpected type of reply".to_owned())
}
