//! Model test of global indexes: despite lost, repeated and reordered deliveries, an index must equal the projection of
//! the items.

mod comparison;
mod disabled_streams;
mod receiving;
mod resize;
mod search;
mod sessions;
mod source_and_receiver;
mod sources;

use super::CHANGE_LOG_BYTES_MAX;
use crate::{
    Outcome,
    check::{IndexComparison, StoredPartition, check, compare_index},
    test_helpers::*,
    testing::{Leader, Replica, TABLE, command, item, successors, table},
};
use bytes::Bytes;
use proptest::prelude::*;
use stator_catalog::{
    Billing, DistanceFunction, GlobalIndex, IndexProjection, IndexStatus, KeyAttribute, KeySpan, TableDescription,
    Throughput, VectorSchema,
};
use stator_changelog::SequenceNumber;
use stator_commands::{
    Close, Command, Refusal, Reply,
    capacity::Units,
    global_indexes::{
        Backfill, Delivery, DeliveryReply, DescribeFeeds, Feed, FeedStatus, MoveFeed, Positions, ReadFeed, Receiver,
        Session,
    },
    items::IndexCount,
};
use stator_item::{IndexNumber, Item, KeyPart, KeyType, PartitionId, TableId, Timestamp, Token, Value, row, size};
use stator_rows::{FamilyKind, global_index::IndexRow, vector};
use std::collections::BTreeMap;

const BY_N: TableId = TableId(10);
const BY_SI: TableId = TableId(11);
/// A vector index on `v`, partitioned by `s` and filtered by `i`.
const NEAR: TableId = TableId(12);
/// A vector index on `v` over the whole table, filtered by `i`.
const NEAR_ALL: TableId = TableId(13);
const INDEXES: [TableId; 4] = [BY_N, BY_SI, NEAR, NEAR_ALL];
const SOURCES: u64 = 2;
const RECEIVERS: u64 = 2;

fn global_index(id: TableId) -> GlobalIndex {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    let (name, hash, range, projection) = match id {
        BY_N => ("by_n", vec![attribute("n", KeyType::Number)], Vec::new(), IndexProjection::KeysOnly),
        BY_SI => (
            "by_si",
            vec![attribute("s", KeyType::String), attribute("i", KeyType::Number)],
            vec![attribute("x", KeyType::Number)],
            IndexProjection::Include(vec!["y".to_owned()]),
        ),
        NEAR => ("near", vec![attribute("s", KeyType::String)], Vec::new(), IndexProjection::KeysOnly),
        _ => ("near_all", Vec::new(), Vec::new(), IndexProjection::All),
    };
    let vector = matches!(id, NEAR | NEAR_ALL).then(|| VectorSchema {
        attribute: "v".to_owned(),
        dimensions: 2,
        distance: DistanceFunction::Euclidean,
        filters: vec![attribute("i", KeyType::Number)],
    });
    GlobalIndex {
        id,
        name: name.to_owned(),
        hash,
        range,
        vector,
        projection,
        status: IndexStatus::Active,
        billing: Billing::OnDemand { throughput: None },
        warm_throughput: Throughput::default(),
    }
}

fn described(version: u64, indexes: &[TableId]) -> TableDescription {
    TableDescription {
        version,
        global_indexes: indexes.iter().map(|id| global_index(*id)).collect(),
        ..table(false, false)
    }
}

fn range(first: u64, last: u64) -> KeySpan {
    KeySpan::of_tokens(Token(first), Token(last))
}

/// Returns a row of the index `BY_N` at `token`, with an entry of size `bytes`, or a delete if `bytes` is `None`.
fn index_row(sequence: u64, token: u64, bytes: Option<usize>) -> IndexRow {
    let (key, _) = stator_item::key::token_bounds(BY_N, IndexNumber::ITEMS, Token(token), Token(token));
    let value = bytes.map(|bytes| row::encode_row(&Default::default(), &item(&format!("s={}", "x".repeat(bytes - 1)))));
    IndexRow { sequence: SequenceNumber(sequence), key: key.into(), value: value.map(Bytes::from) }
}

