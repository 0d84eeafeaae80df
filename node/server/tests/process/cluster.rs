//! Several nodes: they join, hold the data together, go and come again.

use crate::{
    client::{CREATE_TABLE, Key, done, has, put, root_key, table_is_active},
    stator::{Stator, command, eventually, printed, refused, text},
};
use serde_json::Value;
use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

fn status(data: &Path) -> Value {
    let output = command(&["status", "--json", "--partitions", "--data", text(data)]).output().expect("it runs");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// HOST:PORT for other nodes.
fn peers(stator: &mut Stator) -> String {
    let line = stator.line_with("--join");
    line.rsplit(' ').next().expect("a line").to_owned()
}

/// The first node of a cluster: where others join it, and its access key.
fn first_node(data: &Path) -> (Stator, String, Key) {
    let mut one = Stator::start(data, &[]);
    let (address, key) = (peers(&mut one), root_key(data));
    (one, address, key)
}

/// A cluster of one node that has the table.
fn first_node_with_table(data: &Path) -> (Stator, String, Key) {
    let (one, address, key) = first_node(data);
    done(&one.endpoint, Some(&key), "CreateTable", CREATE_TABLE);
    table_is_active(&one.endpoint, Some(&key));
    (one, address, key)
}

fn join(data: &Path, address: &str) -> Stator {
    Stator::start(data, &["--join", address])
}

fn three_voters_everywhere(data: &Path) {
    eventually("three voters of every partition, none behind", || {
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
    let directory = tempfile::tempdir().expect("a directory");
    let data = |name: &str| directory.path().join(name);
    let (one, address, key) = first_node_with_table(&data("1"));
    put(&one.endpoint, Some(&key), "alone");

    let two = join(&data("2"), &address);
    let three = join(&data("3"), &address);
    assert!(has(&two.endpoint, Some(&key), "alone") && has(&three.endpoint, Some(&key), "alone"));
    three_voters_everywhere(&data("1"));

    one.crash();
    put(&two.endpoint, Some(&key), "without one");
    assert!(has(&three.endpoint, Some(&key), "without one"));
    eventually("a warning about the dead node", || status(&data("2"))["warnings"].to_string().contains("node 1"));

    let one = join(&data("1"), &address);
    assert!(has(&one.endpoint, Some(&key), "without one"));
    for node in [&one, &two, &three] {
        node.signal("-TERM");
    }
    for node in [one, two, three] {
        assert_eq!(node.ended().0, Some(0));
    }
}

#[test]
fn another_user_joins_with_the_secret_only() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = |name: &str| directory.path().join(name);
    let (_one, address, key) = first_node(&data("1"));
    let secret = directory.path().join("join-secret");
    // Who has other temporary files finds no node of this user, as if another one.
    let start = |name: &str, secret_file: Option<&Path>| {
        let ports = ["start", "--log-level", "error", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
        let mut start = command(&ports);
        start.arg("--data").arg(data(name)).args(["--join", &address]).env("TMPDIR", directory.path());
        start.args(secret_file.iter().flat_map(|file| ["--join-secret-file", text(file)]));
        start
    };
    let refused = |name: &str, secret_file: Option<&Path>, words: &str| {
        let output = start(name, secret_file).output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(words), "{said}");
    };
    refused("2", None, "--join-secret-file");

    let secrets = |arguments: &[&str]| printed(&[&["join-secret", "--data", text(&data("1"))], arguments].concat());
    let right = secrets(&["--uses", "1", "--expires", "1h"]);
    fs::write(&secret, format!("{}{}", "0".repeat(64), &right[64..])).expect("written");
    refused("2", Some(&secret), "not (or no longer) valid");
    fs::write(&secret, &right).expect("written");
    let two = Stator::spawn(start("2", Some(&secret)));
    done(&two.endpoint, Some(&key), "ListTables", "{}");
    refused("3", Some(&secret), "not (or no longer) valid");

    fs::write(&secret, secrets(&[])).expect("written");
    let listed = secrets(&["list"]);
    assert!(listed.lines().count() == 2 && !listed.contains("1 of 1"), "the used one is left out: {listed}");
    let newest = listed.lines().last().and_then(|line| line.split(' ').next()).expect("it is listed");
    secrets(&["revoke", newest]);
    refused("3", Some(&secret), "not (or no longer) valid");
    assert!(!secrets(&["list"]).contains(newest));
    let said = crate::stator::refused(&["join-secret", "revoke", newest, "--data", text(&data("1"))], 1);
    assert!(said.contains("stator join-secret list"), "{said}");
    let other = secrets(&[]);
    secrets(&["revoke", other.trim()]);
    assert_eq!(secrets(&["list"]).lines().count(), 1);
}

#[test]
fn what_can_never_be_joined_is_not_tried_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = |name: &str| directory.path().join(name);
    let (one, address, _) = first_node(&data("1"));
    let (other, _, _) = first_node(&data("other"));
    let secret = directory.path().join("join-secret");
    fs::write(&secret, printed(&["join-secret", "--data", text(&data("other"))])).expect("written");
    let refused_join = |address: &str, more: &[&str], code: i32| {
        let start = ["start", "--log-level", "error", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
        let data = data("2");
        let began = Instant::now();
        let said = refused(&[&start[..], &["--data", text(&data), "--join", address], more].concat(), code);
        assert!(began.elapsed() < Duration::from_secs(30), "it was tried again and again");
        said
    };
    let said = refused_join(&address, &["--join-secret-file", text(&secret)], 1);
    assert!(said.contains("another cluster than the secret"), "{said}");
    let said = refused_join(&other.endpoint, &["--join-secret-file", text(&secret)], 1);
    assert!(said.contains("nodes do not join there"), "{said}");
    let said = refused_join(&one.endpoint, &[], 2);
    assert!(said.contains("not that for clients") && said.contains("--join-secret-file"), "{said}");
}

#[test]
fn a_node_waits_for_the_others_and_can_be_stopped_meanwhile() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = |name: &str| directory.path().join(name);
    let (one, address, _) = first_node_with_table(&data("1"));
    let two = join(&data("2"), &address);
    let three = join(&data("3"), &address);
    three_voters_everywhere(&data("1"));
    for node in [one, two, three] {
        node.crash();
    }
    let ports = ["start", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data"];
    let mut alone = command(&[&ports[..], &[text(&data("2"))]].concat());
    let mut waiting = alone.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it runs");
    let mut said = BufReader::new(waiting.stderr.take().expect("it is piped")).lines();
    assert!(said.any(|line| line.is_ok_and(|line| line.contains("the catalog has no leader"))), "it says so");
    let sent = std::process::Command::new("kill").args(["-TERM", &waiting.id().to_string()]).status();
    assert!(sent.expect("kill runs").success());
    assert!(waiting.wait().expect("it is our child").success(), "it can be stopped while it waits");
}

#[test]
fn a_removed_node_stops_and_a_copied_directory_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = |name: &str| directory.path().join(name);
    let (_one, address, _) = first_node(&data("1"));
    let two = join(&data("2"), &address);
    let said = refused(&["dev", "--data", text(&data("1")), "--listen", "127.0.0.1:0"], 1);
    assert!(said.contains("in use"), "{said}");
    // Without a replica it is removed at once, and may be shut out before it knows why.
    eventually("a replica on the second node", || status(&data("1"))["nodes"][1]["replicas"].as_u64() > Some(0));
    printed(&["nodes", "remove", "2", "--data", text(&data("1"))]);
    assert_eq!(two.ended().0, Some(0));
    let again = ["start", "--log-level", "error", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
    let said = refused(&[&again[..], &["--data", text(&data("2"))]].concat(), 1);
    assert!(said.contains("removed"), "{said}");
}
