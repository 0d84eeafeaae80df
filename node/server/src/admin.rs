//! The admin API, served on a Unix socket in the data directory. Any process that can open the socket and read the
//! [`Token`] file can administer the cluster. [`RemoteCalls`] serves some of the calls on the client port as well.

mod anti_entropy;
mod audit;
mod backups;
mod ca;
mod conflicts;
mod export;
mod health;
mod insights;
mod join_secrets;
mod logs;
mod recovery;
mod regions;
mod remote;
mod socket;
mod status;
mod tables;
mod tail;
mod token;
mod work;

pub use backups::kind_name;
pub use health::serve_health;
pub use remote::RemoteCalls;
pub use socket::{Socket, socket_path};
pub use status::NODE_DOWN_TIMEOUT;
pub use token::Token;

use crate::{access_key, access_key::KeyPair};
use stator_catalog::{AcceleratorView, AccessKey, CatalogRefusal, Change, decommission::groups_count};
use stator_cluster::{ChangeError, NoMajority, Node, decommission};
use stator_consumers::tail::TailDeps;
use stator_dax_service::Accelerator;
use stator_environment::Environment;
use stator_functions::Runner;
use stator_global_tables_service::Links;
use stator_item::NodeId;
use stator_lambda_service::Logs;
use stator_proto::admin::{
    AccelerateTableReply, AccelerateTableRequest, AddRegionReply, AddRegionRequest, CreateKeyReply, CreateKeyRequest,
    DeleteKeyReply, DeleteKeyRequest, DescribeCaReply, DescribeCaRequest, Digest, DigestsReply, DigestsRequest,
    DisableKeyReply, DisableKeyRequest, DiscoverReply, DiscoverRequest, FindLogsReply, FindLogsRequest, InsightsReply,
    InsightsRequest, JoinSecretReply, JoinSecretRequest, Key, ListConflictsReply, ListConflictsRequest,
    ListJoinSecretsReply, ListJoinSecretsRequest, ListKeysReply, ListKeysRequest, ListNodesReply, ListNodesRequest,
    ListRegionsReply, ListRegionsRequest, ListTablesReply, ListTablesRequest, RegionSecretReply, RegionSecretRequest,
    RemoveNodeReply, RemoveNodeRequest, RemoveRegionReply, RemoveRegionRequest, RevokeJoinSecretReply,
    RevokeJoinSecretRequest, RotateCaReply, RotateCaRequest, StatusReply, StatusRequest, TailRequest, admin_server,
    key,
};
use stator_storage::RocksRows;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum length of an access key's description, in characters.
const KEY_DESCRIPTION_MAX: usize = 256;

/// The admin gRPC service of a node.
pub struct Administration {
    pub node: Arc<Node>,
    pub links: Arc<Links>,
    pub archive: Arc<stator_backup_service::Archive>,
    pub accelerator: Arc<Accelerator>,
    /// Dependencies for tailing streams (`stator tail`).
    pub tails: TailDeps,
    pub logs: Arc<Logs>,
    pub audit: Arc<stator_audit::Audit>,
    pub runner: Arc<Runner>,
    pub environment: Environment,
    pub data: PathBuf,
    pub rows: Arc<RocksRows>,
    pub memory_bytes: u64,
    pub is_tls: bool,
    /// When the node started, on its monotonic clock.
    pub started: Duration,
    /// Cancelled at shutdown, to end streaming calls that would otherwise never finish.
    pub stopping: CancellationToken,
}

impl Administration {
    async fn change(&self, change: Change) -> Result<(), Status> {
        self.node.change(change, self.node.deadline(CATALOG_TIMEOUT)).await.map(|_| ()).map_err(|error| match error {
            ChangeError::DeadlinePassed => unavailable(&self.node, error.to_string()),
            error => change_error_status(&error),
        })
    }
}

