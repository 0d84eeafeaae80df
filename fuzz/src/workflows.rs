//! The fuzz targets for the definitions of Step Functions and their expressions.

use serde_json::{Value, json};
use stator_step_functions_model::{
    expressions::{Budget, Intrinsic, Path, Random, Root, Scope, jsonata, measure},
    language::{Definition, MachineType},
};

/// Splits the input into an expression, a zero byte and a JSON document, which is optional.
fn with_scope(input: &[u8], run: impl FnOnce(&str, &Scope)) {
    let input = String::from_utf8_lossy(input);
    let (expression, document) = input.split_once('\0').unwrap_or((&input, ""));
    let document = serde_json::from_str(document).ok().filter(|document| measure(document).is_ok());
    let input = &document.unwrap_or_else(|| json!({"a": [1, 2.5, {"b": "c"}], "d": null}));
    let (context, variables) =
        (&json!({"State": {"Name": "A"}}), &serde_json::Map::from_iter([("v".into(), 1.into())]));
    run(expression, &Scope { input, context, variables, random: &Random::new(0), budget: &Budget::default() });
}

fn check_result(value: &Value) {
    let (measured, text) = (measure(value).expect("a result is within the limits"), value.to_string());
    assert_eq!(measured.bytes, text.len(), "the measure must be the length of the JSON");
    assert_eq!(serde_json::from_str::<Value>(&text).ok().as_ref(), Some(value), "a result must survive storage");
}

/// Fuzzes parsing, selecting and writing with a JSONPath.
pub fn path(input: &[u8]) {
    with_scope(input, |text, scope| {
        let Ok(path) = Path::parse(text) else { return };
        assert_eq!(Path::parse(&path.to_string()).as_ref(), Ok(&path), "a path must display as itself");
        if let Ok(selected) = path.select(scope) {
            check_result(&selected);
        }
        if let Ok(written) = path.write(scope.input.clone(), json!("new"))
            && *path.root() == Root::Input
        {
            let budget = &Budget::default();
            let selected = path.select(&Scope { input: &written, budget, ..*scope });
            assert_eq!(selected.as_deref(), Ok(&json!("new")), "a path must select the value that it wrote");
        }
    });
}

/// Fuzzes parsing and evaluating an intrinsic function.
pub fn intrinsic(input: &[u8]) {
    with_scope(input, |text, scope| {
        if let Ok(Ok(result)) = Intrinsic::parse(text).map(|intrinsic| intrinsic.evaluate(scope)) {
            check_result(&result);
        }
    });
}

/// Fuzzes the validation of a JSONata expression. Evaluation is left out, because it need not end, and runs in a child
/// process for that reason.
pub fn jsonata(input: &[u8]) {
    if let Err(message) = jsonata::check(&String::from_utf8_lossy(input)) {
        assert!(message.len() < 4096, "a message must be short");
    }
}

/// Fuzzes the validation of a definition.
pub fn definition(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let [standard, express] = [MachineType::Standard, MachineType::Express].map(|kind| Definition::parse(&text, kind));
    assert!(standard.is_ok() || express.is_err(), "a Standard machine must accept all that an Express one does");
    if let Err(diagnostics) = standard {
        assert!((1..=100).contains(&diagnostics.len()), "a refusal must have between 1 and 100 diagnostics");
    }
}
