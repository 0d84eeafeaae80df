//! Whether a cluster is well, and what to do if not: a function of its status alone.

use crate::{admin::SILENCE_MAX, show};
use stator_cluster::NoMajority;
use stator_item::{NodeId, PartitionId};
use stator_proto::admin::{FailingFunction, Node, Replica, StatusReply, failing_function::Reason, replica::Role};
use std::{collections::BTreeSet, fmt};

/// So many voters survive the loss of one.
const VOTERS: usize = 3;
/// Entries by which a replica may be behind only because nodes are not asked at the same moment.
const REPLICA_LAG_MAX: u64 = 1_000;
/// Twice the longest time for which a mapping may gather records.
const CONSUMER_LAG_MS_MAX: u64 = 600_000;
/// Most tables that one sentence names.
const NAMES_MAX: usize = 5;
const WITHOUT_MAJORITY: &str = "bring the missing nodes back, or mend the network to them: then all goes on by itself. Remove none. \
    If they are lost for good, `stator recover`: docs/operations.md#a-majority-is-lost-for-good";

/// Its number is the exit status; 1 and 2 mean what they do for all commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    Well = 0,
    /// The node could not be asked.
    Unknown = 1,
    /// Every group has a majority, and something needs care.
    Degraded = 3,
    /// Some group has none.
    Unavailable = 4,
}

impl Health {
    pub fn name(self) -> &'static str {
        match self {
            Health::Well => "well",
            Health::Unknown => "unknown",
            Health::Degraded => "degraded",
            Health::Unavailable => "unavailable",
        }
    }
}

pub struct Verdict {
    pub health: Health,
    pub summary: String,
    /// Each is what is wrong, a colon, and what to do; the worst first.
    pub warnings: Vec<String>,
}

/// Makes of a subcommand's words a line that asks the same node.
type Command<'a> = &'a dyn Fn(&str) -> String;

impl Verdict {
    pub fn of(status: &StatusReply, command: Command<'_>) -> Verdict {
        let groups = Groups::of(status);
        let has_majority = groups.without_majority.is_empty();
        let mut warnings = Vec::new();
        if !has_majority {
            let lacking = names(&groups.without_majority);
            warnings.push(format!("writes and strong reads fail for {lacking}: {WITHOUT_MAJORITY}"));
        }
        for node in &status.nodes {
            match node.alive {
                true => warnings.extend(node.impairments.iter().map(|impairment| impaired(node.id, impairment))),
                false => warnings.push(silent(node, has_majority, command)),
            }
        }
        let leaving = status.nodes.iter().filter(|node| node.leaving).map(|node| node.id);
        warnings.extend(
            leaving.map(|id| format!("node {id} is leaving: let it run, it ends when its replicas are elsewhere")),
        );
        warnings.extend(groups.warnings(command));
        warnings.extend(status.failing_functions.iter().map(|function| failing(function, command)));
        warnings.extend(lags(status));
        warnings.extend(status.warnings.iter().cloned());
        let (health, summary) = match warnings.as_slice() {
            _ if !has_majority => (Health::Unavailable, groups.missing.to_string()),
            [] if status.nodes.len() == 1 => {
                (Health::Well, "the one node serves all tables, from the only copy".to_owned())
            }
            [] => (Health::Well, format!("all {} nodes are up, and all tables are served", status.nodes.len())),
            [worst, others @ ..] => {
                let more =
                    if others.is_empty() { String::new() } else { format!(" (and {} more below)", others.len()) };
                (Health::Degraded, format!("{}{more}", worst.split(": ").next().unwrap_or_default()))
            }
        };
        Verdict { health, summary, warnings }
    }

    /// Of a node that waits for its cluster.
    pub fn starting(reason: &str) -> Verdict {
        // A node that was removed before a renewal of the certificate authority cannot be told so: no node trusts it.
        let warnings = vec![
            format!("this node serves nobody before a majority has accepted it: {WITHOUT_MAJORITY}"),
            "if the other nodes are running, check `stator nodes list` there first: a node that is not listed was \
             removed, and can rejoin only with an empty directory. Do not run `stator recover` on it"
                .to_owned(),
        ];
        Verdict { health: Health::Unavailable, summary: reason.to_owned(), warnings }
    }

    pub fn unknown(summary: String) -> Verdict {
        Verdict { health: Health::Unknown, summary, warnings: Vec::new() }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.health.name().to_uppercase(), self.summary)?;
        self.warnings.iter().try_for_each(|warning| write!(f, "\n  - {warning}"))
    }
}

/// The tables, and the catalog, by what is wrong with one of their groups.
#[derive(Default)]
struct Groups {
    missing: NoMajority,
    without_majority: BTreeSet<String>,
    without_leader: BTreeSet<String>,
    incomplete: BTreeSet<String>,
    storing_nodes: usize,
}

