//! Property tests with arbitrary input. Parsing any text, and evaluating the result, must be deterministic and must not
//! panic.

use super::{item, with_placeholders};
use crate::{Condition, KeyCondition, Kind, Projection, SearchCondition, SearchSchema, Update};
use proptest::prelude::*;
use stator_item::KeyType;

/// Parses the text as every kind of expression, evaluates the ones that parse, and returns all results as one string.
fn parse_and_evaluate_all(text: &str) -> String {
    let items = [
        "{}",
        r#"{"a": {"S": "abc"}, "b": {"N": "5"}, "c": {"L": [{"N": "1"}, {"M": {"a": {"SS": ["x"]}}}]}}"#,
        r#"{"a": {"M": {"a": {"L": []}, "b": {"B": ""}}}, "b": {"NS": ["1"]}, "c": {"NULL": true}}"#,
    ]
    .map(item);
    with_placeholders(|placeholders| {
        let condition = Condition::parse(text, Kind::Condition, placeholders);
        let projection = Projection::parse(text, placeholders);
        let update = Update::parse(text, placeholders);
        let key = KeyCondition::parse(text, placeholders).and_then(|key| key.resolve("a", Some("b")));
        let schema = SearchSchema { hash: None, filters: vec![("a", KeyType::String), ("b", KeyType::Number)] };
        let search = SearchCondition::parse(text, placeholders).and_then(|search| search.resolve(&schema));
        let mut output = format!("{condition:?} {projection:?} {update:?} {key:?} {search:?}");
        for error in [condition.as_ref().err(), projection.as_ref().err(), update.as_ref().err()].into_iter().flatten()
        {
            output.push_str(&error.to_string());
        }
        for item in &items {
            output.push_str(&format!("{:?}", condition.as_ref().map(|condition| condition.evaluate(item))));
            output.push_str(&format!("{:?}", projection.as_ref().map(|projection| projection.project(item))));
            let filter = search.as_ref().ok().and_then(|search| search.filter.as_ref());
            output.push_str(&format!("{:?}", filter.map(|filter| filter.evaluate(item))));
            let Ok(update) = &update else { continue };
            let updated = update.apply(item);
            let new = updated.as_ref().map_or(item, |updated| &updated.item);
            output.push_str(&format!("{updated:?} {:?} {:?}", update.updated_old(item), update.updated_new(new)));
        }
        output
    })
}

const FRAGMENTS: [&str; 44] = [
    "a",
    "b",
    "c",
    "a.b",
    "c[0]",
    "c[1].a",
    "#a",
    "#dot",
    ":a",
    ":five",
    ":one",
    ":list",
    ":ss",
    ":map",
    "=",
    "<>",
    "<",
    ">=",
    "(",
    ")",
    ",",
    ".",
    "[",
    "]",
    "+",
    "-",
    " AND ",
    " OR ",
    "NOT ",
    " BETWEEN ",
    " IN ",
    "size(",
    "contains(",
    "begins_with(",
    "attribute_exists(",
    "if_not_exists(",
    "list_append(",
    "SET ",
    " REMOVE ",
    " ADD ",
    " DELETE ",
    " ",
    "é",
    "7",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn parsing_and_evaluating_arbitrary_text_twice_gives_the_same_result(text in ".{0,60}") {
        prop_assert_eq!(parse_and_evaluate_all(&text), parse_and_evaluate_all(&text));
    }

    #[test]
    fn arbitrary_bytes_do_not_cause_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        parse_and_evaluate_all(&String::from_utf8_lossy(&bytes));
    }

    #[test]
    fn random_token_sequence_gives_deterministic_results(
        fragments in proptest::collection::vec(proptest::sample::select(&FRAGMENTS[..]), 0..24),
    ) {
        let text = fragments.concat();
        prop_assert_eq!(parse_and_evaluate_all(&text), parse_and_evaluate_all(&text));
    }

    #[test]
    fn unusual_character_in_expression_does_not_cause_a_panic(
        position in 0_usize..60,
        strange in proptest::sample::select(vec!['é', '漢', '🦀', '\u{0}', '\u{301}', '"', '\\', '\u{a0}', '\u{2028}']),
    ) {
        for text in [
            "SET a.b = if_not_exists(c[1].a, :zero) + :one REMOVE b ADD d :one",
            "NOT (a = :a AND size(b) < :five) OR c[0] BETWEEN :a AND :b",
            "a, b.c[1], #a.d",
        ] {
            let mut text: Vec<char> = text.chars().collect();
            text.insert(position.min(text.len()), strange);
            parse_and_evaluate_all(&text.into_iter().collect::<String>());
        }
    }

    /// `NOT` binds tighter than `AND`, which binds tighter than `OR`. So an expression is true if all predicates are
    /// true in at least one of the groups that `OR` separates.
    #[test]
    fn boolean_operator_precedence_matches_reference_model(
        tests in proptest::collection::vec((any::<bool>(), 0_usize..3, any::<bool>()), 1..20),
    ) {
        let mut text = String::new();
        let mut runs = vec![true];
        for (position, (holds, nots, joined_by_or)) in tests.into_iter().enumerate() {
            if position > 0 && joined_by_or {
                runs.push(true);
            }
            if position > 0 {
                text.push_str(if joined_by_or { " OR " } else { " AND " });
            }
            text.push_str(&"NOT ".repeat(nots));
            text.push_str(if holds { ":one = :one" } else { ":one = :five" });
            let run = runs.last_mut().expect("the list of groups is never empty");
            *run &= holds == (nots % 2 == 0);
        }
        let condition = with_placeholders(|placeholders| Condition::parse(&text, Kind::Condition, placeholders));
        let holds = condition.expect("well-formed").evaluate(&item("{}"));
        prop_assert_eq!(holds, runs.contains(&true), "{}", text);
    }
}
