//! The admin API, served on a Unix socket in the data directory. Any process that can open the socket and read the
//! token file can administer the cluster. [`RemoteCalls`] serves some of the calls on the client port as well.
//!
//! This crate authenticates, audits and dispatches the calls, and implements those about the cluster itself: status,
//! nodes, access keys, the CA, and the admission of nodes and regions. The other calls are in the `admin` modules of
//! the services. Starting and stopping the node is left to `stator-server`.

mod admission;
mod audit;
mod balance;
mod ca;
pub mod client;
mod disk;
mod encryption;
mod function_roles;
mod health;
mod history;
mod join_secrets;
mod keys;
mod nodes;
mod readiness;
mod recovery;
mod regions;
mod remote;
mod replica_counts;
mod resize;
mod runtimes;
mod socket;
mod status;
mod streams;
mod token;
mod unrestricted;
mod verdict;
mod work;
mod zones;

pub use admission::JoinPolicy;
pub use ca::{cluster_name, new_authority, signing_authority};
pub use encryption::EncryptionControl;
pub use health::serve_health;
pub use history::{History, serve_history};
pub use keys::KeyPair;
pub use readiness::{HealthMetrics, readiness};
pub use remote::{ADMIN_TARGET_PREFIX, RemoteCalls, RemoteState};
pub use socket::{Socket, SocketError, socket_path};
pub use status::NODE_DOWN_TIMEOUT;
pub use unrestricted::unrestricted_notice;
pub use verdict::{Health, HealthStatus};

use futures::StreamExt;
use stator_backup_service::admin::export;
use stator_catalog::{AcceleratorView, Catalog, Change, decommission::groups_count};
use stator_cluster::{
    Node,
    admin::{CATALOG_TIMEOUT, RpcResult, change_catalog, change_error_status},
    decommission,
};
use stator_dax_service::{Accelerator, admin as dax};
use stator_dynamodb_service::{
    admin::{insights, tail},
    tail::TailDeps,
};
use stator_environment::Environment;
use stator_faults_service::admin::FaultCalls;
use stator_functions::Runner;
use stator_gateway::IsolationDeadline;
use stator_global_tables_service::{
    Links,
    admin::{conflicts, detach_table, list_regions, remove_region},
};
use stator_item::{NodeId, TableId};
use stator_logs_service::Logs;
use stator_proto::admin::{
    AccelerateTableReply, AccelerateTableRequest, AddRegionReply, AddRegionRequest, ClearAttributeListsReply,
    ClearAttributeListsRequest, CreateKeyReply, CreateKeyRequest, DeleteKeyReply, DeleteKeyRequest, DescribeCaReply,
    DescribeCaRequest, DetachTableReply, DetachTableRequest, Digest, DigestsReply, DigestsRequest, DisableKeyReply,
    DisableKeyRequest, DiscoverReply, DiscoverRequest, DropStreamsReply, DropStreamsRequest, FindLogsReply,
    FindLogsRequest, HoldNodesReply, HoldNodesRequest, InsightsReply, InsightsRequest, JoinSecretReply,
    JoinSecretRequest, ListConflictsReply, ListConflictsRequest, ListJoinSecretsReply, ListJoinSecretsRequest,
    ListKeysReply, ListKeysRequest, ListNodesReply, ListNodesRequest, ListRegionsReply, ListRegionsRequest,
    ListTablesReply, ListTablesRequest, MergeTableRequest, ReadExportRequest, RegionSecretReply, RegionSecretRequest,
    RemoveNodeReply, RemoveNodeRequest, RemoveRegionReply, RemoveRegionRequest, RevokeJoinSecretReply,
    RevokeJoinSecretRequest, RotateCaReply, RotateCaRequest, SetReplicaCountReply, SetReplicaCountRequest,
    SplitTableRequest, StartExportReply, StartExportRequest, StatusReply, StatusRequest, TailRequest, admin_server,
};
use stator_storage::RocksRows;
use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

