//! Bounds the memory of replies, from the moment their items are read until their last byte is written.
//!
//! The size of a reply is not known before its items are read. So a read reserves memory as items arrive, and before
//! the reply is built from them. If the pool has no room, the request drops its items, waits in a queue for memory, and
//! runs again. A small reply never touches the pool.
//!
//! A write or a function call cannot be repeated, so its reply may overdraw the pool. Those whose reply can be large
//! wait while it is overdrawn. See `docs/design/memory.md`.

mod item_sizes;
mod overdraft;
mod pool;
mod slow_readers;
#[cfg(test)]
mod tests;

pub(crate) use overdraft::{
    transaction_returns_items, wait_before_write, wait_for_end_of_overdraft, write_returns_item,
};
pub(crate) use pool::{ReplyPool, ReplyReservation};
pub(crate) use slow_readers::{PendingReply, SlowReaders};

use crate::{admission::shed, gateway::Gateway, service::Call};
use parking_lot::Mutex;
use stator_api::ApiError;
use stator_item::TableId;
use stator_partition::{Refusal, Reply};
use std::sync::Arc;

/// Replies up to this size reserve nothing. A socket's buffer takes them at once.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// The most that a page of a Query, Scan, search or stream reads: 1 MiB, and the item that crosses that limit.
pub(crate) const PAGE_BYTES_MAX: usize = (1 << 20) + stator_item::size::ITEM_BYTES_MAX;
/// Items and the reply that is built from them are in memory together. A longer reply is reserved once it is built.
const COPIES: usize = 2;
/// A reservation up to this size may use the whole pool, and does not queue behind larger ones.
const PAGE_RESERVATION_BYTES: usize = PAGE_BYTES_MAX * COPIES;

/// The memory for the reply of one request.
pub(crate) struct ReplyMemory<'p> {
    pool: &'p Arc<ReplyPool>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Bytes of the items that this attempt has read.
    read_bytes: usize,
    /// The most bytes of items that the operation can read.
    bytes_max: usize,
    /// The number of keys of a batch (0 for other operations), and the number that this attempt has read.
    batch_keys: usize,
    read_keys: usize,
    reservation: Option<ReplyReservation>,
    /// Set when this attempt found no room: the bytes to wait for before the next one.
    shortage: Option<usize>,
    /// The request has been through the queue.
    has_queued: bool,
    /// The request has waited for its worst case, so its items are not refused again.
    has_waited: bool,
    /// An attempt found no room for its finished reply, so the request's wait covers the length of that reply.
    is_length_known: bool,
}

impl State {
    /// Bytes of items to queue for, given that `items_bytes` were read or are expected. A batch first tries an
    /// estimate, because its worst case is often far larger and takes most of the pool.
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
    /// `Overloaded` if the pool has no room. The caller drops the items and fails; the gateway then runs it again.
    pub fn reserve(&self, bytes: usize, bytes_max: usize) -> Result<(), Refusal> {
        let state = &mut *self.state.lock();
        state.read_bytes += bytes;
        self.cover(state, state.read_bytes, bytes_max)
    }

    /// Reserves memory before a batch reads `count` items of a table, if the table's last item was large. Then a node
    /// under load does not fetch items only to drop them. Fails as [`reserve`](ReplyMemory::reserve) does.
    pub fn reserve_for_batch(&self, table: TableId, count: usize, bytes_max: usize) -> Result<(), Refusal> {
        let state = &mut *self.state.lock();
        state.batch_keys = count;
        // A batch that has queued holds its memory already. Another estimate must not send it back to the queue.
        let expected = if state.has_queued { 0 } else { (self.pool.item_sizes.last(table) * count).min(bytes_max) };
        self.cover(state, expected, bytes_max)
    }

    /// As [`admit`](ReplyMemory::admit), for an item of a batch. Remembers its size for later batches.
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

    /// Reserves the `length` of a read's finished reply, which can be several times the size of its items. Does nothing
    /// for a request that has read no items, because it may not be repeatable. Fails as
    /// [`reserve`](ReplyMemory::reserve) does.
    pub fn reserve_reply(&self, length: usize) -> Result<(), Refusal> {
        let state = &mut *self.state.lock();
        if state.read_bytes == 0 || length <= SMALL_BYTES_MAX || state.shortage.is_some() {
            return Ok(());
        }
        let may_overdraw = state.has_waited && state.is_length_known;
        if self.grow(state, length, may_overdraw) {
            return Ok(());
        }
        state.is_length_known = true;
        let for_items = state.items_bytes_to_wait_for(state.read_bytes) * COPIES;
        state.shortage = Some((length + state.read_bytes).max(for_items));
        Err(Refusal::Overloaded)
    }

