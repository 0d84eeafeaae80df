//! A command is answered alike whether those before it are applied, or only evaluated.

use super::*;
use crate::{
    Evaluated,
    testing::{
        Replica,
        features::{GLOBAL, global_index, leader_on},
    },
    transactions::FORGET_AT_ONCE_MAX,
};
use proptest::prelude::*;
use stator_catalog::TableDescription;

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
    fn replies_do_not_depend_on_what_is_applied(steps in proptest::collection::vec((any_command(), 0..4), 1..12)) {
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

/// Commands that get in each other's way.
fn rivals() -> Vec<Command> {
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
        finish(1, Some(id(1).birth)),
        finish(2, None),
        forget(1),
        RaiseMark { birth_ms: 1_001 }.into(),
        RaiseMark { birth_ms: 1_002 }.into(),
        TableDescription { version: 2, global_indexes, ..table(false, false) }.into(),
        TableDescription { version: 3, ..table(false, true) }.into(),
        Close.into(),
    ]
}

/// A leader whose last entry is always in flight, and its replica as that entry will leave it.
struct Lagging {
    leader: Leader,
    newest: Replica,
    /// All its entries stay in flight.
    is_stuck: bool,
}

impl Lagging {
    /// What comes of the next command on a leader that has nothing in flight.
    fn on(&self, replica: &Replica, command: &Command) -> Evaluated {
        let commands_count = self.leader.commands_count;
        Leader { commands_count, ..leader_on(replica.clone(), self.leader.now_ms) }.evaluate(command)
    }

    fn step(&mut self, command: &Command, story: &str) {
        if self.newest.state.is_closed() && command.has_request_token() {
            // Tokens are known until the closing is applied.
            return;
        }
        self.leader.now_ms += 1;
        let (prompt, applied) = (self.on(&self.newest, command), self.on(&self.leader.replica, command));
        let late = self.leader.evaluate(command);
        assert_eq!(Evaluated { based_on: None, ..late.clone() }, prompt, "{story}");
        assert!(late.based_on.is_none_or(|entry| entry > self.leader.replica.state.last_entry()), "{story}");
        let Some(entry) = self.leader.propose() else {
            let is_so_already = applied.effects.is_none() && applied.reply == late.reply;
            assert!(is_so_already || late.based_on.is_some(), "{story}: the reply waits for what it was read from");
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
fn each_command_sees_each_other_in_flight_and_waits_for_it() {
    let rivals = rivals();
    let pairs = (0..rivals.len()).flat_map(|first| (0..rivals.len()).map(move |second| (first, second)));
    let pairs: Vec<_> = pairs.collect();
    let (put, first_prepare, second_prepare, first_commit, second_commit) = (0, 3, 4, 5, 6);
    for applied in
        [&[][..], &[put, first_prepare], &[put, second_prepare, first_commit], &[first_commit, second_commit]]
    {
        let mut leader = Leader::of(table(false, false));
        applied.iter().for_each(|number| drop(leader.write(&rivals[*number]).unwrap()));
        for is_stuck in [false, true] {
            for &(first, second) in &pairs {
                let newest = leader.replica.clone();
                let mut lagging = Lagging { leader: leader_on(newest.clone(), 2_000), newest, is_stuck };
                let story = format!("{first} and {second} in turns after {applied:?}, stuck: {is_stuck}");
                [first, second, first, second].iter().for_each(|number| lagging.step(&rivals[*number], &story));
            }
        }
    }
}

#[test]
fn a_reply_waits_for_the_newest_entry_that_it_was_read_from() {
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
fn one_command_forgets_so_many_and_no_more() {
    let mut leader = Leader::of(table(false, false));
    for (more, is_taken) in [(0, true), (1, false), (100, false)] {
        let transactions = (0..FORGET_AT_ONCE_MAX + more).map(|number| id(number as u128)).collect();
        assert_eq!(leader.write(&Forget { transactions }.into()).is_ok(), is_taken, "{more} beyond the most");
    }
}
