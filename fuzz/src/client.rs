//! Fuzz targets for input from clients.

use bytes::Bytes;
use stator_aws::{
    ErrorResponse,
    arn::Owner,
    route_hint::RouteHint,
    sigv4::{Credential, Keyring, Now, SKEW_MS, SignedRequest, verify},
};
use stator_catalog::Catalog;
use stator_commands::codec::{decode_command, encode_command};
use stator_dax_model::{
    api::control as accelerator,
    protocol::{
        Framer, KeyTypes, MessageFramer, read_attributes, read_condition, read_key, read_key_condition,
        read_projection, read_update, read_value, write_key, write_value,
    },
};
use stator_expression::{
    Condition, KeyCondition, Kind, Placeholders, Projection, SearchCondition, SearchSchema, Update,
};
use stator_item::{
    Item, KeyType, NodeId, RowHeader, Value,
    json::{Json, item_from_json, write_item_json, write_row_item_json},
    row::{decode_row, encode_row, split_row},
    size::{item_size, item_size_encoded},
};
use stator_policy::{Action, Caller, Keys, Kind as PolicyKind, NamedPolicy, Permissions, Policy, explain};
use std::{collections::BTreeMap, hint::black_box};

/// Fuzzes DynamoDB and Application Auto Scaling requests. The input is an operation name on the first line, then the
/// body. The commands that a valid request would send to partitions must survive an encoding round trip.
pub fn request(input: &[u8]) {
    let (operation, body) = split_line(input);
    let target = format!("DynamoDB_20120810.{}", String::from_utf8_lossy(operation));
    let _ = black_box(stator_dynamodb_model::control::fuzz::parse_any(&target, body));
    let _ = black_box(stator_backup_model::api::fuzz::parse_any(&target, body));
    let _ = black_box(stator_auto_scaling_service::api::fuzz::parse_any(&target, body));
    let scaling_target = format!("AnyScaleFrontendService.{}", String::from_utf8_lossy(operation));
    let _ = black_box(stator_auto_scaling_service::api::fuzz::parse_any(&scaling_target, body));
    for command in stator_dynamodb_model::api::fuzz::parse_any(&target, body).unwrap_or_default() {
        assert_eq!(
            decode_command(&encode_command(&command)),
            Ok(command),
            "the command changed in an encoding round trip"
        );
    }
}

/// Fuzzes Lambda API requests. The input is `METHOD path?query` on the first line, then `name: value` headers up to an
/// empty line, then the body.
pub fn lambda(input: &[u8]) {
    let (head, mut body) = split_line(input);
    let head = String::from_utf8_lossy(head);
    let (method, target) = head.split_once(' ').unwrap_or((&head, ""));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut headers = Vec::new();
    while !body.is_empty() {
        let (line, rest) = split_line(body);
        body = rest;
        match std::str::from_utf8(line).ok().and_then(|line| line.split_once(": ")) {
            Some((name, value)) => headers.push((name.to_owned(), value.to_owned())),
            None => break,
        }
    }
    // Every rejected request must produce an error status and a valid JSON body.
    if let Err(error) = stator_lambda_model::api::fuzz::parse_any((method, path, query), &headers, body) {
        let owner = stator_aws::arn::Owner { region: "us-east-1".to_owned(), account_id: "000000000000".to_owned() };
        let wire = stator_lambda_model::api::LambdaError::into_response(error, &owner);
        assert!(wire.status >= 400 && Json::parse(&wire.rest_json()).is_some(), "{wire:?}");
    }
}

/// Fuzzes the validation of a function's zip package.
pub fn package(input: &[u8]) {
    let _ = black_box(stator_lambda_model::api::package::check(std::io::Cursor::new(input)));
    black_box(stator_lambda_model::api::package::compiled_file(std::io::Cursor::new(input)));
}

