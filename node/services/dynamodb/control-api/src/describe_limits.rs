//! The DescribeLimits operation.

use stator_aws::reader::{self, Structure};
use stator_aws::render::{self, Object};
use stator_catalog::TABLE_UNITS_MAX;
use stator_dynamodb_api::ApiError;

static INPUT: Structure = Structure { name: "DescribeLimitsInput", members: &[] };

/// DynamoDB's default capacity quota per account. Stator reports it but does not enforce it.
const ACCOUNT_UNITS_MAX: u64 = 80_000;

/// A validated DescribeLimits request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DescribeLimits;

impl DescribeLimits {
    /// Parses and validates a DescribeLimits request body.
    pub fn parse(body: &[u8]) -> Result<DescribeLimits, ApiError> {
        reader::read(body, &INPUT)?;
        Ok(DescribeLimits)
    }

    /// Writes the response body, with the capacity limits per account and per table.
    pub fn render(&self, out: &mut Vec<u8>) {
        let mut body = Object::begin(out);
        render::integer(ACCOUNT_UNITS_MAX, body.member("AccountMaxReadCapacityUnits"));
        render::integer(ACCOUNT_UNITS_MAX, body.member("AccountMaxWriteCapacityUnits"));
        render::integer(TABLE_UNITS_MAX, body.member("TableMaxReadCapacityUnits"));
        render::integer(TABLE_UNITS_MAX, body.member("TableMaxWriteCapacityUnits"));
        body.end();
    }
}
