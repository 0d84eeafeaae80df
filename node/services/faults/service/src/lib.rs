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
use rule::Rule;
use state::FaultRules;
use stator_cluster::Node;
use stator_environment::{Environment, FairPool, Holder};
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
/// The memory of the requests that a node delays. It is less than half of a node's smallest budget for requests.
const DELAYED_BYTES_MAX: usize = 32 << 20;
/// What a delayed request counts at least, so that these take at most a quarter of the gateway's 4,096 slots.
const DELAYED_REQUEST_BYTES_MIN: usize = DELAYED_BYTES_MAX / 1_024;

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
    rule: Rule,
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
    /// The memory of the delayed requests, by rule.
    delayed: FairPool,
    metrics: Metrics,
}

/// A rule's decision to hit a request or a batch. Pass it to [`Faults::record`] once the fault has an effect.
pub struct Choice {
    /// Decides the fault's details, such as the items that stay unprocessed. The rule's seed repeats it.
    pub random: u64,
    local: Arc<LocalRule>,
    /// Taken when the hit is recorded.
    hit: Mutex<Option<Hit>>,
}

impl Choice {
    pub fn selects_table(&self, name: &str) -> bool {
        self.local.rule.selects_table(name)
    }

    pub fn is_recorded(&self) -> bool {
        self.hit.lock().is_none()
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
            delayed: FairPool::new(DELAYED_BYTES_MAX),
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

    /// Counts a request on `tables` for each matching rule of the kind, and returns the choices to hit it.
    /// `target` is the operation, or for background work the index, the function or the region.
    pub fn choose_all(&self, kind: Kind, tables: &[&str], target: &str) -> Vec<Choice> {
        let mut choices = Vec::new();
        for local in self.rules.read().values().filter(|local| local.is_active(kind)) {
            let rule = &local.rule;
            let table = tables.iter().find(|table| rule.selects_table(table) && rule.selects_target(target));
            let Some(table) = table else { continue };
            let mut counts = local.counts.lock();
            counts.matched += 1;
            if let Some(random) = rule.choose(self.node, counts.matched) {
                let (node, number, table, target) = (self.node.0, counts.matched, table.to_string(), target.to_owned());
                let hit = Mutex::new(Some(Hit { node, number, table, target, ..Hit::default() }));
                choices.push(Choice { random, local: local.clone(), hit });
            }
        }
        choices
    }

    /// Like [`choose_all`](Faults::choose_all), but returns only the oldest rule's choice.
    pub fn choose(&self, kind: Kind, tables: &[&str], target: &str) -> Option<Choice> {
        self.choose_all(kind, tables, target).into_iter().next()
    }

    /// Returns the longest delay of the kind's rules for a table, or `None` if there are no such rules. Counts nothing.
    /// Without a `target`, the rules for all targets apply.
    pub fn delay(&self, kind: Kind, table: &str, target: Option<&str>) -> Option<Duration> {
        let rules = self.rules.read();
        let active = rules.values().filter(|local| local.is_active(kind)).map(|local| &local.rule);
        let matching =
            active.filter(|rule| rule.selects_table(table) && target.is_none_or(|it| rule.selects_target(it)));
        matching.map(|rule| Duration::from_millis(rule.delay_ms.unwrap_or(0))).max()
    }

    /// Counts and logs a hit. Only the first call for a choice has an effect. `request_id` is empty for background
    /// work.
    pub fn record(&self, choice: &Choice, request_id: &str) {
        let Some(hit) = choice.hit.lock().take() else { return };
        let (rule, kind) = (choice.local.id, choice.local.rule.kind.name());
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
        let mut counts = choice.local.counts.lock();
        counts.injected += 1;
        if counts.hits.len() == HITS_MAX {
            counts.hits.remove(0);
        }
        counts.hits.push(Hit { at_ms: self.environment.clock.wall_ms(), request_id: request_id.to_owned(), ..hit });
    }

    /// Records a hit and waits for its rule's delay, or until the rule ends.
    pub async fn wait(&self, choice: &Choice, request_id: &str) {
        self.record(choice, request_id);
        let delay = Duration::from_millis(choice.local.rule.delay_ms.unwrap_or(0));
        self.environment.timeout(delay, choice.local.ended.cancelled()).await;
    }

    /// Like [`wait`](Faults::wait), for a request that holds `bytes` of memory meanwhile. Does nothing if the rule's
    /// delayed requests would then hold more than their share, because other tables need that memory.
    pub async fn delay_request(&self, choice: &Choice, request_id: &str, bytes: usize) {
        // The pool would count a larger amount as half of its capacity.
        if bytes <= DELAYED_BYTES_MAX / 2
            && let Some(_share) =
                self.delayed.try_take(Holder::of(&choice.local.id), bytes.max(DELAYED_REQUEST_BYTES_MIN))
        {
            self.wait(choice, request_id).await;
        }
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
            let is_stored = stored.get(id).is_some_and(|stored| stored.rule == local.rule);
            if !is_stored {
                local.ended.cancel();
            }
            is_stored
        });
        for (&id, stored) in stored {
            let new = |counts| Arc::new(LocalRule { id, rule: stored.rule.clone(), counts, ended: Default::default() });
            let local = rules.entry(id).or_insert_with(|| new(Mutex::default()));
            if stored.expires_ms <= now_ms {
                local.ended.cancel();
            } else if local.ended.is_cancelled() {
                // The rule was renewed after it had expired.
                let counts = local.counts.lock().clone();
                *local = new(Mutex::new(counts));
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
        self.rule.kind == kind && !self.ended.is_cancelled()
    }
}
