//! The checker's input: transactions with their appends and the results of their reads.

/// How a transaction ended, as seen by its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionOutcome {
    Committed,
    Aborted,
    /// The client got no response. The transaction counts as committed if any read saw one of its appends.
    Unknown,
}

/// One step of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Appends a value to the list under `key`. A history must not append the same value to the same key twice.
    Append { key: u64, value: u64 },
    /// A read of the list under `key`, with its result. The list is empty if the key did not exist.
    Read { key: u64, list: Vec<u64> },
}

/// One transaction of one client process. The checker ignores its reads unless it committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    /// The client process that ran the transaction. Each process runs its transactions sequentially.
    pub process: u64,
    pub steps: Vec<Step>,
    pub outcome: TransactionOutcome,
    /// Time at which the request was sent, on any clock that all clients share.
    pub started: u64,
    /// Time at which the response arrived. If `None`, the transaction may take effect at any later time.
    pub ended: Option<u64>,
}

impl Transaction {
    pub(crate) fn appends(&self) -> impl Iterator<Item = (u64, u64)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Append { key, value } => Some((*key, *value)),
            Step::Read { .. } => None,
        })
    }

    pub(crate) fn reads(&self) -> impl Iterator<Item = (u64, &[u64])> {
        let is_known = self.outcome == TransactionOutcome::Committed;
        self.steps.iter().filter(move |_| is_known).filter_map(|step| match step {
            Step::Read { key, list } => Some((*key, &list[..])),
            Step::Append { .. } => None,
        })
    }
}