    /// Grows the reservation so that it covers `items_bytes` of items and their reply.
    fn cover(&self, state: &mut State, items_bytes: usize, bytes_max: usize) -> Result<(), Refusal> {
        if state.shortage.is_some() {
            return Err(Refusal::Overloaded);
        }
        state.bytes_max = bytes_max;
        let may_overdraw = state.has_waited;
        if items_bytes <= SMALL_BYTES_MAX || self.grow(state, items_bytes * COPIES, may_overdraw) {
            return Ok(());
        }
        state.shortage = Some(state.items_bytes_to_wait_for(items_bytes) * COPIES);
        Err(Refusal::Overloaded)
    }

    /// Grows the reservation to at least `needed` bytes. Returns `false` if there is no room.
    fn grow(&self, state: &mut State, needed: usize, may_overdraw: bool) -> bool {
        let is_large = state.bytes_max > PAGE_BYTES_MAX && needed > PAGE_RESERVATION_BYTES;
        // A large reservation does not overtake waiting requests, unless it has had its turn in the queue.
        let must_queue = is_large && !state.has_queued && self.pool.has_waiters();
        let reservation = state.reservation.get_or_insert_with(|| self.pool.empty());
        if may_overdraw {
            reservation.force_to(needed.max(reservation.bytes()));
        }
        needed <= reservation.bytes() || (!must_queue && reservation.try_grow_to(needed, is_large))
    }

    /// Passes a partition's reply on if there is memory for its items. Fails as [`reserve`](ReplyMemory::reserve) does.
    pub fn admit(&self, outcome: Result<Reply, Refusal>, bytes_max: usize) -> Result<Reply, Refusal> {
        let reply = outcome?;
        match item_bytes(&reply) {
            0 => Ok(reply),
            bytes => self.reserve(bytes, bytes_max).map(|()| reply),
        }
    }

    /// Whether this attempt found no room, so that its outcome must be dropped.
    pub fn is_short(&self) -> bool {
        self.state.lock().shortage.is_some()
    }

    /// Bytes of the items that this attempt has read.
    pub fn read_bytes(&self) -> usize {
        self.state.lock().read_bytes
    }

    /// Changes the reservation to the length of the finished reply, even if that overdraws the pool. `None`: it is
    /// small.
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
        // This also releases the reservation of the last attempt.
        let State { shortage, bytes_max, is_length_known, .. } = std::mem::take(&mut *self.state.lock());
        let Some(bytes) = shortage else { return };
        let reservation = Some(self.pool.reserve(bytes).await);
        let has_waited = bytes >= bytes_max * COPIES;
        *self.state.lock() = State { reservation, has_queued: true, has_waited, is_length_known, ..State::default() };
    }
}

/// Bytes of the items in the reply to a read; 0 for all other replies.
fn item_bytes(reply: &Reply) -> usize {
    match reply {
        Reply::Got(got) => got.item.as_ref().map_or(0, |item| item.len()),
        Reply::Page(page) => page.items.iter().map(|items| items.len()).sum(),
        Reply::SearchResult(found) => found.nearest.iter().map(|neighbour| neighbour.item.len()).sum(),
        Reply::ShardRecords(read) => read.records.iter().map(|record| record.size_bytes as usize).sum(),
        _ => 0,
    }
}

/// Called before each attempt of a request. Returns at once unless the last attempt found no room.
///
/// # Errors
/// `Throttled` if there is no room within the time limit of a request.
pub(crate) async fn wait_for_room(gateway: &Gateway, call: &Call<'_>) -> Result<(), ApiError> {
    if !call.reply_memory.is_short() {
        return Ok(());
    }
    call.trail.clear_items();
    // Boxed, because it is rare and would enlarge the future of every request.
    let waiting = Box::pin(gateway.environment.timeout(gateway.settings.request_time_max, call.reply_memory.wait()));
    waiting.await.ok_or_else(|| shed(&gateway.metrics))
}
