//! The validated settings of a node, and the settings of its components that follow from them.

use crate::{
    memory::{MemoryBudget, as_usize},
    objects::ObjectStores,
    settings::{
        ArnSettings, TtlChanges, accelerator::AcceleratorSettings, audit::AuditSettings,
        encryption::EncryptionSettings, events::EventSettings, functions::FunctionSettings, web::WebSettings,
    },
    time_scale,
};
use stator_admin::{KeyPair, NoticeSettings};
use stator_assembly::AllSettings;
use stator_catalog::TimeScale;
use stator_cluster::admin::Size;
use stator_gateway::{Authentication, PublicEndpoint, TlsSettings};
use stator_transport::JoinSecret;
use std::{net::SocketAddr, path::PathBuf, time::Duration};

/// The settings of a node, built by `stator dev` or `stator start`.
pub struct NodeSettings {
    pub data: PathBuf,
    pub clients: ClientSettings,
    pub accelerator: AcceleratorSettings,
    /// Peer networking settings. With `None`, the node runs standalone and accepts no peer connections.
    pub peers: Option<PeerSettings>,
    pub zone: String,
    /// Whether the node is accelerator-only: it serves reads from memory and holds no replicas.
    pub is_accelerator: bool,
    /// The newest format version that the node advertises as readable.
    pub format: u32,
    pub arn: ArnSettings,
    pub audit: AuditSettings,
    pub memory: Size,
    /// The start fills in `storage.encryption`, once it has unlocked the data keys.
    pub storage: stator_storage::Settings,
    pub encryption: EncryptionSettings,
    /// The upper limit of background I/O per second, or `None` for the default.
    pub background_rate: Option<Size>,
    pub tables: TableSettings,
    pub anti_entropy: stator_global_tables_service::AntiEntropySettings,
    pub functions: FunctionSettings,
    pub events: EventSettings,
    pub stores: ObjectStores,
}

/// Settings of the client port.
pub struct ClientSettings {
    pub listen: SocketAddr,
    pub advertise: Option<String>,
    /// A separate address for `/metrics`. With `None`, metrics are served on the API port.
    pub metrics_listen: Option<SocketAddr>,
    pub authentication: Authentication,
    /// The root access key of a new cluster, if the operator supplied one.
    pub root_key: Option<KeyPair>,
    /// How long the node accepts credentials without contact to a majority of its cluster. `None` sets no limit.
    pub isolation_timeout: Option<Duration>,
    pub allowed_origins: Vec<String>,
    pub allowed_hosts: Vec<String>,
    /// Whether the `/localnodes` endpoint is served.
    pub localnodes: bool,
    /// Whether the web console is served.
    pub console: bool,
    /// Whether the node applies the rules of `stator faults`.
    pub allows_faults: bool,
    pub tls: Option<TlsSettings>,
    /// A PEM file with additional CAs for OpenID Connect issuers.
    pub oidc_ca_file: Option<PathBuf>,
    pub web: WebSettings,
}

/// Defaults and limits for tables.
pub struct TableSettings {
    pub partitions: Option<u64>,
    pub tables_max: Option<u64>,
    pub units_max: Option<u64>,
    pub throttling: stator_replica::Throttling,
    pub stream_quota: Option<Size>,
    pub ttl_changes: TtlChanges,
}

impl NodeSettings {
    pub(crate) fn memory_budget(&self) -> MemoryBudget {
        let accelerator = self.accelerator.accelerator_memory.map(|size| size.0);
        MemoryBudget::divide(self.memory.0, accelerator, self.is_accelerator)
    }

    pub(crate) fn all_settings(&self) -> AllSettings {
        let mut settings = AllSettings::default();
        settings.cluster.partitions_of_new_table = self.tables.partitions;
        settings.cluster.tables_max = self.tables.tables_max;
        settings.cluster.time_to_live_at_any_time = self.tables.ttl_changes == TtlChanges::Unlimited;
        if let Some(rate) = self.background_rate {
            settings.consensus.background_bytes_per_second = rate.0;
        }
        settings.global_tables.anti_entropy = self.anti_entropy;
        settings.jobs.balancer = self.peers.as_ref().map(|peers| peers.balancer.clone()).unwrap_or_default();
        settings.jobs.balancer.partitions_min = self.tables.partitions.unwrap_or(1);
        settings.jobs.deleted_tables_max = self.tables.tables_max.unwrap_or(settings.jobs.deleted_tables_max);
        settings.lambda.policies_are_enforced = self.clients.authentication == Authentication::Verify;
        settings.messaging.policies_are_enforced = settings.lambda.policies_are_enforced;
        settings.messaging.quota_bytes = self.events.quota_bytes(&self.data).unwrap_or(settings.messaging.quota_bytes);
        settings.sns = self.events.sns(self.clients.tls.is_some());
        settings.workflows.retention = self.events.workflow_retention;
        settings.workflows.memory_bytes = as_usize(self.memory.0 / 16);
        settings.replica.effects_bytes_max = as_usize(self.memory_budget().effects);
        settings.replica.vector_codes_bytes_max = as_usize(self.memory_budget().storage / 3);
        settings.cluster.forwarded_bytes_max = as_usize(self.memory_budget().forwarded);
        settings.replica.read_threads_max = read_threads_max();
        if let Some(disk) = crate::resources::disk_space(&self.data) {
            divide_disk(&mut settings, disk.total_bytes);
        }
        if let Some(quota) = self.tables.stream_quota {
            settings.cluster.stream_quota_bytes = quota.0;
        }
        settings.replica.throttling = self.tables.throttling;
        time_scale::shorten_jobs(&mut settings, self.time_scale());
        settings
    }

