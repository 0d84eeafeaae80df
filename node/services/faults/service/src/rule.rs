//! A fault rule: its validation, the requests that it selects, and its choices.

use crate::Kind;
use serde::{Deserialize, Serialize};
use stator_catalog::SystemTable;
use stator_cluster::admin::text;
use stator_item::NodeId;
use stator_proto::faults as proto;
use xxhash_rust::xxh3::xxh3_64;

const DEFAULT_LIFETIME_MS: u64 = 10 * 60_000;
/// DynamoDB's limit for the name of a table. It also applies to the name of a region here.
const NAME_BYTES_MAX: usize = 255;

/// Which of a rule's matching requests are hit.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Frequency {
    Probability(f64),
    Nth(u64),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Rule {
    pub kind: Kind,
    /// A name, or a prefix followed by `*`.
    pub table: String,
    /// Empty for all operations of the kind.
    pub operations: Vec<String>,
    pub region: Option<String>,
    pub frequency: Frequency,
    pub delay_ms: Option<u64>,
    pub seed: u64,
    pub lifetime_ms: u64,
}

fn is_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
}

fn operations(kind: Kind, given: &[String]) -> Result<Vec<String>, String> {
    let (name, known) = (kind.name(), kind.operations());
    match given.iter().find(|operation| !known.contains(&operation.as_str())) {
        Some(_) if known.is_empty() => Err(format!("{name} hits background work, so it takes no operation")),
        Some(other) => Err(format!("{name} cannot hit {other:?}: choose from {}", known.join(", "))),
        None => Ok(known.iter().map(ToString::to_string).filter(|operation| given.contains(operation)).collect()),
    }
}

fn frequency(kind: Kind, given: &proto::Rule) -> Result<Frequency, &'static str> {
    match (given.probability, given.nth) {
        (None, None) => Ok(Frequency::Probability(1.0)),
        _ if kind == Kind::PausedReplication => {
            Err("paused-replication lasts as long as its rule, so it takes no probability and no n-th request")
        }
        (Some(_), Some(_)) => Err("a rule has a probability or an n-th request, but not both"),
        (Some(probability), None) if probability > 0.0 && probability <= 1.0 => Ok(Frequency::Probability(probability)),
        (Some(_), None) => Err("the probability must be above 0 and at most 1, such as 0.1"),
        (None, Some(0)) => Err("requests are counted from 1"),
        (None, Some(nth)) => Ok(Frequency::Nth(nth)),
    }
}

fn delay_ms(kind: Kind, given: Option<u64>) -> Result<Option<u64>, String> {
    match (kind.delays_ms(), given) {
        (None, Some(_)) => Err(format!("{} takes no delay", kind.name())),
        (Some((_, max)), Some(ms)) if !(1..=max).contains(&ms) => {
            Err(format!("the delay of {} must be from 1 ms to {}", kind.name(), text::duration(max)))
        }
        (delays, _) => Ok(given.or(delays.map(|(default, _)| default))),
    }
}

impl Rule {
    /// Validates a rule of an admin call, and fills in its defaults. The error is a message for the user.
    pub fn parse(given: &proto::Rule, default_seed: u64) -> Result<Rule, String> {
        let Some(kind) = Kind::ALL.into_iter().find(|kind| kind.name() == given.kind) else {
            return Err(format!("unknown kind of fault: choose from {}", Kind::ALL.map(Kind::name).join(", ")));
        };
        if !is_name(given.table.strip_suffix('*').unwrap_or(&given.table)) {
            return Err("the table must be a table's name, or the start of a name followed by *".to_owned());
        }
        if !given.region.is_empty() && kind != Kind::PausedReplication {
            return Err(format!("{} takes no region: add the rule in the region that it should hit", kind.name()));
        }
        if !is_name(&given.region) {
            return Err("the region must be a name from `stator regions list`".to_owned());
        }
        let (lifetime_ms, lifetime_ms_max) = (given.lifetime_ms.unwrap_or(DEFAULT_LIFETIME_MS), kind.lifetime_ms_max());
        if !(1..=lifetime_ms_max).contains(&lifetime_ms) {
            let max = text::duration(lifetime_ms_max);
            return Err(format!("a rule for {} must last from 1 ms to {max}", kind.name()));
        }
        Ok(Rule {
            kind,
            table: if given.table.is_empty() { "*".to_owned() } else { given.table.clone() },
            operations: operations(kind, &given.operations)?,
            region: Some(given.region.clone()).filter(|region| !region.is_empty()),
            frequency: frequency(kind, given)?,
            delay_ms: delay_ms(kind, given.delay_ms)?,
            seed: given.seed.unwrap_or(default_seed),
            lifetime_ms,
        })
    }

    pub fn to_proto(&self) -> proto::Rule {
        let (probability, nth) = match self.frequency {
            _ if self.kind == Kind::PausedReplication => (None, None),
            Frequency::Probability(probability) => (Some(probability), None),
            Frequency::Nth(nth) => (None, Some(nth)),
        };
        proto::Rule {
            kind: self.kind.name().to_owned(),
            table: self.table.clone(),
            operations: self.operations.clone(),
            probability,
            nth,
            delay_ms: self.delay_ms,
            region: self.region.clone().unwrap_or_default(),
            seed: Some(self.seed),
            lifetime_ms: Some(self.lifetime_ms),
        }
    }

