//! The leader's decisions one by one, also in orders of events that a Raft group seldom has.

use super::*;
use crate::{machine::Machine, shared::Notice, testing::*};
use stator_item::{NodeId, ReplicaId};
use stator_partition::transactions::{Finish, Prepare, TransactionId};
use tokio::sync::oneshot::{self, Receiver};

fn waiting(node: &Node, command: impl Into<Command>) -> (Waiting, Receiver<Outcome>) {
    let (reply_to, reply) = oneshot::channel();
    (Waiting { request: node.request(command), reply_to, reach: Reach::Disk }, reply)
}

fn described(node: &Node) -> Machine {
    let machine = node.machine(&partition());
    apply(&machine, table());
    machine
}

#[tokio::test(start_paused = true)]
async fn commands_are_evaluated_only_on_an_applied_entry_of_the_term_that_is_led() {
    let host = Setup::default().sole().await;
    let (node, (_mailbox, commands)) = (Node::alone(2), mpsc::channel(1));
    let machine = described(&node);
    let mut leader = Leader::new(machine.shared.clone(), host.replica.group().clone(), machine.leads.clone(), commands);
    let leadership = watch::Sender::new(Leadership::default());
    leader.leadership = leadership.subscribe();
    for (leads, term, applied_term, evaluated, takes) in [
        (false, 4, 4, None, true),
        (true, 5, 4, None, false),
        (true, 5, 5, Some(5), true),
        // It was elected again before it noticed that it had ceased to lead.
        (true, 7, 6, None, false),
        (true, 7, 7, Some(7), true),
        (false, 7, 7, None, true),
    ] {
        machine.shared.progress.send_modify(|progress| progress.term = applied_term);
        leadership.send_replace(Leadership { term, leader: Some((ReplicaId(9), NodeId(9))), leads });
        leader.settle(Duration::ZERO);
        assert_eq!((leader.evaluation.as_ref().map(Evaluation::term), leader.takes_commands()), (evaluated, takes));
        assert_eq!(machine.leads.load(Ordering::Acquire), evaluated.is_some());
    }
    let (command, mut reply) = waiting(&node, put("a", 0));
    leader.batch.commands().push(command);
    for (leads, outcome) in [(true, None), (false, Some(Err(Refusal::NotLeader { leader: Some(NodeId(9)) })))] {
        leadership.send_modify(|leadership| (leadership.term, leadership.leads) = (8, leads));
        leader.settle(Duration::ZERO);
        assert_eq!(reply.try_recv().ok(), outcome, "a replica that is about to lead lets commands wait");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reply_goes_out_with_the_entry_that_it_was_evaluated_on() {
    let node = Node::alone(1);
    let shared = described(&node).shared;
    let mut evaluation = Evaluation::new(TERM, &shared.state.read(), EntryNumber(4));
    let (mut replies, mut unconfirmed) = (Vec::new(), Vec::new());
    // Entries 5, 6 and 7, and three refusals that rest on the first two of them.
    for put in [put("a", 1), put("b", 1), put("c", 1), insert("b", 2), insert("a", 2), insert("a", 3)] {
        let (command, reply) = waiting(&node, put);
        if let Turn::NeedsLease(answer) = evaluation.evaluate(&shared, command, Duration::MAX) {
            unconfirmed.push(*answer);
        }
        evaluation.close_entry();
        replies.push(reply);
    }
    let late = unconfirmed.pop().unwrap();
    unconfirmed.into_iter().for_each(|answer| evaluation.hold(answer));
    let mut answered = || (0..6).filter(|at| replies[*at].try_recv().is_ok()).collect::<Vec<_>>();
    let notice = |term, number, had_effect| Notice { term, number: EntryNumber(number), had_effect };
    let others = [notice(TERM - 1, 5, true), notice(TERM - 1, 6, false), notice(TERM, 3, true), notice(TERM, 4, false)];
    assert!(evaluation.on_applied(&others) && answered().is_empty());
    assert!(evaluation.on_applied(&[notice(TERM, 4, false), notice(TERM, 5, true)]));
    assert_eq!(answered(), [0, 4]);
    evaluation.hold(late);
    assert_eq!(answered(), [5], "its entry was applied while the quorum was asked");
    assert!(!evaluation.on_applied(&[notice(TERM, 6, true), notice(TERM, 7, false)]));
    assert_eq!(answered(), [1, 3]);
    evaluation.abandon("it is void");
    assert_unavailable(replies[2].try_recv().unwrap());
}

/// A node with room for two puts of [`LARGE`] bytes, and a replica on it.
fn short_of_memory() -> (Node, Arc<Shared>) {
    let mut node = Node::alone(1);
    node.parts.settings.effects_bytes_max = 5 * LARGE / 2;
    let shared = described(&node).shared;
    (node, shared)
}

const LARGE: usize = 100_000;

/// Evaluates a command into an entry of its own. Returns `false` if it is refused as overload.
fn is_admitted(node: &Node, shared: &Shared, evaluation: &mut Evaluation, command: impl Into<Command>) -> bool {
    let (command, mut reply) = waiting(node, command);
    evaluation.evaluate(shared, command, Duration::MAX);
    let has_entry = evaluation.close_entry().is_some();
    assert_eq!(reply.try_recv().ok(), (!has_entry).then_some(Err(Refusal::Overloaded)));
    has_entry
}

#[tokio::test(start_paused = true)]
async fn large_writes_beyond_the_nodes_budget_are_refused_until_effects_are_applied_or_abandoned() {
    let (node, shared) = short_of_memory();
    // Two evaluations stand for the leaders of two partitions.
    let begin = || Evaluation::new(TERM, &shared.state.read(), EntryNumber(4));
    let (mut one, mut other) = (begin(), begin());
    let admits =
        |evaluation: &mut Evaluation, name: &str, bytes| is_admitted(&node, &shared, evaluation, large(name, 1, bytes));
    assert!(admits(&mut one, "a", LARGE) && admits(&mut one, "b", LARGE));
    assert!(!admits(&mut other, "c", LARGE));
    assert!(one.on_applied(&[Notice { term: TERM, number: EntryNumber(5), had_effect: true }]));
    assert!(admits(&mut other, "c", LARGE) && !admits(&mut other, "d", LARGE));
    one.abandon("leadership was lost");
    drop(other);
    let mut next = begin();
    assert!(admits(&mut next, "e", 3 * LARGE), "a command above the budget fits if nothing is in flight");
    assert!(!admits(&mut next, "f", LARGE));
    assert!(admits(&mut next, "g", 1_000), "small writes are served");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_above_the_nodes_budget_is_prepared_and_finished_while_others_are_refused() {
    let (node, shared) = short_of_memory();
    let mut evaluation = Evaluation::new(TERM, &shared.state.read(), EntryNumber(4));
    let birth = node.request(put("a", 1)).birth;
    let id = |number| TransactionId { birth, number };
    let part = |number, name: &str| {
        Command::from(Prepare { transaction: id(number), ..prepare(large(name, 1, 3 * LARGE), None) })
    };
    let mut admits = |command: Command| is_admitted(&node, &shared, &mut evaluation, command);
    assert!(admits(part(1, "a")) && admits(part(1, "b")));
    assert!(!admits(part(2, "c")));
    assert!(admits(Finish { transaction: id(1), committed: Some(birth.next(birth.wall_ms + 1_000, 0)) }.into()));
}
