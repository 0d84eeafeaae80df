//! The DescribeLimits operation.

use crate::api::ApiError;
use stator_aws::{
    reader::{self, Structure},
    render::{self, Object},
};

static INPUT: Structure = Structure { name: "DescribeLimitsInput", members: &[] };

/// The ratio of DynamoDB's default capacity quotas per account and per table. Stator reports the account's quota but
/// does not enforce it.
const ACCOUNT_QUOTA_RATIO: u64 = 2;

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
    pub fn render(&self, table_units_max: u64, out: &mut Vec<u8>) {
        let account_units_max = table_units_max.saturating_mul(ACCOUNT_QUOTA_RATIO);
        let mut body = Object::begin(out);
        render::integer(account_units_max, body.member("AccountMaxReadCapacityUnits"));
        render::integer(account_units_max, body.member("AccountMaxWriteCapacityUnits"));
        render::integer(table_units_max, body.member("TableMaxReadCapacityUnits"));
        render::integer(table_units_max, body.member("TableMaxWriteCapacityUnits"));
        body.end();
    }
}
