//! Tests that a command gets the same reply whether earlier commands are already applied or only evaluated.

use super::*;
use crate::{
    EvalResult,
    testing::{
        Replica,
        features::{GLOBAL, global_index, leader_on},
    },
};
use proptest::prelude::*;
use stator_catalog::TableDescription;
use stator_commands::transactions::FORGET_AT_ONCE_MAX;

fn any_command() -> impl Strategy<Value = Command> {
    let token = || {
        proptest::option::of((0..2_u8, 0..2_u128))
            .prop_map(|token| token.and_then(|(token, payload)| request(&token.to_string(), payload)))
    };
    let line = || (0..3).prop_map(|a| format!("update a={a} ADD n :1"));
    prop_oneof![
        line().prop_map(|line| command(&line)),
        (line(), token()).prop_map(|(line, token)| one(&[&line], token)),
        (0..3_u128, line(), token()).prop_map(|(number, line, token)| prepare(number, writes(&[&line]), token)),
        (0..3_u128, token()).prop_map(|(number, token)| commit(number, Timestamp::MIN, token)),
        (0..3_u128).prop_map(abort),
        (0..3_u128).prop_map(|number| finish(number, None)),
        (0..3_u128).prop_map(forget),
    ]
}

proptest! {
    #[test]
    fn leader_gives_the_same_replies_whether_earlier_writes_are_applied_or_still_in_flight(
        steps in proptest::collection::vec((any_command(), 0..4), 1..12),
    ) {
        let (mut prompt, mut late) = (Leader::of(table(false, false)), Leader::of(table(false, false)));
        let mut proposed = std::collections::VecDeque::new();
        for (command, pace) in steps {
            let evaluated = late.evaluate(&command);
            prop_assert_eq!(evaluated.reply, prompt.write(&command), "{:?}", command);
            proposed.extend(late.propose());
            if pace == 0 && let Some(entry) = proposed.pop_front() {
                late.commit(&entry);
            }
        }
    }
}

/// Returns commands that conflict with each other.
fn conflicting_commands() -> Vec<Command> {
    let global_indexes = vec![global_index(GLOBAL, "n", "")];
    vec![
        command("put a=1 n=1 if attribute_not_exists(a)"),
        command("delete a=1 returns ALL_OLD"),
        one(&["put a=3", "check a=1 if attribute_exists(a)"], request("token", 1)),
        prepare(1, writes(&["update a=1 ADD m :1", "put a=2"]), None),
        prepare(2, writes(&["delete a=1"]), request("other", 1)),
        commit(1, Timestamp::MIN, request("token", 2)),
        decide_with(2, &["put a=4"], Timestamp::MIN, None),
        abort(1),
        finish(1, Some(id(1).start_ts)),
        finish(2, None),
        forget(1),
        AdvanceLowWaterMark { start_ms: 1_001 }.into(),
        AdvanceLowWaterMark { start_ms: 1_002 }.into(),
        TableDescription { version: 2, global_indexes, ..table(false, false) }.into(),
        TableDescription { version: 3, ..table(false, true) }.into(),
        Close.into(),
    ]
}

/// A test leader that always leaves its latest log entry unapplied, and a copy of its replica that has applied all
/// entries.
struct LaggingLeader {
    leader: Leader,
    newest: Replica,
    /// Whether the leader applies none of its entries, instead of lagging by one.
    is_stuck: bool,
}

impl LaggingLeader {
    /// Evaluates `command` on a new leader of `replica` that has no unapplied log entries.
    fn evaluate_on(&self, replica: &Replica, command: &Command) -> EvalResult {
        let commands_count = self.leader.commands_count;
        Leader { commands_count, ..leader_on(replica.clone(), self.leader.now_ms) }.evaluate(command)
    }

    fn step(&mut self, command: &Command, case: &str) {
        if self.newest.state.is_closed() && command.has_request_token() {
            // Once the partition is being closed, skip commands that have a request token. Stored tokens stay visible
            // until the close is applied, so the reply may depend on whether it has been applied.
            return;
        }
        self.leader.now_ms += 1;
        let (prompt, applied) =
            (self.evaluate_on(&self.newest, command), self.evaluate_on(&self.leader.replica, command));
        let late = self.leader.evaluate(command);
        assert_eq!(EvalResult { based_on: None, ..late.clone() }, prompt, "{case}");
        assert!(late.based_on.is_none_or(|entry| entry > self.leader.replica.state.last_entry()), "{case}");
        let Some(entry) = self.leader.propose() else {
            let is_same_as_applied = applied.effects.is_none() && applied.reply == late.reply;
            assert!(
                is_same_as_applied || late.based_on.is_some(),
                "{case}: the reply must wait for the unapplied entry that it depends on"
            );
            return;
        };
        if !self.is_stuck {
            self.leader.overlay.release(self.newest.state.last_entry());
            self.leader.replica = self.newest.clone();
        }
        self.newest.apply(&entry, entry.term);
    }
}

#[test]
fn command_takes_earlier_conflicting_commands_into_account_before_they_are_applied() {
    let conflicting_commands = conflicting_commands();
    let pairs = (0..conflicting_commands.len())
        .flat_map(|first| (0..conflicting_commands.len()).map(move |second| (first, second)));
    let pairs: Vec<_> = pairs.collect();
    let (put, first_prepare, second_prepare, first_commit, second_commit) = (0, 3, 4, 5, 6);
    for applied in
        [&[][..], &[put, first_prepare], &[put, second_prepare, first_commit], &[first_commit, second_commit]]
    {
        let mut leader = Leader::of(table(false, false));
        applied.iter().for_each(|number| drop(leader.write(&conflicting_commands[*number]).unwrap()));
        for is_stuck in [false, true] {
            for &(first, second) in &pairs {
                let newest = leader.replica.clone();
                let mut lagging = LaggingLeader { leader: leader_on(newest.clone(), 2_000), newest, is_stuck };
                let case = format!("commands {first} and {second} alternating after {applied:?}, stuck: {is_stuck}");
                [first, second, first, second]
                    .iter()
                    .for_each(|number| lagging.step(&conflicting_commands[*number], &case));
            }
        }
    }
}

#[test]
fn reply_is_held_until_the_newest_log_entry_it_depends_on_is_applied() {
    let mut leader = Leader::of(table(false, false));
    for line in ["put a=1", "put a=2"] {
        leader.evaluate(&command(line));
        leader.propose();
    }
    for lines in [["put a=1", "put a=2"], ["put a=2", "put a=1"]] {
        assert_eq!(leader.evaluate(&one(&lines, None)).based_on, Some(leader.overlay.last_entry()));
    }
}

#[test]
fn dropping_too_many_commit_records_in_one_command_is_rejected() {
    let mut leader = Leader::of(table(false, false));
    for (more, is_accepted) in [(0, true), (1, false), (100, false)] {
        let transactions = (0..FORGET_AT_ONCE_MAX + more).map(|number| id(number as u128)).collect();
        assert_eq!(
            leader.write(&Forget { transactions }.into()).is_ok(),
            is_accepted,
            "{more} transactions above the limit"
        );
    }
}
