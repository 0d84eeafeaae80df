//! Tests with torn files, corrupt files and full disks.

use super::{PADDING_BYTES, WRITERS};
use stator_tests::{
    Cluster, Ledger, Network, SmallDisk, data_bytes, eventually, flip_byte, inside_namespace, newest_segment, stator,
    strong_get, table_files, zero_tail,
};
use std::path::Path;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn torn_raft_log_tail_is_truncated_and_the_lost_entries_are_replicated_again() {
    let mut cluster = Cluster::start(3).await;
    let addresses = cluster.addresses();
    let ledger = Ledger::start(Cluster::TABLE, &addresses, WRITERS, PADDING_BYTES);
    ledger.wait_for_writes(300).await;
    cluster.nodes[1].kill();
    ledger.wait_for_writes(300).await;
    let segment = newest_segment(&cluster.nodes[1].data);
    zero_tail(&segment, 777);
    cluster.nodes[1].restart();
    cluster.wait_healthy();
    ledger.stop_and_verify(&addresses[1..2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_before_the_log_tail_prevents_startup() {
    let mut cluster = Cluster::start(1).await;
    let addresses = cluster.addresses();
    let ledger = Ledger::start(Cluster::TABLE, &addresses, WRITERS, PADDING_BYTES);
    ledger.wait_for_writes(300).await;
    cluster.nodes[0].kill();
    let segment = newest_segment(&cluster.nodes[0].data);
    let middle = data_bytes(&segment) / 2;
    flip_byte(&segment, middle);
    cluster.nodes[0].start();
    let status = cluster.nodes[0].wait_for_exit();
    let log = cluster.nodes[0].log_output();
    assert_eq!(status.code(), Some(1), "{log}");
    let name = segment.file_name().expect("the segment has a file name").to_string_lossy().into_owned();
    assert!(log.contains("error: ") && log.contains(&name) && !log.contains("panicked"), "{log}");

    // Flip the bit back, to show that the corrupt byte was the only reason why the node failed to start.
    flip_byte(&segment, middle);
    cluster.nodes[0].restart();
    ledger.stop_and_verify(&addresses).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_sst_data_is_never_served() {
    let mut cluster = Cluster::start(1).await;
    let addresses = cluster.addresses();
    let ledger = Ledger::start(Cluster::TABLE, &addresses, WRITERS, PADDING_BYTES);
    ledger.wait_for_writes(600).await;
    ledger.stop_and_verify(&addresses).await;
    // A graceful shutdown flushes the rows to SST files.
    cluster.nodes[0].stop();
    let file = table_files(&cluster.nodes[0].data).pop().expect("the rows were flushed");
    flip_byte(&file, data_bytes(&file) / 3);
    cluster.nodes[0].start();
    let node = &mut cluster.nodes[0];
    let is_up = eventually("the node to become ready or exit", || {
        let is_ready = stator_tests::get(&node.ports.clients, "/readyz").is_ok_and(|reply| reply.status == 200);
        (is_ready || !node.is_running()).then_some(is_ready)
    });
    if is_up {
        let client = cluster.client(0);
        let mut failed = false;
        'reads: for number in 0..WRITERS {
            for value in (1..).filter(|value| value % 4 != 0).take(50) {
                match strong_get(&client, Cluster::TABLE, &format!("item-{number}-{value}")).await {
                    Ok(Some(item)) => assert_eq!(stator_tests::number(&item, "value"), Some(value)),
                    Ok(None) => panic!("item-{number}-{value} is missing, but the read reported no error"),
                    Err(_) => {
                        failed = true;
                        break 'reads;
                    }
                }
            }
        }
        assert!(failed, "no read detected the corruption");
    }
    // Only damage in the rows that the node needs in order to start stops it.
    let log = cluster.nodes[0].log_output();
    assert!(log.contains("damaged") && !log.contains("panicked"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_process_cannot_use_the_same_directory_or_ports() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let start = |data: &Path, listen: &str, peers: &str| {
        let mut command = stator(&["start", "--log-level", "error", "--listen", listen, "--peer-listen", peers]);
        let output = command.arg("--data").arg(data).output().expect("run stator");
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let log = start(&node.data, "127.0.0.1:0", "127.0.0.1:0");
    assert!(log.contains("in use by another stator process") && log.contains(&node.pid().to_string()), "{log}");
    let other = cluster.directory().join("other");
    let log = start(&other, &node.ports.clients, "127.0.0.1:0");
    assert!(log.contains(&node.ports.clients) && log.contains("--listen"), "{log}");
    let log = start(&other, "127.0.0.1:0", &node.ports.peers);
    assert!(log.contains(&node.ports.peers) && log.contains("--peer-listen"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_on_a_follower_does_not_stop_other_nodes() {
    if inside_namespace("faults::disk::full_disk_on_a_follower_does_not_stop_other_nodes") {
        full_disk(|cluster| (cluster.leader() + 1) % 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_full_is_replaced() {
    if inside_namespace("faults::disk::a_leader_whose_disk_is_full_is_replaced") {
        full_disk(Cluster::leader).await;
    }
}

/// Gives every node a small disk, and fills the disk of the chosen node during writes. The other nodes must keep
/// serving, and the chosen node must recover once space is freed.
async fn full_disk(choose: impl FnOnce(&Cluster) -> usize) {
    const DISK_MIB: u64 = 256;
    // Large items soon force row flushes and new log segments, which need free space.
    const LARGE_BYTES: usize = 100_000;
    let _network = Network::build(0);
    let planned = Cluster::planned(3, &["--partitions", "1"]);
    let disks: Vec<SmallDisk> = planned.nodes.iter().map(|node| SmallDisk::mount(&node.data, DISK_MIB)).collect();
    let mut cluster = planned.form().await;
    let chosen = choose(&cluster);
    let others: Vec<String> =
        (0..3).filter(|node| *node != chosen).map(|node| cluster.addresses()[node].clone()).collect();
    let ledger = Ledger::start(Cluster::TABLE, &cluster.addresses(), WRITERS, LARGE_BYTES);
    ledger.wait_for_writes(20).await;
    disks[chosen].fill();
    let status = eventually("the node with the full disk to exit", || {
        (!cluster.nodes[chosen].is_running()).then(|| cluster.nodes[chosen].wait_for_exit())
    });
    let log = cluster.nodes[chosen].log_output();
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("no space is left on the disk") && !log.contains("panicked"), "{log}");
    ledger.wait_for_writes(50).await;
    disks[chosen].free();
    cluster.nodes[chosen].restart();
    ledger.stop_and_verify(&others).await;
    cluster.wait_healthy();
}
