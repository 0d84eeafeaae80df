//! Operations for recursive loop detection, runtime management and account settings. Most of these settings are fixed
//! in Stator.

use super::{FUNCTION, IN_QUERY_QUALIFIER, QUALIFIER, function};
use crate::{error_table::LambdaError, names::FunctionReference, request::HttpRequest};
use serde_json::{Value, json};
use stator_catalog::{CODE_STORAGE_BYTES_MAX, CONCURRENCY_MAX, Catalog, Function, FunctionChange, FunctionChangeKind};
use stator_dynamodb_api::{
    arn::Owner,
    reader::{Member, Shape, StringRule, Structure},
};

static RECURSION: Structure = Structure {
    name: "PutFunctionRecursionConfigRequest",
    members: &[FUNCTION, Member::required("RecursiveLoop", &Shape::String(StringRule::Enum(&["Allow", "Terminate"])))],
};

/// A validated PutFunctionRecursionConfig request.
#[derive(Clone, PartialEq, Debug)]
pub struct PutFunctionRecursionConfig {
    /// The function that the request refers to.
    pub function: FunctionReference,
    allows_recursion: bool,
}

impl PutFunctionRecursionConfig {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<PutFunctionRecursionConfig, LambdaError> {
        let read = request.read(&[], &RECURSION)?;
        let members = read.members();
        let allows_recursion = members.text("RecursiveLoop") == Some("Allow");
        Ok(PutFunctionRecursionConfig { function: function(members)?.unqualified()?, allows_recursion })
    }

    /// Returns the catalog change that allows or terminates recursive loops.
    pub fn change(&self, revision: u128) -> FunctionChange {
        let kind = FunctionChangeKind::SetRecursion { allows_recursion: self.allows_recursion };
        FunctionChange { function: self.function.name.clone(), kind, revision, expected_revision: None }
    }
}

/// Returns the response body with the function's `RecursiveLoop` setting.
pub fn recursion_json(function: &Function) -> Value {
    json!({ "RecursiveLoop": if function.allows_recursion { "Allow" } else { "Terminate" } })
}

static RUNTIME_MANAGEMENT: Structure = Structure {
    name: "PutRuntimeManagementConfigRequest",
    members: &[
        FUNCTION,
        QUALIFIER,
        Member::required("UpdateRuntimeOn", &Shape::String(StringRule::Enum(&["Auto", "Manual", "FunctionUpdate"]))),
        Member::optional("RuntimeVersionArn", &Shape::TEXT),
    ],
};

/// A validated PutRuntimeManagementConfig request. Only `Auto` is supported, because functions use the runtimes
/// installed on the nodes.
#[derive(Clone, PartialEq, Debug)]
pub struct PutRuntimeManagementConfig {
    /// The function that the request refers to.
    pub function: FunctionReference,
}

impl PutRuntimeManagementConfig {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<PutRuntimeManagementConfig, LambdaError> {
        let read = request.read(IN_QUERY_QUALIFIER, &RUNTIME_MANAGEMENT)?;
        let members = read.members();
        match members.text("UpdateRuntimeOn") {
            Some("Auto") | None => Ok(PutRuntimeManagementConfig { function: function(members)? }),
            Some(other) => Err(LambdaError::invalid(format!(
                "The parameter UpdateRuntimeOn with the value {other} is not supported yet"
            ))),
        }
    }
}

/// Returns the response body with the function's runtime update mode, which is always `Auto`.
pub fn runtime_management_json(function: &Function, qualifier: Option<&str>, owner: &Owner) -> Value {
    json!({ "UpdateRuntimeOn": "Auto", "FunctionArn": owner.function_arn(&function.name, qualifier) })
}

/// Returns the response body of GetAccountSettings. `code_bytes_max` overrides the default limit on code storage.
pub fn account_settings_json(catalog: &Catalog, code_bytes_max: Option<u64>) -> Value {
    let code_bytes: u64 = catalog.functions().iter().map(|function| function.code_bytes()).sum();
    let reserved: u32 = catalog.functions().iter().filter_map(|function| function.reserved_concurrency).sum();
    json!({
        "AccountLimit": {
            "TotalCodeSize": code_bytes_max.unwrap_or(CODE_STORAGE_BYTES_MAX),
            "CodeSizeUnzipped": 262_144_000,
            "CodeSizeZipped": 52_428_800,
            "ConcurrentExecutions": CONCURRENCY_MAX,
            "UnreservedConcurrentExecutions": CONCURRENCY_MAX.saturating_sub(reserved),
        },
        "AccountUsage": { "TotalCodeSize": code_bytes, "FunctionCount": catalog.functions().iter().len() },
    })
}
