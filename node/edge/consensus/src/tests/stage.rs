//! The replica on node 1 is real. Nodes 2 to 5 note what it sends, and answer as willing followers unless the test says otherwise.

use super::*;
use crate::{
    Group, Status, heartbeats,
    log_store::LogStore,
    node::Node,
    wire::{
        Place, Request, SnapshotBody, SnapshotResponse, decode_request, decode_snapshot_request, encode_append,
        split_piece,
    },
};
use futures::future::join_all;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Done, Handler, Network, Service};
use stator_format::{Record, decode};
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc};

/// Whom [`Stage::follower`] follows, and where its log ends.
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
    Offer,
    Piece,
    /// Entries between the pieces of a snapshot.
    Between,
}

pub const APPENDS: &[Kind] = &[Kind::Heartbeat, Kind::Entries];
/// Stands for every kind.
pub const ALL: &[Kind] = &[];

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    Raft(RequestBody),
    Snapshot(SnapshotBody),
}

#[derive(Clone, Debug)]
pub struct Heard {
    pub at: Instant,
    pub node: u64,
    pub message: Message,
    /// The bytes after the header.
    pub rest: Bytes,
    vote: VoteRecord,
}

impl Heard {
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
            Message::Snapshot(SnapshotBody::Offer { .. }) => Kind::Offer,
            Message::Snapshot(SnapshotBody::Piece { .. }) => Kind::Piece,
            Message::Snapshot(SnapshotBody::Entries { .. }) => Kind::Between,
        };
        kinds == ALL || kinds.contains(&kind)
    }
}

/// What a played member does with a message.
#[derive(Clone, Debug)]
pub enum Act {
    Obey,
    /// Obeys, and answers after so many milliseconds.
    Late(u64),
    /// Obeys until its log has reached this index.
    UpTo(u64),
    Say(Bytes),
    Refuse,
    Silent,
}

pub fn say(answer: impl Record) -> Act {
    Act::Say(encode(&answer))
}

#[derive(Default)]
struct Script {
    /// The last one that fits counts.
    rules: Vec<(Vec<u64>, Vec<Kind>, Act)>,
    heard: Vec<Heard>,
    /// Where the log of each node ends.
    ends: BTreeMap<u64, Option<u64>>,
}

impl Script {
    /// The answer, if it is no refusal, and how long it takes.
    fn play(&mut self, heard: Heard) -> (Option<Bytes>, Duration) {
        let rule = self.rules.iter().rfind(|(nodes, kinds, _)| nodes.contains(&heard.node) && heard.is_among(kinds));
        let act = rule.map_or(Act::Obey, |(.., act)| act.clone());
        self.heard.push(heard.clone());
        let end = self.ends.entry(heard.node).or_default();
        match act {
            Act::UpTo(index) if *end >= Some(index) => (None, Duration::ZERO),
            Act::Obey | Act::UpTo(_) => (Some(obey(heard, end)), Duration::ZERO),
            Act::Late(count_ms) => (Some(obey(heard, end)), ms(count_ms)),
            Act::Say(answer) => (Some(answer), Duration::ZERO),
            Act::Refuse => (None, Duration::ZERO),
            Act::Silent => (None, 100 * DEADLINE),
        }
    }
}

fn obey(heard: Heard, end: &mut Option<u64>) -> Bytes {
    let mut append = |previous: Option<LogPosition>, count: u32| {
        let previous = previous.map(|previous| previous.index);
        let fits = previous <= *end;
        if fits {
            *end = (*end).max((previous.map_or(0, |index| index + 1) + u64::from(count)).checked_sub(1));
        }
        fits
    };
    match heard.message {
        Message::Raft(body) => encode(&match body {
            RequestBody::Append { previous, entries_count, .. } if append(previous, entries_count) => {
                Response::Appended
            }
            RequestBody::Append { .. } => Response::Conflict,
            RequestBody::Vote { .. } | RequestBody::PreVote { .. } => {
                Response::Voted { vote: heard.vote, granted: true, last: None }
            }
            RequestBody::MayCampaign { .. } => Response::MayCampaign,
            RequestBody::Transfer { .. } => Response::Transferring,
            RequestBody::Quiesce { .. } => Response::Quiescent,
            RequestBody::Inquire { .. } => Response::NotLeading,
        }),
        Message::Snapshot(body) => {
            match body {
                SnapshotBody::Piece { place: Place::First(head), .. } => *end = Some(head.position.index),
                SnapshotBody::Piece { .. } if split_piece(heard.rest).expect("a piece").0 => {
                    return encode(&SnapshotResponse::Has);
                }
                SnapshotBody::Entries { previous, count, .. } => _ = append(Some(previous), count),
                SnapshotBody::Piece { .. } | SnapshotBody::Offer { .. } => {}
            }
            encode(&SnapshotResponse::Wanted)
        }
    }
}

