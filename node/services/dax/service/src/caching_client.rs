//! A partition client that wraps the cluster's client and serves reads from the cache, if the table's consistency level
//! allows it.

mod hits;

use crate::{
    cache::{Cache, CachedValue, partition_key},
    loads::{LoadKey, Loads},
    metrics::{Kind, Metrics},
    watch::{InvalidationScope, Watch},
    watch_server::WatchHandler,
    watches::Watches,
};
use bytes::Bytes;
use hits::wait_policy;
use prometheus_client::registry::Registry;
use stator_catalog::{AcceleratorView, ConsistencyLevel, PartitionDescription, TableDescription};
use stator_cluster::{Consistency, Deadline, Node, PartitionClient, ReplyKey, SubmitOptions};
use stator_commands::{
    Ask, Command, EntryNumber, Refusal, Reply,
    caches::Load,
    codec,
    items::{Delete, Get, PageRange, Put, UpdateItem},
    transactions::TransactionWrite,
};
use stator_dax_model::state::DaxResources;
use stator_environment::{BoxFuture, Network, Service};
use stator_item::{IndexNumber, Key, KeyPosition, NodeId, PartitionId, TableId, Timestamp, key};
use stator_mutants::Mutant;
use std::{sync::Arc, time::Duration};

/// Cache watches (invalidation subscriptions) get `1 / WATCHES_DIVISOR` of the cache's memory. Items and pages get the
/// rest.
const WATCHES_DIVISOR: u64 = 16;

/// The settings of this node's read cache.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Memory limit in bytes for cached items, cached pages and invalidation subscriptions. The default is 256 MiB.
    pub memory_bytes: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { memory_bytes: 256 << 20 }
    }
}

/// The source of a partition client's requests, which determines the tables whose reads are cached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestSource {
    /// DAX protocol clients: reads of all tables are cached.
    Dax,
    /// HTTP clients: reads are cached only for tables whose settings enable it.
    Http,
    /// PartiQL statements: reads are never cached, but writes invalidate cached items as all others do.
    Statements,
}

/// Starts the service through which the partition leaders on this node send invalidations to read caches. It is needed
/// even if this node has no cache.
pub fn serve_cache_watches(node: &Arc<Node>, network: &dyn Network) {
    network.serve(Service::Caches, Arc::new(WatchHandler::new(node)));
}

/// The cache's current size, and its hits and misses since the node started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AcceleratorStats {
    pub hits: u64,
    pub misses: u64,
    /// Approximate number of cache entries.
    pub entries: u64,
    pub bytes: u64,
    /// Age in milliseconds of the oldest lease that a partition leader has granted to this cache.
    pub age_ms: u64,
}

/// The read cache of one node.
pub struct Accelerator {
    node: Arc<Node>,
    /// The cluster's uncached partition client.
    partition_client: Arc<dyn PartitionClient>,
    cache: Arc<Cache>,
    loads: Arc<Loads>,
    watches: Arc<Watches>,
    metrics: Arc<Metrics>,
}

impl Accelerator {
    pub fn start(
        node: &Arc<Node>,
        network: &Arc<dyn Network>,
        settings: Settings,
        registry: &mut Registry,
    ) -> Arc<Accelerator> {
        let watches_bytes = settings.memory_bytes / WATCHES_DIVISOR;
        let cache = Arc::new(Cache::new(settings.memory_bytes - watches_bytes));
        let metrics = Arc::new(Metrics::new(registry));
        let watches = Watches::start(node, network, cache.clone(), metrics.clone(), watches_bytes);
        let accelerator = Arc::new(Accelerator {
            partition_client: node.partition_client(),
            node: node.clone(),
            cache,
            loads: Arc::default(),
            watches,
            metrics,
        });
        node.run("cache size", accelerator.clone().update_gauges());
        accelerator
    }

    /// Returns a caching partition client for requests from the given source.
    pub fn partition_client(self: &Arc<Self>, source: RequestSource) -> Arc<dyn PartitionClient> {
        Arc::new(CachingClient { accelerator: self.clone(), source })
    }