impl Groups {
    fn of(status: &StatusReply) -> Groups {
        let alive: BTreeSet<u64> = status.nodes.iter().filter(|node| node.alive).map(|node| node.id).collect();
        let changing = status.tables.iter().filter(|table| matches!(&*table.status, "CREATING" | "DELETING"));
        let changing: BTreeSet<u64> = changing.map(|table| table.id).collect();
        let served = status.partitions.iter().filter(|one| !one.table.is_empty() && !changing.contains(&one.table_id));
        let tables = served.map(|one| (one.id, format!("table {}", one.table), one.leader, &one.replicas));
        let storing_nodes = status.nodes.iter().filter(|node| !node.accelerator).count();
        let mut groups = Groups { storing_nodes, ..Groups::default() };
        let catalog =
            (PartitionId::CATALOG.0, "the catalog".to_owned(), status.catalog_leader, &status.catalog_replicas);
        for (id, name, leader, replicas) in tables.chain([catalog]) {
            let voters = || replicas.iter().filter(|replica| replica.role() != Role::Learner);
            let is_voting = |replica: &&Replica| alive.contains(&replica.node);
            let members = voters().filter(|replica| status.nodes.iter().any(|node| node.id == replica.node));
            if 2 * voters().filter(is_voting).count() <= voters().count() || status.without_majority.contains(&id) {
                let silent = voters().filter(|replica| !alive.contains(&replica.node));
                groups.missing.silent.extend(silent.map(|replica| NodeId(replica.node)));
                groups.without_majority.insert(name);
            } else if leader == 0 {
                groups.without_leader.insert(name);
            } else if voters().filter(is_voting).any(|replica| replica.lag.is_none_or(|lag| lag > REPLICA_LAG_MAX))
                || (storing_nodes >= VOTERS && members.count() < VOTERS)
            {
                groups.incomplete.insert(name);
            }
        }
        groups
    }

    fn warnings(&self, command: Command<'_>) -> Vec<String> {
        let (mut warnings, shows) = (Vec::new(), command("status --partitions"));
        if !self.without_leader.is_empty() {
            let of = names(&self.without_leader);
            warnings.push(format!(
                "leaders are being elected for {of}: that takes seconds. If it lasts, read the nodes' logs"
            ));
        }
        if !self.incomplete.is_empty() {
            let of = names(&self.incomplete);
            warnings.push(format!("replicas are catching up for {of}: stop no node meanwhile; {shows} shows them"));
        }
        if (2..VOTERS).contains(&self.storing_nodes) {
            warnings.push("two nodes cannot stand in for each other: let a third one join".to_owned());
        }
        warnings
    }
}

fn names(all: &BTreeSet<String>) -> String {
    let first = all.iter().take(NAMES_MAX).cloned().collect::<Vec<_>>().join(", ");
    if all.len() > NAMES_MAX { format!("{first} and {} more", all.len() - NAMES_MAX) } else { first }
}

fn silent(node: &Node, has_majority: bool, command: Command<'_>) -> String {
    let text = format!("node {} ({}) does not answer: start it again", node.id, node.address);
    if has_majority && u128::from(node.heard_ms_ago) > SILENCE_MAX.as_millis() {
        return format!(
            "{text}; only if it is gone for good, give it up with {}",
            command(&format!("nodes remove {}", node.id))
        );
    }
    text
}

fn impaired(node: u64, impairment: &str) -> String {
    match impairment {
        "disk_stalled" => format!(
            "the disk of node {node} hangs: the node leaves leading to the others. Look at its device (`dmesg`); if that stays so, \
             replace the node"
        ),
        "disk_full" => format!(
            "the disk of node {node} is nearly full: writes are throttled, deletes go on. Enlarge the disk, or \
             delete items or tables that have no stream, because stream records stay for 24 hours even after \
             DeleteTable. Never delete files of the data directory"
        ),
        "clock_wrong" => format!(
            "the clock of node {node} is wrong: the node leaves leading to the others. Set its clock, and have NTP keep it \
             (`timedatectl`)"
        ),
        other => format!("node {node} is impaired ({other}): read its log"),
    }
}

fn failing(failing: &FailingFunction, command: Command<'_>) -> String {
    let FailingFunction { function, table, mapping, .. } = failing;
    let advice = match failing.reason() {
        Reason::CallFailed => format!(
            "{} shows why. If it shows no new calls, they are throttled or cannot start: check the function's reserved \
             concurrency, `--functions-memory` and the nodes' logs",
            command(&format!("logs {function}"))
        ),
        Reason::Denied => "the stream's policy denies its role to read. Change the policy, or the role".to_owned(),
        Reason::Deleted => {
            format!("it was deleted. Create it again, or `aws lambda delete-event-source-mapping --uuid {mapping}`")
        }
    };
    format!("function {function} fails on table {table}: {advice}")
}

