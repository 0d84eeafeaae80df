//! Tests the plans of statements on a table with the partition key `pk` and the sort key `sk`.

use super::{NAMES, item, json, parse, print, text};
use crate::partiql::{Access, KeyRange, KeySchema, PartiqlError, Select, Statement, extract_key};
use stator_expression::RangeCondition;
use stator_item::{KeyType, Value};

fn select(statement: &str) -> Select {
    match parse(statement) {
        Ok(Statement::Select(select)) => select,
        other => panic!("{statement}: expected a SELECT, got {other:?}"),
    }
}

fn format_range(KeyRange { hash, range }: &KeyRange<'_>) -> String {
    let condition = match range.condition() {
        None => String::new(),
        Some(RangeCondition::Equal(value)) => format!(" sk={}", print::value(&value)),
        Some(RangeCondition::Less(value)) => format!(" sk<{}", print::value(&value)),
        Some(RangeCondition::LessOrEqual(value)) => format!(" sk<={}", print::value(&value)),
        Some(RangeCondition::Greater(value)) => format!(" sk>{}", print::value(&value)),
        Some(RangeCondition::GreaterOrEqual(value)) => format!(" sk>={}", print::value(&value)),
        Some(RangeCondition::Between(lower, upper)) => {
            format!(" sk {}..{}", print::value(&lower), print::value(&upper))
        }
        Some(RangeCondition::BeginsWith(start)) => format!(" sk={}*", print::value(&start)),
    };
    let filter = range.filter("sk").map_or(String::new(), |filter| format!(" if {}", print::condition(&filter)));
    format!("pk={}{condition}{filter}", print::value(hash))
}

/// Plans a SELECT with these clauses, for a string partition key and a sort key of `range_type`. Formats the plan as
/// `scan` or its key ranges, followed by `| filter` if it has a filter and `back` if it reads backward.
fn plan(clauses: &str, range_type: KeyType) -> Result<String, PartiqlError> {
    let select = select(&format!("SELECT * FROM t {clauses}"));
    let plan = select.plan(&KeySchema { hash: ("pk", KeyType::String), range: Some(("sk", range_type)) })?;
    let mut formatted = match &plan.access {
        Access::Scan => "scan".to_owned(),
        Access::Keys(ranges) => ranges.iter().map(format_range).collect::<Vec<_>>().join("; "),
    };
    if let Some(filter) = &plan.filter {
        formatted += &format!(" | {}", print::condition(filter));
    }
    Ok(formatted + if plan.backward { " back" } else { "" })
}

