//! Metrics of this node's reads from and writes to the archive.

use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_environment::Register;

#[derive(Clone, Default)]
pub(crate) struct Metrics {
    pub written_bytes: Counter,
    pub read_bytes: Counter,
    pub failures: Counter,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_archive");
        Metrics {
            written_bytes: registry.metric(
                "written_bytes",
                "Bytes of base snapshots and log segments that this node wrote to the archive",
            ),
            read_bytes: registry
                .metric("read_bytes", "Bytes of base snapshots and log segments that this node read from the archive"),
            failures: registry.metric("failures", "Archive operations of this node that failed or were rejected"),
        }
    }
}
