//! A one-line text syntax for commands and their expected outcomes in tests.
//!
//! Example: `put a=1 n=5 if attribute_not_exists(a) returns ALL_OLD -> ok ...`. Attributes are `name=number`,
//! `name=text` or `name=[1,2]`. An update's expression follows the key. In expressions, `:5` is the number 5 and `:x`
//! is the string "x". The expected outcome follows `->`: first `ok` or `refuse`, then the returned attributes, then the
//! change records.

use super::Leader;
use crate::keys::change_sequence;
use stator_changelog::{ChangeRecord, decode_record};
use stator_commands::{
    Command, Refusal, Reply,
    items::{Delete, Get, Put, Returns, UpdateItem, WriteOptions},
};
use stator_expression::{Condition, Kind, Placeholders, Projection, Update};
use stator_item::{Item, Key, KeyPart, Number, Value, row};
use stator_rows::FamilyKind;
use std::collections::BTreeMap;

fn value(text: &str) -> Value {
    if let Some(elements) = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')) {
        return Value::List(elements.split(',').map(value).collect());
    }
    match text.parse::<i64>() {
        Ok(number) => Value::Number(Number::from_i64(number)),
        Err(_) => Value::String(text.to_owned()),
    }
}

fn show_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_i64().map_or_else(|| format!("{number:?}"), |number| number.to_string()),
        other => format!("{other:?}"),
    }
}

/// Parses an item such as `a=1 n=5`.
pub(crate) fn item(text: &str) -> Item {
    text.split_whitespace()
        .map(|attribute| {
            attribute.split_once('=').unwrap_or_else(|| panic!("{attribute} is not of the form name=value"))
        })
        .map(|(name, text)| (name.to_owned(), value(text)))
        .collect()
}

pub(crate) fn show_item(encoded: &[u8]) -> String {
    let item = row::decode_item(encoded).expect("the returned item decodes");
    let output: Vec<String> = item.iter().map(|(name, value)| format!("{name}={}", show_value(value))).collect();
    output.join(" ")
}

/// Returns the values of an expression's placeholders. Each `:word` is parsed as a literal, so `:5` is the number 5.
fn placeholder_values(expression: &str) -> BTreeMap<String, Value> {
    let words = expression.split(|c: char| !(c.is_ascii_alphanumeric() || c == ':' || c == '_'));
    let placeholders = words.filter(|word| word.starts_with(':'));
    placeholders.map(|placeholder| (placeholder.to_owned(), value(&placeholder[1..]))).collect()
}

pub(crate) fn condition(text: &str) -> Condition {
    let (names, values) = (BTreeMap::new(), placeholder_values(text));
    Condition::parse(text, Kind::Condition, &Placeholders::new(&names, &values)).expect("the condition parses")
}

fn update(text: &str) -> Update {
    let (names, values) = (BTreeMap::new(), placeholder_values(text));
    Update::parse(text, &Placeholders::new(&names, &values)).expect("the update expression parses")
}

fn key(item: &Item) -> Key {
    let part = |name| item.get(name).and_then(KeyPart::from_value);
    Key { hash: part("a").expect("every command has a key"), range: part("r") }
}

/// Splits the optional `if CONDITION` and `returns RETURN_VALUES` clauses off the end of a command.
fn options(text: &str) -> (&str, WriteOptions) {
    let mut options = WriteOptions::default();
    let mut rest = text;
    if let Some((before, returns)) = rest.split_once(" returns ") {
        rest = before;
        options.returns = match returns.trim() {
            "ALL_OLD" => Returns::AllOld,
            "ALL_NEW" => Returns::AllNew,
            "UPDATED_OLD" => Returns::UpdatedOld,
            "UPDATED_NEW" => Returns::UpdatedNew,
            other => panic!("{other} is not a supported return value option"),
        };
    }
    if let Some((before, text)) = rest.split_once(" if ") {
        rest = before;
        options.condition = Some(condition(text.trim()));
        options.old_item_on_failure = true;
    }
    (rest, options)
}

