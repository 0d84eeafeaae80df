//! The names of all faults, and their requirements on the machine.

use super::{
    Fault, Target,
    clock::Clock,
    command::Command,
    corrupt::Corrupt,
    disk::Disk,
    membership::{Join, Remove},
    network::{LostReply, Network, PartitionShape},
    pair::Pair,
    power::PowerCut,
    process::{Kill, Pause, RollingRestart, Transfer},
    resize::Resize,
};
use crate::{cluster::NetworkFault, disk::DiskMode};
use std::{fmt, str::FromStr};

/// A prerequisite that must be met before a fault can be injected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Requirement {
    /// Nodes that were started by the harness.
    OwnNodes,
    /// libfaketime, to change the nodes' wall clocks.
    Clocks,
    /// A C compiler, to build the disk fault library.
    Disks,
    /// Needs a C compiler, and a shadow copy of every file that the nodes write, to simulate power cuts.
    Power,
    /// Proxies between the clients and the nodes.
    ProxiedClients,
    /// Needs a way to delay traffic: proxies between the nodes, or a kernel with netem.
    Delay,
    /// A second cluster, linked with the first.
    Regions,
    /// The option `--inject`.
    Command,
}

/// A kind of fault that can be named on the command line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    Kill,
    KillLeader,
    KillMinority,
    KillMajority,
    KillAll,
    Pause,
    PauseLeader,
    Isolate,
    IsolateLeader,
    PartitionOneWay,
    PartitionBridge,
    Delay,
    Loss,
    Flap,
    PartitionRegions,
    SlowRegions,
    LostReply,
    ClockJump,
    ClockDrift,
    DiskFull,
    FailedSync,
    SlowSync,
    PowerCut,
    PowerCutOne,
    Corrupt,
    RollingRestart,
    Join,
    Remove,
    Transfer,
    Split,
    Merge,
    Move,
    Command,
}

/// All faults, each with its command-line name and description.
const ALL: [(Kind, &str, &str); 33] = [
    (Kind::Kill, "kill", "kill -9 one node, then restart it"),
    (Kind::KillLeader, "kill-leader", "kill and restart the node that leads the most partitions"),
    (Kind::KillMinority, "kill-minority", "kill and restart a minority of the nodes"),
    (Kind::KillMajority, "kill-majority", "kill and restart a majority of the nodes"),
    (Kind::KillAll, "kill-all", "kill and restart all nodes at once"),
    (Kind::Pause, "pause", "pause one node with SIGSTOP, for shorter or longer than a lease"),
    (Kind::PauseLeader, "pause-leader", "pause the node that leads the most partitions"),
    (Kind::Isolate, "isolate", "isolate one node from all others"),
    (Kind::IsolateLeader, "isolate-leader", "isolate the node that leads the most partitions"),
    (Kind::PartitionOneWay, "partition-one-way", "block either the outgoing or the incoming traffic of the leader"),
    (Kind::PartitionBridge, "partition-bridge", "block traffic between two nodes; a third node reaches both"),
    (Kind::Delay, "delay", "delay all traffic between nodes"),
    (Kind::Loss, "loss", "drop 20 % of the traffic between nodes, forcing retransmission"),
    (Kind::Flap, "flap", "repeatedly isolate and reconnect one node"),
    (Kind::PartitionRegions, "partition-regions", "block traffic between two regions (needs the regions workload)"),
    (Kind::SlowRegions, "slow-regions", "delay traffic between two regions (needs the regions workload)"),
    (Kind::LostReply, "lost-reply", "drop one node's replies to clients"),
    (Kind::ClockJump, "clock-jump", "move one node's wall clock forward or back by a minute"),
    (Kind::ClockDrift, "clock-drift", "run one node's wall clock at half or double speed"),
    (Kind::DiskFull, "disk-full", "fail every write on one node with a disk-full error"),
    (Kind::FailedSync, "fsync-error", "fail every sync on one node"),
    (Kind::SlowSync, "slow-fsync", "delay every sync on one node by 250 ms"),
    (Kind::PowerCut, "power-cut", "kill all nodes at once and lose their unsynced data"),
    (Kind::PowerCutOne, "power-cut-one", "kill one node and lose its unsynced data"),
    (Kind::Corrupt, "corrupt", "stop one node, flip a bit in its files, and restart it"),
    (Kind::RollingRestart, "rolling-restart", "restart all nodes, one at a time"),
    (Kind::Join, "join", "add a node, then remove it again"),
    (Kind::Remove, "remove", "kill and permanently remove one node, then add a new one"),
    (Kind::Transfer, "transfer", "stop the leader gracefully, so that it transfers leadership"),
    (Kind::Split, "split", "split partitions of the workloads' tables and indexes, one after another"),
    (Kind::Merge, "merge", "merge partitions of the workloads' tables (needs a table without a stream)"),
    (Kind::Move, "move", "add a node, wait until replicas have moved to it, then drain it"),
    (Kind::Command, "command", "run the shell command of --inject, and later that of --heal"),
];