#[test]
fn where_clause_is_planned_as_key_ranges_or_scan() {
    for (clause, expected) in [
        ("", "scan"),
        ("WHERE pk > 'a'", r#"scan | "pk" > 'a'"#),
        ("WHERE sk = 1", r#"scan | "sk" = 1"#),
        ("WHERE begins_with(pk, 'a')", r#"scan | begins_with("pk", 'a')"#),
        ("WHERE pk = 'a' OR x = 1", r#"scan | (("pk" = 'a') OR ("x" = 1))"#),
        ("WHERE NOT pk = 'a'", r#"scan | NOT ("pk" = 'a')"#),
        ("WHERE pk.x = 'a'", r#"scan | "pk"."x" = 'a'"#),
        ("WHERE pk = other", r#"scan | "pk" = "other""#),
        ("WHERE pk = 'a'", "pk='a'"),
        ("WHERE 'a' = pk AND 5 > sk", "pk='a' sk<5"),
        ("WHERE pk = 'a' AND sk BETWEEN 1 AND 2", "pk='a' sk 1..2"),
        ("WHERE pk = 'a' AND sk <> 1", r#"pk='a' | "sk" <> 1"#),
        ("WHERE pk = 'a' AND sk >= 1 AND sk < 5", r#"pk='a' sk 1..5 if "sk" < 5"#),
        ("WHERE pk = 'a' AND (x = 1 OR x = 2)", r#"pk='a' | (("x" = 1) OR ("x" = 2))"#),
        ("WHERE pk = 'a' AND x = 1 AND y IS MISSING", r#"pk='a' | (("x" = 1) AND ("y" IS MISSING))"#),
        ("WHERE (x = 1 AND pk = 'a') AND sk >= 2", r#"pk='a' sk>=2 | "x" = 1"#),
        ("WHERE pk IN ['b', 'a', 'b']", "pk='b'; pk='a'"),
        ("WHERE pk IN ('b', 'a') AND sk = 1", "pk='b' sk=1; pk='a' sk=1"),
        ("WHERE pk = 'b' OR pk = 'a' OR pk IN ('c')", "pk='b'; pk='a'; pk='c'"),
        ("WHERE pk = 'a' AND sk IN [10, 2, 10]", "pk='a' sk=2; pk='a' sk=10"),
        ("WHERE pk = 'a' AND (sk > 5 OR sk = 5 OR sk < 2) AND sk > 3", "pk='a' sk=5; pk='a' sk>5"),
        ("WHERE pk = 'b' AND sk = 2 OR pk = 'a' OR sk = 1 AND pk = 'b'", "pk='b' sk=1; pk='b' sk=2; pk='a'"),
        (
            "WHERE pk = 'a' AND (sk = 1 OR NOT sk = 2)",
            r#"pk='a' | (("pk" = 'a') AND ((("sk" = 1) OR (NOT ("sk" = 2)))))"#,
        ),
        ("WHERE pk = 'a' AND pk = 'b'", ""),
        ("WHERE pk = 1 AND sk > 1", ""),
        ("WHERE pk = 'a' AND sk > 1 AND sk < 'z'", ""),
        ("WHERE pk = 'a' ORDER BY sk DESC", "pk='a' back"),
        ("WHERE pk = 'a' ORDER BY sk", "pk='a'"),
        ("WHERE pk IN ('b', 'a', 'c') ORDER BY pk", "pk='a'; pk='b'; pk='c'"),
        ("WHERE pk IN ('a', 'b') ORDER BY pk DESC, sk DESC", "pk='b'; pk='a' back"),
        ("WHERE pk = 'a' AND sk IN [1, 2] ORDER BY sk DESC", "pk='a' sk=2; pk='a' sk=1 back"),
    ] {
        assert_eq!(plan(clause, KeyType::Number).as_deref(), Ok(expected), "{clause}");
    }
}

#[test]
fn prefix_is_ordered_and_intersected_like_a_range() {
    for (condition, expected) in [
        ("sk = 'c' OR begins_with(sk, 'b') OR sk < 'b'", Ok("pk='a' sk<'b'; pk='a' sk='b'*; pk='a' sk='c'")),
        ("begins_with(sk, 'b') AND begins_with(sk, 'bc')", Ok("pk='a' sk='bc'*")),
        ("begins_with(sk, 'b') AND sk >= 'bc'", Ok(r#"pk='a' sk='b'* if "sk" >= 'bc'"#)),
        ("begins_with(sk, 'b') AND sk <= 'bc'", Ok("pk='a' sk 'b'..'bc'")),
        ("begins_with(sk, 'b') AND sk >= 'c'", Ok("")),
        ("begins_with(sk, 'b') OR sk = 'bc'", Err(&PartiqlError::OverlappingRanges)),
    ] {
        let plan = plan(&format!("WHERE pk = 'a' AND ({condition})"), KeyType::String);
        assert_eq!(plan.as_deref(), expected, "{condition}");
    }
}

#[test]
fn select_with_an_invalid_order_by_or_overlapping_ranges_is_rejected() {
    for (clause, refusal) in [
        ("ORDER BY pk", PartiqlError::OrderWithoutWhere),
        ("WHERE sk = 1 ORDER BY sk", PartiqlError::OrderWithoutHash),
        ("WHERE pk = 'a' ORDER BY x", PartiqlError::OrderByNonKey("x".into())),
        ("WHERE pk = 'a' AND x = 1 OR pk = 'a' AND sk = 2", PartiqlError::OverlappingRanges),
        ("WHERE pk = 'a' AND (sk <= 1 OR sk >= 1)", PartiqlError::OverlappingRanges),
    ] {
        assert_eq!(plan(clause, KeyType::Number), Err(refusal), "{clause}");
    }
}

#[test]
fn only_key_conditions_count_toward_the_limits_on_branches() {
    let plan = |condition: &str| plan(&format!("WHERE {condition}"), KeyType::String).map(drop);
    let list = |count: usize| (0..count).map(|number| format!("'{number}'")).collect::<Vec<_>>().join(",");
    assert!(matches!(plan(&format!("pk IN [{}]", list(51))), Err(PartiqlError::Plan(_))));
    assert_eq!(plan(&format!("pk IN [{}] AND sk IN [{}]", list(50), list(5))), Ok(()));
    let too_many = format!("pk IN [{}] AND sk IN [{}]", list(50), list(6));
    assert_eq!(plan(&too_many), Err(PartiqlError::TooManyBranches));
    assert_eq!(plan(&format!("{too_many} OR x = 1")), Ok(()), "a scan has no branches");
    for factor in [" AND (x = 1 OR y = 2)", " AND (sk = 'a' OR sk = 'b')"] {
        assert_eq!(plan(&format!("pk = 'a'{}", factor.repeat(250))), Ok(()), "{factor}");
    }
}

#[test]
fn select_of_a_nested_path_names_the_result_after_the_last_attribute_in_the_path() {
    let found = item(concat!(
        r#"{"pk": {"S": "x"}, "a": {"M": {"b": {"L": [{"N": "1"}, {"N": "2"}]}, "c d": {"S": "y"}}}, "l": "#,
        r#"{"L": [{"N": "7"}]}}"#,
    ));
    for (list, expected) in [
        ("pk", r#"{"pk":{"S":"x"}}"#),
        ("a.b[1], l[0]", r#"{"b[1]":{"N":"2"},"l[0]":{"N":"7"}}"#),
        ("a.\"c d\", a['b']", r#"{"b":{"L":[{"N":"1"},{"N":"2"}]},"c d":{"S":"y"}}"#),
        ("nothing, a.x", "{}"),
    ] {
        let columns = select(&format!("SELECT {list} FROM t")).result_columns().expect(list);
        let projected = columns.projection().project(&found);
        assert_eq!(json(&columns.shape(&projected)), expected, "{list}");
        assert!(columns.reshapes() || projected == columns.shape(&projected));
    }
    assert_eq!(select("SELECT * FROM t").result_columns(), None);
}

#[test]
fn delete_requires_an_equality_on_every_key_attribute() {
    for (condition, expected) in [
        ("WHERE pk = 'a' AND sk = 1", r#"{"pk":{"S":"a"},"sk":{"N":"1"}}"#),
        ("WHERE sk = 1 AND x > 2 AND 'a' = pk", r#"{"pk":{"S":"a"},"sk":{"N":"1"}} "x" > 2"#),
        ("WHERE pk = 'a' AND sk = 1 AND sk = 2", r#"{"pk":{"S":"a"},"sk":{"N":"1"}} "sk" = 2"#),
    ] {
        let Ok(Statement::Delete(delete)) = parse(&format!("DELETE FROM t {condition}")) else { panic!("{condition}") };
        let found = extract_key(delete.condition, &NAMES).expect(condition);
        let rest = found.rest.map_or(String::new(), |rest| format!(" {}", print::condition(&rest)));
        assert_eq!(json(&found.key) + &rest, expected, "{condition}");
    }
    for condition in
        ["", "WHERE pk = 'a'", "WHERE pk = 'a' AND sk > 1", "WHERE pk = 'a' OR sk = 1", "WHERE pk IN ('a') AND sk = 1"]
    {
        let Ok(Statement::Delete(delete)) = parse(&format!("DELETE FROM t {condition}")) else { panic!("{condition}") };
        assert_eq!(extract_key(delete.condition, &NAMES), Err(PartiqlError::KeyNotGiven), "{condition}");
    }
}

#[test]
fn update_statement_applies_set_and_remove_clauses() {
    let old = r#"{"d":{"N":"0"},"l":{"L":[{"N":"1"}]},"m":{"M":{"a":{"N":"1"}}},"n":{"N":"1"},"s":{"SS":["x"]}}"#;
    for (clauses, changed, to) in [
        ("SET n = n + 1", r#""n":{"N":"1"}"#, r#""n":{"N":"2"}"#),
        ("SET n = 10 - n - 2", r#""n":{"N":"1"}"#, r#""n":{"N":"7"}"#),
        ("REMOVE l[0]", r#""L":[{"N":"1"}]"#, r#""L":[]"#),
        (
            "SET l = list_append([0], list_append(l, [2]))",
            r#""L":[{"N":"1"}]"#,
            r#""L":[{"N":"0"},{"N":"1"},{"N":"2"}]"#,
        ),
        ("SET s = SET_ADD(s, <<'y'>>)", r#"["x"]"#, r#"["x","y"]"#),
        ("SET s = set_delete(s, <<'x', 'z'>>)", r#","s":{"SS":["x"]}"#, ""),
        (
            "SET m.b = {'c': [true, null]} SET m.a = d",
            r#"{"a":{"N":"1"}}"#,
            r#"{"a":{"N":"0"},"b":{"M":{"c":{"L":[{"BOOL":true},{"NULL":true}]}}}}"#,
        ),
        ("set x = -5, y = 'q' remove n, s", r#","n":{"N":"1"},"s":{"SS":["x"]}"#, r#","x":{"N":"-5"},"y":{"S":"q"}"#),
    ] {
        let statement = format!("UPDATE t {clauses} WHERE pk = 1");
        let update = match parse(&statement) {
            Ok(Statement::Update(update)) => update.update,
            other => panic!("{statement}: {other:?}"),
        };
        let after = update.apply(&item(old)).expect(clauses).item;
        assert_eq!(json(&after), old.replace(changed, to), "{clauses}");
    }
    let wrong = parse("UPDATE t SET a = set_add(b, <<1>>) WHERE pk = 1");
    assert!(matches!(wrong, Err(PartiqlError::Plan(_))), "{wrong:?}");
    let parameter = Statement::parse("UPDATE t SET a = set_add(a, ?) WHERE pk = 1", &[text("no set")]);
    assert!(matches!(parameter, Err(PartiqlError::Plan(_))), "{parameter:?}");
    let set = Value::BinarySet([bytes::Bytes::from_static(b"x")].into());
    assert!(Statement::parse("UPDATE t SET a = set_add(a, ?) WHERE pk = 1", &[set]).is_ok());
}
