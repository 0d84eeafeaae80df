#!/bin/sh
# When its time limit ends the search, `check_operations_info_timeout` reports a linearizable history as `Illegal`.
# `check_operations_timeout` reports `Unknown`, as documented. The model below accepts every operation, and sleeps so
# that the limit is reached. Seen on 2027-01-02 with porcupine-rs 0.3.0:
#
#     without a limit: Ok
#     check_operations_timeout: Unknown
#     check_operations_info_timeout: Illegal
#
# Needs cargo.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

mkdir src
cat > Cargo.toml <<'MANIFEST'
[package]
name = "finding"
edition = "2024"
[dependencies]
porcupine-rs = "=0.3.0"
[profile.dev]
debug = false
MANIFEST
cat > src/main.rs <<'PROGRAM'
use porcupine_rs::*;
use std::time::Duration;

#[derive(Clone)]
struct Any;

impl Model for Any {
    type State = ();
    type Op = ();
    type Metadata = ();

    fn init() {}

    fn step(_: &(), _: &()) -> (bool, ()) {
        std::thread::sleep(Duration::from_millis(500));
        (true, ())
    }
}

fn main() {
    let history = [0, 2, 4]
        .map(|at| Operation::<Any> { client_id: None, call_time: at, return_time: at + 1, op: (), metadata: None });
    let limit = Duration::from_millis(10);
    println!("without a limit: {:?}", check_operations_info(&history).0);
    println!("check_operations_timeout: {:?}", check_operations_timeout(&history, limit));
    println!("check_operations_info_timeout: {:?}", check_operations_info_timeout(&history, limit).0);
}
PROGRAM
cargo run --quiet --target-dir target | tee seen
diff - seen <<'EXPECTED'
without a limit: Ok
check_operations_timeout: Unknown
check_operations_info_timeout: Illegal
EXPECTED
