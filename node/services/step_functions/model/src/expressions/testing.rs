//! Helpers for the unit tests.

use crate::expressions::{Budget, Random, Scope};
use proptest::prelude::*;
use serde_json::{Value, json};

/// Calls `test` with a scope that has a context object and the variables `$limit` and `$order`.
pub fn with_scope<T>(input: &Value, test: impl FnOnce(&Scope) -> T) -> T {
    let (context, variables) = (json!({"State": {"Name": "Pay"}}), json!({"limit": 10, "order": {"id": "o1"}}));
    let variables = variables.as_object().unwrap();
    test(&Scope { input, context: &context, variables, random: &Random::new(1), budget: &Budget::default() })
}

/// Returns 0 inside `depth` arrays.
pub fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(0), |inner, _| Value::Array(vec![inner]))
}

pub fn any_json() -> impl Strategy<Value = Value> {
    let text = || prop::collection::vec(any::<char>(), 0..6).prop_map(String::from_iter);
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        (0..1001u64).prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        text().prop_map(Value::from),
    ];
    scalar.prop_recursive(4, 32, 4, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            prop::collection::vec((text(), inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}
