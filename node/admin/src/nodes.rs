//! The admin calls for the maintenance hold, and for the progress of leaving nodes.

use stator_catalog::{Change, decommission::is_leaving};
use stator_cluster::{Node, admin::change_catalog, balance};
use stator_proto::admin::{Drain, HoldNodesReply, HoldNodesRequest};
use tonic::Status;

/// The longest hold, so that a forgotten one does not leave a dead node in place for good.
const HOLD_DAYS_MAX: u64 = 30;

pub(super) async fn hold(node: &Node, request: HoldNodesRequest) -> Result<HoldNodesReply, Status> {
    if request.duration_ms > HOLD_DAYS_MAX * 86_400_000 {
        return Err(Status::invalid_argument(format!(
            "a hold lasts at most {HOLD_DAYS_MAX} days: to turn replacement off, start the nodes with --replace-after \
             never"
        )));
    }
    let until_ms = (request.duration_ms > 0).then(|| node.environment().clock.wall_ms() + request.duration_ms);
    change_catalog(node, Change::Hold { until_ms }).await?;
    Ok(HoldNodesReply { until_ms })
}

/// Returns the progress of the leaving nodes, as far as the catalog's leader knows it.
pub(super) async fn drains(node: &Node) -> Vec<Drain> {
    let catalog = node.catalog();
    if !catalog.joined_nodes().any(|other| is_leaving(&catalog, other.id)) {
        return Vec::new();
    }
    let nodes = balance::status(node).await.unwrap_or_default().nodes.into_iter();
    let leaving = nodes.filter_map(|(id, status)| Some((id, status.drain?)));
    leaving
        .map(|(id, drain)| Drain { node: id.0, bytes_left: drain.bytes_left, seconds_left: drain.seconds_left })
        .collect()
}
