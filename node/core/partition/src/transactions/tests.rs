//! Tests of preparing, deciding and finishing transactions on one in-memory partition, and of concurrent reads and
//! writes.

mod claims;
mod commit_paths;
mod edges;
mod in_flight;
mod model;
mod requests;
mod resize;
mod sizes;
mod stored;

use crate::{
    Attempt, Call, keys,
    state::{PartitionState, REMEMBERED_AGE_MS_MAX},
    testing::{Leader, PARTITION, TABLE, check_partition, command, condition, show_item, table},
    transactions::{JOURNAL_ROWS_MAX, UnfinishedTransaction},
};
use stator_commands::{
    AdvanceLowWaterMark, Close, Command, CommandId, Refusal, Reply,
    items::Get,
    transactions::{
        CancellationReason, Check, Decide, Decision, DuplicateRequest, Finish, FinishResult, Forget, ForgetRequests,
        GetDecision, ItemLocation, ItemVersion, Prepare, PreparedParticipants, RequestToken, TransactGet, TransactOne,
        TransactionId, TransactionWrite, Verdict,
    },
};
use stator_item::{Timestamp, Token};
use stator_rows::FamilyKind;

pub(super) const HOME: ItemLocation = ItemLocation { table: TABLE, position: Token(5).start() };

pub(super) fn id(number: u128) -> TransactionId {
    TransactionId { start_ts: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number }
}

/// Parses a transaction write: either a line in the syntax of [`command`], or `check a=1 if ...`.
pub(super) fn write(line: &str) -> TransactionWrite {
    if let Some(line) = line.strip_prefix("check ") {
        let (key, text) = line.split_once(" if ").expect("a check has a condition");
        let Command::Delete(mut delete) = command(&format!("delete {key}")) else { panic!("expected a delete") };
        delete.options.condition = Some(condition(text));
        return TransactionWrite::Check(Check { key: delete.key, options: delete.options });
    }
    match command(line) {
        Command::Put(put) => TransactionWrite::Put(put),
        Command::Update(update) => TransactionWrite::Update(update),
        Command::Delete(delete) => TransactionWrite::Delete(delete),
        other => panic!("{other:?} is not a write"),
    }
}

fn writes(lines: &[&str]) -> Vec<TransactionWrite> {
    lines.iter().map(|line| write(line)).collect()
}

fn request(token: &str, payload: u128) -> Option<RequestToken> {
    Some(RequestToken { token: token.to_owned(), payload })
}

fn one(lines: &[&str], request: Option<RequestToken>) -> Command {
    Command::TransactOne(Box::new(TransactOne { writes: writes(lines), request, others: None }))
}

pub(super) fn prepare(number: u128, writes: Vec<TransactionWrite>, request: Option<RequestToken>) -> Command {
    Command::Prepare(Box::new(Prepare { transaction: id(number), home: HOME, writes, request }))
}

pub(super) fn commit(number: u128, prepared: Timestamp, request: Option<RequestToken>) -> Command {
    let verdict = Verdict::Commit { prepared, participants: vec![HOME], request, home: HOME.position };
    Command::Decide(Box::new(Decide { transaction: id(number), verdict }))
}

pub(super) fn abort(number: u128) -> Command {
    Command::Decide(Box::new(Decide { transaction: id(number), verdict: Verdict::Abort }))
}

pub(super) fn finish(number: u128, committed: Option<Timestamp>) -> Command {
    Command::Finish(Finish::of(id(number), committed))
}

fn forget(number: u128) -> Command {
    Command::Forget(Forget { transactions: vec![id(number)] })
}

