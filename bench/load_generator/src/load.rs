//! Loads the tables with the items that the workloads read.

use super::{
    peer::{Api, Peer},
    worker::Caller,
    workload::{BATCH_ITEMS, COLLECTION_ITEMS, Call, Table},
};
use crate::Error;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::task::JoinSet;

/// Maximum number of attempts of each write request while the benchmark's tables are loaded with items.
const TRIES_MAX: u32 = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Writes `items` items to the table over `connections` parallel connections. Fails unless all items were written.
pub async fn load(peer: &Peer, table: Table, items: u64, connections: u64) -> Result<(), Error> {
    let next = Arc::new(AtomicU64::new(0));
    let mut workers = JoinSet::new();
    for number in 0..connections {
        let (mut caller, next, api) = (Caller::new(peer.clone(), number), next.clone(), peer.api);
        workers.spawn(async move {
            while let Some(call) = step(api, table, items, next.fetch_add(1, Ordering::Relaxed)) {
                call_with_retries(&mut caller, call).await?;
            }
            Ok(())
        });
    }
    while let Some(finished) = workers.join_next().await {
        finished.unwrap_or_else(|error| Err(Error::Arguments(format!("a loading task failed: {error}"))))?;
    }
    Ok(())
}

/// Returns the write request with index `number` in the sequence that loads the table, or `None` if the earlier
/// requests already cover all items.
fn step(api: Api, table: Table, items: u64, number: u64) -> Option<Call> {
    match (api, table) {
        (Api::Etcd, _) => (number < items).then_some(Call::Put { table, key: number }),
        (
            Api::Dynamo,
            Table::Items
            | Table::Second
            | Table::Third
            | Table::Indexed
            | Table::Reindexed
            | Table::Vectors
            | Table::Streamed,
        ) => {
            let first = number * BATCH_ITEMS;
            (first < items).then(|| Call::BatchWrite { table, first, count: BATCH_ITEMS.min(items - first) })
        }
        (Api::Dynamo, Table::Collections) => {
            let batches = COLLECTION_ITEMS / BATCH_ITEMS;
            let (collection, first) = (number / batches, number % batches * BATCH_ITEMS);
            let call = Call::FillCollection { collection, first, count: BATCH_ITEMS };
            (collection < items / COLLECTION_ITEMS).then_some(call)
        }
    }
}

async fn call_with_retries(caller: &mut Caller, call: Call) -> Result<(), Error> {
    let mut tries = 0;
    loop {
        let Err(failure) = caller.call(call).await else { return Ok(()) };
        tries += 1;
        if tries >= TRIES_MAX {
            return Err(Error::Arguments(format!("loading failed after {tries} attempts: {}", failure.describe())));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_is_loaded_once() {
        let calls = |api, table, items| (0..).map_while(move |number| step(api, table, items, number));
        for items in [100, 101, 124, 125, 250] {
            let keys: Vec<u64> = calls(Api::Dynamo, Table::Items, items)
                .flat_map(|call| match call {
                    Call::BatchWrite { first, count, .. } => first..first + count,
                    other => panic!("{other:?}"),
                })
                .collect();
            assert_eq!(keys, (0..items).collect::<Vec<_>>());
            assert_eq!(calls(Api::Etcd, Table::Items, items).count() as u64, items);
        }
        let filled: Vec<Call> = calls(Api::Dynamo, Table::Collections, 250).collect();
        assert_eq!(filled.len(), 8);
        assert_eq!(filled[7], Call::FillCollection { collection: 1, first: 75, count: 25 });
    }
}
