//! Test fixture with a real replica on node 1 and mock peers on nodes 2 to 5. The mock peers record the replica's
//! requests and respond like cooperative followers unless the test overrides that.

use super::*;
use crate::{
    Group, Status, batch,
    log_store::LogStore,
    node::Node,
    wire::{
        ChunkKind, Request, SnapshotBody, SnapshotResponse, decode_request, decode_snapshot_request, encode_append,
        split_chunk,
    },
};
use futures::future::join_all;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, DoneCallback, Handler, Network, Service};
use stator_format::{Record, decode};
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc};

/// The vote of the leader in tests that use [`Fixture::follower`]. `LAST` is the end of the follower's log in those
/// tests.
pub const LEADER: VoteRecord = leader(2, 2);
pub const LAST: LogPosition = at(2, 5);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Heartbeat,
    Entries,
    PreVote,
    Vote,
    MayCampaign,
    Transfer,
    Quiesce,
    Inquire,
    Term,
    Offer,
    Chunk,
    /// Log entries sent between the chunks of a snapshot.
    SnapshotEntries,
}

pub const APPENDS: &[Kind] = &[Kind::Heartbeat, Kind::Entries];
/// A filter that matches every message kind.
pub const ALL: &[Kind] = &[];

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    Raft(RequestBody),
    Snapshot(SnapshotBody),
}

#[derive(Clone, Debug)]
pub struct RecordedRequest {
    pub at: Instant,
    pub node: u64,
    pub service: Service,
    pub message: Message,
    /// The bytes of the message after its header.
    pub rest: Bytes,
    vote: VoteRecord,
}

impl RecordedRequest {
    fn is_among(&self, kinds: &[Kind]) -> bool {
        let kind = match self.message {
            Message::Raft(RequestBody::Append { entries_count: 0, .. }) => Kind::Heartbeat,
            Message::Raft(RequestBody::Append { .. }) => Kind::Entries,
            Message::Raft(RequestBody::PreVote { .. }) => Kind::PreVote,
            Message::Raft(RequestBody::Vote { .. }) => Kind::Vote,
            Message::Raft(RequestBody::MayCampaign { .. }) => Kind::MayCampaign,
            Message::Raft(RequestBody::Transfer { .. }) => Kind::Transfer,
            Message::Raft(RequestBody::Quiesce { .. }) => Kind::Quiesce,
            Message::Raft(RequestBody::Inquire { .. }) => Kind::Inquire,
            Message::Raft(RequestBody::Term) => Kind::Term,
            Message::Snapshot(SnapshotBody::Offer { .. }) => Kind::Offer,
            Message::Snapshot(SnapshotBody::Chunk { .. }) => Kind::Chunk,
            Message::Snapshot(SnapshotBody::Entries { .. }) => Kind::SnapshotEntries,
        };
        kinds == ALL || kinds.contains(&kind)
    }
}

/// How a mock peer reacts to a request.
#[derive(Clone, Debug)]
pub enum Reaction {
    Accept,
    /// Accepts the request, but delays the response by this many milliseconds.
    AcceptAfter(u64),
    /// Accepts requests until the peer's log reaches this index, then refuses them.
    AcceptUpTo(u64),
    Respond(Bytes),
    Refuse,
    Ignore,
}

pub fn respond(answer: impl Record) -> Reaction {
    Reaction::Respond(encode(&answer))
}

#[derive(Default)]
struct Script {
    /// Reactions by node and message kind. The last matching rule wins.
    rules: Vec<(Vec<u64>, Vec<Kind>, Reaction)>,
    recorded: Vec<RecordedRequest>,
    /// Last log index of each mock peer, by node number.
    ends: BTreeMap<u64, Option<u64>>,
}

