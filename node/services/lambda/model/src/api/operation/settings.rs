//! Operations for reserved concurrency, recursive loop detection, runtime management and account settings.

use super::{ChangeRequest, code::ZIP_BYTES_MAX, to_u32};
use crate::{
    api::{FunctionReference, LambdaError, generated::*, package::UNPACKED_BYTES_MAX},
    state::{CODE_STORAGE_BYTES_MAX, CONCURRENCY_MAX, Function, FunctionChangeKind, LambdaCatalog},
};
use stator_aws::arn::Owner;
use stator_catalog::Catalog;

/// Validates a PutFunctionConcurrency request.
pub fn put_concurrency(input: PutFunctionConcurrencyRequest) -> Result<ChangeRequest, LambdaError> {
    let kind = FunctionChangeKind::ReserveConcurrency(Some(to_u32(input.reserved_concurrent_executions)));
    Ok(ChangeRequest::new(concurrency_function(&input.function_name)?, kind))
}

/// Validates a GetFunctionConcurrency or DeleteFunctionConcurrency request and returns its function.
pub fn read_concurrency_function(input: GetFunctionConcurrencyRequest) -> Result<FunctionReference, LambdaError> {
    concurrency_function(&input.function_name)
}

/// Rejects every qualifier, even `$LATEST`, because all versions of a function share its reserved concurrency.
fn concurrency_function(function_name: &str) -> Result<FunctionReference, LambdaError> {
    let function = FunctionReference::with_qualifier(function_name, None)?;
    if function.qualifier.is_some() {
        return Err(LambdaError::invalid(
            "This operation is permitted on Lambda functions only. Aliases and versions do not support this operation. \
             Please specify either a function name or an unqualified function ARN.",
        ));
    }
    Ok(function)
}

/// Validates a DeleteFunctionConcurrency request.
pub fn delete_concurrency(input: GetFunctionConcurrencyRequest) -> Result<ChangeRequest, LambdaError> {
    Ok(ChangeRequest::new(read_concurrency_function(input)?, FunctionChangeKind::ReserveConcurrency(None)))
}

/// Describes a function's reserved concurrency.
pub fn get_concurrency(function: &Function) -> Concurrency {
    Concurrency { reserved_concurrent_executions: function.reserved_concurrency.map(u64::from) }
}

/// Validates a PutFunctionRecursionConfig request.
pub fn put_recursion_config(input: PutFunctionRecursionConfigRequest) -> Result<ChangeRequest, LambdaError> {
    let kind = FunctionChangeKind::SetRecursion { allows_recursion: input.recursive_loop == "Allow" };
    Ok(ChangeRequest::new(FunctionReference::whole(&input.function_name)?, kind))
}

/// Describes a function's `RecursiveLoop` setting.
pub fn get_recursion_config(function: &Function) -> GetFunctionRecursionConfigResponse {
    let setting = if function.allows_recursion { "Allow" } else { "Terminate" };
    GetFunctionRecursionConfigResponse { recursive_loop: Some(setting.to_owned()) }
}

/// Validates a PutRuntimeManagementConfig request and returns its function. Only `Auto` is supported, because functions
/// use the runtimes installed on the nodes.
pub fn check_runtime_management(input: PutRuntimeManagementConfigRequest) -> Result<FunctionReference, LambdaError> {
    match input.update_runtime_on.as_str() {
        "Auto" => FunctionReference::with_qualifier(&input.function_name, input.qualifier.as_deref()),
        other => Err(LambdaError::unsupported(&format!("UpdateRuntimeOn with the value {other}"))),
    }
}

/// Describes a function's runtime update mode, which is always `Auto`.
pub fn get_runtime_management(function: &FunctionReference, owner: &Owner) -> GetRuntimeManagementConfigResponse {
    let (update_runtime_on, function_arn) = (Some("Auto".to_owned()), Some(function.arn(owner)));
    GetRuntimeManagementConfigResponse { update_runtime_on, function_arn, runtime_version_arn: None }
}

/// Returns the account's limits and usage. `code_bytes_max` overrides the default limit on code storage.
pub fn get_account_settings(catalog: &Catalog, code_bytes_max: Option<u64>) -> GetAccountSettingsResponse {
    let reserved = catalog.provisioned_concurrency().claimed(catalog.functions());
    GetAccountSettingsResponse {
        account_limit: Some(AccountLimit {
            total_code_size: Some(code_bytes_max.unwrap_or(CODE_STORAGE_BYTES_MAX)),
            code_size_unzipped: Some(UNPACKED_BYTES_MAX),
            code_size_zipped: Some(ZIP_BYTES_MAX as u64),
            concurrent_executions: Some(CONCURRENCY_MAX.into()),
            unreserved_concurrent_executions: Some(CONCURRENCY_MAX.saturating_sub(reserved).into()),
        }),
        account_usage: Some(AccountUsage {
            total_code_size: Some(catalog.code_bytes()),
            function_count: Some(catalog.functions().iter().len() as u64),
        }),
    }
}
