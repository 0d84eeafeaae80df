//! Limits concurrent function executions. Each node enforces its share of the cluster-wide limits, rounded up.
//! A function without a reservation takes at most half of what the others have left, as in every shared pool.

use parking_lot::Mutex;
use stator_catalog::Catalog;
use stator_environment::fair_pool::leaves_room;
use stator_lambda_model::{
    api::ThrottleReason,
    state::{CONCURRENCY_MAX, Function, FunctionId, LambdaCatalog},
};
use std::{collections::BTreeMap, sync::Arc};

#[derive(Default)]
struct ExecutionCounts {
    /// The number of running executions of each function.
    by_function: BTreeMap<FunctionId, u32>,
    /// The total number of running executions of functions without reserved concurrency.
    unreserved: u32,
}

/// Counts the function executions that are running on this node.
#[derive(Clone, Default)]
pub(crate) struct Concurrency(Arc<Mutex<ExecutionCounts>>);

/// A guard that counts one running execution until it is dropped.
pub(crate) struct Execution {
    concurrency: Concurrency,
    function: FunctionId,
    is_reserved: bool,
}

impl Concurrency {
    /// Registers a new execution of the function, or returns the concurrency limit that it would exceed.
    pub fn try_acquire(&self, function: &Function, catalog: &Catalog) -> Result<Execution, ThrottleReason> {
        let nodes = u32::try_from(catalog.joined_nodes().count().max(1)).unwrap_or(u32::MAX);
        let mut running = self.0.lock();
        let of_function = running.by_function.get(&function.id).copied().unwrap_or_default();
        let is_reserved = match function.reserved_concurrency {
            Some(reserved) if of_function >= reserved.div_ceil(nodes) => return Err(ThrottleReason::Reserved),
            Some(_) => true,
            None => {
                let reserved = catalog.functions().iter().filter_map(|function| function.reserved_concurrency);
                let left = CONCURRENCY_MAX.saturating_sub(reserved.fold(0, u32::saturating_add));
                if !leaves_room(of_function.into(), running.unreserved.into(), left.div_ceil(nodes).into()) {
                    return Err(ThrottleReason::Region);
                }
                running.unreserved += 1;
                false
            }
        };
        running.by_function.insert(function.id, of_function + 1);
        Ok(Execution { concurrency: self.clone(), function: function.id, is_reserved })
    }
}

impl Drop for Execution {
    fn drop(&mut self) {
        let mut running = self.concurrency.0.lock();
        if !self.is_reserved {
            running.unreserved = running.unreserved.saturating_sub(1);
        }
        let left = running.by_function.get(&self.function).copied().unwrap_or_default().saturating_sub(1);
        match left {
            0 => running.by_function.remove(&self.function),
            left => running.by_function.insert(self.function, left),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::{Change, ClusterIdentity, NodeInfo, Secret, Stamp};
    use stator_lambda_model::state::{
        FunctionChange, FunctionChangeKind, FunctionCode, FunctionConfiguration, FunctionSpec, UploadedCode,
    };

    /// Builds the catalog of a cluster with `nodes` nodes and two functions: `f` has a reserved concurrency of
    /// `reserved`, and `g` has none.
    fn cluster(nodes: u64, reserved: u32) -> Catalog {
        let mut catalog = Catalog::default();
        let node = |number: u64| NodeInfo {
            directory: u128::from(number),
            start_counter: 1,
            format: 1,
            ..NodeInfo::default()
        };
        let identity = ClusterIdentity {
            cluster_id: 7,
            region: "us-east-1".into(),
            account_id: "000000000000".into(),
            authority: Secret(bytes::Bytes::new()),
        };
        let mut changes = vec![Change::InitCluster { identity, node: node(1) }];
        changes.extend((2..=nodes).map(|number| Change::AddNode { node: node(number), token: None }));
        let change = |name: &str, kind| {
            Change::from(FunctionChange { function: name.into(), kind, revision: 0, expected_revision: None })
        };
        for name in ["f", "g"] {
            let configuration = FunctionConfiguration::new("python3.12", "", "app.handle");
            let spec = FunctionSpec { name: name.into(), configuration, is_arm: false, tags: BTreeMap::new() };
            let code = UploadedCode { code: FunctionCode { sha256: [0; 32], bytes: 1 }, uploaded_ms: 0 };
            let (spec, publish) = (Box::new(spec), false);
            changes.push(change(name, FunctionChangeKind::Create { spec, code, publish, code_bytes_max: None }));
        }
        changes.push(change("f", FunctionChangeKind::ReserveConcurrency(Some(reserved))));
        for change in changes {
            catalog.step(change, &Stamp { now_ms: 0 }).expect("the catalog must accept the change");
        }
        catalog
    }

    #[test]
    fn node_enforces_its_share_of_the_concurrency_limits() {
        for (nodes, reserved, share) in [(1, 2, 2), (3, 2, 1), (3, 7, 3), (1, 0, 0)] {
            let catalog = cluster(nodes, reserved);
            let (f, g) = (catalog.functions().get("f").expect("made"), catalog.functions().get("g").expect("made"));
            let concurrency = Concurrency::default();
            let running: Vec<Execution> =
                (0..share).filter_map(|_| concurrency.try_acquire(f, &catalog).ok()).collect();
            assert_eq!(running.len(), share, "{nodes} nodes, {reserved} reserved");
            assert_eq!(concurrency.try_acquire(f, &catalog).err(), Some(ThrottleReason::Reserved));
            drop(running);
            assert_eq!(
                concurrency.try_acquire(f, &catalog).is_ok(),
                share > 0,
                "finished executions must free their concurrency"
            );

            let left = (CONCURRENCY_MAX - reserved).div_ceil(u32::try_from(nodes).expect("few")).div_ceil(2);
            let running: Vec<Execution> = (0..left).filter_map(|_| concurrency.try_acquire(g, &catalog).ok()).collect();
            assert_eq!(running.len(), left as usize);
            assert_eq!(concurrency.try_acquire(g, &catalog).err(), Some(ThrottleReason::Region));
            assert_eq!(
                concurrency.try_acquire(f, &catalog).is_ok(),
                share > 0,
                "other functions must not use up reserved concurrency"
            );
        }
    }
}