impl Script {
    /// Records a request and returns the scripted response (`None` for a refusal) and the delay before it is sent.
    fn react(&mut self, recorded: RecordedRequest) -> (Option<Bytes>, Duration) {
        let rule =
            self.rules.iter().rfind(|(nodes, kinds, _)| nodes.contains(&recorded.node) && recorded.is_among(kinds));
        let reaction = rule.map_or(Reaction::Accept, |(.., reaction)| reaction.clone());
        self.recorded.push(recorded.clone());
        let end = self.ends.entry(recorded.node).or_default();
        match reaction {
            Reaction::AcceptUpTo(index) if *end >= Some(index) => (None, Duration::ZERO),
            Reaction::Accept | Reaction::AcceptUpTo(_) => (Some(accept(recorded, end)), Duration::ZERO),
            Reaction::AcceptAfter(count_ms) => (Some(accept(recorded, end)), ms(count_ms)),
            Reaction::Respond(answer) => (Some(answer), Duration::ZERO),
            Reaction::Refuse => (None, Duration::ZERO),
            Reaction::Ignore => (None, 100 * DEADLINE),
        }
    }
}

fn accept(recorded: RecordedRequest, end: &mut Option<u64>) -> Bytes {
    let mut append = |previous: Option<LogPosition>, count: u32| {
        let previous = previous.map(|previous| previous.index);
        let fits = previous <= *end;
        if fits {
            *end = (*end).max((previous.map_or(0, |index| index + 1) + u64::from(count)).checked_sub(1));
        }
        fits
    };
    match recorded.message {
        Message::Raft(body) => encode(&match body {
            RequestBody::Append { previous, entries_count, .. } if append(previous, entries_count) => {
                Response::Appended
            }
            RequestBody::Append { .. } => Response::Conflict { hint: None },
            RequestBody::Vote { .. } | RequestBody::PreVote { .. } => {
                Response::Voted { vote: recorded.vote, granted: true, last: None }
            }
            RequestBody::MayCampaign { .. } => Response::MayCampaign,
            RequestBody::Transfer { .. } => Response::Transferring,
            RequestBody::Quiesce { .. } => Response::Quiescent,
            RequestBody::Inquire { .. } => Response::NotLeading,
            RequestBody::Term => Response::Term(recorded.vote.term),
        }),
        Message::Snapshot(body) => {
            match body {
                SnapshotBody::Chunk { chunk_kind: ChunkKind::First(head), .. } => *end = Some(head.position.index),
                SnapshotBody::Chunk { .. }
                    if split_chunk(recorded.rest).expect("the snapshot chunk should decode").0 =>
                {
                    return encode(&SnapshotResponse::UpToDate);
                }
                SnapshotBody::Entries { previous, count, .. } => _ = append(Some(previous), count),
                SnapshotBody::Chunk { .. } | SnapshotBody::Offer { .. } => {}
            }
            encode(&SnapshotResponse::Continue)
        }
    }
}

struct MockHandler {
    number: u64,
    service: Service,
    script: Arc<Mutex<Script>>,
}

impl MockHandler {
    fn handle_request(&self, body: &Bytes) -> (Option<Bytes>, Duration) {
        let (to, vote, message, rest) = if self.service != Service::Snapshot {
            let (request, rest) = decode_request(body).expect("the request should decode");
            (request.to, request.vote, Message::Raft(request.body), rest)
        } else {
            let (request, rest) = decode_snapshot_request(body).expect("the request should decode");
            (request.to, request.vote, Message::Snapshot(request.body), rest)
        };
        if to != replica(self.number).0 {
            return (None, Duration::ZERO);
        }
        let (at, node, service) = (Instant::now(), self.number, self.service);
        self.script.lock().react(RecordedRequest { at, node, service, message, rest, vote })
    }
}

impl Handler for MockHandler {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let (answer, delay) = match batch::split(body.clone()) {
            Some(messages) => {
                let (answers, times): (Vec<_>, Vec<_>) =
                    messages.iter().map(|message| self.handle_request(message)).unzip();
                let answers: Vec<Bytes> = answers.into_iter().map(Option::unwrap_or_default).collect();
                (Some(batch::join(&answers)), times.into_iter().max().unwrap_or_default())
            }
            None => self.handle_request(&body),
        };
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            answer.ok_or_else(|| "refused by the test script".to_owned())
        })
    }
}

/// A mock peer that sends requests to the real replica. Its methods return `None` if the replica refuses a request.
pub struct Peer {
    pub port: Arc<dyn Network>,
    pub vote: VoteRecord,
    pub no_vote_ms: u64,
}