/// Returns the leader of an index that has a single partition.
fn index_of(table: &TableDescription, index: TableId) -> Leader {
    Leader::with(Replica::of(PartitionId(9), index, KeySpan::ALL), table.clone())
}

/// Delivers all of the table partition's pending changes to a single-partition index, without saving the progress in
/// the table partition.
fn deliver_all(source: &Leader, receiver: &mut Leader) {
    let (index, span) = (receiver.replica.state.table(), source.replica.state.span());
    let feed = ask(source, ReadFeed { index, after: None, backfill: None, bytes_max: u64::MAX });
    let Feed { start_sequence, after, up_to, changes, page, .. } = *feed;
    let page = page.map(|(rows, _)| rows).unwrap_or_default();
    send_write(receiver, Delivery { index, source: span, start_sequence, after, up_to, changes, page });
}

/// Returns the expected index entry of an item, computed independently of the production code.
fn projected(index: &GlobalIndex, item: &Item) -> Option<Item> {
    let typed = |attribute: &KeyAttribute| match (item.get(&attribute.name)?, attribute.key_type) {
        (Value::Number(_), KeyType::Number) => Some(()),
        (Value::String(text), KeyType::String) if !text.is_empty() => Some(()),
        _ => None,
    };
    index.hash.iter().chain(&index.range).map(typed).collect::<Option<Vec<()>>>()?;
    let is_vector = index.vector.is_some();
    if is_vector && !item.contains_key("v") {
        return None;
    }
    let kept = |name: &str| match &index.projection {
        _ if name == "a" || index.hash.iter().chain(&index.range).any(|key| key.name == name) => true,
        _ if is_vector && (name == "v" || name == "i") => true,
        IndexProjection::All => true,
        IndexProjection::Include(names) => names.iter().any(|included| included == name),
        _ => false,
    };
    Some(item.iter().filter(|(name, _)| kept(name)).map(|(n, v)| (n.clone(), v.clone())).collect())
}

/// Decodes an index row into an item, including its vector.
fn entry(index: &GlobalIndex, stored: &[u8]) -> Item {
    let (_, mut item) = row::decode_row(stored).expect("the row is valid");
    if let Some(schema) = &index.vector {
        let vector = item.get_mut(&schema.attribute).expect("the entry has a vector");
        *vector = vector::decode(vector);
    }
    item
}

/// A batch of changes in transit to an index partition. It may arrive late, twice or never.
#[derive(Clone)]
struct Message {
    /// Identifies the sender (`Session`) of this batch of index changes. A sender that has replaced it must ignore the
    /// reply.
    session: u64,
    source: usize,
    index: TableId,
    receiver: PartitionId,
    delivery: Delivery,
}

struct Cluster {
    version: u64,
    fed: Vec<TableId>,
    sources: Vec<Leader>,
    receivers: BTreeMap<PartitionId, (TableId, Leader)>,
    sessions: BTreeMap<(usize, TableId), (u64, Session)>,
    /// The sessions that go on without the index partitions that had not replied.
    bypasses: BTreeMap<(usize, TableId), (u64, Session)>,
    sessions_count: u64,
    messages: Vec<Message>,
    next_partition: u64,
}

impl Cluster {
    fn new() -> Cluster {
        let description = described(1, &[]);
        let source = |number| {
            let replica = Replica::of(PartitionId(100 + number), TABLE, KeySpan::slice(number, SOURCES));
            Leader::with(replica, description.clone())
        };
        Cluster {
            version: 1,
            fed: Vec::new(),
            sources: (0..SOURCES).map(source).collect(),
            receivers: BTreeMap::new(),
            sessions: BTreeMap::new(),
            bypasses: BTreeMap::new(),
            sessions_count: 0,
            messages: Vec::new(),
            next_partition: 200,
        }
    }

