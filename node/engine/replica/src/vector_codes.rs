//! Keeps the vector codes of an index replica in memory, for approximate search. See `docs/design/indexes.md`.
//!
//! Codes are never stored or replicated. A task builds them from the rows, and applied entries update them from the
//! start of that build. So the build skips a row that already has a code, which is at least as new as its own.

use crate::{
    Metrics,
    replica::ReplicaDeps,
    rows::ViewedRows,
    shared::{Progress, Shared},
};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use stator_catalog::VectorSchema;
use stator_environment::{FairPool, Holder, Priority, Rows, Share};
use stator_item::{Bounds, IndexNumber, key};
use stator_partition::PartitionState;
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRow, RowChange, RowWrites,
    vector::{self, APPROXIMATE_VECTORS_MIN, Candidates, CodeScan, Quantizer, Quantizers, VectorCodes},
    visit_until,
};
use std::{
    ops::ControlFlow,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// The shortest time between two checks of a replica whose rows change.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The wait after a build has failed, or has found no memory.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The rows that a build reads at once.
const PAGE_BYTES: usize = 1 << 20;
/// A center is the median of a sample of this size.
const SAMPLE_ROWS_MAX: usize = 128;
/// The centers are checked each time that the rows written reach the number of vectors divided by this.
const CHECKS_PER_REPLACEMENT: usize = 8;
/// After this many retries without memory (ten minutes), a build finds out again how much each vector takes.
const MEMORY_RETRIES_MAX: usize = 60;
/// The codes are built again if the vectors are this many times farther from their center than from a new one.
const SPREAD_RATIO_MAX: f64 = 1.25;
/// The unit in which codes reserve memory.
const SHARE_BYTES: usize = 64 << 10;

/// How a replica of a vector index searches. The order is that of how much attention each needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum SearchMode {
    /// Exactly, because the partition has few vectors.
    Small,
    Approximate,
    /// Exactly, until the codes are built.
    Building,
    /// Exactly, because the codes do not fit in the index's share of the memory.
    NoMemory,
}

impl SearchMode {
    /// Returns the text for the status.
    pub fn name(self) -> &'static str {
        match self {
            SearchMode::Small => "exact (few vectors)",
            SearchMode::Approximate => "approximate",
            SearchMode::Building => "exact (building codes)",
            SearchMode::NoMemory => "exact (not enough memory)",
        }
    }
}

/// The memory and the thread that the vector indexes of a node share.
#[derive(Clone)]
pub struct VectorPools {
    memory: FairPool,
    builders: FairPool,
}

impl VectorPools {
    /// One index gets at most half of `memory_bytes`.
    pub fn new(memory_bytes: usize) -> VectorPools {
        VectorPools { memory: FairPool::new(memory_bytes / SHARE_BYTES), builders: FairPool::taking_turns(1) }
    }
}

/// The codes of one replica, if it has any.
#[derive(Default)]
pub(crate) struct ReplicaCodes {
    held: RwLock<Option<Box<HeldCodes>>>,
    is_complete: AtomicBool,
    lacks_memory: AtomicBool,
    /// The memory for each vector when codes last did not fit, so that the next build need not find that out again.
    vector_bytes: AtomicUsize,
    /// The number of builds that found no memory. See `MEMORY_RETRIES_MAX`.
    memory_retries: AtomicUsize,
}

struct HeldCodes {
    codes: VectorCodes,
    memory: Memory,
    bounds: Bounds,
    /// The rows that were written since the centers were last checked.
    changes: usize,
}

/// Memory that codes have taken from the block cache.
struct Memory {
    pool: FairPool,
    holder: Holder,
    shares: Vec<Share>,
    rows: Arc<dyn Rows>,
    metrics: Arc<Metrics>,
}

impl Memory {
    /// Returns `false`, and changes nothing, if the pool has no room for `bytes`.
    fn resize(&mut self, bytes: usize) -> bool {
        let (before, count) = (self.shares.len(), bytes.div_ceil(SHARE_BYTES));
        self.shares.extend((before..count).map_while(|_| self.pool.try_take(self.holder, 1)));
        let fits = self.shares.len() >= count;
        self.shares.truncate(if fits { count } else { before });
        let change = (self.shares.len() as i64 - before as i64) * SHARE_BYTES as i64;
        if change != 0 {
            self.rows.charge_memory(change);
            self.metrics.vector_codes_bytes.inc_by(change);
        }
        fits
    }

