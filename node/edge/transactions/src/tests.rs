//! The coordinator against partitions that answer as a test says. A *story* tells what it has sent: `>` stands between what waited for
//! each other, and a comma between what was sent at once.

mod partitions;
mod reads;
mod refusals;
mod writes;

use crate::Transacted;
use partitions::Partitions;
use stator_catalog::CapacityKind;
use stator_item::Key;
use stator_partition::{
    Refusal, Throttled,
    items::{Delete, WriteOptions},
    throttle::Limit,
    transactions::{CancellationReason, PlacedWrite, RequestToken, TransactionWrite},
};

/// A delete for each letter, in the partition of that name. Each has a token of its own.
fn deletes(layout: &str) -> Vec<PlacedWrite> {
    let delete = |key: Key| TransactionWrite::Delete(Delete { key, options: WriteOptions::default() });
    partitions::items(layout).map(|(place, key)| PlacedWrite { place, write: delete(key) }).collect()
}

fn request() -> Option<RequestToken> {
    Some(RequestToken { token: "token".to_owned(), payload: 7 })
}

/// What the client hears when these writes are done.
fn written(writes: &[PlacedWrite]) -> Result<Transacted, Refusal> {
    Ok(Transacted::Written(writes.iter().map(|placed| partitions::written(&placed.write)).collect()))
}

/// That reason for the items that have an `x`.
fn cancelled(items: &str, reason: CancellationReason) -> Refusal {
    Refusal::Cancelled(items.chars().map(|item| (item == 'x').then(|| reason.clone())).collect())
}

fn throttled() -> Refusal {
    let (table, kind, limit) = ("table".to_owned(), CapacityKind::Write, Limit::Provisioned);
    Refusal::Throttled(Box::new(Throttled { table, index: None, kind, limit, is_on_demand: false, entry: None }))
}

/// Nothing was done, and the client may try again.
fn unavailable() -> Refusal {
    Refusal::Unavailable(String::new())
}

fn without_words<T>(outcome: Result<T, Refusal>) -> Result<T, Refusal> {
    outcome.map_err(|refusal| if matches!(refusal, Refusal::Unavailable(_)) { unavailable() } else { refusal })
}