struct Played {
    number: u64,
    service: Service,
    script: Arc<Mutex<Script>>,
}

impl Played {
    fn hear(&self, body: &Bytes) -> (Option<Bytes>, Duration) {
        let (to, vote, message, rest) = if self.service == Service::Raft {
            let (request, rest) = decode_request(body).expect("a request");
            (request.to, request.vote, Message::Raft(request.body), rest)
        } else {
            let (request, rest) = decode_snapshot_request(body).expect("a request");
            (request.to, request.vote, Message::Snapshot(request.body), rest)
        };
        if to != replica(self.number).0 {
            return (None, Duration::ZERO);
        }
        self.script.lock().play(Heard { at: Instant::now(), node: self.number, message, rest, vote })
    }
}

impl Handler for Played {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let (answer, takes) = match heartbeats::split(body.clone()) {
            Some(messages) => {
                let (answers, times): (Vec<_>, Vec<_>) = messages.iter().map(|message| self.hear(message)).unzip();
                let answers: Vec<Bytes> = answers.into_iter().map(Option::unwrap_or_default).collect();
                (Some(heartbeats::join(&answers)), times.into_iter().max().unwrap_or_default())
            }
            None => self.hear(&body),
        };
        Box::pin(async move {
            tokio::time::sleep(takes).await;
            answer.ok_or_else(|| "the test says no".to_owned())
        })
    }
}

/// A played member that speaks to the real replica. An answer of `None` is a refusal.
pub struct Peer {
    port: Arc<dyn Network>,
    pub vote: VoteRecord,
}

impl Peer {
    pub async fn call(&self, service: Service, message: Bytes) -> Option<Bytes> {
        self.port.call(node(1), service, message, 100 * DEADLINE).await.ok()
    }

    async fn send(&self, body: RequestBody, entries: &[Entry]) -> Option<Response> {
        let message = encode_append(&Request { to: replica(1).0, vote: self.vote, body }, entries);
        Some(decode(&self.call(Service::Raft, message).await?).expect("an answer"))
    }

    pub async fn ask(&self, body: RequestBody) -> Option<Response> {
        self.send(body, &[]).await
    }

    pub async fn append(&self, previous: LogPosition, entries: &[Entry], committed: LogPosition) -> Option<Response> {
        let (previous, committed, entries_count) = (Some(previous), Some(committed), entries.len() as u32);
        self.send(RequestBody::Append { previous, committed, entries_count }, entries).await
    }

    /// Sends a whole log up to [`LAST`].
    pub async fn found(&self, voters: &[u64], learners: &[u64]) {
        let log = [vec![members_entry(at(0, 0), voters, learners)], entries(2, 1..=5)].concat();
        let body = RequestBody::Append { previous: None, committed: Some(LAST), entries_count: 6 };
        assert_eq!(self.send(body, &log).await, Some(Response::Appended));
    }

    pub async fn heartbeat(&self, last: LogPosition) -> Option<Response> {
        self.append(last, &[], last).await
    }
}

pub struct Stage {
    pub world: World,
    script: Arc<Mutex<Script>>,
}

impl Stage {
    /// The replica is open, and has nothing yet.
    pub async fn new(settings: Settings) -> Stage {
        let mut stage = Stage { world: World::new(1, settings), script: Arc::default() };
        for number in 2..=5 {
            for service in [Service::Raft, Service::Snapshot] {
                let played = Played { number, service, script: stage.script.clone() };
                stage.world.port(number).serve(service, Arc::new(played));
            }
        }
        stage.world.boot(1);
        stage.world.open(1).await;
        stage
    }

    /// It leads nodes 1 to 3 in term 1, and its log ends at index 1.
    pub async fn leader(settings: Settings) -> Stage {
        let stage = Stage::new(settings).await;
        stage.group().initialize(&members(1..=3), DEADLINE).await.expect("initialized");
        stage.world.leader([1]).await;
        stage.matched(3, 1).await;
        stage.forget();
        stage
    }