impl Kind {
    /// Returns every fault with its name and description.
    pub fn all() -> impl Iterator<Item = (Kind, &'static str, &'static str)> {
        ALL.into_iter()
    }

    fn name(self) -> &'static str {
        ALL.iter().find(|(kind, ..)| *kind == self).map_or("", |(_, name, _)| name)
    }

    /// Returns whether the fault changes the cluster's membership, partitions or leadership. Only such a fault can come
    /// first in a combined fault, such as `join+kill`.
    fn is_placement(self) -> bool {
        use Kind::{Join, Merge, Move, Remove, RollingRestart, Split, Transfer};
        matches!(self, Join | Remove | Transfer | RollingRestart | Split | Merge | Move)
    }

    pub fn requirement(self) -> Option<Requirement> {
        match self {
            Kind::ClockJump | Kind::ClockDrift => Some(Requirement::Clocks),
            Kind::DiskFull | Kind::FailedSync | Kind::SlowSync => Some(Requirement::Disks),
            Kind::PowerCut | Kind::PowerCutOne => Some(Requirement::Power),
            Kind::LostReply => Some(Requirement::ProxiedClients),
            Kind::Delay => Some(Requirement::Delay),
            Kind::PartitionRegions | Kind::SlowRegions => Some(Requirement::Regions),
            Kind::Command => Some(Requirement::Command),
            _ => Some(Requirement::OwnNodes),
        }
    }

    fn build(self) -> Box<dyn Fault> {
        match self {
            Kind::Kill => Box::new(Kill::of(Target::One)),
            Kind::KillLeader => Box::new(Kill::of(Target::Leader)),
            Kind::KillMinority => Box::new(Kill::of(Target::Minority)),
            Kind::KillMajority => Box::new(Kill::of(Target::Majority)),
            Kind::KillAll => Box::new(Kill::of(Target::All)),
            Kind::Pause => Box::new(Pause::of(Target::One)),
            Kind::PauseLeader => Box::new(Pause::of(Target::Leader)),
            Kind::Isolate => Box::new(Network::partition(PartitionShape::Isolate(Target::One))),
            Kind::IsolateLeader => Box::new(Network::partition(PartitionShape::Isolate(Target::Leader))),
            Kind::PartitionOneWay => Box::new(Network::partition(PartitionShape::OneWay)),
            Kind::PartitionBridge => Box::new(Network::partition(PartitionShape::Bridge)),
            Kind::Delay => Box::new(Network::of(NetworkFault::Delay { ms: 60 })),
            Kind::Loss => Box::new(Network::of(NetworkFault::Loss)),
            Kind::Flap => Box::new(Network::flap()),
            Kind::PartitionRegions => Box::new(Network::between_regions(NetworkFault::Partition)),
            Kind::SlowRegions => Box::new(Network::between_regions(NetworkFault::Delay { ms: 150 })),
            Kind::LostReply => Box::new(LostReply::default()),
            Kind::ClockJump => Box::new(Clock::jump()),
            Kind::ClockDrift => Box::new(Clock::drift()),
            Kind::DiskFull => Box::new(Disk::of(DiskMode::Full)),
            Kind::FailedSync => Box::new(Disk::of(DiskMode::FailedSync)),
            Kind::SlowSync => Box::new(Disk::of(DiskMode::SlowSync { ms: 250 })),
            Kind::PowerCut => Box::new(PowerCut::of(Target::All)),
            Kind::PowerCutOne => Box::new(PowerCut::of(Target::One)),
            Kind::Corrupt => Box::new(Corrupt::default()),
            Kind::RollingRestart => Box::new(RollingRestart::default()),
            Kind::Join => Box::new(Join::default()),
            Kind::Remove => Box::new(Remove::default()),
            Kind::Transfer => Box::new(Transfer::default()),
            Kind::Split => Box::new(Resize::split()),
            Kind::Merge => Box::new(Resize::merge()),
            Kind::Move => Box::new(Join::until_filled()),
            Kind::Command => Box::new(Command::default()),
        }
    }
}