    /// Adds a global index to the running table, unless it was already added.
    fn add_index(&mut self, index: TableId) {
        self.version += 1;
        if self.fed.contains(&index) {
            // A recreated index would have a new id, so this test never adds the same index twice.
            return;
        }
        self.fed.push(index);
        let description = described(self.version, &self.fed);
        for number in 0..RECEIVERS {
            self.next_partition += 1;
            let id = PartitionId(self.next_partition);
            let replica = Replica::of(id, index, KeySpan::slice(number, RECEIVERS));
            self.receivers.insert(id, (index, Leader::with(replica, description.clone())));
        }
        for source in &mut self.sources {
            source.write(&Command::Describe(Box::new(description.clone()))).expect("the description is accepted");
        }
    }

    fn write(&mut self, line: &str) {
        let command = command(line);
        let key = match &command {
            Command::Put(put) => &put.key,
            Command::Update(update) => &update.key,
            Command::Delete(delete) => &delete.key,
            other => panic!("{other:?} is not a write"),
        };
        let position = key.position();
        let source = self.sources.iter_mut().find(|source| source.replica.state.span().contains(position));
        // Ignore a rejected write: the index must match the items whether or not the write succeeds.
        let _ = source.expect("every token has a source").write(&command);
    }

    fn targets(&self, index: TableId) -> Vec<Receiver> {
        let of_index = self.receivers.iter().filter(|(_, (owner, _))| *owner == index);
        let mut targets: Vec<Receiver> =
            of_index.map(|(id, (_, leader))| Receiver { partition: *id, span: leader.replica.state.span() }).collect();
        targets.sort_by_key(|receiver| receiver.span.first);
        targets
    }

    /// Merges an index partition with the next one, or splits it if it is the last.
    fn resize_index(&mut self, index: TableId, at: usize) {
        let targets = self.targets(index);
        // Each resize multiplies the ids by ten.
        if targets.is_empty() || targets.iter().any(|target| target.partition.0 > 1 << 50) {
            return;
        }
        let mut take = |target: &Receiver| self.receivers.remove(&target.partition).expect("it is a target").1;
        let leaders = match &targets[at % targets.len()..] {
            [left, right, ..] => vec![successors::merge(&mut take(left), &mut take(right))],
            last => {
                let (first, end) = last[0].span.tokens().into_inner();
                successors::split(&mut take(&last[0]), Token(first.0.midpoint(end.0))).into()
            }
        };
        self.receivers.extend(leaders.into_iter().map(|leader| (leader.replica.state.partition(), (index, leader))));
    }

    /// Sends the next batch of a bypass, which is started if there is none. It skips whoever has not replied.
    fn bypass(&mut self, source: usize, index: TableId, bytes_max: u64) {
        let mut session = match self.bypasses.remove(&(source, index)) {
            Some((_, session)) => session.bypass().unwrap_or(session),
            None => match self.sessions.get(&(source, index)).and_then(|(_, session)| session.bypass()) {
                Some(session) => session,
                None => return,
            },
        };
        let Ok(Reply::Feed(feed)) = self.sources[source].read(&session.read(bytes_max).into()) else { return };
        let sent = session.deliver(*feed, &self.targets(index)).expect("every token has a receiver");
        assert_eq!(session.save(), None);
        self.sessions_count += 1;
        self.sent(self.sessions_count, source, index, sent);
        self.bypasses.insert((source, index), (self.sessions_count, session));
    }

    /// Returns the `Session` that sends a table partition's changes to an index, with its number. Starts a new one if
    /// the leader was deposed.
    fn session(&mut self, source: usize, index: TableId) -> Option<(u64, Session)> {
        // If the sender of index changes is still waiting for replies, treat it as timed out and replace it.
        if let Some(session) = self.sessions.get(&(source, index)).filter(|(_, session)| !session.is_waiting()) {
            return Some(session.clone());
        }
        let status = self.status(source, index)?;
        self.sessions_count += 1;
        let session = Session::new(self.sources[source].replica.state.span(), status);
        Some((self.sessions_count, session))
    }

