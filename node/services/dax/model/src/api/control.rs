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

pub use crate::api::generated::Operation;
pub use faults::DaxFault;

use crate::state::{DaxChange, DaxResources};
use stator_aws::{
    arn::Owner,
    model::{Input, ToJson},
    pagination::{self, OffsetPage},
};
use stator_catalog::Catalog;
use stator_item::NodeId;
use std::net::SocketAddr;

/// The maximum and default number of results in a response.
const RESULTS_MAX: usize = 100;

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
        self.catalog.section::<DaxResources>()
    }
}

/// The result of validating a DAX management request: an immediate reply, or a catalog change to apply first.
pub enum PlanOutcome {
    /// The request changes nothing, and this is its response body.
    Reply(Vec<u8>),
    /// A catalog change to apply, and the function to call afterwards.
    Change(Box<DaxChange>, DeferredReply),
}

/// Builds a response body from the updated catalog. Fails if another request has deleted the resource since the change.
pub type DeferredReply = Box<dyn FnOnce(&View<'_>) -> Result<Vec<u8>, DaxFault> + Send>;

type PlanResult = Result<PlanOutcome, DaxFault>;

impl Operation {
    /// Validates a request and returns its reply or the catalog change that it requires.
    pub fn plan(self, body: &[u8], view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
        match self {
            Operation::CreateCluster => clusters::create(Input::parse(body)?, view),
            Operation::CreateParameterGroup => groups::create_parameter_group(Input::parse(body)?),
            Operation::CreateSubnetGroup => groups::create_subnet_group(Input::parse(body)?),
            Operation::DecreaseReplicationFactor => clusters::decrease(Input::parse(body)?, view),
            Operation::DeleteCluster => clusters::delete(Input::parse(body)?, view),
            Operation::DeleteParameterGroup => groups::delete_parameter_group(Input::parse(body)?),
            Operation::DeleteSubnetGroup => groups::delete_subnet_group(Input::parse(body)?),
            Operation::DescribeClusters => clusters::describe(Input::parse(body)?, view),
            Operation::DescribeDefaultParameters => groups::describe_default_parameters(Input::parse(body)?),
            Operation::DescribeEvents => events::describe(Input::parse(body)?, view),
            Operation::DescribeParameterGroups => groups::describe_parameter_groups(Input::parse(body)?, view),
            Operation::DescribeParameters => groups::describe_parameters(Input::parse(body)?, view),
            Operation::DescribeSubnetGroups => groups::describe_subnet_groups(Input::parse(body)?, view),
            Operation::IncreaseReplicationFactor => clusters::increase(Input::parse(body)?, view),
            Operation::ListTags => tags::list(Input::parse(body)?, view),
            Operation::RebootNode => clusters::reboot(Input::parse(body)?, view),
            Operation::TagResource => tags::tag(Input::parse(body)?, view),
            Operation::UntagResource => tags::untag(Input::parse(body)?, view),
            Operation::UpdateCluster => clusters::update(Input::parse(body)?),
            Operation::UpdateParameterGroup => groups::update_parameter_group(Input::parse(body)?),
            Operation::UpdateSubnetGroup => groups::update_subnet_group(Input::parse(body)?),
        }
    }
}

fn reply(response: impl ToJson) -> PlanResult {
    Ok(PlanOutcome::Reply(response.to_json()))
}

fn change<T: ToJson>(
    change: DaxChange,
    response: impl FnOnce(&View<'_>) -> Result<T, DaxFault> + Send + 'static,
) -> PlanResult {
    Ok(PlanOutcome::Change(Box::new(change), Box::new(|view| Ok(response(view)?.to_json()))))
}

/// Returns the page that a request's `NextToken` and `MaxResults` select.
fn page(token: Option<String>, max_results: Option<u64>) -> Result<OffsetPage, DaxFault> {
    OffsetPage::new(token.as_deref(), pagination::limit(max_results, RESULTS_MAX))
        .ok_or_else(|| DaxFault::invalid("The specified NextToken is invalid."))
}