/// The admin gRPC service of a node.
pub struct Administration {
    pub node: Arc<Node>,
    pub links: Arc<Links>,
    pub archive: Arc<stator_backup_service::Archive>,
    pub objects: Arc<stator_s3_store::ObjectStore>,
    pub accelerator: Arc<Accelerator>,
    /// Dependencies for tailing streams (`stator tail`).
    pub tails: TailDeps,
    pub logs: Arc<Logs>,
    pub audit: Arc<stator_audit::Audit>,
    pub runner: Arc<Runner>,
    pub history: Arc<History>,
    pub usage: Arc<stator_usage_service::Usage>,
    pub faults: FaultCalls,
    pub remote: RemoteState,
    pub environment: Environment,
    pub data: PathBuf,
    pub encryption: Arc<dyn EncryptionControl>,
    pub process: NodeProcess,
    pub notices: NoticeSettings,
    pub isolation: Arc<IsolationDeadline>,
    /// Cancelled at shutdown, to end streaming calls that would otherwise never finish.
    pub stopping: CancellationToken,
}

/// The node's settings that select the notices in its status.
pub struct NoticeSettings {
    pub policies_are_enforced: bool,
    pub has_public_listener: bool,
    pub time_scale: stator_catalog::TimeScale,
    /// Set when the public listener starts.
    pub public_failures: OnceLock<FailureReporter>,
    /// Set when the API port starts.
    pub user_pool_failures: OnceLock<FailureReporter>,
}

/// Returns a line for each API, distribution, token issuer or user pool that is failing on this node.
pub type FailureReporter = Box<dyn Fn() -> Vec<String> + Send + Sync>;

/// The sources of the memory statistics, the protocol and the uptime in a node's status.
pub struct NodeProcess {
    pub rows: Arc<RocksRows>,
    pub memory_bytes_max: u64,
    pub is_tls: bool,
    /// When the node started, on its monotonic clock.
    pub started: Duration,
}

impl Administration {
    async fn change(&self, change: Change) -> Result<(), Status> {
        change_catalog(&self.node, change).await
    }
}

async fn open_tail(admin: &Administration, request: TailRequest) -> Result<tail::TailSession, Status> {
    tail::TailSession::open(&admin.node, &admin.tails, request, admin.stopping.clone()).await
}

#[tonic::async_trait]
impl admin_server::Admin for Administration {
    async fn status(&self, request: Request<StatusRequest>) -> RpcResult<StatusReply> {
        Ok(Response::new(self.report(request.into_inner(), Duration::ZERO).await))
    }

    async fn insights(&self, request: Request<InsightsRequest>) -> RpcResult<InsightsReply> {
        insights::top_keys(&self.node, request.into_inner()).await.map(Response::new)
    }

    async fn find_logs(&self, request: Request<FindLogsRequest>) -> RpcResult<FindLogsReply> {
        stator_lambda_service::admin::find_logs(&self.node, &self.logs, request.into_inner()).await.map(Response::new)
    }

    type TailStream = tail::TailReplies;

    async fn tail(&self, request: Request<TailRequest>) -> RpcResult<tail::TailReplies> {
        open_tail(self, request.into_inner()).await.map(|session| Response::new(session.replies()))
    }

    async fn start_export(&self, request: Request<StartExportRequest>) -> RpcResult<StartExportReply> {
        export::start(&self.node, &self.archive, request.into_inner()).await.map(Response::new)
    }

    type ReadExportStream = export::Replies;

    async fn read_export(&self, request: Request<ReadExportRequest>) -> RpcResult<export::Replies> {
        let replies = export::read(&self.node, &self.archive, &request.into_inner())?;
        // End this streaming call at shutdown, because the node waits for all calls in progress before it stops.
        Ok(Response::new(replies.take_until(self.stopping.clone().cancelled_owned()).boxed()))
    }

    async fn list_keys(&self, _request: Request<ListKeysRequest>) -> RpcResult<ListKeysReply> {
        Ok(Response::new(ListKeysReply { keys: keys::list(&self.node.catalog()) }))
    }

    async fn create_key(&self, request: Request<CreateKeyRequest>) -> RpcResult<CreateKeyReply> {
        keys::create(&self.node, request.into_inner()).await
    }