#[track_caller]
fn prepared(leader: &mut Leader, number: u128, lines: &[&str]) -> Timestamp {
    match leader.write(&prepare(number, writes(lines), None)) {
        Ok(Reply::Prepared(prepared)) => prepared.timestamp,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
pub(super) fn committed(reply: Result<Reply, Refusal>) -> Timestamp {
    match reply {
        Ok(Reply::Decided(Decision::Committed(committed))) => committed.timestamp,
        other => panic!("{other:?}"),
    }
}

fn key(a: &str) -> stator_item::Key {
    let Command::Get(Get { key, .. }) = command(&format!("get {a}")) else { panic!("expected a get") };
    key
}

#[test]
fn successive_transactions_on_one_item_keep_item_and_byte_counts_correct() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&command("put a=1 s=short")).expect("the put succeeds");
    for (number, line) in [(1, "put a=1 s=longer-by-far"), (2, "put a=1 s=x"), (3, "delete a=1")] {
        let timestamp = prepared(&mut leader, number, &[line]);
        leader.write(&finish(number, Some(timestamp))).expect("the finish succeeds");
    }
    let counts = leader.replica.state.counts();
    assert!(counts.iter().all(|count| (count.items, count.bytes) == (0, 0)), "{counts:?}");
}

#[test]
fn shared_finish_commits_and_aborts_each_transaction_by_its_own_decision() {
    let mut leader = Leader::of(table(false, true));
    let [one, _, three] = [1, 2, 3].map(|number| prepared(&mut leader, number, &[&format!("put a={number}")]));
    let later = three.next(three.wall_ms + 5_000, 2);
    let transactions = [(id(1), Some(later)), (id(2), None), (id(3), Some(three)), (id(4), Some(one))].into();
    let finish = Command::Finish(Finish { transactions });
    for _ in 0..2 {
        assert_eq!(leader.write(&finish), FINISHED);
        assert_eq!(["a=1", "a=2", "a=3"].map(|key| applied(&leader, key).is_empty()), [false, true, false]);
        let state = &leader.replica.state;
        assert!(state.has_no_unfinished_transactions() && state.last_timestamp() >= later);
        assert_eq!(state.last_change().0, 2);
    }
}

#[test]
fn shared_finish_of_many_aborts_with_long_keys_takes_several_entries() {
    let mut leader = Leader::of(table(false, false));
    for number in 0..20 {
        let lines = Vec::from_iter((0..100).map(|item| format!("delete a=k{:02000}", 100 * number + item)));
        prepared(&mut leader, number, &Vec::from_iter(lines.iter().map(String::as_str)));
    }
    let finish = Command::Finish(Finish { transactions: (0..20).map(|number| (id(number), None)).collect() });
    assert_eq!(leader.write(&finish), Ok(Reply::Finished(FinishResult { has_more: true })));
    assert_eq!(leader.write(&finish), FINISHED);
    assert!(leader.replica.state.has_no_unfinished_transactions());
}

/// Returns the item as an eventually consistent read sees it, formatted as text.
fn applied(leader: &Leader, a: &str) -> String {
    let get = command(&format!("get {a}"));
    match leader.replica.state.for_reads().read(&get, &leader.replica.store) {
        Ok(Ok(Reply::Get(read))) => read.item.map(|item| show_item(&item)).unwrap_or_default(),
        other => panic!("{other:?}"),
    }
}

fn transact_get(leader: &Leader, keys: &[&str]) -> Vec<Option<(ItemVersion, Option<String>)>> {
    let gets = keys.iter().map(|a| Get { key: key(a), projection: None }).collect();
    let command = Command::TransactGet(Box::new(TransactGet { gets, versions_only: false }));
    match leader.read(&command) {
        Ok(Reply::TransactGet(results)) => results
            .into_iter()
            .map(|read| read.map(|read| (read.version, read.reply.item.map(|item| show_item(&item)))))
            .collect(),
        other => panic!("{other:?}"),
    }
}

const FINISHED: Result<Reply, Refusal> = Ok(Reply::Finished(FinishResult { has_more: false }));
const CONFLICT: Option<CancellationReason> = Some(CancellationReason::Conflict);

