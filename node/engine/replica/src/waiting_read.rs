//! Long-polling stream reads, which wait for the first record so that consumers need not poll repeatedly.
//!
//! Guarantees: at most [`WAITING_MAX`] reads wait on one replica, and none waits beyond its deadline. Each reply comes
//! from a strong read made after the record was applied.

use crate::{read, request::Request, shared::Shared};
use stator_commands::{Refusal, Reply};
use stator_consensus::{Group, Leadership};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// Maximum number of stream reads waiting on one replica. Further reads return immediately.
const WAITING_MAX: usize = 1_024;

/// Counts one waiting stream read until it is dropped.
struct WaitSlot<'a>(&'a Shared);

impl<'a> WaitSlot<'a> {
    fn acquire(shared: &'a Shared) -> Option<WaitSlot<'a>> {
        let slot = WaitSlot(shared);
        let before = shared.waiting_reads.for_records.fetch_add(1, Ordering::Relaxed);
        (before < WAITING_MAX).then_some(slot)
    }
}

impl Drop for WaitSlot<'_> {
    fn drop(&mut self) {
        self.0.waiting_reads.for_records.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Repeats a stream read after every change, until there is a record, the shard ends, or the wait time is over.
pub(crate) async fn read(
    shared: &Arc<Shared>,
    group: &Group,
    request: &Request,
    wait: Duration,
    leadership: impl Fn() -> Leadership,
) -> Result<Reply, Refusal> {
    let slot = WaitSlot::acquire(shared);
    let environment = &shared.environment;
    let until = (environment.clock.elapsed() + wait).min(request.deadline);
    let mut changes = shared.feed_status.subscribe();
    loop {
        // Mark the change log's watch channel as seen before reading rows, so that a stream record applied during the
        // read triggers another read.
        changes.borrow_and_update();
        let reply = read::strong(shared, group, request, leadership()).await?;
        let is_empty = matches!(&reply, Reply::ShardRecords(read) if read.records.is_empty() && read.next.is_some());
        let left = until.saturating_sub(environment.clock.elapsed());
        if !is_empty || slot.is_none() || left.is_zero() {
            return Ok(reply);
        }
        if !matches!(environment.timeout(left, changes.changed()).await, Some(Ok(()))) {
            return Ok(reply);
        }
    }
}
