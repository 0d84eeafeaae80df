//! Unit tests of the leader task, including event orders that are rare in a real Raft group.

use super::*;
use crate::{shared::AppliedNotice, state_machine::PartitionStateMachine, testing::*};
use stator_commands::transactions::{Finish, Prepare, TransactionId};
use stator_item::{NodeId, ReplicaId};
use tokio::sync::oneshot::{self, Receiver};

fn queued(node: &Node, command: impl Into<Command>) -> (QueuedCommand, Receiver<Outcome>) {
    let (reply_to, reply) = oneshot::channel();
    (QueuedCommand { request: node.request(command), reply_to, read_tier: MaxReadTier::Disk }, reply)
}

fn machine_with_table(node: &Node) -> PartitionStateMachine {
    let machine = node.machine(&partition());
    apply(&machine, table());
    machine
}

#[tokio::test(start_paused = true)]
async fn leader_evaluates_commands_only_after_applying_an_entry_of_its_own_term() {
    let host = Setup::default().single_voter().await;
    let (node, (_mailbox, commands)) = (Node::standalone(2), mpsc::channel(1));
    let machine = machine_with_table(&node);
    let mut leader = Leader::new(
        machine.shared.clone(),
        host.replica.group().clone(),
        Arc::default(),
        machine.leads.clone(),
        commands,
    );
    let leadership = watch::Sender::new(Leadership::default());
    leader.leadership = leadership.subscribe();
    for (leads, term, applied_term, evaluated, accepts) in [
        (false, 4, 4, None, true),
        (true, 5, 4, None, false),
        (true, 5, 5, Some(5), true),
        // The replica was re-elected before it noticed that it had lost leadership.
        (true, 7, 6, None, false),
        (true, 7, 7, Some(7), true),
        (false, 7, 7, None, true),
    ] {
        machine.shared.progress.send_modify(|progress| progress.term = applied_term);
        leadership.send_replace(Leadership { term, leader: Some((ReplicaId(9), NodeId(9))), leads });
        leader.reconcile(Duration::ZERO);
        assert_eq!((leader.evaluation.as_ref().map(Evaluation::term), leader.accepts_commands()), (evaluated, accepts));
        assert_eq!(machine.leads.load(Ordering::Acquire), evaluated.is_some());
    }
    let (command, mut reply) = queued(&node, put("a", 0));
    leader.batch.commands().push(command);
    for (leads, outcome) in [(true, None), (false, Some(Err(Refusal::NotLeader { leader: Some(NodeId(9)) })))] {
        leadership.send_modify(|leadership| (leadership.term, leadership.leads) = (8, leads));
        if leader.reconcile(Duration::ZERO) {
            leader.flush().await;
        }
        assert_eq!(
            reply.try_recv().ok(),
            outcome,
            "a new leader must keep commands queued, and a follower must refuse them"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn command_reply_is_sent_once_the_log_entry_it_depends_on_is_applied() {
    let node = Node::standalone(1);
    let shared = machine_with_table(&node).shared;
    let mut evaluation = Evaluation::new(TERM, &shared.state.read(), EntryNumber(4));
    let (mut replies, mut unconfirmed) = (Vec::new(), Vec::new());
    // The three puts create log entries 5, 6 and 7. The three inserts fail their condition because of the items in
    // entries 5 and 6.
    for put in [put("a", 1), put("b", 1), put("c", 1), insert("b", 2), insert("a", 2), insert("a", 3)] {
        let (command, reply) = queued(&node, put);
        if let EvaluationOutcome::NeedsLease(answer) = evaluation.evaluate(&shared, command, Duration::MAX) {
            unconfirmed.push(*answer);
        }
        evaluation.close_entry();
        replies.push(reply);
    }
    let late = unconfirmed.pop().unwrap();
    unconfirmed.into_iter().for_each(|answer| evaluation.reply_when_applied(answer));
    let mut answered = || (0..6).filter(|at| replies[*at].try_recv().is_ok()).collect::<Vec<_>>();
    let notice = |term, number, had_effect| AppliedNotice { term, number: EntryNumber(number), had_effect };
    let others = [notice(TERM - 1, 5, true), notice(TERM - 1, 6, false), notice(TERM, 3, true), notice(TERM, 4, false)];
    assert!(evaluation.on_applied(&others) && answered().is_empty());
    assert!(evaluation.on_applied(&[notice(TERM, 4, false), notice(TERM, 5, true)]));
    assert_eq!(answered(), [0, 4]);
    evaluation.reply_when_applied(late);
    assert_eq!(answered(), [5], "the reply must be sent at once if its entry was applied during the quorum check");
    assert!(!evaluation.on_applied(&[notice(TERM, 6, true), notice(TERM, 7, false)]));
    assert_eq!(answered(), [1, 3]);
    evaluation.abandon("the evaluation is invalid");
    assert_unavailable(replies[2].try_recv().unwrap());
}

/// Returns a node whose memory budget fits two pending puts of [`LARGE`] bytes, and a replica on that node.
fn short_of_memory() -> (Node, Arc<Shared>) {
    let mut node = Node::standalone(1);
    node.deps.settings.effects_bytes_max = 5 * LARGE / 2;
    let shared = machine_with_table(&node).shared;
    (node, shared)
}

const LARGE: usize = 100_000;

/// Evaluates a command and puts its writes in a log entry of their own. Returns `false` if the command is refused as
/// `Overloaded`.
fn is_admitted(node: &Node, shared: &Shared, evaluation: &mut Evaluation, command: impl Into<Command>) -> bool {
    let (command, mut reply) = queued(node, command);
    evaluation.evaluate(shared, command, Duration::MAX);
    let has_entry = evaluation.close_entry().is_some();
    assert_eq!(reply.try_recv().ok(), (!has_entry).then_some(Err(Refusal::Overloaded)));
    has_entry
}

#[tokio::test(start_paused = true)]
async fn large_writes_over_memory_budget_are_refused_until_memory_is_released() {
    let (node, shared) = short_of_memory();
    // Use two `Evaluation` values, which stand for the leaders of two partitions.
    let begin = || Evaluation::new(TERM, &shared.state.read(), EntryNumber(4));
    let (mut one, mut other) = (begin(), begin());
    let admits =
        |evaluation: &mut Evaluation, name: &str, bytes| is_admitted(&node, &shared, evaluation, large(name, 1, bytes));
    assert!(admits(&mut one, "a", LARGE) && admits(&mut one, "b", LARGE));
    assert!(!admits(&mut other, "c", LARGE));
    assert!(one.on_applied(&[AppliedNotice { term: TERM, number: EntryNumber(5), had_effect: true }]));
    assert!(admits(&mut other, "c", LARGE) && !admits(&mut other, "d", LARGE));
    one.abandon("leadership was lost");
    drop(other);
    let mut next = begin();
    assert!(
        admits(&mut next, "e", 3 * LARGE),
        "a command above the memory budget must be admitted if nothing is in flight"
    );
    assert!(!admits(&mut next, "f", LARGE));
    assert!(admits(&mut next, "g", 1_000), "small writes must be admitted even above the memory budget");
}

#[tokio::test(start_paused = true)]
async fn one_transaction_over_memory_budget_completes_while_others_are_refused() {
    let (node, shared) = short_of_memory();
    let mut evaluation = Evaluation::new(TERM, &shared.state.read(), EntryNumber(4));
    let start_ts = node.request(put("a", 1)).start_ts;
    let id = |number| TransactionId { start_ts, number };
    let part = |number, name: &str| {
        Command::from(Prepare { transaction: id(number), ..prepare(large(name, 1, 3 * LARGE), None) })
    };
    let mut admits = |command: Command| is_admitted(&node, &shared, &mut evaluation, command);
    assert!(admits(part(1, "a")) && admits(part(1, "b")));
    assert!(!admits(part(2, "c")));
    assert!(admits(Finish::of(id(1), Some(start_ts.next(start_ts.wall_ms + 1_000, 0))).into()));
}
