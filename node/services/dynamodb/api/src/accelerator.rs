//! The management API of Amazon DynamoDB Accelerator (DAX), which creates and describes clusters (JSON 1.1,
//! `AmazonDAXV3.*`).
//!
//! In Stator, a DAX cluster is only a name for the nodes that serve DAX clients. Each operation is a pure function of
//! its input and the current state ([`View`]). It returns either a reply, or a catalog change and the reply to build
//! once the change is applied.
//!
//! Source: the service model `2017-04-19`, and the "Amazon DynamoDB Accelerator" part of the DynamoDB developer guide.

mod clusters;
mod events;
mod faults;
mod groups;
mod tags;
#[cfg(test)]
mod tests;

pub use faults::DaxFault;

use crate::{
    arn::Owner,
    error_table::ApiError,
    reader::{self, Member, Members, Shape, StringRule, Structure},
};
use serde_json::Value;
use stator_catalog::{AcceleratorView, Catalog, DaxChange, DaxResources};
use stator_item::NodeId;
use std::net::SocketAddr;

/// Prefix of the `X-Amz-Target` header of DAX management requests.
const TARGET_PREFIX: &str = "AmazonDAXV3.";
const RESULTS_MAX: usize = 100;

const TEXT: Shape = Shape::String(StringRule::Length(0, 1_024));
const GROUP_NAME: Shape = Shape::String(StringRule::Length(1, 255));
const MAX_RESULTS: Member = Member::optional("MaxResults", &Shape::Integer { min: Some(20), max: Some(100) });
const NEXT_TOKEN: Member = Member::optional("NextToken", &TEXT);

/// Returns whether an `X-Amz-Target` header addresses the DAX management API, even with an unknown operation.
pub fn targets_dax(target: &[u8]) -> bool {
    target.starts_with(TARGET_PREFIX.as_bytes())
}

/// The cluster state that DAX management operations read.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The catalog, which stores DAX clusters, parameter groups and subnet groups.
    pub catalog: &'a Catalog,
    /// Region and account to use in ARNs.
    pub owner: &'a Owner,
    /// The nodes that serve DAX clients, with their addresses, sorted by node id.
    pub serving: &'a [(NodeId, SocketAddr)],
    /// Whether the nodes serve DAX clients over TLS.
    pub is_secure: bool,
    /// Current time in milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl<'a> View<'a> {
    fn resources(&self) -> &'a DaxResources {
        AcceleratorView(self.catalog).dax()
    }
}

/// The result of validating a DAX management request: an immediate reply, or a catalog change to apply first.
#[derive(Clone, PartialEq, Debug)]
pub enum PlanOutcome {
    /// The request changes nothing, and this is its response body.
    Reply(Value),
    /// A catalog change to apply. Afterwards, [`DeferredReply::reply`] builds the response from the updated catalog.
    Change(Box<DaxChange>, DeferredReply),
}

/// Names the resource to describe in the response, once the catalog change has been applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DeferredReply {
    /// Describe the cluster with this name.
    Cluster(String),
    /// List the tags of the cluster with this name.
    Tags(String),
    /// Describe the parameter group with this name.
    ParameterGroup(String),
    /// Describe the subnet group with this name.
    SubnetGroup(String),
    /// The response for a deleted cluster or group, built before the deletion.
    Deleted(Value),
}

impl DeferredReply {
    /// Builds the response body from the updated catalog.
    ///
    /// # Errors
    ///
    /// Fails if another request has deleted the resource since the change.
    pub fn reply(&self, view: &View<'_>) -> Result<Value, DaxFault> {
        match self {
            DeferredReply::Cluster(name) => clusters::reply(name, view),
            DeferredReply::Tags(cluster) => tags::reply(cluster, view),
            DeferredReply::ParameterGroup(name) => groups::parameter_group_reply(name, view),
            DeferredReply::SubnetGroup(name) => groups::subnet_group_reply(name, view),
            DeferredReply::Deleted(reply) => Ok(reply.clone()),
        }
    }
}

type Plan = fn(Members<'_>, &View<'_>) -> Result<PlanOutcome, DaxFault>;

