//! Fake partitions on which every command succeeds, unless a test scripts another behaviour. `a` and `b` are the two
//! halves of one table. `c` belongs to another table and has the same key range as `a`.

use super::without_message;
use crate::{Coordinator, WriteOutcome};
use parking_lot::Mutex;
use stator_catalog::{Catalog, KeySpan, PartitionDescription};
use stator_cluster::{ChangeError, Consistency, Deadline};
use stator_commands::{
    Command, Refusal, Reply,
    items::{GetReply, WriteReply},
    transactions::{
        CommitRecord, Decision, FinishResult, ItemLocation, ItemVersion, LocatedWrite, PrepareResult, RequestToken,
        TransactGetResult, TransactOneResult, TransactionWrite,
    },
};
use stator_environment::Clock;
use stator_item::{Key, KeyPart, KeyPosition, PartitionId, TableId, Timestamp, Token};
use stator_testkit::{TestClock, environment};
use stator_testkit_cluster::{FakeCluster, PartitionRequest, Partitions};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::sleep;

pub const NOW_MS: u64 = 1_000_000;
/// The timestamp of every commit.
pub const COMMITTED: Timestamp = at(99);
/// The client's request timeout.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// The default latency of a command.
const COMMAND_LATENCY: Duration = Duration::from_millis(1);

const ONE: TableId = TableId(100);
const OTHER: TableId = TableId(101);
const LOWER: KeySpan = KeySpan::of_tokens(Token(0), Token(u64::MAX / 2));
const UPPER: KeySpan = KeySpan::of_tokens(Token(u64::MAX / 2 + 1), Token(u64::MAX));

pub const fn at(wall_ms: u64) -> Timestamp {
    Timestamp { wall_ms, counter: 0, node: 0 }
}

/// Returns the timestamp that a partition assigns to its prepares.
pub fn prepared_in(partition: char) -> Timestamp {
    at(match partition {
        'a' => 40,
        'b' => 30,
        _ => 20,
    })
}

fn partition_of(ItemLocation { table, position }: ItemLocation) -> char {
    match table {
        ONE if LOWER.contains(position) => 'a',
        ONE => 'b',
        _ => 'c',
    }
}

/// Returns one item per character of `layout`, in the partition that the character names.
pub fn items(layout: &str) -> impl Iterator<Item = (ItemLocation, Key)> {
    let mut keys = (0..).map(|number: u32| Key { hash: KeyPart::String(number.to_string()), range: None });
    layout.chars().map(move |partition| {
        let key = keys
            .find(|key| UPPER.contains(key.position()) == (partition == 'b'))
            .expect("the key iterator is infinite");
        (ItemLocation { table: if partition == 'c' { OTHER } else { ONE }, position: key.position() }, key)
    })
}

/// Returns a fake write result that identifies the written item.
pub fn written(write: &TransactionWrite) -> WriteReply {
    WriteReply { old_bytes: write.key().token().0, ..WriteReply::default() }
}

/// Returns a fake read result that identifies the item.
pub fn get_reply(key: &Key) -> GetReply {
    GetReply { item: Some(key.token().0.to_string().into()), read_bytes: 1 }
}

/// A command that the coordinator sent.
#[derive(Clone, Debug)]
pub struct SentCommand {
    /// The command's name in a trace, such as `prepare a`.
    pub name: String,
    pub location: ItemLocation,
    pub command: Command,
    /// The start timestamp that the coordinator passed, or `None` if it left that to the partition client.
    pub start_ts: Option<Timestamp>,
}

/// A scripted behaviour that replaces a partition's default handling of one command.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "a test creates only a few values")]
pub enum Behavior {
    Answer(Result<Reply, Refusal>),
    /// Sends the default reply after this delay, unless the deadline passes first.
    Delay(Duration),
    /// Never replies, not even at the deadline.
    Hang,
}

