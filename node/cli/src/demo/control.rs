//! The user's commands. A key press and a click in the console both become a [`Command`], so they act on one state.

use super::{
    board::{Board, Phase},
    faults::{Fault, Faults},
    timeline::FAULTS_MAX,
};

/// A command. Nodes are identified by their id in the first region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Command {
    /// Injects a fault into a node. Without an id, it picks the node that leads the most partitions.
    BreakNode(Fault, Option<usize>),
    BreakLink(Fault),
    AddNode,
    HealNode(usize),
    HealLink,
    HealAll,
    /// Heals all faults, stops the workload and runs the checker.
    Finish,
    NewRun,
    /// Like `Finish`, but the demo exits after the check.
    Quit,
}

const HEALED_FOR_CHECK: &str = "the demo healed the remaining faults to check the orders";

impl Command {
    pub fn of_key(key: u8) -> Option<Command> {
        match key {
            b'k' => Some(Command::BreakNode(Fault::Killed, None)),
            b'p' => Some(Command::BreakNode(Fault::Paused, None)),
            b'c' => Some(Command::BreakNode(Fault::Isolated, None)),
            b's' => Some(Command::BreakLink(Fault::LinkSlow)),
            b'l' => Some(Command::BreakLink(Fault::LinkCut)),
            b'a' => Some(Command::AddNode),
            b'r' => Some(Command::HealAll),
            b'q' => Some(Command::Quit),
            _ => None,
        }
    }

    /// Executes the command, or returns the reason why it failed as a message for the user.
    pub fn execute(self, faults: &Faults<'_>, board: &mut Board) -> Result<(), String> {
        self.check_phase(board.phase)?;
        let outcome = match self {
            Command::BreakNode(..) | Command::BreakLink(_) if board.timeline.faults.len() >= FAULTS_MAX => {
                Err(format!("a run is limited to {FAULTS_MAX} faults: finish it in the console and start a new one"))
            }
            Command::BreakNode(fault, id) => faults.break_node(board, fault, id),
            Command::BreakLink(fault) => faults.break_link(board, fault),
            Command::AddNode => faults.add_node(board),
            Command::HealNode(id) => faults.heal_node(board, id),
            Command::HealLink => faults.heal_link(board),
            Command::HealAll => faults.heal_all(board, "you healed all faults"),
            Command::Finish => faults.heal_all(board, HEALED_FOR_CHECK).map(|()| board.close()),
            Command::NewRun => {
                board.start_new_run();
                Ok(())
            }
            Command::Quit => {
                // Quit even if a node cannot be restarted.
                let healed = faults.heal_all(board, HEALED_FOR_CHECK);
                board.is_quitting = true;
                board.close();
                healed
            }
        };
        faults.set_rules(board);
        board.record_faults();
        outcome
    }

    fn check_phase(self, phase: Phase) -> Result<(), &'static str> {
        match (self, phase) {
            (Command::Quit | Command::HealNode(_) | Command::HealLink | Command::HealAll, _) => Ok(()),
            (Command::NewRun, Phase::Finished) => Ok(()),
            // Before the clusters are healthy, a fault could hit the only voter of a Raft group.
            (_, Phase::Starting) => Err("the nodes are still forming a cluster: try again in a moment"),
            (_, Phase::Checking) => Err("the orders are being checked: wait for the verdict"),
            (_, Phase::Finished) => Err("the run has finished: start a new run in the console"),
            (Command::NewRun, Phase::Running) => Err("a run is in progress: finish it first"),
            (_, Phase::Running) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_phase_allows_faults_only_while_running_and_quit_always() {
        let allowed = |command: Command| {
            [Phase::Starting, Phase::Running, Phase::Checking, Phase::Finished]
                .map(|it| command.check_phase(it).is_ok())
        };
        assert_eq!(allowed(Command::BreakNode(Fault::Killed, None)), [false, true, false, false]);
        assert_eq!(allowed(Command::Finish), [false, true, false, false]);
        assert_eq!(allowed(Command::NewRun), [false, false, false, true]);
        assert_eq!(allowed(Command::Quit), [true; 4]);
    }
}
