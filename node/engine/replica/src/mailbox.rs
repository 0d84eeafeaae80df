//! Entries of the mailbox, the bounded FIFO queue of commands for the leader task.

use crate::request::Request;
use stator_commands::{Refusal, Reply};
use stator_environment::MaxReadTier;
use tokio::sync::oneshot;

/// A command, and the channel for its reply.
pub(crate) struct QueuedCommand {
    pub request: Request,
    pub reply_to: oneshot::Sender<Result<Reply, Refusal>>,
    /// Whether the command may read rows only from memory or also from disk. Set to [`MaxReadTier::Disk`] after
    /// prefetching, in case the rows have been evicted from the cache again.
    pub read_tier: MaxReadTier,
}

impl QueuedCommand {
    /// Sends the reply, unless the caller has stopped waiting.
    pub fn answer(self, reply: Result<Reply, Refusal>) {
        let _ = self.reply_to.send(reply);
    }
}