    fn bytes(&self) -> usize {
        self.shares.len() * SHARE_BYTES
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl ReplicaCodes {
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// Returns `None` if the search must be exact.
    pub fn candidates(&self, scan: &CodeScan<'_>) -> Option<Candidates> {
        self.held.read().as_ref().filter(|_| self.is_complete())?.codes.candidates(scan)
    }

    /// Returns `None` unless the partition belongs to a vector index.
    pub fn mode(&self, state: &PartitionState) -> Option<SearchMode> {
        schema(state).map(|_| match () {
            () if vector_count(state) < APPROXIMATE_VECTORS_MIN => SearchMode::Small,
            () if self.is_complete() => SearchMode::Approximate,
            () if self.lacks_memory.load(Ordering::Relaxed) => SearchMode::NoMemory,
            () => SearchMode::Building,
        })
    }

    pub fn clear(&self) {
        self.update(|_| false);
    }

    /// Updates the codes for an entry's writes. The caller holds the state lock until it has written the rows.
    pub fn apply(&self, writes: &RowWrites) {
        self.update(|held| {
            let (start, end) = &held.bounds;
            let is_vector = |key: &[u8]| key >= &start[..] && end.as_deref().is_none_or(|end| key < end);
            for change in &writes.changes {
                match change {
                    RowChange::Put { family: FamilyKind::Items, key, value } if is_vector(key) => {
                        held.changes += 1;
                        if held.codes.put(key, value).is_err() {
                            return false;
                        }
                    }
                    RowChange::Delete { family: FamilyKind::Items, key } => {
                        held.changes += 1;
                        held.codes.delete(key);
                    }
                    RowChange::DeleteRange { family: FamilyKind::Items, .. } => return false,
                    _ => {}
                }
            }
            true
        });
    }

    /// Changes the codes, and drops them if `change` returns `false` or they no longer fit. Returns whether they exist.
    fn update(&self, change: impl FnOnce(&mut HeldCodes) -> bool) -> bool {
        let mut slot = self.held.write();
        let Some(held) = slot.as_mut() else { return false };
        if change(held) {
            let bytes = held.codes.bytes();
            if bytes <= held.memory.bytes() || held.memory.resize(bytes) {
                return true;
            }
            self.vector_bytes.store(bytes.div_ceil(held.codes.count().max(1)), Ordering::Relaxed);
            self.lacks_memory.store(true, Ordering::Relaxed);
        }
        self.is_complete.store(false, Ordering::Release);
        *slot = None;
        false
    }
}

fn schema(state: &PartitionState) -> Option<&VectorSchema> {
    let is_serving = !state.is_closed() && !stator_partition::resize::phase(state).is_retired();
    state.global_index().filter(|_| is_serving)?.vector.as_ref()
}

fn vector_count(state: &PartitionState) -> usize {
    let count = state.counts().into_iter().find(|count| count.index == IndexNumber::ITEMS);
    count.map_or(0, |count| usize::try_from(count.items).unwrap_or(usize::MAX))
}

/// Starts the task that builds a replica's codes. It ends as soon as it finds that the replica needs none.
pub(crate) fn start(deps: &ReplicaDeps, shared: &Arc<Shared>) {
    let task = maintain(Arc::downgrade(shared), deps.vector_pools.clone(), shared.progress.subscribe());
    deps.environment.tasks.spawn("vector codes", Box::pin(task));
}

async fn maintain(replica: Weak<Shared>, pools: VectorPools, mut progress: watch::Receiver<Progress>) {
    while let Some(shared) = replica.upgrade().filter(|shared| !shared.is_closed()) {
        progress.mark_unchanged();
        let (is_described, mode) = {
            let state = shared.state.read();
            (state.description().is_some(), shared.vector_codes().mode(&state))
        };
        let (environment, builder) = (shared.environment.clone(), Builder { shared, pools: &pools });
        let is_done = match mode {
            None if is_described => return builder.shared.vector_codes().clear(),
            None => true,
            Some(SearchMode::Small) => {
                builder.shared.vector_codes().clear();
                true
            }
            Some(mode) => Box::pin(builder.run(mode)).await.is_some(),
        };
        drop(builder);
        environment.sleep(if is_done { CHECK_INTERVAL } else { RETRY_INTERVAL }).await;
        if is_done && progress.changed().await.is_err() {
            return;
        }
    }
}

struct Builder<'a> {
    shared: Arc<Shared>,
    pools: &'a VectorPools,
}

impl Builder<'_> {
    /// Builds the codes, unless they exist and their centers still suit the vectors. Returns `None` if that must be
    /// tried again.
    async fn run(&self, mode: SearchMode) -> Option<()> {
        let (shared, own) = (&self.shared, self.shared.vector_codes());
        let mut needs_check = false;
        let exists = own.update(|held| {
            needs_check = held.changes > held.codes.count() / CHECKS_PER_REPLACEMENT;
            held.memory.resize(held.codes.bytes());
            own.is_complete()
        });
        if exists && !needs_check {
            return Some(());
        }
        let (schema, bounds, has_hash_key) = {
            let state = shared.state.read();
            let bounds = state.span().bounds(state.table(), IndexNumber::ITEMS);
            (schema(&state)?.clone(), bounds, !state.global_index()?.hash.is_empty())
        };
        let (first, key_bytes) = self.train_on_first_rows(&schema, &bounds).await?;
        if !exists {
            self.build(mode, (&schema, &bounds, key_bytes), first.into()).await?;
        }
        let mut checked = own.held.read().as_ref()?.changes;
        if let Some(quantizers) = self.better_quantizers(&schema, has_hash_key).await? {
            self.build(mode, (&schema, &bounds, key_bytes), quantizers).await?;
            checked = 0;
        }
        let finish = |held: &mut HeldCodes| {
            held.changes = held.changes.saturating_sub(checked);
            own.is_complete.store(true, Ordering::Release);
            true
        };
        own.update(finish).then_some(())
    }