#[test]
fn single_partition_transaction_uses_one_log_entry() {
    let mut leader = Leader::of(table(true, true));
    leader.write(&command("put a=1 r=1 n=1 s=x")).unwrap();
    leader.write(&command("put a=1 r=2 n=7")).unwrap();
    let entries = leader.replica.state.last_entry().0;
    let transaction = one(
        &[
            "update a=1 r=1 ADD n :1",
            "delete a=1 r=2",
            "put a=1 r=3 i=4 x=word",
            "check a=9 r=9 if attribute_not_exists(a)",
        ],
        None,
    );
    let Ok(Reply::Transacted(done)) = leader.write(&transaction) else { panic!("expected a commit") };
    let written = done.written;
    assert_eq!(leader.replica.state.last_entry().0, entries + 1);
    assert_eq!(written.len(), 4);
    assert!(written[0].old_bytes > 0 && written[1].new_bytes == 0 && written[2].old_bytes == 0);
    assert_eq!((written[3].old_bytes, written[3].new_bytes), (0, 0));
    check_partition(
        &mut leader,
        "get a=1 r=1 -> a=1 n=2 r=1 s=x\n get a=1 r=2 -> nothing\n get a=1 r=3 -> a=1 i=4 r=3 x=word",
    );
    let rows = crate::check::check(&leader.replica.state, &leader.replica.store).unwrap();
    assert_eq!(rows.findings, Vec::<String>::new(), "indexes, counters and collection sizes must match the items");
    assert_eq!(rows.changes, 5, "each change is in the change log");
}

#[test]
fn cancelled_transaction_returns_reasons_in_order_and_changes_nothing() {
    let mut leader = Leader::of(table(false, true));
    leader.write(&command("put a=1 n=5")).unwrap();
    prepared(&mut leader, 7, &["put a=4 n=1"]);
    let mut all = writes(&["put a=2", "check a=1 if n = :6", "put a=4", "update a=3 SET n = nowhere"]);
    all.push(write("put a=1 if attribute_not_exists(a)"));
    let before = leader.replica.clone();
    for command in [
        Command::TransactOne(Box::new(TransactOne { writes: all.clone(), request: None, others: None })),
        prepare(1, all.clone(), None),
    ] {
        let Err(Refusal::Cancelled(reasons)) = leader.write(&command) else { panic!("expected a cancellation") };
        assert_eq!(reasons[0], None);
        assert_eq!(reasons[1], Some(CancellationReason::ConditionFailed { old_item: None }));
        assert_eq!(reasons[2], CONFLICT);
        assert!(
            matches!(&reasons[3], Some(CancellationReason::Invalid(text)) if text.contains("does not exist")),
            "{reasons:?}"
        );
        let Some(CancellationReason::ConditionFailed { old_item: Some(item) }) = &reasons[4] else {
            panic!("{reasons:?}")
        };
        assert_eq!(show_item(item), "a=1 n=5");
        assert_eq!(leader.replica, before);
    }
}

#[test]
fn intent_blocks_other_writes_until_its_transaction_is_finished() {
    let mut leader = Leader::of(table(false, true));
    leader.write(&command("put a=1 n=1")).unwrap();
    leader.write(&command("put a=2 n=2")).unwrap();
    let timestamp =
        prepared(&mut leader, 1, &["update a=1 ADD n :1", "delete a=2", "check a=3 if attribute_not_exists(a)"]);
    assert_eq!(applied(&leader, "a=1"), "a=1 n=1");
    for line in ["put a=1", "update a=2 SET n = :1", "delete a=1", "put a=3"] {
        assert_eq!(leader.write(&command(line)), Err(Refusal::TransactionConflict), "{line}");
    }
    let other = leader.write(&prepare(2, writes(&["put a=9", "put a=3"]), None));
    assert_eq!(other, Err(Refusal::Cancelled(vec![None, CONFLICT])));
    leader.write(&command("put a=4 n=4")).unwrap();

    let decided = committed(leader.write(&commit(1, timestamp, None)));
    assert!(decided > timestamp);
    assert_eq!(applied(&leader, "a=1"), "a=1 n=1");
    assert_eq!(leader.write(&finish(1, Some(decided))), FINISHED);
    check_partition(&mut leader, "get a=1 -> a=1 n=2\n get a=2 -> nothing");
    assert_eq!(transact_get(&leader, &["a=1"]), [Some((ItemVersion::Item(decided), Some("a=1 n=2".to_owned())))]);
    assert_eq!(leader.write(&finish(1, Some(decided))), FINISHED, "finishing is idempotent");
    leader.write(&command("put a=3")).unwrap();
    assert!(!leader.replica.state.has_no_unfinished_transactions(), "the commit record remains");
    assert_eq!(leader.write(&forget(1)), Ok(Reply::Done));
    assert!(leader.replica.state.has_no_unfinished_transactions());

    prepared(&mut leader, 3, &["put a=1 n=9"]);
    assert_eq!(leader.write(&abort(3)), Ok(Reply::Decided(Decision::Aborted)));
    assert_eq!(leader.write(&finish(3, None)), FINISHED);
    check_partition(&mut leader, "get a=1 -> a=1 n=2");
    leader.write(&command("put a=1")).unwrap();
}

