//! Tests of startup failures. Each error message must tell the user what to do.

use crate::stator::{Stator, command, run_failing, text};
use stator_launcher::Signal;
use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt};

#[test]
fn start_on_port_in_use_fails_and_names_the_flag() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = directory.path().join("data");
    let taken = TcpListener::bind("127.0.0.1:0").expect("bind a free port");
    let address = taken.local_addr().expect("get the bound address").to_string();
    let stderr = run_failing(&["dev", "--data", text(&data), "--listen", &address], 1);
    assert!(stderr.contains("in use by another program") && stderr.contains("--listen"), "{stderr}");
    let stderr = run_failing(
        &["start", "--data", text(&data), "--log-level", "error", "--listen", "127.0.0.1:0", "--peer-listen", &address],
        1,
    );
    assert!(stderr.contains("--peer-listen"), "{stderr}");
    assert!(!data.exists(), "a port conflict must not leave a data directory behind");
}

#[test]
fn data_path_too_long_for_unix_socket_is_rejected() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = directory.path().join("long".repeat(25));
    let stderr = run_failing(&["dev", "--data", text(&data), "--listen", "127.0.0.1:0"], 2);
    assert!(stderr.contains("at most 96 bytes to --data"), "{stderr}");
    assert!(!data.exists(), "the data directory must not be created");
}

#[test]
fn second_process_on_same_data_directory_is_rejected() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let stator = Stator::dev(directory.path());
    let stderr = run_failing(&["dev", "--data", text(directory.path()), "--listen", &stator.endpoint], 1);
    assert!(
        stderr.contains("in use by another stator process") && stderr.contains(&stator.id().to_string()),
        "{stderr}"
    );
    assert!(stderr.contains(&format!("serves http://{}", stator.endpoint)), "{stderr}");
}

#[test]
fn data_directory_that_is_unwritable_or_holds_unrelated_files_is_rejected() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let start = |data: &str| run_failing(&["dev", "--data", data, "--listen", "127.0.0.1:0"], 1);
    // Even root cannot create a directory in /proc.
    let stderr = start("/proc/stator");
    assert!(stderr.contains("/proc/stator"), "{stderr}");
    fs::write(directory.path().join("photo.jpg"), "x").expect("write the file");
    let stderr = start(text(directory.path()));
    assert!(stderr.contains("not a stator data directory") && stderr.contains("--data"), "{stderr}");
    assert_eq!(
        fs::read_dir(directory.path()).expect("the read succeeds").count(),
        1,
        "the directory must be left unchanged"
    );
    let stderr = start(text(&directory.path().join("photo.jpg")));
    assert!(stderr.contains("is a file"), "{stderr}");
    let locked = directory.path().join("locked");
    fs::create_dir(&locked).expect("create the path");
    fs::set_permissions(&locked, fs::Permissions::from_mode(0o500)).expect("set permissions");
    if fs::write(locked.join("x"), "").is_err() {
        let stderr = start(text(&locked.join("data")));
        assert!(stderr.contains("cannot be written"), "{stderr}");
    }
}

#[test]
fn start_with_damaged_or_missing_identity_file_fails() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let stator = Stator::dev(directory.path());
    stator.signal(Signal::TERM);
    assert_eq!(stator.wait_for_exit().0, Some(0));
    let start = || run_failing(&["dev", "--data", text(directory.path()), "--listen", "127.0.0.1:0"], 1);
    let path = directory.path().join("identity");
    let good = fs::read(&path).expect("the file exists");
    fs::write(&path, &good[..good.len() - 5]).expect("write the file");
    assert!(start().contains("damaged"));
    fs::remove_file(&path).expect("remove the file");
    assert!(start().contains("is missing"));
}

#[test]
fn restart_with_different_region_or_account_is_rejected() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let data = text(directory.path());
    let first = Stator::start(directory.path(), &["--region", "eu-central-1", "--account-id", "123456789012"]);
    first.signal(Signal::TERM);
    assert_eq!(first.wait_for_exit().0, Some(0));
    let ports =
        ["start", "--log-level", "error", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data", data];
    let stderr = run_failing(&[&ports[..], &["--region", "us-east-1"]].concat(), 2);
    assert!(stderr.contains("--region us-east-1") && stderr.contains("eu-central-1"), "{stderr}");
    let stderr = run_failing(&[&ports[..], &["--account-id", "000000000000"]].concat(), 2);
    assert!(stderr.contains("--account-id") && stderr.contains("123456789012"), "{stderr}");
    drop(Stator::start(directory.path(), &[]));
}

#[test]
fn invalid_settings_exit_with_usage_error() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let config = directory.path().join("stator.toml");
    fs::write(&config, "lissten = '127.0.0.1:0'\n").expect("write the file");
    let stderr = run_failing(&["dev", "--config", text(&config)], 2);
    assert!(stderr.contains("`lissten`") && stderr.contains("stator.toml"), "{stderr}");
    let stderr = run_failing(&["start", "--data", text(directory.path()), "--tls-cert", "x.pem"], 2);
    assert!(stderr.contains("--tls-key"), "{stderr}");
    run_failing(&["start", "--memory", "much"], 2);
}

#[test]
fn environment_overrides_settings_file_and_flag_overrides_both() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let config = directory.path().join("stator.toml");
    fs::write(&config, "listen = '0.0.0.1:1'\n").expect("write the file");
    let stderr_with = |flags: &[&str]| {
        let mut dev = command(&[&["dev", "--ephemeral", "--config", text(&config)], flags].concat());
        let output = dev.env("STATOR_LISTEN", "0.0.0.2:2").output().expect("run stator");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(stderr_with(&[]).contains("--listen 0.0.0.2:2"));
    assert!(stderr_with(&["--listen", "0.0.0.3:3"]).contains("--listen 0.0.0.3:3"));
}

#[test]
fn plain_http_on_non_loopback_address_requires_insecure_http_flag() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let everywhere =
        ["start", "--listen", "0.0.0.0:0", "--peer-listen", "127.0.0.1:0", "--data", text(directory.path())];
    let stderr = run_failing(&everywhere, 2);
    assert!(stderr.contains("--tls-cert") && stderr.contains("--insecure-http"), "{stderr}");
    drop(Stator::spawn(command(&[&everywhere[..], &["--insecure-http"]].concat())));
}

#[test]
fn status_and_logs_commands_print_advice_if_the_node_or_an_argument_is_missing() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let stderr = run_failing(&["status", "--data", text(directory.path())], 1);
    assert!(
        stderr.contains("no stator node is running on the data directory") && stderr.contains("STATOR_DATA"),
        "{stderr}"
    );
    let output = super::stator::run(&["logs"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && stderr.contains("The log of a node itself"), "{stderr}");
}