#[derive(Default)]
struct State {
    script: Vec<(&'static str, Behavior)>,
    /// Routing information becomes unavailable at the first command with this name.
    unrouted_from: Option<&'static str>,
    is_unrouted: bool,
    start_ts_count: u64,
    sent: Vec<SentCommand>,
    trace: Vec<(Duration, String)>,
}

pub struct FakePartitions {
    clock: Arc<TestClock>,
    cluster: OnceLock<Arc<FakeCluster<FakePartitions>>>,
    state: Mutex<State>,
}

impl FakePartitions {
    pub fn new() -> Arc<FakePartitions> {
        Arc::new(FakePartitions {
            clock: TestClock::stopped_at(NOW_MS),
            cluster: OnceLock::new(),
            state: Mutex::default(),
        })
    }

    /// Scripts the behaviour for one command with this name. Behaviours for the same name are used in order.
    pub fn script(self: Arc<Self>, name: &'static str, script: Behavior) -> Arc<Self> {
        self.state.lock().script.push((name, script));
        self
    }

    pub fn answers(self: Arc<Self>, name: &'static str, reply: Reply) -> Arc<Self> {
        self.script(name, Behavior::Answer(Ok(reply)))
    }

    pub fn refuses(self: Arc<Self>, name: &'static str, refusal: Refusal) -> Arc<Self> {
        self.script(name, Behavior::Answer(Err(refusal)))
    }

    /// Makes routing information unavailable once the command with the name `from` is sent. If `from` is `None`, it is
    /// unavailable from the start.
    pub fn unrouted(self: Arc<Self>, from: Option<&'static str>) -> Arc<Self> {
        let mut state = self.state.lock();
        (state.unrouted_from, state.is_unrouted) = (from, from.is_none());
        drop(state);
        self
    }

    pub fn without_catalog(self: Arc<Self>, failure: ChangeError) -> Arc<Self> {
        *self.cluster().change_failure.lock() = Some(failure);
        self
    }

    /// Returns a fake cluster that routes commands to these partitions. The cluster and the partitions refer to each
    /// other, so they are never freed.
    pub fn cluster(self: &Arc<Self>) -> Arc<FakeCluster<FakePartitions>> {
        self.cluster.get_or_init(|| FakeCluster::with_partitions(self.clone())).clone()
    }

    pub fn coordinator(self: &Arc<Self>) -> Coordinator {
        Coordinator::new(self.cluster(), self.cluster(), environment(self.clock.clone()))
    }

    pub fn deadline(&self) -> Deadline {
        Deadline(self.clock.elapsed() + CLIENT_TIMEOUT)
    }

    /// Runs a write transaction, and returns the client's outcome and the complete trace of commands.
    pub async fn write(
        self: &Arc<Self>,
        writes: &[LocatedWrite],
        request: Option<RequestToken>,
    ) -> (Result<WriteOutcome, Refusal>, String) {
        let coordinator = self.coordinator();
        let writing = coordinator.write(writes.to_vec(), request, self.deadline());
        let outcome = tokio::time::timeout(CLIENT_TIMEOUT + COMMAND_LATENCY, writing)
            .await
            .expect("the coordinator should reply by the deadline");
        self.state.lock().trace.push((self.clock.elapsed(), "reply".to_owned()));
        (without_message(outcome), self.take_trace().await)
    }

    /// Waits for background work to finish, and returns the trace of commands since the last call.
    pub async fn take_trace(&self) -> String {
        sleep(Duration::from_secs(60)).await;
        let mut trace = std::mem::take(&mut self.state.lock().trace);
        trace.sort();
        let at_once = trace.chunk_by(|one, other| one.0 == other.0);
        let names = |steps: &[(Duration, String)]| Vec::from_iter(steps.iter().map(|(_, name)| &**name)).join(", ");
        Vec::from_iter(at_once.map(names)).join(" > ")
    }