fn lags(status: &StatusReply) -> BTreeSet<String> {
    let lags = status.tables.iter().flat_map(|table| table.lags_ms.iter().map(move |lag| (&table.name, lag)));
    let long = lags.filter(|(_, (_, lag_ms))| **lag_ms > CONSUMER_LAG_MS_MAX).map(|(table, (consumer, _))| {
        let most = show::duration(CONSUMER_LAG_MS_MAX);
        format!(
            "changes of table {table} wait for {consumer} for more than {most}: docs/operations.md#statorconsumerbehind"
        )
    });
    long.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_proto::admin::{Partition, Table};

    #[test]
    fn a_starting_node_without_a_majority_warns_that_it_may_have_been_removed() {
        assert!(Verdict::starting("no majority").warnings.iter().any(|warning| warning.contains("was removed")));
    }

    /// Of five nodes, with the catalog on 1 to 3 and a table on 3 to 5, after something has happened to them.
    fn verdict(happen: impl FnOnce(&mut StatusReply)) -> String {
        let voter = |node| Replica { node, role: Role::Voter.into(), lag: Some(0), ..Replica::default() };
        let replicas = (3..=5).map(voter).collect();
        let mut status = StatusReply {
            nodes: (1..=5).map(|id| Node { id, alive: true, address: format!("n{id}:1"), ..Node::default() }).collect(),
            catalog_leader: 1,
            catalog_replicas: (1..=3).map(voter).collect(),
            tables: vec![Table { name: "orders".into(), status: "ACTIVE".into(), ..Table::default() }],
            partitions: vec![Partition { id: 1, table: "orders".into(), leader: 3, replicas, ..Partition::default() }],
            ..StatusReply::default()
        };
        happen(&mut status);
        Verdict::of(&status, &|words| format!("`stator {words}`")).to_string()
    }

    fn kill(status: &mut StatusReply, nodes: &[u64]) {
        for node in status.nodes.iter_mut().filter(|node| nodes.contains(&node.id)) {
            (node.alive, node.heard_ms_ago) = (false, 60_000);
        }
    }

    #[track_caller]
    fn says(verdict: &str, first: &str, later: &str) {
        assert!(verdict.starts_with(first) && verdict.contains(later), "{verdict}");
    }

    #[test]
    fn majorities_are_those_of_groups() {
        assert_eq!(verdict(|_| ()), "WELL: all 5 nodes are up, and all tables are served");
        let spread = verdict(|status| kill(status, &[2, 5]));
        says(&spread, "DEGRADED: node 2 (n2:1) does not answer (and 1 more below)\n", "`stator nodes remove 5`");
        let together = verdict(|status| kill(status, &[2, 4, 5]));
        says(&together, "UNAVAILABLE: no majority: nodes 4 and 5 do not answer\n", "fail for table orders: ");
        assert!(!together.contains("nodes remove"));
        let changing = verdict(|status| {
            kill(status, &[5]);
            status.without_majority.push(1);
        });
        says(&changing, "UNAVAILABLE: no majority: node 5 does not answer\n", "fail for table orders: ");
        assert!(!verdict(|status| status.nodes[1].alive = false).contains("nodes remove"), "it may be starting");
    }

    #[test]
    fn each_impairment_has_its_advice() {
        for (impairment, advice) in
            [("disk_stalled", "dmesg"), ("disk_full", "deletes go on"), ("clock_wrong", "NTP"), ("new", "its log")]
        {
            says(&verdict(|status| status.nodes[3].impairments.push(impairment.into())), "DEGRADED", advice);
        }
        let stalled = verdict(|status| {
            kill(status, &[5]);
            status.nodes[3].impairments.push("disk_stalled".into());
        });
        says(&stalled, "DEGRADED: the disk of node 4 hangs", "node 5 (n5:1) does not answer");
    }

    #[test]
    fn it_is_well_only_if_a_node_could_be_stopped() {
        let incomplete: [fn(&mut StatusReply); 4] = [
            |status| status.partitions[0].replicas[1].lag = None,
            |status| status.partitions[0].replicas[1].lag = Some(REPLICA_LAG_MAX + 1),
            |status| status.partitions[0].replicas[1].set_role(Role::Learner),
            |status| status.nodes.truncate(4),
        ];
        for happen in incomplete {
            says(&verdict(happen), "DEGRADED: replicas are catching up for table orders", "stop no node");
        }
        says(&verdict(|status| status.catalog_leader = 0), "DEGRADED: leaders are being elected", "the catalog");
        says(
            &verdict(|status| (status.partitions[0].leader, status.tables[0].status) = (0, "CREATING".into())),
            "WELL",
            "",
        );
    }

    #[test]
    fn what_is_behind_is_named() {
        let function = FailingFunction { function: "bad".into(), table: "orders".into(), ..FailingFunction::default() };
        let failing = verdict(|status| status.failing_functions.push(function));
        says(&failing, "DEGRADED: function bad fails on table orders\n", "`stator logs bad`");
        says(&failing, "DEGRADED: function bad fails on table orders\n", "reserved concurrency");
        let behind = |lag_ms| verdict(|status| status.tables[0].lags_ms.extend([("indexes".to_owned(), lag_ms)]));
        says(&behind(CONSUMER_LAG_MS_MAX), "WELL", "");
        says(&behind(CONSUMER_LAG_MS_MAX + 1), "DEGRADED: changes of table orders wait for indexes", "");
    }
}
