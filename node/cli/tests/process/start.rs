//! Tests of `stator start` with a single node, and of the admin commands that talk to it.

use crate::{
    client::{CREATE_TABLE, Key, call, call_ok, has_item, put, root_key, wait_for_active_table},
    stator::{Stator, command, eventually, run_failing, run_ok, text},
};
use serde_json::Value;
use stator_launcher::Signal;
use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

#[test]
fn start_without_terminal_writes_root_key_to_file_and_requires_signed_requests() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let mut stator = Stator::start(directory.path(), &[]);
    let key = root_key(directory.path());
    assert!(stator.line_with("root access key").contains(text(&directory.path().join("root-access-key"))));
    assert_eq!(call_ok(&stator.endpoint, Some(&key), "ListTables", "{}")["TableNames"], serde_json::json!([]));
    let check_refused = |key: Option<&Key>, kind: &str| {
        let (status, body) = call(&stator.endpoint, key, "ListTables", "{}");
        assert!(status == 400 && body["__type"].as_str().is_some_and(|name| name.ends_with(kind)), "{body}");
    };
    check_refused(None, "MissingAuthenticationTokenException");
    check_refused(Some(&Key { id: key.id.clone(), secret: "guess".to_owned() }), "InvalidSignatureException");
    stator.signal(Signal::TERM);
    let (code, rest) = stator.wait_for_exit();
    assert!(code == Some(0) && !rest.contains(&key.secret), "{rest}");

    fs::remove_file(directory.path().join("root-access-key")).expect("the file exists");
    let again = Stator::start(directory.path(), &[]);
    call_ok(&again.endpoint, Some(&key), "ListTables", "{}");
    again.signal(Signal::TERM);
    let (data, message) = (text(directory.path()), again.wait_for_exit().1);
    assert!(message.contains(&format!("data: {data}\n")), "{message}");
    assert!(message.contains(&format!("`stator keys create --data {data}`")), "{message}");
    assert!(!directory.path().join("root-access-key").exists());
}

#[test]
fn start_uses_configured_root_key_and_rejects_weak_secret() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let secret = directory.path().with_extension("secret");
    let key = Key { id: "STTRROOT00000001".to_owned(), secret: "0123456789abcdef0123456789abcdef".to_owned() };
    let arguments =
        ["start", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data", text(directory.path())];
    let mut start = command(&arguments);
    fs::write(&secret, &key.secret).expect("write the file");
    start.env("STATOR_ROOT_ACCESS_KEY", &key.id).env("STATOR_ROOT_SECRET_KEY_FILE", &secret);
    let stator = Stator::spawn(start);
    fs::remove_file(&secret).expect("the file exists");
    call_ok(&stator.endpoint, Some(&key), "ListTables", "{}");
    let mut weak = command(&arguments);
    weak.env("STATOR_ROOT_ACCESS_KEY", &key.id).env("STATOR_ROOT_SECRET_KEY", "a secret");
    let output = weak.output().expect("run stator");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("openssl rand"));
}

#[test]
fn access_keys_can_be_created_listed_disabled_and_deleted() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let stator = Stator::start(directory.path(), &[]);
    let root = root_key(directory.path());
    let keys = |arguments: &[&str]| run_ok(&[&["keys", "--data", text(directory.path())], arguments].concat());
    let key = Key::parse(&keys(&["create", "--description", "for the shop"]));
    assert_ne!(key.id, root.id);
    call_ok(&stator.endpoint, Some(&key), "ListTables", "{}");
    let listed = keys(&["list"]);
    assert!(listed.contains(&root.id) && listed.contains(&key.id) && !listed.contains(&key.secret), "{listed}");
    let line = |id: &str| listed.lines().find(|line| line.contains(id)).expect("the entry is listed").to_owned();
    assert!(line(&root.id).contains("  root  ") && line(&key.id).ends_with("for the shop"), "{listed}");

    keys(&["disable", &key.id]);
    assert_eq!(call(&stator.endpoint, Some(&key), "ListTables", "{}").0, 400);
    assert!(keys(&["list"]).contains("disabled"));
    keys(&["delete", &key.id]);
    assert!(!keys(&["list"]).contains(&key.id));
    let message = run_failing(&["keys", "delete", &key.id, "--data", text(directory.path())], 1);
    assert!(message.contains("does not exist"), "{message}");
}

