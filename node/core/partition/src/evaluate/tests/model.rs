//! Model test: runs random commands, in Raft entries that may be lost, and compares the partition with an ordered map.

use crate::{
    Attempt, Call, Outcome,
    effects::Entry,
    keys::change_sequence,
    testing::{Leader, Replica, TABLE, TERM, command, table},
};
use bytes::Bytes;
use proptest::prelude::*;
use stator_catalog::IndexProjection;
use stator_changelog::decode_record;
use stator_commands::{
    Command, CommandId, Refusal, Reply,
    items::{Count, IndexCount, Put, UpdateItem, WriteOptions},
};
use stator_item::{IndexNumber, Item, Key, KeyPart, Timestamp, key, row, size};
use stator_rows::{FamilyKind, items::COLLECTION_SIZES};
use std::collections::{BTreeMap, VecDeque};

type Model = BTreeMap<(KeyPart, KeyPart), Item>;

#[derive(Clone, Debug)]
enum Step {
    Command(Box<Command>),
    /// Resends an earlier command. The number counts back from the most recently sent command, which is 0.
    Repeat(usize),
    Propose,
    Commit,
    /// The oldest Raft proposal is lost. With `comes_late` it only appears lost, and is committed before all later
    /// proposals.
    Lose {
        comes_late: bool,
    },
}

fn commands() -> impl Strategy<Value = Command> {
    let attribute = |name: &'static str, values: &'static [&'static str]| {
        proptest::option::of(proptest::sample::select(values))
            .prop_map(move |value| value.map(|value| format!(" {name}={value}")).unwrap_or_default())
    };
    let key = (0..3u8, 0..3u8).prop_map(|(a, r)| format!("a={a} r={r}"));
    let attributes = (
        attribute("n", &["1", "2", "33"]),
        attribute("s", &["p", "qq"]),
        attribute("i", &["-5", "8"]),
        attribute("x", &["1", "words"]),
    );
    let body = attributes.prop_map(|(n, s, i, x)| n + &s + &i + &x);
    let updates = proptest::sample::select(vec![
        "",
        " SET n = :7",
        " SET x = n",
        " ADD n :1",
        " REMOVE n",
        " REMOVE s, x",
        " SET s = :zz, i = :3",
        " SET i = if_not_exists(i, :4)",
    ]);
    let conditions =
        proptest::sample::select(vec!["", " if attribute_exists(n)", " if attribute_not_exists(s)", " if n = :2"]);
    (key, body, updates, conditions, 0..3u8).prop_map(|(key, body, update, condition, verb)| {
        let returns = "returns ALL_OLD";
        command(&match verb {
            0 => format!("put {key}{body}{condition} {returns}"),
            1 => format!("update {key}{update}{condition} {returns}"),
            _ => format!("delete {key}{condition} {returns}"),
        })
    })
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => commands().prop_map(|command| Step::Command(Box::new(command))),
        1 => (0..4usize).prop_map(Step::Repeat),
        4 => Just(Step::Propose),
        4 => Just(Step::Commit),
        1 => any::<bool>().prop_map(|comes_late| Step::Lose { comes_late }),
    ];
    proptest::collection::vec(step, 0..60)
}

fn key_of(command: &Command) -> (&Key, &WriteOptions) {
    match command {
        Command::Put(put) => (&put.key, &put.options),
        Command::Update(update) => (&update.key, &update.options),
        Command::Delete(delete) => (&delete.key, &delete.options),
        other => panic!("{other:?} is not a write"),
    }
}

/// Applies a write to the model. Returns the old item, or `Err` if the write must be refused.
fn model_write(model: &mut Model, command: &Command) -> Result<Option<Bytes>, ()> {
    let (key, options) = key_of(command);
    let item_key = (key.hash.clone(), key.range.clone().expect("the table has a range key"));
    let old = model.get(&item_key).cloned();
    if options.condition.as_ref().is_some_and(|condition| !condition.evaluate(&old.clone().unwrap_or_default())) {
        return Err(());
    }
    let key_item: Item = [("a".to_owned(), item_key.0.to_value()), ("r".to_owned(), item_key.1.to_value())].into();
    let new = match command {
        Command::Put(Put { item, .. }) => Some(row::decode_item(item).expect("a put has an item")),
        Command::Update(UpdateItem { update: None, .. }) => Some(old.clone().unwrap_or(key_item)),
        Command::Update(UpdateItem { update: Some(update), .. }) => {
            let only_removes = update.sets.is_empty() && update.adds.is_empty();
            let updated = update.apply(old.as_ref().unwrap_or(&key_item)).map_err(|_| ())?;
            (old.is_some() || !only_removes).then_some(updated.item)
        }
        _ => None,
    };
    match new {
        Some(item) => model.insert(item_key, item),
        None => model.remove(&item_key),
    };
    Ok(old.map(|item| row::item_encoding(&item).into()))
}