    pub fn stats(&self) -> AcceleratorStats {
        let ((hits, misses), (entries, bytes)) = (self.metrics.reads(), self.cache.size());
        AcceleratorStats { hits, misses, entries, bytes, age_ms: self.watches.age().as_millis() as u64 }
    }

    /// Updates the gauges periodically until the node stops.
    async fn update_gauges(self: Arc<Self>) {
        loop {
            let (entries, bytes) = self.cache.size();
            self.metrics.entries.set(entries as i64);
            self.metrics.bytes.set(bytes as i64);
            self.metrics.age.set(self.watches.age().as_secs_f64());
            self.metrics.watched.set(self.watches.count() as i64);
            self.node.environment().sleep(Duration::from_secs(5)).await;
        }
    }

    /// Serves a read from the cache. On a miss, reads from the partition and caches the reply.
    async fn read(self: &Arc<Self>, read: Read, deadline: Deadline) -> Result<Reply, Refusal> {
        let direct = |read: Read| self.submit(&read, read.command.clone(), Consistency::Strong, deadline);
        let catalog = self.node.catalog();
        let Some(partition) = catalog.routing().partition(read.table, read.position) else { return direct(read).await };
        let (key, kind) = read.key(partition);
        if let Some(reply) = self.cached_reply(&key, &read) {
            self.metrics.hit(kind);
            return Ok(reply);
        }
        self.metrics.missed(kind);
        let (accelerator, partition) = (self.clone(), partition.clone());
        let load_key = read.load_key(&key);
        let (load, was_in_flight) = self.loads.join(load_key, || {
            let (read, key) = (read.clone(), key.clone());
            Box::pin(async move { accelerator.load(read, &key, &partition, deadline).await })
        });
        let loaded = load.await;
        if was_in_flight && !stator_mutants::is(Mutant::CoalesceStaleLoad) {
            self.metrics.coalesced_misses.inc();
            // This request waited for another request's read of the same key, and that read may have missed a write
            // acknowledged before this request arrived. Such a write would have evicted the read's result from the
            // cache, so use the result only if it is still cached.
            return match self.cached_reply(&key, &read) {
                Some(reply) => Ok(reply),
                None => direct(read).await,
            };
        }
        match loaded? {
            // A transaction is writing the item, so bypass the cache. The uncached partition client resolves the
            // transaction's write intent.
            Reply::Intended(_) => direct(read).await,
            reply => read.apply_projection(reply),
        }
    }

    /// Sends a command to the partition that `read` is addressed to.
    fn submit(
        &self,
        read: &Read,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let options = SubmitOptions { consistency, ..SubmitOptions::strong(deadline) };
        match read.partition {
            Some(partition) => self.partition_client.submit_to(partition, command, options),
            None => self.partition_client.submit(read.table, read.position, command, consistency, deadline),
        }
    }

    /// Returns the cached reply to this read, if there is one and it may be served now.
    fn cached_reply(&self, key: &[u8], read: &Read) -> Option<Reply> {
        let entry = self.valid_entry(key, read.level)?;
        match (&entry.value, &read.command) {
            (CachedValue::Item(item), Command::Get(_)) => read.apply_projection(Reply::Get(item.to_reply())).ok(),
            (CachedValue::Pages(pages), _) => {
                pages.get(&codec::encode_command(&read.command)).map(|cached| Reply::Page(cached.page.clone()))
            }
            _ => None,
        }
    }

    /// Reads from the partition, and caches the reply unless it may be stale.
    async fn load(
        &self,
        read: Read,
        key: &[u8],
        partition: &PartitionDescription,
        deadline: Deadline,
    ) -> Result<Reply, Refusal> {
        // Subscribe to the partition's invalidations before the read, because otherwise the reply could not be cached.
        let watch = wait_policy(read.level).map_or_else(
            || self.ttl_watch(&read, key),
            |wait_policy| self.watches.get_or_start(partition, wait_policy),
        );
        let (read_at, reply) = if stator_mutants::is(Mutant::FillCacheFromFollower) {
            let reply = self.submit(&read, read.unprojected(), Consistency::Eventual, deadline).await?;
            (EntryNumber(u64::MAX), reply)
        } else {
            // A `Load` read reports whether a transaction has a write intent on the item. Such an item must not be
            // cached. `ConsistencyLevel::Dax` depends on this, because it invalidates a transaction's items only when
            // they are prepared, and not again at the commit.
            let load = read.unprojected().load().ok_or_else(unexpected)?;
            let loaded = Load::parse_outcome(self.submit(&read, load.into(), Consistency::Strong, deadline).await)?;
            (loaded.entry, loaded.reply)
        };
        if !self.cache_if_fresh(&read, key, &watch, read_at, &reply) {
            self.metrics.not_cached.inc();
        }
        Ok(reply)
    }