/// Parses the input as each of the six kinds of expression, and evaluates those that parse.
pub fn expression(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let names = BTreeMap::from([("#a", "a"), ("#dot", "a.b")].map(|(name, of)| (name.to_owned(), of.to_owned())));
    let values = item_of(
        r#"{":a": {"S": "a"}, ":n": {"N": "1"}, ":b": {"B": "AQ=="}, ":l": {"L": [{"N": "1"}]}, ":m": {"M": {}},
            ":ss": {"SS": ["a", "b"]}, ":ns": {"NS": ["1"]}, ":t": {"BOOL": true}, ":0": {"NULL": true}}"#,
    );
    let placeholders = Placeholders::new(&names, &values);
    let items = [
        "{}",
        r#"{"a": {"S": "abc"}, "b": {"N": "5"}, "c": {"L": [{"N": "1"}, {"M": {"a": {"SS": ["x"]}}}]}}"#,
        r#"{"a": {"M": {"a": {"L": []}, "b": {"B": ""}}}, "b": {"NS": ["1"]}, "c": {"NULL": true}}"#,
    ]
    .map(item_of);
    for kind in [Kind::Condition, Kind::Filter] {
        if let Ok(condition) = Condition::parse(text, kind, &placeholders) {
            for item in &items {
                black_box(condition.evaluate(item));
            }
        }
    }
    if let Ok(projection) = Projection::parse(text, &placeholders) {
        for item in &items {
            assert!(
                projection.project(item).keys().all(|name| item.contains_key(name)),
                "a projection must not add attributes"
            );
        }
    }
    if let Ok(condition) = KeyCondition::parse(text, &placeholders) {
        drop(condition.resolve("a", Some("b")));
    }
    let schema = SearchSchema { hash: Some(("a", KeyType::String)), filters: vec![("b", KeyType::Number)] };
    if let Ok(search) = SearchCondition::parse(text, &placeholders).and_then(|search| search.resolve(&schema)) {
        for item in &items {
            black_box(search.filter.as_ref().map(|filter| filter.evaluate(item)));
        }
    }
    if let Ok(update) = Update::parse(text, &placeholders) {
        for item in &items {
            let updated = update.apply(item);
            let new = updated.as_ref().map_or(item, |updated| &updated.item);
            check_item(new);
            drop((update.updated_old(item), update.updated_new(new)));
        }
    }
}

fn item_of(json: &str) -> Item {
    let json = Json::parse(json.as_bytes()).expect("the hard-coded item is valid JSON");
    item_from_json(json.as_object().expect("it stands above")).expect("it stands above")
}

/// Parses the input as a PartiQL statement with two parameters. Parsing it twice must give the same result.
pub fn statement(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let parameters = [Value::String("a".into()), Value::Null];
    let read = || stator_dynamodb_model::partiql::fuzz::parse_any(text, &parameters).map_err(|error| error.to_string());
    assert_eq!(read(), read(), "parsing the same statement twice gave different results");
}

