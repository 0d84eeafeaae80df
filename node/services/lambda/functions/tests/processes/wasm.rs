//! Tests the WebAssembly runtime with modules written in the text format. Run with `make test-wasm`.

use crate::fixture::{self, Fixture, TEST_TIMEOUT, error_of, tail};
use serde_json::json;
use stator_functions::{Deployment, Outcome};
use std::{sync::Arc, time::Duration};

/// Imports and helpers shared by all test modules. `$event` reads the event to address 1024 and returns its length.
/// `$print` takes a descriptor, an address and a length.
const PRELUDE: &str = r#"
(import "wasi_snapshot_preview1" "fd_read" (func $fd_read (param i32 i32 i32 i32) (result i32)))
(import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
(import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
(import "wasi_snapshot_preview1" "environ_sizes_get" (func $environ_sizes (param i32 i32) (result i32)))
(import "wasi_snapshot_preview1" "environ_get" (func $environ (param i32 i32) (result i32)))
(import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
(import "wasi_snapshot_preview1" "clock_time_get" (func $clock (param i32 i64 i32) (result i32)))
(import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))
(import "wasi_snapshot_preview1" "path_open"
    (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
(memory (export "memory") 2)
(func $event (result i32)
    (i32.store (i32.const 0) (i32.const 1024))
    (i32.store (i32.const 4) (i32.const 60000))
    (drop (call $fd_read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 8)))
    (i32.load (i32.const 8)))
(func $print (param $file i32) (param $at i32) (param $length i32)
    (i32.store (i32.const 0) (local.get $at))
    (i32.store (i32.const 4) (local.get $length))
    (drop (call $fd_write (local.get $file) (i32.const 0) (i32.const 1) (i32.const 8))))
"#;

/// Assembles a module with the extra `fields`, and with the instructions `start` as its `_start` function.
fn module(fields: &str, start: &str) -> Vec<u8> {
    wat::parse_str(format!("(module {PRELUDE} {fields} (func (export \"_start\") {start}))")).unwrap()
}

fn deploy(fixture: &Fixture, fields: &str, start: &str) -> Deployment {
    fixture.deploy("provided.wasm", "main.wasm", &[("main.wasm", module(fields, start), false)])
}

/// Instructions that return the event as the response.
const ECHO: &str = "(call $print (i32.const 1) (i32.const 1024) (call $event))";

#[tokio::test]
async fn module_responds_and_keeps_no_state_between_events() {
    let fixture = Fixture::new();
    // This module logs "seen" and returns a call counter. The counter is always 1, because each event gets a fresh
    // instance.
    let counts = deploy(
        &fixture,
        r#"(global $count (mut i32) (i32.const 48)) (data (i32.const 16) "seen\n")"#,
        "(drop (call $event))
         (global.set $count (i32.add (global.get $count) (i32.const 1)))
         (i32.store (i32.const 32) (global.get $count))
         (call $print (i32.const 2) (i32.const 16) (i32.const 5))
         (call $print (i32.const 1) (i32.const 32) (i32.const 1))",
    );
    let first = fixture.invoke(&counts, "{}").await;
    let second = fixture.invoke(&counts, "{}").await;
    assert_eq!((fixture::response_of(&first), fixture::response_of(&second)), (json!(1), json!(1)));
    assert!(first.init.is_some() && second.init.is_none() && second.max_memory_mb == 1);
    let lines: Vec<String> = tail(&second).lines().map(str::to_owned).collect();
    assert!(lines[0].starts_with("START RequestId: ") && lines[1] == "seen", "{lines:?}");
    assert!(lines[2].starts_with("END RequestId: ") && lines[3].starts_with("REPORT RequestId: "), "{lines:?}");

    let echo = fixture.deploy("provided.wasm", "lib/main", &[("lib/main.wasm", module("", ECHO), false)]);
    assert_eq!(
        fixture.answer(&echo, r#"{"a": [1, "ü"]}"#).await,
        json!({"a": [1, "ü"]}),
        "the handler may omit the .wasm extension"
    );
    assert_eq!(*fixture.stubs.issued.lock(), 0, "no credentials must be issued for a module");
    fixture.close().await;
}

#[tokio::test]
async fn module_gets_function_and_event_metadata_as_environment_variables() {
    let fixture = Fixture::new();
    // This module returns all of its environment variables as NUL-terminated strings.
    let prints_environment = deploy(
        &fixture,
        "",
        "(drop (call $environ_sizes (i32.const 16) (i32.const 20)))
         (drop (call $environ (i32.const 1024) (i32.const 8192)))
         (call $print (i32.const 1) (i32.const 8192) (i32.load (i32.const 20)))",
    );
    let Outcome::Succeeded { payload } = fixture.invoke(&prints_environment, "{}").await.outcome else { panic!() };
    let variables: Vec<&str> = std::str::from_utf8(&payload).unwrap().split_terminator('\0').collect();
    let has = |name: &str| variables.iter().any(|variable| variable.split_once('=').unwrap().0 == name);
    for expected in [
        "OWN=variable",
        "_HANDLER=main.wasm",
        "AWS_LAMBDA_FUNCTION_NAME=tested",
        "AWS_EXECUTION_ENV=AWS_Lambda_provided.wasm",
        "_X_AMZN_TRACE_ID=Root=1-2-3",
    ] {
        assert!(variables.contains(&expected), "{expected} is not in {variables:?}");
    }
    assert!(has("LAMBDA_RUNTIME_AWS_REQUEST_ID") && has("LAMBDA_RUNTIME_DEADLINE_MS"), "{variables:?}");
    for absent in ["AWS_SECRET_ACCESS_KEY", "AWS_LAMBDA_RUNTIME_API", "PATH", "HOME"] {
        assert!(!has(absent), "{absent}");
    }
    fixture.close().await;
}

#[tokio::test]
async fn module_can_use_clocks_and_random_numbers_but_not_files() {
    let fixture = Fixture::new();
    // This module sleeps 20 ms, reads random bytes and tries to open a file. It returns 1 if all calls behave as
    // expected.
    let tries = deploy(
        &fixture,
        r#"(data (i32.const 16) "01")"#,
        "(local $good i32)
         (drop (call $clock (i32.const 1) (i64.const 0) (i32.const 96)))
         (i32.store (i32.const 216) (i32.const 1))
         (i64.store (i32.const 224) (i64.const 20000000))
         (local.set $good (i32.eqz (call $poll (i32.const 200) (i32.const 304) (i32.const 1) (i32.const 116))))
         (drop (call $clock (i32.const 1) (i64.const 0) (i32.const 104)))
         (local.set $good (i32.and (local.get $good)
             (i64.ge_u (i64.sub (i64.load (i32.const 104)) (i64.load (i32.const 96))) (i64.const 20000000))))
         (drop (call $random (i32.const 120) (i32.const 8)))
         (local.set $good (i32.and (local.get $good) (i64.ne (i64.load (i32.const 120)) (i64.const 0))))
         (local.set $good (i32.and (local.get $good) (i32.eq (i32.const 8) (call $open (i32.const 3) (i32.const 0)
             (i32.const 16) (i32.const 1) (i32.const 0) (i64.const 0) (i64.const 0) (i32.const 0) (i32.const 128)))))
         (call $print (i32.const 1) (i32.add (i32.const 16) (local.get $good)) (i32.const 1))",
    );
    assert_eq!(fixture.answer(&tries, "{}").await, json!(1));
    fixture.close().await;
}

#[tokio::test]
async fn wasm_function_that_exits_or_traps_returns_a_function_error() {
    let fixture = Fixture::new();
    let recurses = "(func $deep (call $deep) (call $deep))";
    let cases = [
        ("", "(call $exit (i32.const 3))", "Runtime.ExitError", "exit status 3"),
        ("", "(call $exit (i32.const 255))", "Runtime.ExitError", "exit status 255"),
        ("", "(drop (call $random (i32.const 0) (i32.const 1048577)))", "Runtime.ExitError", "exceeds limit 1048576"),
        ("", "unreachable", "Runtime.ExitError", "wasm `unreachable` instruction executed"),
        (recurses, "(call $deep)", "Runtime.ExitError", "call stack exhausted"),
        ("", "(i32.store (i32.const -8) (i32.const 1))", "Runtime.ExitError", "out of bounds memory access"),
        (
            r#"(data (i32.const 16) "{\"errorType\":\"Own\",\"errorMessage\":\"words\"}")"#,
            "(call $print (i32.const 1) (i32.const 16) (i32.const 42)) (call $exit (i32.const 1))",
            "Own",
            "words",
        ),
    ];
    for (fields, start, kind, expected_text) in cases {
        let invoked = fixture.invoke(&deploy(&fixture, fields, start), "{}").await;
        let (error_type, message) = error_of(&invoked);
        assert!(error_type == kind && message.ends_with(expected_text), "{error_type} {message}");
    }
    let exits_with_zero = deploy(&fixture, "", &format!("{ECHO} (call $exit (i32.const 0))"));
    assert_eq!(fixture.answer(&exits_with_zero, "5").await, json!(5));
    fixture.close().await;
}

#[tokio::test]
async fn invalid_or_missing_module_is_reported_as_invalid_entrypoint() {
    let fixture = Fixture::new();
    let library = wat::parse_str(r#"(module (func (export "run")))"#).unwrap();
    let foreign = wat::parse_str(r#"(module (import "env" "f" (func)) (func (export "_start")))"#).unwrap();
    let component = b"\0asm\x0d\0\x01\0".to_vec();
    let mut truncated = module("", ECHO);
    truncated.truncate(truncated.len() / 2);
    let cases = [
        ("main.wasm", truncated, "main.wasm: "),
        ("main.wasm", b"#!/bin/sh".to_vec(), "main.wasm: "),
        ("main.wasm", component, "component"),
        ("main.wasm", library, "exports no function _start"),
        ("main.wasm", foreign, "env::f"),
        ("other.wasm", module("", ECHO), "No such file"),
    ];
    for (name, bytes, expected_text) in cases {
        let broken = fixture.deploy("provided.wasm", "main.wasm", &[(name, bytes, false)]);
        let (kind, message) = error_of(&fixture.invoke(&broken, "{}").await);
        assert!(kind == "Runtime.InvalidEntrypoint" && message.contains(expected_text), "{kind} {message}");
    }
    let outside = fixture.deploy("provided.wasm", "../../secret", &[("main.wasm", module("", ECHO), false)]);
    let (_, message) = error_of(&fixture.invoke(&outside, "{}").await);
    assert!(message.contains("outside the code folder"), "{message}");
    fixture.close().await;
}

#[tokio::test]
async fn looping_or_sleeping_module_is_stopped_at_the_timeout() {
    let fixture = Fixture::new();
    // Test both an infinite loop and a one-hour sleep.
    let waits = "(i32.store (i32.const 216) (i32.const 1)) (i64.store (i32.const 224) (i64.const 3600000000000))
        (drop (call $poll (i32.const 200) (i32.const 304) (i32.const 1) (i32.const 116)))";
    for start in ["(loop (br 0))", waits] {
        let mut endless = deploy(&fixture, "", start);
        endless.timeout = Duration::from_secs(1);
        let invoked = fixture.invoke(&endless, "{}").await;
        assert_eq!(error_of(&invoked).0, "Sandbox.Timedout");
        assert!(tail(&invoked).contains("Status: timeout"), "{}", tail(&invoked));
    }
    // Closing the runner waits for the modules' threads to exit.
    fixture.runner.close().await;
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &fixture.registry).unwrap();
    assert!(text.contains("stator_functions_instances 0\n"), "{text}");
}

#[tokio::test]
async fn wasi_call_accepts_the_largest_response_and_refuses_a_buffer_above_the_limit() {
    let fixture = Fixture::new();
    // This module exits with the error number of one write.
    let writes = |bytes: usize| {
        let start = format!(
            "(drop (memory.grow (i32.const 200))) (i32.store (i32.const 4) (i32.const {bytes}))
             (call $exit (call $fd_write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))"
        );
        deploy(&fixture, "", &start)
    };
    let outcome = fixture.invoke(&writes(6 << 20), "{}").await.outcome;
    assert!(matches!(outcome, Outcome::Succeeded { payload } if payload.len() == 6 << 20));
    let (_, message) = error_of(&fixture.invoke(&writes(11 << 20), "{}").await);
    assert!(message.ends_with("exit status 48"), "expected ENOMEM: {message}");
    fixture.close().await;
}

#[tokio::test]
async fn module_that_imports_socket_calls_runs_and_gets_ebadf() {
    let fixture = Fixture::new();
    for (name, parameters) in [("accept", 3), ("recv", 6), ("send", 5), ("shutdown", 2)] {
        let (types, arguments) = (" i32".repeat(parameters), " (i32.const 1)".repeat(parameters));
        let text = format!(
            r#"(module (import "wasi_snapshot_preview1" "sock_{name}" (func $socket (param {types}) (result i32)))
               {PRELUDE} (func (export "_start") (call $exit (call $socket {arguments}))))"#
        );
        let calls = fixture.deploy("provided.wasm", "main", &[("main.wasm", wat::parse_str(text).unwrap(), false)]);
        let (_, message) = error_of(&fixture.invoke(&calls, "{}").await);
        assert!(message.ends_with("exit status 8"), "{name}: {message}");
    }
    fixture.close().await;
}

#[tokio::test]
async fn module_memory_cannot_grow_beyond_the_limit() {
    let fixture = Fixture::new();
    let grow = "(loop $more (br_if $more (i32.ne (memory.grow (i32.const 16)) (i32.const -1))))";
    let gives_up = deploy(&fixture, "", &format!("{grow} unreachable"));
    let invoked = fixture.invoke(&gives_up, "{}").await;
    assert_eq!(error_of(&invoked).0, "Runtime.OutOfMemory");
    assert!(invoked.max_memory_mb > 250 && invoked.max_memory_mb <= 256, "{}", invoked.max_memory_mb);
    let goes_on = deploy(&fixture, "", &format!("{grow} {ECHO}"));
    assert_eq!(fixture.answer(&goes_on, "7").await, json!(7), "a module may continue after being denied memory");
    let starts_large = wat::parse_str(r#"(module (memory (export "memory") 5000) (func (export "_start")))"#).unwrap();
    let starts_large = fixture.deploy("provided.wasm", "main", &[("main.wasm", starts_large, false)]);
    assert_eq!(error_of(&fixture.invoke(&starts_large, "{}").await).0, "Runtime.OutOfMemory");
    fixture.close().await;
}

#[tokio::test]
async fn oversized_module_response_fails_the_invocation_but_the_instance_is_reused() {
    let fixture = Fixture::new();
    let endless = deploy(&fixture, "", "(loop (call $print (i32.const 1) (i32.const 0) (i32.const 65536)) (br 0))");
    assert_eq!(error_of(&fixture.invoke(&endless, "{}").await).0, "Function.ResponseSizeTooLarge");
    let again = fixture.invoke(&endless, "{}").await;
    assert!(again.init.is_none(), "the instance must be reused after an oversized response");
    fixture.close().await;
}

#[tokio::test]
async fn concurrent_calls_of_a_wasm_function_each_get_their_own_response() {
    let fixture = Fixture::with(|settings| settings.module_cache_bytes = 0);
    let echo = Arc::new(deploy(&fixture, "", ECHO));
    let fixture = Arc::new(fixture);
    let mut invocations = tokio::task::JoinSet::new();
    for number in 0..50 {
        let (fixture, echo) = (fixture.clone(), echo.clone());
        invocations.spawn(async move { (number, fixture.answer(&echo, &number.to_string()).await) });
    }
    let answers = tokio::time::timeout(TEST_TIMEOUT, invocations.join_all()).await.unwrap();
    assert!(answers.iter().all(|(number, answer)| json!(number) == *answer), "{answers:?}");
    fixture.runner.close().await;
}
