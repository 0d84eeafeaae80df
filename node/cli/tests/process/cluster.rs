//! Multi-node tests: joining, replication, crashes, restarts and removal.

use crate::{
    client::{CREATE_TABLE, Key, call_ok, has_item, put, root_key, wait_for_active_table},
    stator::{Stator, command, eventually, run_failing, run_ok, text},
};
use serde_json::Value;
use stator_launcher::Signal;
use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

fn status(data: &Path) -> Value {
    let output = command(&["status", "--json", "--partitions", "--data", text(data)]).output().expect("run stator");
    serde_json::from_slice(&output.stdout).expect("the output is valid JSON")
}

/// Returns the node's peer address (HOST:PORT), read from its startup output.
fn peer_address(stator: &mut Stator) -> String {
    let line = stator.line_with("--join");
    line.rsplit(' ').next().expect("the line ends with an address").to_owned()
}

/// Starts the first node of a cluster. Returns the node, its peer address and the root key.
fn first_node(data: &Path) -> (Stator, String, Key) {
    let mut one = Stator::start(data, &[]);
    let (address, key) = (peer_address(&mut one), root_key(data));
    (one, address, key)
}

/// Starts a single-node cluster and creates the test table.
fn first_node_with_table(data: &Path) -> (Stator, String, Key) {
    let (one, address, key) = first_node(data);
    call_ok(&one.endpoint, Some(&key), "CreateTable", CREATE_TABLE);
    wait_for_active_table(&one.endpoint, Some(&key));
    (one, address, key)
}

fn join(data: &Path, address: &str) -> Stator {
    Stator::start(data, &["--join", address])
}

fn wait_for_three_voters(data: &Path) {
    eventually("every partition has three voters without lag", || {
        let status = status(data);
        let partitions = status["partitions"].as_array().cloned().unwrap_or_default();
        !partitions.is_empty()
            && partitions.iter().all(|partition| {
                let replicas = partition["replicas"].as_array().cloned().unwrap_or_default();
                replicas.len() == 3
                    && replicas.iter().all(|replica| replica["role"] != "learner" && replica["lag"] == 0)
            })
    });
}

#[test]
fn three_nodes_join_on_loopback_and_survive_a_crash() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = |name: &str| directory.path().join(name);
    let (one, address, key) = first_node_with_table(&data("1"));
    put(&one.endpoint, Some(&key), "alone");

    let two = join(&data("2"), &address);
    let three = join(&data("3"), &address);
    assert!(has_item(&two.endpoint, Some(&key), "alone") && has_item(&three.endpoint, Some(&key), "alone"));
    wait_for_three_voters(&data("1"));

    one.crash();
    put(&two.endpoint, Some(&key), "without one");
    assert!(has_item(&three.endpoint, Some(&key), "without one"));
    eventually("the status warns about the crashed node", || {
        status(&data("2"))["warnings"].to_string().contains("node 1")
    });

    let one = join(&data("1"), &address);
    assert!(has_item(&one.endpoint, Some(&key), "without one"));
    for node in [&one, &two, &three] {
        node.signal(Signal::TERM);
    }
    for node in [one, two, three] {
        assert_eq!(node.wait_for_exit().0, Some(0));
    }
}

#[test]
fn node_run_by_another_os_user_can_join_only_with_a_valid_join_secret() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = |name: &str| directory.path().join(name);
    let (_one, address, key) = first_node(&data("1"));
    let secret = directory.path().join("join-secret");
    // With a different TMPDIR, the nodes cannot discover each other on this machine, which simulates a node run by
    // another user.
    let start = |name: &str, secret_file: Option<&Path>| {
        let ports = ["start", "--log-level", "error", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
        let mut start = command(&ports);
        start.arg("--data").arg(data(name)).args(["--join", &address]).env("TMPDIR", directory.path());
        start.args(secret_file.iter().flat_map(|file| ["--join-secret-file", text(file)]));
        start
    };
    let refused = |name: &str, secret_file: Option<&Path>, words: &str| {
        let output = start(name, secret_file).output().expect("run stator");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(words), "{stderr}");
    };
    refused("2", None, "--join-secret-file");

    let secrets = |arguments: &[&str]| run_ok(&[&["join-secret", "--data", text(&data("1"))], arguments].concat());
    let right = secrets(&["--uses", "1", "--expires", "1h"]);
    fs::write(&secret, format!("{}{}", "0".repeat(64), &right[64..])).expect("write the file");
    refused("2", Some(&secret), "not (or no longer) valid");
    fs::write(&secret, &right).expect("write the file");
    let two = Stator::spawn(start("2", Some(&secret)));
    call_ok(&two.endpoint, Some(&key), "ListTables", "{}");
    refused("3", Some(&secret), "not (or no longer) valid");

    fs::write(&secret, secrets(&[])).expect("write the file");
    let listed = secrets(&["list"]);
    assert!(listed.lines().count() == 2 && !listed.contains("1 of 1"), "a used-up secret must not be listed: {listed}");
    let newest = listed.lines().last().and_then(|line| line.split(' ').next()).expect("the entry is listed");
    secrets(&["revoke", newest]);
    refused("3", Some(&secret), "not (or no longer) valid");
    assert!(!secrets(&["list"]).contains(newest));
    let stderr = crate::stator::run_failing(&["join-secret", "revoke", newest, "--data", text(&data("1"))], 1);
    assert!(stderr.contains("stator join-secret list"), "{stderr}");
    let other = secrets(&[]);
    secrets(&["revoke", other.trim()]);
    assert_eq!(secrets(&["list"]).lines().count(), 1);
}

