//! The sets of rules of `stator faults run`.

use clap::ValueEnum;
use stator_faults_service::Kind;
use stator_proto::faults::Rule;

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Preset {
    /// Throttling, internal errors and lost replies
    Retries,
    /// Unprocessed items in batches
    Batches,
    /// Short and empty pages
    Pages,
    /// Transactions that a conflict cancels
    Conflicts,
    /// Stale reads and lagging global indexes
    Consistency,
    /// Repeated batches of stream records
    Triggers,
    /// Slow requests
    Latency,
    /// All of these
    All,
}

/// The errors are rare enough that an SDK with three attempts seldom gives up.
const RULES: [(Preset, Kind, f64); 11] = [
    (Preset::Retries, Kind::Throttling, 0.03),
    (Preset::Retries, Kind::InternalError, 0.02),
    (Preset::Retries, Kind::LostReply, 0.1),
    (Preset::Batches, Kind::Unprocessed, 0.5),
    (Preset::Pages, Kind::ShortPage, 0.5),
    (Preset::Pages, Kind::EmptyPage, 0.3),
    (Preset::Conflicts, Kind::Conflict, 0.05),
    (Preset::Consistency, Kind::StaleRead, 0.5),
    (Preset::Consistency, Kind::IndexLag, 1.0),
    (Preset::Triggers, Kind::RepeatedBatch, 0.5),
    (Preset::Latency, Kind::Latency, 0.05),
];

/// The operations that a preset's conflicts hit. A single write conflicts only with a transaction, so in an application
/// without transactions it never does.
const TRANSACTIONS: [&str; 3] = ["TransactGetItems", "TransactWriteItems", "ExecuteTransaction"];

/// Returns the rules of the presets. They take their table, seed and lifetime from `shared`.
pub fn rules(presets: &[Preset], shared: &Rule) -> Vec<Rule> {
    let chosen = RULES.iter().filter(|(preset, ..)| presets.contains(preset) || presets.contains(&Preset::All));
    let rule = |&(_, kind, probability): &(Preset, Kind, f64)| Rule {
        kind: kind.name().to_owned(),
        operations: if kind == Kind::Conflict { TRANSACTIONS.map(str::to_owned).into() } else { Vec::new() },
        probability: Some(probability),
        ..shared.clone()
    };
    chosen.map(rule).collect()
}
