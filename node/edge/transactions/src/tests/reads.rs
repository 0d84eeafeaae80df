//! Items are read as of one moment.

use super::{
    Partitions, cancelled, deletes,
    partitions::{at, got},
    throttled, unavailable, without_words,
};
use stator_partition::{
    Refusal, Reply,
    items::Got,
    transactions::{
        CancellationReason::{Conflict, ProvisionedThroughputExceeded},
        ItemVersion, PlacedWrite, TRANSACTION_BYTES_MAX, TransactGot,
    },
};
use std::sync::Arc;

const LAYOUT: &str = "abab";
const ROUND: &str = "read a, read b > compare a, compare b";

async fn read(partitions: Arc<Partitions>, layout: &str) -> (Result<Vec<Got>, Refusal>, String) {
    let gets = deletes(layout).iter().map(PlacedWrite::read).collect();
    let outcome = partitions.coordinator().get(gets, partitions.deadline()).await;
    (without_words(outcome), partitions.story().await)
}

fn all(layout: &str) -> Result<Vec<Got>, Refusal> {
    Ok(deletes(layout).iter().map(|placed| got(placed.write.key())).collect())
}

/// An item of that version and size. Usually all have the version 1.
fn item(version_ms: u64, read_bytes: u64) -> Option<TransactGot> {
    Some(TransactGot { version: ItemVersion::Item(at(version_ms)), got: Got { item: None, read_bytes } })
}

#[tokio::test(start_paused = true)]
async fn one_partition_is_read_once_and_several_twice() {
    for (layout, story) in [("bbb", "read b"), (LAYOUT, ROUND), ("ca", "read a, read c > compare a, compare c")] {
        assert_eq!(read(Partitions::new(), layout).await, (all(layout), story.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn items_that_change_between_the_rounds_are_read_again_up_to_four_times() {
    for changes in 1..=4 {
        let change = |partitions: Arc<Partitions>, _| {
            partitions.answers("compare b", Reply::TransactGot(vec![item(1, 0), item(2, 0)]))
        };
        let outcome = if changes < 4 { all(LAYOUT) } else { Err(cancelled("...x", Conflict)) };
        let story = vec![ROUND; (changes + 1).min(4)].join(" > ");
        assert_eq!(read((0..changes).fold(Partitions::new(), change), LAYOUT).await, (outcome, story));
    }
}

#[tokio::test(start_paused = true)]
async fn an_intent_or_a_refusal_in_either_round_ends_the_read() {
    for (of_a, of_b) in [("read a", "read b"), ("compare a", "compare b")] {
        let intent = || Reply::TransactGot(vec![None, item(1, 0)]);
        for (partitions, told) in [
            (Partitions::new().answers(of_b, intent()), cancelled(".x..", Conflict)),
            (Partitions::new().answers(of_a, intent()).answers(of_b, intent()), cancelled("xx..", Conflict)),
            (Partitions::new().refuses(of_a, throttled()), cancelled("x.x.", ProvisionedThroughputExceeded)),
            (Partitions::new().refuses(of_b, throttled()), cancelled(".x.x", ProvisionedThroughputExceeded)),
            (Partitions::new().refuses(of_a, Refusal::NoSuchTable).refuses(of_b, throttled()), Refusal::NoSuchTable),
            (Partitions::new().refuses(of_b, unavailable()), unavailable()),
        ] {
            assert_eq!(read(partitions, LAYOUT).await.0, Err(told), "{of_b}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_items_of_all_partitions_together_have_four_megabytes_at_most() {
    // The item of the other partition has one byte.
    for (bytes, told) in
        [(TRANSACTION_BYTES_MAX - 1, None), (TRANSACTION_BYTES_MAX, Some(Refusal::TransactionTooLarge))]
    {
        let partitions = Partitions::new().answers("read b", Reply::TransactGot(vec![item(1, bytes)]));
        assert_eq!(read(partitions, "ab").await.0.err(), told);
    }
}