    fn status(&self, source: usize, index: TableId) -> Option<FeedStatus> {
        match self.sources[source].read(&Command::DescribeFeeds(DescribeFeeds)) {
            Ok(Reply::Feeds(feeds)) => feeds.into_iter().find(|status| status.index == index),
            other => panic!("{other:?}"),
        }
    }

    /// Reads the next batch of changes from a table partition and sends it to the index. A deposed leader can read like
    /// a current one.
    fn feed(&mut self, source: usize, index: TableId, bytes_max: u64) {
        let Some((_, mut session)) = self.session(source, index) else { return };
        // Each batch gets a new number, because a reply belongs to its own request.
        self.sessions_count += 1;
        let number = self.sessions_count;
        let feed = match self.sources[source].read(&session.read(bytes_max).into()) {
            Ok(Reply::Feed(feed)) => *feed,
            // The partition refused the read of index changes, because the sender obtained its change log position from
            // an earlier leader.
            _ => {
                self.sessions.remove(&(source, index));
                return;
            }
        };
        let sent = session.deliver(feed, &self.targets(index)).expect("every token has a receiver");
        self.sent(number, source, index, sent);
        self.sessions.insert((source, index), (number, session));
    }

    fn save(&mut self, source: usize, index: TableId) {
        let Some((number, mut session)) = self.session(source, index) else { return };
        if let Some(command) = session.save() {
            self.sources[source].write(&command.into()).expect("the cursor update is accepted");
            session.saved();
        }
        self.sessions.insert((source, index), (number, session));
    }

    fn sent(&mut self, session: u64, source: usize, index: TableId, sent: Vec<(Receiver, Delivery)>) {
        self.messages.extend(sent.into_iter().map(|(receiver, delivery)| Message {
            session,
            source,
            index,
            receiver: receiver.partition,
            delivery,
        }));
    }

    /// Delivers one message. `again` keeps a duplicate in transit, `lost` discards the receiver's entry before it
    /// commits, and `replied` is whether the reply reaches the sender.
    fn arrive(&mut self, at: usize, again: bool, lost: bool, replied: bool) {
        if self.messages.is_empty() {
            return;
        }
        let at = at % self.messages.len();
        let message = if again { self.messages[at].clone() } else { self.messages.swap_remove(at) };
        // A retired partition refuses the message.
        let Some((_, receiver)) = self.receivers.get_mut(&message.receiver) else { return };
        let evaluated = receiver.evaluate(&Command::Deliver(Box::new(message.delivery)));
        if lost {
            receiver.discard_in_flight();
            return;
        }
        if let Some(entry) = receiver.propose() {
            assert_eq!(receiver.commit(&entry), Outcome::HadEffect);
        }
        let up_to = match evaluated.reply {
            Ok(Reply::Delivered(delivered)) => delivered.up_to,
            other => panic!("{other:?}"),
        };
        if !replied {
            return;
        }
        let session_key = (message.source, message.index);
        for sessions in [&mut self.sessions, &mut self.bypasses] {
            if let Some((_, session)) = sessions.get_mut(&session_key).filter(|(number, _)| *number == message.session)
            {
                assert_eq!(session.confirm(message.receiver, up_to), Ok(()), "no index partition has lost a change");
            }
        }
    }

    /// Delivers changes without faults until every index has caught up.
    fn catch_up(&mut self) {
        self.messages.clear();
        self.sessions.clear();
        let fed = self.fed.clone();
        for (source, index) in (0..self.sources.len()).flat_map(|source| fed.iter().map(move |index| (source, *index)))
        {
            for round in 0.. {
                assert!(round < 200, "source {source} never finishes its feed");
                self.feed(source, index, 300);
                while !self.messages.is_empty() {
                    self.arrive(0, false, false, true);
                }
                self.save(source, index);
                let last = self.sources[source].replica.state.progress.last_change;
                let status = self.status(source, index).expect("the source feeds the index");
                if status.cursor == last && status.backfill == Backfill::Done {
                    break;
                }
            }
        }
    }

