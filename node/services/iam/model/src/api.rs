//! The wire layer of AWS Identity and Access Management (IAM): its generated structures, and the conversion of stored
//! entities to them.
//!
//! Source: IAM API Reference.

pub mod describe;
pub mod generated;
pub mod pagination;

pub use generated::Operation;

use generated::{
    DeleteGroupRequest, DeleteOpenIDConnectProviderRequest, DeletePolicyRequest, DeleteRoleRequest, DeleteUserRequest,
    errors,
};
use stator_aws::{
    Error,
    query::{Parameters, QueryError},
};
use stator_iam::{EntityKind, IamRefusal};

/// Returns the operation that a request names. The error for an unsupported action names it.
pub fn operation_of(parameters: &Parameters) -> Result<Operation, QueryError> {
    let action = parameters.action(Operation::VERSION)?;
    Operation::from_action(action)
        .ok_or_else(|| QueryError::invalid_action(format!("Stator does not support the IAM action {action}.")))
}

/// Returns the type of entity that an operation is named after, such as the role for PutRolePolicy. Only meaningful for
/// operations that exist for several types.
pub fn entity_kind(operation: Operation) -> EntityKind {
    let kinds = [
        ("OpenIDConnectProvider", EntityKind::Provider),
        ("Group", EntityKind::Group),
        ("User", EntityKind::User),
        ("Role", EntityKind::Role),
    ];
    kinds.into_iter().find(|(word, _)| operation.name().contains(*word)).map_or(EntityKind::Policy, |(_, kind)| kind)
}

/// Reads and validates the required parameter that names an entity of type `kind`. It is the ARN for a policy or
/// provider.
pub fn entity_name(parameters: &Parameters, kind: EntityKind) -> Result<String, Error> {
    Ok(match kind {
        EntityKind::User => parameters.input::<DeleteUserRequest>()?.user_name,
        EntityKind::Group => parameters.input::<DeleteGroupRequest>()?.group_name,
        EntityKind::Role => parameters.input::<DeleteRoleRequest>()?.role_name,
        EntityKind::Policy => parameters.input::<DeletePolicyRequest>()?.policy_arn,
        EntityKind::Provider => parameters.input::<DeleteOpenIDConnectProviderRequest>()?.open_id_connect_provider_arn,
    })
}

/// Converts a refusal of the IAM section to the API's error.
pub fn refusal_error(refusal: &IamRefusal) -> QueryError {
    let exception = match refusal {
        IamRefusal::NoSuchEntity(_) => errors::NO_SUCH_ENTITY,
        IamRefusal::EntityAlreadyExists(_) => errors::ENTITY_ALREADY_EXISTS,
        IamRefusal::DeleteConflict(_) => errors::DELETE_CONFLICT,
        IamRefusal::LimitExceeded(_) => errors::LIMIT_EXCEEDED,
        IamRefusal::InvalidInput(_) => errors::INVALID_INPUT,
    };
    QueryError(exception.response(refusal.to_string()))
}

/// Returns the error for a value that the model allows, but IAM does not.
pub fn invalid_input(message: impl Into<String>) -> QueryError {
    QueryError(errors::INVALID_INPUT.response(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_action_is_rejected_by_name() {
        let operation = |body: &str| operation_of(&Parameters::parse("", body.as_bytes()).unwrap());
        assert_eq!(operation("Action=ListUsers&Version=2010-05-08"), Ok(Operation::ListUsers));
        let QueryError(error) = operation("Action=CreateSAMLProvider&Version=2010-05-08").unwrap_err();
        assert_eq!((error.status, error.type_name), (400, "InvalidAction"));
        assert!(error.message.unwrap().contains("action CreateSAMLProvider"));
    }

    #[test]
    fn entity_kind_follows_from_the_operation_name() {
        assert_eq!(entity_kind(Operation::AttachUserPolicy), EntityKind::User);
        assert_eq!(entity_kind(Operation::ListAttachedGroupPolicies), EntityKind::Group);
        assert_eq!(entity_kind(Operation::PutRolePolicy), EntityKind::Role);
        assert_eq!(entity_kind(Operation::ListPolicyTags), EntityKind::Policy);
        assert_eq!(entity_kind(Operation::TagOpenIDConnectProvider), EntityKind::Provider);
    }
}
