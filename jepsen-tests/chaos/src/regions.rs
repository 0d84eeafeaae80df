//! Links clusters as regions, and routes client operations to the right region.

use crate::{
    cluster::Cluster,
    error::Error,
    sdk::{SdkClient, to_outcome},
};
use aws_sdk_dynamodb::types::{CreateReplicationGroupMemberAction, ReplicaStatus, ReplicationGroupUpdate};
use stator_client::{Address, Endpoints};
use stator_workloads::client::{Answer, BoxFuture, Client, Operation, Outcome};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Interval at which clients refresh their list of nodes.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The region used for a cluster without `--region`, and for databases without regions.
const DEFAULT_REGION: &str = "us-east-1";
/// Time allowed for the replica of a small table to become active in another region.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Links two clusters as regions, with the commands that an operator would use.
pub fn link(home: &mut Cluster, remote: &mut Cluster) -> Result<(), Error> {
    let secret = home.directory.path().join("region-secret");
    std::fs::write(&secret, home.administer(0, &["regions", "secret"])?).map_err(Error::io("write a secret"))?;
    let secret = secret.display().to_string();
    remote.administer(0, &["regions", "add", &home.nodes[0].peer_address, "--secret-file", &secret])?;
    (home.remote_links, remote.remote_links) = (Some(remote.links.clone()), Some(home.links.clone()));
    Ok(())
}

/// A client for all clusters of a run. Each operation goes to the region in its table's ARN, or to the first cluster if
/// it has no ARN.
pub struct RegionClients {
    first: SdkClient,
    others: BTreeMap<&'static str, SdkClient>,
}

impl RegionClients {
    pub async fn of(clusters: &[Cluster]) -> Result<RegionClients, Error> {
        let (first, others) = clusters.split_first().ok_or_else(|| Error::Cluster("there is no cluster".to_owned()))?;
        let mut clients = RegionClients { first: client_of(first).await?, others: BTreeMap::new() };
        for cluster in others {
            clients.others.insert(region_of(cluster), client_of(cluster).await?);
        }
        Ok(clients)
    }

    /// Adds a replica of a table of the first region in every other region, and waits until all are active.
    pub async fn replicate(&self, table: &str) -> Result<(), Error> {
        for (region, other) in &self.others {
            let create = CreateReplicationGroupMemberAction::builder().region_name(*region).build();
            let update = ReplicationGroupUpdate::builder().create(create.expect("the region name is set")).build();
            let request = self.first.client.update_table().table_name(table).replica_updates(update);
            let outcome = to_outcome(request.send().await, |_| Ok(Answer::Written(None)));
            outcome
                .map_err(|failure| Error::Cluster(format!("failed to create a replica in {region}: {failure:?}")))?;
            let deadline = Instant::now() + REPLICA_TIMEOUT;
            while !(has_replicas(&self.first, table).await && has_replicas(other, table).await) {
                if Instant::now() >= deadline {
                    let waited = REPLICA_TIMEOUT.as_secs();
                    return Err(Error::Cluster(format!("{region} has no replica of {table} after {waited} s")));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

impl Client for RegionClients {
    fn call(&self, operation: Operation) -> BoxFuture<'_, Outcome> {
        let other = operation.region().and_then(|region| self.others.get(region));
        other.unwrap_or(&self.first).call(operation)
    }
}

/// Returns whether the region of `client` reports that the table has replicas and that all of them are active.
async fn has_replicas(client: &SdkClient, table: &str) -> bool {
    let described = client.client.describe_table().table_name(table).send().await;
    let replicas = described.ok().and_then(|reply| reply.table?.replicas).unwrap_or_default();
    !replicas.is_empty() && replicas.iter().all(|replica| replica.replica_status == Some(ReplicaStatus::Active))
}

fn region_of(cluster: &Cluster) -> &'static str {
    cluster.plan.region.unwrap_or(DEFAULT_REGION)
}

async fn client_of(cluster: &Cluster) -> Result<SdkClient, Error> {
    let address = |text: String| Address::parse(&text).map_err(|error| Error::Cluster(error.to_string()));
    let seeds = cluster.client_addresses().into_iter().map(address).collect::<Result<Vec<_>, _>>()?;
    let found = match cluster.external {
        Some(_) => Endpoints::fixed(seeds),
        None => Endpoints::discover(seeds, REFRESH_INTERVAL).await,
    };
    let endpoints = found.map_err(|error| Error::Cluster(error.to_string()))?;
    Ok(SdkClient::new(endpoints, &cluster.key, region_of(cluster)))
}
