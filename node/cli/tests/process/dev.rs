//! Tests of `stator dev`.

use crate::{
    client::{CREATE_TABLE, call, call_ok, get, has_item, put, wait_for_active_table},
    stator::{Stator, command, run_failing, text},
};
use stator_launcher::Signal;
use std::{fs, path::Path, process::Command};

#[test]
fn dev_accepts_any_credentials_and_exits_cleanly_on_sigint() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let mut stator = Stator::dev(&directory.path().join("data"));
    let endpoint = format!("export AWS_ENDPOINT_URL=http://{}", stator.endpoint);
    assert!(stator.line_with("AWS_ENDPOINT_URL").ends_with(&endpoint));
    assert_eq!(call_ok(&stator.endpoint, None, "ListTables", "{}")["TableNames"], serde_json::json!([]));
    let key = crate::client::Key { id: "any".to_owned(), secret: "thing".to_owned() };
    assert_eq!(call(&stator.endpoint, Some(&key), "ListTables", "{}").0, 200);
    assert_eq!(get(&stator.endpoint, "/healthz").0, 200);
    assert_eq!(get(&stator.endpoint, "/readyz").0, 200);
    let metrics = get(&stator.endpoint, "/metrics").1;
    for name in ["stator_storage_log_sync_seconds", "stator_cluster_nodes_alive"] {
        assert!(metrics.contains(name), "metric {name} is missing from {metrics}");
    }
    stator.signal(Signal::INT);
    assert_eq!(stator.wait_for_exit().0, Some(0));
}

#[test]
fn dev_keeps_data_across_crash_and_clean_restart() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = directory.path().join("data");
    let stator = Stator::dev(&data);
    call_ok(&stator.endpoint, None, "CreateTable", CREATE_TABLE);
    wait_for_active_table(&stator.endpoint, None);
    put(&stator.endpoint, None, "one");
    stator.crash();

    let stator = Stator::dev(&data);
    assert!(has_item(&stator.endpoint, None, "one"));
    put(&stator.endpoint, None, "two");
    stator.signal(Signal::TERM);
    assert_eq!(stator.wait_for_exit().0, Some(0));

    let stator = Stator::dev(&data);
    assert!(has_item(&stator.endpoint, None, "one") && has_item(&stator.endpoint, None, "two"));
}

#[test]
fn default_data_directory_is_independent_of_working_directory() {
    let home = tempfile::tempdir().expect("create a temporary directory");
    let elsewhere = tempfile::tempdir().expect("create a temporary directory");
    let at = |arguments: &[&str], folder: &Path| {
        let mut command = command(arguments);
        command.env("XDG_DATA_HOME", home.path()).current_dir(folder);
        command
    };
    let mut stator = Stator::spawn(at(&["dev", "--listen", "127.0.0.1:0"], home.path()));
    let data = home.path().join("stator");
    assert!(stator.line_with("data:").ends_with(&format!("data: {} (new)", text(&data))));
    let status = at(&["status"], elsewhere.path()).output().expect("run stator");
    assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
    let check = at(&["check"], elsewhere.path()).output().expect("run stator");
    let stderr = String::from_utf8_lossy(&check.stderr).into_owned();
    assert!(stderr.contains("stop the node first") && stderr.contains("--digests"), "{stderr}");
    assert_eq!(fs::read_dir(elsewhere.path()).expect("the read succeeds").count(), 0);
}

#[test]
fn ephemeral_node_deletes_its_data_on_exit() {
    for signal in [Signal::TERM, Signal::HUP] {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        // Reset SIGHUP to its default action, because the test runner may be ignoring it.
        let mut ephemeral = Command::new("env");
        ephemeral.args(["--default-signal=HUP", env!("CARGO_BIN_EXE_stator"), "dev", "--ephemeral"]);
        ephemeral.args(["--listen", "127.0.0.1:0"]).env("TMPDIR", directory.path()).current_dir(directory.path());
        let stator = Stator::spawn(ephemeral);
        call_ok(&stator.endpoint, None, "ListTables", "{}");
        assert_eq!(fs::read_dir(directory.path()).expect("the read succeeds").count(), 1);
        stator.signal(signal);
        assert_eq!(stator.wait_for_exit().0, Some(0), "{signal:?}");
        assert_eq!(fs::read_dir(directory.path()).expect("the read succeeds").count(), 0, "{signal:?}");
    }
}

#[test]
fn dev_node_keeps_running_on_sighup_if_started_with_sighup_ignored() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let mut dev = Command::new("env");
    dev.args(["--ignore-signal=HUP", env!("CARGO_BIN_EXE_stator"), "dev", "--listen", "127.0.0.1:0"]);
    dev.args(["--data", text(directory.path())]);
    let stator = Stator::spawn(dev);
    stator.signal(Signal::HUP);
    call_ok(&stator.endpoint, None, "ListTables", "{}");
    stator.signal(Signal::TERM);
    assert_eq!(stator.wait_for_exit().0, Some(0));
}

#[test]
fn dev_rejects_non_loopback_listen_address() {
    let stderr = run_failing(&["dev", "--ephemeral", "--listen", "0.0.0.0:0"], 2);
    assert!(stderr.contains("only on loopback") && stderr.contains("stator start"), "{stderr}");
}