#[test]
fn join_with_permanent_error_fails_without_retrying() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = |name: &str| directory.path().join(name);
    let (one, address, _) = first_node(&data("1"));
    let (other, _, _) = first_node(&data("other"));
    let secret = directory.path().join("join-secret");
    fs::write(&secret, run_ok(&["join-secret", "--data", text(&data("other"))])).expect("write the file");
    let refused_join = |address: &str, more: &[&str], code: i32| {
        let start = ["start", "--log-level", "error", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
        let data = data("2");
        let started = Instant::now();
        let stderr = run_failing(&[&start[..], &["--data", text(&data), "--join", address], more].concat(), code);
        assert!(started.elapsed() < Duration::from_secs(30), "the join must fail without retrying");
        stderr
    };
    let stderr = refused_join(&address, &["--join-secret-file", text(&secret)], 1);
    assert!(stderr.contains("another cluster than the secret"), "{stderr}");
    let stderr = refused_join(&other.endpoint, &["--join-secret-file", text(&secret)], 1);
    assert!(stderr.contains("nodes do not join there"), "{stderr}");
    let stderr = refused_join(&one.endpoint, &[], 2);
    assert!(stderr.contains("not its client address") && stderr.contains("--join-secret-file"), "{stderr}");
}

#[test]
fn node_waiting_for_majority_exits_cleanly_on_sigterm() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = |name: &str| directory.path().join(name);
    let (one, address, _) = first_node_with_table(&data("1"));
    let two = join(&data("2"), &address);
    let three = join(&data("3"), &address);
    wait_for_three_voters(&data("1"));
    for node in [one, two, three] {
        node.crash();
    }
    let ports = ["start", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data"];
    let mut alone = command(&[&ports[..], &[text(&data("2"))]].concat());
    let mut waiting = alone.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("run stator");
    let mut stderr = BufReader::new(waiting.stderr.take().expect("the output is piped")).lines();
    assert!(
        stderr.any(|line| line.is_ok_and(|line| line.contains("the catalog has no leader"))),
        "the node must log why it is waiting"
    );
    let sent = std::process::Command::new("kill").args(["-TERM", &waiting.id().to_string()]).status();
    assert!(sent.expect("run kill").success());
    assert!(
        waiting.wait().expect("wait for the child process").success(),
        "a waiting node must exit cleanly on SIGTERM"
    );
}

#[test]
fn removed_node_stops_and_cannot_restart() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = |name: &str| directory.path().join(name);
    let (_one, address, _) = first_node(&data("1"));
    let two = join(&data("2"), &address);
    let stderr = run_failing(&["dev", "--data", text(&data("1")), "--listen", "127.0.0.1:0"], 1);
    assert!(stderr.contains("in use"), "{stderr}");
    // Wait until the node holds a replica. A node without replicas is removed immediately, and its peer may reject it
    // before it learns of the removal.
    eventually("the second node has a replica", || status(&data("1"))["nodes"][1]["replicas"].as_u64() > Some(0));
    run_ok(&["nodes", "remove", "2", "--data", text(&data("1"))]);
    assert_eq!(two.wait_for_exit().0, Some(0));
    let again = ["start", "--log-level", "error", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
    let stderr = run_failing(&[&again[..], &["--data", text(&data("2"))]].concat(), 1);
    assert!(stderr.contains("removed"), "{stderr}");
}
