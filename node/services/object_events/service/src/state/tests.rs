//! The files in `fuzz/corpus/object-webhook` were recorded from MinIO 2025-01-20 and SeaweedFS 4.18.

use crate::state::{event::*, *};
use proptest::prelude::*;
use serde_json::{Value, json};
use stator_aws::arn::Owner;
use stator_catalog::{
    Catalog, Outcome, Stamp,
    section::{Event, Section},
    testing,
};
use std::sync::Arc;

const QUEUE: &str = "arn:aws:sqs:us-east-1:000000000000:q";
const KEY: &str = "a/b c+é%41.jpg";

fn corpus(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/../../../../fuzz/corpus/{name}", env!("CARGO_MANIFEST_DIR"))).expect("the file exists")
}

fn recorded(name: &str) -> Vec<ObjectEvent> {
    let body = corpus(&format!("object-webhook/{name}"));
    fuzz::webhook(&body);
    webhook::parse(&body).expect("the body is valid")
}

fn rule(event: &str, prefix: &str, suffix: &str) -> Rule {
    let (prefix, suffix) = (Some(prefix.to_owned()), Some(suffix.to_owned()));
    Rule { id: String::new(), destination: QUEUE.to_owned(), events: vec![format!("s3:{event}")], prefix, suffix }
}

#[test]
fn event_goes_to_the_rule_with_its_type_and_its_decoded_filters() {
    let xml = corpus("bucket-notification/all-kinds");
    fuzz::configuration(&xml);
    let configuration = Configuration::from_xml(&xml).expect("it is valid");
    assert!(configuration.sends_to_eventbridge && configuration.rules[0].id == "a & b!");
    let find = configuration.matcher();
    for (event_type, key, index) in [
        (EventType::Post, "my photos/a.jpg", Some(0)),
        (EventType::Put, "my+photos/a.jpg", None),
        (EventType::Copy, "a.png", Some(1)),
        (EventType::Post, "a.png", None),
        (EventType::DeleteMarkerCreated, "my photos/a.jpg", Some(2)),
    ] {
        assert_eq!(find(event_type, key), index.map(|index| &configuration.rules[index]), "{key}");
    }
}

#[test]
fn rules_are_refused_if_an_event_could_match_both() {
    for (other, overlaps) in [
        (rule("ObjectCreated:Put", "", ""), true),
        (rule("ObjectCreated:*", "a%3Db/c", "pg"), true),
        (rule("ObjectRemoved:*", "a=b/", ".jpg"), false),
        (rule("ObjectCreated:*", "a=b/", ".png"), false),
        (rule("ObjectCreated:*", "b", ".jpg"), false),
    ] {
        let rules = vec![rule("ObjectCreated:*", "a=b/", ".jpg"), other];
        let configuration = Configuration { rules, sends_to_eventbridge: false };
        assert_eq!(configuration.check().is_err(), overlaps, "{configuration:?}");
    }
}

#[test]
fn invalid_documents_are_refused_with_the_code_of_s3() {
    let document = |inner: &str| format!("<NotificationConfiguration>{inner}</NotificationConfiguration>");
    let queue =
        |inner: &str| document(&format!("<QueueConfiguration><Queue>{QUEUE}</Queue>{inner}</QueueConfiguration>"));
    for (xml, code) in [
        (String::new(), "MalformedXML"),
        ("<NotificationConfiguration>".to_owned(), "MalformedXML"),
        (document("").repeat(2), "MalformedXML"),
        (format!("<!DOCTYPE a [<!ENTITY b \"c\">]>{}", document("")), "MalformedXML"),
        (document(&"<a>".repeat(10_000)), "MalformedXML"),
        (document("<Other/>"), "MalformedXML"),
        (queue(""), "MalformedXML"),
        (queue("<Event>s3:ObjectCreated:*</Event><Id>&#1;</Id>"), "MalformedXML"),
        (queue("<Event>s3:ObjectTagging:*</Event>"), "InvalidArgument"),
        (queue("<Event>s3:ObjectCreated:*</Event>").replace(":sqs:", ":sns:"), "InvalidArgument"),
        (queue("<Event>s3:ObjectCreated:*</Event>").replace(":q<", ":q.fifo<"), "InvalidArgument"),
    ] {
        assert_eq!(Configuration::from_xml(xml.as_bytes()).map_err(|error| error.type_name), Err(code), "{xml:.200}");
    }
}

