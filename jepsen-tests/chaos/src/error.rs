//! Errors that prevent a run from starting or continuing. Where possible, the message says how to fix the problem.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command line is invalid, or asks for something that this machine does not support.
    #[error("{0}")]
    Usage(String),
    /// A node or the cluster is in a state in which the run cannot continue.
    #[error("{0}")]
    Cluster(String),
    /// A signal ended the run before its clients had anything to check.
    #[error("interrupted")]
    Interrupted,
    /// A local I/O operation failed.
    #[error("{action}: {source}")]
    Io { action: String, source: io::Error },
}

impl Error {
    /// Returns a closure for `map_err` that wraps an I/O error. `action` is a verb phrase, such as "read FILE".
    pub fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        let action = action.into();
        move |source| Error::Io { action, source }
    }
}
