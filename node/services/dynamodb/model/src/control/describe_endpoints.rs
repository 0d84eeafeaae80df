//! The DescribeEndpoints operation.

use crate::api::ApiError;
use stator_aws::{
    reader::{self, Structure},
    render::{self, List, Object},
};

static INPUT: Structure = Structure { name: "DescribeEndpointsRequest", members: &[] };

/// How long clients may cache the endpoint: one day, as in DynamoDB.
const CACHE_MINUTES: u64 = 1_440;

/// A validated DescribeEndpoints request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DescribeEndpoints;

impl DescribeEndpoints {
    /// Parses and validates a DescribeEndpoints request body.
    pub fn parse(body: &[u8]) -> Result<DescribeEndpoints, ApiError> {
        reader::read(body, &INPUT)?;
        Ok(DescribeEndpoints)
    }

    /// Writes the response body. `address` is the `Host` header of the client's request.
    pub fn render(&self, address: &str, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        let mut list = List::begin(body.member("Endpoints"));
        let mut endpoint = Object::begin(list.element());
        render::string(address, endpoint.member("Address"));
        render::integer(CACHE_MINUTES, endpoint.member("CachePeriodInMinutes"));
        endpoint.end();
        list.end();
        body.end();
    }
}
