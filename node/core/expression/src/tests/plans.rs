//! Tests of parsed expressions (plans) as other crates and nodes use them: built directly, serialized, deserialized or
//! malformed.

use super::{item, with_placeholders};
use crate::{
    plan::search_condition::{SearchTest, ValueMatcher},
    *,
};
use serde::{Serialize, de::DeserializeOwned};
use stator_item::{KeyType, Value};
use std::fmt::Debug;

fn assert_round_trips<T: Serialize + DeserializeOwned + PartialEq + Debug>(plan: &T) {
    let bytes = postcard::to_stdvec(plan).expect("encodes");
    assert_eq!(&postcard::from_bytes::<T>(&bytes).expect("decodes"), plan);
}

#[test]
fn every_kind_of_parsed_expression_round_trips_through_serialization() {
    with_placeholders(|placeholders| {
        let text =
            "NOT (a = :a OR size(l[0].x) < :five) AND n IN (:one) AND attribute_type(a, :S) AND contains(l, :map)";
        assert_round_trips(&Condition::parse(text, Kind::Condition, placeholders).expect(text));
        assert_round_trips(&Projection::parse("a, l[0].x", placeholders).expect("the projection is valid"));
        let text =
            "SET a = if_not_exists(a, :zero) + :one, b = list_append(b, :list) REMOVE l[0] ADD n :one DELETE ss :ss";
        assert_round_trips(&Update::parse(text, placeholders).expect(text));
        let key =
            KeyCondition::parse("pk = :a AND sk BETWEEN :a AND :b", placeholders).expect("the key condition is valid");
        assert_round_trips(&key);
        assert_round_trips(&key.resolve("pk", Some("sk")).expect("resolves"));
        let text = "NOT a = :a AND (n > :one OR n IN (:zero, :two)) AND attribute_not_exists(a)";
        let schema = SearchSchema { hash: None, filters: vec![("a", KeyType::String), ("n", KeyType::Number)] };
        let search = SearchCondition::parse(text, placeholders).expect(text).resolve(&schema).expect(text);
        assert_round_trips(&search.filter.expect("the search has a filter"));
    });
}

#[test]
fn deserializing_too_deep_path_fails() {
    let deep: (String, Vec<Step>) = ("a".to_owned(), vec![Step::Index(0); PATH_DEPTH_MAX]);
    let bytes = postcard::to_stdvec(&deep).expect("encodes");
    assert!(postcard::from_bytes::<Path>(&bytes).is_err());
    assert_eq!(Path::new("a", deep.1), Err(PathTooDeep { elements_count: PATH_DEPTH_MAX + 1 }));
}