    pub(crate) fn notices(&self, public_endpoint: &PublicEndpoint) -> NoticeSettings {
        NoticeSettings {
            policies_are_enforced: self.clients.authentication == Authentication::Verify,
            has_public_listener: matches!(public_endpoint, PublicEndpoint::Enabled { .. }),
            time_scale: self.time_scale(),
            public_failures: Default::default(),
            user_pool_failures: Default::default(),
        }
    }

    pub(crate) fn time_scale(&self) -> TimeScale {
        self.peers.as_ref().map(|peers| peers.time_scale).unwrap_or_default()
    }

    /// Returns addresses of cluster nodes to contact in addition to those stored in the data directory.
    pub(crate) fn seeds(&self) -> Vec<String> {
        self.peers.iter().flat_map(|peers| &peers.join).map(|joining| joining.address.clone()).collect()
    }

    pub(crate) fn invocation(&self, is_tls: bool) -> stator_lambda_service::Settings {
        let policies_are_enforced = self.clients.authentication == Authentication::Verify;
        stator_lambda_service::Settings { policies_are_enforced, ..self.functions.invocation(is_tls) }
    }

    pub(crate) fn gateway(&self, web_port: Option<u16>) -> stator_gateway::Settings {
        let memory = self.memory_budget();
        stator_gateway::Settings {
            unauthenticated_bytes_max: as_usize(memory.unauthenticated),
            bodies_bytes_max: as_usize(memory.requests),
            replies_bytes_max: as_usize(memory.replies),
            authentication: self.clients.authentication,
            clients_use_tls: self.clients.tls.is_some(),
            metrics_for_operators_only: self.clients.metrics_listen.is_some(),
            allowed_origins: self.clients.allowed_origins.clone(),
            allowed_hosts: with_sync_hosts(&self.clients.allowed_hosts),
            public_endpoint: self.clients.web.endpoint(web_port),
            ..Default::default()
        }
    }
}

/// Sets the limits that are shares of the disk.
fn divide_disk(settings: &mut AllSettings, total_bytes: u64) {
    /// Even a purged log may have three segments.
    const LOG_BYTES_MIN: u64 = 256 << 20;
    settings.cluster.stream_quota_bytes = total_bytes / 2;
    settings.consensus.log_bytes_max = (total_bytes / 8).max(LOG_BYTES_MIN).min(settings.consensus.log_bytes_max);
}

/// Adds the host names to which SDKs send StartSyncExecution and TestState. A name with a period gets none, because
/// anybody may register `sync-example.com` and use it for DNS rebinding.
fn with_sync_hosts(hosts: &[String]) -> Vec<String> {
    let local = hosts.iter().map(String::as_str).filter(|host| !host.contains('.')).chain(["localhost"]);
    hosts.iter().cloned().chain(local.map(|host| format!("sync-{host}"))).collect()
}

/// Returns the number of threads for each queue of disk reads. A core serves about 4,000 such reads a second, so four
/// threads keep it busy on a network disk that takes 1 ms for a read. Both queues must fit in the blocking pool.
fn read_threads_max() -> usize {
    std::thread::available_parallelism().map_or(0, |cores| 4 * cores.get()).clamp(8, 48)
}

/// Settings for communication with other nodes.
pub struct PeerSettings {
    pub listen: SocketAddr,
    pub advertise: Option<String>,
    pub join: Option<JoinSettings>,
    pub balancer: stator_balancer::Settings,
    /// Whether the other nodes use the same disk, so that a move frees no space.
    pub is_disk_shared: bool,
    pub time_scale: TimeScale,
}

/// The node to contact and the secret to use when joining a cluster.
pub struct JoinSettings {
    pub address: String,
    /// With `None`, a secret is obtained automatically if the contacted node runs on this machine as the same user.
    pub secret: Option<JoinSecret>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_log_of_a_small_disk_is_limited_to_a_share_of_it() {
        for (disk_gib, log_mib) in [(1, 256), (8, 1_024), (1_000, 4_096)] {
            let mut settings = AllSettings::default();
            divide_disk(&mut settings, disk_gib << 30);
            assert_eq!(settings.consensus.log_bytes_max, log_mib << 20);
        }
    }
}