    /// Replaces the codes with new ones, which are not yet marked as complete.
    async fn build(
        &self,
        mode: SearchMode,
        (schema, bounds, key_bytes): (&VectorSchema, &Bounds, usize),
        quantizers: Quantizers,
    ) -> Option<()> {
        let (shared, own) = (&self.shared, self.shared.vector_codes());
        let count = vector_count(&shared.state.read());
        own.clear();
        let (rows, metrics, pool) = (shared.rows.clone(), shared.metrics.clone(), self.pools.memory.clone());
        let mut memory = Memory { pool, holder: self.holder(), shares: Vec::new(), rows, metrics };
        let vector_bytes =
            VectorCodes::vector_bytes(schema.dimensions, key_bytes).max(own.vector_bytes.load(Ordering::Relaxed));
        // Ask for room to grow, so that codes which barely fit are not built and dropped again and again.
        let fits = memory.resize(count.saturating_add(count / 8).saturating_mul(vector_bytes));
        own.lacks_memory.store(!fits, Ordering::Relaxed);
        if !fits {
            if (own.memory_retries.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(MEMORY_RETRIES_MAX) {
                own.vector_bytes.store(0, Ordering::Relaxed);
            }
            if mode != SearchMode::NoMemory {
                tracing::warn!(
                    partition = %shared.partition,
                    "the codes of a vector index do not fit in memory, so its searches are slow; raise --memory"
                );
            }
            return None;
        }
        {
            // No entry is between its update of the codes and its write of the rows.
            let _state = shared.state.read();
            let codes = VectorCodes::new(schema.clone(), quantizers);
            *own.held.write() = Some(Box::new(HeldCodes { codes, memory, bounds: bounds.clone(), changes: 0 }));
        }
        let is_filled = self.fill(bounds.clone()).await.is_some();
        let is_built = own.update(|_| is_filled);
        is_built.then(|| tracing::debug!(partition = %shared.partition, count, "built the codes of a vector index"))
    }

    /// Returns a quantizer for the first vectors, and the average size of their row keys.
    async fn train_on_first_rows(&self, schema: &VectorSchema, bounds: &Bounds) -> Option<(Quantizer, usize)> {
        let (schema, bounds) = (schema.clone(), bounds.clone());
        self.read(move |_, rows| {
            let (mut sample, mut key_bytes) = (Vec::new(), 0);
            visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
                sample.push(vector::of_row(&schema, stored)?);
                key_bytes += row_key.len();
                Ok(if sample.len() < SAMPLE_ROWS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
            Ok((Quantizer::new(schema.distance, schema.dimensions, &sample), key_bytes.div_ceil(sample.len().max(1))))
        })
        .await
    }

    /// Samples each range that is searched approximately: the whole partition, or each large value of the index's hash
    /// key. Returns new quantizers if a center does not suit its sample. The outer `None` is a failure.
    async fn better_quantizers(&self, schema: &VectorSchema, has_hash_key: bool) -> Option<Option<Quantizers>> {
        let list = move |own: &ReplicaCodes, _: &ViewedRows| {
            Ok(own.held.read().as_deref().map(|HeldCodes { codes, .. }| {
                (codes.quantizers().clone(), if has_hash_key { codes.large_tokens() } else { [Vec::new()].into() })
            }))
        };
        let (mut quantizers, prefixes) = self.read(list).await??;
        quantizers.by_token.retain(|prefix, _| prefixes.contains(prefix));
        let mut is_changed = false;
        for prefix in prefixes {
            let sample_bytes = SAMPLE_ROWS_MAX * schema.dimensions * size_of::<f32>();
            self.shared.environment.throttle(sample_bytes, Priority::Normal).await;
            let (schema, sampled) = (schema.clone(), prefix.clone());
            let Some(better) = self.read(move |own, rows| retrain(own, rows, &schema, &sampled)).await? else {
                continue;
            };
            is_changed = true;
            if has_hash_key {
                quantizers.by_token.insert(prefix, Arc::new(better));
            } else {
                quantizers.common = Arc::new(better);
            }
        }
        Some(is_changed.then_some(quantizers))
    }

    /// Adds the codes of all rows. Returns `None` if the codes were dropped meanwhile, or a row cannot be read.
    async fn fill(&self, (start, end): Bounds) -> Option<()> {
        let mut next = Some(start);
        while let Some(start) = next {
            self.shared.environment.throttle(PAGE_BYTES, Priority::Normal).await;
            let bounds = (start, end.clone());
            next = self.read(move |codes, rows| fill_page(codes, rows, &bounds)).await?;
            self.shared.vector_codes().update(|_| true).then_some(())?;
        }
        Some(())
    }

    /// Reads the replica's current rows. Returns `None` if they are not usable.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ReplicaCodes, &ViewedRows) -> Result<T, ReadError> + Send + 'static,
    ) -> Option<T> {
        let shared = self.shared.clone();
        let read_view = move || {
            let view = shared.rows.view().map_err(|error| ReadError::Rows(Box::new(error)));
            // The view may be from after a snapshot installation or a removal has deleted the rows.
            shared.unusable().is_none().then_some(())?;
            let result = view.and_then(|view| read(shared.vector_codes(), &ViewedRows(view)));
            result.inspect_err(|error| shared.fail(error)).ok()
        };
        self.in_turn(read_view).await?
    }

    async fn in_turn<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        self.pools.builders.run(&self.shared.environment, (self.holder(), RETRY_INTERVAL), job).await
    }

