//! End-to-end tests of `stator-chaos`: short runs on real processes, from the command line to the report.

use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs,
    io::{BufRead, BufReader},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Command, Output, Stdio},
};

/// Returns the path in `STATOR_BINARY`, or else the `stator` binary from the same build.
fn stator() -> PathBuf {
    let harness = PathBuf::from(env!("CARGO_BIN_EXE_stator-chaos"));
    let path = std::env::var_os("STATOR_BINARY").map_or_else(|| harness.with_file_name("stator"), PathBuf::from);
    assert!(path.exists(), "{} is missing: run `cargo build --bin stator`, or set STATOR_BINARY", path.display());
    path
}

fn chaos(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_stator-chaos"));
    command.args(arguments).env_remove("STATOR_BINARY");
    command.output().expect("run stator-chaos")
}

#[test]
fn three_nodes_survive_a_leader_kill_during_splits_and_a_network_partition_during_merges() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let file = |name: &str| directory.path().join(name).display().to_string();
    let (report, history, junit) = (file("report.html"), file("history.jsonl"), file("junit.xml"));
    let stator = stator().display().to_string();
    let faults = "split+kill-leader,merge+isolate";
    let mut arguments = vec!["run", "--workload", "register,counter", "--faults", faults, "--duration", "24s"];
    arguments.extend([
        "--stator",
        &stator,
        "--report",
        &report,
        "--history",
        &history,
        "--junit",
        &junit,
        "--seed",
        "7",
    ]);
    let output = chaos(&arguments);
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{printed}");
    let page = fs::read_to_string(&report).expect("the report was written");
    assert!(page.contains("Verdict: <span class=\"valid\">valid") && page.contains("kill-leader"));
    assert!(page.contains("register: registers on which Porcupine agrees with our checker"));
    assert!(fs::read_to_string(&junit).expect("the JUnit file was written").contains("failures=\"0\" errors=\"0\""));

    // Checking only the history file gives the same result, even if its last line is truncated.
    let whole = fs::read(&history).expect("the history was written");
    fs::write(&history, &whole[..whole.len() - 5]).expect("writable");
    let checked = chaos(&["check", &history]);
    let printed = String::from_utf8_lossy(&checked.stdout);
    assert_eq!(checked.status.code(), Some(0), "{printed}");
    assert!(printed.contains("register: 0 violations") && printed.contains("counter: 0 violations"), "{printed}");

    // Without the final reads, a lost write looks the same as an unread one.
    fs::write(&history, &whole[..whole.len() / 4]).expect("writable");
    let checked = chaos(&["check", &history]);
    assert_eq!(checked.status.code(), Some(3), "{}", String::from_utf8_lossy(&checked.stdout));
}

#[test]
fn two_regions_survive_a_network_partition_between_them_and_a_node_kill() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let history = directory.path().join("history.jsonl").display().to_string();
    let stator = stator().display().to_string();
    let mut arguments = vec!["run", "--workload", "regions", "--faults", "kill,partition-regions", "--duration", "16s"];
    arguments.extend(["--nodes", "1", "--stator", &stator, "--history", &history, "--seed", "7"]);
    let output = chaos(&arguments);
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(printed.contains("valid    workload regions") && printed.contains("eu-west-1: "), "{printed}");

    let checked = chaos(&["check", &history]);
    let printed = String::from_utf8_lossy(&checked.stdout);
    assert!(printed.contains("regions: 0 violations, 0 undecided"), "{printed}");
}

#[test]
fn replicas_move_to_a_new_node_and_back_without_losing_a_write() {
    let stator = stator().display().to_string();
    let mut arguments = vec!["run", "--workload", "register,bank", "--faults", "move", "--duration", "10s"];
    arguments.extend(["--rate", "60", "--clients", "2", "--stator", &stator, "--seed", "7"]);
    let output = chaos(&arguments);
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(printed.contains("replicas before its removal"), "{printed}");
}

/// Two corrupted nodes are replaced in turn. The second new node builds its state from the Raft log, long after the
/// log's first entries were written.
#[test]
fn all_replicas_are_equal_after_a_chaos_run_that_corrupts_nodes() {
    let stator = stator().display().to_string();
    let mut arguments = vec!["run", "--workload", "register", "--faults", "corrupt", "--duration", "22s"];
    arguments.extend(["--rate", "60", "--clients", "2", "--stator", &stator, "--seed", "1"]);
    let output = chaos(&arguments);
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(printed.contains("valid    replicas are equal"), "{printed}");
}

/// Ctrl-C heals the cluster and checks the history so far, long before the planned end. No process or file is left
/// behind.
#[test]
fn chaos_run_stopped_by_sigint_still_writes_its_report_and_removes_its_files() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let report = directory.path().join("report.html");
    let mut command = Command::new(env!("CARGO_BIN_EXE_stator-chaos"));
    command.args(["run", "--workload", "register", "--faults", "pause", "--duration", "2m", "--seed", "3"]);
    command.arg("--stator").arg(stator()).arg("--report").arg(&report).env("TMPDIR", directory.path());
    let mut harness = command.stdout(Stdio::piped()).spawn().expect("run stator-chaos");
    let mut lines = BufReader::new(harness.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
    lines.by_ref().find(|line| line.contains("pause")).expect("a fault is printed after it has been healed");
    let pid = i32::try_from(harness.id()).ok().and_then(Pid::from_raw).expect("valid PID");
    kill_process(pid, Signal::INT).expect("stator-chaos is running");
    let printed: Vec<String> = lines.collect();
    assert_eq!(harness.wait().expect("wait for stator-chaos").code(), Some(0), "{printed:#?}");
    assert!(fs::read_to_string(&report).expect("the report was written").contains("the run was interrupted"));
    let user = rustix::process::getuid().as_raw();
    let runs = fs::read_dir(directory.path().join(format!("stator-chaos-{user}")))
        .expect("stator-chaos created its root directory");
    let left: Vec<PathBuf> = runs.flatten().map(|entry| entry.path()).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn node_startup_failure_ends_the_run_and_shows_the_node_log() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let program = directory.path().join("stator");
    fs::write(&program, "#!/bin/sh\necho the disk is on fire >&2\nexit 3\n").expect("writable");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("ours");
    let output = chaos(&["run", "--duration", "5s", "--stator", &program.display().to_string()]);
    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(printed.contains("the disk is on fire"), "{printed}");
}

#[test]
fn invalid_options_are_rejected_before_the_run_starts() {
    let cases: [(&[&str], i32, &str); 8] = [
        (&["run", "--workload", "nothing"], 1, "unknown workload"),
        (&["run", "--faults", "earthquake"], 2, "unknown fault"),
        (&["run", "--report", "/no/such/directory/report.html"], 1, "no such directory"),
        (
            &["run", "--endpoint", "http://127.0.0.1:1", "--faults", "kill"],
            1,
            "needs nodes that stator-chaos has started",
        ),
        (&["run", "--faults", "partition-regions"], 1, "need a second region"),
        (&["run", "--workload", "regions", "--endpoint", "http://127.0.0.1:1"], 1, "starts two clusters"),
        (&["run", "--workload", "regions", "--faults", "clock-jump"], 1, "needs accurate clocks"),
        (&["check", "/no/such/file"], 1, "/no/such/file"),
    ];
    for (arguments, code, words) in cases {
        let output = chaos(arguments);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {printed}");
        assert!(printed.contains(words), "{arguments:?}: {printed}");
    }
}
