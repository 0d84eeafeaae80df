//! References to Lambda functions and their ARNs. Also has hand-written validators that replace some regular
//! expressions of AWS's API model (see `api.toml`).

use crate::{api::error_table::LambdaError, state::LATEST};
use stator_aws::{
    Error,
    arn::{Arn, Owner},
};
use stator_catalog::MappingId;

/// Maximum length of a function name.
const NAME_CHARACTERS_MAX: usize = 64;
/// The qualifier of a version that `PublishTo` creates. Requests may name it, but Stator never has such a version.
pub(crate) const LATEST_PUBLISHED: &str = "$LATEST.PUBLISHED";

/// A reference to a function, as given in a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FunctionReference {
    /// The function's name, without ARN prefix or qualifier.
    pub name: String,
    /// A version number, an alias or `$LATEST`. `None` refers to the unqualified function.
    pub qualifier: Option<String>,
    region: Option<String>,
    account_id: Option<String>,
}

impl FunctionReference {
    /// Parses `name`, `function:name`, `123456789012:name`, `us-east-1:123456789012:function:name` or a full ARN, each
    /// with an optional `:qualifier`. Returns `None` for any other text. The name may contain dots, as in most
    /// requests that refer to an existing function, although CreateFunction allows none.
    pub fn parse(text: &str) -> Option<FunctionReference> {
        let mut parts: Vec<&str> = text.split(':').collect();
        if let ["arn", partition, "lambda", ..] = parts[..] {
            (partition.is_empty() || partition.starts_with("aws")).then_some(())?;
            parts.drain(..3);
        }
        // A cluster's region may have any name, so also recognize a region by the parts that follow it.
        let has_region =
            matches!(parts[..], [region, account, "function", _, ..] if is_word(region) && is_account(account));
        let mut parts = parts.as_slice();
        // A colon-separated segment that looks like a region, an account or the word `function` is an ARN prefix only
        // if another segment follows it. Otherwise it is the function's name.
        let mut take = |matches_prefix: fn(&str) -> bool| match parts {
            [first, rest @ ..] if !rest.is_empty() && matches_prefix(first) => {
                parts = rest;
                Some((*first).to_owned())
            }
            _ => None,
        };
        let region = take(if has_region { is_word } else { is_region });
        let account_id = take(is_account);
        take(|part| part == "function");
        let (name, qualifier) = match *parts {
            [name] => (name, None),
            [name, qualifier] if !qualifier.is_empty() => (name, Some(qualifier.to_owned())),
            _ => return None,
        };
        let is_qualified =
            qualifier.as_deref().is_none_or(|given| [LATEST, LATEST_PUBLISHED].contains(&given) || is_word(given));
        (is_dotted_word(name) && is_qualified).then(|| FunctionReference {
            name: name.to_owned(),
            qualifier,
            region,
            account_id,
        })
    }

    /// Builds a reference from the `FunctionName` and `Qualifier` of a request that has been validated.
    pub fn with_qualifier(text: &str, qualifier: Option<&str>) -> Result<FunctionReference, LambdaError> {
        let mut reference = FunctionReference::parse(text).ok_or_else(LambdaError::internal)?;
        if reference.name.len() > NAME_CHARACTERS_MAX {
            return Err(LambdaError::constraint(
                text,
                "functionName",
                &format!("length less than or equal to {NAME_CHARACTERS_MAX}"),
            ));
        }
        let Some(qualifier) = qualifier.filter(|qualifier| !qualifier.is_empty()) else { return Ok(reference) };
        if reference.qualifier.as_deref().is_some_and(|derived| derived != qualifier) {
            return Err(LambdaError::invalid(
                "The derived qualifier from the function name does not match the specified qualifier.",
            ));
        }
        reference.qualifier = Some(qualifier.to_owned());
        Ok(reference)
    }

    /// Builds a function reference from the validated `FunctionName` of a request that applies to the function as a
    /// whole, not to one version or alias.
    pub fn whole(text: &str) -> Result<FunctionReference, LambdaError> {
        FunctionReference::with_qualifier(text, None)?.unqualified()
    }

    /// Returns the ARN of the function, version or alias in the region and account of `owner`.
    pub fn arn(&self, owner: &Owner) -> String {
        function_arn(owner, &self.name, self.qualifier.as_deref())
    }

