//! Gives validation errors the wording that DynamoDB uses for each operation. Covers only errors that do not depend on
//! the table.
//!
//! In 2026 DynamoDB added a new validation layer to PutItem, UpdateItem and DeleteItem. GetItem, BatchGetItem and Query
//! use that layer's wording for invalid attribute values. All other operations keep the old wording.

use super::ApiError;
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_item::ValueError;
use std::{collections::BTreeSet, fmt};

/// Prefix of messages from DynamoDB's 2026 validation layer. Model constraint errors have the same prefix.
const DETECTED: &str = "1 validation error detected: ";

/// An invalid attribute value. `Display` uses DynamoDB's wording from before 2026.
#[derive(Clone, PartialEq, Debug)]
pub struct InvalidValue {
    /// The reason why the value is invalid.
    pub error: ValueError,
    /// The value's placeholder, if it came from `ExpressionAttributeValues`.
    pub placeholder: Option<String>,
}

impl fmt::Display for InvalidValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let InvalidValue { error, placeholder } = self;
        match placeholder {
            Some(key) => write!(f, "ExpressionAttributeValues contains invalid value: {error} for key {key}"),
            None => error.fmt(f),
        }
    }
}

impl From<ValueError> for ApiError {
    fn from(error: ValueError) -> ApiError {
        ApiError::InvalidValue(InvalidValue { error, placeholder: None })
    }
}

impl ApiError {
    /// Rewrites the error in the wording of PutItem, UpdateItem and DeleteItem.
    pub fn with_write_wording(self) -> ApiError {
        // The error for an attribute value that is nested too deeply gets no "validation error detected" prefix,
        // because it is usually detected before the operation's own validation.
        let is_too_deep =
            matches!(&self, ApiError::InvalidValue(InvalidValue { error: ValueError::NestedTooDeep, .. }));
        match self.with_read_wording() {
            // Some messages already start with "1 validation error detected" in every operation.
            ApiError::Validation(text) if !is_too_deep && !text.starts_with(DETECTED) => {
                ApiError::Validation(format!("{DETECTED}{text}"))
            }
            error => error,
        }
    }

    /// Rewrites the error in the wording of GetItem, BatchGetItem and Query.
    pub fn with_read_wording(self) -> ApiError {
        match self {
            ApiError::InvalidValue(InvalidValue { error, .. }) => ApiError::Validation(new_wording(&error)),
            error => error,
        }
    }
}

fn new_wording(error: &ValueError) -> String {
    let repeated =
        |rest: &str| format!("One or more parameter values were invalid: Input collection {rest} contains duplicates.");
    let quoted = |text: &str| format!("\"{text}\"");
    match error {
        ValueError::DuplicateStrings(texts) => {
            let texts: Vec<String> = sorted_until_first_duplicate(texts).map(|text| quoted(text)).collect();
            repeated(&format!("[{}]", texts.join(", ")))
        }
        ValueError::DuplicateBinaries(binaries) => {
            let texts: Vec<String> =
                sorted_until_first_duplicate(binaries).map(|bytes| quoted(&STANDARD.encode(bytes))).collect();
            repeated(&format!("[{}]of type BS", texts.join(",")))
        }
        ValueError::DuplicateNumbers => {
            "One or more parameter values were invalid: Input collection contains duplicates.".to_owned()
        }
        ValueError::NotANumber(text) => format!("The parameter cannot be converted to a numeric value: {text}"),
        error => error.to_string(),
    }
}

/// Sorts the elements before the first duplicate, and leaves the remaining elements in their original order.
fn sorted_until_first_duplicate<T: Ord>(elements: &[T]) -> impl Iterator<Item = &T> {
    let mut seen = BTreeSet::new();
    let rest = elements.iter().skip_while(|element| seen.insert(*element)).collect::<Vec<_>>();
    seen.into_iter().chain(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use stator_item::NumberError;

    #[test]
    fn invalid_value_errors_have_dynamodb_wordings_from_before_and_since_2026() {
        let texts =
            |given: &[&str]| ValueError::DuplicateStrings(given.iter().map(|text| (*text).to_owned()).collect());
        let binaries = |given: &[&'static [u8]]| {
            ValueError::DuplicateBinaries(given.iter().copied().map(Bytes::from_static).collect())
        };
        let wrong = "One or more parameter values were invalid: Input collection";
        let number = "The parameter cannot be converted to a numeric value";
        for (error, older, newer) in [
            (
                texts(&["b", "a", "b"]),
                format!("{wrong} [b, a, b] contains"),
                format!("{wrong} [\"a\", \"b\", \"b\"] contains"),
            ),
            (
                texts(&["c", "a", "c", "b", "a"]),
                format!("{wrong} [c, a, c, b, a] contains"),
                format!("{wrong} [\"a\", \"c\", \"c\", \"b\", \"a\"] contains"),
            ),
            (
                binaries(&[b"\0", b"\xff", b"\0"]),
                format!("{wrong} [AA==, /w==, AA==]of type BS contains"),
                format!("{wrong} [\"AA==\",\"/w==\",\"AA==\"]of type BS contains"),
            ),
            (ValueError::DuplicateNumbers, "Input collection contains".to_owned(), format!("{wrong} contains")),
        ] {
            assert_eq!(error.to_string().trim_end_matches('.'), format!("{older} duplicates"));
            assert_eq!(new_wording(&error), format!("{newer} duplicates."));
        }
        assert_eq!(ValueError::NotANumber(String::new()).to_string(), number);
        assert_eq!(new_wording(&ValueError::NotANumber(String::new())), format!("{number}: "));
        assert_eq!(new_wording(&ValueError::NotANumber("x".into())), format!("{number}: x"));
        let overflow = ValueError::Number(NumberError::Overflow);
        assert_eq!(new_wording(&overflow), overflow.to_string());
    }

    #[test]
    fn invalid_expression_value_error_names_the_placeholder_only_in_pre_2026_wording() {
        let error = || {
            let error = ValueError::NotANumber("x".into());
            ApiError::InvalidValue(InvalidValue { error, placeholder: Some(":v".into()) })
        };
        let number = "The parameter cannot be converted to a numeric value: x";
        assert_eq!(
            error().to_string(),
            format!("ExpressionAttributeValues contains invalid value: {number} for key :v")
        );
        assert_eq!(error().with_read_wording(), ApiError::validation(number));
        assert_eq!(error().with_write_wording(), ApiError::Validation(format!("{DETECTED}{number}")));
        assert_eq!(
            error().with_write_wording().with_write_wording(),
            error().with_write_wording(),
            "the prefix should be added only once"
        );
        assert_eq!(ApiError::CollectionFull.with_write_wording(), ApiError::CollectionFull);
    }
}
