//! The errors of changes to functions, layers and provisioned concurrency.

use serde::{Deserialize, Serialize};

/// The reason why a change to a Lambda function was refused. A refused change has no effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum FunctionRefusal {
    /// The function, or the version or alias that `qualifier` names, does not exist.
    #[error("function {name} does not exist")]
    NoSuchFunction {
        /// The function's name.
        name: String,
        /// The version or alias.
        qualifier: Option<String>,
    },
    /// A function with this name already exists.
    #[error("function {0} already exists")]
    FunctionExists(String),
    /// The function has no alias with this name.
    #[error("alias {alias} of function {function} does not exist")]
    NoSuchAlias {
        /// The function's name.
        function: String,
        /// The alias name.
        alias: String,
    },
    /// The function already has an alias with this name.
    #[error("alias {alias} of function {function} already exists")]
    AliasExists {
        /// The function's name.
        function: String,
        /// The alias name.
        alias: String,
    },
    /// Another resource, such as a policy, was not found. Holds Lambda's error message.
    #[error("{0}")]
    NotFound(String),
    /// The version or alias has no settings for asynchronous invocations.
    #[error("function {function} has no asynchronous invocation settings for {qualifier}")]
    NoEventInvokeConfig {
        /// The function's name.
        function: String,
        /// The version or alias.
        qualifier: String,
    },
    /// The change conflicts with the function's current state. Holds the message for the client.
    #[error("{0}")]
    Conflict(String),
    /// A parameter is invalid. Holds the message for the client.
    #[error("{0}")]
    Invalid(String),
    /// The expected `RevisionId` is not the current one.
    #[error("the RevisionId does not match the current revision")]
    RevisionMismatch,
    /// The total code size would exceed its limit.
    #[error("the total code size of all functions would exceed {max} bytes")]
    CodeStorageFull {
        /// The limit in bytes.
        max: u64,
    },
    /// The total configuration size would exceed [`crate::state::FUNCTIONS_BYTES_MAX`].
    #[error("the total size of all function configurations would exceed {max} bytes")]
    ConfigurationsFull {
        /// The limit in bytes.
        max: u64,
    },
    /// The policy would exceed [`crate::state::POLICY_BYTES_MAX`].
    #[error("the policy would exceed {max} bytes")]
    PolicyFull {
        /// The limit in bytes.
        max: u64,
    },
    /// The code was uploaded more than [`crate::state::UPLOAD_AGE_MS_MAX`] ago and may already have been deleted.
    #[error("the uploaded function code has expired: upload it again")]
    UploadTooOld,
}
