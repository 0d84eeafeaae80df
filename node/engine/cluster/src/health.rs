//! Exchanges health reports between nodes, so that any node can report the health of the whole cluster.
//!
//! The server writes and reads the reports (`NodeHealth` in `proto/stator/admin.proto`). Here they are opaque bytes.

use crate::{
    catalog::{Answer, Message},
    host::Host,
    node::Node,
};
use bytes::Bytes;
use futures::future::join_all;
use stator_environment::BoxFuture;
use stator_item::NodeId;
use std::{collections::BTreeMap, time::Duration};

/// Timeout of a health report request. It is longer than the time that the responding node may spend testing access to
/// the backup archive.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A callback that builds this node's health report, or returns `None` during shutdown. Its argument selects whether to
/// test access to the backup archive.
pub type HealthCheck = Box<dyn Fn(bool) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// Registers `check` as the source of this node's health report. A second call has no effect.
pub fn serve(node: &Node, check: HealthCheck) {
    node.host.health_check.get_or_init(|| check);
}

/// Collects the health reports of all live nodes, including this one. A node's entry is `None` if the node is starting
/// or did not respond in time.
pub async fn gather(node: &Node, probe: bool) -> BTreeMap<NodeId, Option<Bytes>> {
    let ask = |other: NodeId| async move {
        if other == node.id() {
            return (other, own_report(&node.host, probe).await);
        }
        let request = Message::Health { probe };
        let answer = tokio::select! {
            biased;
            () = node.heartbeats.wait_until_dead(other) => None,
            answer = node.ask(other, &request, REPORT_TIMEOUT) => answer,
        };
        (other, if let Some(Answer::Health(report)) = answer { report } else { None })
    };
    join_all(node.alive().into_iter().map(ask)).await.into_iter().collect()
}

pub(crate) async fn own_report(host: &Host, probe: bool) -> Option<Bytes> {
    host.health_check.get()?(probe).await
}