    /// Returns the rule without its kind, such as "table orders, PutItem, probability 0.1".
    pub fn describe(&self) -> String {
        let table = if self.table == "*" { "all tables".to_owned() } else { format!("table {}", self.table) };
        let frequency = match self.frequency {
            Frequency::Probability(probability) => (probability < 1.0).then(|| format!("probability {probability}")),
            Frequency::Nth(nth) => Some(format!("only match {nth}")),
        };
        let region = self.region.as_ref().map(|region| format!("to region {region}"));
        let delay = self.delay_ms.map(|ms| format!("delay {ms} ms"));
        let parts = [table].into_iter().chain(self.operations.iter().cloned()).chain(region).chain(frequency);
        parts.chain(delay).collect::<Vec<_>>().join(", ")
    }

    pub fn selects_table(&self, name: &str) -> bool {
        let is_selected = self.table.strip_suffix('*').map_or(name == self.table, |prefix| name.starts_with(prefix));
        is_selected && !SystemTable::is_name(name)
    }

    /// Returns whether the rule applies to an operation, or for background work to an index, a function or a region.
    pub fn selects_target(&self, target: &str) -> bool {
        match (self.kind.operations(), &self.operations[..]) {
            ([], _) => self.region.as_ref().is_none_or(|region| region == target),
            (all, []) => all.contains(&target),
            (_, chosen) => chosen.iter().any(|operation| operation == target),
        }
    }

    /// Returns a random number for the fault's details if the node's matching request `number` is hit.
    ///
    /// The node is part of the choice, or a retry on the next node would meet the same fault. The kind is part of it,
    /// so that rules with one seed are independent.
    pub fn choose(&self, node: NodeId, number: u64) -> Option<u64> {
        let random = xxh3_64([self.seed, self.kind as u64, node.0, number].map(u64::to_le_bytes).as_flattened());
        let is_hit = match self.frequency {
            Frequency::Probability(probability) => ((random >> 11) as f64) < probability * (1u64 << 53) as f64,
            Frequency::Nth(nth) => number == nth,
        };
        is_hit.then(|| xxh3_64(&random.to_le_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(kind: &str) -> proto::Rule {
        proto::Rule { kind: kind.to_owned(), ..proto::Rule::default() }
    }

    #[test]
    fn parse_refuses_what_dynamodb_never_does_and_values_out_of_range() {
        let cases = [
            (given("fire"), "choose from throttling"),
            (proto::Rule { operations: vec!["PutItem".into()], ..given("unprocessed") }, "cannot hit \"PutItem\""),
            (proto::Rule { operations: vec!["GetItem".into()], ..given("lost-reply") }, "cannot hit"),
            (proto::Rule { operations: vec!["TransactGetItems".into()], ..given("stale-read") }, "cannot hit"),
            (proto::Rule { operations: vec!["Query".into()], ..given("index-lag") }, "takes no operation"),
            (proto::Rule { table: "stator:usage".into(), ..given("throttling") }, "the table must"),
            (proto::Rule { table: "a*b".into(), ..given("throttling") }, "the table must"),
            (proto::Rule { region: "eu".into(), ..given("throttling") }, "takes no region"),
            (proto::Rule { probability: Some(f64::NAN), ..given("throttling") }, "above 0"),
            (proto::Rule { probability: Some(1.5), ..given("throttling") }, "at most 1"),
            (proto::Rule { probability: Some(0.5), nth: Some(1), ..given("throttling") }, "not both"),
            (proto::Rule { nth: Some(0), ..given("throttling") }, "from 1"),
            (proto::Rule { nth: Some(1), ..given("paused-replication") }, "as long as its rule"),
            (proto::Rule { delay_ms: Some(1), ..given("conflict") }, "takes no delay"),
            (proto::Rule { delay_ms: Some(4_001), ..given("stale-read") }, "to 4s"),
            (proto::Rule { lifetime_ms: Some(u64::MAX), ..given("latency") }, "to 1d"),
            (proto::Rule { lifetime_ms: Some(3_600_000), ..given("paused-replication") }, "to 30m"),
        ];
        for (rule, expected) in cases {
            let error = Rule::parse(&rule, 0).unwrap_err();
            assert!(error.contains(expected), "{rule:?}: {error}");
        }
    }

    #[test]
    fn listed_rule_of_each_kind_parses_to_the_same_rule() {
        for kind in Kind::ALL {
            let rule = Rule::parse(&given(kind.name()), 7).unwrap();
            assert_eq!((rule.kind, rule.seed, rule.lifetime_ms), (kind, 7, DEFAULT_LIFETIME_MS));
            assert_eq!(Rule::parse(&rule.to_proto(), 8), Ok(rule));
        }
    }

    #[test]
    fn rule_selects_tables_by_name_or_prefix_and_never_a_system_table() {
        let selects = |table: &str, name| {
            Rule::parse(&proto::Rule { table: table.to_owned(), ..given("latency") }, 0).unwrap().selects_table(name)
        };
        assert!(selects("", "orders") && selects("orders", "orders") && selects("ord*", "orders"));
        assert!(!selects("order", "orders") && !selects("", "stator:usage") && !selects("stator*", "stator:usage"));
    }

    #[test]
    fn choices_follow_the_probability_and_depend_on_the_seed_the_kind_and_the_node() {
        let hits = |kind, seed, node| -> Vec<u64> {
            let rule = Rule::parse(&proto::Rule { probability: Some(0.1), ..given(kind) }, seed).unwrap();
            (1..=10_000).filter(|number| rule.choose(NodeId(node), *number).is_some()).collect()
        };
        let first = hits("throttling", 1, 1);
        assert!((900..1_100).contains(&first.len()), "{}", first.len());
        assert_eq!(first, hits("throttling", 1, 1));
        for other in [hits("throttling", 2, 1), hits("conflict", 1, 1), hits("throttling", 1, 2)] {
            assert_ne!(first, other);
        }
    }
}
