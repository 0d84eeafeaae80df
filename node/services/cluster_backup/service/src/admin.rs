//! The admin calls behind `stator archive restore-cluster` and `stator archive copy`.

use crate::{
    copy,
    files::with_location,
    restore::{self, Output},
    state::{ClusterBackup, ClusterBackupChange},
};
use futures::{
    StreamExt, future,
    stream::{self, BoxStream},
};
use stator_backup_service::{Archive, ArchiveError};
use stator_cluster::{
    Node,
    admin::{RpcResult, change_catalog, newest_catalog},
};
use stator_proto::backups::{
    Empty, RestoreClusterEvent, RestoreClusterRequest, ScheduleCopyRequest, cluster_backups_server,
};
use stator_s3_store::ObjectStore;
use std::{path::PathBuf, sync::Arc};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

const QUEUED_EVENTS_MAX: usize = 64;
const COPY_INTERVAL_MS_MIN: u64 = 1_000;

type Event = Result<RestoreClusterEvent, Status>;

/// The `ClusterBackups` gRPC service of a node.
pub struct ClusterBackups {
    pub node: Arc<Node>,
    pub archive: Arc<Archive>,
    /// The store of the objects in the cluster's own buckets.
    pub objects: Arc<ObjectStore>,
    /// The node's data directory.
    pub data: PathBuf,
    /// Ends a running restore call at shutdown, because the node waits for all calls before it stops.
    pub stopping: CancellationToken,
}

fn to_status(error: ArchiveError) -> Status {
    Status::failed_precondition(error.to_string())
}

#[tonic::async_trait]
impl cluster_backups_server::ClusterBackups for ClusterBackups {
    type RestoreClusterStream = BoxStream<'static, Event>;

    async fn restore_cluster(&self, request: Request<RestoreClusterRequest>) -> RpcResult<BoxStream<'static, Event>> {
        let (node, archive, request) = (self.node.clone(), self.archive.clone(), request.into_inner());
        let objects = self.objects.clone();
        let (sender, mut receiver) = mpsc::channel::<Event>(QUEUED_EVENTS_MAX);
        let work = async move {
            let output = Output(sender);
            let result = restore::run(&node, (&archive, &objects), request, &output).await;
            let complete = RestoreClusterEvent { is_complete: true, ..Default::default() };
            output.send(result.map(|()| complete).map_err(to_status)).await;
        };
        // The reply's stream drives the work, so the work stops when the command does.
        let work = stream::once(work).filter_map(|()| future::ready(None::<Event>)).boxed();
        let events = stream::poll_fn(move |context| receiver.poll_recv(context));
        Ok(Response::new(stream::select(events, work).take_until(self.stopping.clone().cancelled_owned()).boxed()))
    }

    async fn cancel_cluster_restore(&self, _request: Request<Empty>) -> RpcResult<Empty> {
        if newest_catalog(&self.node).await.section::<ClusterBackup>().restore.is_none() {
            return Err(Status::not_found("this cluster has no unfinished restore"));
        }
        change_catalog(&self.node, ClusterBackupChange::EndRestore.into()).await?;
        Ok(Response::new(Empty {}))
    }

    async fn schedule_copy(&self, request: Request<ScheduleCopyRequest>) -> RpcResult<Empty> {
        let ScheduleCopyRequest { location, interval_ms } = request.into_inner();
        if let Some(location) = &location {
            if interval_ms < COPY_INTERVAL_MS_MIN {
                return Err(Status::invalid_argument("the interval must be at least 1s"));
            }
            self.archive.check().await.map_err(to_status)?;
            let failed = |error| to_status(with_location(location, error));
            let target = self.archive.store_at(Some(location.as_str())).map_err(failed)?;
            copy::check_separate(&target.objects.location(), &self.archive.store.objects.location(), &self.data)
                .map_err(Status::failed_precondition)?;
            copy::prepare(&self.archive.store, &target).await.map_err(failed)?;
        }
        let schedule = location.map(|location| (location, interval_ms));
        change_catalog(&self.node, ClusterBackupChange::ScheduleCopy(schedule).into()).await?;
        Ok(Response::new(Empty {}))
    }
}
