//! Tests the meaning of each form of condition, and the alternative ways to write a statement.

use super::{item, parse, text};
use crate::partiql::Statement;
use stator_item::Value;

const ITEM: &str = r#"{
    "s": {"S": "text"}, "prefix": {"S": "te"}, "n": {"N": "1.5"}, "b": {"B": "AQ=="}, "flag": {"BOOL": false},
    "nil": {"NULL": true}, "l": {"L": [{"S": "te"}]}, "m": {"M": {"inner": {"N": "1.5"}}},
    "ss": {"SS": ["a"]}, "ns": {"NS": ["1"]}, "bs": {"BS": ["AQ=="]}
}"#;

fn holds(condition: &str) -> bool {
    match parse(&format!("SELECT * FROM t WHERE {condition}")) {
        Ok(Statement::Select(select)) => select.condition.expect("there is a WHERE clause").evaluate(&item(ITEM)),
        other => panic!("{condition}: {other:?}"),
    }
}

#[test]
fn conditions_and_their_negations_evaluate_as_documented() {
    for (condition, expected) in [
        ("attribute_exists(nil)", true),
        ("ATTRIBUTE_EXISTS(m.\"inner\")", true),
        ("attribute_exists(l[1])", false),
        ("Attribute_Not_Exists(\"x\")", true),
        ("attribute_not_exists(s) OR attribute_exists(x)", false),
        ("attribute_exists(s) = true", true),
        ("attribute_exists(s) = FALSE", false),
        ("attribute_exists(x) <> true", true),
        ("false = attribute_exists(x)", true),
        ("NOT attribute_exists(s) = false AND n = 1.5", true),
        ("begins_with(s, 'x') != false", false),
        ("x IS MISSING = true", true),
        ("s IS NOT STRING = false", true),
        ("begins_with(s, prefix) AND contains(l, prefix)", true),
        ("contains(s, 'ex') AND contains(ss, 'a') AND contains(ns, 1)", true),
        ("attribute_type(bs, 'BS')", true),
        ("SIZE(s) = 4 AND 1 = size(m)", true),
        ("n IN [0, m['inner']]", true),
        ("n NOT IN (1.5)", false),
        ("n BETWEEN 1.5 AND 15e-1", true),
        ("n NOT BETWEEN 2 AND 3", true),
        ("(n) = (1.5) AND ((size(s)) > ((3)))", true),
        ("NOT (n) < 2", false),
        ("n = 1.5 OR n = 0 AND s = 'x'", true),
        ("s IS BAG AND n = 0 OR n = 1", false),
        ("n = 0 AND bs IS BAG", false),
    ] {
        assert_eq!(holds(condition), expected, "{condition}");
        assert_eq!(holds(&format!("NOT ({condition})")), !expected, "NOT ({condition})");
    }
}

#[test]
fn type_test_holds_only_for_attributes_of_that_type() {
    let types: [(&str, &[&str]); 12] = [
        ("STRING", &["s"]),
        ("decimal", &["n"]),
        ("NUMERIC", &["n"]),
        ("BLOB", &["b"]),
        ("BOOL", &["flag"]),
        ("Boolean", &["flag"]),
        ("NULL", &["nil"]),
        ("LIST", &["l"]),
        ("TUPLE", &["m"]),
        ("STRUCT", &["m"]),
        ("BAG", &["ss", "ns", "bs"]),
        ("MISSING", &["x"]),
    ];
    for (name, matching) in types {
        for attribute in ["s", "n", "b", "flag", "nil", "l", "m", "ss", "ns", "bs", "x"] {
            let expected = matching.contains(&attribute);
            assert_eq!(holds(&format!("{attribute} IS {name}")), expected, "{attribute} IS {name}");
            assert_eq!(holds(&format!("{attribute} IS NOT {name}")), !expected, "{attribute} IS NOT {name}");
        }
    }
}

#[test]
fn equivalent_spellings_parse_to_the_same_statement() {
    for (spelling, plain) in [
        ("-- first\rSELECT * FROM t -- it's ?\nWHERE a = 1; -- last", "SELECT * FROM t WHERE a = 1"),
        ("/* a\n/* b */SELECT/**/*/***/FROM t/* c */", "SELECT * FROM t"),
        ("UPDATE t SET a = a--1", "UPDATE t SET a = a"),
        ("UPDATE t SET a = ((a) - (-1))", "UPDATE t SET a = a - -1"),
        ("from t where pk = 1 remove a set b = 2", "UPDATE t SET b = 2 REMOVE a WHERE pk = 1"),
        ("SELECT * FROM t WHERE begins_with(sk, 'a') = true", "SELECT * FROM t WHERE begins_with(sk, 'a')"),
        ("SELECT name, status, year FROM data", r#"SELECT "name", "status", "year" FROM "data""#),
        ("SELECT key, m.date FROM user ORDER BY time", r#"SELECT "key", m."date" FROM "user" ORDER BY "time""#),
    ] {
        assert_eq!(parse(spelling).expect(spelling), parse(plain).expect(plain), "{spelling}");
    }
}

#[test]
fn comment_markers_in_a_string_are_part_of_the_string() {
    let bound = Statement::parse("UPDATE t SET a = ?", &[text("-- /* # */")]);
    assert_eq!(parse("UPDATE t SET a = '-- /* # */'").expect("the statement is valid"), bound.expect("it is valid"));
}

#[test]
fn update_that_starts_with_from_binds_parameters_in_the_order_of_the_text() {
    let parameters = [text("key"), Value::Bool(true), text("new")];
    let bound = Statement::parse("FROM t WHERE pk = ? AND attribute_exists(a) = ? SET a = ?", &parameters);
    let literal = parse("UPDATE t SET a = 'new' WHERE pk = 'key' AND a IS NOT MISSING");
    assert_eq!(bound.expect("the statement is valid"), literal.expect("the statement is valid"));
}
