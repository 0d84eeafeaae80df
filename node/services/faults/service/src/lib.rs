//! Fault rules, with which users test their applications against what DynamoDB may do (`docs/design/faults.md`).
//!
//! The rules are in the catalog. Each node counts its own matching requests and chooses the ones to hit. The services
//! that own the requests and the background work inject the faults.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod admin;
mod kind;
mod previous_items;
mod rule;
pub mod state;
#[cfg(test)]
mod tests;

pub use kind::Kind;
pub use previous_items::PreviousItems;

use parking_lot::{Mutex, RwLock};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use state::{FaultRules, StoredRule};
use stator_cluster::Node;
use stator_environment::Environment;
use stator_item::NodeId;
use stator_proto::faults::{Counts, Hit, Report};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio_util::sync::CancellationToken;

/// The number of a rule's latest hits that are listed.
const HITS_MAX: usize = 20;
/// The interval at which a node looks for expired rules, while it has any that are active.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct KindLabel {
    kind: &'static str,
}

stator_environment::metrics! {
    struct Metrics in "stator_faults" {
        rules: Gauge => "Fault rules that this node applies",
        injected: Family<KindLabel, Counter> => "Requests and batches of background work that a fault rule has hit",
    }
}

/// A rule with this node's counts.
struct LocalRule {
    id: u64,
    stored: StoredRule,
    counts: Mutex<Counts>,
    /// Cancelled when the rule expires or is removed.
    ended: CancellationToken,
}

/// The fault rules on one node. A node that does not allow faults has no such value.
pub struct Faults {
    pub environment: Environment,
    pub previous_items: Mutex<PreviousItems>,
    node: NodeId,
    has_rules: AtomicBool,
    rules: RwLock<BTreeMap<u64, Arc<LocalRule>>>,
    metrics: Metrics,
}

/// A rule's decision to hit a request or a batch. Pass it to [`Faults::record`] once the fault has an effect.
pub struct Choice {
    /// Decides the fault's details, such as the items that stay unprocessed. The rule's seed repeats it.
    pub random: u64,
    rule: Arc<LocalRule>,
    /// Taken when the hit is recorded.
    hit: Mutex<Option<Hit>>,
}

impl Choice {
    pub fn selects_table(&self, name: &str) -> bool {
        self.rule.stored.rule.selects_table(name)
    }
}

impl Faults {
    /// Applies the catalog's rules until the node stops.
    pub fn start(node: &Arc<Node>, registry: &mut Registry) -> Arc<Faults> {
        let faults = Arc::new(Faults {
            environment: node.environment().clone(),
            previous_items: Mutex::default(),
            node: node.id(),
            has_rules: AtomicBool::new(false),
            rules: RwLock::default(),
            metrics: Metrics::new(registry),
        });
        node.run("fault rules", faults.clone().follow(node.clone()));
        faults
    }

    /// Returns whether any rule is active. This is all that a request pays while there is none.
    #[inline]
    pub fn has_rules(&self) -> bool {
        self.has_rules.load(Ordering::Relaxed)
    }

    /// Counts a request on `tables` for each matching rule of the kind, and returns the first rule's choice to hit it.
    /// `target` is the operation, or for background work the index, the function or the region.
    pub fn choose(&self, kind: Kind, tables: &[&str], target: &str) -> Option<Choice> {
        let mut choice = None;
        for local in self.rules.read().values().filter(|local| local.is_active(kind)) {
            let rule = &local.stored.rule;
            let table = tables.iter().find(|table| rule.selects_table(table) && rule.selects_target(target));
            let Some(table) = table else { continue };
            let mut counts = local.counts.lock();
            counts.matched += 1;
            if let (None, Some(random)) = (&choice, rule.choose(self.node, counts.matched)) {
                let (node, number, table, target) = (self.node.0, counts.matched, table.to_string(), target.to_owned());
                let hit = Mutex::new(Some(Hit { node, number, table, target, ..Hit::default() }));
                choice = Some(Choice { random, rule: local.clone(), hit });
            }
        }
        choice
    }

