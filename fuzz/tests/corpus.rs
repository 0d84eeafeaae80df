//! Runs the saved fuzz corpus as a regression test.

use stator_catalog::{Catalog, Change, ClusterIdentity, NodeInfo, Secret, Stamp, encode_change};
use stator_changelog::{SequenceNumber, decode_record};
use stator_commands::{
    CommandId, EntryNumber, Refusal, Reply,
    codec::{encode_command, encode_outcome},
    items::WriteReply,
};
use stator_dynamodb_model::{
    api::fuzz::{parse_any, vector_table},
    control::CreateTable,
};
use stator_item::{Timestamp, row::decode_row};
use stator_partition::{
    Effects, Entry,
    codec::encode_entry,
    effects::{CountChange, DedupRecord, ItemEffects, StateChange},
};
use stator_rows::RowWrite;
use std::{
    fs,
    path::{Path, PathBuf},
};

fn corpus() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")
}

#[test]
fn all_corpus_inputs_pass_their_fuzz_target() {
    for target in stator_fuzz::TARGETS {
        let folder = corpus().join(target.name);
        let mut inputs = 0;
        for file in fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
            let path = file.expect("readable directory entry").path();
            println!("{}", path.display()); // if the test fails, the last printed path is the failing input
            (target.run)(&fs::read(&path).expect("the corpus file is readable"));
            inputs += 1;
        }
        assert!(inputs > 0, "{} is empty", folder.display());
        for prefix in [b"".as_slice(), b"\0", b"\x01", b"\n"] {
            (target.run)(prefix);
        }
    }
}

/// Inputs in an older format version are rejected at their first byte and test nothing, so each new version needs new
/// inputs.
#[test]
fn corpus_has_inputs_in_the_current_version_of_each_versioned_format() {
    let input = |name: &str| fs::read(corpus().join(name)).expect("the corpus file is readable");
    assert!(decode_row(&input("row/all-types")).is_ok(), "row");
    assert!(decode_record(SequenceNumber(7), &input("record/modify")).is_ok(), "record");
    stator_assembly::register_catalog_sections();
    assert!(Catalog::decode(&input("entry/buckets-and-pools")).is_ok(), "buckets and user pools");
    for (name, bytes) in versioned() {
        let path = corpus().join("entry").join(name);
        if std::env::var_os(RENEW).is_some() {
            fs::write(&path, &bytes).expect("the corpus file is writable");
        }
        let is_current = fs::read(&path).is_ok_and(|kept| kept == bytes);
        assert!(is_current, "{} differs from the current encoding: run this test with {RENEW}=1", path.display());
    }
}

const RENEW: &str = "STATOR_RENEW_CORPUS";

/// Returns the current encodings of a log entry and related values, with the names of their corpus files.
fn versioned() -> Vec<(&'static str, Vec<u8>)> {
    let command = |operation: &str, body: &str| {
        let commands = parse_any(&format!("DynamoDB_20120810.{operation}"), body.as_bytes());
        encode_command(commands.expect("valid request").first().expect("the request produces a partition command"))
    };
    let key = r#""TableName":"music","Key":{"artist":{"S":"a"},"track":{"N":"1"}}"#;
    let item = r#"{"TableName":"music","Item":{"artist":{"S":"a"},"track":{"N":"1"},"parts":{"L":[{"NULL":true}]}}}"#;
    let query =
        r#"{"TableName":"music","KeyConditionExpression":"artist = :a","ExpressionAttributeValues":{":a":{"S":"a"}}}"#;
    let search =
        r#"{"TableName":"music","IndexName":"near","SearchVector":[{"N":"1"},{"N":"0"},{"N":"0.5"}],"TopK":3}"#;
    let create = r#"{"TableName":"music","AttributeDefinitions":[{"AttributeName":"a","AttributeType":"S"}],
        "KeySchema":[{"AttributeName":"a","KeyType":"HASH"}],"BillingMode":"PAY_PER_REQUEST"}"#;
    let change = CreateTable::parse(create.as_bytes()).expect("valid CreateTable request").change(None, Vec::new());
    let at = Stamp { now_ms: 1_000 };
    let mut catalog = Catalog::default();
    for change in [first_node(), change.clone()] {
        catalog.step(change, &at).expect("the catalog accepts the change");
    }
    let written = Ok(Reply::Written(WriteReply { old_bytes: 9, new_bytes: 300, ..WriteReply::default() }));
    vec![
        ("command-put", command("PutItem", item)),
        ("command-get", command("GetItem", &format!("{{{key}}}"))),
        ("command-update", command("UpdateItem", &format!(r#"{{{key},"UpdateExpression":"REMOVE parts[0]"}}"#))),
        ("command-delete", command("DeleteItem", &format!("{{{key}}}"))),
        ("command-query", command("Query", query)),
        ("command-search", command("SearchVectors", search)),
        ("outcome", encode_outcome(&written)),
        ("refusal", encode_outcome(&Err(Refusal::StaleEpoch { current: 3 }))),
        ("entry", encode_entry(&entry(encode_outcome(&written)))),
        ("change", encode_change(&change, &at)),
        ("catalog", catalog.encode()),
    ]
}

fn first_node() -> Change {
    let identity = ClusterIdentity {
        cluster_id: 7,
        region: "us-east-1".to_owned(),
        account_id: "000000000000".to_owned(),
        authority: Secret(b"authority".as_slice().into()),
    };
    let node = NodeInfo {
        directory: 1,
        start_counter: 1,
        peer_address: "a:1".to_owned(),
        client_address: "a:2".to_owned(),
        format: 1,
        ..NodeInfo::default()
    };
    Change::InitCluster { identity, node }
}

fn entry(outcome: Vec<u8>) -> Entry {
    let timestamp = Timestamp { wall_ms: 300, counter: 2, node: 1 };
    let row = |value: Option<&'static [u8]>| RowWrite { key: b"key".as_slice().into(), value: value.map(Into::into) };
    let effects = Effects {
        rows: vec![row(Some(b"value")), row(None)],
        counts: vec![CountChange { items: -1, bytes: 5, ..CountChange::default() }],
        dedup_record: Some(DedupRecord { id: CommandId(9), start_ts: timestamp, outcome: outcome.into() }),
        state: Some(StateChange::Describe(Box::new(vector_table()))),
        items: vec![ItemEffects { rows: vec![row(Some(b"other"))], ..ItemEffects::default() }],
        ..Effects::default()
    };
    Entry { term: 3, number: EntryNumber(6), after: EntryNumber(5), timestamp, effects: vec![effects] }
}