#[tonic::async_trait]
impl admin_server::Admin for Administration {
    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        Ok(Response::new(self.report(request.into_inner()).await))
    }

    async fn insights(&self, request: Request<InsightsRequest>) -> Result<Response<InsightsReply>, Status> {
        insights::insights_of(self, request.into_inner()).await.map(Response::new)
    }

    async fn find_logs(&self, request: Request<FindLogsRequest>) -> Result<Response<FindLogsReply>, Status> {
        logs::logs_of(self, request.into_inner()).await.map(Response::new)
    }

    type TailStream = tail::TailReplies;

    async fn tail(&self, request: Request<TailRequest>) -> Result<Response<tail::TailReplies>, Status> {
        self.open_tail(request.into_inner()).await.map(|session| Response::new(session.replies()))
    }

    async fn begin_export(&self, request: Request<export::Begin>) -> Result<Response<export::Begun>, Status> {
        export::start(self, request.into_inner()).await.map(Response::new)
    }

    type ReadExportStream = export::Replies;

    async fn read_export(&self, request: Request<export::Read>) -> Result<Response<export::Replies>, Status> {
        export::read(self, &request.into_inner()).map(Response::new)
    }

    async fn list_keys(&self, _request: Request<ListKeysRequest>) -> Result<Response<ListKeysReply>, Status> {
        let keys = self.node.catalog().access_keys().iter().map(key_to_proto).collect();
        Ok(Response::new(ListKeysReply { keys }))
    }

    async fn create_key(&self, request: Request<CreateKeyRequest>) -> Result<Response<CreateKeyReply>, Status> {
        let pair = KeyPair::generate(&*self.environment.random);
        let description = request.into_inner().description;
        if description.chars().count() > KEY_DESCRIPTION_MAX {
            return Err(Status::invalid_argument(format!(
                "the description must not exceed {KEY_DESCRIPTION_MAX} characters"
            )));
        }
        access_key::create(&self.node, &pair, description, false).await.map_err(|error| change_error_status(&error))?;
        let key = self.node.catalog().access_keys().get(&pair.id).map(key_to_proto);
        let mut reply = Response::new(CreateKeyReply { key, secret_access_key: pair.secret.0.to_string() });
        reply.extensions_mut().insert(audit::ResponseElements(serde_json::json!({ "accessKeyId": pair.id })));
        Ok(reply)
    }

    async fn disable_key(&self, request: Request<DisableKeyRequest>) -> Result<Response<DisableKeyReply>, Status> {
        self.change(Change::SetAccessKeyDisabled { id: request.into_inner().access_key_id, disabled: true }).await?;
        Ok(Response::new(DisableKeyReply {}))
    }

    async fn delete_key(&self, request: Request<DeleteKeyRequest>) -> Result<Response<DeleteKeyReply>, Status> {
        self.change(Change::DeleteAccessKey { id: request.into_inner().access_key_id }).await?;
        Ok(Response::new(DeleteKeyReply {}))
    }

    async fn list_nodes(&self, _request: Request<ListNodesRequest>) -> Result<Response<ListNodesReply>, Status> {
        let nodes = self.report(StatusRequest { without_partitions: true }).await.nodes;
        Ok(Response::new(ListNodesReply { nodes }))
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Result<Response<RemoveNodeReply>, Status> {
        let id = NodeId(request.into_inner().id);
        let replicas_lost = groups_count(&self.node.catalog(), id) as u64;
        decommission(&self.node, id, self.node.deadline(CATALOG_TIMEOUT))
            .await
            .map_err(|error| change_error_status(&error))?;
        Ok(Response::new(RemoveNodeReply { replicas_lost, is_self: id == self.node.id() }))
    }

    async fn join_secret(&self, request: Request<JoinSecretRequest>) -> Result<Response<JoinSecretReply>, Status> {
        self.create_join_secret(request.into_inner()).await.map(Response::new)
    }

    async fn list_join_secrets(
        &self,
        _request: Request<ListJoinSecretsRequest>,
    ) -> Result<Response<ListJoinSecretsReply>, Status> {
        Ok(Response::new(ListJoinSecretsReply { secrets: join_secrets::list(self) }))
    }

    async fn revoke_join_secret(
        &self,
        request: Request<RevokeJoinSecretRequest>,
    ) -> Result<Response<RevokeJoinSecretReply>, Status> {
        self.revoke(&request.into_inner().id).await?;
        Ok(Response::new(RevokeJoinSecretReply {}))
    }

    async fn authority(&self, _request: Request<DescribeCaRequest>) -> Result<Response<DescribeCaReply>, Status> {
        ca::describe(&self.node.catalog()).map(Response::new)
    }

    async fn renew_authority(&self, _request: Request<RotateCaRequest>) -> Result<Response<RotateCaReply>, Status> {
        ca::start_rotation(self).await?;
        Ok(Response::new(RotateCaReply {}))
    }

    async fn region_secret(
        &self,
        request: Request<RegionSecretRequest>,
    ) -> Result<Response<RegionSecretReply>, Status> {
        self.create_region_secret(request.into_inner()).await.map(Response::new)
    }

    async fn add_region(&self, request: Request<AddRegionRequest>) -> Result<Response<AddRegionReply>, Status> {
        self.link(request.into_inner()).await.map(Response::new)
    }

    async fn list_conflicts(
        &self,
        request: Request<ListConflictsRequest>,
    ) -> Result<Response<ListConflictsReply>, Status> {
        conflicts::list(self, request.into_inner()).await.map(Response::new)
    }

    async fn list_tables(&self, _request: Request<ListTablesRequest>) -> Result<Response<ListTablesReply>, Status> {
        Ok(Response::new(ListTablesReply { tables: tables::list(&self.node.catalog()) }))
    }

    async fn accelerate_table(
        &self,
        request: Request<AccelerateTableRequest>,
    ) -> Result<Response<AccelerateTableReply>, Status> {
        tables::accelerate(self, request.into_inner()).await.map(Response::new)
    }

    async fn clear_attribute_lists(
        &self,
        _request: Request<stator_proto::admin::ClearAttributeListsRequest>,
    ) -> Result<Response<stator_proto::admin::ClearAttributeListsReply>, Status> {
        tables::clear_attribute_lists(self).await.map(Response::new)
    }

    async fn list_regions(&self, _request: Request<ListRegionsRequest>) -> Result<Response<ListRegionsReply>, Status> {
        self.regions().await.map(Response::new)
    }

    async fn remove_region(
        &self,
        request: Request<RemoveRegionRequest>,
    ) -> Result<Response<RemoveRegionReply>, Status> {
        self.unlink(&request.into_inner().name).await.map(Response::new)
    }

    async fn digests(&self, _request: Request<DigestsRequest>) -> Result<Response<DigestsReply>, Status> {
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

    async fn discover(&self, _request: Request<DiscoverRequest>) -> Result<Response<DiscoverReply>, Status> {
        let catalog = self.node.catalog();
        let alive = self.node.alive();
        let nodes = catalog.joined_nodes().filter(|node| alive.contains(&node.id));
        // Omit other nodes that are accelerator-only, because they are not meant for general client traffic.
        let nodes =
            nodes.filter(|node| node.id == self.node.id() || AcceleratorView(&catalog).is_storage_node(node.id));
        let (own, others): (Vec<_>, Vec<_>) = nodes.partition(|node| node.id == self.node.id());
        Ok(Response::new(DiscoverReply {
            addresses: own.into_iter().chain(others).map(|node| node.info.client_address.clone()).collect(),
            tls: self.is_tls,
            region: catalog.identity().map(|cluster| cluster.region.clone()).unwrap_or_default(),
        }))
    }
}

fn key_to_proto(access_key: &AccessKey) -> Key {
    let status = if access_key.disabled { key::Status::Disabled } else { key::Status::Active };
    Key {
        access_key_id: access_key.id.clone(),
        status: status.into(),
        created_ms: access_key.created_ms,
        description: access_key.description.clone(),
        root: access_key.is_root,
    }
}

fn change_error_status(error: &ChangeError) -> Status {
    match error {
        ChangeError::Refused(reason @ (CatalogRefusal::NoSuchAccessKey(_) | CatalogRefusal::NoSuchNode(_))) => {
            Status::not_found(reason.to_string())
        }
        ChangeError::Refused(reason) => Status::failed_precondition(reason.to_string()),
        ChangeError::DeadlinePassed => Status::unavailable(error.to_string()),
    }
}

/// Returns the status for a timed-out request. It names the unreachable nodes if a majority is lost, and uses the text
/// `otherwise` if not.
fn unavailable(node: &Node, otherwise: String) -> Status {
    Status::unavailable(NoMajority::seen_by(node).map_or(otherwise, |missing| missing.to_string()))
}
