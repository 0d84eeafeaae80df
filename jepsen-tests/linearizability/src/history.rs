//! The checker's input: the operations on one object, as observed by clients.

/// Index of an operation in its history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OperationId(pub usize);

/// One operation of one client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation<C> {
    pub call: C,
    /// Time at which the request was sent, on any clock that all clients share.
    pub started: u64,
    /// Time at which the response arrived. If `None`, the operation may take effect at any later time, or never.
    pub ended: Option<u64>,
}

/// All operations on one object, in any order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History<C> {
    pub operations: Vec<Operation<C>>,
}

impl<C> Default for History<C> {
    fn default() -> Self {
        History { operations: Vec::new() }
    }
}

impl<C> History<C> {
    /// Adds an operation that got a response.
    pub fn answered(&mut self, call: C, started: u64, ended: u64) {
        debug_assert!(started <= ended, "an operation cannot end before it starts");
        self.operations.push(Operation { call, started, ended: Some(ended) });
    }

    /// Adds an operation that got no response. Do not add such reads, because they carry no information.
    pub fn unanswered(&mut self, call: C, started: u64) {
        self.operations.push(Operation { call, started, ended: None });
    }
}
