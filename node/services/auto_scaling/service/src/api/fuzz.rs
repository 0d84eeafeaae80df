//! Entry point for fuzzing: parses any request of this crate.

use crate::api::{DescribeReplicaAutoScaling, Operation, UpdateReplicaAutoScaling};
use stator_aws::arn::Owner;
use stator_dynamodb_model::api::{ApiError, Operation as DynamoDbOperation};

/// Parses and validates a request. The operations of other crates fail with [`ApiError::UnknownOperation`].
pub fn parse_any(target: &str, body: &[u8]) -> Result<(), ApiError> {
    if let Some(operation) = Operation::from_target(target) {
        return operation.plan(body, &Owner::new("us-east-1", "000000000000")).map(drop);
    }
    match DynamoDbOperation::from_target(target)? {
        DynamoDbOperation::DescribeTableReplicaAutoScaling => DescribeReplicaAutoScaling::parse(body).map(drop),
        DynamoDbOperation::UpdateTableReplicaAutoScaling => UpdateReplicaAutoScaling::parse(body).map(drop),
        _ => Err(ApiError::UnknownOperation),
    }
}