    /// Returns the longest delay of the kind's rules for a table, or `None` if there are no such rules. Counts nothing.
    /// Without a `target`, the rules for all targets apply.
    pub fn delay(&self, kind: Kind, table: &str, target: Option<&str>) -> Option<Duration> {
        let rules = self.rules.read();
        let active = rules.values().filter(|local| local.is_active(kind)).map(|local| &local.stored.rule);
        let matching =
            active.filter(|rule| rule.selects_table(table) && target.is_none_or(|it| rule.selects_target(it)));
        matching.map(|rule| Duration::from_millis(rule.delay_ms.unwrap_or(0))).max()
    }

    /// Counts and logs a hit. Only the first call for a choice has an effect. `request_id` is empty for background
    /// work.
    pub fn record(&self, choice: &Choice, request_id: &str) {
        let Some(hit) = choice.hit.lock().take() else { return };
        let (rule, kind) = (choice.rule.id, choice.rule.stored.rule.kind.name());
        let request = Some(request_id).filter(|id| !id.is_empty());
        tracing::warn!(
            rule,
            kind,
            table = hit.table,
            hit = hit.target,
            number = hit.number,
            request,
            "injected a fault"
        );
        self.metrics.injected.get_or_create(&KindLabel { kind }).inc();
        let mut counts = choice.rule.counts.lock();
        counts.injected += 1;
        if counts.hits.len() == HITS_MAX {
            counts.hits.remove(0);
        }
        counts.hits.push(Hit { at_ms: self.environment.clock.wall_ms(), request_id: request_id.to_owned(), ..hit });
    }

    /// Records a hit and waits for its rule's delay, or until the rule ends.
    pub async fn wait(&self, choice: &Choice, request_id: &str) {
        self.record(choice, request_id);
        let delay = Duration::from_millis(choice.rule.stored.rule.delay_ms.unwrap_or(0));
        self.environment.timeout(delay, choice.rule.ended.cancelled()).await;
    }

    async fn follow(self: Arc<Faults>, node: Arc<Node>) {
        let mut changes = node.catalog_changes();
        loop {
            self.update(&node);
            let changed = if self.has_rules() {
                self.environment.timeout(EXPIRY_INTERVAL, changes.changed()).await
            } else {
                Some(changes.changed().await)
            };
            if let Some(Err(_)) = changed {
                return;
            }
        }
    }

    /// Adopts the rules in the node's copy of the catalog, and ends the others and the expired ones.
    fn update(&self, node: &Node) {
        // Read the catalog under the lock, so that a concurrent call cannot restore older rules.
        let mut rules = self.rules.write();
        let (catalog, now_ms) = (node.catalog(), self.environment.clock.wall_ms());
        let stored = &catalog.section::<FaultRules>().by_id;
        rules.retain(|id, local| {
            let is_stored = stored.get(id) == Some(&local.stored);
            if !is_stored {
                local.ended.cancel();
            }
            is_stored
        });
        for (&id, stored) in stored {
            let new = || LocalRule { id, stored: stored.clone(), counts: Mutex::default(), ended: Default::default() };
            let local = rules.entry(id).or_insert_with(|| Arc::new(new()));
            if stored.expires_ms <= now_ms {
                local.ended.cancel();
            }
        }
        let active = rules.values().filter(|local| !local.ended.is_cancelled()).count();
        self.metrics.rules.set(active as i64);
        self.has_rules.store(active > 0, Ordering::Relaxed);
        let now = if active > 0 { self.environment.clock.elapsed() } else { Duration::MAX };
        self.previous_items.lock().remove_expired(now);
    }

    fn report(&self) -> Report {
        let counts = self.rules.read().values().map(|local| (local.id, local.counts.lock().clone())).collect();
        Report { is_enabled: true, counts }
    }
}

impl LocalRule {
    fn is_active(&self, kind: Kind) -> bool {
        self.stored.rule.kind == kind && !self.ended.is_cancelled()
    }
}
