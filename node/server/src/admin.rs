//! Administration over the Unix socket in the data directory: whoever may open it and read the [`Token`] beside it administers the
//! cluster. Some of the calls come through the clients' port, too: [`RemoteCalls`].

mod anti_entropy;
mod audit;
mod authority;
mod backups;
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
pub use status::SILENCE_MAX;
pub use token::Token;

use crate::{access_key, access_key::KeyPair};
use stator_accelerator::Accelerator;
use stator_catalog::{Accelerated, AccessKey, CatalogRefusal, Change, decommission::groups_count};
use stator_cluster::{ChangeError, NoMajority, Node, decommission};
use stator_consumers::tail::TailParts;
use stator_environment::Environment;
use stator_functions::Runner;
use stator_invocation::Logs;
use stator_item::NodeId;
use stator_proto::admin::{
    AccelerateTableReply, AccelerateTableRequest, AddRegionReply, AddRegionRequest, AuthorityReply, AuthorityRequest,
    CreateKeyReply, CreateKeyRequest, DeleteKeyReply, DeleteKeyRequest, Digest, DigestsReply, DigestsRequest,
    DisableKeyReply, DisableKeyRequest, DiscoverReply, DiscoverRequest, FindLogsReply, FindLogsRequest, InsightsReply,
    InsightsRequest, JoinSecretReply, JoinSecretRequest, Key, ListConflictsReply, ListConflictsRequest,
    ListJoinSecretsReply, ListJoinSecretsRequest, ListKeysReply, ListKeysRequest, ListNodesReply, ListNodesRequest,
    ListRegionsReply, ListRegionsRequest, ListTablesReply, ListTablesRequest, RegionSecretReply, RegionSecretRequest,
    RemoveNodeReply, RemoveNodeRequest, RemoveRegionReply, RemoveRegionRequest, RenewAuthorityReply,
    RenewAuthorityRequest, RevokeJoinSecretReply, RevokeJoinSecretRequest, StatusReply, StatusRequest, TailRequest,
    admin_server, key,
};
use stator_regions::Links;
use stator_storage::RocksRows;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

const CHANGE_MAX: Duration = Duration::from_secs(10);

/// Most characters of an access key's description.
const KEY_DESCRIPTION_MAX: usize = 256;

/// The service.
pub struct Administration {
    pub node: Arc<Node>,
    pub links: Arc<Links>,
    pub archive: Arc<stator_backups::Archive>,
    pub accelerator: Arc<Accelerator>,
    /// What tails of streams stand on.
    pub tails: TailParts,
    pub logs: Arc<Logs>,
    pub audit: Arc<stator_audit::Audit>,
    pub runner: Arc<Runner>,
    pub environment: Environment,
    pub data: PathBuf,
    pub rows: Arc<RocksRows>,
    pub memory_bytes: u64,
    pub is_tls: bool,
    /// On this node's elapsed clock.
    pub started: Duration,
    /// Ends the calls that would go on for ever.
    pub stopping: CancellationToken,
}