#[test]
fn recorded_requests_of_stores_give_the_events_of_s3() {
    let hello = Some((5, "5d41402abc4b2a76b9719d911017c592"));
    let big = Some((10 << 20, "d316408c159ea701ab954894bd3a92c2-2"));
    for (name, expected) in [
        ("minio-put", Some((KEY, EventType::Put, hello))),
        ("minio-tagging", None),
        ("minio-delete", Some((KEY, EventType::Delete, None))),
        ("seaweedfs-put", Some((KEY, EventType::Put, hello))),
        ("seaweedfs-overwrite", Some((KEY, EventType::Put, hello))),
        ("seaweedfs-tagging", None),
        ("seaweedfs-delete", Some((KEY, EventType::Delete, None))),
        ("seaweedfs-directory", None),
        ("seaweedfs-part", None),
        ("seaweedfs-multipart", Some(("big", EventType::CompleteMultipartUpload, big))),
        ("seaweedfs-version", Some(("v", EventType::Put, Some((1, "c4ca4238a0b923820dcc509a6f75849b"))))),
        ("seaweedfs-marker", Some(("v", EventType::DeleteMarkerCreated, None))),
    ] {
        let events = recorded(name);
        let found = events.iter().map(|event| {
            assert_eq!((&*event.bucket, event.version_id.is_some()), ("pics", event.key == "v"), "{name}");
            (&*event.key, event.event_type, event.content.as_ref().map(|(size, etag)| (*size, &**etag)))
        });
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{name}");
    }
}

#[test]
fn renamed_file_in_seaweedfs_is_removed_and_created() {
    let message =
        json!({"old_entry": {"name": "a"}, "new_entry": {"name": "b"}, "new_parent_path": "/buckets/other/d"});
    let events = webhook::parse(json!({"key": "/buckets/pics/a", "message": message}).to_string().as_bytes());
    let created = ObjectEvent::new("other", "d/b", EventType::Put, Some((0, String::new())));
    assert_eq!(events, Ok(vec![ObjectEvent::new("pics", "a", EventType::Delete, None), created]));
}

#[test]
fn update_of_an_empty_file_in_seaweedfs_is_a_put_unless_only_its_metadata_changes() {
    let entry = |mode: u32, tags: Value| json!({"name": "a", "attributes": {"file_mode": mode}, "extended": tags});
    let events = |new: Value| {
        let message = json!({"old_entry": entry(0o660, json!({})), "new_entry": new});
        webhook::parse(json!({"key": "/buckets/pics/a", "message": message}).to_string().as_bytes())
    };
    let put = ObjectEvent::new("pics", "a", EventType::Put, Some((0, String::new())));
    assert_eq!(events(entry(0o660, json!({}))), Ok(vec![put]));
    assert_eq!(events(entry(0o660, json!({"X-Amz-Tagging-a": "Yg=="}))), Ok(vec![]));
    assert_eq!(events(entry(0o600, json!({}))), Ok(vec![]));
}

#[test]
fn record_has_the_encoded_key_and_the_sequencer_of_its_store_or_its_message() {
    let object = |name| {
        let record = recorded(name)[0].record(&Owner::new("us-east-1", "000000000000"), "id", (255, 0));
        serde_json::from_str::<Value>(&record).expect("it is JSON")["Records"][0]["s3"]["object"].take()
    };
    let key = "a/b+c%2B%C3%A9%2541.jpg";
    assert_eq!(object("minio-delete"), json!({"key": key, "sequencer": "18F64365BD1E4F2C"}));
    assert_eq!(object("seaweedfs-delete"), json!({"key": key, "sequencer": "00000000000000FF"}));
}

#[test]
fn bucket_gets_a_new_entity_when_polling_starts_or_stops_and_a_clone_turns_it_off() {
    let mut catalog = testing::cluster(1);
    let mut random = 0;
    let mut change = |catalog: &mut Catalog, update| {
        random += 1;
        let outcome = testing::step_at(catalog, BucketChange { name: "b".to_owned(), update, random }, 0);
        assert_eq!(outcome, Ok(Outcome::Done));
        catalog.section::<NotifyingBuckets>().0.get("b").map(|bucket| bucket.entity.token.0)
    };
    let rules = Arc::new(Configuration { rules: Vec::new(), sends_to_eventbridge: true });
    assert_eq!(change(&mut catalog, BucketUpdate::Configuration(rules)), Some(1));
    assert_eq!(change(&mut catalog, BucketUpdate::Source(Source::Poll { interval_s: 1 })), Some(1));
    assert_eq!(change(&mut catalog, BucketUpdate::Source(Source::Webhook { token_hash: [1; 32] })), Some(3));
    let previous = &catalog.section::<NotifyingBuckets>().0["b"].previous_entities;
    assert_eq!(Vec::from_iter(previous.iter().map(|entity| entity.token.0)), [1]);
    NotifyingBuckets::on_event(&mut catalog, Event::Cloned(&Stamp { now_ms: 0 }));
    assert_eq!(catalog.section::<NotifyingBuckets>().0["b"].source, Source::Off);
    assert_eq!(change(&mut catalog, BucketUpdate::Source(Source::DEFAULT)), Some(4));
    assert_eq!(change(&mut catalog, BucketUpdate::Configuration(Arc::default())), None);
}

