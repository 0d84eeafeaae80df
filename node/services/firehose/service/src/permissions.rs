//! The permissions of a delivery stream's roles. They are checked when they are configured, and for each object.
//! Source: Amazon Data Firehose Developer Guide, "Controlling access with Amazon Data Firehose".
//!
//! The errors are messages for the client. Terraform retries on their words "unable to assume role" and "is not
//! authorized to", because it may create a role's policy at the same time as the delivery stream.

use crate::{
    owner,
    state::{DeliveryStream, stream_arn},
};
use stator_catalog::Catalog;
use stator_iam::{Identity, ServiceRole};
use stator_kinesis_model::state::Stream;
use stator_policy::Action;
use stator_s3_model::state::NamedResource;

pub(crate) const PRINCIPAL: &str = "firehose.amazonaws.com";
const KINESIS_ACTIONS: [&str; 3] = ["DescribeStream", "GetShardIterator", "GetRecords"];

/// Decides for the roles of one delivery stream.
pub(crate) struct Roles<'a> {
    pub catalog: &'a Catalog,
    pub stream: &'a DeliveryStream,
    pub now_ms: u64,
}

impl Roles<'_> {
    /// Checks that a role may read a Kinesis stream.
    pub fn authorize_read(&self, role_arn: &str, source: &Stream) -> Result<(), String> {
        let session = self.assume(role_arn)?;
        KINESIS_ACTIONS.into_iter().try_for_each(|name| {
            session.authorize_on(self.catalog, Action { service: "kinesis", name }, source, &(), self.now_ms)
        })
    }

    /// Checks that the destination's role may write an object. The node writes it with its own credentials.
    pub fn authorize_write(&self, bucket: &str, key: &str) -> Result<(), String> {
        let (action, object) = (Action { service: "s3", name: "PutObject" }, NamedResource::object(bucket, key));
        self.assume(&self.stream.destination.role_arn)?.authorize_on(self.catalog, action, &object, &(), self.now_ms)
    }

    fn assume(&self, role_arn: &str) -> Result<Identity, String> {
        let Roles { catalog, stream, now_ms } = *self;
        let role = ServiceRole { service: PRINCIPAL, source_arn: &stream_arn(&owner(catalog), &stream.name), role_arn };
        role.assume(catalog, &stream.name, now_ms).map_err(|_| {
            format!("Firehose is unable to assume role {role_arn}. Check that it exists and trusts {PRINCIPAL}.")
        })
    }
}