/// A DAX management operation: its input shape and its handler.
#[derive(Debug)]
pub struct Operation {
    input: &'static Structure,
    plan: Plan,
}

static OPERATIONS: [Operation; 21] = [
    Operation { input: &clusters::CREATE, plan: clusters::create },
    Operation { input: &clusters::DECREASE, plan: clusters::decrease },
    Operation { input: &clusters::DELETE, plan: clusters::delete },
    Operation { input: &clusters::DESCRIBE, plan: clusters::describe },
    Operation { input: &clusters::INCREASE, plan: clusters::increase },
    Operation { input: &clusters::REBOOT, plan: clusters::reboot },
    Operation { input: &clusters::UPDATE, plan: clusters::update },
    Operation { input: &events::DESCRIBE, plan: events::describe },
    Operation { input: &groups::CREATE_PARAMETER_GROUP, plan: groups::create_parameter_group },
    Operation { input: &groups::CREATE_SUBNET_GROUP, plan: groups::create_subnet_group },
    Operation { input: &groups::DELETE_PARAMETER_GROUP, plan: groups::delete_parameter_group },
    Operation { input: &groups::DELETE_SUBNET_GROUP, plan: groups::delete_subnet_group },
    Operation { input: &groups::DESCRIBE_DEFAULT_PARAMETERS, plan: groups::describe_default_parameters },
    Operation { input: &groups::DESCRIBE_PARAMETER_GROUPS, plan: groups::describe_parameter_groups },
    Operation { input: &groups::DESCRIBE_PARAMETERS, plan: groups::describe_parameters },
    Operation { input: &groups::DESCRIBE_SUBNET_GROUPS, plan: groups::describe_subnet_groups },
    Operation { input: &groups::UPDATE_PARAMETER_GROUP, plan: groups::update_parameter_group },
    Operation { input: &groups::UPDATE_SUBNET_GROUP, plan: groups::update_subnet_group },
    Operation { input: &tags::LIST, plan: tags::list },
    Operation { input: &tags::TAG, plan: tags::tag },
    Operation { input: &tags::UNTAG, plan: tags::untag },
];

impl Operation {
    /// Returns the operation that an `X-Amz-Target` header names.
    pub fn from_target(target: &str) -> Option<&'static Operation> {
        let name = target.strip_prefix(TARGET_PREFIX)?;
        OPERATIONS.iter().find(|operation| operation.name() == name)
    }

    /// Returns the operation's name as it appears in `X-Amz-Target`.
    pub fn name(&self) -> &'static str {
        self.input.name.strip_suffix("Request").unwrap_or(self.input.name)
    }

    /// Validates a request and returns its reply or the catalog change that it requires.
    pub fn plan(&self, body: &[u8], view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
        (self.plan)(reader::read(body, self.input)?.members(), view)
    }
}

fn change(change: DaxChange, deferred: DeferredReply) -> Result<PlanOutcome, DaxFault> {
    Ok(PlanOutcome::Change(Box::new(change), deferred))
}

fn text(members: Members<'_>, name: &str) -> String {
    members.text(name).unwrap_or_default().to_owned()
}

fn texts(members: Members<'_>, name: &str) -> Option<Vec<String>> {
    Some(members.list(name)?.iter().filter_map(|text| text.as_str()).map(str::to_owned).collect())
}

/// Replies with the requested page of `all`, in the response field `name`. `NextToken` is the index of the first
/// element that has not been returned yet.
fn page(members: Members<'_>, name: &str, all: Vec<Value>) -> Result<PlanOutcome, DaxFault> {
    let from = match members.text("NextToken") {
        None => 0,
        Some(token) => token.parse().map_err(|_| ApiError::validation("The specified NextToken is invalid."))?,
    };
    let limit = members.unsigned("MaxResults").and_then(|limit| usize::try_from(limit).ok()).unwrap_or(RESULTS_MAX);
    let next = all.len().saturating_sub(from) > limit;
    let elements = all.into_iter().skip(from).take(limit).collect();
    let mut reply = Value::Object([(name.to_owned(), Value::Array(elements))].into_iter().collect());
    if next {
        reply["NextToken"] = (from + limit).to_string().into();
    }
    Ok(PlanOutcome::Reply(reply))
}
