//! The door before the cluster's own: answers reads from memory, where the table's promise allows that.

use crate::{
    cache::{Cache, Held, partition_key},
    loads::{LoadKey, Loads},
    metrics::{Kind, Metrics},
    telling::TellingHandler,
    watch::{Covers, Watch},
    watches::Watches,
};
use prometheus_client::registry::Registry;
use stator_catalog::{Accelerated, PartitionDescription, Promise, TableDescription, TokenRange};
use stator_cluster::{Consistency, Deadline, Door, Node};
use stator_environment::{BoxFuture, Network, Service};
use stator_item::{IndexNumber, Key, NodeId, TableId, Timestamp, Token, key};
use stator_mutants::Mutant;
use stator_partition::{
    Command, EntryNumber, Refusal, Reply, codec,
    items::{Delete, Get, PageRange, Put, UpdateItem},
    transactions::TransactionWrite,
};
use stator_replica::Holds;
use std::{sync::Arc, time::Duration};

/// Watches get this fraction of the memory, items and pages the rest.
const WATCHES_DIVISOR: u64 = 16;

/// How the accelerator works on this node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Most bytes of items, pages and watches. Default 256 MiB.
    pub memory_bytes: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { memory_bytes: 256 << 20 }
    }
}

/// Whose requests a door takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audience {
    /// Those of clients that speak the DAX protocol: all tables are accelerated for them.
    Dax,
    /// Those that come over HTTP: for them only tables are whose settings say so.
    Http,
    /// PartiQL statements: reads are never cached, but writes invalidate cached items as all others do.
    Statements,
}

/// Has this node's leaders tell others of writes, whether or not it keeps items itself.
pub fn tell_caches(node: &Arc<Node>, network: &dyn Network) {
    network.serve(Service::Caches, Arc::new(TellingHandler::new(node)));
}

/// What came of reads since the node's start, and what it keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Figures {
    pub hits: u64,
    pub misses: u64,
    /// About.
    pub entries: u64,
    pub bytes: u64,
    /// The longest time since a leader vouched for what is kept of its partition.
    pub age_ms: u64,
}