/// Parses a line such as `put a=1 n=5` into a command.
pub(crate) fn command(line: &str) -> Command {
    let (verb, text) = line.trim().split_once(' ').expect("a command has a key");
    let (text, options) = options(text);
    match verb {
        "put" => {
            let item = item(text);
            Command::Put(Put { key: key(&item), item: row::item_encoding(&item).into(), options })
        }
        "delete" => Command::Delete(Delete { key: key(&item(text)), options }),
        "update" => {
            let sections = ["SET ", "REMOVE ", "ADD ", "DELETE "];
            let expression = sections.iter().filter_map(|section| text.find(section)).min().unwrap_or(text.len());
            let (attributes, expression) = text.split_at(expression);
            let expression = expression.trim();
            let update = (!expression.is_empty()).then(|| update(expression));
            Command::Update(UpdateItem { key: key(&item(attributes)), update, options })
        }
        "get" => {
            let (attributes, projection) = text.split_once(" only ").unwrap_or((text, ""));
            let (names, values) = (BTreeMap::new(), BTreeMap::new());
            let placeholders = Placeholders::new(&names, &values);
            let projection = (!projection.is_empty())
                .then(|| Projection::parse(projection.trim(), &placeholders).expect("the projection parses"));
            Command::Get(Get { key: key(&item(attributes)), projection })
        }
        other => panic!("unknown command {other}"),
    }
}

fn show_reply(reply: &Result<Reply, Refusal>) -> String {
    match reply {
        Ok(Reply::Written(written)) => {
            written.attributes.as_ref().map_or_else(|| "ok".to_owned(), |output| format!("ok {}", show_item(output)))
        }
        Ok(Reply::Get(read)) => read.item.as_ref().map_or_else(|| "nothing".to_owned(), |item| show_item(item)),
        Ok(other) => format!("{other:?}"),
        Err(Refusal::ConditionFailed { old_item: None }) => "refuse ConditionFailed".to_owned(),
        Err(Refusal::ConditionFailed { old_item: Some(item) }) => format!("refuse ConditionFailed {}", show_item(item)),
        Err(refusal) => format!("refuse {refusal}"),
    }
}

/// Formats a change record, for example as `log modify n: 5 => 7`.
fn show_change(record: &ChangeRecord) -> String {
    let image = |image: &Option<bytes::Bytes>| {
        image.as_ref().map(|image| row::decode_item(image).expect("the image decodes as an item")).unwrap_or_default()
    };
    let (old, new) = (image(&record.old_image), image(&record.new_image));
    let mut output = format!(" log {}", format!("{:?}", record.kind).to_lowercase());
    if record.old_image.is_some() && record.new_image.is_some() {
        let names: std::collections::BTreeSet<&String> = old.keys().chain(new.keys()).collect();
        for name in names.into_iter().filter(|name| old.get(*name) != new.get(*name)) {
            let side = |item: &Item| item.get(name).map_or_else(|| "-".to_owned(), show_value);
            output += &format!(" {name}: {} => {}", side(&old), side(&new));
        }
    }
    output
}

/// Executes one command given in the test text syntax. Returns the formatted reply, followed by the change records that
/// the command produced.
fn run(leader: &mut Leader, line: &str) -> String {
    let command = command(line);
    if !command.is_write() {
        return show_reply(&leader.read(&command));
    }
    let before = leader.replica.store.family(FamilyKind::Changes).count();
    let mut output = show_reply(&leader.write(&command));
    for (key, stored) in leader.replica.store.family(FamilyKind::Changes).skip(before) {
        let sequence = change_sequence(key).expect("a change record's key ends with its sequence number");
        output += &show_change(&decode_record(sequence, stored).expect("the stored change record decodes"));
    }
    output
}

/// Executes each line on the partition and asserts that the outcome matches the text after `->`.
pub(crate) fn check_partition(leader: &mut Leader, lines: &str) {
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (command, expected) = line.split_once("->").unwrap_or_else(|| panic!("no expected outcome in {line}"));
        let expected = expected.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(run(leader, command.trim()), expected, "{line}");
    }
}
