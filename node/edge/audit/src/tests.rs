use crate::{
    chain::{Chain, files},
    *,
};
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use stator_environment::Environment;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

const BYTES_MAX: u64 = 64 << 10;

fn key() -> SealKey {
    SealKey::of(&[7; 32]).expect("32 bytes")
}

fn start(folder: &Path, bytes_max: u64) -> Arc<Audit> {
    let settings = Settings { folder: folder.to_owned(), bytes_max, ..Settings::default() };
    Audit::start(settings, key(), Environment::system(), &mut Registry::default()).expect("a thread")
}

/// However slow the disk is.
fn close(audit: &Audit) {
    audit.close();
    audit.changed.wait_while(&mut audit.queue.lock(), |queue| !queue.is_closed);
}

/// One run of a node, and the files after it.
fn run(folder: &Path, events: usize) -> Vec<PathBuf> {
    let audit = start(folder, BYTES_MAX);
    (0..events).for_each(|_| audit.record(Event::own("DeleteKey", Value::Null)));
    close(&audit);
    files(folder).expect("readable").into_values().collect()
}

fn read(path: &PathBuf) -> String {
    fs::read_to_string(path).expect("readable")
}

#[test]
fn the_chain_holds_over_files_and_crashes_within_its_room() {
    let folder = tempfile::tempdir().expect("a directory");
    let verified = || verify(folder.path(), &key().public()).expect("whole");
    let all = run(folder.path(), 200);
    assert!(all.iter().map(|path| read(path).len() as u64).sum::<u64>() <= BYTES_MAX);
    let before = verified();
    assert!(before.first > 1 && before.last > 200 && before.sealed == Some(before.last), "{before:?}");
    // A crash within the first line of a new file.
    fs::write(folder.path().join(format!("{:016}.jsonl", before.last + 1)), "{\"awsReg").expect("written");
    assert_eq!(verified(), before);
    run(folder.path(), 1);
    assert_eq!(verified().sealed, Some(before.last + 4));
}

#[test]
fn whatever_is_changed_is_found() {
    let folder = tempfile::tempdir().expect("a directory");
    let wrong = |public_key: &str| verify(folder.path(), public_key).expect_err("broken").to_string();
    let all = run(folder.path(), 30);
    assert!(wrong(&SealKey::of(&[8; 32]).expect("32 bytes").public()).contains("has not sealed"));
    let text = read(&all[1]);
    for (changed, words) in [
        (text.replacen("DeleteKey", "ListKeys", 1), "was changed"),
        (text.split_inclusive('\n').skip(1).collect(), "are missing"),
        (String::new(), "are missing"),
        (format!("{text}{{}}"), "does not end with a seal"),
        (format!("\n{text}"), "is no event"),
    ] {
        fs::write(&all[1], changed).expect("written");
        assert!(wrong(&key().public()).contains(words), "{words}");
    }
    // Hashes are made anew, which anybody can do.
    let forged = read(&all[0]).replacen("DeleteKey", "ListKeys", 1);
    all.iter().for_each(|path| fs::remove_file(path).expect("removed"));
    let mut chain = Chain::open(folder.path(), BYTES_MAX).expect("opened");
    for (open, _) in forged.lines().filter_map(|line| line.split_once(",\"sequence\"")) {
        chain.append(&format!("{open}}}")).expect("written");
    }
    assert!(wrong(&key().public()).contains("has not sealed"));
}

#[test]
fn without_a_disk_items_make_way_for_management_and_are_counted() {
    let parent = tempfile::tempdir().expect("a directory");
    let folder = parent.path().join("audit");
    fs::write(&folder, "in the way").expect("written");
    let audit = start(&folder, 1 << 30);
    let large = Event { writes_items: Some(true), ..Event::own("PutItem", json!("x".repeat(1 << 20))) };
    (0..10).for_each(|_| audit.record(large.clone()));
    audit.record(Event::own("DeleteKey", Value::Null));
    assert!(!audit.holds_up());
    fs::remove_file(&folder).expect("removed");
    close(&audit);
    let text: String = files(&folder).expect("readable").values().map(read).collect();
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let dropped: u64 = events.filter_map(|event| event["requestParameters"]["count"].as_u64()).sum();
    assert_eq!((text.matches("PutItem").count(), dropped, text.matches("DeleteKey").count()), (4, 6, 1));
}