#[test]
fn encodings_are_stable() {
    let (id, destination, events) = ("i".into(), "d".into(), vec!["e".into()]);
    let rule = Rule { id, destination, events, prefix: Some("p".into()), suffix: None };
    let configuration = Arc::new(Configuration { rules: vec![rule], sends_to_eventbridge: true });
    let entity = stator_messages::EntityId { token: stator_item::Token(3), id: 4 };
    let bucket = Bucket { configuration, source: Source::Own { id: 2 }, entity, previous_entities: vec![entity] };
    let record = [1, 1, 1, b'b', 1, 1, b'i', 1, b'd', 1, 1, b'e', 1, 1, b'p', 0, 1, 3, 2, 3, 4, 1, 3, 4];
    assert_eq!(stator_format::encode(&NotifyingBuckets([("b".into(), bucket)].into()), 0), record);
    for (update, bytes) in [
        (BucketUpdate::Configuration(Arc::default()), vec![0, 0, 0]),
        (BucketUpdate::Source(Source::DEFAULT), vec![1, 0, 10]),
        (BucketUpdate::Source(Source::Webhook { token_hash: [1; 32] }), vec![1; 34]),
        (BucketUpdate::Source(Source::Off), vec![1, 2]),
        (BucketUpdate::Restore(Arc::default()), vec![2, 0, 0]),
        (BucketUpdate::ConfigurationIf { expected: Arc::default(), new: Arc::default() }, vec![3, 0, 0, 0, 0]),
        (BucketUpdate::Own { id: 2, expected: None, new: Arc::default() }, vec![4, 2, 0, 0, 0]),
        (BucketUpdate::RemoveObsolete, vec![5]),
    ] {
        let change = BucketChange { name: "b".into(), update, random: 7 };
        testing::check_encoding(change, &[&[1, b'b'], &*bytes, &[7]].concat());
    }
    let refusals = [BucketRefusal::TooMany, BucketRefusal::RulesChanged, BucketRefusal::OtherBucket];
    testing::check_encoding(refusals, &[0, 1, 2]);
}

#[test]
fn conditional_change_is_refused_if_the_rules_have_changed() {
    let mut catalog = testing::cluster(1);
    let rules = Arc::new(Configuration { rules: Vec::new(), sends_to_eventbridge: true });
    for (expected, new, outcome) in [
        (Arc::default(), rules.clone(), Ok(Outcome::Done)),
        (Arc::default(), Arc::default(), Err(BucketRefusal::RulesChanged.into())),
        (rules, Arc::default(), Ok(Outcome::Done)),
    ] {
        let update = BucketUpdate::ConfigurationIf { expected, new };
        assert_eq!(
            testing::step_at(&mut catalog, BucketChange { name: "b".to_owned(), update, random: 1 }, 0),
            outcome
        );
    }
}

proptest! {
    #[test]
    fn encoded_key_decodes_to_itself(key in any::<String>()) {
        prop_assert_eq!(decode_key(&encode_key(&key)), key);
    }

    #[test]
    fn configuration_survives_its_xml(id in "[ -~\t\r\né]{0,20}", prefix in "[ -~\t\r\né]{0,20}") {
        let rules = vec![Rule { id, ..rule("ObjectCreated:*", &prefix, "") }];
        let configuration = Configuration { rules, sends_to_eventbridge: false };
        prop_assert_eq!(Configuration::from_xml(configuration.to_xml().as_bytes()), Ok(configuration));
    }
}

#[test]
fn rules_of_an_own_bucket_never_apply_to_another_bucket_of_its_name() {
    use stator_s3_model::state as s3;
    let mut catalog = testing::cluster(1);
    let mut step = |change: stator_catalog::Change| {
        let outcome = catalog.step(change, &Stamp { now_ms: 1 });
        (outcome, NotifyingBuckets::configuration(&catalog, "b").rules.len())
    };
    let rules = Arc::new(Configuration { rules: vec![rule("ObjectCreated:*", "", "")], ..Configuration::default() });
    let change = |update| BucketChange { name: "b".to_owned(), update, random: 7 }.into();
    let own = |id| change(BucketUpdate::Own { id, expected: None, new: rules.clone() });
    let create = |id| s3::BucketChange::Create(Box::new(s3::Bucket::new("b", id, 0))).into();
    let (done, refused) = (|count| (Ok(Outcome::Done), count), (Err(BucketRefusal::OtherBucket.into()), 0));

    assert_eq!(step(change(BucketUpdate::Configuration(rules.clone()))), done(1), "an outside bucket");
    assert_eq!(step(create(1)), done(0));
    assert_eq!(step(change(BucketUpdate::Configuration(rules.clone()))), refused);
    assert_eq!(step(own(1)), done(1));
    assert_eq!(step(change(BucketUpdate::RemoveObsolete)), (Ok(Outcome::Unchanged), 1));
    assert_eq!(step(s3::BucketChange::Delete(1).into()), done(0));
    assert_eq!(step(create(2)), done(0));
    assert_eq!(step(own(1)), refused);
    assert_eq!(step(change(BucketUpdate::RemoveObsolete)), done(0));
}