#[test]
fn conditions_built_in_code_with_and_or_and_not_evaluate_correctly() {
    let exists = |name: &str| Condition::test(Test::Exists(Path::attribute(name)));
    let item = item(r#"{"a": {"S": "x"}}"#);
    assert!(exists("a").and(exists("b").not()).evaluate(&item));
    assert!(exists("b").or(exists("a")).evaluate(&item));
    assert_eq!(Vec::from_iter(exists("b").or(exists("a")).attribute_names()), ["a", "b"]);
}

#[test]
fn evaluating_a_malformed_parsed_expression_does_not_panic() {
    let test = ConditionStep::Test(Test::Exists(Path::attribute("a")));
    let item = item(r#"{"a": {"S": "x"}}"#);
    for steps in [
        vec![],
        vec![ConditionStep::Not],
        vec![ConditionStep::And],
        vec![test.clone(), ConditionStep::Or],
        vec![test.clone(), test],
    ] {
        assert!(!Condition { steps: steps.clone() }.evaluate(&item), "{steps:?}");
    }
    let test = |name: &str, matcher| ConditionStep::Test(SearchTest { name: name.to_owned(), matcher });
    for steps in [
        vec![],
        vec![ConditionStep::Not],
        vec![test("a", ValueMatcher::Any), ConditionStep::And],
        vec![test("a", ValueMatcher::Any), test("a", ValueMatcher::Any)],
        vec![test("a", ValueMatcher::Numbers(vec![(f64::NAN, f64::NAN), (1.0, 0.0)]))],
        vec![test("a", ValueMatcher::Values(vec![]))],
    ] {
        assert!(!SearchFilter { steps: steps.clone() }.evaluate(&item), "{steps:?}");
    }
    let value = ValueStep::Value(Value::Null);
    for steps in [
        vec![],
        vec![ValueStep::Plus],
        vec![ValueStep::IfNotExists(Path::attribute("b"))],
        vec![value.clone(), ValueStep::ListAppend],
        vec![value.clone(), value],
    ] {
        let sets = vec![Assignment { path: Path::attribute("c"), value: steps.clone() }];
        let update = Update { sets, ..Update::default() };
        assert_eq!(update.apply(&item), Err(UpdateError::OperandType), "{steps:?}");
    }
}

#[test]
fn update_exceeding_nesting_limit_is_rejected() {
    let map = |levels: usize| (0..levels).fold(Value::Null, |value, _| Value::Map([("a".to_owned(), value)].into()));
    let old = stator_item::Item::from([("a".to_owned(), map(32))]);
    let set = |steps: usize, levels: usize| {
        let path = Path::new("a", vec![Step::Name("a".to_owned()); steps]).expect("short");
        let update = Update { sets: vec![Assignment::value(path, map(levels))], ..Update::default() };
        update.apply(&old).map(drop)
    };
    assert_eq!(set(0, 31), Ok(()));
    assert_eq!(set(0, 32), Err(UpdateError::TooDeep));
    assert_eq!(set(31, 0), Ok(()));
    assert_eq!(set(31, 1), Err(UpdateError::TooDeep));
    // The old item was stored when the nesting limit was one level higher. The item can still be updated, but the
    // attribute that is nested too deeply cannot be copied.
    let copy = |from: &str| {
        let value = vec![ValueStep::Path(Path::attribute(from))];
        let sets = vec![Assignment { path: Path::attribute("c"), value }];
        let update = Update { sets, ..Update::default() };
        update.apply(&[("b".to_owned(), Value::Null)].into_iter().chain(old.clone()).collect()).map(drop)
    };
    assert_eq!((copy("b"), copy("a")), (Ok(()), Err(UpdateError::TooDeep)));
}

#[test]
fn condition_is_split_into_conjuncts_only_at_the_top_level() {
    let exists = |name: &str| Condition::test(Test::Exists(Path::attribute(name)));
    let parts = |condition: Condition| -> Vec<Vec<String>> {
        let names = |part: &Condition| part.attribute_names().into_iter().map(str::to_owned).collect();
        condition.into_conjuncts().iter().map(names).collect()
    };
    let or = exists("b").or(exists("c"));
    assert_eq!(parts(exists("a")), [["a"]]);
    assert_eq!(parts(exists("a").and(or.clone()).and(exists("d").not())), [vec!["a"], vec!["b", "c"], vec!["d"]]);
    assert_eq!(parts(exists("a").and(or.clone().and(exists("d")))), [vec!["a"], vec!["b", "c"], vec!["d"]]);
    assert_eq!(parts(or.clone().and(exists("a")).not()), [["a", "b", "c"]]);
    assert_eq!(parts(or.clone().or(exists("a").and(exists("d")))), [["a", "b", "c", "d"]]);
    assert_eq!(Condition::all([exists("a"), or.clone()]), Some(exists("a").and(or.clone())));
    assert_eq!(Condition::all([]), None);
    assert_eq!(Condition::from_steps(or.steps().to_vec()), Some(or));
    assert_eq!(Condition::from_steps(vec![ConditionStep::And]), None);
}

#[test]
fn attribute_type_function_recognizes_every_dynamodb_type_name() {
    let every_type = super::values();
    for value in every_type.values() {
        let item = stator_item::Item::from([("x".to_owned(), value.clone())]);
        for name in every_type.values().map(stator_item::Value::type_name) {
            let (names, values) = (super::names(), super::item(&format!(r#"{{":t": {{"S": "{name}"}}}}"#)));
            let placeholders = crate::Placeholders::new(&names, &values);
            let condition = crate::Condition::parse("attribute_type(x, :t)", crate::Kind::Condition, &placeholders);
            assert_eq!(condition.expect(name).evaluate(&item), name == value.type_name(), "{name} of {value:?}");
        }
    }
}

#[test]
fn hand_built_update_with_overlapping_paths_is_rejected() {
    let removing = |names: [&str; 2]| crate::Update {
        removes: names.map(crate::Path::attribute).into(),
        ..crate::Update::default()
    };
    assert_eq!(removing(["a", "b"]).checked().ok(), Some(removing(["a", "b"])));
    assert!(removing(["a", "a"]).checked().is_err());
}
