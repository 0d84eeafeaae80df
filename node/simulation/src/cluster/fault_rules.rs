//! Adds the rules of `stator faults` to a simulated cluster.

use super::Cluster;
use crate::{
    client::{POLL_INTERVAL, POLLS_MAX},
    faults::heal,
};
use stator_proto::faults::{AddFaultsRequest, Rule, faults_server::Faults};
use std::sync::{Arc, atomic::Ordering};
use tokio::time::sleep;

impl Cluster {
    /// Restarts all nodes as with `--allow-faults`, and adds the rules once all are up again.
    pub(crate) async fn restart_with_fault_rules(self: &Arc<Cluster>, rules: Vec<Rule>) -> Result<(), String> {
        self.world.allows_faults.store(true, Ordering::Relaxed);
        self.nodes().into_iter().for_each(|node| self.kill(node));
        heal(self);
        for _ in 0..POLLS_MAX {
            sleep(POLL_INTERVAL).await;
            let all: Option<Vec<_>> = self.nodes().into_iter().map(|id| self.started(id)?.fault_calls).collect();
            let Some(calls) = all.as_ref().and_then(|all| all.first()) else { continue };
            let request = tonic::Request::new(AddFaultsRequest { rules, renewed_ids: Vec::new() });
            return calls.add_faults(request).await.map(drop).map_err(|status| status.to_string());
        }
        Err("the nodes did not start again".to_owned())
    }
}
