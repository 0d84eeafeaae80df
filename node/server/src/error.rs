//! Errors that make the program exit with a failure status. Messages include advice where the user can act.

use crate::identity::IdentityError;
use stator_admin::SocketError;
use stator_cluster::{ChangeError, ClusterError, clone::CloneError};
use stator_environment::DiskError;
use stator_gateway::GatewayError;
use stator_storage::DirectoryError;
use stator_transport::TransportError;
use std::{error::Error, fmt::Write, io, net::SocketAddr};

/// A fatal error. Variants are distinguished by exit code and by who can fix the problem.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The command line, environment or settings file is wrong.
    #[error("{0}")]
    Usage(String),
    /// A usage error reported by clap, or the help text that the user requested.
    #[error(transparent)]
    CommandLine(#[from] clap::Error),
    #[error(
        "{address} is in use by another program: stop it, or choose another port with `{flag} {}`",
        next_port(.address)
    )]
    AddressInUse { address: SocketAddr, flag: &'static str },
    #[error("cannot listen on {address} ({flag})")]
    Listen { address: SocketAddr, flag: &'static str, source: io::Error },
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The master key is missing or cannot be used. The message says what to do.
    #[error("{0}")]
    Encryption(String),
    #[error("cannot open the stored data")]
    Storage(#[from] DiskError),
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Gateway(#[from] GatewayError),
    #[error("this node cannot start or continue as a cluster member")]
    Cluster(#[from] ClusterError),
    #[error("cannot update the catalog")]
    Change(#[from] ChangeError),
    /// An administrative request to a running node failed. The message describes the request and the outcome.
    #[error("{0}")]
    Administration(String),
    #[error("{action}")]
    Io { action: String, source: io::Error },
    /// The program reading this process's output through a pipe has exited. As with other Unix tools, no message is
    /// printed, and only the exit status shows the error.
    #[error("the standard output was closed")]
    OutputClosed,
    /// A running node hit a condition that forces it to stop.
    #[error("the node is stopping: {0}")]
    Stopped(String),
    /// The cluster rejected this data directory as outdated, during this start or an earlier one.
    #[error(
        "{path} is a copy or was rolled back, and will never be accepted again ({reason}). If the original node is \
         gone, remove this node with `stator nodes remove {node}` on another node, then join with an empty directory. \
         To start a separate cluster from this data, use `stator clone`"
    )]
    StaleDirectory { path: String, node: u64, reason: String },
    /// The node cannot start or continue because its rows or its Raft log are damaged.
    #[error(transparent)]
    Damaged(Box<ServerError>),
    #[error(
        "{damage}. The node has kept its data, and cannot be rebuilt, because {reason}. See \
         docs/operations/runbook.md#damaged-files"
    )]
    NotRebuilt { damage: String, reason: String },
    #[error("cannot clone the cluster")]
    Clone(#[from] CloneError),
}

impl From<SocketError> for ServerError {
    fn from(error: SocketError) -> ServerError {
        match error {
            SocketError::PathTooLong(message) => ServerError::Usage(message),
            SocketError::Call(message) => ServerError::Administration(message),
            SocketError::Io { action, source } => ServerError::Io { action, source },
        }
    }
}

impl ServerError {
    pub fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> ServerError {
        let action = action.into();
        move |source| ServerError::Io { action, source }
    }

    /// Returns the process exit code: 2 for a usage error, 78 (`EX_CONFIG` in sysexits.h) if a restart cannot help, 141
    /// for a closed pipe (as a shell reports `SIGPIPE`), and 1 for anything else.
    pub fn exit_code(&self) -> u8 {
        match self {
            ServerError::Usage(_) => 2,
            ServerError::StaleDirectory { .. } | ServerError::Directory(DirectoryError::PreRelease { .. }) => 78,
            ServerError::OutputClosed => 141,
            ServerError::CommandLine(error) => error.exit_code() as u8,
            _ => 1,
        }
    }

    /// Formats the error and its chain of causes, one per line.
    pub fn explain(&self) -> String {
        let mut text = format!("error: {self}");
        let mut cause = self.source();
        while let Some(error) = cause {
            write!(text, "\n  caused by: {error}").expect("writing to a String cannot fail");
            cause = error.source();
        }
        text
    }
}

/// Returns the address with the next port number. Port 65535 wraps to 0, which means any free port.
fn next_port(address: &SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port().wrapping_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explain_prints_error_with_its_causes() {
        let disk = DiskError::Damaged("the log".to_owned());
        let error = ServerError::Cluster(ClusterError::Disk(disk));
        assert_eq!(
            error.explain(),
            "error: this node cannot start or continue as a cluster member\n  caused by: the data is damaged: the log"
        );
        assert_eq!((error.exit_code(), ServerError::Usage(String::new()).exit_code()), (1, 2));
    }
}
