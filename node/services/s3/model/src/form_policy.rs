//! The policy of a POST form, which says what the form's holder may upload.
//!
//! Source: Amazon S3 API Reference, "POST Policy".

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::Value;
use stator_aws::{Error, ErrorResponse};
use std::{collections::BTreeMap, ops::RangeInclusive};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The fields that need no condition, besides `x-ignore-*`.
const EXEMPT: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];

/// A form's fields by lowercase name.
pub type Fields = BTreeMap<String, String>;

struct Condition {
    /// The field's lowercase name.
    field: String,
    is_prefix: bool,
    value: String,
}

impl Condition {
    fn holds(&self, sent: &str) -> bool {
        match self.is_prefix {
            // Browsers use the last type in a list, so `image/png,text/html` must not pass as an image.
            true if self.field == "content-type" => sent.split(',').all(|one| one.trim().starts_with(&self.value)),
            true => sent.starts_with(&self.value),
            false => sent == self.value,
        }
    }
}

/// A parsed policy.
pub struct FormPolicy {
    expires_ms: i128,
    conditions: Vec<Condition>,
    /// The allowed sizes of the file, in bytes.
    pub sizes: RangeInclusive<u64>,
}

fn invalid(reason: &str) -> ErrorResponse {
    ErrorResponse::new(400, "InvalidPolicyDocument", format!("Invalid Policy: {reason}."))
}

impl FormPolicy {
    /// Parses the field `policy`, which is JSON in Base64. Fails with `InvalidPolicyDocument`.
    pub fn parse(encoded: &str) -> Result<FormPolicy, ErrorResponse> {
        let json = BASE64_STANDARD.decode(encoded.replace(['\r', '\n'], "")).ok();
        let json = json.and_then(|json| serde_json::from_slice::<Value>(&json).ok());
        let json = json.ok_or_else(|| invalid("it must be JSON in Base64"))?;
        let expiration = json["expiration"].as_str().and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok());
        let expiration = expiration.ok_or_else(|| invalid("it needs an expiration such as 2030-01-31T12:00:00Z"))?;
        let expires_ms = expiration.unix_timestamp_nanos() / 1_000_000;
        let mut policy = FormPolicy { expires_ms, conditions: Vec::new(), sizes: 0..=u64::MAX };
        for condition in json["conditions"].as_array().ok_or_else(|| invalid("it needs a list of conditions"))? {
            policy.add(condition).ok_or_else(|| invalid(&format!("{:.200} is no condition", condition.to_string())))?;
        }
        Ok(policy)
    }

    fn add(&mut self, condition: &Value) -> Option<()> {
        let mut push = |field: &str, is_prefix, value: &Value| {
            let value = value.as_str().map(str::to_owned).or_else(|| value.as_u64().map(|value| value.to_string()))?;
            self.conditions.push(Condition { field: field.to_ascii_lowercase(), is_prefix, value });
            Some(())
        };
        if let Some(members) = condition.as_object() {
            return members.iter().try_for_each(|(field, value)| push(field, false, value));
        }
        let [operator, first, second] = condition.as_array()?.as_slice() else { return None };
        let size = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
        match operator.as_str()?.to_ascii_lowercase().as_str() {
            "eq" => push(first.as_str()?.strip_prefix('$')?, false, second),
            "starts-with" => push(first.as_str()?.strip_prefix('$')?, true, second),
            "content-length-range" => {
                self.sizes = size(first)?.max(*self.sizes.start())..=size(second)?.min(*self.sizes.end());
                Some(())
            }
            _ => None,
        }
    }

    /// Fails with `AccessDenied` unless the policy is unexpired, all conditions hold, and each field has a condition.
    /// `fields` must have `bucket`. A missing field counts as empty.
    pub fn check(&self, fields: &Fields, now_ms: u64) -> Result<(), Error> {
        let denied = |reason: String| Err(Error::AccessDenied(format!("Invalid according to Policy: {reason}")));
        if self.expires_ms < i128::from(now_ms) {
            return denied("Policy expired.".to_owned());
        }
        let fails = |condition: &&Condition| !condition.holds(fields.get(&condition.field).map_or("", String::as_str));
        if let Some(Condition { field, is_prefix, value }) = self.conditions.iter().find(fails) {
            let operator = if *is_prefix { "starts-with" } else { "eq" };
            return denied(format!("Policy Condition failed: [\"{operator}\", \"${field}\", \"{value}\"]"));
        }
        let is_exempt = |name: &str| EXEMPT.contains(&name) || name.starts_with("x-ignore-");
        let has_condition = |name: &str| self.conditions.iter().any(|condition| condition.field == name);
        match fields.keys().find(|name| !is_exempt(name) && !has_condition(name)) {
            Some(name) => denied(format!("Extra input fields: {name}")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(conditions: Value) -> Result<FormPolicy, ErrorResponse> {
        let document = json!({ "expiration": "1970-01-01T00:00:01.000Z", "conditions": conditions });
        FormPolicy::parse(&BASE64_STANDARD.encode(document.to_string()))
    }

    #[test]
    fn check_needs_each_condition_to_hold_and_each_field_to_have_one() {
        let policy = parse(json!([{ "bucket": "b" }, ["starts-with", "$Content-Type", "image/"]])).unwrap();
        let passes = |(name, value), now_ms| {
            let fields = [("bucket", "b"), ("content-type", "image/png"), (name, value)];
            policy.check(&fields.into_iter().map(|(name, value)| (name.into(), value.into())).collect(), now_ms).is_ok()
        };
        assert!(passes(("x-ignore-a", "1"), 1_000) && !passes(("x-ignore-a", "1"), 1_001));
        for field in [("bucket", "b2"), ("content-type", ""), ("content-type", "image/png,text/html"), ("acl", "")] {
            assert!(!passes(field, 0), "{field:?}");
        }
    }

    #[test]
    fn parse_intersects_size_ranges_and_refuses_unknown_conditions() {
        let ranges = json!([["content-length-range", 2, "9"], ["content-length-range", 0, 7]]);
        assert_eq!(parse(ranges).unwrap().sizes, 2..=7);
        for condition in [json!(["in", "$key", "a"]), json!(["eq", "key", "a"]), json!({ "key": null }), json!("a")] {
            assert!(parse(json!([condition])).is_err(), "{condition}");
        }
    }
}
