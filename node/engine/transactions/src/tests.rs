//! Tests of the coordinator against scripted partitions. A *trace* lists the commands that the coordinator sent: `>`
//! separates sequential steps, and a comma separates concurrent commands.

mod partitions;
mod reads;
mod refusals;
mod writes;

use crate::WriteOutcome;
use partitions::FakePartitions;
use stator_catalog::CapacityKind;
use stator_commands::{
    Refusal,
    capacity::{Limit, Throttled},
    items::{Delete, WriteOptions},
    transactions::{CancellationReason, LocatedWrite, RequestToken, TransactionWrite},
};
use stator_item::Key;

/// Returns one delete per character of `layout`, in the partition that the character names. Each item has a distinct
/// partition key hash.
fn deletes(layout: &str) -> Vec<LocatedWrite> {
    let delete = |key: Key| TransactionWrite::Delete(Delete { key, options: WriteOptions::default() });
    partitions::items(layout).map(|(location, key)| LocatedWrite { location, write: delete(key) }).collect()
}

fn request() -> Option<RequestToken> {
    Some(RequestToken { token: "token".to_owned(), payload: 7 })
}

/// Returns the outcome that the client receives when these writes succeed.
fn written(writes: &[LocatedWrite]) -> Result<WriteOutcome, Refusal> {
    Ok(WriteOutcome::Written(writes.iter().map(|placed| partitions::written(&placed.write)).collect()))
}

/// Returns a cancellation with `reason` at each position where `items` has an `x`.
fn cancelled(items: &str, reason: CancellationReason) -> Refusal {
    Refusal::Cancelled(items.chars().map(|item| (item == 'x').then(|| reason.clone())).collect())
}

fn throttled() -> Refusal {
    let (table, kind, limit) = ("table".to_owned(), CapacityKind::Write, Limit::Provisioned);
    Refusal::Throttled(Box::new(Throttled { table, index: None, kind, limit, is_on_demand: false, entry: None }))
}

/// Returns the refusal which means that nothing was written and the client may retry.
fn unavailable() -> Refusal {
    Refusal::Unavailable(String::new())
}

fn without_message<T>(outcome: Result<T, Refusal>) -> Result<T, Refusal> {
    outcome.map_err(|refusal| if matches!(refusal, Refusal::Unavailable(_)) { unavailable() } else { refusal })
}
