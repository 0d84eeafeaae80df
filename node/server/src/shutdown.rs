//! Events that stop a node: signals, removal from the cluster, and fatal errors.

use crate::error::ServerError;
use rustix::process::{Pid, getppid};
use stator_catalog::{Catalog, NodeState, decommission::is_leaving};
use stator_cluster::{Deadline, Node};
use stator_environment::os;
use stator_transport::TonicNetwork;
use std::{future::pending, time::Duration};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
};

/// Listeners for SIGTERM, SIGINT and SIGHUP.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// Listener for SIGHUP (terminal closed), or `None` if SIGHUP should not stop this process.
    hangup: Option<Signal>,
}

impl Signals {
    /// Installs the signal handlers. From then on, these signals no longer terminate the process by default.
    pub fn listen() -> Result<Signals, ServerError> {
        let listen = |kind| signal(kind).map_err(ServerError::io("cannot install the signal handlers"));
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            // Under `nohup` the process should outlive its terminal, and a handler would defeat that.
            hangup: (!os::is_hangup_ignored()).then(|| listen(SignalKind::hangup())).transpose()?,
        })
    }

    /// Leaves SIGHUP to another handler.
    pub fn without_hangup(self) -> Signals {
        Signals { hangup: None, ..self }
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        let Signals { terminate, interrupt, hangup } = self;
        let hung_up = async {
            match hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = hung_up => {}
        }
    }

    /// Makes the next signal exit the process immediately, without finishing the graceful shutdown.
    pub fn exit_at_next(mut self) {
        // Ignore further SIGHUPs, because both the shell and the kernel may send one for the same closed terminal.
        self.hangup = None;
        tokio::spawn(async move {
            self.next().await;
            std::process::exit(1);
        });
    }
}

/// Makes this process die when its parent exits for any reason.
pub fn end_with_parent(parent: i32) -> Result<(), ServerError> {
    os::kill_on_parent_exit().map_err(ServerError::io("cannot watch the parent process"))?;
    // The parent may have exited before that.
    match getppid() == Pid::from_raw(parent.max(0)) {
        true => Ok(()),
        false => Err(ServerError::Stopped(format!("process {parent} is not the parent of this process"))),
    }
}

/// Waits until the node has been removed from its cluster. Returns an error if peers reject the node although no
/// removal was known to be in progress.
pub async fn removal(node: &Node, network: &TonicNetwork) -> Result<(), ServerError> {
    let is_removed = |catalog: &Catalog| catalog.node(node.id()).is_some_and(|own| own.state == NodeState::Removed);
    tokio::select! {
        biased;
        true = node.wait_for_catalog(is_removed, Deadline(Duration::MAX)) => Ok(()),
        // Peers may reject this node before it receives the catalog update that records its removal.
        reason = network.wait_for_fatal_refusal() => match is_leaving(&node.catalog(), node.id()) {
            true => Ok(()),
            false => Err(ServerError::Stopped(reason)),
        },
    }
}

/// Waits until an unrecoverable failure is reported, and returns the reason.
pub async fn failed(failure: &mut watch::Receiver<Option<String>>) -> String {
    match failure.wait_for(Option::is_some).await {
        Ok(reason) => reason.clone().unwrap_or_default(),
        // All senders were dropped because the node is shutting down, so no failure can be reported any more.
        Err(_) => pending().await,
    }
}
