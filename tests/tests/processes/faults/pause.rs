//! Tests a leader that is paused for longer than its lease and then resumes, unaware of the pause.

use super::{PADDING_BYTES, WRITERS};
use aws_sdk_dynamodb::{Client, types::AttributeValue};
use stator_tests::{Cluster, Ledger, TEST_TIMEOUT, client, is_slow_allowed, key, number, strong_get};
use std::time::{Duration, Instant};

const READS: u64 = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_leader_serves_no_stale_reads_after_resuming() {
    let pause = Duration::from_secs(if is_slow_allowed() { 20 } else { 4 });
    let cluster = Cluster::start_with(3, &["--partitions", "1"]).await;
    let addresses = cluster.addresses();
    let leader = cluster.leader();
    let others: Vec<String> =
        addresses.iter().enumerate().filter(|(node, _)| *node != leader).map(|(_, address)| address.clone()).collect();
    let ledger = Ledger::start(Cluster::TABLE, &addresses, WRITERS, PADDING_BYTES);
    // Connect before the pause, so that requests sent during it wait in the socket and are read first on resume.
    let to_leader = client(&addresses[leader], pause + TEST_TIMEOUT);
    let to_follower = client(&others[0], TEST_TIMEOUT);
    write(&to_follower, 1).await;
    assert_eq!(version(&to_leader).await, Ok(Some(1)));

    let started = Instant::now();
    cluster.nodes[leader].pause();
    let mut waiting = Vec::new();
    for version_now in 2..2 + READS {
        write(&to_follower, version_now).await;
        let client = to_leader.clone();
        waiting.push((version_now, tokio::spawn(async move { version(&client).await })));
        ledger.wait_for_writes(20).await;
    }
    tokio::time::sleep(pause.saturating_sub(started.elapsed())).await;
    cluster.nodes[leader].resume();
    let mut answered = 0;
    for (least, read) in waiting {
        match read.await.expect("the read task does not panic") {
            Ok(found) => {
                assert!(
                    found >= Some(least),
                    "stale read: version {least} was acknowledged before version {found:?} was read"
                );
                answered += 1;
            }
            Err(error) => println!("a read through the paused leader failed: {error}"),
        }
    }
    println!("{answered} of {READS} reads that waited through the pause were answered");
    ledger.wait_for_writes(100).await;
    cluster.wait_healthy();
    ledger.stop_and_verify(&addresses).await;
}

/// Writes `version`, retrying until it is acknowledged. The write is idempotent.
async fn write(client: &Client, version: u64) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let put = client.put_item().table_name(Cluster::TABLE).set_item(Some(key("register")));
        match put.item("version", AttributeValue::N(version.to_string())).send().await {
            Ok(_) => return,
            Err(error) => assert!(Instant::now() < deadline, "{error:?}"),
        }
    }
}

async fn version(client: &Client) -> Result<Option<u64>, String> {
    let item = strong_get(client, Cluster::TABLE, "register").await?;
    Ok(item.and_then(|item| number(&item, "version")))
}