    /// Returns a `Watch` that keeps cache entries valid until the cache's TTL expires and receives no invalidations.
    /// Used for reads at the [`ConsistencyLevel::Dax`] level.
    fn ttl_watch(&self, read: &Read, key: &[u8]) -> Arc<Watch> {
        let (items, pages) = self.node.catalog().section::<DaxResources>().lifetimes();
        let now = self.node.environment().clock.elapsed();
        if matches!(read.command, Command::Get(_)) {
            return Arc::new(Watch::expiring_at(now + items));
        }
        // Result pages under one cache key expire together, so a new page inherits the expiry time of the existing
        // ones.
        let others = self.cache.get_leased(key, || now).filter(|entry| entry.watch.wait_policy.is_none());
        others.map_or_else(|| Arc::new(Watch::expiring_at(now + pages)), |entry| entry.watch.clone())
    }

    /// Caches the reply unless it may be stale. Returns whether it was cached.
    fn cache_if_fresh(&self, read: &Read, key: &[u8], watch: &Arc<Watch>, read_at: EntryNumber, reply: &Reply) -> bool {
        let now = self.node.environment().clock.elapsed();
        match reply {
            Reply::Get(got) => {
                watch.store(InvalidationScope::Item(key), read_at, now, || self.cache.put_item(key, watch, got))
            }
            Reply::Intended(intent) if stator_mutants::is(Mutant::CacheIgnoresIntent) => {
                watch.store(InvalidationScope::Item(key), read_at, now, || self.cache.put_item(key, watch, &intent.old))
            }
            Reply::Page(page) => {
                let scope = if key.len() == key::TOKEN_PREFIX_BYTES {
                    InvalidationScope::Token(key)
                } else {
                    InvalidationScope::Partition
                };
                let command = codec::encode_command(&read.command);
                watch.store(scope, read_at, now, || self.cache.put_page(key, watch, command, page.clone()))
            }
            _ => false,
        }
    }

    /// Invalidates items that were written through this node. At the [`ConsistencyLevel::Dax`] level, the cache learns
    /// of no other writes.
    async fn invalidate_written(&self, table: TableId, written: &[Key]) {
        for item in written {
            let row_key = key::row_key(table, IndexNumber::ITEMS, item);
            // Wait for any cache-miss read that started before the write, because that read may still cache the old
            // item.
            if !stator_mutants::is(Mutant::InvalidateDuringLoad) {
                self.loads.wait_for_load(&LoadKey::of_item(ConsistencyLevel::Dax, &row_key)).await;
            }
            self.cache.remove(&row_key);
        }
    }
}

fn unexpected() -> Refusal {
    Refusal::Unavailable("unexpected command or reply type for a cached read".to_owned())
}

/// Returns the keys of the items that a command writes, either immediately or when its transaction commits.
fn written_keys(command: &Command) -> Vec<Key> {
    let of_transaction = |writes: &[TransactionWrite]| writes.iter().map(|write| write.key().clone()).collect();
    match command {
        Command::Put(Put { key, .. })
        | Command::Update(UpdateItem { key, .. })
        | Command::Delete(Delete { key, .. }) => {
            vec![key.clone()]
        }
        Command::TransactOne(one) => of_transaction(&one.writes),
        Command::Prepare(prepare) => of_transaction(&prepare.writes),
        _ => Vec::new(),
    }
}

