//! A shared list of the node processes, for read-only observers of the cluster.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeProcess {
    /// The node's number as shown to users, starting at 1.
    pub number: usize,
    pub data: PathBuf,
    /// The process ID. The process may have exited since.
    pub pid: u32,
}

/// The most recent process of each node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Roster(Arc<Mutex<Vec<NodeProcess>>>);

impl Roster {
    pub fn set(&self, process: NodeProcess) {
        let mut processes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        processes.retain(|other| other.number != process.number);
        processes.push(process);
    }

    pub fn processes(&self) -> Vec<NodeProcess> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
