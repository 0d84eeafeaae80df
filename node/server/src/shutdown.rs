//! What ends a node: a signal, or the word that it must not go on.

use crate::error::ServerError;
use rustix::process;
use stator_catalog::{Catalog, NodeState, decommission::is_leaving};
use stator_cluster::{Deadline, Node};
use stator_transport::TonicNetwork;
use std::{fs, future::pending, time::Duration};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
};

/// SIGTERM, SIGINT and SIGHUP of this process.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// The terminal was closed. `None`: that is nothing to this process.
    hangup: Option<Signal>,
}

impl Signals {
    /// From now on the signals no longer end the process by themselves.
    pub fn listen() -> Result<Signals, ServerError> {
        let listen = |kind| signal(kind).map_err(ServerError::io("listen to signals"));
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: minds_hangup().then(|| listen(SignalKind::hangup())).transpose()?,
        })
    }

    /// Leaves SIGHUP to another handler.
    pub fn without_hangup(self) -> Signals {
        Signals { hangup: None, ..self }
    }

    /// Waits for the next one.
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

    /// A second signal ends the process at once, whatever is still to be done.
    pub fn exit_at_next(mut self) {
        // Both the shell and the kernel may tell that one terminal was closed.
        self.hangup = None;
        tokio::spawn(async move {
            self.next().await;
            std::process::exit(1);
        });
    }
}

/// Whoever has a process ignore SIGHUP, as `nohup` does, wants it to outlive the terminal; listening would end that.
fn minds_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|signals| u64::from_str_radix(signals.trim(), 16).ok());
    // The lowest bit is signal 1, SIGHUP.
    ignored.is_some_and(|signals| signals & 1 == 0)
}

/// Has the kernel kill this process when its parent ends, however that comes about.
pub fn end_with_parent(parent: i32) -> Result<(), ServerError> {
    let asked = process::set_parent_process_death_signal(Some(process::Signal::KILL));
    asked.map_err(|error| ServerError::io("ask to end with the parent")(error.into()))?;
    // It may have ended before the kernel was asked.
    match process::getppid() == process::Pid::from_raw(parent.max(0)) {
        true => Ok(()),
        false => Err(ServerError::Stopped(format!("process {parent} is not its parent"))),
    }
}

/// Waits until the node has left its cluster as it was asked to. An error: the others refuse it, and it did not know why.
pub async fn removal(node: &Node, network: &TonicNetwork) -> Result<(), ServerError> {
    let is_removed = |catalog: &Catalog| catalog.node(node.id()).is_some_and(|own| own.state == NodeState::Removed);
    tokio::select! {
        biased;
        true = node.catalog_becomes(is_removed, Deadline(Duration::MAX)) => Ok(()),
        // The others may shut it out before it has the catalog that says so.
        reason = network.outcast() => match is_leaving(&node.catalog(), node.id()) {
            true => Ok(()),
            false => Err(ServerError::Stopped(reason)),
        },
    }
}

/// Waits until something that cannot be mended is told.
pub async fn failed(failure: &mut watch::Receiver<Option<String>>) -> String {
    match failure.wait_for(Option::is_some).await {
        Ok(reason) => reason.clone().unwrap_or_default(),
        // Nobody is left who could tell; the node is closing.
        Err(_) => pending().await,
    }
}
