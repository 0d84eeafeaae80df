//! Selects the request parameters that the audit log records: no message, no token, and of a URL only its origin.

use serde_json::{Map, Value, json};
use stator_audit::truncate_text;
use stator_aws::{query::Parameters, rest};
use stator_gateway::parameter_name;
use stator_sns_model::api::{
    generated::{AddPermissionInput, CreateTopicInput, SubscribeInput, TagResourceRequest, UntagResourceRequest},
    webhook_url::WebhookUrl,
};

/// The recorded parameters that have a single value, separated by blanks.
const RECORDED: &str = "AttributeName AuthenticateOnUnsubscribe Label MaxNumberOfMessages Name Protocol ResourceArn \
    SubscriptionArn TargetArn TopicArn";
/// The most recorded elements of a list or a map.
const ELEMENTS_MAX: usize = 50;

/// Returns the `requestParameters` of a request's audit event.
pub(super) fn parameters(query: &str, body: &[u8]) -> Map<String, Value> {
    let (mut recorded, form) = (Map::new(), std::str::from_utf8(body).unwrap_or_default());
    let Ok(parsed) = Parameters::parse(query, body) else { return recorded };
    for (name, value) in rest::query(query).into_iter().chain(rest::query(form)) {
        let value = match name.as_str() {
            "AttributeValue" => document(&value),
            "Endpoint" if value.starts_with("arn:") => truncate_text(&value).into(),
            "Endpoint" => WebhookUrl::parse(&value).map_or(Value::Null, |url| url.origin().into()),
            _ if RECORDED.split(' ').any(|known| known == name) => truncate_text(&value).into(),
            _ => continue,
        };
        recorded.insert(parameter_name(&name), value);
    }
    let created = parsed.input::<CreateTopicInput>().unwrap_or_default();
    if let Some(all) = created.attributes.or_else(|| parsed.input::<SubscribeInput>().ok()?.attributes) {
        let all = all.iter().take(ELEMENTS_MAX).map(|(name, value)| (truncate_text(name).to_owned(), document(value)));
        recorded.insert("attributes".to_owned(), all.collect());
    }
    if let Some(tags) = created.tags.or_else(|| Some(parsed.input::<TagResourceRequest>().ok()?.tags)) {
        let tags = tags.iter().take(ELEMENTS_MAX).map(|tag| json!({ "key": tag.key, "value": tag.value }));
        recorded.insert("tags".to_owned(), tags.collect());
    }
    let list =
        |texts: Vec<String>| -> Value { texts.iter().take(ELEMENTS_MAX).map(|text| truncate_text(text)).collect() };
    if let Ok(UntagResourceRequest { tag_keys, .. }) = parsed.input() {
        recorded.insert("tagKeys".to_owned(), list(tag_keys));
    }
    if let Ok(AddPermissionInput { action_name, aws_account_id, .. }) = parsed.input() {
        recorded
            .extend([("actionName".to_owned(), list(action_name)), ("aWSAccountId".to_owned(), list(aws_account_id))]);
    }
    recorded
}

/// Returns the value of an attribute, which may be as long as a policy.
fn document(text: &str) -> Value {
    text.chars().take(stator_policy::POLICY_BYTES_MAX).collect::<String>().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_tokens_and_secrets_in_urls_are_left_out() {
        let body = b"TopicArn=t&Protocol=https&Endpoint=https://a:secret@b/secret&Message=secret&Subject=secret\
            &Attributes.entry.1.key=k&Attributes.entry.1.value=v";
        let expected =
            json!({ "topicArn": "t", "protocol": "https", "endpoint": "https://b", "attributes": { "k": "v" } });
        assert_eq!(Value::from(parameters("Token=secret", body)), expected);
    }
}