    async fn disable_key(&self, request: Request<DisableKeyRequest>) -> RpcResult<DisableKeyReply> {
        self.change(keys::disable(&self.node.catalog(), request.into_inner().access_key_id)).await?;
        Ok(Response::new(DisableKeyReply {}))
    }

    async fn delete_key(&self, request: Request<DeleteKeyRequest>) -> RpcResult<DeleteKeyReply> {
        self.change(keys::delete(&self.node.catalog(), request.into_inner().access_key_id)).await?;
        Ok(Response::new(DeleteKeyReply {}))
    }

    async fn list_nodes(&self, _request: Request<ListNodesRequest>) -> RpcResult<ListNodesReply> {
        let nodes = self.report(StatusRequest { without_partitions: true }, Duration::ZERO).await.nodes;
        let hold_until_ms =
            stator_catalog::hold::held_until(&self.node.catalog(), self.node.environment().clock.wall_ms());
        Ok(Response::new(ListNodesReply { nodes, drains: nodes::drains(&self.node).await, hold_until_ms }))
    }

    async fn hold_nodes(&self, request: Request<HoldNodesRequest>) -> RpcResult<HoldNodesReply> {
        nodes::hold(&self.node, request.into_inner()).await.map(Response::new)
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> RpcResult<RemoveNodeReply> {
        let id = NodeId(request.into_inner().id);
        let replicas_lost = groups_count(&self.node.catalog(), id) as u64;
        // The region's only node is never removed, so it must stay in the shared clusters too.
        if let Some(tables) = self.links.strong_tables().filter(|_| self.node.catalog().joined_nodes().count() > 1) {
            tables.remove_members(|node| node == id).await.map_err(|reason| {
                Status::failed_precondition(format!("strongly consistent global tables need node {id}: {reason}"))
            })?;
        }
        decommission(&self.node, id, self.node.deadline(CATALOG_TIMEOUT))
            .await
            .map_err(|error| change_error_status(&error))?;
        Ok(Response::new(RemoveNodeReply { replicas_lost, is_self: id == self.node.id() }))
    }

    async fn join_secret(&self, request: Request<JoinSecretRequest>) -> RpcResult<JoinSecretReply> {
        join_secrets::create(self, request.into_inner()).await.map(Response::new)
    }

    async fn list_join_secrets(&self, _request: Request<ListJoinSecretsRequest>) -> RpcResult<ListJoinSecretsReply> {
        Ok(Response::new(ListJoinSecretsReply { secrets: join_secrets::list(self) }))
    }

    async fn revoke_join_secret(&self, request: Request<RevokeJoinSecretRequest>) -> RpcResult<RevokeJoinSecretReply> {
        join_secrets::revoke(self, &request.into_inner().id).await?;
        Ok(Response::new(RevokeJoinSecretReply {}))
    }

    async fn describe_ca(&self, _request: Request<DescribeCaRequest>) -> RpcResult<DescribeCaReply> {
        ca::describe(&self.node.catalog()).map(Response::new)
    }

    async fn rotate_ca(&self, _request: Request<RotateCaRequest>) -> RpcResult<RotateCaReply> {
        ca::start_rotation(self).await?;
        Ok(Response::new(RotateCaReply {}))
    }

    async fn region_secret(&self, request: Request<RegionSecretRequest>) -> RpcResult<RegionSecretReply> {
        self.create_region_secret(request.into_inner()).await.map(Response::new)
    }

    async fn add_region(&self, request: Request<AddRegionRequest>) -> RpcResult<AddRegionReply> {
        self.link(request.into_inner()).await.map(Response::new)
    }

    async fn list_conflicts(&self, request: Request<ListConflictsRequest>) -> RpcResult<ListConflictsReply> {
        conflicts::list(&self.links, request.into_inner()).await.map(Response::new)
    }

    async fn list_tables(&self, _request: Request<ListTablesRequest>) -> RpcResult<ListTablesReply> {
        Ok(Response::new(ListTablesReply { tables: dax::list(&self.node.catalog()) }))
    }

    async fn accelerate_table(&self, request: Request<AccelerateTableRequest>) -> RpcResult<AccelerateTableReply> {
        dax::accelerate(&self.node, request.into_inner()).await.map(Response::new)
    }

    async fn set_replica_count(&self, request: Request<SetReplicaCountRequest>) -> RpcResult<SetReplicaCountReply> {
        replica_counts::set(&self.node, request.into_inner()).await.map(Response::new)
    }

    async fn clear_attribute_lists(
        &self,
        _request: Request<ClearAttributeListsRequest>,
    ) -> RpcResult<ClearAttributeListsReply> {
        dax::clear_attribute_lists(&self.node).await.map(Response::new)
    }

    async fn drop_streams(&self, request: Request<DropStreamsRequest>) -> RpcResult<DropStreamsReply> {
        streams::drop_streams(&self.node, request.into_inner()).await.map(Response::new)
    }

    type SplitTableStream = resize::Replies;

    async fn split_table(&self, request: Request<SplitTableRequest>) -> RpcResult<resize::Replies> {
        resize::split(self, request.into_inner()).await.map(Response::new)
    }

    type MergeTableStream = resize::Replies;

    async fn merge_table(&self, request: Request<MergeTableRequest>) -> RpcResult<resize::Replies> {
        resize::merge(self, request.into_inner()).await.map(Response::new)
    }

    async fn list_regions(&self, _request: Request<ListRegionsRequest>) -> RpcResult<ListRegionsReply> {
        list_regions(&self.links).await.map(Response::new)
    }

    async fn detach_table(&self, request: Request<DetachTableRequest>) -> RpcResult<DetachTableReply> {
        detach_table(&self.links, &request.into_inner().table).await?;
        Ok(Response::new(DetachTableReply {}))
    }

    async fn remove_region(&self, request: Request<RemoveRegionRequest>) -> RpcResult<RemoveRegionReply> {
        remove_region(&self.links, &request.into_inner().name).await.map(Response::new)
    }

    async fn digests(&self, _request: Request<DigestsRequest>) -> RpcResult<DigestsReply> {
        let node = self.node.clone();
        let digests = tokio::task::spawn_blocking(move || node.digests()).await;
        let digests = digests.map_err(|error| Status::internal(error.to_string()))?;
        let digests = digests.map_err(|error| Status::internal(error.to_string()))?;
        let replicas = digests.into_iter().map(|replica| Digest {
            partition: replica.partition.0,
            replica: replica.replica.0,
            applied_index: replica.digest.position.map_or(0, |position| position.index),
            bytes: replica.digest.bytes,
            hash: format!("{:032x}", replica.digest.hash),
        });
        Ok(Response::new(DigestsReply { replicas: replicas.collect() }))
    }

    async fn discover(&self, _request: Request<DiscoverRequest>) -> RpcResult<DiscoverReply> {
        let catalog = self.node.catalog();
        let alive = self.node.alive();
        let nodes = catalog.joined_nodes().filter(|node| alive.contains(&node.id));
        // Omit other nodes that only serve the read cache (accelerator nodes), because they are not meant for general
        // client traffic.
        let nodes =
            nodes.filter(|node| node.id == self.node.id() || AcceleratorView(&catalog).is_storage_node(node.id));
        let (own, others): (Vec<_>, Vec<_>) = nodes.partition(|node| node.id == self.node.id());
        Ok(Response::new(DiscoverReply {
            addresses: own.into_iter().chain(others).map(|node| node.info.client_address.clone()).collect(),
            tls: self.process.is_tls,
            region: catalog.identity().map(|cluster| cluster.region.clone()).unwrap_or_default(),
        }))
    }
}

/// Returns `TABLE`, or `TABLE/INDEX` if `table_id` belongs to a global index.
fn table_name(catalog: &Catalog, table_id: TableId) -> String {
    let Some(table) = catalog.owning_table(table_id) else { return String::new() };
    match table.global_index_by_id(table_id) {
        Some(index) => format!("{}/{}", table.name, index.name),
        None => table.name.clone(),
    }
}
