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

/// A partition whose stream records have reached this percentage of the quota is reported.
pub const STREAM_QUOTA_WARN_PERCENT: u64 = 80;
/// The first cluster format in which all nodes understand [`Message::Health`].
const HEALTH_FORMAT: u32 = 5;
/// Longer than a node waits for its archive.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes this node's report, or `None` while the node shuts down. The argument says whether to probe the archive.
pub type HealthCheck = Box<dyn Fn(bool) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// Answers requests for this node's report with `check` from now on. A second call has no effect.
pub fn serve(node: &Node, check: HealthCheck) {
    node.host.health_check.get_or_init(|| check);
}

/// Asks every live node for its report, this one included. `None`: the node is starting or did not answer in time.
///
/// While the cluster's format is below 5, only this node is asked.
pub async fn gather(node: &Node, probe: bool) -> BTreeMap<NodeId, Option<Bytes>> {
    let ask = |other: NodeId| async move {
        if other == node.id() {
            return (other, own_report(&node.host, probe).await);
        }
        let question = Message::Health { probe };
        let answer = tokio::select! {
            biased;
            () = node.heartbeats.death_of(other) => None,
            answer = node.ask(other, &question, REPORT_TIMEOUT) => answer,
        };
        (other, if let Some(Answer::Health(report)) = answer { report } else { None })
    };
    let asked = if node.catalog().format() >= HEALTH_FORMAT { node.alive() } else { [node.id()].into() };
    join_all(asked.into_iter().map(ask)).await.into_iter().collect()
}

/// The bytes of stream records at which leaders on this node throttle a partition's writes.
pub fn stream_quota_bytes(node: &Node) -> u64 {
    node.host.parts.settings.stream_quota_bytes
}

pub(crate) async fn own_report(host: &Host, probe: bool) -> Option<Bytes> {
    host.health_check.get()?(probe).await
}
