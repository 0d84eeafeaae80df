//! Tags of DAX clusters, and the cluster ARNs that tag requests use.

use super::{DaxFault, DeferredReply, NEXT_TOKEN, PlanOutcome, TEXT, View, change, clusters, page, texts};
use crate::{
    arn::Owner,
    error_table::ApiError,
    reader::{Member, Members, Shape, StringRule, Structure},
};
use serde_json::{Value, json};
use stator_catalog::{DaxChange, DaxUpdate};
use std::collections::BTreeMap;

const RESOURCE_NAME: Member = Member::required("ResourceName", &TEXT);
static KEY: Shape = Shape::String(StringRule::Length(1, 128));
static KEY_VALUE: Structure = Structure {
    name: "Tag",
    members: &[Member::required("Key", &KEY), Member::optional("Value", &Shape::String(StringRule::Length(0, 256)))],
};
pub(super) static TAGS: Shape = Shape::List { of: &Shape::Structure(&KEY_VALUE), min: 0, max: 200 };

pub(super) static TAG: Structure =
    Structure { name: "TagResourceRequest", members: &[RESOURCE_NAME, Member::required("Tags", &TAGS)] };

pub(super) static UNTAG: Structure = Structure {
    name: "UntagResourceRequest",
    members: &[RESOURCE_NAME, Member::required("TagKeys", &Shape::List { of: &KEY, min: 0, max: 200 })],
};

pub(super) static LIST: Structure = Structure { name: "ListTagsRequest", members: &[RESOURCE_NAME, NEXT_TOKEN] };

/// Returns a cluster's ARN, such as `arn:aws:dax:us-east-1:000000000000:cache/name`.
pub(super) fn arn(cluster: &str, owner: &Owner) -> String {
    format!("arn:aws:dax:{}:{}:cache/{cluster}", owner.region, owner.account_id)
}

/// Reads the request's `Tags` field. Rejects duplicate keys and keys that start with `aws:`.
pub(super) fn read_tags(members: Members<'_>) -> Result<BTreeMap<String, String>, DaxFault> {
    let mut tags = BTreeMap::new();
    for tag in members.list("Tags").unwrap_or_default().iter().filter_map(Members::of) {
        let (key, value) = (tag.text("Key").unwrap_or_default(), tag.text("Value").unwrap_or_default());
        if key.starts_with("aws:") {
            return Err(ApiError::Validation(format!("The tag key '{key}' must not start with aws:")).into());
        }
        if tags.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(ApiError::Validation(format!("The tag '{key}' is specified more than once")).into());
        }
    }
    Ok(tags)
}

pub(super) fn tag(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    plan_update(cluster(members, view)?, read_tags(members)?, Vec::new())
}

pub(super) fn untag(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    plan_update(cluster(members, view)?, BTreeMap::new(), texts(members, "TagKeys").unwrap_or_default())
}

pub(super) fn list(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    page(members, "Tags", tags_json(&cluster(members, view)?, view)?)
}

pub(super) fn reply(cluster: &str, view: &View<'_>) -> Result<Value, DaxFault> {
    Ok(json!({ "Tags": tags_json(cluster, view)? }))
}

fn plan_update(cluster: String, set: BTreeMap<String, String>, remove: Vec<String>) -> Result<PlanOutcome, DaxFault> {
    let update = DaxUpdate::Tags { set, remove };
    change(DaxChange::Update { name: cluster.clone(), update }, DeferredReply::Tags(cluster))
}

/// Returns the cluster name from the ARN in `ResourceName`.
fn cluster(members: Members<'_>, view: &View<'_>) -> Result<String, DaxFault> {
    let (given, own) = (members.text("ResourceName").unwrap_or_default(), arn("", view.owner));
    let name = given.strip_prefix(&own).filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| {
        DaxFault::InvalidArn(format!("{given} is not a cluster ARN of this account and region. Expected {own}NAME"))
    })?;
    Ok(name.to_ascii_lowercase())
}

fn tags_json(cluster: &str, view: &View<'_>) -> Result<Vec<Value>, DaxFault> {
    let cluster = clusters::find(cluster, view)?;
    Ok(cluster.tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect())
}
