//! Bounds the memory of replies, from reading their items until writing their last byte.
//!
//! The size of a reply is unknown until its items are read. A read therefore reserves memory as items arrive, before
//! the reply is built from them. If the pool is full, the request drops its items, queues for memory and runs again.
//! Small replies never use the pool.
//!
//! Writes and function invocations cannot be repeated, so their replies may overdraw the pool. If their reply can be
//! large, they wait while the pool is overdrawn. See `docs/design/memory.md`.

mod item_sizes;
mod overdraft;
mod pool;
mod slow_readers;
#[cfg(test)]
mod tests;

pub use overdraft::wait_for_end_of_overdraft;
pub(crate) use pool::{ReplyPool, ReplyReservation};
pub use slow_readers::PendingReply;
pub(crate) use slow_readers::SlowReaders;

use crate::{admission::shed, pipeline::Call};
use parking_lot::Mutex;
use stator_aws::Error;
use stator_commands::{Refusal, Reply};
use stator_item::TableId;
use std::sync::Arc;

/// Replies up to this size reserve no memory, because they fit in a socket's send buffer.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// Maximum bytes read by one page of a Query, Scan, vector search or stream: 1 MiB plus the item that crosses that
/// limit.
pub const PAGE_BYTES_MAX: usize = (1 << 20) + stator_item::size::ITEM_BYTES_MAX;
/// Reads reserve this multiple of their item bytes, because the items and the reply built from them are in memory
/// together. A larger reply is reserved after it is built.
const COPIES: usize = 2;
/// A reservation up to this size may use the whole reply memory pool, and does not queue behind larger reservations.
const PAGE_RESERVATION_BYTES: usize = PAGE_BYTES_MAX * COPIES;

/// Tracks the reply memory that one request has reserved.
pub struct ReplyMemory<'p> {
    pool: &'p Arc<ReplyPool>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Bytes of the items that this attempt has read.
    read_bytes: usize,
    /// The maximum bytes of items that the operation can read.
    bytes_max: usize,
    /// The number of keys in a batch read, or 0 for other operations. `read_keys` counts the keys that this attempt has
    /// read.
    batch_keys: usize,
    read_keys: usize,
    reservation: Option<ReplyReservation>,
    /// Set if this attempt ran out of memory: the bytes to wait for before the next attempt.
    shortage: Option<usize>,
    /// Whether the request has already queued for memory.
    has_queued: bool,
    /// Whether the request has queued for the most memory that it can need. If so, reserving memory for its items
    /// cannot fail.
    has_worst_case: bool,
    /// Whether an earlier attempt built its reply but could not reserve memory for it. If so, the reply's length is
    /// known, and the next attempt waits until that much memory is available.
    is_length_known: bool,
}

impl State {
    /// Returns how many bytes of items the request must wait to reserve memory for. `items_bytes` is the size of the
    /// items that were read or are expected. On its first wait, a batch read uses its estimated size. Its maximum size
    /// is often far larger, and would take most of the memory pool.
    fn items_bytes_to_wait_for(&self, items_bytes: usize) -> usize {
        if self.batch_keys == 0 || self.has_queued {
            return items_bytes.max(self.bytes_max);
        }
        let estimate = self.read_bytes.div_ceil(self.read_keys.max(1)) * self.batch_keys;
        items_bytes.max(estimate.min(self.bytes_max))
    }
}