    /// Copies all rows into every partition's store, as if the partitions were on one node.
    fn share_rows(&mut self) {
        let receivers = self.receivers.values_mut().map(|(_, leader)| leader);
        let mut stores: Vec<_> =
            self.sources.iter_mut().chain(receivers).map(|leader| rows(&mut leader.replica)).collect();
        let all: BTreeMap<Vec<u8>, Bytes> = stores.iter().flat_map(|rows| (**rows).clone()).collect();
        stores.iter_mut().for_each(|rows| **rows = all.clone());
    }

    /// Asserts that the delivered index entries match the items, regardless of pending changes. Returns the numbers of
    /// items and entries compared.
    fn compare(&self) -> (u64, u64) {
        let mut compared = (0, 0);
        for index in &self.fed {
            let found = self.compared(*index);
            assert!(found.report.findings.is_empty(), "{found:?}");
            compared = (compared.0 + found.report.items, compared.1 + found.report.index_entries);
        }
        compared
    }

    fn compared(&self, index: TableId) -> IndexComparison {
        let stored = |leader| stored(leader);
        let sources: Vec<StoredPartition<'_>> = self.sources.iter().map(stored).collect();
        let of_index = self.receivers.values().filter(|(owner, _)| *owner == index);
        let receivers: Vec<StoredPartition<'_>> = of_index.map(|(_, leader)| stored(leader)).collect();
        compare_index(index, &sources, &receivers).expect("rows can be read")
    }