#[test]
fn status_reports_nodes_tables_partitions_and_storage() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let stator = Stator::start(directory.path(), &["--zone", "rack-7", "--memory", "512MiB", "--partitions", "3"]);
    let key = root_key(directory.path());
    call_ok(&stator.endpoint, Some(&key), "CreateTable", CREATE_TABLE);
    wait_for_active_table(&stator.endpoint, Some(&key));
    let data = text(directory.path());
    let status: Value = serde_json::from_str(&run_ok(&["status", "--json", "--partitions", "--data", data]))
        .expect("the output is valid JSON");
    assert_eq!((&status["region"], &status["node_id"]), (&"us-east-1".into(), &1.into()));
    assert_eq!(status["nodes"][0]["zone"], "rack-7");
    assert_eq!(status["nodes"][0]["alive"], true);
    assert_eq!((&status["tables"][0]["name"], &status["tables"][0]["status"]), (&"things".into(), &"ACTIVE".into()));
    assert_eq!(status["partitions"].as_array().map(Vec::len), Some(3));
    assert_eq!((&status["partitions"][0]["leader"], &status["catalog_leader"]), (&1.into(), &1.into()));
    assert_eq!(status["partitions"][0]["replicas"][0]["role"], "leader");
    let storage = |name: &str| status["storage"][name].as_u64().expect("the storage field is a number");
    assert_eq!(storage("memory_max_bytes"), 512 << 20);
    assert!(storage("cache_bytes") > 0 && storage("write_buffers_bytes") > 0, "{status}");
    assert_eq!((&status["catalog_replicas"][0]["node"], &status["catalog_replicas"][0]["lag"]), (&1.into(), &0.into()));
    assert_eq!(status["warnings"], serde_json::json!([]));
    let output = run_ok(&["status", "--data", data]);
    assert!(output.contains("us-east-1") && output.contains("rack-7"), "{output}");
    assert!(run_ok(&["nodes", "list", "--data", data]).contains(&stator.endpoint));
    let message = run_failing(&["nodes", "remove", "1", "--data", data], 1);
    assert!(message.contains("the last storage node"), "{message}");
}

#[test]
fn insights_reports_most_accessed_keys() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let stator = Stator::start(directory.path(), &[]);
    let (key, data) = (root_key(directory.path()), text(directory.path()).to_owned());
    call_ok(&stator.endpoint, Some(&key), "CreateTable", CREATE_TABLE);
    wait_for_active_table(&stator.endpoint, Some(&key));
    let message = run_failing(&["insights", "things", "--data", &data], 1);
    assert!(message.contains("does not have Contributor Insights enabled"), "{message}");
    let enable = r#"{"TableName":"things","ContributorInsightsAction":"ENABLE"}"#;
    let reply = call_ok(&stator.endpoint, Some(&key), "UpdateContributorInsights", enable);
    assert_eq!(reply["ContributorInsightsStatus"], "ENABLING");
    let hottest = || {
        let output: Value = serde_json::from_str(&run_ok(&["insights", "things", "--json", "--data", &data]))
            .expect("the output is valid JSON");
        output["accessed_partition_keys"][0].clone()
    };
    // Replicas start counting only after they learn that Contributor Insights is enabled.
    eventually("a key is counted", || {
        put(&stator.endpoint, Some(&key), "hot");
        hottest()["key"]["id"]["S"] == "hot"
    });
    let before = hottest()["requests"].as_u64().expect("the request count is a number");
    for _ in 0..7 {
        put(&stator.endpoint, Some(&key), "hot");
        assert!(has_item(&stator.endpoint, Some(&key), "hot"));
    }
    put(&stator.endpoint, Some(&key), "cold");
    assert_eq!(hottest()["requests"], before + 14);
    let output = run_ok(&["insights", "things", "--top", "1", "--data", &data]);
    assert!(output.contains(r#"{"id":{"S":"hot"}}"#) && !output.contains("cold"), "{output}");
    let message = run_failing(&["insights", "nothing", "--data", &data], 1);
    assert!(message.contains("table nothing does not exist"), "{message}");
}

#[test]
fn data_directory_is_accessible_only_to_its_owner() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = directory.path().join("data");
    let _stator = Stator::start(&data, &[]);
    let mode = |path: &Path| std::fs::metadata(path).expect("the file exists").permissions().mode() & 0o777;
    assert_eq!(mode(&data), 0o700);
    for name in ["admin.sock", "admin.token", "identity", "root-access-key", "tls/node.pem", "rows/CURRENT"] {
        assert_eq!(mode(&data.join(name)), 0o600, "{name}");
    }
    assert!(!data.join("tls/ca-key.pem").exists());
}

#[test]
fn node_raises_soft_open_file_limit_to_hard_limit() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -S -n 256 && exec \"$@\"", "sh", env!("CARGO_BIN_EXE_stator"), "dev"]);
    shell.args(["--listen", "127.0.0.1:0", "--data", text(directory.path())]);
    let stator = Stator::spawn(shell);
    let limits = fs::read_to_string(format!("/proc/{}/limits", stator.id())).expect("the read succeeds");
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).expect("the entry is listed");
    let files: Vec<&str> = files.split_whitespace().collect();
    assert!(files[0] == files[1] && files[0] != "256", "{limits}");
}

#[test]
fn json_log_format_emits_only_json_events() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let mut start = command(&["start", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--log", "json"]);
    start.args(["--log-level", "info", "--data", text(directory.path())]);
    let log = directory.path().with_extension("log");
    start.stderr(std::fs::File::create(&log).expect("create the path"));
    let stator = Stator::spawn_logging(start, &log);
    stator.signal(Signal::TERM);
    assert_eq!(
        stator.wait_for_exit(),
        (Some(0), String::new()),
        "with JSON logs, the node must exit cleanly and print nothing to stdout"
    );
    let written = std::fs::read_to_string(&log).expect("the read succeeds");
    std::fs::remove_file(&log).expect("remove the file");
    assert!(written.lines().count() > 0);
    for line in written.lines() {
        let event: Value = serde_json::from_str(line).expect("the output is valid JSON");
        assert!(event["level"].is_string() && event["message"].is_string(), "{event}");
    }
}