impl<'p> ReplyMemory<'p> {
    pub fn new(pool: &'p Arc<ReplyPool>) -> ReplyMemory<'p> {
        ReplyMemory { pool, state: Mutex::default() }
    }

    /// Reserves memory for `bytes` more of items, in an operation that reads at most `bytes_max`. Only for operations
    /// that can be repeated.
    ///
    /// # Errors
    /// `Overloaded` if the pool is full. The caller drops the items and fails, and the gateway runs the request again.
    pub fn reserve(&self, bytes: usize, bytes_max: usize) -> Result<(), Refusal> {
        let state = &mut *self.state.lock();
        state.read_bytes += bytes;
        self.cover(state, state.read_bytes, bytes_max)
    }

    /// Reserves memory up front for a batch of `count` items, if the last item read from the table was large. Otherwise
    /// a node under load would fetch the items and then drop them for lack of memory. Fails like
    /// [`reserve`](ReplyMemory::reserve).
    pub fn reserve_for_batch(&self, table: TableId, count: usize, bytes_max: usize) -> Result<(), Refusal> {
        let state = &mut *self.state.lock();
        state.batch_keys = count;
        // A batch read that has already queued for memory holds that memory. A new size estimate must not send it back
        // to the queue.
        let expected = if state.has_queued { 0 } else { (self.pool.item_sizes.last(table) * count).min(bytes_max) };
        self.cover(state, expected, bytes_max)
    }

    /// Returns the approximate size of the last item that a batch read from the table, or 0 if it was small.
    pub fn expected_item_bytes(&self, table: TableId) -> usize {
        self.pool.item_sizes.last(table)
    }

    /// Like [`admit`](ReplyMemory::admit), but for one item of a batch. Records the item's size as an estimate for
    /// later batches.
    pub fn admit_to_batch(
        &self,
        table: TableId,
        outcome: Result<Reply, Refusal>,
        bytes_max: usize,
    ) -> Result<Reply, Refusal> {
        if let Ok(reply) = &outcome {
            self.pool.item_sizes.record(table, item_bytes(reply));
            self.state.lock().read_keys += 1;
        }
        self.admit(outcome, bytes_max)
    }

    /// Reserves memory for a read's finished reply of `length` bytes, which can be several times the size of its items.
    /// Does nothing for a request that has read no items, because that request may not be safe to run again. Fails as
    /// [`reserve`](ReplyMemory::reserve) does.
    pub fn reserve_reply(&self, length: usize) -> Result<(), Refusal> {
        let state = &mut *self.state.lock();
        if state.read_bytes == 0 || length <= SMALL_BYTES_MAX || state.shortage.is_some() {
            return Ok(());
        }
        let may_overdraw = state.has_worst_case && state.is_length_known;
        if self.grow(state, length, may_overdraw) {
            return Ok(());
        }
        state.is_length_known = true;
        let for_items = state.items_bytes_to_wait_for(state.read_bytes) * COPIES;
        state.shortage = Some((length + state.read_bytes).max(for_items));
        Err(Refusal::Overloaded)
    }

    /// Grows the memory reservation to fit `items_bytes` of items, plus the reply that is built from them.
    fn cover(&self, state: &mut State, items_bytes: usize, bytes_max: usize) -> Result<(), Refusal> {
        if state.shortage.is_some() {
            return Err(Refusal::Overloaded);
        }
        state.bytes_max = bytes_max;
        let may_overdraw = state.has_worst_case;
        if items_bytes <= SMALL_BYTES_MAX || self.grow(state, items_bytes * COPIES, may_overdraw) {
            return Ok(());
        }
        state.shortage = Some(state.items_bytes_to_wait_for(items_bytes) * COPIES);
        Err(Refusal::Overloaded)
    }

    /// Grows the reservation to at least `needed` bytes. Returns `false` if the memory is not available.
    fn grow(&self, state: &mut State, needed: usize, may_overdraw: bool) -> bool {
        let is_large = state.bytes_max > PAGE_BYTES_MAX && needed > PAGE_RESERVATION_BYTES;
        // A large reservation must not overtake waiting requests, unless it has already queued.
        let must_queue = is_large && !state.has_queued && self.pool.has_waiters();
        let reservation = state.reservation.get_or_insert_with(|| self.pool.empty());
        if may_overdraw {
            reservation.force_to(needed.max(reservation.bytes()));
        }
        needed <= reservation.bytes() || (!must_queue && reservation.try_grow_to(needed, is_large))
    }

    /// Reserves memory for the items in a partition's reply, and returns the reply. Fails like
    /// [`reserve`](ReplyMemory::reserve).
    pub fn admit(&self, outcome: Result<Reply, Refusal>, bytes_max: usize) -> Result<Reply, Refusal> {
        let reply = outcome?;
        match item_bytes(&reply) {
            0 => Ok(reply),
            bytes => self.reserve(bytes, bytes_max).map(|()| reply),
        }
    }

    /// Returns whether this attempt ran out of reply memory, in which case its outcome must be discarded.
    pub fn is_exhausted(&self) -> bool {
        self.state.lock().shortage.is_some()
    }

    /// Returns the bytes of the items that this attempt has read.
    pub fn read_bytes(&self) -> usize {
        self.state.lock().read_bytes
    }

    /// Resizes the memory reservation to the finished reply's length, even if that exceeds the pool's limit. Returns
    /// `None` for a small reply, which needs no reservation.
    pub fn finish(&self, length: usize) -> Option<Arc<PendingReply>> {
        let reservation = self.state.lock().reservation.take();
        (length > SMALL_BYTES_MAX).then(|| {
            let mut reservation = reservation.unwrap_or_else(|| self.pool.empty());
            reservation.force_to(length);
            PendingReply::new(reservation)
        })
    }

    /// Waits for the memory that the last attempt lacked.
    async fn wait(&self) {
        // Taking `state` out also releases the memory that the previous attempt reserved.
        let State { shortage, bytes_max, is_length_known, .. } = std::mem::take(&mut *self.state.lock());
        let Some(bytes) = shortage else { return };
        let reservation = Some(self.pool.reserve(bytes).await);
        let has_worst_case = bytes >= bytes_max * COPIES;
        *self.state.lock() =
            State { reservation, has_queued: true, has_worst_case, is_length_known, ..State::default() };
    }
}

/// Returns the bytes of items in the reply to a read, or 0 for any other reply.
fn item_bytes(reply: &Reply) -> usize {
    match reply {
        Reply::Get(result) => result.item.as_ref().map_or(0, |item| item.len()),
        Reply::Page(page) => page.items.iter().map(|items| items.len()).sum(),
        Reply::SearchResult(found) => found.nearest.iter().map(|neighbour| neighbour.item.len()).sum(),
        Reply::ShardRecords(read) => read.records.iter().map(|record| record.size_bytes as usize).sum(),
        _ => 0,
    }
}

/// Waits for reply memory if the request's previous attempt ran out of it. Called before each attempt.
///
/// # Errors
/// `Throttled` if the memory does not become available within the request timeout.
pub(crate) async fn wait_for_memory(call: &Call<'_>) -> Result<(), Error> {
    if !call.reply_memory.is_exhausted() {
        return Ok(());
    }
    let gateway = call.gateway;
    call.trail.clear_items();
    // Box this rarely used future, because it would otherwise enlarge the future of every request.
    let waiting = Box::pin(gateway.environment.timeout(gateway.settings.request_timeout, call.reply_memory.wait()));
    waiting.await.ok_or_else(|| shed(&gateway.metrics))
}
