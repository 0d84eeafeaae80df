use super::*;
use crate::testing::*;
use stator_catalog::{Secret, Stamp};

/// Returns a change that adds about `bytes` to the catalog.
fn create_key(id: &str, bytes: usize) -> Change {
    let (id, description) = (id.to_owned(), "x".repeat(bytes));
    Change::CreateAccessKey { id, secret: Secret("s".into()), description, is_root: false }
}

async fn wait_for_copy(cluster: &TestCluster, id: u64) {
    wait_until("the copy equals the catalog", || cluster.node(id).catalog() == cluster.node(1).catalog()).await;
}

/// Returns the numbers of changes, snapshots and mismatches that the node has counted.
fn counts(cluster: &TestCluster, id: u64) -> [u64; 3] {
    let metrics = cluster.node(id).router.metrics.clone();
    [&metrics.catalog_changes_received, &metrics.catalog_snapshots_received, &metrics.catalog_mismatches]
        .map(|counter| counter.get())
}

/// Applies a change, and returns the increase of [`counts`] on node 2.
async fn counts_of(cluster: &TestCluster, change: Change) -> [u64; 3] {
    let before = counts(cluster, 2);
    cluster.change(change).await;
    wait_for_copy(cluster, 2).await;
    let after = counts(cluster, 2);
    [0, 1, 2].map(|index| after[index] - before[index])
}

#[test]
fn node_with_a_copy_of_the_catalog_receives_only_the_change() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        assert_eq!(counts_of(cluster, create_key("large", 1 << 20)).await, [1, 0, 0]);
        assert_eq!(counts_of(cluster, create_key("small", 1)).await, [1, 0, 0]);
    });
}

#[test]
fn node_that_missed_more_than_the_ring_holds_downloads_a_snapshot_despite_a_lost_piece() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        cluster.network.isolate(2);
        sleep(REQUEST_TIMEOUT).await;
        for id in ["first", "second"] {
            cluster.change(create_key(id, 1 << 20)).await;
        }
        cluster.network.heal();
        let mut pieces = 0;
        cluster.network.rule(move |call| {
            let is_piece = matches!(call.payload, Payload::Catalog(Message::CatalogPiece { .. }));
            pieces += u32::from(is_piece);
            (is_piece && pieces == 2).then_some(Delivery::Lost)
        });
        assert_eq!(counts_of(cluster, create_key("third", 1)).await, [0, 1, 0]);
        assert_eq!(counts_of(cluster, create_key("small", 1)).await, [1, 0, 0]);
    });
}

#[test]
fn nodes_that_start_together_share_one_snapshot_while_the_catalog_changes() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        cluster.change(create_key("large", 1 << 20)).await;
        cluster.add(&[2, 3]).await;
        let mut downloads = cluster.network.take(|call| match call.payload {
            Payload::Catalog(Message::CatalogPiece { digest, .. }) => Some((call.from, digest)),
            _ => None,
        });
        downloads.dedup();
        assert_eq!(downloads, [(2, downloads[0].1), (3, downloads[0].1)]);
        wait_for_copy(cluster, 3).await;
    });
}

#[test]
fn copy_that_differs_from_the_catalog_is_replaced_at_the_next_digest() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        // Give node 2 another change than node 1, with the same time and therefore the same version.
        cluster.network.isolate(2);
        sleep(DIGEST_INTERVAL).await;
        let mut wrong = Catalog::clone(&cluster.node(2).catalog());
        cluster.change(create_key("right", 1)).await;
        let now_ms = cluster.catalog().access_keys().get("right").unwrap().created_ms;
        wrong.step(create_key("wrong", 1), &Stamp { now_ms }).unwrap();
        assert_eq!(Version::of(&wrong), Version::of(&cluster.catalog()));
        cluster.node(2).client.copy.publish(&wrong);
        sleep(2 * REQUEST_TIMEOUT + SECOND).await;
        cluster.network.heal();
        assert_eq!(counts_of(cluster, create_key("next", 1)).await, [0, 1, 1]);
        assert_eq!(counts_of(cluster, create_key("last", 1)).await, [1, 0, 0]);
    });
}
