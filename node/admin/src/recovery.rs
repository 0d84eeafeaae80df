//! Server side of `stator recover`. It depends only on the `Node`, so it also works while startup is waiting for a
//! majority.

use stator_catalog::recovery::{self, recoveries};
use stator_cluster::{
    Node,
    recovery::{Plan, RecoveryError},
};
use stator_item::NodeId;
use stator_proto::admin::{RecoverReply, RecoverRequest, Recovery, disaster_recovery_server, recovery::Loss};
use std::{collections::BTreeSet, sync::Arc};
use tonic::{Request, Response, Status};

pub(super) struct RecoveryService(pub Arc<Node>);

#[tonic::async_trait]
impl disaster_recovery_server::DisasterRecovery for RecoveryService {
    async fn recover(&self, request: Request<RecoverRequest>) -> Result<Response<RecoverReply>, Status> {
        let lost: BTreeSet<NodeId> = request.into_inner().lost.into_iter().map(NodeId).collect();
        let (node, previous) =
            (self.0.clone(), recoveries(&self.0.catalog()).iter().cloned().map(recovery_to_proto).collect());
        // Run the recovery in its own task, so that it continues if the caller disconnects.
        let recovery = tokio::spawn(async move {
            match Plan::compute(&node).await {
                Err(RecoveryError::NotNeeded) if lost.is_empty() => Ok(None),
                plan if lost.is_empty() => Ok(Some(plan?.record)),
                plan => plan?.execute(&node, &lost).await.map(Some),
            }
        });
        let recovery = recovery.await.map_err(|error| Status::internal(error.to_string()))?;
        let recovery = recovery.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(RecoverReply { recovery: recovery.map(recovery_to_proto), previous }))
    }
}

fn recovery_to_proto(recovery::Recovery { at_ms, lost, of_catalog, losses }: recovery::Recovery) -> Recovery {
    let losses = losses.into_iter().map(|(table, loss)| {
        let recovery::Loss { restarted, written_ms, emptied, retired, indexes, is_global } = loss;
        Loss { table, restarted, written_ms, emptied, retired, indexes: indexes.into_iter().collect(), is_global }
    });
    Recovery { at_ms, lost: lost.into_iter().map(|node| node.0).collect(), of_catalog, losses: losses.collect() }
}