/// The memory of one node.
pub struct Accelerator {
    node: Arc<Node>,
    /// The cluster's own.
    door: Arc<dyn Door>,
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
            door: node.door(),
            node: node.clone(),
            cache,
            loads: Arc::default(),
            watches,
            metrics,
        });
        node.run("cache size", accelerator.clone().measure());
        accelerator
    }

    /// The door for these requests.
    pub fn door(self: &Arc<Self>, audience: Audience) -> Arc<dyn Door> {
        Arc::new(AcceleratedDoor { accelerator: self.clone(), audience })
    }

    pub fn figures(&self) -> Figures {
        let ((hits, misses), (entries, bytes)) = (self.metrics.reads(), self.cache.size());
        Figures { hits, misses, entries, bytes, age_ms: self.watches.age().as_millis() as u64 }
    }

    /// Keeps the gauges up to date. Runs for as long as the node does.
    async fn measure(self: Arc<Self>) {
        loop {
            let (entries, bytes) = self.cache.size();
            self.metrics.entries.set(entries as i64);
            self.metrics.bytes.set(bytes as i64);
            self.metrics.age.set(self.watches.age().as_secs_f64());
            self.metrics.watched.set(self.watches.count() as i64);
            self.node.environment().sleep(Duration::from_secs(5)).await;
        }
    }

    /// Answers a read from memory, or asks the partition and keeps the answer.
    async fn read(self: &Arc<Self>, read: Read, deadline: Deadline) -> Result<Reply, Refusal> {
        let direct = |read: Read| self.door.submit(read.table, read.token, read.command, Consistency::Strong, deadline);
        let catalog = self.node.catalog();
        let Some(partition) = catalog.routing().partition(read.table, read.token) else { return direct(read).await };
        let (key, kind) = read.key(partition);
        if let Some(reply) = self.kept(&key, &read) {
            self.metrics.hit(kind);
            return Ok(reply);
        }
        self.metrics.missed(kind);
        let (accelerator, partition) = (self.clone(), partition.clone());
        let load_key = read.load_key(&key);
        let (load, was_under_way) = self.loads.join(load_key, || {
            let (read, key) = (read.clone(), key.clone());
            Box::pin(async move { accelerator.load(read, &key, &partition, deadline).await })
        });
        let loaded = load.await;
        if was_under_way && !stator_mutants::is(Mutant::ShareOutdatedLoad) {
            self.metrics.joined.inc();
            // It may have been read before a write that was acknowledged when this request came. Memory has forgotten it then.
            return match self.kept(&key, &read) {
                Some(reply) => Ok(reply),
                None => direct(read).await,
            };
        }
        match loaded? {
            // A transaction is writing it. The cluster's door finds out what came of that.
            Reply::Intended(_) => direct(read).await,
            reply => read.answer(reply),
        }
    }

    /// What memory has for this command, if that may be used now.
    fn kept(&self, key: &[u8], read: &Read) -> Option<Reply> {
        let kept = self.cache.get(key)?;
        // Under another promise it may be older than this one allows.
        let is_same_promise = kept.watch.holds == read.holds() || stator_mutants::is(Mutant::KeepAcrossLevels);
        if !is_same_promise || !kept.watch.is_lent(self.node.environment().clock.elapsed()) {
            return None;
        }
        match (&kept.held, &read.command) {
            (Held::Item(item), Command::Get(_)) => read.answer(Reply::Got(item.got())).ok(),
            (Held::Pages(pages), _) => pages.get(&codec::encode_command(&read.command)).cloned().map(Reply::Page),
            _ => None,
        }
    }

    /// Asks the partition, and keeps the answer if that may be used.
    async fn load(
        &self,
        read: Read,
        key: &[u8],
        partition: &PartitionDescription,
        deadline: Deadline,
    ) -> Result<Reply, Refusal> {
        let place = (read.table, read.token);
        // Watched from before the read on, so that its answer may be kept.
        let watch = read.holds().map_or_else(|| self.timed(&read, key), |holds| self.watches.of(partition, holds));
        let (read_at, reply) = if stator_mutants::is(Mutant::FillFromFollower) {
            let reply = self.door.submit(place.0, place.1, read.whole(), Consistency::Eventual, deadline).await?;
            (EntryNumber(u64::MAX), reply)
        } else {
            // A load reports a transaction's intent, and such an item is not kept. `Promise::Dax` depends on that,
            // because it invalidates the items of a transaction when they are prepared, and not again at the commit.
            let load = read.whole().load().ok_or_else(unexpected)?;
            let loaded = self.door.ask(place, load, Consistency::Strong, deadline).await?;
            (loaded.entry, loaded.reply)
        };
        if !self.keep(&read, key, &watch, read_at, &reply) {
            self.metrics.not_kept.inc();
        }
        Ok(reply)
    }

    /// What says for how long an answer is used under [`Promise::Dax`].
    fn timed(&self, read: &Read, key: &[u8]) -> Arc<Watch> {
        let (items, pages) = Accelerated(&self.node.catalog()).dax().lifetimes();
        let now = self.node.environment().clock.elapsed();
        if matches!(read.command, Command::Get(_)) {
            return Arc::new(Watch::timed(now + items));
        }
        // Pages under one key go together: one that joins others is used for as long as they are.
        let others = self.cache.get(key).filter(|kept| kept.watch.holds.is_none() && kept.watch.is_lent(now));
        others.map_or_else(|| Arc::new(Watch::timed(now + pages)), |kept| kept.watch.clone())
    }

    /// Keeps what was read, unless it may be outdated.
    fn keep(&self, read: &Read, key: &[u8], watch: &Arc<Watch>, read_at: EntryNumber, reply: &Reply) -> bool {
        let now = self.node.environment().clock.elapsed();
        match reply {
            Reply::Got(got) => watch.keep(Covers::Item(key), read_at, now, || self.cache.put_item(key, watch, got)),
            Reply::Intended(met) if stator_mutants::is(Mutant::StoreThroughIntent) => {
                watch.keep(Covers::Item(key), read_at, now, || self.cache.put_item(key, watch, &met.old))
            }
            Reply::Page(page) => {
                let covers = if read.is_scan() { Covers::Partition } else { Covers::Token(key) };
                let command = codec::encode_command(&read.command);
                watch.keep(covers, read_at, now, || self.cache.put_page(key, watch, command, page.clone()))
            }
            _ => false,
        }
    }

    /// Under [`Promise::Dax`] only writes that come through this node are seen.
    async fn forget_written(&self, table: TableId, written: &[Key]) {
        for item in written {
            let row_key = key::row_key(table, IndexNumber::ITEMS, item);
            // A read that began before the write keeps the former item yet.
            if !stator_mutants::is(Mutant::InvalidateDuringLoad) {
                self.loads.ended(&LoadKey::of_item(Promise::Dax, &row_key)).await;
            }
            self.cache.remove(&row_key);
        }
    }
}

fn unexpected() -> Refusal {
    Refusal::Unavailable("it answered another question".to_owned())
}