/// A fault as named on the command line: a single fault, or a membership or leadership change combined with another
/// fault, such as `join+kill`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FaultName {
    first: Kind,
    second: Option<Kind>,
}

impl FaultName {
    pub fn build(self) -> Box<dyn Fault> {
        match self.second {
            None => self.first.build(),
            Some(second) => Box::new(Pair::of(self.first.build(), second.build())),
        }
    }

    /// Returns whether the fault works with a database that is already running.
    pub fn needs_only_an_endpoint(self) -> bool {
        matches!(self.first, Kind::LostReply | Kind::Command) && self.second.is_none()
    }

    /// Returns whether the fault only kills or pauses processes, and so works with any database.
    pub fn is_process_fault(self) -> bool {
        use Kind::{Kill, KillAll, KillMajority, KillMinority, Pause};
        self.second.is_none() && matches!(self.first, Kill | KillMinority | KillMajority | KillAll | Pause)
    }

    pub fn requirements(self) -> impl Iterator<Item = Requirement> {
        [Some(self.first), self.second].into_iter().flatten().filter_map(Kind::requirement)
    }
}

impl FromStr for FaultName {
    type Err = String;

    fn from_str(text: &str) -> Result<FaultName, String> {
        let kind = |name: &str| {
            let known = || ALL.iter().map(|(_, name, _)| *name).collect::<Vec<_>>().join(", ");
            let found = ALL.iter().find(|(_, known, _)| *known == name).map(|(kind, ..)| *kind);
            found.ok_or_else(|| format!("unknown fault {name:?}; available: {}", known()))
        };
        let Some((first, second)) = text.split_once('+') else {
            return Ok(FaultName { first: kind(text)?, second: None });
        };
        let (first, second) = (kind(first)?, kind(second)?);
        if !first.is_placement() || second.is_placement() {
            let placement_faults = ALL.iter().filter(|(kind, ..)| kind.is_placement()).map(|(_, name, _)| *name);
            let placement_faults = placement_faults.collect::<Vec<_>>().join(", ");
            return Err(format!(
                "{text:?}: a pair must be one of {placement_faults}, followed by + and any other fault"
            ));
        }
        Ok(FaultName { first, second: Some(second) })
    }
}

impl fmt::Display for FaultName {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(self.first.name())?;
        self.second.map_or(Ok(()), |second| write!(to, "+{}", second.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_names_round_trip_through_parse_and_display() {
        for (_, name, description) in Kind::all() {
            assert_eq!(name.parse::<FaultName>().map(|fault| fault.to_string()).as_deref(), Ok(name));
            assert!(!description.is_empty());
        }
        assert_eq!("join+kill-leader".parse::<FaultName>().expect("valid pair").to_string(), "join+kill-leader");
    }

    #[test]
    fn invalid_fault_names_are_rejected_with_an_explanation() {
        for (text, words) in [
            ("kil", "available: kill,"),
            ("", "unknown fault"),
            ("kill+isolate", "a pair must be"),
            ("join+remove", "a pair must be"),
        ] {
            let message = text.parse::<FaultName>().expect_err(text);
            assert!(message.contains(words), "{message}");
        }
    }
}