    fn check(&self) {
        let mut items: Vec<Item> = Vec::new();
        for source in &self.sources {
            let rows = source.replica.store.family(FamilyKind::Items);
            items.extend(rows.map(|(_, stored)| row::decode_row(stored).expect("the row is valid").1));
            assert_eq!(source.replica.state.changes(), None, "fully delivered records must be trimmed");
            assert_eq!(source.replica.state.change_log().kept_bytes().min(1), 0);
        }
        for index in &self.fed {
            let description = global_index(*index);
            let mut expected: Vec<Item> = items.iter().filter_map(|item| projected(&description, item)).collect();
            let mut entries = Vec::new();
            for (_, leader) in self.receivers.values().filter(|(owner, _)| owner == index) {
                let rows = leader.replica.store.family(FamilyKind::Items);
                let stored: Vec<&Bytes> = rows.map(|(_, stored)| stored).collect();
                let bytes =
                    stored.iter().map(|stored| row::split_row(stored).expect("valid row").item_bytes as u64).sum();
                let own: Vec<Item> = stored.iter().map(|stored| entry(&description, stored)).collect();
                let count = IndexCount { index: IndexNumber::ITEMS, items: own.len() as u64, bytes };
                if !crate::resize::has_estimated_counts(&leader.replica.state) {
                    assert_eq!(leader.replica.state.counts(), [count]);
                }
                let checked = check(&leader.replica.state, &leader.replica.store).expect("rows can be read");
                assert!(checked.findings.is_empty(), "{checked:?}");
                assert_eq!(checked.index_entries, count.items, "every index entry must be checked");
                entries.extend(own);
            }
            let key = |item: &Item| item.get("a").and_then(KeyPart::from_value);
            expected.sort_by_key(key);
            entries.sort_by_key(key);
            assert_eq!(entries, expected, "index {} must equal the projection of the items", description.name);
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(String),
    AddIndex(TableId),
    Feed { source: usize, index: TableId, bytes_max: u64 },
    Save { source: usize, index: TableId },
    Arrive { at: usize, again: bool, lost: bool, replied: bool },
    Depose { source: usize, index: TableId },
    Bypass { source: usize, index: TableId, bytes_max: u64 },
    ResizeIndex { index: TableId, at: usize },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let attribute = |name: &'static str, values: &'static [&'static str]| {
        proptest::option::weighted(0.7, proptest::sample::select(values))
            .prop_map(move |value| value.map(|value| format!(" {name}={value}")).unwrap_or_default())
    };
    let body = (
        attribute("n", &["1", "2"]),
        attribute("s", &["p", "qq"]),
        attribute("i", &["5", "8"]),
        attribute("x", &["1", "2"]),
        attribute("y", &["1", "words"]),
        attribute("v", &["[1,2]", "[3,0]"]),
    );
    let write = (0..6u8, body, 0..4u8).prop_map(|(a, (n, s, i, x, y, v), verb)| match verb {
        0 => format!("delete a={a}"),
        1 => format!("update a={a} SET n = :7"),
        _ => format!("put a={a}{n}{s}{i}{x}{y}{v}"),
    });
    // Half of the steps concern one index, so that their sequences get long.
    let any_feed = || (0..SOURCES as usize, prop_oneof![Just(BY_N), proptest::sample::select(INDEXES.to_vec())]);
    let step = prop_oneof![
        8 => write.prop_map(Step::Write),
        1 => proptest::sample::select(INDEXES.to_vec()).prop_map(Step::AddIndex),
        6 => (any_feed(), 1..400u64).prop_map(|((source, index), bytes_max)| Step::Feed { source, index, bytes_max }),
        4 => any_feed().prop_map(|(source, index)| Step::Save { source, index }),
        10 => (
            any::<usize>(),
            proptest::bool::weighted(0.3),
            proptest::bool::weighted(0.1),
            proptest::bool::weighted(0.8),
        )
            .prop_map(|(at, again, lost, replied)| Step::Arrive { at, again, lost, replied }),
        1 => any_feed().prop_map(|(source, index)| Step::Depose { source, index }),
        4 => (any_feed(), 1..400u64).prop_map(|((source, index), bytes_max)| Step::Bypass { source, index, bytes_max }),
        2 => (any_feed(), any::<usize>()).prop_map(|((_, index), at)| Step::ResizeIndex { index, at }),
    ];
    proptest::collection::vec(step, 0..120)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn global_index_converges_to_projection_of_items_despite_faults(steps in steps(), starts_indexed in any::<bool>()) {
        let mut cluster = Cluster::new();
        if starts_indexed {
            INDEXES.into_iter().for_each(|index| cluster.add_index(index));
            cluster.catch_up();
        }
        for step in steps {
            match step {
                Step::Write(line) => cluster.write(&line),
                Step::AddIndex(index) => cluster.add_index(index),
                Step::Feed { source, index, bytes_max } => cluster.feed(source, index, bytes_max),
                Step::Save { source, index } => cluster.save(source, index),
                Step::Arrive { at, again, lost, replied } => cluster.arrive(at, again, lost, replied),
                Step::Bypass { source, index, bytes_max } => cluster.bypass(source, index, bytes_max),
                Step::ResizeIndex { index, at } => cluster.resize_index(index, at),
                Step::Depose { source, index } => {
                    cluster.sessions.remove(&(source, index));
                }
            }
            cluster.compare();
        }
        cluster.catch_up();
        cluster.check();
        let entries: u64 = cluster.receivers.values().map(|(_, leader)| stored_rows(leader)).sum();
        assert_eq!(cluster.compare(), (entries, entries), "all entries are compared after catch-up");
    }
}

fn stored(leader: &Leader) -> StoredPartition<'_> {
    StoredPartition { state: &leader.replica.state, rows: &leader.replica.store }
}

fn stored_rows(leader: &Leader) -> u64 {
    leader.replica.store.family(FamilyKind::Items).count() as u64
}
