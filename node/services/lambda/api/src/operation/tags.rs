//! TagResource, UntagResource and ListTags.

use super::ChangeRequest;
use crate::{FunctionReference, LambdaError, generated::*};
use stator_aws::tags::Tags;
use stator_lambda_state::FunctionChangeKind;

/// Validates a TagResource request.
pub fn tag_resource(input: TagResourceRequest) -> Result<ChangeRequest, LambdaError> {
    let kind = FunctionChangeKind::ChangeTags { set: input.tags, remove: Vec::new() };
    Ok(ChangeRequest::new(tagged_function(&input.resource)?, kind))
}

/// Validates an UntagResource request.
pub fn untag_resource(input: UntagResourceRequest) -> Result<ChangeRequest, LambdaError> {
    let kind = FunctionChangeKind::ChangeTags { set: Tags::new(), remove: input.tag_keys };
    Ok(ChangeRequest::new(tagged_function(&input.resource)?, kind))
}

/// Parses the `Resource` of a tag operation, which must be the unqualified ARN of a function.
pub fn tagged_function(arn: &str) -> Result<FunctionReference, LambdaError> {
    let function = if arn.starts_with("arn:") { FunctionReference::parse(arn) } else { None };
    let function = function.ok_or_else(|| LambdaError::invalid(format!("Invalid Lambda function ARN: {arn}")))?;
    if function.qualifier.is_some() {
        return Err(LambdaError::invalid(
            "Tags on function aliases and versions are not supported. Please specify a function ARN.",
        ));
    }
    Ok(function)
}