    fn holder(&self) -> Holder {
        Holder::of(&self.shared.description().table)
    }
}

/// Returns a new quantizer for the rows that start with `prefix`, if it suits them much better than their own.
fn retrain(
    own: &ReplicaCodes,
    rows: &ViewedRows,
    schema: &VectorSchema,
    prefix: &[u8],
) -> Result<Option<Quantizer>, ReadError> {
    let sample_keys =
        |held: &HeldCodes| (held.codes.sample(prefix, SAMPLE_ROWS_MAX), held.codes.quantizers().of(prefix).clone());
    let Some((row_keys, old)) = own.held.read().as_deref().map(sample_keys) else { return Ok(None) };
    let mut sample = Vec::new();
    for row_key in row_keys {
        sample.extend(rows.get(&row_key)?.map(|stored| vector::of_row(schema, &stored)).transpose()?);
    }
    let new = Quantizer::new(schema.distance, schema.dimensions, &sample);
    Ok((old.spread(&sample) > SPREAD_RATIO_MAX * new.spread(&sample)).then_some(new))
}

/// Adds the codes of the first rows in `bounds`. Returns the start of the next page, if there is one.
fn fill_page(own: &ReplicaCodes, rows: &ViewedRows, bounds: &Bounds) -> Result<Option<Vec<u8>>, ReadError> {
    let (mut bytes, mut next) = (0, None);
    visit_until(rows, FamilyKind::Items, bounds, Direction::Forward, |row_key, stored| {
        if let Some(held) = own.held.write().as_mut().filter(|held| !held.codes.contains(row_key)) {
            held.codes.put(row_key, stored)?;
        }
        bytes += row_key.len() + stored.len();
        next = (bytes >= PAGE_BYTES).then(|| key::successor(row_key));
        Ok(if next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(next)
}

#[cfg(test)]
mod tests;