/// The commands evaluated for one Raft entry, with their replies. `entry` is `None` if no command changed anything.
struct Proposal {
    entry: Option<Entry>,
    calls: Vec<Evaluation>,
}

struct Evaluation {
    id: CommandId,
    command: Command,
    reply: Result<Reply, Refusal>,
    is_remembered: bool,
}

struct Run {
    leader: Leader,
    follower: Replica,
    model: Model,
    evaluated: Vec<Evaluation>,
    sent: Vec<(CommandId, Command)>,
    in_flight: VecDeque<Proposal>,
    /// The replies of the committed commands whose ids the partition remembers.
    done: BTreeMap<CommandId, Result<Reply, Refusal>>,
}

impl Run {
    fn new() -> Run {
        let leader = Leader::of(table(true, true));
        let follower = leader.replica.clone();
        Run {
            leader,
            follower,
            model: Model::new(),
            evaluated: Vec::new(),
            sent: Vec::new(),
            in_flight: VecDeque::new(),
            done: BTreeMap::new(),
        }
    }

    fn send(&mut self, id: CommandId, command: Command, attempt: Attempt) {
        let start_ts = Timestamp { wall_ms: 500, counter: 0, node: 2 };
        let evaluated = self.leader.evaluate_as(&Call { id, start_ts, attempt, command: &command });
        let is_remembered = evaluated.effects.is_some_and(|effects| effects.dedup_record.is_some());
        self.evaluated.push(Evaluation { id, command: command.clone(), reply: evaluated.reply, is_remembered });
        self.sent.push((id, command));
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Command(command) => {
                let id = CommandId(self.sent.len() as u128 + 1_000);
                self.send(id, *command, Attempt::First);
            }
            Step::Repeat(back) => {
                if let Some((id, command)) = self.sent.iter().rev().nth(back).cloned() {
                    self.send(id, command, Attempt::Repeated);
                }
            }
            Step::Propose => self.propose(),
            Step::Commit => self.commit(),
            Step::Lose { comes_late } => self.lose(comes_late),
        }
    }

    fn propose(&mut self) {
        let entry = self.leader.propose();
        self.in_flight.push_back(Proposal { entry, calls: std::mem::take(&mut self.evaluated) });
    }

    fn commit(&mut self) {
        let Some(Proposal { entry, calls }) = self.in_flight.pop_front() else { return };
        if let Some(entry) = entry {
            assert_eq!(self.leader.commit(&entry), Outcome::HadEffect);
            assert_eq!(self.follower.apply(&entry, TERM), Outcome::HadEffect);
            assert_eq!(self.follower, self.leader.replica, "the follower must match the leader");
        }
        for Evaluation { id, command, reply, is_remembered } in calls {
            if let Some(first) = self.done.get(&id) {
                assert_eq!(first, &reply, "a retry must get the reply of the first attempt");
                continue;
            }
            let expected = model_write(&mut self.model, &command);
            match &reply {
                Ok(Reply::Written(written)) => assert_eq!(expected, Ok(written.attributes.clone()), "{command:?}"),
                other => assert!(expected.is_err(), "{command:?} was answered {other:?}"),
            }
            if is_remembered {
                self.done.insert(id, reply);
            }
        }
    }

    /// Discards all in-flight entries. With `comes_late`, the oldest one is committed anyway.
    fn lose(&mut self, comes_late: bool) {
        self.propose();
        let Some(first) = self.in_flight.iter().position(|proposed| proposed.entry.is_some()) else { return };
        // Drop the lost Raft entry and the batches of commands before it. Those batches changed nothing, so they have
        // no entry of their own. Their commands were either answered already, or are waiting for an entry that is lost.
        let lost = self.in_flight.drain(..=first).next_back().expect("the range is not empty");
        let discarded = std::mem::take(&mut self.in_flight);
        if comes_late {
            self.in_flight.push_back(lost);
            self.commit();
        }
        for entry in discarded.into_iter().filter_map(|proposed| proposed.entry) {
            // Raft entries that follow a lost entry must have no effect. Skip this check if the lost entry was
            // committed after all, because they would then be valid.
            if !comes_late {
                let before = self.leader.replica.clone();
                assert_eq!(self.leader.replica.apply(&entry, TERM), Outcome::NoEffect);
                assert_eq!(self.leader.replica, before);
            }
        }
        self.leader.discard_in_flight();
    }

    fn check(&self) {
        let rows: Model = self.rows(IndexNumber::ITEMS).into_iter().map(|item| (primary_key(&item), item)).collect();
        assert_eq!(rows, self.model, "the stored items must match the model");
        let mut collections: BTreeMap<KeyPart, usize> = BTreeMap::new();
        let mut counts = vec![self.count(IndexNumber::ITEMS, self.model.values(), &mut collections)];
        for index in table(true, true).local_indexes {
            let kept = |name: &str| match &index.projection {
                IndexProjection::All => true,
                IndexProjection::KeysOnly => ["a", "r", &index.range.name].contains(&name),
                IndexProjection::Include(names) => {
                    ["a", "r", &index.range.name].contains(&name) || names.iter().any(|included| included == name)
                }
            };
            let indexed = self.model.values().filter(|item| item.contains_key(&index.range.name));
            let project =
                |item: &Item| item.iter().filter(|(name, _)| kept(name)).map(|(n, v)| (n.clone(), v.clone())).collect();
            let mut expected: Vec<Item> = indexed.map(project).collect();
            let mut entries = self.rows(index.number);
            counts.push(self.count(index.number, entries.iter(), &mut collections));
            let order = |item: &Item| (Timestamp::MIN, primary_key(item));
            expected.sort_by_key(order);
            entries.sort_by_key(order);
            assert_eq!(entries, expected, "the entries of {} must match the items", index.name);
        }
        assert_eq!(self.leader.read(&Command::Count(Count)), Ok(Reply::Counts(counts)));
        for (hash, bytes) in collections {
            let stored = key::hash_prefix(TABLE, COLLECTION_SIZES, &hash);
            let expected = crate::items::encode_collection_size(bytes as u64);
            assert_eq!(
                self.leader.replica.store.rows[&FamilyKind::Items].get(&stored).map(|b| b.to_vec()),
                Some(expected)
            );
        }
        self.check_change_log();
    }

    fn check_change_log(&self) {
        let (mut replayed, mut expected_sequence, mut last) = (Model::new(), 1, Timestamp::MIN);
        for (key, stored) in self.leader.replica.store.family(FamilyKind::Changes) {
            let sequence = change_sequence(key).expect("a change record's key ends with its sequence number");
            assert_eq!(sequence.0, expected_sequence, "sequence numbers have no gaps");
            expected_sequence += 1;
            let record = decode_record(sequence, stored).expect("the stored change record should be valid");
            assert!(record.timestamp > last, "timestamps must increase");
            last = record.timestamp;
            let image = |image: &Option<Bytes>| {
                image.as_ref().map(|image| row::decode_item(image).expect("the image should be a valid item"))
            };
            let (old, new) = (image(&record.old_image), image(&record.new_image));
            let item_key = primary_key(old.as_ref().or(new.as_ref()).expect("a change has an image"));
            let replaced = match new {
                Some(item) => replayed.insert(item_key, item),
                None => replayed.remove(&item_key),
            };
            assert_eq!(replaced, old, "the old image must equal the previous item");
        }
        assert_eq!(replayed, self.model, "replaying the change log must reproduce the table");
    }

    fn rows(&self, index: IndexNumber) -> Vec<Item> {
        let (start, end) = key::token_bounds(TABLE, index, stator_item::Token::MIN, stator_item::Token::MAX);
        let rows = self.leader.replica.store.family(FamilyKind::Items);
        let inside = rows.filter(|(key, _)| **key >= start && end.as_ref().is_none_or(|end| *key < end));
        inside.map(|(_, stored)| row::decode_row(stored).expect("the stored row should be valid").1).collect()
    }

    fn count<'i>(
        &self,
        index: IndexNumber,
        items: impl Iterator<Item = &'i Item>,
        collections: &mut BTreeMap<KeyPart, usize>,
    ) -> IndexCount {
        let mut count = IndexCount { index, items: 0, bytes: 0 };
        for item in items {
            count.items += 1;
            count.bytes += size::item_size(item) as u64;
            *collections.entry(primary_key(item).0).or_default() += size::item_size(item);
        }
        count
    }
}

fn primary_key(item: &Item) -> (KeyPart, KeyPart) {
    let part = |name: &str| item.get(name).and_then(KeyPart::from_value).expect("an item has its key");
    (part("a"), part("r"))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn partition_behaves_like_an_ordered_map_despite_retries_and_lost_raft_entries(steps in steps()) {
        let mut run = Run::new();
        for step in steps {
            run.step(step);
        }
        run.propose();
        while !run.in_flight.is_empty() {
            run.commit();
        }
        run.check();
    }
}