/// The items that a command writes, now or when its transaction is committed.
fn written(command: &Command) -> Vec<Key> {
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

/// A Get or Page that may be answered from memory.
#[derive(Clone)]
struct Read {
    table: TableId,
    token: Token,
    command: Command,
    promise: Promise,
}

impl Read {
    /// Under which key its answer is kept.
    fn key(&self, partition: &PartitionDescription) -> (Vec<u8>, Kind) {
        match &self.command {
            Command::Get(get) => (key::row_key(self.table, IndexNumber::ITEMS, &get.key), Kind::Item),
            _ if self.is_scan() => (partition_key(partition.id).to_vec(), Kind::Scan),
            _ => (key::token_bounds(self.table, IndexNumber::ITEMS, self.token, self.token).0, Kind::Query),
        }
    }

    /// Reads with equal keys have equal answers, but for what is projected.
    fn load_key(&self, key: &[u8]) -> LoadKey {
        match &self.command {
            Command::Get(_) => LoadKey::of_item(self.promise, key),
            page => LoadKey::of_page(self.promise, key, page),
        }
    }

    fn is_scan(&self) -> bool {
        matches!(&self.command, Command::Page(page) if matches!(page.range, PageRange::Tokens(_)))
    }

    /// What the partition's leader waits for. `None`: it is not asked to tell of writes.
    fn holds(&self) -> Option<Holds> {
        match self.promise {
            Promise::Dax => None,
            Promise::Bounded => Some(Holds::Nothing),
            Promise::Fresh => Some(Holds::Writes),
            Promise::Strong => Some(Holds::Everything),
        }
    }

    /// The command that reads all that is kept.
    fn whole(&self) -> Command {
        match &self.command {
            Command::Get(get) => Command::Get(Get { key: get.key.clone(), projection: None }),
            page => page.clone(),
        }
    }

    /// The answer as this command wants it.
    fn answer(&self, whole: Reply) -> Result<Reply, Refusal> {
        match (&self.command, whole) {
            (Command::Get(get), Reply::Got(got)) if get.projection.is_some() => {
                let projected = got.project(get.projection.as_ref());
                projected.map(Reply::Got).map_err(|error| Refusal::Unavailable(error.to_string()))
            }
            (_, reply) => Ok(reply),
        }
    }
}

struct AcceleratedDoor {
    accelerator: Arc<Accelerator>,
    audience: Audience,
}

impl AcceleratedDoor {
    /// The table's promise, and whether this door answers its reads of that consistency from the cache.
    fn promise(&self, table: TableId, consistency: Consistency) -> (Promise, bool) {
        let acceleration = Accelerated(&self.accelerator.node.catalog()).table(table);
        let is_accelerated = match self.audience {
            Audience::Dax => true,
            Audience::Http => acceleration.is_for_http,
            Audience::Statements => false,
        };
        let is_fresh_enough = consistency == Consistency::Eventual || acceleration.promise == Promise::Strong;
        (acceleration.promise, is_accelerated && is_fresh_enough)
    }

    /// Passes a command on by `submit`. Where no leader tells of writes, its items are forgotten when it is answered.
    fn pass_on<'a>(
        &'a self,
        (table, promise): (TableId, Promise),
        command: Command,
        submit: impl FnOnce(Command) -> BoxFuture<'a, Result<Reply, Refusal>>,
    ) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let written = if promise == Promise::Dax { written(&command) } else { Vec::new() };
        let outcome = submit(command);
        if written.is_empty() {
            return outcome;
        }
        Box::pin(async move {
            let outcome = outcome.await;
            self.accelerator.forget_written(table, &written).await;
            outcome
        })
    }
}

impl Door for AcceleratedDoor {
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        self.accelerator.door.table(name, deadline)
    }

    fn submit(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let accelerator = &self.accelerator;
        let (promise, caches_reads) = self.promise(table, consistency);
        if caches_reads && matches!(command, Command::Get(_) | Command::Page(_)) {
            return Box::pin(accelerator.read(Read { table, token, command, promise }, deadline));
        }
        let submit = |command| accelerator.door.submit(table, token, command, consistency, deadline);
        self.pass_on((table, promise), command, submit)
    }

    fn birth(&self) -> Timestamp {
        self.accelerator.door.birth()
    }

    fn submit_born(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        birth: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let submit = |command| self.accelerator.door.submit_born(table, token, command, birth, deadline);
        let (promise, _) = self.promise(table, Consistency::Strong);
        self.pass_on((table, promise), command, submit)
    }

    fn partition_tokens(&self, table: TableId, token: Token) -> Option<TokenRange> {
        self.accelerator.door.partition_tokens(table, token)
    }

    fn admitting_node(&self, table: TableId, token: Token) -> Option<NodeId> {
        self.accelerator.door.admitting_node(table, token)
    }

    fn caches_pages(&self, table: TableId, consistency: Consistency) -> bool {
        let (_, caches_reads) = self.promise(table, consistency);
        caches_reads
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_item::KeyPart;
    use stator_partition::items::{ItemsAs, Page};

    fn query(table: u64) -> Read {
        let hash = KeyPart::String("a".to_owned());
        let token = Token::of(&hash);
        let page = Page {
            index: IndexNumber::ITEMS,
            range: PageRange::Hash { hash, range: None },
            after: None,
            backward: false,
            items_max: None,
            bytes_max: 1,
            filter: None,
            projection: None,
            fetch_items: false,
            items_as: ItemsAs::Encoded,
        };
        Read { table: TableId(table), token, command: Command::Page(page), promise: Promise::Fresh }
    }

    #[test]
    fn only_reads_of_the_same_are_answered_together() {
        let partition = |id| PartitionDescription {
            id: stator_item::PartitionId(id),
            table: TableId(id),
            tokens: TokenRange::ALL,
            epoch: 1,
            members: Vec::new(),
        };
        let load_key = |read: &Read, partition| read.load_key(&read.key(&partition).0);
        let (one, other) = (load_key(&query(1), partition(1)), load_key(&query(2), partition(2)));
        assert_ne!(one, other, "the command does not name the table");
        let strict = Read { promise: Promise::Strong, ..query(1) };
        assert_ne!(one, load_key(&strict, partition(1)), "who was promised more waits for no less");
    }
}