fn is_scan(command: &Command) -> bool {
    matches!(command, Command::Page(page) if matches!(page.range, PageRange::Span(_)))
}

/// Returns the cache key and the kind of a page that starts at `position`. A key belongs to one partition's watch, so
/// the pages of a token that is split are kept with those of Scans.
fn page_key(partition: &PartitionDescription, position: KeyPosition, page: &Command) -> (Vec<u8>, Kind) {
    let (token, kind) = (position.token(), if is_scan(page) { Kind::Scan } else { Kind::Query });
    if is_scan(page) || !partition.span.has_whole_token(token) {
        return (partition_key(partition.id).to_vec(), kind);
    }
    (key::token_bounds(partition.table, IndexNumber::ITEMS, token, token).0, kind)
}

/// A `Get` or `Page` command that may be served from the cache.
#[derive(Clone)]
struct Read {
    table: TableId,
    position: KeyPosition,
    /// For a page of a Scan, the partition to read. Other reads are routed by `position`.
    partition: Option<PartitionId>,
    command: Command,
    level: ConsistencyLevel,
}

impl Read {
    /// Returns the cache key for this read's reply, and the kind of read.
    fn key(&self, partition: &PartitionDescription) -> (Vec<u8>, Kind) {
        match &self.command {
            Command::Get(get) => (key::row_key(self.table, IndexNumber::ITEMS, &get.key), Kind::Item),
            page => page_key(partition, self.position, page),
        }
    }

    /// Returns the key for coalescing concurrent cache misses. Reads with equal keys get equal replies, apart from the
    /// projection.
    fn load_key(&self, key: &[u8]) -> LoadKey {
        match &self.command {
            Command::Get(_) => LoadKey::of_item(self.level, key),
            page => LoadKey::of_page(self.level, key, page),
        }
    }

    /// Returns the command whose reply is cached. For a `Get`, this drops the projection.
    fn unprojected(&self) -> Command {
        match &self.command {
            Command::Get(get) => Command::Get(Get { key: get.key.clone(), projection: None }),
            page => page.clone(),
        }
    }

    /// Applies this read's projection to a reply that has the complete item.
    fn apply_projection(&self, unprojected: Reply) -> Result<Reply, Refusal> {
        match (&self.command, unprojected) {
            (Command::Get(get), Reply::Get(got)) if get.projection.is_some() => {
                let projected = got.project(get.projection.as_ref());
                projected.map(Reply::Get).map_err(|error| Refusal::Unavailable(error.to_string()))
            }
            (_, reply) => Ok(reply),
        }
    }
}

struct CachingClient {
    accelerator: Arc<Accelerator>,
    source: RequestSource,
}

impl CachingClient {
    /// Returns the table's consistency level, and whether this client serves reads of `consistency` from the cache.
    fn cache_policy(&self, table: TableId, consistency: Consistency) -> (ConsistencyLevel, bool) {
        let acceleration = AcceleratorView(&self.accelerator.node.catalog()).table(table);
        let is_accelerated = match self.source {
            RequestSource::Dax => true,
            RequestSource::Http => acceleration.is_for_http,
            RequestSource::Statements => false,
        };
        let is_fresh_enough =
            consistency == Consistency::Eventual || acceleration.consistency == ConsistencyLevel::Strong;
        (acceleration.consistency, is_accelerated && is_fresh_enough)
    }

    /// Forwards a command through `submit`. At the `dax` level, where leaders send no invalidations, this invalidates
    /// the written items once the reply arrives.
    fn forward<'a>(
        &'a self,
        (table, level): (TableId, ConsistencyLevel),
        command: Command,
        submit: impl FnOnce(Command) -> BoxFuture<'a, Result<Reply, Refusal>>,
    ) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let written = if level == ConsistencyLevel::Dax { written_keys(&command) } else { Vec::new() };
        let outcome = submit(command);
        if written.is_empty() {
            return outcome;
        }
        Box::pin(async move {
            let outcome = outcome.await;
            self.accelerator.invalidate_written(table, &written).await;
            outcome
        })
    }
}

