//! Reads the resource-based policy and the tags of a resource through its service's API.

use super::{PAGES_MAX, too_many_pages};
use crate::{
    common::connection::dynamodb::{DynamoDb, Refusal},
    output,
};
use serde::Deserialize;
use serde_json::{Value, json};
use stator_aws::arn::Arn;
use stator_iam_model::tools::{ResourceState, table_and_policy_holder};
use stator_server::error::ServerError;
use std::collections::BTreeMap;

/// Fails if the resource may have a policy that cannot be read, because the explanation could then be wrong.
pub(super) async fn read(client: &mut DynamoDb, resource: &str) -> Result<ResourceState, ServerError> {
    let Some(arn) = Arn::parse(resource).filter(|arn| arn.resource != "*") else { return Ok(ResourceState::default()) };
    match read_existing(client, resource, arn).await {
        // The clients of these services report only the message.
        Err(ServerError::Administration(message))
            if ["does not exist", "not found"].iter().any(|it| message.contains(it)) =>
        {
            Ok(missing(resource))
        }
        outcome => outcome,
    }
}

fn missing(resource: &str) -> ResourceState {
    output::warning(&format!("{resource} does not exist, so it has no resource policy and no tags"));
    ResourceState::default()
}

async fn read_existing(client: &mut DynamoDb, resource: &str, arn: Arn<'_>) -> Result<ResourceState, ServerError> {
    let text = |value: &Value| value.as_str().filter(|text| !["", "{}"].contains(text)).map(str::to_owned);
    let (policy, tags) = match arn.service {
        "dynamodb" => return read_table(client, resource).await,
        "sqs" => {
            let sqs = client.json_client("sqs", "AmazonSQS");
            let request = json!({ "QueueUrl": arn.resource, "AttributeNames": ["Policy"] });
            let policy = text(&sqs.call("GetQueueAttributes", &request).await?["Attributes"]["Policy"]);
            (policy, tags_of(&sqs.call("ListQueueTags", &json!({ "QueueUrl": arn.resource })).await?["Tags"]))
        }
        "kinesis" => {
            let (kinesis, request) =
                (client.json_client("kinesis", "Kinesis_20131202"), json!({ "ResourceARN": resource }));
            let policy = text(&kinesis.call("GetResourcePolicy", &request).await?["Policy"]);
            (policy, tags_of(&kinesis.call("ListTagsForResource", &request).await?["Tags"]))
        }
        "lambda" if arn.resource.starts_with("function:") => {
            let (lambda, name) = (client.rest_client("lambda"), arn.resource.trim_start_matches("function:"));
            let path = format!("/2015-03-31/functions/{}", name.replace(':', "%3A").replace('$', "%24"));
            let policy = lambda.get(&format!("{path}/policy"), "").await?.and_then(|reply| text(&reply["Policy"]));
            (policy, tags_of(&lambda.get(&path, "").await?.unwrap_or_default()["Tags"]))
        }
        "sns" => return read_topic(client, resource).await,
        "execute-api" => {
            let (gateway, mut parts) = (client.rest_client("apigateway"), arn.resource.split('/'));
            let (id, stage) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default().replace('$', "%24"));
            let mut path = format!("/restapis/{id}");
            let mut api = gateway.get(&path, "").await?;
            if api.is_none() {
                path = format!("/v2/apis/{id}");
                api = gateway.get(&path, "").await?;
            }
            let api = api.unwrap_or_default();
            if text(&api["policy"]).is_some() {
                let reason =
                    "the API has a resource policy, which this command cannot evaluate: send the request instead";
                return Err(ServerError::Administration(reason.to_owned()));
            }
            let mut tags = tags_of(&api["tags"]);
            if !["", "*"].contains(&stage.as_str()) {
                tags.extend(tags_of(
                    &gateway.get(&format!("{path}/stages/{stage}"), "").await?.unwrap_or_default()["tags"],
                ));
            }
            (None, tags)
        }
        _ => (None, BTreeMap::new()),
    };
    Ok(ResourceState { policy, tags })
}

/// Converts a map of tags, or a list with `Key` and `Value`.
fn tags_of(tags: &Value) -> BTreeMap<String, String> {
    let listed = tags.as_array().into_iter().flatten().map(|tag| (tag["Key"].as_str(), &tag["Value"]));
    let mapped = tags.as_object().into_iter().flatten().map(|(key, value)| (Some(key.as_str()), value));
    listed.chain(mapped).filter_map(|(key, value)| Some((key?.to_owned(), value.as_str()?.to_owned()))).collect()
}

async fn read_topic(client: &DynamoDb, arn: &str) -> Result<ResourceState, ServerError> {
    #[derive(Deserialize)]
    struct Reply {
        #[serde(rename = "GetTopicAttributesResult", alias = "ListTagsForResourceResult")]
        result: Contents,
    }
    #[derive(Deserialize)]
    struct Contents {
        #[serde(rename = "Attributes", alias = "Tags")]
        list: List,
    }
    #[derive(Deserialize)]
    struct List {
        #[serde(default, alias = "member")]
        entry: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        #[serde(alias = "Key")]
        key: String,
        #[serde(default, alias = "Value")]
        value: String,
    }
    let (sns, arn) = (client.rest_client("sns"), arn.replace(':', "%3A"));
    let get = async |query: String| {
        let reply = sns.get_xml::<Reply>("/", &format!("{query}&Version=2010-03-31")).await?.into_body();
        Ok::<_, ServerError>(BTreeMap::from_iter(reply.result.list.entry.into_iter().map(|one| (one.key, one.value))))
    };
    let policy = get(format!("Action=GetTopicAttributes&TopicArn={arn}")).await?.remove("Policy");
    Ok(ResourceState { policy, tags: get(format!("Action=ListTagsForResource&ResourceArn={arn}")).await? })
}

/// Reads the policy and tags of a table, index or stream. A missing one has none.
async fn read_table(dynamodb: &mut DynamoDb, resource: &str) -> Result<ResourceState, ServerError> {
    let mut state = ResourceState::default();
    let Some((table, policy_holder)) = table_and_policy_holder(resource) else { return Ok(state) };
    let reply = dynamodb.call("GetResourcePolicy", json!({ "ResourceArn": policy_holder }).to_string()).await;
    if reply.as_ref().is_err_and(|refusal| refusal.name == "ResourceNotFoundException") {
        return Ok(missing(policy_holder));
    }
    state.policy = match reply {
        Err(refusal) if refusal.name == "PolicyNotFoundException" => None,
        reply => reply.map_err(unreadable)?["Policy"].as_str().map(str::to_owned),
    };
    let mut request = json!({ "ResourceArn": table });
    for _ in 0..PAGES_MAX {
        let page = dynamodb.call("ListTagsOfResource", request.to_string()).await.map_err(unreadable)?;
        state.tags.extend(tags_of(&page["Tags"]));
        if page["NextToken"].is_null() {
            return Ok(state);
        }
        request["NextToken"] = page["NextToken"].clone();
    }
    Err(too_many_pages())
}

fn unreadable(refusal: Refusal) -> ServerError {
    ServerError::Administration(format!("cannot read the table's resource policy and tags: {}", refusal.message))
}
