//! Why the program ends without success. Each text says what to do where something can be done.

use crate::identity::IdentityError;
use stator_cluster::{ChangeError, ClusterError, clone::CloneError};
use stator_environment::DiskError;
use stator_gateway::GatewayError;
use stator_storage::DirectoryError;
use stator_transport::TransportError;
use std::{error::Error, fmt::Write, io, net::SocketAddr};

/// Variants by the exit code and by who can do something.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The command line, environment or settings file is wrong.
    #[error("{0}")]
    Usage(String),
    /// The same, as clap says it (or the help that was asked for).
    #[error(transparent)]
    CommandLine(#[from] clap::Error),
    #[error("{address} is in use by another program: stop it, or take another port with `{flag} {}`", next_port(.address))]
    AddressInUse { address: SocketAddr, flag: &'static str },
    #[error("listen on {address} ({flag})")]
    Listen { address: SocketAddr, flag: &'static str, source: io::Error },
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("open the data")]
    Storage(#[from] DiskError),
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Gateway(#[from] GatewayError),
    #[error("take part in the cluster")]
    Cluster(#[from] ClusterError),
    #[error("change the catalog")]
    Change(#[from] ChangeError),
    /// What a command asks a running node for, and what came of it.
    #[error("{0}")]
    Administration(String),
    #[error("{action}")]
    Io { action: String, source: io::Error },
    /// The reader of a pipe has exited. As with other Unix tools, only the exit status reports it.
    #[error("the standard output was closed")]
    OutputClosed,
    /// A running node must not go on.
    #[error("the node stops: {0}")]
    Stopped(String),
    /// The cluster has refused the data directory, at this start or an earlier one.
    #[error(
        "{path} is a copy or was rolled back, and will never be accepted again ({reason}). If the original node is \
         gone, remove this node with `stator nodes remove {node}` on another node, then join with an empty directory. \
         To start a separate cluster from this data, use `stator clone`"
    )]
    StaleDirectory { path: String, node: u64, reason: String },
    #[error("clone the cluster")]
    Clone(#[from] CloneError),
}

impl ServerError {
    pub fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> ServerError {
        let action = action.into();
        move |source| ServerError::Io { action, source }
    }

    /// 2: how the program was called; 78 (`EX_CONFIG` of sysexits.h): a restart cannot help;
    /// 141: a closed pipe, as a shell reports `SIGPIPE`; 1: anything else.
    pub fn exit_code(&self) -> u8 {
        match self {
            ServerError::Usage(_) => 2,
            ServerError::StaleDirectory { .. } => 78,
            ServerError::OutputClosed => 141,
            ServerError::CommandLine(error) => error.exit_code() as u8,
            _ => 1,
        }
    }

    /// The error and what caused it, in one sentence a line.
    pub fn explain(&self) -> String {
        let mut text = format!("error: {self}");
        let mut cause = self.source();
        while let Some(error) = cause {
            write!(text, "\n  caused by: {error}").expect("memory takes whatever is written");
            cause = error.source();
        }
        text
    }
}

/// After the last one comes 0, which stands for any that is free.
fn next_port(address: &SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port().wrapping_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_told_with_its_causes() {
        let disk = DiskError::Damaged("the log".to_owned());
        let error = ServerError::Cluster(ClusterError::Disk(disk));
        assert_eq!(error.explain(), "error: take part in the cluster\n  caused by: the data is damaged: the log");
        assert_eq!((error.exit_code(), ServerError::Usage(String::new()).exit_code()), (1, 2));
    }
}