impl PartitionClient for CachingClient {
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        self.accelerator.partition_client.table(name, deadline)
    }

    fn submit(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let accelerator = &self.accelerator;
        let (level, caches_reads) = self.cache_policy(table, consistency);
        if caches_reads && matches!(command, Command::Get(_) | Command::Page(_)) {
            return Box::pin(accelerator.read(Read { table, position, partition: None, command, level }, deadline));
        }
        let submit = |command| accelerator.partition_client.submit(table, position, command, consistency, deadline);
        self.forward((table, level), command, submit)
    }

    fn new_start_ts(&self) -> Timestamp {
        self.accelerator.partition_client.new_start_ts()
    }

    fn submit_with_start_ts(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let submit = |command| {
            self.accelerator.partition_client.submit_with_start_ts(table, position, command, start_ts, deadline)
        };
        let (level, _) = self.cache_policy(table, Consistency::Strong);
        self.forward((table, level), command, submit)
    }

    fn submit_to(
        &self,
        partition: PartitionId,
        command: Command,
        options: SubmitOptions,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let client = &self.accelerator.partition_client;
        // Ask the router, because the catalog copy may lack a successor whose writes must invalidate cached items.
        let Some(table) = client.table_of(partition) else { return client.submit_to(partition, command, options) };
        let (level, caches_reads) = self.cache_policy(table, options.consistency);
        if let Command::Page(page) = &command
            && let PageRange::Span(span) = &page.range
            && caches_reads
        {
            let read = Read { table, position: span.first, partition: Some(partition), command, level };
            return Box::pin(self.accelerator.read(read, options.deadline));
        }
        self.forward((table, level), command, |command| client.submit_to(partition, command, options))
    }

    fn partition_of(&self, table: TableId, position: KeyPosition) -> Option<Arc<PartitionDescription>> {
        self.accelerator.partition_client.partition_of(table, position)
    }

    fn admitting_node(&self, table: TableId, position: KeyPosition) -> Option<NodeId> {
        self.accelerator.partition_client.admitting_node(table, position)
    }

    fn caches_pages(&self, table: TableId, consistency: Consistency) -> bool {
        let (_, caches_reads) = self.cache_policy(table, consistency);
        caches_reads
    }

    fn cached_reply(
        &self,
        read: (TableId, KeyPosition, &Command),
        consistency: Consistency,
        key: ReplyKey<'_>,
        encode: &dyn Fn(Reply) -> Option<Vec<u8>>,
    ) -> Option<Bytes> {
        let (level, caches_reads) = self.cache_policy(read.0, consistency);
        if caches_reads { self.accelerator.encoded_reply(read, level, key, encode) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::KeySpan;
    use stator_commands::items::{ItemsAs, Page};
    use stator_item::{KeyPart, Token};

    fn query(table: u64) -> Read {
        let hash = KeyPart::String("a".to_owned());
        let position = Token::of(&hash).start();
        let page = Page {
            index: IndexNumber::ITEMS,
            range: PageRange::Hash { hash, range: None },
            after: None,
            from: None,
            backward: false,
            items_max: None,
            bytes_max: 1,
            filter: None,
            projection: None,
            fetch_items: false,
            items_as: ItemsAs::Encoded,
        };
        Read {
            table: TableId(table),
            position,
            partition: None,
            command: Command::Page(page),
            level: ConsistencyLevel::Fresh,
        }
    }

    #[test]
    fn cache_misses_are_not_coalesced_across_tables_or_consistency_levels() {
        let partition = |id| PartitionDescription {
            id: stator_item::PartitionId(id),
            table: TableId(id),
            span: KeySpan::ALL,
            epoch: 1,
            members: Vec::new(),
        };
        let load_key = |read: &Read, partition| read.load_key(&read.key(&partition).0);
        let (one, other) = (load_key(&query(1), partition(1)), load_key(&query(2), partition(2)));
        assert_ne!(one, other, "the load key must include the table, because the command does not");
        let strict = Read { level: ConsistencyLevel::Strong, ..query(1) };
        assert_ne!(
            one,
            load_key(&strict, partition(1)),
            "a read must not share a load with a weaker consistency level"
        );
    }
}