    /// Returns the sent commands whose names start with `name`.
    pub fn sent(&self, name: &str) -> Vec<SentCommand> {
        self.state.lock().sent.iter().filter(|sent| sent.name.starts_with(name)).cloned().collect()
    }
}

impl Partitions for FakePartitions {
    async fn answer(&self, request: PartitionRequest) -> Result<Reply, Refusal> {
        let PartitionRequest { table, position, command, consistency, start_ts, deadline, .. } = request;
        assert_eq!(consistency, Consistency::Strong);
        let location = ItemLocation { table, position };
        let (name, default_reply) = default_reply(partition_of(location), &command);
        let behavior = {
            let mut state = self.state.lock();
            assert!(state.sent.len() < 10_000, "the coordinator sent 10,000 commands and seems to be looping");
            state.is_unrouted |= state.unrouted_from == Some(&name);
            state.trace.push((self.clock.elapsed(), name.clone()));
            let scripted = state.script.iter().position(|(of, _)| *of == name);
            state.sent.push(SentCommand { name, location, command, start_ts });
            scripted.map_or(Behavior::Delay(COMMAND_LATENCY), |at| state.script.remove(at).1)
        };
        let (time, outcome) = match behavior {
            Behavior::Answer(outcome) => (COMMAND_LATENCY, outcome),
            Behavior::Delay(time) => (time, Ok(default_reply)),
            Behavior::Hang => std::future::pending().await,
        };
        let left = deadline.0.saturating_sub(self.clock.elapsed());
        sleep(time.min(left)).await;
        if time <= left { outcome } else { Err(Refusal::DeadlinePassed) }
    }

    fn new_start_ts(&self) -> Timestamp {
        let mut state = self.state.lock();
        state.start_ts_count += 1;
        at(NOW_MS + state.start_ts_count)
    }

    fn by_position(
        &self,
        _catalog: &Catalog,
        table: TableId,
        position: KeyPosition,
    ) -> Option<Arc<PartitionDescription>> {
        (!self.state.lock().is_unrouted)
            .then(|| described(PartitionId(2 * table.0 + u64::from(UPPER.contains(position)))))
    }

    fn by_id(&self, _catalog: &Catalog, id: PartitionId) -> Option<Arc<PartitionDescription>> {
        Some(described(id))
    }
}

/// Returns a partition by its id, which is twice its table's id, plus 1 for the upper half.
fn described(id: PartitionId) -> Arc<PartitionDescription> {
    let (table, span) = (TableId(id.0 / 2), if id.0.is_multiple_of(2) { LOWER } else { UPPER });
    Arc::new(PartitionDescription { id, table, span, epoch: 1, members: Vec::new() })
}

/// Returns a command's name in the trace, and its default reply.
fn default_reply(partition: char, command: &Command) -> (String, Reply) {
    let all = |writes: &[TransactionWrite]| writes.iter().map(written).collect();
    let (step, reply) = match command {
        Command::ClaimTokens(tokens) => {
            return ("claim".to_owned(), Reply::TokensClaimed(vec![Ok(false); tokens.claims.len()]));
        }
        Command::Prepare(prepare) => (
            "prepare",
            Reply::Prepared(PrepareResult { timestamp: prepared_in(partition), written: all(&prepare.writes) }),
        ),
        Command::TransactOne(one) => {
            let done = TransactOneResult { timestamp: COMMITTED, written: all(&one.writes) };
            (if one.others.is_some() { "decide" } else { "write" }, Reply::Transacted(done))
        }
        Command::Decide(_) => (
            "commit",
            Reply::Decided(Decision::Committed(CommitRecord { timestamp: COMMITTED, participants: Vec::new() })),
        ),
        Command::Finish(finish) => {
            let step = finish
                .transactions
                .values()
                .flatten()
                .next()
                .map_or("drop", |at| if *at == COMMITTED { "finish" } else { "misdate" });
            (step, Reply::Finished(FinishResult { has_more: false }))
        }
        Command::Forget(_) => ("forget", Reply::Done),
        Command::TransactGet(read) => {
            let result = |key| if read.versions_only { GetReply::default() } else { get_reply(key) };
            let each = read
                .gets
                .iter()
                .map(|get| Some(TransactGetResult { version: ItemVersion::Item(at(1)), reply: result(&get.key) }));
            (if read.versions_only { "compare" } else { "read" }, Reply::TransactGet(each.collect()))
        }
        other => panic!("{other:?}"),
    };
    (format!("{step} {partition}"), reply)
}
