//! Reserved concurrency. Only PutFunctionConcurrency needs its own input type, because the get and delete requests
//! contain just a function name.

use super::{FUNCTION, function};
use crate::{error_table::LambdaError, names::FunctionReference, request::HttpRequest};
use serde_json::{Value, json};
use stator_catalog::{Function, FunctionChange, FunctionChangeKind};
use stator_dynamodb_api::reader::{Member, Shape, Structure};

static RESERVED: Shape = Shape::Integer { min: Some(0), max: None };
static INPUT: Structure = Structure {
    name: "PutFunctionConcurrencyRequest",
    members: &[FUNCTION, Member::required("ReservedConcurrentExecutions", &RESERVED)],
};

/// A validated PutFunctionConcurrency request.
#[derive(Clone, PartialEq, Debug)]
pub struct PutFunctionConcurrency {
    /// The function that the request refers to.
    pub function: FunctionReference,
    reserved: u32,
}

impl PutFunctionConcurrency {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<PutFunctionConcurrency, LambdaError> {
        let read = request.read(&[], &INPUT)?;
        let members = read.members();
        let reserved = members.unsigned("ReservedConcurrentExecutions").unwrap_or_default();
        Ok(PutFunctionConcurrency {
            function: function(members)?.unqualified()?,
            reserved: u32::try_from(reserved).unwrap_or(u32::MAX),
        })
    }

    /// Returns the catalog change that sets the reserved concurrency.
    pub fn change(&self, revision: u128) -> FunctionChange {
        PutFunctionConcurrency::reserve(&self.function, Some(self.reserved), revision)
    }

    /// Returns the catalog change that sets a function's reserved concurrency. `None` removes the reservation.
    pub fn reserve(function: &FunctionReference, reserved: Option<u32>, revision: u128) -> FunctionChange {
        let kind = FunctionChangeKind::ReserveConcurrency(reserved);
        FunctionChange { function: function.name.clone(), kind, revision, expected_revision: None }
    }
}

/// Renders a function's reserved concurrency as Lambda's `Concurrency` JSON.
pub fn concurrency_json(function: &Function) -> Value {
    match function.reserved_concurrency {
        Some(reserved) => json!({ "ReservedConcurrentExecutions": reserved }),
        None => json!({}),
    }
}
