use crate::{
    chain::{Chain, files},
    *,
};
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use stator_encryption::{DataKeys, Encryption};
use stator_environment::Environment;
use std::{
    fs,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::Arc,
};

const BYTES_MAX: u64 = 64 << 10;

fn key() -> SealKey {
    SealKey::from_seed(&[7; 32]).expect("the seed should be 32 bytes long")
}

fn start(folder: &Path, bytes_max: u64) -> Arc<Audit> {
    start_with(folder, bytes_max, Encryption::default())
}

fn start_with(folder: &Path, bytes_max: u64, encryption: Encryption) -> Arc<Audit> {
    let settings = Settings { folder: folder.to_owned(), bytes_max, encryption, ..Settings::default() };
    Audit::start(settings, key(), Environment::system(), &mut Registry::default()).expect("start the audit log")
}

/// Closes the audit log and waits, without a timeout, until the writer has finished.
fn close(audit: &Audit) {
    audit.close();
    audit.changed.wait_while(&mut audit.queue.lock(), |queue| !queue.is_closed);
}

/// Starts an audit log, records `events` events, closes the log and returns its files.
fn run(folder: &Path, events: usize) -> Vec<PathBuf> {
    let audit = start(folder, BYTES_MAX);
    (0..events).for_each(|_| audit.record(Event::internal("DeleteKey", Value::Null)));
    close(&audit);
    files(folder).expect("readable").into_values().collect()
}

fn read(path: &PathBuf) -> String {
    fs::read_to_string(path).expect("readable")
}

#[test]
fn audit_log_still_passes_verification_after_file_rotation_and_a_crash() {
    let folder = tempfile::tempdir().expect("create a temp directory");
    let verified = || verify(folder.path(), &key().public(), &Encryption::default()).expect("whole");
    let all = run(folder.path(), 200);
    assert!(all.iter().map(|path| read(path).len() as u64).sum::<u64>() <= BYTES_MAX);
    let before = verified();
    assert!(before.first > 1 && before.last > 200 && before.sealed == Some(before.last), "{before:?}");
    // Simulate a crash while the first line of a new file is being written.
    fs::write(folder.path().join(format!("{:016}.jsonl", before.last + 1)), "{\"awsReg").expect("written");
    assert_eq!(verified(), before);
    run(folder.path(), 1);
    assert_eq!(verified().sealed, Some(before.last + 4));
}

#[test]
fn verify_detects_tampered_log() {
    let folder = tempfile::tempdir().expect("create a temp directory");
    let verify_error =
        |public_key: &str| verify(folder.path(), public_key, &Encryption::default()).expect_err("broken").to_string();
    let all = run(folder.path(), 30);
    assert!(verify_error(&SealKey::from_seed(&[8; 32]).expect("valid seed").public()).contains("signature"));
    let text = read(&all[1]);
    for (changed, words) in [
        (text.replacen("DeleteKey", "ListKeys", 1), "was modified"),
        (text.split_inclusive('\n').skip(1).collect(), "are missing"),
        (String::new(), "are missing"),
        (format!("{text}{{}}"), "does not end with a seal"),
        (format!("\n{text}"), "not a valid audit event"),
    ] {
        fs::write(&all[1], changed).expect("written");
        assert!(verify_error(&key().public()).contains(words), "{words}");
    }
    // Forge an event and recompute the hash chain, which needs no key. Only the log's signature reveals the forgery.
    let forged = read(&all[0]).replacen("DeleteKey", "ListKeys", 1);
    all.iter().for_each(|path| fs::remove_file(path).expect("removed"));
    let mut chain = Chain::open(folder.path(), BYTES_MAX, Encryption::default()).expect("opened");
    for (open, _) in forged.lines().filter_map(|line| line.split_once(",\"sequence\"")) {
        chain.append(&format!("{open}}}")).expect("written");
    }
    assert!(verify_error(&key().public()).contains("signature"));
}

#[test]
fn unwritable_log_drops_and_counts_data_events_but_keeps_management_events() {
    let parent = tempfile::tempdir().expect("create a temp directory");
    let folder = parent.path().join("audit");
    fs::write(&folder, "in the way").expect("written");
    let audit = start(&folder, 1 << 30);
    let large = Event { writes_items: Some(true), ..Event::internal("PutItem", json!("x".repeat(1 << 20))) };
    (0..10).for_each(|_| audit.record(large.clone()));
    audit.record(Event::internal("DeleteKey", Value::Null));
    assert!(!audit.blocks_requests());
    fs::remove_file(&folder).expect("removed");
    close(&audit);
    let text: String = files(&folder).expect("readable").values().map(read).collect();
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let dropped: u64 = events.filter_map(|event| event["requestParameters"]["count"].as_u64()).sum();
    assert_eq!((text.matches("PutItem").count(), dropped, text.matches("DeleteKey").count()), (4, 6, 1));
}

#[test]
fn log_stays_verifiable_and_readable_while_it_is_encrypted_and_its_key_is_rotated() {
    let (folder, encryption) = (tempfile::tempdir().expect("a temp directory"), Encryption::new(DataKeys::generate()));
    run(folder.path(), 20);
    for _ in 0..2 {
        let audit = start_with(folder.path(), 1 << 20, encryption.clone());
        audit.record(Event::internal("DeleteKey", Value::Null));
        close(&audit);
        assert!(!audit.backlog().expect("listed").is_empty());
        while audit.rewrite_outdated_file().expect("rewritten").is_some() {
            verify(folder.path(), &key().public(), &encryption).expect("whole");
        }
        assert!(audit.backlog().expect("listed").is_empty());
        encryption.set_keys(encryption.keys().expect("encryption is on").rotated());
    }
    let all = files(folder.path()).expect("readable");
    assert!(all.values().all(|path| !read(path).contains("DeleteKey")));
    let mut events = 0;
    let count = |line: &[u8]| {
        events += String::from_utf8_lossy(line).matches("DeleteKey").count();
        ControlFlow::Continue(())
    };
    crate::read(folder.path(), &encryption, count).expect("readable");
    assert_eq!(events, 22);
    let without_keys = verify(folder.path(), &key().public(), &Encryption::default());
    assert!(without_keys.expect_err("encrypted").to_string().contains("--master-key"));

    let last = all.values().next_back().expect("a file");
    let mut bytes = fs::read(last).expect("readable");
    bytes[60] = if bytes[60] == b'A' { b'B' } else { b'A' };
    fs::write(last, bytes).expect("written");
    assert!(matches!(verify(folder.path(), &key().public(), &encryption), Err(VerifyError::Encrypted { line: 1, .. })));
}

#[test]
fn data_event_without_a_table_is_read_only_if_its_operation_reads() {
    let is_read_only = |name| {
        let event = Event { writes_items: Some(false), ..Event::internal(name, Value::Null) };
        event.json(0, &Settings::default(), &Environment::system()).contains(r#""readOnly":true"#)
    };
    assert_eq!(["GetRecords", "SubscribeToShard", "Endpoints", "DefineKeySchema"].map(is_read_only), [true; 4]);
    assert_eq!(["SendMessage", "PutRecord", "Publish", "Invoke"].map(is_read_only), [false; 4]);
}
