//! The catalog's section with the fault rules, through which a rule reaches every node.

use crate::rule::Rule;
use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::{
    Catalog, CatalogRefusal, Outcome, Stamp,
    section::{self, Backup, Event, ListedResource, Section, Unused},
};
use std::collections::BTreeMap;

/// The most rules that a cluster can have.
pub const RULES_MAX: usize = 100;
/// An expired rule stays listed with its counts for at least this time, unless new rules need its place.
const EXPIRED_RETENTION_MS: u64 = 3_600_000;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct StoredRule {
    pub rule: Rule,
    /// In milliseconds since 1970.
    pub expires_ms: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FaultRules {
    pub by_id: BTreeMap<u64, StoredRule>,
    last_id: u64,
}

stator_format::first_version!(1, FaultRules => "catalog's fault rules");

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum RuleChange {
    Add(Vec<Rule>),
    Remove(Vec<u64>),
    /// Starts the lifetimes of the rules again.
    Renew(Vec<u64>),
}

impl FaultRules {
    fn add(&mut self, rules: Vec<Rule>, now_ms: u64) -> Vec<u64> {
        let retention_ms = if self.by_id.len() + rules.len() > RULES_MAX { 0 } else { EXPIRED_RETENTION_MS };
        self.by_id.retain(|_, stored| stored.expires_ms.saturating_add(retention_ms) > now_ms);
        let add = |rule: Rule| {
            self.last_id += 1;
            self.by_id.insert(self.last_id, StoredRule { expires_ms: now_ms.saturating_add(rule.lifetime_ms), rule });
            self.last_id
        };
        rules.into_iter().map(add).collect()
    }

    pub fn unexpired(&self, now_ms: u64) -> impl Iterator<Item = (&u64, &StoredRule)> {
        self.by_id.iter().filter(move |(_, stored)| stored.expires_ms > now_ms)
    }
}

impl Section for FaultRules {
    const NUMBER: u8 = 180;
    const BACKUP: Backup = Backup::Excluded("a restored cluster must not inject the faults of a test");
    type Change = RuleChange;
    /// The ids of the added rules.
    type Outcome = Vec<u64>;
    type Refusal = Unused;

    fn apply(change: RuleChange, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let known = catalog.section::<FaultRules>();
        match change {
            RuleChange::Add(rules) if known.unexpired(at.now_ms).count() + rules.len() > RULES_MAX => {
                Err(CatalogRefusal::LimitExceeded(format!(
                    "a cluster can have at most {RULES_MAX} fault rules: remove some with `stator faults clear`"
                )))
            }
            RuleChange::Add(rules) => {
                Ok(Outcome::of::<FaultRules>(catalog.section_mut::<FaultRules>().add(rules, at.now_ms)))
            }
            RuleChange::Remove(ids) | RuleChange::Renew(ids) if !ids.iter().any(|id| known.by_id.contains_key(id)) => {
                Ok(Outcome::Unchanged)
            }
            RuleChange::Renew(ids) => {
                let all = catalog.section_mut::<FaultRules>().by_id.iter_mut();
                for (_, stored) in all.filter(|(id, _)| ids.contains(id)) {
                    stored.expires_ms = at.now_ms.saturating_add(stored.rule.lifetime_ms);
                }
                Ok(Outcome::Done)
            }
            RuleChange::Remove(ids) => {
                catalog.section_mut::<FaultRules>().by_id.retain(|id, _| !ids.contains(id));
                Ok(Outcome::Done)
            }
        }
    }

    fn resources(&self, _: &Owner) -> Vec<ListedResource> {
        Vec::new()
    }

    fn on_event(catalog: &mut Catalog, event: Event<'_>) {
        if let Event::Cloned(_) = event {
            catalog.section_mut::<FaultRules>().by_id.clear();
        }
    }

    stator_catalog::section_vtable!();
}

/// Enables this process to decode the section. Idempotent.
pub fn register() {
    section::register::<FaultRules>();
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::section::StoredResources;
    use stator_proto::faults as proto;

    fn add(catalog: &mut Catalog, count: usize, now_ms: u64) -> Option<Vec<u64>> {
        let given = proto::Rule { kind: "latency".to_owned(), lifetime_ms: Some(10), ..proto::Rule::default() };
        let change = RuleChange::Add(vec![Rule::parse(&given, 0).unwrap(); count]);
        FaultRules::apply(change, catalog, &Stamp { now_ms }).ok()?.get::<FaultRules>().cloned()
    }

    fn ids(catalog: &Catalog) -> Vec<u64> {
        catalog.section::<FaultRules>().by_id.keys().copied().collect()
    }

    #[test]
    fn add_beyond_the_limit_is_refused_until_rules_expire() {
        let mut catalog = Catalog::default();
        assert!(add(&mut catalog, RULES_MAX, 0).is_some());
        assert_eq!(add(&mut catalog, 1, 9), None);
        assert_eq!(add(&mut catalog, 1, 10), Some(vec![101]));
        assert_eq!(ids(&catalog), [101]);
    }

    #[test]
    fn expired_rule_stays_listed_for_an_hour_and_its_id_is_not_reused() {
        let mut catalog = Catalog::default();
        add(&mut catalog, 1, 0);
        add(&mut catalog, 1, 100);
        assert_eq!(ids(&catalog), [1, 2]);
        FaultRules::apply(RuleChange::Remove(vec![2]), &mut catalog, &Stamp { now_ms: 100 }).unwrap();
        add(&mut catalog, 1, EXPIRED_RETENTION_MS + 10);
        assert_eq!(ids(&catalog), [3]);
    }

    #[test]
    fn rules_enter_neither_a_cluster_backup_nor_a_clone() {
        let mut catalog = Catalog::default();
        add(&mut catalog, 1, 0);
        assert_eq!(StoredResources::capture(&catalog), StoredResources::default());
        FaultRules::on_event(&mut catalog, Event::Cloned(&Stamp { now_ms: 1 }));
        assert!(ids(&catalog).is_empty());
    }
}
