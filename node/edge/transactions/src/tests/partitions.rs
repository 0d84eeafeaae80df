//! Partitions that do all that they are asked, unless a test says otherwise. `a` and `b` are the halves of one table, and `c` is the half of
//! another one that has the same tokens as `a`.

use super::without_words;
use crate::{Coordinator, Transacted};
use parking_lot::Mutex;
use stator_catalog::{
    Catalog, Change, ClusterIdentity, NodeInfo, Outcome, Secret, Stamp, SystemTable, TableDescription, TokenRange,
};
use stator_cluster::{CatalogTest, ChangeError, Consistency, Deadline, Door, Tables};
use stator_environment::{BoxFuture, Clock, Environment};
use stator_item::{Key, KeyPart, TableId, Timestamp, Token};
use stator_partition::{
    Command, Refusal, Reply,
    items::{Got, Written},
    transactions::{
        Committed, Decision, Finished, ItemVersion, Place, PlacedWrite, Prepared, RequestToken, TransactGot,
        TransactedOne, TransactionWrite,
    },
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

pub const NOW_MS: u64 = 1_000_000;
/// The timestamp of every commit.
pub const COMMITTED: Timestamp = at(99);
/// How long a client waits.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// How long a command takes.
const STEP: Duration = Duration::from_millis(1);

const ONE: TableId = TableId(100);
const OTHER: TableId = TableId(101);
const LOWER: TokenRange = TokenRange { first: Token(0), last: Token(u64::MAX / 2) };
const UPPER: TokenRange = TokenRange { first: Token(u64::MAX / 2 + 1), last: Token(u64::MAX) };

pub const fn at(wall_ms: u64) -> Timestamp {
    Timestamp { wall_ms, counter: 0, node: 0 }
}

/// The timestamp of a partition's prepares.
pub fn prepared_in(partition: char) -> Timestamp {
    at(match partition {
        'a' => 40,
        'b' => 30,
        _ => 20,
    })
}

fn partition_of(Place { table, token }: Place) -> char {
    match table {
        ONE if LOWER.contains(token) => 'a',
        ONE => 'b',
        _ => 'c',
    }
}

/// An item for each letter, in the partition of that name.
pub fn items(layout: &str) -> impl Iterator<Item = (Place, Key)> {
    let mut keys = (0..).map(|number: u32| Key { hash: KeyPart::String(number.to_string()), range: None });
    layout.chars().map(move |partition| {
        let key = keys.find(|key| UPPER.contains(key.token()) == (partition == 'b')).expect("keys have no end");
        (Place { table: if partition == 'c' { OTHER } else { ONE }, token: key.token() }, key)
    })
}

/// The result of a write, which tells its item.
pub fn written(write: &TransactionWrite) -> Written {
    Written { old_bytes: write.key().token().0, ..Written::default() }
}

/// The same of a read.
pub fn got(key: &Key) -> Got {
    Got { item: Some(key.token().0.to_string().into()), read_bytes: 1 }
}

/// A command that was sent.
#[derive(Clone, Debug)]
pub struct Sent {
    /// As a story has it.
    pub name: String,
    pub place: Place,
    pub command: Command,
    /// `None`: it has one of its own.
    pub birth: Option<Timestamp>,
}

/// What a partition does with a command in place of the usual.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "a script has a few")]
pub enum Does {
    Answer(Result<Reply, Refusal>),
    /// The usual, if the deadline allows it.
    Take(Duration),
    /// It does not even end at the deadline.
    Hang,
}

#[derive(Default)]
struct State {
    catalog: Catalog,
    catalog_failure: Option<ChangeError>,
    script: Vec<(&'static str, Does)>,
    /// From the first command of that name on, nobody knows where the tables lie.
    lost_from: Option<&'static str>,
    is_lost: bool,
    births: u64,
    sent: Vec<Sent>,
    story: Vec<(Duration, String)>,
}

pub struct Partitions {
    begun: Instant,
    state: Mutex<State>,
}

impl Partitions {
    pub fn new() -> Arc<Partitions> {
        let mut state = State::default();
        let node = NodeInfo { directory: 1, start_counter: 1, format: 1, ..NodeInfo::default() };
        let (region, account_id) = Default::default();
        let identity = ClusterIdentity { cluster_id: 1, region, account_id, authority: Secret::default() };
        state.catalog.step(Change::InitCluster { identity, node }, &Stamp { now_ms: NOW_MS }).expect("a cluster");
        Arc::new(Partitions { begun: Instant::now(), state: Mutex::new(state) })
    }

    /// The next command of that name is met so, after those that were scripted before.
    pub fn does(self: Arc<Self>, name: &'static str, does: Does) -> Arc<Self> {
        self.state.lock().script.push((name, does));
        self
    }

    pub fn answers(self: Arc<Self>, name: &'static str, reply: Reply) -> Arc<Self> {
        self.does(name, Does::Answer(Ok(reply)))
    }

    pub fn refuses(self: Arc<Self>, name: &'static str, refusal: Refusal) -> Arc<Self> {
        self.does(name, Does::Answer(Err(refusal)))
    }

    /// The tables' partitions are not known from that command on, or at all.
    pub fn unrouted(self: Arc<Self>, from: Option<&'static str>) -> Arc<Self> {
        let mut state = self.state.lock();
        (state.lost_from, state.is_lost) = (from, from.is_none());
        drop(state);
        self
    }

    pub fn without_catalog(self: Arc<Self>, failure: ChangeError) -> Arc<Self> {
        self.state.lock().catalog_failure = Some(failure);
        self
    }

    pub fn coordinator(self: &Arc<Self>) -> Coordinator {
        Coordinator::new(self.clone(), self.clone(), Environment { clock: self.clone(), ..Environment::system() })
    }

    pub fn deadline(&self) -> Deadline {
        Deadline(self.elapsed() + PATIENCE)
    }

    /// What the client hears, and the story until all is over.
    pub async fn write(
        self: &Arc<Self>,
        writes: &[PlacedWrite],
        request: Option<RequestToken>,
    ) -> (Result<Transacted, Refusal>, String) {
        let coordinator = self.coordinator();
        let writing = coordinator.write(writes.to_vec(), request, self.deadline());
        let outcome = tokio::time::timeout(PATIENCE + STEP, writing).await.expect("a reply by the deadline");
        self.state.lock().story.push((self.elapsed(), "reply".to_owned()));
        (without_words(outcome), self.story().await)
    }

    /// The story since it was told last, once all is over.
    pub async fn story(&self) -> String {
        sleep(Duration::from_secs(60)).await;
        let mut story = std::mem::take(&mut self.state.lock().story);
        story.sort();
        let at_once = story.chunk_by(|one, other| one.0 == other.0);
        let names = |steps: &[(Duration, String)]| Vec::from_iter(steps.iter().map(|(_, name)| &**name)).join(", ");
        Vec::from_iter(at_once.map(names)).join(" > ")
    }

    /// The commands whose names begin so.
    pub fn sent(&self, name: &str) -> Vec<Sent> {
        self.state.lock().sent.iter().filter(|sent| sent.name.starts_with(name)).cloned().collect()
    }

    fn send(
        &self,
        place: Place,
        command: Command,
        birth: Option<Timestamp>,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        Box::pin(async move {
            let (name, usual) = usual(partition_of(place), &command);
            let does = {
                let mut state = self.state.lock();
                assert!(state.sent.len() < 10_000, "commands have no end");
                state.is_lost |= state.lost_from == Some(&name);
                state.story.push((self.elapsed(), name.clone()));
                let scripted = state.script.iter().position(|(of, _)| *of == name);
                state.sent.push(Sent { name, place, command, birth });
                scripted.map_or(Does::Take(STEP), |at| state.script.remove(at).1)
            };
            let (time, outcome) = match does {
                Does::Answer(outcome) => (STEP, outcome),
                Does::Take(time) => (time, Ok(usual)),
                Does::Hang => std::future::pending().await,
            };
            let left = deadline.0.saturating_sub(self.elapsed());
            sleep(time.min(left)).await;
            if time <= left { outcome } else { Err(Refusal::DeadlinePassed) }
        })
    }
}

/// A command's name, and its usual answer.
fn usual(partition: char, command: &Command) -> (String, Reply) {
    let all = |writes: &[TransactionWrite]| writes.iter().map(written).collect();
    let (step, reply) = match command {
        Command::Put(_) => return ("claim".to_owned(), Reply::Written(Written::default())),
        Command::Prepare(prepare) => {
            ("prepare", Reply::Prepared(Prepared { timestamp: prepared_in(partition), written: all(&prepare.writes) }))
        }
        Command::TransactOne(one) => {
            let done = TransactedOne { timestamp: COMMITTED, written: all(&one.writes) };
            (if one.elsewhere.is_some() { "decide" } else { "write" }, Reply::Transacted(done))
        }
        Command::Decide(_) => (
            "commit",
            Reply::Decided(Decision::Committed(Committed { timestamp: COMMITTED, participants: Vec::new() })),
        ),
        Command::Finish(finish) => {
            let step = finish.committed.map_or("drop", |at| if at == COMMITTED { "finish" } else { "misdate" });
            (step, Reply::Finished(Finished { is_more: false }))
        }
        Command::Forget(_) => ("forget", Reply::Done),
        Command::TransactGet(read) => {
            let shown = |key| if read.versions_only { Got::default() } else { got(key) };
            let each = read
                .gets
                .iter()
                .map(|get| Some(TransactGot { version: ItemVersion::Item(at(1)), got: shown(&get.key) }));
            (if read.versions_only { "compare" } else { "read" }, Reply::TransactGot(each.collect()))
        }
        other => panic!("{other:?}"),
    };
    (format!("{step} {partition}"), reply)
}

impl Clock for Partitions {
    fn wall_ms(&self) -> u64 {
        NOW_MS
    }

    fn elapsed(&self) -> Duration {
        Duration::from_secs(3_600) + self.begun.elapsed()
    }
}

impl Door for Partitions {
    fn table<'a>(&'a self, _: &'a str, _: Deadline) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        panic!("a coordinator is given places")
    }

    fn submit(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        assert_eq!(consistency, Consistency::Strong);
        self.send(Place { table, token }, command, None, deadline)
    }

    fn birth(&self) -> Timestamp {
        let mut state = self.state.lock();
        state.births += 1;
        at(NOW_MS + state.births)
    }

    fn submit_born(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        birth: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        self.send(Place { table, token }, command, Some(birth), deadline)
    }

    fn partition_tokens(&self, _table: TableId, token: Token) -> Option<TokenRange> {
        [LOWER, UPPER].into_iter().find(|half| half.contains(token) && !self.state.lock().is_lost)
    }
}

impl Tables for Partitions {
    fn catalog(&self) -> Arc<Catalog> {
        Arc::new(self.state.lock().catalog.clone())
    }

    fn newest(&self, _deadline: Deadline) -> BoxFuture<'_, Arc<Catalog>> {
        Box::pin(async { self.catalog() })
    }

    /// Makes the table of request tokens, which is ready at once.
    fn change(&self, change: Change, _deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ChangeError>> {
        Box::pin(async move {
            let (mut state, now) = (self.state.lock(), Stamp { now_ms: NOW_MS });
            state.catalog_failure.take().map_or(Ok(()), Err)?;
            state.catalog.step(change, &now)?;
            let table = state.catalog.system_table(SystemTable::RequestTokens).expect("it was made");
            let ready = Change::TableReady { id: table.id, version: table.version };
            Ok(state.catalog.step(ready, &now)?)
        })
    }

    fn becomes<'a>(&'a self, is_so: CatalogTest<'a>, _deadline: Deadline) -> BoxFuture<'a, bool> {
        Box::pin(async move { is_so(&self.catalog()) })
    }

    fn fresh(&self, _deadline: Deadline) -> BoxFuture<'_, Option<Arc<Catalog>>> {
        Box::pin(async { Some(self.catalog()) })
    }

    fn leads(&self, _table: TableId, _token: Token) -> bool {
        false
    }
}
