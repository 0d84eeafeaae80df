use super::{item, names, values};
use crate::{Condition, Expressions, Kind, Placeholders, Projection, check_names, check_values};
use std::collections::BTreeMap;

#[test]
fn placeholder_unused_by_every_expression_of_request_is_rejected() {
    let names =
        BTreeMap::from([("#a", "a"), ("#b", "b"), ("#c", "c")].map(|(key, name)| (key.to_owned(), name.to_owned())));
    let values = item(r#"{":v": {"S": "v"}, ":w": {"S": "w"}}"#);
    let placeholders = Placeholders::new(&names, &values);
    let unused = |placeholders: &Placeholders<'_>| placeholders.unused().map_err(|error| error.to_string());
    assert_eq!(
        unused(&placeholders).unwrap_err(),
        "Value provided in ExpressionAttributeNames unused in expressions: keys: {#a, #b, #c}"
    );
    Projection::parse("#a.#c", &placeholders).expect("the projection is valid");
    assert_eq!(
        unused(&placeholders).unwrap_err(),
        "Value provided in ExpressionAttributeNames unused in expressions: keys: {#b}"
    );
    Condition::parse("#b = :v", Kind::Condition, &placeholders).expect("the condition is valid");
    assert_eq!(
        unused(&placeholders).unwrap_err(),
        "Value provided in ExpressionAttributeValues unused in expressions: keys: {:w}"
    );
    Condition::parse("#b = :w", Kind::Filter, &placeholders).expect("the filter is valid");
    assert_eq!(unused(&placeholders), Ok(()));
}

fn check_name_key(key: &str, expected: &str) {
    let names = BTreeMap::from([(key.to_owned(), "a".to_owned())]);
    let actual = check_names(&names, Expressions::Present).map_or_else(|error| error.to_string(), |()| "ok".to_owned());
    assert_eq!(actual, expected, "{key}");
}

#[test]
fn malformed_or_too_long_placeholder_key_is_rejected() {
    for key in ["#a", "#1", "#_", "#a_b9"] {
        check_name_key(key, "ok");
    }
    for key in ["", "a", "#", ":a", "#a.b", "#a-b", "#ä", "##a"] {
        check_name_key(key, &format!("ExpressionAttributeNames contains invalid key: Syntax error; key: \"{key}\""));
    }
    check_name_key(&format!("#{}", "x".repeat(254)), "ok");
    let long = format!("#{}", "x".repeat(255));
    let names = BTreeMap::from([(long, "a".to_owned())]);
    assert!(check_names(&names, Expressions::Present).is_err());
}

#[test]
fn empty_oversized_or_invalid_placeholder_map_is_rejected() {
    let none = BTreeMap::new();
    let nothing = item("{}");
    let text = |result: Result<(), crate::ExpressionError>| result.unwrap_err().to_string();
    assert_eq!(text(check_names(&none, Expressions::Present)), "ExpressionAttributeNames must not be empty");
    assert_eq!(
        text(check_values(&nothing, &none, Expressions::Present)),
        "ExpressionAttributeValues must not be empty"
    );
    assert_eq!(
        text(check_names(&names(), Expressions::Absent)),
        "ExpressionAttributeNames can only be specified when using expressions"
    );
    for (name, refusal) in [
        (String::new(), "Empty attribute name"),
        ("n".repeat(65_536), "1 validation error detected: Attribute name is too large, must be less than 65536 bytes"),
    ] {
        let names = BTreeMap::from([("#a".to_owned(), "a".to_owned()), ("#n".to_owned(), name)]);
        assert_eq!(text(check_names(&names, Expressions::Present)), refusal);
    }
    assert_eq!(check_names(&names(), Expressions::Present), Ok(()));
    assert_eq!(check_values(&values(), &names(), Expressions::Present), Ok(()));
    let large = item(&format!(r#"{{":v": {{"S": "{}"}}}}"#, "x".repeat(2 * 1024 * 1024 - 2)));
    assert_eq!(check_values(&large, &none, Expressions::Present), Ok(()));
    let too_large = item(&format!(r#"{{":v": {{"S": "{}"}}}}"#, "x".repeat(2 * 1024 * 1024 - 1)));
    assert!(check_values(&too_large, &none, Expressions::Present).is_err());
    // `ExpressionAttributeNames` and `ExpressionAttributeValues` share one size limit.
    let name = BTreeMap::from([("#n".to_owned(), "n".to_owned())]);
    assert_eq!(check_names(&name, Expressions::Present), Ok(()));
    assert!(check_values(&large, &name, Expressions::Present).is_err());
}
