//! Checks that the memory budget charged for a request covers the memory that the request actually allocates.
//!
//! This is a separate test binary because it replaces the global allocator.

use proptest::prelude::*;
use serde_json::{Map, Value as Json, json};
use stator_aws::memory;
use stator_commands::codec::{decode_command, encode_command};
use stator_dynamodb_model::api::fuzz::parse_any;
use stator_expression::{Condition, Kind, Placeholders, Update};
use stator_item::{
    Item, Value,
    row::{decode_item_shallow, item_encoding},
};
use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    collections::BTreeMap,
};

thread_local! {
    /// The number of bytes that this thread currently has allocated, and the peak of that number.
    static ALLOCATED: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn count(bytes: isize) {
    let (now, peak) = ALLOCATED.get();
    ALLOCATED.set((now + bytes, peak.max(now + bytes)));
}

// SAFETY: every call goes to the system's allocator unchanged, and counting does not allocate.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as isize - layout.size() as isize);
        unsafe { System.realloc(pointer, layout, size) }
    }
}

/// Runs `work` and returns its result and its peak memory allocation in bytes.
fn measured<T>(work: impl FnOnce() -> T) -> (T, usize) {
    ALLOCATED.set((0, 0));
    let result = work();
    (result, ALLOCATED.get().1 as usize)
}

/// Generates attribute values that need the most memory for their JSON size: many tiny elements, each deeply nested.
fn worst_value() -> impl Strategy<Value = Json> {
    let leaves = vec![
        json!({"SS": [""]}),
        json!({"BS": [""]}),
        json!({"NS": ["1"]}),
        json!({"S": ""}),
        json!({"NULL": true}),
        json!({"L": []}),
        json!({"M": {"a": {"N": "1"}}}),
    ];
    let depth = prop_oneof![Just(0_usize), 0..28_usize];
    let lists = (prop::sample::select(leaves), depth, any::<bool>(), 1..300_usize);
    let lists = lists.prop_map(|(leaf, depth, in_maps, length)| {
        let wrap = |inner: Json, _| if in_maps { json!({"M": {"a": inner}}) } else { json!({"L": [inner]}) };
        let elements = vec![(0..depth).fold(leaf, wrap); length];
        json!({"L": elements})
    });
    prop_oneof![4 => lists, 1 => (0..40_000_usize).prop_map(|length| json!({"S": "\n".repeat(length)}))]
}

/// Generates a valid worst-case request as its operation name and body. Its items appear in every index of the table
/// `music`.
fn worst_request() -> impl Strategy<Value = (&'static str, Json)> {
    (0..8_u8, worst_value(), 1..30_usize, 1..1_000_usize).prop_map(|(kind, value, uses, width)| {
        let many = |member: Json| (0..width).map(|n| (format!("a{n}"), member.clone())).collect::<Map<_, _>>();
        let key = |track: usize| json!({"artist": {"S": "a"}, "track": {"N": track.to_string()}});
        let item = |track: usize| {
            let mut item = Json::Object(many(json!({"SS": [""]})));
            item["artist"] = json!({"S": "a"});
            item["track"] = json!({"N": track.to_string()});
            item["title"] = json!({"S": "t"});
            item["cover"] = json!({"B": "AA=="});
            item["released"] = json!({"N": "1"});
            item["label"] = value.clone();
            item
        };
        let condition = format!("#n IN ({})", vec![":v"; uses].join(","));
        let put = |track: usize| {
            json!({
                "TableName": "music", "Item": item(track), "ConditionExpression": condition,
                "ExpressionAttributeNames": {"#n": "label"}, "ExpressionAttributeValues": {":v": value},
            })
        };
        let update = |member: &str, content: Json| {
            let mut body = json!({"TableName": "music", "Key": key(1)});
            body[member] = content;
            ("UpdateItem", body)
        };
        match kind {
            0 => ("PutItem", put(1)),
            1 => {
                let puts = [1, 2, 3].map(|track| json!({"PutRequest": {"Item": item(track)}}));
                ("BatchWriteItem", json!({"RequestItems": {"music": puts}}))
            }
            2 => {
                let puts = [1, 2].map(|track| json!({"Put": put(track)}));
                ("TransactWriteItems", json!({"TransactItems": puts, "ClientRequestToken": "token"}))
            }
            3 => update("AttributeUpdates", json!({"label": {"Value": value}})),
            4 => update("AttributeUpdates", Json::Object(many(json!({"Action": "DELETE"})))),
            5 => {
                let paths: Vec<String> = (0..=width / 2).map(|n| format!("a{n}.b")).collect();
                update("UpdateExpression", json!(format!("REMOVE {}", paths.join(","))))
            }
            6 => update("Expected", json!({"label": {"Value": value}})),
            _ => {
                let parameters = [json!({"M": item(1)})];
                ("ExecuteStatement", json!({"Statement": "INSERT INTO music VALUE ?", "Parameters": parameters}))
            }
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(96) })]

    #[test]
    fn worst_case_request_allocates_no_more_than_its_memory_estimate((operation, body) in worst_request()) {
        let (target, body) = (format!("DynamoDB_20120810.{operation}"), body.to_string());
        let (messages, peak) = measured(|| {
            let commands = parse_any(&target, body.as_bytes()).expect("the request is valid");
            commands.iter().map(encode_command).collect::<Vec<_>>()
        });
        let charged = memory::of_json(body.as_bytes());
        prop_assert!(peak <= charged, "allocated {} bytes, charged {}", peak, charged);
        for message in messages {
            let (command, peak) = measured(|| decode_command(&message).expect("an encoded command should decode"));
            // Allow twice the memory estimate for expressions, because the estimate does not include the spare capacity
            // of growing vectors.
            let charged = message.len() + 2 * command.expression_bytes() + 4096;
            prop_assert!(peak <= charged, "forwarded: allocated {} bytes, charged {}", peak, charged);
        }
    }

    #[test]
    fn memory_estimate_of_any_request_body_is_at_least_the_body_length(
        text in "([\\[\\]{}\":,#u\\\\a]|Expression|Attribute){0,40}",
    ) {
        prop_assert!(memory::of_json(text.as_bytes()) >= text.len());
    }
}

