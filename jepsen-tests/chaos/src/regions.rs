//! Links clusters as regions, and routes client operations to the right region.

use crate::{
    cluster::Cluster,
    error::Error,
    sdk::{SdkClient, to_outcome},
};
use aws_sdk_dynamodb::{
    operation::update_table::builders::UpdateTableFluentBuilder,
    types::{
        CreateGlobalTableWitnessGroupMemberAction, CreateReplicationGroupMemberAction, GlobalTableWitnessGroupUpdate,
        MultiRegionConsistency, ReplicaStatus, ReplicationGroupUpdate, TableStatus, WitnessStatus,
    },
};
use stator_client::{Address, Endpoints};
use stator_experiment::Consistency;
use stator_workloads::client::{Answer, BoxFuture, Client, Operation, Outcome};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Interval at which clients refresh their list of nodes.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The region used for a cluster without `--region`, and for databases without regions.
const DEFAULT_REGION: &str = "us-east-1";
/// Time allowed for the replicas of an empty table to become active.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Links all clusters as regions, with the commands that an operator would use. A region that is linked to the first
/// is thereby linked to all earlier ones.
pub fn link(clusters: &[Cluster]) -> Result<(), Error> {
    let Some((home, others)) = clusters.split_first() else { return Ok(()) };
    for remote in others {
        let secret = home.directory.path().join("region-secret");
        std::fs::write(&secret, home.administer(0, &["regions", "secret"])?).map_err(Error::io("write a secret"))?;
        let secret = secret.display().to_string();
        remote.administer(0, &["regions", "add", &home.nodes[0].peer_address, "--secret-file", &secret])?;
    }
    Ok(())
}

/// A client for all clusters of a run. Each operation goes to the region in its table's ARN, or to the first cluster if
/// it has no ARN.
pub struct RegionClients {
    /// The name and the client of each cluster. Never empty.
    pub all: Vec<(String, Arc<SdkClient>)>,
}

impl RegionClients {
    pub async fn of(clusters: &[Cluster]) -> Result<RegionClients, Error> {
        let mut all = Vec::new();
        for cluster in clusters {
            let client = client_of(cluster, &cluster.members(), cluster.external.is_none()).await?;
            all.push((region_of(cluster).to_owned(), client));
        }
        Ok(RegionClients { all })
    }

    pub fn first(&self) -> &SdkClient {
        &self.all[0].1
    }

    /// Extends an empty table of the first region to all other regions, and waits until it is active everywhere.
    pub async fn replicate(&self, table: &str, consistency: Consistency) -> Result<(), Error> {
        let request = self.first().client.update_table().table_name(table);
        let replica = |index: usize| {
            let create = CreateReplicationGroupMemberAction::builder().region_name(&self.all[index].0).build();
            ReplicationGroupUpdate::builder().create(create.expect("the region name is set")).build()
        };
        let strong = || request.clone().multi_region_consistency(MultiRegionConsistency::Strong);
        match consistency {
            Consistency::Eventual => {
                for index in 1..self.all.len() {
                    self.update(request.clone().replica_updates(replica(index)), table, index + 1).await?;
                }
                Ok(())
            }
            Consistency::Strong => {
                self.update(strong().replica_updates(replica(1)).replica_updates(replica(2)), table, 3).await
            }
            Consistency::StrongWithWitness => {
                let create = CreateGlobalTableWitnessGroupMemberAction::builder().region_name(&self.all[2].0).build();
                let witness = GlobalTableWitnessGroupUpdate::builder().create(create.expect("the region name is set"));
                let request = strong().replica_updates(replica(1)).global_table_witness_updates(witness.build());
                self.update(request, table, 2).await
            }
        }
    }

    /// Sends the request, and waits until the table is active in the first `regions` regions.
    async fn update(&self, request: UpdateTableFluentBuilder, table: &str, regions: usize) -> Result<(), Error> {
        let outcome = to_outcome(request.send().await, |_| Ok(Answer::Written(None)));
        if outcome != Ok(Answer::Written(None)) {
            return Err(Error::Cluster(format!("failed to create the replicas of {table}: {outcome:?}")));
        }
        let deadline = Instant::now() + REPLICA_TIMEOUT;
        for (region, client) in &self.all[..regions] {
            while !is_active(client, table, regions - 1).await {
                if Instant::now() >= deadline {
                    let waited = REPLICA_TIMEOUT.as_secs();
                    return Err(Error::Cluster(format!("{table} is not active in {region} after {waited} s")));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

impl Client for RegionClients {
    fn call(&self, operation: Operation) -> BoxFuture<'_, Outcome> {
        let named = self.all.iter().find(|(region, _)| Some(region.as_str()) == operation.region());
        named.map_or(self.first(), |(_, client)| client).call(operation)
    }
}

/// Returns whether the region of `client` reports at least `replicas` replicas, and everything as active.
async fn is_active(client: &SdkClient, table: &str, replicas: usize) -> bool {
    let described = client.client.describe_table().table_name(table).send().await;
    described.ok().and_then(|reply| reply.table).is_some_and(|table| {
        table.table_status == Some(TableStatus::Active)
            && table.replicas().len() >= replicas
            && table.replicas().iter().all(|replica| replica.replica_status == Some(ReplicaStatus::Active))
            && table.global_table_witnesses().iter().all(|one| one.witness_status == Some(WitnessStatus::Active))
    })
}

fn region_of(cluster: &Cluster) -> &str {
    let of_system = cluster.external.as_ref().and_then(|system| system.region.as_deref());
    of_system.or(cluster.plan.region.as_deref()).unwrap_or(DEFAULT_REGION)
}

/// Returns a client of the nodes at `indexes`. With `discovers`, it uses all nodes that they know.
pub async fn client_of(cluster: &Cluster, indexes: &[usize], discovers: bool) -> Result<Arc<SdkClient>, Error> {
    let failed = |error: stator_client::Error| Error::Cluster(error.to_string());
    let seeds = indexes.iter().map(|index| Address::parse(&cluster.nodes[*index].client_address));
    let seeds = seeds.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let found = match (discovers, seeds.len()) {
        (true, _) => Endpoints::discover(seeds, REFRESH_INTERVAL).await,
        (false, 1) => Endpoints::fixed(seeds),
        (false, _) => Endpoints::with_health_checks(seeds, REFRESH_INTERVAL),
    };
    Ok(Arc::new(SdkClient::new(found.map_err(failed)?, &cluster.key, region_of(cluster))))
}
