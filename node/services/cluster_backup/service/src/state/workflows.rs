//! The state machines and activities of Step Functions in a snapshot. Executions are not backed up.

use crate::state::events::Step;
use serde::{Deserialize, Serialize};
use stator_catalog::Catalog;
use stator_step_functions_model::state::{Activity, Machine, WorkflowChange, Workflows};
use std::sync::Arc;

/// The state machines and activities of a cluster.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct WorkflowResources {
    /// The state machines, with their current definitions.
    pub machines: Vec<Arc<Machine>>,
    /// The activities, without their tasks.
    pub activities: Vec<Arc<Activity>>,
}

impl WorkflowResources {
    pub(crate) fn capture(catalog: &Catalog) -> WorkflowResources {
        let Workflows { machines, activities, .. } = catalog.section::<Workflows>();
        WorkflowResources {
            machines: machines.values().cloned().collect(),
            activities: activities.values().cloned().collect(),
        }
    }

    /// Returns whether there are no state machines and no activities.
    pub fn is_empty(&self) -> bool {
        self.machines.is_empty() && self.activities.is_empty()
    }

    /// Returns how many of the snapshot's state machines and activities, in this order, the catalog has.
    pub fn restored_counts(&self, catalog: &Catalog) -> (usize, usize) {
        let Workflows { machines, activities, .. } = catalog.section::<Workflows>();
        let has_machine = |it: &&Arc<Machine>| machines.get(&it.name).is_some_and(|m| m.created_ms == it.created_ms);
        let has_activity =
            |it: &&Arc<Activity>| activities.get(&it.name).is_some_and(|a| a.created_ms == it.created_ms);
        (self.machines.iter().filter(has_machine).count(), self.activities.iter().filter(has_activity).count())
    }

    /// Returns a step for each resource that the catalog lacks, so that an interrupted restore can continue. A restore
    /// keeps the creation time, so a resource with the same name and another time is a client's.
    pub fn steps(&self, catalog: &Catalog) -> Vec<Step> {
        let (section, mut steps) = (catalog.section::<Workflows>(), Vec::new());
        for activity in &self.activities {
            let known_ms = section.activities.get(&activity.name).map(|known| known.created_ms);
            if known_ms != Some(activity.created_ms) {
                let change = known_ms.is_none().then(|| WorkflowChange::RestoreActivity(activity.clone()).into());
                steps.push(Step { resource: format!("activity {}", activity.name), change });
            }
        }
        for machine in &self.machines {
            let known_ms = section.machines.get(&machine.name).map(|known| known.created_ms);
            if known_ms != Some(machine.created_ms) {
                let change = known_ms.is_none().then(|| WorkflowChange::RestoreMachine(machine.clone()).into());
                steps.push(Step { resource: format!("state machine {}", machine.name), change });
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Snapshot, check_empty};
    use stator_catalog::testing;
    use stator_step_functions_model::state::{Configuration, DefinitionText, Logging, Tags};

    /// Returns a cluster in which a state machine and an activity were created at each of the times.
    fn cluster(times_ms: &[u64]) -> Catalog {
        let mut catalog = testing::cluster(1);
        for &now_ms in times_ms {
            let (definition, logging) = (DefinitionText::new("{}"), Logging::default());
            let configuration = Configuration { definition, role_arn: "r".into(), logging, is_tracing_enabled: true };
            let tags = Tags::from([("team".into(), "shop".into())]);
            for change in [
                WorkflowChange::CreateActivity { name: "a".into(), tags: tags.clone() },
                WorkflowChange::CreateMachine { name: "m".into(), is_express: true, configuration, tags },
            ] {
                testing::step_at(&mut catalog, change, now_ms).expect("the change is valid");
            }
        }
        catalog
    }

    #[test]
    fn restore_adds_each_resource_once_and_reports_those_of_a_client() {
        let snapshot = Snapshot::decode(&Snapshot::capture(&cluster(&[7])).encode()).expect("the snapshot is readable");
        let mut catalog = cluster(&[]);
        for step in snapshot.workflows.steps(&catalog) {
            testing::step_at(&mut catalog, step.change.expect("no conflict"), 7).expect("the change is valid");
        }
        assert_eq!(WorkflowResources::capture(&catalog), snapshot.workflows);
        assert!(snapshot.workflows.steps(&catalog).is_empty() && check_empty(&catalog).is_err());
        assert_eq!(snapshot.workflows.restored_counts(&catalog), (1, 1));
        assert_eq!(snapshot.workflows.restored_counts(&cluster(&[9])), (0, 0));
        let conflicts = snapshot.workflows.steps(&cluster(&[9]));
        assert_eq!(conflicts.iter().map(|step| step.change.is_none()).collect::<Vec<_>>(), [true, true]);
    }
}