    /// Returns the version or alias, or `$LATEST` if the reference has neither.
    pub fn qualifier_or_latest(&self) -> &str {
        self.qualifier.as_deref().unwrap_or(LATEST)
    }

    /// Rejects a reference to a function in another region or account.
    pub fn check(&self, owner: &Owner) -> Result<(), LambdaError> {
        if let Some(region) = self.region.as_ref().filter(|region| **region != owner.region) {
            return Err(LambdaError::ResourceNotFound(format!(
                "Functions from '{region}' are not reachable in this region ('{}')",
                owner.region
            )));
        }
        if self.account_id.as_ref().is_some_and(|account_id| *account_id != owner.account_id) {
            let name = &self.name;
            let text = format!("The caller is not authorized to access function {name}: it belongs to another account");
            return Err(Error::AccessDenied(text).into());
        }
        Ok(())
    }

    /// Rejects any qualifier except `$LATEST`, which it removes. For operations that apply to the whole function.
    pub fn unqualified(self) -> Result<FunctionReference, LambdaError> {
        match &self.qualifier {
            Some(qualifier) if qualifier != LATEST => Err(LambdaError::invalid(format!(
                "This operation does not support function version or alias qualifiers: {qualifier}"
            ))),
            _ => Ok(FunctionReference { qualifier: None, ..self }),
        }
    }
}

/// Returns a function's ARN, such as `arn:aws:lambda:us-east-1:000000000000:function:name`, followed by `:qualifier` if
/// one is given.
pub fn function_arn(owner: &Owner, function: &str, qualifier: Option<&str>) -> String {
    match qualifier {
        Some(qualifier) => owner.arn("lambda", format_args!("function:{function}:{qualifier}")),
        None => owner.arn("lambda", format_args!("function:{function}")),
    }
}

/// Returns the ARN of an event source mapping.
pub fn mapping_arn(owner: &Owner, id: MappingId) -> String {
    owner.arn("lambda", format_args!("event-source-mapping:{id}"))
}

/// Implements the pattern of `NamespacedFunctionName`.
pub(crate) fn is_namespaced_function(text: &str) -> bool {
    FunctionReference::parse(text).is_some()
}

/// Implements the pattern of `FunctionName`, which allows neither dots in the name nor `$LATEST.PUBLISHED`.
pub(crate) fn is_function(text: &str) -> bool {
    !text.contains('.') && is_namespaced_function(text)
}

/// Implements the pattern of `UnqualifiedFunctionName`.
pub(crate) fn is_unqualified_function(text: &str) -> bool {
    !text.contains('.') && FunctionReference::parse(text).is_some_and(|function| function.qualifier.is_none())
}

/// Implements the pattern of `TaggableResource`.
pub(crate) fn is_taggable(text: &str) -> bool {
    let Some(arn) = Arn::parse(text) else { return false };
    let has_valid_resource = match arn.resource.split_once(':') {
        Some(("function", _)) => is_function(text),
        Some(("event-source-mapping", id)) => id.split('-').map(hex_digit_count).eq([8, 4, 4, 4, 12].map(Some)),
        Some(("code-signing-config", id)) => id.strip_prefix("csc-").is_some_and(|id| id.len() == 17 && is_word(id)),
        Some(("capacity-provider" | "network-connector", name)) => name.len() <= 64 && is_word(name),
        _ => false,
    };
    let has_owner = is_word(arn.region) && is_account(arn.account_id);
    arn.partition.starts_with("aws") && arn.service == "lambda" && has_owner && has_valid_resource
}

fn hex_digit_count(text: &str) -> Option<usize> {
    text.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(text.len())
}

pub(crate) fn is_arn(text: &str) -> bool {
    Arn::parse(text).is_some_and(|arn| arn.partition.starts_with("aws") && is_word(arn.service))
}