/// Fuzzes the event filters of Lambda triggers. The input is a filter pattern on the first line, then a stream record.
/// If the pattern matches the record, it must also match when combined with another pattern.
pub fn filter(input: &[u8]) {
    let (pattern, record) = split_line(input);
    let Ok(pattern) = std::str::from_utf8(pattern) else { return };
    // The second part also serves as a function's response to a queue's batch, and as a message or a Kinesis record.
    assert!(
        stator_lambda_model::trigger::queue::processed(record, &[("a", None)]).is_none_or(|results| results.len() == 1)
    );
    let Ok(alone) = stator_lambda_model::trigger::Filter::parse([pattern]) else { return };
    let message = stator_lambda_model::trigger::queue::Message {
        body: String::from_utf8_lossy(record).into(),
        ..Default::default()
    };
    assert!(message.into_record("", &alone).is_none_or(|json| Json::parse(&json).is_some()));
    let source = stator_lambda_model::trigger::kinesis::Source { filter: alone.clone(), ..Default::default() };
    let data = stator_kinesis_model::state::Record { partition_key: pattern.to_owned(), data: record.to_vec().into() };
    let converted = source.convert_record(
        stator_kinesis_model::state::SequenceNumber { shard: 0, number: 1 },
        0,
        Default::default(),
        &data,
    );
    assert!(!converted.is_visible || Json::parse(&converted.json).is_some());
    let record = serde_json::from_slice(record).unwrap_or_default();
    let combined = stator_lambda_model::trigger::Filter::parse([r#"{"no such": ["x"]}"#, pattern])
        .expect("both patterns are valid");
    assert!(!alone.matches(&record) || combined.matches(&record), "a filter must match if one of its patterns matches");
}

/// Fuzzes Logs API requests. The input is an operation name on the first line, then the body.
pub fn logs(input: &[u8]) {
    let (operation, body) = split_line(input);
    let target = format!("Logs_20140328.{}", String::from_utf8_lossy(operation));
    // Every rejected request must produce an error status and a valid JSON body.
    if let Err(error) = stator_logs_service::api::fuzz::parse_any(&target, body) {
        let wire = stator_aws::ErrorResponse::from(error);
        assert!(wire.status >= 400 && Json::parse(&wire.json()).is_some(), "{wire:?}");
    }
}

/// Fuzzes DAX's cluster management API. The input is an operation name on the first line, then the body.
pub fn accelerator(input: &[u8]) {
    let (operation, body) = split_line(input);
    let target = format!("AmazonDAXV3.{}", String::from_utf8_lossy(operation));
    let Some(operation) = accelerator::Operation::from_target(&target) else { return };
    let owner = Owner { region: "us-east-1".to_owned(), account_id: "000000000000".to_owned() };
    let serving = [(NodeId(1), ([127, 0, 0, 1], 8_111).into())];
    let (catalog, now_ms) = (&Catalog::default(), 1_700_000_000_000);
    let view = accelerator::View { catalog, owner: &owner, serving: &serving, is_secure: false, now_ms };
    if let Err(fault) = operation.plan(body, &view) {
        assert!(ErrorResponse::from(fault).status >= 400);
    }
}

/// Fuzzes log filter patterns. The input is a pattern on the first line, then a message. A JSON pattern `{ P }` must be
/// equivalent to `{ (P) && (P) }`.
pub fn pattern(input: &[u8]) {
    let (text, message) = split_line(input);
    let (Ok(text), Ok(message)) = (std::str::from_utf8(text), std::str::from_utf8(message)) else { return };
    let Ok(pattern) = stator_logs_service::api::FilterPattern::parse(text) else { return };
    let matches = pattern.matches(message);
    let Some(inner) = text.trim().strip_prefix('{').and_then(|text| text.strip_suffix('}')) else { return };
    // Parsing can fail here if the pattern was already at the maximum nesting depth.
    if let Ok(twice) = stator_logs_service::api::FilterPattern::parse(&format!("{{ ({inner}) && ({inner}) }}")) {
        assert_eq!(twice.matches(message), matches, "`(P) && (P)` gave a different result than the pattern `P`");
    }
}

/// Parses the input as each kind of policy and decides one request with it. A `Deny` that applies must deny the
/// request, and trailing whitespace must not change the policy.
pub fn policy(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let request = stator_policy::Request {
        caller: &Caller::user("000000000000", "ada").with_tags([("team".to_owned(), "a*".to_owned())].into()),
        action: Action { service: "dynamodb", name: "Query" },
        resource: "arn:aws:dynamodb:us-east-1:000000000000:table/music/index/by_title",
        now_ms: 1_700_000_000_000,
        is_secure: true,
        source: Some([10, 0, 0, 1].into()),
        region: "us-east-1",
        context: &Keys::default().with("dynamodb:LeadingKeys", ["ada", "größe", "1.5"]),
    };
    for kind in [PolicyKind::Identity, PolicyKind::Resource, PolicyKind::Trust] {
        let Ok(policy) = Policy::parse(text, kind) else { continue };
        black_box((policy.warnings(), policy.principal_arns()));
        let explanation = if kind == PolicyKind::Identity {
            let identity = vec![NamedPolicy { name: "input".into(), policy: policy.clone().into() }];
            explain(&request, &Permissions { identity, ..Permissions::default() }, None)
        } else {
            explain(&request, &Permissions::default(), Some(&policy))
        };
        assert!(explanation.decision.is_err() || !policy.denies(&request, false), "a denied request was allowed");
        assert_eq!(Policy::parse(text.trim_end(), kind), Ok(policy), "trimming whitespace changed the parsed policy");
    }
}

/// A keyring with a secret that no fuzz input was signed with, so every signature must be rejected.
pub(crate) struct UnknownSecretKeyring;

impl Keyring for UnknownSecretKeyring {
    fn credential(&self, access_key: &str) -> Option<Credential> {
        let secret = "3f2c41d09a".into();
        (!access_key.is_empty()).then_some(Credential { secret, session_token: None, disabled: false })
    }
}

/// The method, path, query, headers and body of a request.
type RequestParts<'a> = (&'a str, &'a str, &'a str, Vec<(&'a str, &'a [u8])>, &'a [u8]);

/// Splits an input that has the method, path, query and headers, one per line, then an empty line and the body.
pub(crate) fn split_request(input: &[u8]) -> Option<RequestParts<'_>> {
    let (method, rest) = split_line(input);
    let (path, rest) = split_line(rest);
    let (query, mut rest) = split_line(rest);
    let mut headers: Vec<(&str, &[u8])> = Vec::new();
    loop {
        let (line, behind) = split_line(rest);
        rest = behind;
        let colon = line.iter().position(|byte| *byte == b':').unwrap_or(line.len());
        let (name, value) = line.split_at(colon);
        let (Ok(name), Some(value)) = (std::str::from_utf8(name), value.get(1..)) else { break };
        headers.push((name, value));
    }
    let [Ok(method), Ok(path), Ok(query)] = [method, path, query].map(std::str::from_utf8) else { return None };
    Some((method, path, query, headers, rest))
}

/// Fuzzes signature verification, with an input for [`split_request`].
pub fn signature(input: &[u8]) {
    let Some((method, path, query, headers, body)) = split_request(input) else { return };
    let request = SignedRequest { method, path, query, headers: &headers, body };
    // The time at which the corpus inputs were signed.
    let now = Now { ms: 1_700_000_000_000, skew_ms: SKEW_MS };
    assert!(verify(&request, "dynamodb", &UnknownSecretKeyring, now).is_err(), "a forged signature was accepted");
}

/// Parses the input as an item in DynamoDB JSON. An accepted item must survive round trips through JSON and the row
/// encoding, with the same size.
pub fn item(input: &[u8]) {
    let Some(json) = Json::parse(input) else { return };
    let Some(Ok(item)) = json.as_object().map(item_from_json) else { return };
    check_item(&item);
}

/// Fuzzes the DAX wire protocol. Framing must not depend on how the input is split into chunks, and values must survive
/// an encoding round trip.
pub fn dax(input: &[u8]) {
    let whole = Framer::new(1 << 16).end(input);
    let mut chunked = Framer::new(1 << 16);
    let found = (0..=input.len()).map(|end| chunked.end(&input[..end])).find(|found| *found != Ok(None));
    assert_eq!(found.unwrap_or(Ok(None)), whole, "an item ends at a different offset when the input arrives in chunks");
    if let Ok((value, _)) = read_value(input) {
        let mut out = Vec::new();
        write_value(&value, &mut out);
        assert_eq!(read_value(&out), Ok((value, &[][..])), "the value changed in an encoding round trip");
    }
    for hash in [KeyType::String, KeyType::Number, KeyType::Binary] {
        for range in [None, Some(KeyType::String), Some(KeyType::Number), Some(KeyType::Binary)] {
            let types = KeyTypes { hash, range };
            if let Ok(key) = read_key(input, types) {
                let mut out = Vec::new();
                write_key(&key, &mut out);
                assert_eq!(read_key(&out, types), Ok(key), "the key changed in an encoding round trip");
            }
        }
    }
    let (mut framer, mut chunked) = (MessageFramer::new(1 << 16), MessageFramer::new(1 << 16));
    let whole = framer.request(input);
    let found = (0..=input.len()).map(|end| chunked.request(&input[..end])).find(|found| *found != Ok(None));
    assert_eq!(
        found.unwrap_or(Ok(None)),
        whole,
        "a request ends at a different offset when the input arrives in chunks"
    );
    if let Ok(Some((length, method))) = whole {
        let arguments = framer.arguments(&Bytes::copy_from_slice(&input[..length]));
        for command in stator_dax_model::api::fuzz::read_dax(method, &arguments).unwrap_or_default() {
            assert_eq!(
                decode_command(&encode_command(&command)),
                Ok(command),
                "the command changed in an encoding round trip"
            );
        }
    }
    let _ = (MessageFramer::new(1 << 16).handshake(input), read_attributes(input));
    let _ =
        (read_condition(input, Kind::Filter), read_key_condition(input), read_update(input), read_projection(input));
}

fn check_item(item: &Item) {
    let mut text = Vec::new();
    write_item_json(item, &mut text);
    let again = Json::parse(&text).expect("a serialized item is valid JSON");
    let again =
        item_from_json(again.as_object().expect("an item is an object")).expect("a serialized item parses as an item");
    assert!(*item == again, "the item changed in a JSON round trip");

    let row = encode_row(&RowHeader::default(), item);
    assert!(decode_row(&row).is_ok_and(|(_, stored)| stored == *item), "the item changed in a row encoding round trip");
    let encoded = split_row(&row).expect("a freshly encoded row is valid").encoded_item;
    assert_eq!(
        item_size_encoded(encoded),
        Ok(item_size(item)),
        "the size computed from the row differs from the item's size"
    );
    let mut from_row = Vec::new();
    write_row_item_json(encoded, &mut from_row).expect("a freshly encoded row is valid");
    assert!(from_row == text, "the JSON written from the row differs from the item's JSON");
}

/// Splits the input at the first line feed into the first line and the rest.
fn split_line(input: &[u8]) -> (&[u8], &[u8]) {
    let end = input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len());
    let (line, rest) = input.split_at(end);
    (line, rest.get(1..).unwrap_or_default())
}

/// Parses the header from which a routing client learns the nodes of a partition. An accepted hint must survive being
/// written and parsed again.
pub fn route_hint(input: &[u8]) {
    let Some(hint) = std::str::from_utf8(input).ok().and_then(RouteHint::parse) else { return };
    assert_eq!(RouteHint::parse(&hint.to_string()), Some(hint));
}
