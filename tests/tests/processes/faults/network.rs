//! Tests with nodes in separate network namespaces: network partitions, and access by unauthenticated peers.

use super::{PADDING_BYTES, WRITERS};
use stator_tests::{Cluster, Ledger, Network, TEST_TIMEOUT, inside_namespace, stator};
use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    process::{Command, Stdio},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_when_the_leader_is_fully_or_one_way_isolated() {
    if !inside_namespace("faults::network::writes_continue_when_the_leader_is_fully_or_one_way_isolated") {
        return;
    }
    let network = Network::build(3);
    let cluster = Cluster::start_on(&network).await;
    let addresses = cluster.addresses();
    let ledger = Ledger::start(Cluster::TABLE, &addresses, WRITERS, PADDING_BYTES);
    for isolation in [Isolation::BothWays, Isolation::FromLeader, Isolation::ToLeader] {
        ledger.wait_for_writes(100).await;
        // The network numbers its nodes from 1.
        let leader = cluster.leader() + 1;
        let pairs: Vec<(usize, usize)> = (1..=3)
            .filter(|other| *other != leader)
            .flat_map(|other| match isolation {
                Isolation::BothWays => vec![(leader, other), (other, leader)],
                Isolation::FromLeader => vec![(leader, other)],
                Isolation::ToLeader => vec![(other, leader)],
            })
            .collect();
        pairs.iter().for_each(|(from, to)| network.block(*from, *to));
        // Writers that used the old leader switch to the other nodes, which have elected a new one.
        ledger.wait_for_writes(300).await;
        pairs.iter().for_each(|(from, to)| network.heal(*from, *to));
        cluster.wait_healthy();
    }
    let outcome = ledger.stop_and_verify(&addresses).await;
    println!("network partitions: {outcome:?}");
}

#[derive(Clone, Copy)]
enum Isolation {
    BothWays,
    FromLeader,
    ToLeader,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_peer_cannot_connect_or_join() {
    if !inside_namespace("faults::network::unauthenticated_peer_cannot_connect_or_join") {
        return;
    }
    let network = Network::build(2);
    let cluster = Cluster::start_on(&network).await;
    let peers = &cluster.nodes[0].ports.peers;

    // The peer port requires TLS. The response to plain text, if any, must be a TLS alert and never HTTP.
    for plaintext in ["PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\u{4}\0\0\0\0\0", "GET / HTTP/1.1\r\nhost: a\r\n\r\n"] {
        let mut stream = TcpStream::connect(peers).expect("the node is listening");
        stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("the timeout is not zero");
        stream.write_all(plaintext.as_bytes()).expect("the connection is open");
        let mut answer = Vec::new();
        // A connection reset is acceptable too.
        let _ = stream.read_to_end(&mut answer);
        assert!(answer.is_empty() || answer[0] == 21, "{answer:?}");
    }

    let right = String::from_utf8(cluster.nodes[0].administer(&["join-secret"]).stdout).expect("text");
    let secret = cluster.directory().join("guessed");
    fs::write(&secret, format!("{}{}", "0".repeat(64), &right[64..])).expect("writable");
    let mut start = Command::new("ip");
    let program = stator(&[]);
    start.args(["netns", "exec", "n2"]).arg(program.get_program());
    start.args([
        "start",
        "--listen",
        "10.77.0.2:9000",
        "--insecure-http",
        "--peer-listen",
        "10.77.0.2:9100",
        "--join",
        peers,
    ]);
    start.arg("--data").arg(cluster.directory().join("outsider")).arg("--join-secret-file").arg(&secret);
    let output = start.stdin(Stdio::null()).output().expect("run stator");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("not (or no longer) valid"), "{stderr}");
    let nodes = cluster.nodes[0].status().expect("the node responds");
    assert_eq!(nodes["nodes"].as_array().map(Vec::len), Some(2));
}