#[test]
fn select_with_the_most_branches_allocates_no_more_than_its_memory_estimate() {
    let (marks, tracks) = (["?"; 16].join(","), (0..16).map(|track| track.to_string()).collect::<Vec<_>>().join(","));
    let statement = format!("SELECT * FROM music WHERE artist IN[{marks}]AND track IN[{tracks}]");
    for length in [1, 2_048] {
        let artists: Vec<Json> = ('a'..='p').map(|letter| json!({"S": letter.to_string().repeat(length)})).collect();
        let body = json!({"Statement": statement, "Parameters": artists}).to_string();
        let (commands, peak) = measured(|| parse_any("DynamoDB_20120810.ExecuteStatement", body.as_bytes()));
        let charged = memory::of_json(body.as_bytes());
        assert!(commands.is_ok() && peak <= charged, "allocated {peak} bytes, charged {charged}");
    }
}

#[test]
fn transaction_is_rejected_if_repeated_expression_values_exceed_the_size_limit() {
    let any_of = format!("a IN ({})", [":v"; 100].join(","));
    let (condition, list) = ([any_of.as_str(); 6].join(" OR "), vec![json!({"S": ""}); 3_000]);
    let transaction = |items: usize| {
        let put = |track: usize| {
            json!({"Put": {
                "TableName": "music", "Item": {"artist": {"S": "a"}, "track": {"N": track.to_string()}},
                "ConditionExpression": condition, "ExpressionAttributeValues": {":v": {"L": list}},
            }})
        };
        let body = json!({"TransactItems": (0..items).map(put).collect::<Vec<_>>()}).to_string();
        measured(|| parse_any("DynamoDB_20120810.TransactWriteItems", body.as_bytes()).map(drop))
    };
    let (outcome, peak) = transaction(1);
    assert!(
        outcome.is_ok() && peak < 2 << 20,
        "600 uses of a placeholder must share one copy of its value: {outcome:?}, {peak} bytes"
    );
    let (outcome, _) = transaction(2);
    assert!(outcome.is_err_and(|error| error.to_string().contains("exceed the maximum size")));
}

#[test]
fn evaluating_expressions_on_a_large_nested_item_does_not_decode_the_whole_item() {
    const ELEMENTS: usize = 10_000;
    let set = Value::StringSet([String::new()].into());
    let stored = item_encoding(&Item::from([("l".to_owned(), Value::List(vec![set; ELEMENTS]))]));
    let (names, values) = (BTreeMap::new(), Item::from([(":s".to_owned(), Value::String(String::new()))]));
    let placeholders = Placeholders::new(&names, &values);
    let condition =
        Condition::parse("contains(l[9999], :s)", Kind::Condition, &placeholders).expect("the condition should parse");
    let update = Update::parse("SET l[1] = :s REMOVE l[2]", &placeholders).expect("the update expression should parse");

    let (holds, peak) =
        measured(|| condition.evaluate(&decode_item_shallow(&stored).expect("the stored item should decode")));
    assert!(holds && peak < 2 * stored.len(), "{peak} bytes");
    let (updated, peak) =
        measured(|| update.apply(&decode_item_shallow(&stored).expect("the stored item should decode")));
    assert!(updated.is_ok() && peak < 2 * size_of::<Value>() * ELEMENTS, "{peak} bytes");
}
