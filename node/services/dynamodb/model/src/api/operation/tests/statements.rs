//! Tests PartiQL statements: the commands they produce, responses, pagination tokens and batches.

use super::{accepted, assert_invalid, assert_rejected, format_error};
use crate::api::{
    fuzz::table,
    operation::{BatchExecuteStatement, ExecuteStatement, Execution, FoundTables, SelectReads},
};
use bytes::Bytes;
use stator_catalog::KeySpan;
use stator_commands::{
    Command, Refusal, Reply,
    items::{GetReply, Page, PageRange, PageReply, Position, Returns, WriteReply},
};
use stator_item::{Item, Key, KeyPart, Number, Value, row::item_encoding};
use std::sync::Arc;

fn body(statement: &str, rest: &str) -> String {
    let statement = serde_json::to_string(statement).expect("a string should serialize");
    format!(r#"{{"Statement":{statement}{rest}}}"#)
}

fn page(statement: &str) -> Page {
    match accepted("ExecuteStatement", &body(statement, "")).pop() {
        Some(Command::Page(page)) => page,
        other => panic!("expected a page command, got {other:?}"),
    }
}

fn song(track: u64) -> Item {
    let strings = [("artist", "x"), ("title", "t")].map(|(name, text)| (name.to_owned(), Value::String(text.into())));
    let label = Item::from([("name".to_owned(), Value::String(format!("label {track}")))]);
    let others = [("track", Value::Number(Number::from_u64(track))), ("label", Value::Map(label))];
    strings.into_iter().chain(others.map(|(name, value)| (name.to_owned(), value))).collect()
}

fn encoded(item: &Item) -> Bytes {
    item_encoding(item).into()
}

#[test]
fn partiql_select_is_executed_as_a_query_or_scan() {
    let one = page(
        "SELECT title, label.name FROM music WHERE artist = 'x' AND track > 1 AND title = 't' ORDER BY track DESC",
    );
    assert!(matches!(one.range, PageRange::Hash { range: Some(_), .. }));
    assert!(one.backward && one.filter.is_some() && one.projection.is_some());
    let scan = page(r#"SELECT * FROM "music" WHERE track > 1"#);
    assert!(matches!(scan.range, PageRange::Span(_)) && scan.filter.is_some() && scan.projection.is_none());
    let index = page(r#"SELECT * FROM "music"."by_title" WHERE artist = 'x' AND title = 't'"#);
    assert!(index.index.0 == 1 && matches!(index.range, PageRange::Hash { range: Some(_), .. }));
    assert!(!index.fetch_items && page(r#"SELECT other FROM "music"."by_title" WHERE artist = 'x'"#).fetch_items);
}

#[test]
fn select_of_primary_keys_sends_one_get_per_key_within_the_limit() {
    let keys = "SELECT title FROM music WHERE artist IN ['x', 'y'] AND track IN [2, 1]";
    for (rest, expected) in [("", 4), (r#","Limit":3"#, 3), (r#","Limit":4294967296"#, 4)] {
        let commands = accepted("ExecuteStatement", &body(keys, rest));
        assert!(commands.iter().all(|command| matches!(command, Command::Get(_))), "{commands:?}");
        assert_eq!(commands.len(), expected, "{rest}");
    }
    let wrong_type = "SELECT * FROM music WHERE artist = 1 AND track > 1";
    assert_eq!(accepted("ExecuteStatement", &body(wrong_type, "")), []);
}

#[test]
fn page_of_primary_keys_ends_with_the_item_that_reaches_1_mb() {
    let (request, table) = (body("SELECT * FROM music WHERE artist = 'x' AND track IN [1, 2, 3, 4]", ""), table());
    let input = ExecuteStatement::parse(request.as_bytes()).expect("the request should be valid");
    let Ok(Execution::Read(mut pages)) = input.execution(&table) else { panic!("expected a read") };
    let SelectReads::Keys(reads) = pages.reads_mut() else { panic!("expected reads of keys") };
    assert_eq!((reads.gets(0).len(), reads.gets(400_000).len()), (4, 3));
    let found = |track| Ok(Reply::Get(GetReply { item: Some(encoded(&song(track))), read_bytes: 400_000 }));
    let outcomes = vec![found(1), found(2), found(3), Err(Refusal::Overloaded)];
    reads.absorb_gets(outcomes).expect("an error after the end of the page should be ignored");
    let mut out = Vec::new();
    input.render_read(&table, &pages, &mut out).expect("the response should render");
    let out = String::from_utf8(out).expect("the response should be UTF-8");
    assert!(out.contains(r#""LastEvaluatedKey":{"artist":{"S":"x"},"track":{"N":"3"}},"NextToken":""#), "{out}");
}

#[test]
fn partiql_write_statements_are_executed_as_conditional_writes() {
    let commands = |statement: &str| accepted("ExecuteStatement", &body(statement, ""));
    match commands("INSERT INTO music VALUE {'artist': 'x', 'track': 1, 'title': 't'}").pop() {
        Some(Command::Put(put)) => {
            assert!(put.options.condition.is_some_and(|condition| condition.evaluate(&Item::new())))
        }
        other => panic!("expected a put command, got {other:?}"),
    }
    match commands("UPDATE music SET plays = 1 WHERE artist = 'x' AND track = 1 RETURNING MODIFIED OLD *").pop() {
        Some(Command::Update(update)) => {
            assert_eq!(update.options.returns, Returns::UpdatedOld);
            let condition = update.options.condition.expect("UPDATE should require the item to exist");
            assert!(condition.evaluate(&song(1)) && !condition.evaluate(&Item::new()));
        }
        other => panic!("expected an update command, got {other:?}"),
    }
    match commands("DELETE FROM music WHERE artist = 'x' AND track = 1 AND title = 'u'").pop() {
        Some(Command::Delete(delete)) => {
            let condition = delete.options.condition.expect("DELETE should have a condition");
            assert!(condition.evaluate(&Item::new()) && !condition.evaluate(&song(1)));
        }
        other => panic!("expected a delete command, got {other:?}"),
    }
    match commands("DELETE FROM music WHERE artist = 'x' AND track = 1").pop() {
        Some(Command::Delete(delete)) => assert_eq!(delete.options.condition, None),
        other => panic!("expected a delete command, got {other:?}"),
    }
}

#[test]
fn invalid_statements_are_rejected() {
    const KEY: &str = "Where clause does not contain a mandatory equality on all key attributes";
    for (statement, text) in [
        ("SELECT", "Statement wasn't well formed, can't be processed: Unexpected term"),
        ("DELETE FROM music WHERE artist = 'x'", KEY),
        ("UPDATE music SET a = 1", KEY),
        ("DELETE FROM music WHERE artist = 5 AND track = 1", "The provided key element does not match the schema"),
        (
            "INSERT INTO music VALUE {'artist': 'x'}",
            "One or more parameter values were invalid: Missing the key track in the item",
        ),
        (
            "UPDATE music SET track = 2 WHERE artist = 'x' AND track = 1",
            "One or more parameter values were invalid: Cannot update attribute track. This attribute is part of the \
             key",
        ),
        ("SELECT * FROM music.by_none WHERE artist = 'x'", "The table does not have the specified index: by_none"),
    ] {
        assert_invalid("ExecuteStatement", &body(statement, ""), text);
    }
    assert_invalid(
        "ExecuteStatement",
        &body("SELECT * FROM music", r#","NextToken":"x""#),
        "NextToken does not match request",
    );
    let missing = body("SELECT * FROM nowhere", "");
    assert_rejected("ExecuteStatement", &missing, "ResourceNotFoundException: Requested resource not found");
    let long = body(&"x".repeat(8193), "");
    let result =
        crate::api::fuzz::parse_any("DynamoDB_20120810.ExecuteStatement", long.as_bytes()).map_err(format_error);
    assert!(
        result
            .expect_err("a long statement should be rejected")
            .ends_with("Member must have length less than or equal to 8192")
    );
}

/// Executes a SELECT, feeding it `replies` as the partitions' pages, and returns the response body.
fn read(body: &str, replies: &[PageReply]) -> String {
    let input = ExecuteStatement::parse(body.as_bytes()).map_err(format_error).expect("the request should be valid");
    let table = table();
    let Execution::Read(mut pages) =
        input.execution(&table).map_err(format_error).expect("the statement should be valid")
    else {
        panic!("expected a read: {body}");
    };
    let mut replies = replies.iter();
    let SelectReads::Keys(reads) = pages.reads_mut() else { panic!("expected reads of keys: {body}") };
    while !reads.is_complete() {
        reads.absorb_page(replies.next().expect("each requested page should have a prepared reply").clone());
    }
    assert_eq!(replies.next(), None, "the statement must consume every prepared reply");
    let mut out = Vec::new();
    input.render_read(&table, &pages, &mut out).map_err(format_error).expect("the response should render");
    String::from_utf8(out).expect("the response should be UTF-8")
}

#[test]
fn select_projects_items_and_resumes_from_next_token() {
    let found = |tracks: &[u64]| PageReply {
        items: tracks.iter().map(|track| encoded(&song(*track))).collect(),
        count: tracks.len() as u64,
        scanned_count: tracks.len() as u64,
        read_bytes: 100,
        ..PageReply::default()
    };
    let stopped = |tracks: &[u64], hash: &str| {
        let range = tracks.last().map(|track| KeyPart::Number(Number::from_u64(*track)));
        let key = Key { hash: KeyPart::String(hash.into()), range };
        PageReply { stopped: Some(Position { key, index_range: None, index_key: Vec::new() }), ..found(tracks) }
    };
    let statement = "SELECT track, label.name FROM music WHERE artist IN ('w', 'x', 'y')";
    let all = read(&body(statement, r#","ReturnConsumedCapacity":"TOTAL""#), &[found(&[1]), found(&[]), found(&[3])]);
    assert_eq!(
        all,
        concat!(
            r#"{"ConsumedCapacity":{"CapacityUnits":1.5,"TableName":"music"},"Items":[{"name":{"S":"label 1"},"#,
            r#""track":{"N":"1"}},{"name":{"S":"label 3"},"track":{"N":"3"}}]}"#,
        )
    );
    // The SELECT runs one query for each of its three partition keys, and the second query reaches `Limit`. The next
    // request resumes that query and then runs the third.
    let first = read(&body(statement, r#","Limit":2"#), &[found(&[1]), stopped(&[2], "x")]);
    let token = first
        .split(r#""NextToken":""#)
        .nth(1)
        .and_then(|rest| rest.split('"').next())
        .expect("the response should have a NextToken");
    assert!(first.contains(r#""LastEvaluatedKey":{"artist":{"S":"x"},"track":{"N":"2"}},"NextToken":"#), "{first}");
    let rest = read(&body(statement, &format!(r#","NextToken":"{token}""#)), &[found(&[3]), found(&[])]);
    assert!(rest.contains("label 3") && !rest.contains("NextToken"), "{rest}");
    let other = body(&statement.replace("'y'", "'z'"), &format!(r#","NextToken":"{token}""#));
    assert_invalid("ExecuteStatement", &other, "NextToken does not match request");
}

#[test]
fn next_token_from_before_a_table_was_recreated_is_rejected() {
    let (original, mut recreated) = (table(), table());
    recreated.id.0 += 100;
    let first = body("SELECT * FROM music", r#","Limit":1"#);
    let input = ExecuteStatement::parse(first.as_bytes()).expect("the request should be valid");
    let Ok(Execution::Read(mut pages)) = input.execution(&original) else { panic!("expected a read") };
    let key = Key { hash: KeyPart::String("x".into()), range: Some(KeyPart::Number(Number::from_u64(1))) };
    let stopped = Some(Position { key, index_range: None, index_key: Vec::new() });
    let SelectReads::Scan(paging) = pages.reads_mut() else { panic!("expected a scan") };
    paging.absorb(KeySpan::ALL, PageReply { stopped, scanned_count: 1, ..PageReply::default() });
    let mut out = Vec::new();
    input.render_read(&table(), &pages, &mut out).expect("the response should render");
    let out = String::from_utf8(out).expect("the response should be UTF-8");
    let token = out
        .split(r#""NextToken":""#)
        .nth(1)
        .and_then(|rest| rest.split('"').next())
        .expect("the response should have a NextToken");
    let next = body("SELECT * FROM music", &format!(r#","NextToken":"{token}""#));
    let next = ExecuteStatement::parse(next.as_bytes()).expect("the request should be valid");
    assert!(next.execution(&table()).is_ok());
    assert!(matches!(next.execution(&recreated), Err(crate::api::ApiError::ResourceNotFound(_))));
}

#[test]
fn partiql_write_responds_with_an_item_list_or_with_the_error_for_its_failed_condition() {
    let render = |statement: &str, outcome: Result<Reply, Refusal>| {
        let body = body(statement, "");
        let input = ExecuteStatement::parse(body.as_bytes()).expect("the request should be valid");
        let mut out = Vec::new();
        input.render_written(&table(), outcome, &mut out).map_err(format_error)?;
        Ok::<_, String>(String::from_utf8(out).expect("the response should be UTF-8"))
    };
    let insert = "INSERT INTO music VALUE {'artist': 'x', 'track': 1}";
    assert_eq!(render(insert, Ok(Reply::Written(WriteReply::default()))), Ok(r#"{"Items":[]}"#.into()));
    let failed = || Err(Refusal::ConditionFailed { old_item: None });
    assert_eq!(render(insert, failed()), Err("DuplicateItemException: Duplicate primary key exists in table".into()));
    let delete = "DELETE FROM music WHERE artist = 'x' AND track = 1 RETURNING ALL OLD *";
    assert_eq!(render(delete, failed()), Err("ConditionalCheckFailedException: The conditional request failed".into()));
    let key = Item::from([("artist".to_owned(), Value::String("x".into()))]);
    let written = WriteReply { attributes: Some(encoded(&key)), ..WriteReply::default() };
    assert_eq!(render(delete, Ok(Reply::Written(written))), Ok(r#"{"Items":[{"artist":{"S":"x"}}]}"#.into()));
}

#[test]
fn batch_execute_statement_returns_one_result_per_statement() {
    let tables = FoundTables::from([("music".to_owned(), Ok(Arc::new(table())))]);
    let one = |statement: &str| body(statement, "");
    let batch = |statements: &[&str]| {
        let list: Vec<String> = statements.iter().map(|statement| one(statement)).collect();
        format!(r#"{{"Statements":[{}],"ReturnConsumedCapacity":"TOTAL"}}"#, list.join(","))
    };
    let reads = batch(&[
        "SELECT title FROM music WHERE artist = 'x' AND track = 1",
        "SELECT title FROM music WHERE artist = 'x'",
        "SELECT",
        "SELECT title FROM nowhere WHERE artist = 'x' AND track = 1",
        "SELECT title FROM music WHERE artist = 'x' AND track = 2",
    ]);
    let input =
        BatchExecuteStatement::parse(reads.as_bytes()).map_err(format_error).expect("the request should be valid");
    let (planned, commands) = input.commands(&tables);
    assert_eq!(commands.len(), 2);
    let found = GetReply { item: Some(encoded(&song(1))), read_bytes: 50 };
    let mut out = Vec::new();
    let outcomes = vec![Ok(Reply::Get(found)), Err(Refusal::Overloaded)];
    input.render(&tables, &planned, outcomes, &mut out).map_err(format_error).expect("the response should render");
    let response = String::from_utf8(out).expect("the response should be UTF-8");
    for expected in [
        r#""Responses":[{"Item":{"title":{"S":"t"}},"TableName":"music"},{"Error":{"Code":"ValidationError","#,
        concat!(
            r#"{"Error":{"Code":"ValidationError","#,
            r#""Message":"Statement wasn't well formed, can't be processed: Unexpected term"}}"#,
        ),
        r#"{"Error":{"Code":"ResourceNotFound","Message":"Requested resource not found"},"TableName":"nowhere"}"#,
        r#"{"Error":{"Code":"ThrottlingError","#,
        r#"{"ConsumedCapacity":[{"CapacityUnits":0.5,"TableName":"music"}],"Responses""#,
    ] {
        assert!(response.contains(expected), "{expected}\n{response}");
    }
    let mixed = batch(&[
        "SELECT * FROM music WHERE artist = 'x' AND track = 1",
        "DELETE FROM music WHERE artist = 'x' AND track = 1",
    ]);
    assert_invalid(
        "BatchExecuteStatement",
        &mixed,
        "BatchExecuteStatement cannot have both read and write statements in one batch",
    );
}