pub(crate) fn is_variable_name(text: &str) -> bool {
    text.len() >= 2
        && text.as_bytes().first().is_some_and(u8::is_ascii_alphabetic)
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Returns whether `text` matches `[a-zA-Z0-9-_]+`.
pub(crate) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// Returns whether `text` matches `[a-zA-Z0-9-_.]+`.
fn is_dotted_word(text: &str) -> bool {
    !text.is_empty() && text.split('.').all(|part| part.is_empty() || is_word(part))
}

pub(crate) fn is_account(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether `text` has the form of a region name, such as `us-east-1`.
fn is_region(text: &str) -> bool {
    let text = text.strip_prefix("eusc-").unwrap_or(text);
    let parts: Vec<&str> = text.split('-').collect();
    let is_lower = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_lowercase());
    let (country, special, direction, number) = match parts[..] {
        [country, direction, number] => (country, "gov", direction, number),
        [country, special, direction, number] => (country, special, direction, number),
        _ => return false,
    };
    let is_special = special == "gov" || special.strip_prefix("iso").is_some_and(|rest| rest.len() <= 1);
    country.len() == 2
        && is_lower(country)
        && is_special
        && is_lower(direction)
        && matches!(number.as_bytes(), [b'0'..=b'9'])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use stator_dynamodb_model::api::ApiError;

    #[test]
    fn validators_accept_only_well_formed_variable_names_regions_and_arns() {
        for (matches, good, bad) in [
            (is_variable_name as fn(&str) -> bool, "AB_1", "A"),
            (is_variable_name, "Ab", "1B"),
            (is_region, "us-east-1", "us-east-12"),
            (is_region, "us-gov-west-1", "foo"),
            (is_region, "us-isob-east-1", "us-x-east-1"),
            (is_arn, "arn:aws:dynamodb:home:123456789012:table/t", "arn:aws"),
        ] {
            assert!(matches(good), "{good}");
            assert!(!matches(bad), "{bad}");
        }
    }

    #[test]
    fn function_reference_parses_names_partial_arns_and_full_arns() {
        for (text, expected) in [
            ("f", Some(("f", None))),
            ("f:live", Some(("f", Some("live")))),
            ("f:$LATEST", Some(("f", Some("$LATEST")))),
            ("function:f", Some(("f", None))),
            ("function", Some(("function", None))),
            ("123456789012:f", Some(("f", None))),
            ("123456789012:function:f:7", Some(("f", Some("7")))),
            ("us-east-1:123456789012:function:f", Some(("f", None))),
            ("arn:aws:lambda:us-east-1:123456789012:function:f", Some(("f", None))),
            ("arn:aws:lambda:us-east-1:123456789012:function:f:$LATEST", Some(("f", Some("$LATEST")))),
            ("arn:aws-cn:lambda:cn-north-1:123456789012:function:f_-1:a", Some(("f_-1", Some("a")))),
            ("arn:aws:sqs:us-east-1:123456789012:f", None),
            ("a:b:c", None),
            ("f:", None),
            ("a.b:$LATEST.PUBLISHED", Some(("a.b", Some("$LATEST.PUBLISHED")))),
            ("f:a.b", None),
            ("f:$OTHER", None),
            ("", None),
            ("../f", None),
            ("a b", None),
        ] {
            let found = FunctionReference::parse(text);
            let actual = found.as_ref().map(|found| (found.name.as_str(), found.qualifier.as_deref()));
            assert_eq!(actual, expected, "{text}");
        }
    }

    #[test]
    fn conflicting_qualifiers_and_overlong_names_are_rejected() {
        let with =
            |name: &str, qualifier| FunctionReference::with_qualifier(name, qualifier).map(|found| found.qualifier);
        assert_eq!(with("f:a", Some("a")), Ok(Some("a".to_owned())));
        assert_eq!(with("f", Some("a")), Ok(Some("a".to_owned())));
        assert_eq!(with("f", None), Ok(None));
        assert!(matches!(with("f:a", Some("b")), Err(LambdaError::InvalidParameterValue(_))));
        assert!(matches!(with(&"f".repeat(65), None), Err(LambdaError::Shared(ApiError::Validation(_)))));
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_text_yields_a_valid_name_or_none(text in ".{0,80}") {
            if let Some(found) = FunctionReference::parse(&text) {
                prop_assert!(is_dotted_word(&found.name));
                prop_assert!(text.contains(&found.name));
            }
        }
    }

    #[test]
    fn function_arn_parses_if_the_region_has_a_name_that_aws_does_not_use() {
        let reference = FunctionReference::parse("arn:aws:lambda:home:000000000000:function:f:live").unwrap();
        assert_eq!((reference.region.as_deref(), reference.name.as_str()), (Some("home"), "f"));
    }
}
