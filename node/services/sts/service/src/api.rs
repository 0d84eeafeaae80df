//! The wire layer of the AWS Security Token Service (STS).
//!
//! Source: AWS Security Token Service API Reference.

pub mod generated;

pub use generated::Operation;

use stator_aws::query::{Parameters, QueryError};

/// Returns the operation that a request names in its raw query string or its form-encoded body. The error for an
/// unsupported action names it.
pub fn operation_of(query: &str, body: &[u8]) -> Result<Operation, QueryError> {
    let parameters = Parameters::parse(query, body)?;
    let action = parameters.action(Operation::VERSION)?;
    Operation::from_action(action).ok_or_else(|| {
        QueryError::invalid_action(format!(
            "Stator does not support the STS action {action}. For temporary credentials, use AssumeRole: see \
             docs/services/iam.md"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_action_is_rejected_by_name() {
        assert_eq!(operation_of("Action=GetCallerIdentity&Version=2011-06-15", b""), Ok(Operation::GetCallerIdentity));
        let QueryError(error) = operation_of("", b"Action=AssumeRoot&Version=2011-06-15").unwrap_err();
        assert_eq!((error.status, error.type_name), (400, "InvalidAction"));
        assert!(error.message.unwrap().contains("action AssumeRoot"));
    }
}
