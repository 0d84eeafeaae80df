//! Tests that read transactions return a consistent snapshot.

use super::{
    FakePartitions, cancelled, deletes,
    partitions::{at, get_reply},
    throttled, unavailable, without_message,
};
use stator_commands::{
    Refusal, Reply,
    items::GetReply,
    transactions::{
        CancellationReason::{Conflict, ProvisionedThroughputExceeded},
        ItemVersion, LocatedWrite, TRANSACTION_BYTES_MAX, TransactGetResult,
    },
};
use std::sync::Arc;

const LAYOUT: &str = "abab";
const ROUND: &str = "read a, read b > compare a, compare b";

async fn read(partitions: Arc<FakePartitions>, layout: &str) -> (Result<Vec<GetReply>, Refusal>, String) {
    let gets = deletes(layout).iter().map(LocatedWrite::read).collect();
    let outcome = partitions.coordinator().get(gets, partitions.deadline()).await;
    (without_message(outcome), partitions.take_trace().await)
}

fn all(layout: &str) -> Result<Vec<GetReply>, Refusal> {
    Ok(deletes(layout).iter().map(|placed| get_reply(placed.write.key())).collect())
}

/// Returns a read result with the given version and size. Unscripted replies have version 1.
fn item(version_ms: u64, read_bytes: u64) -> Option<TransactGetResult> {
    Some(TransactGetResult { version: ItemVersion::Item(at(version_ms)), reply: GetReply { item: None, read_bytes } })
}

#[tokio::test(start_paused = true)]
async fn read_transaction_reads_a_single_partition_once_and_multiple_partitions_twice() {
    for (layout, trace) in [("bbb", "read b"), (LAYOUT, ROUND), ("ca", "read a, read c > compare a, compare c")] {
        assert_eq!(read(FakePartitions::new(), layout).await, (all(layout), trace.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn read_transaction_makes_up_to_four_attempts_if_items_change_between_its_two_reads() {
    for changes in 1..=4 {
        let change = |partitions: Arc<FakePartitions>, _| {
            partitions.answers("compare b", Reply::TransactGet(vec![item(1, 0), item(2, 0)]))
        };
        let outcome = if changes < 4 { all(LAYOUT) } else { Err(cancelled("...x", Conflict)) };
        let trace = vec![ROUND; (changes + 1).min(4)].join(" > ");
        assert_eq!(read((0..changes).fold(FakePartitions::new(), change), LAYOUT).await, (outcome, trace));
    }
}

#[tokio::test(start_paused = true)]
async fn transact_get_items_fails_if_an_item_is_locked_or_a_partition_refuses_the_read() {
    for (of_a, of_b) in [("read a", "read b"), ("compare a", "compare b")] {
        let intent = || Reply::TransactGet(vec![None, item(1, 0)]);
        for (partitions, expected) in [
            (FakePartitions::new().answers(of_b, intent()), cancelled(".x..", Conflict)),
            (FakePartitions::new().answers(of_a, intent()).answers(of_b, intent()), cancelled("xx..", Conflict)),
            (FakePartitions::new().refuses(of_a, throttled()), cancelled("x.x.", ProvisionedThroughputExceeded)),
            (FakePartitions::new().refuses(of_b, throttled()), cancelled(".x.x", ProvisionedThroughputExceeded)),
            (
                FakePartitions::new().refuses(of_a, Refusal::NoSuchTable).refuses(of_b, throttled()),
                Refusal::NoSuchTable,
            ),
            (FakePartitions::new().refuses(of_b, unavailable()), unavailable()),
        ] {
            assert_eq!(read(partitions, LAYOUT).await.0, Err(expected), "{of_b}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn read_transaction_is_limited_to_four_megabytes_across_partitions() {
    // The item in partition `a` adds one byte to the total.
    for (bytes, expected) in
        [(TRANSACTION_BYTES_MAX - 1, None), (TRANSACTION_BYTES_MAX, Some(Refusal::TransactionTooLarge))]
    {
        let partitions = FakePartitions::new().answers("read b", Reply::TransactGet(vec![item(1, bytes)]));
        assert_eq!(read(partitions, "ab").await.0.err(), expected);
    }
}
