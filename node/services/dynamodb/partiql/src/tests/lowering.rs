//! Tests the plans of statements on a table with the partition key `pk` and the sort key `sk`.

use super::{NAMES, item, json, parse, print, text};
use crate::{Access, KeyNames, PartiqlError, SelectPlan, Statement, extract_key};
use stator_expression::{KeyCondition, KeyTest};
use stator_item::Value;

fn plan(statement: &str) -> Result<SelectPlan, PartiqlError> {
    match parse(statement)? {
        Statement::Select(select) => select.plan(&NAMES),
        other => panic!("expected a SELECT, got {other:?}"),
    }
}

/// Formats a plan as `scan` or its key conditions, followed by `| filter` if it has a filter and `back` if it reads
/// backward.
fn format_plan(plan: &SelectPlan) -> String {
    let condition = |KeyCondition { tests }: &KeyCondition| {
        let test = |(name, test): &(String, KeyTest)| match test {
            KeyTest::Compare(comparator, value) => format!("{name}{}{}", comparator.symbol(), print::value(value)),
            KeyTest::Between(lower, upper) => format!("{name} {}..{}", print::value(lower), print::value(upper)),
            KeyTest::BeginsWith(start) => format!("{name}={}*", print::value(start)),
        };
        tests.iter().map(test).collect::<Vec<_>>().join(" ")
    };
    let mut formatted = match &plan.access {
        Access::Scan => "scan".to_owned(),
        Access::Query(conditions) => conditions.iter().map(condition).collect::<Vec<_>>().join("; "),
    };
    if let Some(filter) = &plan.filter {
        formatted += &format!(" | {}", print::condition(filter));
    }
    formatted + if plan.backward { " back" } else { "" }
}

#[test]
fn where_clause_is_planned_as_query_or_scan() {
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
        ("WHERE begins_with(sk, 'b') AND pk = 'a'", "pk='a' sk='b'*"),
        ("WHERE pk = 'a' AND sk <> 1", r#"pk='a' | "sk" <> 1"#),
        ("WHERE pk = 'a' AND sk > 1 AND sk < 5", r#"pk='a' sk>1 | "sk" < 5"#),
        ("WHERE pk = 'a' AND (sk = 1 OR x = 2)", r#"pk='a' | (("sk" = 1) OR ("x" = 2))"#),
        ("WHERE pk = 'a' AND x = 1 AND y IS MISSING", r#"pk='a' | (("x" = 1) AND ("y" IS MISSING))"#),
        ("WHERE (x = 1 AND pk = 'a') AND sk >= 2", r#"pk='a' sk>=2 | "x" = 1"#),
        ("WHERE pk IN ['b', 'a', 'b']", "pk='b'; pk='a'"),
        ("WHERE pk IN ('b', 'a') AND sk = 1", "pk='b' sk=1; pk='a' sk=1"),
        ("WHERE pk = 'b' OR pk = 'a' OR pk IN ('c')", "pk='b'; pk='a'; pk='c'"),
        ("WHERE pk = 'a' AND pk = 'b'", r#"pk='a' | "pk" = 'b'"#),
        ("WHERE pk = 'a' ORDER BY sk DESC", "pk='a' back"),
        ("WHERE pk = 'a' ORDER BY sk", "pk='a'"),
        ("WHERE pk IN ('b', 'a', 'c') ORDER BY pk", "pk='a'; pk='b'; pk='c'"),
        ("WHERE pk IN ('b', 'a') ORDER BY pk DESC, sk DESC", "pk='b'; pk='a' back"),
    ] {
        let statement = format!("SELECT * FROM t {clause}");
        assert_eq!(format_plan(&plan(&statement).expect(clause)), expected, "{clause}");
    }
}

#[test]
fn select_is_planned_for_multi_attribute_keys() {
    let names = KeyNames { hash: &["a", "b"], range: &["c", "d", "e"] };
    for (clause, expected) in [
        ("a = 1 AND c = 2", r#"scan | (("a" = 1) AND ("c" = 2))"#),
        ("b = 2 AND a = 1", "a=1 b=2"),
        ("a = 1 AND b IN (2, 3)", "a=1 b=2; a=1 b=3"),
        ("a = 1 AND b = 2 AND c = 3 AND d > 4 AND e = 5", r#"a=1 b=2 c=3 d>4 | "e" = 5"#),
        ("a = 1 AND b = 2 AND d = 4", r#"a=1 b=2 | "d" = 4"#),
    ] {
        let Ok(Statement::Select(select)) = parse(&format!("SELECT * FROM t WHERE {clause}")) else {
            panic!("{clause}")
        };
        assert_eq!(format_plan(&select.plan(&names).expect(clause)), expected, "{clause}");
    }
}

#[test]
fn select_with_an_invalid_order_by_or_more_than_50_keys_is_rejected() {
    for (clause, refusal) in [
        ("ORDER BY pk", PartiqlError::OrderWithoutWhere),
        ("WHERE sk = 1 ORDER BY sk", PartiqlError::OrderWithoutHash),
        ("WHERE pk = 'a' ORDER BY x", PartiqlError::OrderByNonKey("x".into())),
    ] {
        assert_eq!(plan(&format!("SELECT * FROM t {clause}")), Err(refusal), "{clause}");
    }
    let many: Vec<String> = (0..51).map(|number| number.to_string()).collect();
    let all = plan(&format!("SELECT * FROM t WHERE pk IN ({})", many.join(",")));
    assert!(matches!(all, Err(PartiqlError::Plan(_))), "{all:?}");
    assert!(plan(&format!("SELECT * FROM t WHERE pk IN ({})", many[1..].join(","))).is_ok());
}

#[test]
fn select_of_a_nested_path_names_the_result_after_the_last_attribute_in_the_path() {
    let found = item(concat!(
        r#"{"pk": {"S": "x"}, "a": {"M": {"b": {"L": [{"N": "1"}, {"N": "2"}]}, "c d": {"S": "y"}}}, "l": "#,
        r#"{"L": [{"N": "7"}]}}"#,
    ));
    for (columns, expected) in [
        ("pk", r#"{"pk":{"S":"x"}}"#),
        ("a.b[1], l[0]", r#"{"b[1]":{"N":"2"},"l[0]":{"N":"7"}}"#),
        ("a.\"c d\", a['b']", r#"{"b":{"L":[{"N":"1"},{"N":"2"}]},"c d":{"S":"y"}}"#),
        ("nothing, a.x", "{}"),
    ] {
        let plan = plan(&format!("SELECT {columns} FROM t")).expect(columns);
        let projected = plan.projection().expect("columns").project(&found);
        assert_eq!(json(&plan.shape(&projected)), expected, "{columns}");
        assert!(plan.reshapes() || projected == plan.shape(&projected));
    }
    assert_eq!(plan("SELECT * FROM t").expect("the statement should be valid").projection(), None);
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