#[test]
fn prepared_transaction_blocks_writes_to_its_item_even_before_its_raft_entry_is_applied() {
    let mut leader = Leader::of(table(false, true));
    let first = leader.evaluate(&prepare(1, writes(&["put a=1"]), None));
    assert!(first.effects.is_some());
    let carrying = leader.overlay.last_entry();
    let refused = leader.evaluate(&command("put a=1"));
    assert_eq!((refused.reply, refused.based_on), (Err(Refusal::TransactionConflict), Some(carrying)));
    let finished = leader.evaluate(&finish(1, None));
    assert!(finished.effects.is_some(), "an unapplied intent can be finished");
    assert!(leader.evaluate(&command("put a=1 n=1")).effects.is_some());
    leader.discard_in_flight();
    assert!(leader.evaluate(&command("put a=1 n=2")).effects.is_some(), "the intent was lost with its entry");
    let entry = leader.propose().unwrap();
    leader.commit(&entry);
    check_partition(&mut leader, "get a=1 -> a=1 n=2");
}

#[test]
fn strong_read_of_an_item_locked_by_a_transaction_returns_its_old_and_new_values() {
    let mut leader = Leader::of(table(false, true));
    leader.write(&command("put a=1 n=1")).unwrap();
    prepared(&mut leader, 1, &["update a=1 ADD n :1", "put a=2 n=9", "check a=3 if attribute_not_exists(a)"]);
    let both = |leader: &Leader, a: &str| match leader.read(&command(&format!("get {a}"))) {
        Ok(Reply::Intended(intended)) => {
            assert_eq!((intended.transaction, intended.home), (id(1), HOME));
            [intended.old, intended.new].map(|read| read.item.map(|item| show_item(&item)))
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(both(&leader, "a=1"), [Some("a=1 n=1".to_owned()), Some("a=1 n=2".to_owned())]);
    assert_eq!(both(&leader, "a=2"), [None, Some("a=2 n=9".to_owned())]);
    assert!(matches!(leader.read(&command("get a=3")), Ok(Reply::Get(_))), "a check does not affect reads");
    let undecided = Command::GetDecision(GetDecision { transaction: id(1) });
    assert_eq!(leader.read(&undecided), Ok(Reply::Undecided));
    assert_eq!(transact_get(&leader, &["a=1", "a=3"])[0], None);
    assert!(transact_get(&leader, &["a=3"])[0].is_some());
    leader.write(&abort(1)).unwrap();
    assert_eq!(leader.read(&undecided), Ok(Reply::Decided(Decision::Aborted)));
}

#[test]
fn missing_item_gets_a_new_version_each_time_it_is_deleted() {
    let mut leader = Leader::of(table(false, true));
    leader.write(&command("put a=1")).unwrap();
    let before = transact_get(&leader, &["a=2"]);
    leader.write(&command("put a=2")).unwrap();
    assert_ne!(transact_get(&leader, &["a=2"]), before);
    leader.write(&command("delete a=2")).unwrap();
    let after = transact_get(&leader, &["a=2"]);
    assert_ne!(after, before);
    leader.write(&command("put a=3")).unwrap();
    assert_eq!(transact_get(&leader, &["a=2"]), after);
    leader.write(&command("put a=2")).unwrap();
    leader.write(&one(&["delete a=2", "put a=4"], None)).unwrap();
    assert_ne!(transact_get(&leader, &["a=2"]), after);
}

#[test]
fn first_commit_or_abort_decision_of_a_transaction_is_final() {
    let mut leader = Leader::of(table(false, true));
    let timestamp = prepared(&mut leader, 1, &["put a=1"]);
    let decided = committed(leader.write(&commit(1, timestamp, None)));
    assert_eq!(committed(leader.write(&abort(1))), decided, "a late abort must return the commit");
    assert_eq!(committed(leader.write(&commit(1, Timestamp { wall_ms: 9_999, ..timestamp }, None))), decided);
    assert_eq!(leader.write(&abort(2)), Ok(Reply::Decided(Decision::Aborted)));
    assert_eq!(leader.write(&commit(2, timestamp, None)), Ok(Reply::Decided(Decision::Aborted)));
}

/// Returns a command that executes the writes in `lines` and commits a transaction that other partitions prepared at
/// the timestamp `prepared`.
fn decide_with(number: u128, lines: &[&str], prepared: Timestamp, request: Option<RequestToken>) -> Command {
    let participants = vec![ItemLocation { position: Token(7).start(), ..HOME }];
    let others = Some(PreparedParticipants { transaction: id(number), prepared, participants });
    Command::TransactOne(Box::new(TransactOne { writes: writes(lines), request, others }))
}

#[test]
fn partition_that_decides_a_transaction_commits_and_applies_its_writes_in_one_command() {
    let mut leader = Leader::of(table(false, true));
    leader.write(&command("put a=1 n=1")).unwrap();
    let prepared = Timestamp { wall_ms: 9_000_000, counter: 3, node: 1 };
    let all = decide_with(1, &["update a=1 ADD n :1"], prepared, request("token", 5));
    let Ok(Reply::Transacted(done)) = leader.write(&all) else { panic!("expected a commit") };
    assert!(done.timestamp > prepared, "the commit timestamp must be later than all prepares");
    assert_eq!(done.written.len(), 1);
    check_partition(&mut leader, "get a=1 -> a=1 n=2");
    assert_eq!(transact_get(&leader, &["a=1"])[0].as_ref().map(|read| read.0), Some(ItemVersion::Item(done.timestamp)));
    assert_eq!(committed(leader.write(&abort(1))), done.timestamp, "the commit is final");
    let again = decide_with(2, &["update a=1 ADD n :1"], prepared, request("token", 5));
    let Ok(Reply::Repeated(repeated)) = leader.write(&again) else { panic!("expected a duplicate request") };
    assert_eq!(repeated.unfinished.map(|(transaction, _)| transaction), Some(id(1)));
    let other = decide_with(3, &["put a=1"], prepared, request("token", 6));
    assert_eq!(leader.write(&other), Err(Refusal::TokenMismatch));
    assert_eq!(leader.write(&forget(1)), Ok(Reply::Done));
    assert!(leader.replica.state.has_no_unfinished_transactions());
}

#[test]
fn failed_condition_in_the_commit_step_records_neither_commit_nor_abort() {
    let mut leader = Leader::of(table(false, true));
    let nothing = Timestamp::MIN;
    let failing = decide_with(1, &["put a=1", "check a=2 if attribute_exists(a)"], nothing, None);
    let reason = Some(CancellationReason::ConditionFailed { old_item: None });
    assert_eq!(leader.write(&failing), Err(Refusal::Cancelled(vec![None, reason])));
    assert_eq!(leader.read(&Command::GetDecision(GetDecision { transaction: id(1) })), Ok(Reply::Undecided));
    leader.write(&abort(1)).unwrap();
    let late = decide_with(1, &["put a=1"], nothing, None);
    assert_eq!(leader.write(&late), Ok(Reply::Decided(Decision::Aborted)), "the earlier abort is final");
    check_partition(&mut leader, "get a=1 -> nothing");
}

#[test]
fn aborted_transaction_cannot_commit_after_its_abort_record_is_dropped() {
    let mut leader = Leader::of(table(false, true));
    let timestamp = prepared(&mut leader, 1, &["put a=1"]);
    let decided = committed(leader.write(&commit(1, timestamp, None)));
    leader.write(&abort(2)).unwrap();
    leader.now_ms += 2 * REMEMBERED_AGE_MS_MAX + 1_000;
    let start_ms = leader.replica.state.low_water_mark_due(leader.now_ms).expect("the abort record is old");
    leader.write(&Command::AdvanceLowWaterMark(AdvanceLowWaterMark { start_ms })).unwrap();
    let send = |leader: &mut Leader, number: u128, command: &Command| {
        let call = Call { id: CommandId(number), start_ts: id(number).start_ts, attempt: Attempt::First, command };
        let evaluated = leader.evaluate_as(&call);
        let entry = leader.propose();
        entry.map(|entry| leader.commit(&entry));
        evaluated.reply
    };
    assert_eq!(send(&mut leader, 1_002, &commit(2, timestamp, None)), Err(Refusal::TooOld));
    let with_writes = decide_with(2, &["put a=2"], timestamp, None);
    assert_eq!(send(&mut leader, 1_008, &with_writes), Err(Refusal::TooOld));
    assert_eq!(send(&mut leader, 1_003, &abort(2)), Ok(Reply::Decided(Decision::Aborted)), "too old to commit");
    assert_eq!(send(&mut leader, 1_004, &prepare(4, writes(&["put a=4"]), None)), Err(Refusal::TooOld));
    // A commit record is kept, regardless of its age, until all participants have applied the transaction.
    assert_eq!(committed(send(&mut leader, 1_005, &abort(1))), decided);
    assert_eq!(send(&mut leader, 1_006, &finish(1, Some(decided))), FINISHED);
    check_partition(&mut leader, "get a=1 -> a=1");
    assert_eq!(send(&mut leader, 1_007, &forget(1)), Ok(Reply::Done));
    assert!(leader.replica.state.has_no_unfinished_transactions());
}

#[test]
fn request_token_deduplicates_retries_for_ten_minutes() {
    let mut leader = Leader::of(table(false, true));
    let add = |payload| one(&["update a=1 ADD n :1"], request("token", payload));
    assert!(matches!(leader.write(&add(1)), Ok(Reply::Transacted(_))));
    let repeated = Ok(Reply::Repeated(DuplicateRequest { unfinished: None }));
    assert_eq!(leader.write(&add(1)), repeated);
    assert_eq!(leader.write(&add(2)), Err(Refusal::TokenMismatch));
    leader.now_ms += 599_999;
    assert_eq!(leader.write(&add(1)), repeated);
    check_partition(&mut leader, "get a=1 -> a=1 n=1");
    leader.now_ms += 1;
    assert_eq!(leader.replica.state.requests_due(leader.now_ms), None, "tokens are dropped in batches");
    leader.now_ms += 700_000;
    let before_ms = leader.replica.state.requests_due(leader.now_ms).expect("the token has expired");
    leader.write(&Command::ForgetRequests(ForgetRequests { before_ms })).unwrap();
    assert_eq!(leader.replica.state.requests_due(u64::MAX / 2), None, "no token is left");
    assert!(matches!(leader.write(&add(2)), Ok(Reply::Transacted(_))));
    check_partition(&mut leader, "get a=1 -> a=1 n=2");
}

#[test]
fn closing_a_partition_is_rejected_until_committed_transactions_are_finished() {
    let mut leader = Leader::of(table(false, false));
    let timestamp = prepared(&mut leader, 1, &["put a=1"]);
    prepared(&mut leader, 2, &["put a=2"]);
    let decided = committed(leader.write(&commit(1, timestamp, None)));
    assert!(matches!(leader.write(&Command::Close(Close)), Err(Refusal::Unavailable(_))));
    leader.write(&finish(1, Some(decided))).unwrap();
    leader.write(&forget(1)).unwrap();
    leader.write(&Command::Close(Close)).unwrap();
    assert!(leader.replica.state.has_no_unfinished_transactions(), "closing drops the intents");
    assert_eq!(leader.write(&commit(2, timestamp, None)), Err(Refusal::TooOld));
    assert_eq!(leader.write(&abort(2)), Ok(Reply::Decided(Decision::Aborted)));
    assert_eq!(leader.write(&finish(2, None)), FINISHED);
    assert_eq!(leader.read(&Command::GetDecision(GetDecision { transaction: id(2) })), Ok(Reply::Undecided));
}

#[test]
fn partition_lists_prepared_and_committed_transactions_as_unfinished() {
    let mut leader = Leader::of(table(false, true));
    let timestamp = prepared(&mut leader, 1, &["put a=1", "put a=2"]);
    prepared(&mut leader, 2, &["put a=3"]);
    let intents = |leader: &Leader| -> Vec<TransactionId> {
        leader.replica.state.unfinished_transactions().map(|one: UnfinishedTransaction| one.transaction()).collect()
    };
    assert_eq!(intents(&leader), [id(1), id(2)]);
    leader.write(&commit(1, timestamp, None)).unwrap();
    assert_eq!(intents(&leader), [id(1), id(1), id(2)]);
}

#[test]
fn large_transaction_is_prepared_and_applied_in_several_log_entries() {
    let mut leader = Leader::of(table(true, true));
    let large: Vec<TransactionWrite> =
        (1..=10).map(|r| write(&format!("put a=1 r={r} n={r} s=s i={r} x={}", "y".repeat(390_000)))).collect();
    let whole = Command::TransactOne(Box::new(TransactOne { writes: large.clone(), request: None, others: None }));
    assert_eq!(leader.write(&whole), Err(Refusal::TooLargeForOne));
    let others = Some(PreparedParticipants { transaction: id(1), prepared: Timestamp::MIN, participants: vec![HOME] });
    let deciding = TransactOne { writes: large.clone(), request: None, others };
    assert_eq!(leader.write(&deciding.into()), Err(Refusal::TooLargeForOne));
    let Ok(Reply::Prepared(prepared)) = leader.write(&prepare(1, large.clone(), None)) else {
        panic!("expected a successful prepare")
    };
    let decided = committed(leader.write(&commit(1, prepared.timestamp, None)));
    let mut entries = 1;
    while leader.write(&finish(1, Some(decided))) == Ok(Reply::Finished(FinishResult { has_more: true })) {
        entries += 1;
        assert!(entries < 10, "each finish must make progress");
    }
    assert!(entries > 1);
    leader.write(&forget(1)).unwrap();
    let rows = crate::check::check(&leader.replica.state, &leader.replica.store).unwrap();
    assert_eq!((rows.items, rows.findings), (10, Vec::new()));
}

/// The size limit applies to the items that a command writes or returns, not to those that it only reads.
#[test]
fn transaction_that_only_checks_and_deletes_large_items_fits_in_one_log_entry() {
    let mut leader = Leader::of(table(true, false));
    for r in 1..=11 {
        leader.write(&command(&format!("put a=1 r={r} x={}", "y".repeat(390_000)))).unwrap();
    }
    let mut all = |line: &str, old_item_on_failure: bool| {
        let mut writes: Vec<TransactionWrite> =
            (1..=11).map(|r| write(&line.replace("r=", &format!("r={r}")))).collect();
        for write in &mut writes {
            if let TransactionWrite::Check(check) = write {
                check.options.old_item_on_failure = old_item_on_failure;
            }
        }
        leader.write(&Command::TransactOne(Box::new(TransactOne { writes, request: None, others: None })))
    };
    let missing = "check a=1 r= if attribute_not_exists(a)";
    assert!(matches!(all(missing, false), Err(Refusal::Cancelled(reasons)) if reasons.len() == 11));
    assert_eq!(all(missing, true), Err(Refusal::TooLargeForOne), "the returned items exceed the limit");
    assert_eq!(all("update a=1 r= ADD n :1", false), Err(Refusal::TooLargeForOne));
    assert!(matches!(all("check a=1 r= if attribute_exists(a)", true), Ok(Reply::Transacted(_))));
    assert!(matches!(all("delete a=1 r=", false), Ok(Reply::Transacted(_))));
    check_partition(&mut leader, "get a=1 r=11 -> nothing");
}