impl Administration {
    async fn change(&self, change: Change) -> Result<(), Status> {
        self.node.change(change, self.node.deadline(CHANGE_MAX)).await.map(|_| ()).map_err(|error| match error {
            ChangeError::DeadlinePassed => unavailable(&self.node, error.to_string()),
            error => refused(&error),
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
        self.tail_of(request.into_inner()).await.map(|following| Response::new(following.replies()))
    }

    async fn begin_export(&self, request: Request<export::Begin>) -> Result<Response<export::Begun>, Status> {
        export::begin(self, request.into_inner()).await.map(Response::new)
    }

    type ReadExportStream = export::Replies;

    async fn read_export(&self, request: Request<export::Read>) -> Result<Response<export::Replies>, Status> {
        export::read(self, &request.into_inner()).map(Response::new)
    }

    async fn list_keys(&self, _request: Request<ListKeysRequest>) -> Result<Response<ListKeysReply>, Status> {
        let keys = self.node.catalog().access_keys().iter().map(shown).collect();
        Ok(Response::new(ListKeysReply { keys }))
    }

    async fn create_key(&self, request: Request<CreateKeyRequest>) -> Result<Response<CreateKeyReply>, Status> {
        let pair = KeyPair::generate(&*self.environment.random);
        let description = request.into_inner().description;
        if description.chars().count() > KEY_DESCRIPTION_MAX {
            return Err(Status::invalid_argument(format!(
                "a description has at most {KEY_DESCRIPTION_MAX} characters"
            )));
        }
        access_key::create(&self.node, &pair, description, false).await.map_err(|error| refused(&error))?;
        let key = self.node.catalog().access_keys().get(&pair.id).map(shown);
        let mut reply = Response::new(CreateKeyReply { key, secret_access_key: pair.secret.0.to_string() });
        reply.extensions_mut().insert(audit::Made(serde_json::json!({ "accessKeyId": pair.id })));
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
        decommission(&self.node, id, self.node.deadline(CHANGE_MAX)).await.map_err(|error| refused(&error))?;
        Ok(Response::new(RemoveNodeReply { replicas_lost, is_own: id == self.node.id() }))
    }

    async fn join_secret(&self, request: Request<JoinSecretRequest>) -> Result<Response<JoinSecretReply>, Status> {
        self.make_join_secret(request.into_inner()).await.map(Response::new)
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

    async fn authority(&self, _request: Request<AuthorityRequest>) -> Result<Response<AuthorityReply>, Status> {
        authority::shown(&self.node.catalog()).map(Response::new)
    }

    async fn renew_authority(
        &self,
        _request: Request<RenewAuthorityRequest>,
    ) -> Result<Response<RenewAuthorityReply>, Status> {
        authority::renew(self).await?;
        Ok(Response::new(RenewAuthorityReply {}))
    }

    async fn region_secret(
        &self,
        request: Request<RegionSecretRequest>,
    ) -> Result<Response<RegionSecretReply>, Status> {
        self.make_region_secret(request.into_inner()).await.map(Response::new)
    }

    async fn add_region(&self, request: Request<AddRegionRequest>) -> Result<Response<AddRegionReply>, Status> {
        self.link(request.into_inner()).await.map(Response::new)
    }

    async fn list_conflicts(
        &self,
        request: Request<ListConflictsRequest>,
    ) -> Result<Response<ListConflictsReply>, Status> {
        conflicts::of(self, request.into_inner()).await.map(Response::new)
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
        // Others than the one that was asked are there for everybody only if they store.
        let nodes = nodes.filter(|node| node.id == self.node.id() || Accelerated(&catalog).stores(node.id));
        let (own, others): (Vec<_>, Vec<_>) = nodes.partition(|node| node.id == self.node.id());
        Ok(Response::new(DiscoverReply {
            addresses: own.into_iter().chain(others).map(|node| node.info.client_address.clone()).collect(),
            tls: self.is_tls,
            region: catalog.identity().map(|cluster| cluster.region.clone()).unwrap_or_default(),
        }))
    }
}

fn shown(access_key: &AccessKey) -> Key {
    let status = if access_key.disabled { key::Status::Disabled } else { key::Status::Active };
    Key {
        access_key_id: access_key.id.clone(),
        status: status.into(),
        created_ms: access_key.created_ms,
        description: access_key.description.clone(),
        root: access_key.is_root,
    }
}

fn refused(error: &ChangeError) -> Status {
    match error {
        ChangeError::Refused(reason @ (CatalogRefusal::NoSuchAccessKey(_) | CatalogRefusal::NoSuchNode(_))) => {
            Status::not_found(reason.to_string())
        }
        ChangeError::Refused(reason) => Status::failed_precondition(reason.to_string()),
        ChangeError::DeadlinePassed => Status::unavailable(error.to_string()),
    }
}

/// For what was not answered in time: names the nodes that are missing, if some are.
fn unavailable(node: &Node, otherwise: String) -> Status {
    Status::unavailable(NoMajority::seen_by(node).map_or(otherwise, |missing| missing.to_string()))
}