impl Peer {
    pub async fn call(&self, service: Service, message: Bytes) -> Option<Bytes> {
        self.port.call(node(1), service, message, 100 * DEADLINE).await.ok()
    }

    pub async fn send(&self, body: RequestBody, entries: &[Entry]) -> Option<Response> {
        let message = encode_append(&Request { to: replica(1).0, vote: self.vote, body }, entries);
        Some(decode(&self.call(Service::Raft, message).await?).expect("the response should decode"))
    }

    pub async fn ask(&self, body: RequestBody) -> Option<Response> {
        self.send(body, &[]).await
    }

    pub async fn append(&self, previous: LogPosition, entries: &[Entry], committed: LogPosition) -> Option<Response> {
        let (previous, committed, entries_count) = (Some(previous), Some(committed), entries.len() as u32);
        self.send(
            RequestBody::Append {
                previous,
                committed,
                entries_count,
                no_vote_ms: self.no_vote_ms,
                is_pipelined: false,
            },
            entries,
        )
        .await
    }

    /// Bootstraps the replica by sending it a complete log up to [`LAST`].
    pub async fn bootstrap(&self, voters: &[u64], learners: &[u64]) {
        let log = [vec![members_entry(at(0, 0), voters, learners)], entries(2, 1..=5)].concat();
        let body = RequestBody::Append {
            previous: None,
            committed: Some(LAST),
            entries_count: 6,
            is_pipelined: false,
            no_vote_ms: self.no_vote_ms,
        };
        assert_eq!(self.send(body, &log).await, Some(Response::Appended));
    }

    pub async fn heartbeat(&self, last: LogPosition) -> Option<Response> {
        self.append(last, &[], last).await
    }
}

pub struct Fixture {
    pub cluster: TestCluster,
    script: Arc<Mutex<Script>>,
}

impl Fixture {
    /// Returns a fixture whose replica is open but has no vote, entries or members yet.
    pub async fn new(settings: Settings) -> Fixture {
        let mut fixture = Fixture { cluster: TestCluster::new(1, settings), script: Arc::default() };
        for number in 2..=5 {
            for service in [Service::Raft, Service::RaftHeartbeats, Service::Snapshot] {
                let handler = MockHandler { number, service, script: fixture.script.clone() };
                fixture.cluster.port(number).serve(service, Arc::new(handler));
            }
        }
        fixture.cluster.boot(1);
        fixture.cluster.open(1).await;
        fixture
    }

    /// Returns a fixture whose replica leads nodes 1 to 3 in term 1, with a log that ends at index 1.
    pub async fn leader(settings: Settings) -> Fixture {
        let fixture = Fixture::new(settings).await;
        fixture.group().initialize(&members(1..=3), DEADLINE).await.expect("the group should initialize");
        fixture.cluster.leader([1]).await;
        fixture.matched(3, 1).await;
        fixture.clear_recorded();
        fixture
    }

    /// Returns a fixture whose replica follows [`LEADER`] in a group of nodes 1 to 3 and has applied all entries up to
    /// [`LAST`]. The mock peers refuse its vote requests.
    pub async fn follower(settings: Settings) -> Fixture {
        Fixture::follower_among(settings, &[1, 2, 3], &[]).await
    }

    pub async fn follower_among(settings: Settings, voters: &[u64], learners: &[u64]) -> Fixture {
        let fixture = Fixture::new(settings).await;
        fixture.on(&[2, 3, 4, 5], &[Kind::PreVote, Kind::Vote], Reaction::Refuse);
        fixture.peer(LEADER).bootstrap(voters, learners).await;
        assert_eq!((fixture.status().applied, fixture.cluster.state(1).payloads()), (Some(LAST), payloads(1..=5)));
        fixture
    }

    pub async fn quiescent_follower() -> Fixture {
        let fixture = Fixture::follower(quiescing()).await;
        assert_eq!(fixture.peer(LEADER).ask(RequestBody::Quiesce { last: LAST }).await, Some(Response::Quiescent));
        fixture
    }