    /// It follows [`LEADER`] among nodes 1 to 3, and has applied all up to [`LAST`]. Nobody votes for it.
    pub async fn follower(settings: Settings) -> Stage {
        Stage::follower_among(settings, &[1, 2, 3], &[]).await
    }

    pub async fn follower_among(settings: Settings, voters: &[u64], learners: &[u64]) -> Stage {
        let stage = Stage::new(settings).await;
        stage.on(&[2, 3, 4, 5], &[Kind::PreVote, Kind::Vote], Act::Refuse);
        stage.peer(LEADER).found(voters, learners).await;
        assert_eq!((stage.status().applied, stage.world.state(1).payloads()), (Some(LAST), payloads(1..=5)));
        stage
    }

    pub async fn quiescent_follower() -> Stage {
        let stage = Stage::follower(quiescing()).await;
        assert_eq!(stage.peer(LEADER).ask(RequestBody::Quiesce { last: LAST }).await, Some(Response::Quiescent));
        stage
    }

    /// A crash, and a new start.
    pub async fn restart(&mut self) {
        self.world.crash(1);
        self.world.boot(1);
        self.world.open(1).await;
        self.forget();
    }

    /// What these nodes do with these messages from now on.
    pub fn on(&self, nodes: &[u64], kinds: &[Kind], act: Act) {
        self.script.lock().rules.push((nodes.to_vec(), kinds.to_vec(), act));
    }

    pub fn peer(&self, vote: VoteRecord) -> Peer {
        Peer { port: self.world.port(vote.candidate - 100), vote }
    }

    pub fn forget(&self) {
        self.script.lock().heard.clear();
    }

    /// What the replica has sent of these kinds, since the last [`forget`](Stage::forget).
    pub fn heard(&self, kinds: &[Kind]) -> Vec<Heard> {
        self.script.lock().heard.iter().filter(|heard| heard.is_among(kinds)).cloned().collect()
    }

    /// Waits for the first such message.
    pub async fn first(&self, kind: Kind) -> Heard {
        wait(&format!("{kind:?}"), || self.heard(&[kind]).first().cloned()).await
    }

    /// Whether it sends such a message within so many milliseconds from now.
    pub async fn sends(&self, kinds: &[Kind], within_ms: u64) -> bool {
        self.forget();
        pause(within_ms).await;
        !self.heard(kinds).is_empty()
    }

    pub async fn campaigns(&self) -> bool {
        self.sends(&[Kind::PreVote, Kind::Vote], ELECTION_MS).await
    }

    /// Commits so many entries, as [`entries`] makes them.
    pub async fn write(&self, count: u64) {
        let (group, last) = (self.group(), self.status().last.expect("a log"));
        for written in join_all((1..=count).map(|number| group.propose(payload(last + number)))).await {
            written.expect("committed");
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
        until("a follower to match", || matched().is_some_and(|matched| matched.index == index)).await;
    }

    /// Where the log of a played member really ends.
    pub fn end_of(&self, number: u64) -> Option<u64> {
        self.script.lock().ends.get(&number).copied().flatten()
    }

    pub fn lose_log(&self, number: u64) {
        self.script.lock().ends.remove(&number);
    }

    pub async fn becomes(&self, activity: Activity) {
        until(&format!("{activity:?}"), || self.activity() == activity).await;
    }

    /// A write of another group waits for the disk, until what this returns is called.
    pub fn waiting_write(&self, bytes: usize) -> Done {
        self.node().unsynced.count(bytes, Box::new(drop))
    }

    pub fn group(&self) -> Group {
        self.world.group(1)
    }

    pub fn status(&self) -> Status {
        self.group().status().expect("it runs")
    }

    pub fn activity(&self) -> Activity {
        self.group().activity()
    }

    pub fn leadership(&self) -> Leadership {
        self.world.leadership(1)
    }

    pub fn node(&self) -> Arc<Node> {
        self.world.groups(1).0.clone()
    }

    pub fn log(&self) -> LogStore {
        self.node().log_of(replica(1))
    }

    pub fn saved_vote(&self) -> Option<VoteRecord> {
        self.log().summary().expect("a log").vote
    }
}