    /// Crashes and restarts the real replica's node, and clears the recorded requests.
    pub async fn restart(&mut self) {
        self.cluster.crash(1);
        self.cluster.boot(1);
        self.cluster.open(1).await;
        self.clear_recorded();
    }

    /// Sets how the mock peers on `nodes` react to requests of these `kinds` from now on.
    pub fn on(&self, nodes: &[u64], kinds: &[Kind], reaction: Reaction) {
        self.script.lock().rules.push((nodes.to_vec(), kinds.to_vec(), reaction));
    }

    pub fn peer(&self, vote: VoteRecord) -> Peer {
        Peer { port: self.cluster.port(vote.candidate - 100), vote, no_vote_ms: NO_VOTE_MS }
    }

    pub fn clear_recorded(&self) {
        self.script.lock().recorded.clear();
    }

    /// Returns the requests of these `kinds` that the replica has sent since the last
    /// [`clear_recorded`](Fixture::clear_recorded).
    pub fn recorded(&self, kinds: &[Kind]) -> Vec<RecordedRequest> {
        self.script.lock().recorded.iter().filter(|recorded| recorded.is_among(kinds)).cloned().collect()
    }

    /// Waits until the replica has sent a request of this `kind`, and returns the first one.
    pub async fn first(&self, kind: Kind) -> RecordedRequest {
        wait(&format!("{kind:?}"), || self.recorded(&[kind]).first().cloned()).await
    }

    /// Returns whether the replica sends a request of one of these `kinds` within the next `within_ms` milliseconds.
    pub async fn sends(&self, kinds: &[Kind], within_ms: u64) -> bool {
        self.clear_recorded();
        pause(within_ms).await;
        !self.recorded(kinds).is_empty()
    }

    pub async fn campaigns(&self) -> bool {
        self.sends(&[Kind::PreVote, Kind::Vote], ELECTION_MS).await
    }

    /// Proposes `count` entries and waits until they are committed. The payload of each entry is its index.
    pub async fn write(&self, count: u64) {
        let (group, last) = (self.group(), self.status().last.expect("the log should not be empty"));
        for written in join_all((1..=count).map(|number| group.propose(payload(last + number)))).await {
            written.expect("the proposal should commit");
        }
        pause(1).await;
    }

    pub async fn change(&self, voters: &[u64], learners: &[u64], deadline: Duration) -> Result<(), ConsensusError> {
        let (voters, learners) = (members(voters.iter().copied()), members(learners.iter().copied()));
        self.group().change_members(self.leadership().term, &voters, &learners, deadline).await
    }

    /// Waits until the leader knows that a follower's log ends at `index`.
    pub async fn matched(&self, number: u64, index: u64) {
        let matched = || self.status().followers.get(&replica(number)).copied().flatten();
        wait_until("a follower to match", || matched().is_some_and(|matched| matched.index == index)).await;
    }

    /// Returns the actual last log index of the mock peer on node `number`.
    pub fn end_of(&self, number: u64) -> Option<u64> {
        self.script.lock().ends.get(&number).copied().flatten()
    }

    pub fn lose_log(&self, number: u64) {
        self.script.lock().ends.remove(&number);
    }

    pub async fn becomes(&self, activity: Activity) {
        wait_until(&format!("{activity:?}"), || self.activity() == activity).await;
    }

    /// Simulates a log write of another group that waits for the disk until the returned callback is called.
    pub fn pending_write(&self, bytes: usize) -> DoneCallback {
        self.node().unsynced.track(replica(99), bytes, Box::new(drop))
    }

    pub fn group(&self) -> Group {
        self.cluster.group(1)
    }

    pub fn status(&self) -> Status {
        self.group().status().expect("the replica should be running")
    }

    pub fn activity(&self) -> Activity {
        self.group().activity()
    }

    pub fn leadership(&self) -> Leadership {
        self.cluster.leadership(1)
    }

    pub fn node(&self) -> Arc<Node> {
        self.cluster.groups(1).0.clone()
    }

    pub fn log(&self) -> LogStore {
        self.node().log_of(replica(1))
    }

    pub fn saved_vote(&self) -> Option<VoteRecord> {
        self.log().summary().expect("the log should be readable").vote
    }
}
