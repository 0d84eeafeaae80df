//! Changes the table's settings while faults are injected, so that nodes and regions often miss some of the changes.

use super::{CrossFeature, HOME, TABLE, eventually};
use crate::{
    client::{CLIENT_TIMEOUT, Client, ask, ask_node, retry_until, retry_until_ok},
    cluster::Cluster,
    functions,
    regions::Regions,
    wire,
};
use serde_json::{Value as Json, json};
use stator_catalog::{Acceleration, AcceleratorChange, AcceleratorView, Change, ConsistencyLevel};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use stator_lambda_model::state::{LambdaCatalog, MappingChange};
use stator_workloads::{Answer, Client as _, MappingOptions};
use std::{collections::BTreeSet, time::Duration};

/// A cache consistency level that is known to be in effect for the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheLevel {
    pub acceleration: Acceleration,
    /// The sequence number of the change that set this cache consistency level.
    pub number: u64,
    /// The first catalog revision that contains the setting.
    revision: u64,
}

#[derive(Default)]
pub struct Settings {
    /// The current cache setting. `None` during a change, and after a change with an unknown outcome.
    cache_level: Option<CacheLevel>,
    /// The statement ID of the table's last acknowledged resource policy. `pending_policies` has the IDs of policies
    /// whose requests may still arrive.
    policy: String,
    pending_policies: BTreeSet<String>,
    /// All writes sent after this time must appear in the table's current stream.
    stream_since: Duration,
    /// The labels of the streams that were disabled.
    disabled_streams: BTreeSet<String>,
}

impl CrossFeature {
    pub(super) async fn change_settings(&self) -> Result<(), String> {
        let others = async {
            while self.pause(2_500).await {
                match self.random_below(3) {
                    0 => self.put_policy().await?,
                    // A global table must keep its stream.
                    1 if self.regions.clusters.len() == 1 => self.replace_stream().await?,
                    _ => self.add_or_drop_index().await,
                }
            }
            Ok(())
        };
        tokio::try_join!(self.change_cache_level(), self.toggle_time_to_live(), others).map(drop)
    }

    /// Returns the cache consistency level that a node of the main region currently applies, or `None` if that is
    /// uncertain.
    pub(super) fn cache_level(&self, node: NodeId) -> Option<CacheLevel> {
        let (level, catalog) = (self.settings.lock().cache_level?, self.home().node(node)?.catalog());
        let applied = AcceleratorView(&catalog).table(catalog.table(TABLE)?.id);
        (catalog.revision() >= level.revision && applied == level.acceleration).then_some(level)
    }

    async fn change_cache_level(&self) -> Result<(), String> {
        const LEVELS: [ConsistencyLevel; 5] = [
            ConsistencyLevel::Dax,
            ConsistencyLevel::Dax,
            ConsistencyLevel::Bounded,
            ConsistencyLevel::Fresh,
            ConsistencyLevel::Strong,
        ];
        for number in 0.. {
            let nodes = self.home().nodes();
            if let Some(node) = self.home().node(nodes[number as usize % nodes.len()]) {
                let acceleration = Acceleration {
                    consistency: LEVELS[self.random_below(5) as usize],
                    is_for_http: self.random_below(8) > 0,
                };
                self.settings.lock().cache_level = None;
                let change = AcceleratorChange::Accelerate { table: TABLE.to_owned(), acceleration };
                let changed = node.change(Change::Accelerator(change), node.deadline(CLIENT_TIMEOUT));
                // Use a timeout, because the node may crash during the change.
                if let Ok(Ok(_)) = tokio::time::timeout(CLIENT_TIMEOUT, changed).await {
                    let revision = self.home().newest_catalog().map_or(u64::MAX, |catalog| catalog.revision());
                    self.settings.lock().cache_level = Some(CacheLevel { acceleration, number, revision });
                }
                self.home().world.trace_event(|| format!("cache level {:?}", self.settings.lock().cache_level));
            }
            if !self.pause(4_000).await {
                break;
            }
        }
        Ok(())
    }

    async fn toggle_time_to_live(&self) -> Result<(), String> {
        let update = |enabled| {
            let specification = json!({"Enabled": enabled, "AttributeName": "expires"});
            json!({"TableName": TABLE, "TimeToLiveSpecification": specification})
        };
        let describe = || (Operation::DescribeTimeToLive, json!({"TableName": TABLE}));
        while self.pause(2_000).await {
            self.model.lock().expiry_periods.push((self.now(), None));
            let enabled =
                ask(self.home(), self.random_below(7) as usize, Operation::UpdateTimeToLive, &update(true)).await;
            self.home().world.trace_event(|| format!("enabling time to live: {enabled:?}"));
            match enabled {
                Some((200, _)) => {}
                Some((400, _)) => {
                    self.model.lock().expiry_periods.pop();
                    continue;
                }
                // The request to enable time to live may still arrive, so items may expire at any time from now on.
                _ => return Ok(()),
            }
            self.pause(4_000).await;
            let is_disabled = |status, response: &Json| {
                (status == 200 || response.to_string().contains("TimeToLive is already disabled")).then_some(())
            };
            retry_until(self.home(), (Operation::UpdateTimeToLive, update(false)), is_disabled).await?;
            let is_disabled = |_, response: &Json| {
                (response["TimeToLiveDescription"]["TimeToLiveStatus"] == "DISABLED").then_some(())
            };
            retry_until(self.home(), describe(), is_disabled).await?;
            self.home().world.trace_event(|| "time to live is disabled".to_owned());
            if let Some((_, end)) = self.model.lock().expiry_periods.last_mut() {
                *end = Some(self.now());
            }
            // Usually stop here and leave time to live disabled. This checks that items are no longer deleted when they
            // expire.
            if self.random_below(3) > 0 {
                break;
            }
        }
        Ok(())
    }

    /// Adds or drops a global index through a random region. The request is often rejected, because another change is
    /// in progress.
    async fn add_or_drop_index(&self) {
        let table = TABLE.to_owned();
        let (operation, body) = wire::request(&match self.random_below(2) {
            0 => stator_workloads::Operation::AddIndex { table },
            _ => stator_workloads::Operation::DropIndex { table },
        });
        let cluster = &self.regions.clusters[self.random_below(self.regions.clusters.len() as u64) as usize];
        let body = serde_json::from_slice(&body).expect("requests are JSON");
        let answer = ask(cluster, self.random_below(7) as usize, operation, &body).await.map(|(status, _)| status);
        self.home().world.trace_event(|| format!("{}: {body}: {answer:?}", cluster.site.region));
    }

    pub(super) async fn put_policy(&self) -> Result<(), String> {
        let (arn, id) = (table_arn(self.home()), format!("At{}", self.now().as_micros()));
        let statement =
            json!({"Sid": id, "Effect": "Allow", "Principal": "*", "Action": "dynamodb:GetItem", "Resource": arn});
        let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
        let put = json!({"ResourceArn": arn, "Policy": policy.to_string()});
        loop {
            match ask(self.home(), self.random_below(7) as usize, Operation::PutResourcePolicy, &put).await {
                Some((200, _)) => self.settings.lock().policy = id.clone(),
                Some((400, _)) => {}
                _ => drop(self.settings.lock().pending_policies.insert(id.clone())),
            }
            // Give the table a resource policy from the start, so that new replicas have one to copy.
            if !self.settings.lock().policy.is_empty() || self.now() > Duration::from_secs(600) {
                return Ok(());
            }
            self.pause(500).await;
        }
    }

    /// Disables the stream, and enables a new one.
    async fn replace_stream(&self) -> Result<(), String> {
        let update = |stream| json!({"TableName": TABLE, "StreamSpecification": stream});
        let disable = update(json!({"StreamEnabled": false}));
        self.settings.lock().stream_since = Duration::MAX;
        let disabled = ask(self.home(), self.random_below(7) as usize, Operation::UpdateTable, &disable).await;
        if !matches!(disabled, Some((200 | 400, _))) {
            // The request to disable the stream may still arrive and disable a later stream, so do not enable a new
            // one.
            return Ok(());
        }
        let label =
            disabled.as_ref().and_then(|(_, response)| response["TableDescription"]["LatestStreamLabel"].as_str());
        self.settings.lock().disabled_streams.extend(label.map(str::to_owned));
        let enable = update(json!({"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"}));
        let has_stream =
            |status, response: &Json| (status == 200 || response.to_string().contains("already has")).then_some(());
        retry_until(self.home(), (Operation::UpdateTable, enable), has_stream).await?;
        let is_active = |_, response: &Json| {
            let table = &response["Table"];
            let is_enabled = table["TableStatus"] == "ACTIVE" && table["StreamSpecification"]["StreamEnabled"] == true;
            // DescribeTable is eventually consistent, so an isolated node may still show an old stream as enabled.
            let is_former = self.settings.lock().disabled_streams.contains(table["LatestStreamLabel"].as_str()?);
            if is_enabled && is_former {
                self.home().world.trace_event(|| "DescribeTable shows an old stream".to_owned());
            }
            (is_enabled && !is_former).then_some(())
        };
        retry_until(self.home(), (Operation::DescribeTable, json!({"TableName": TABLE})), is_active).await?;
        self.settings.lock().stream_since = self.now();
        Ok(())
    }

    /// Creates an event source mapping that invokes a function with all records of the table's current stream.
    pub(super) async fn map_function(&self) -> Result<(), String> {
        let client = Client { cluster: self.home().clone(), number: 0, node: None };
        let mapping = MappingOptions { enabled: true, batch_size: 100, parallelization: 1, bisects: false };
        eventually(async || {
            self.delete_mapping_of_former_stream().await?;
            match client.call(stator_workloads::Operation::Map { table: TABLE.to_owned(), mapping }).await {
                Ok(Answer::Mapped) => Ok(()),
                other => Err(format!("the stream cannot be mapped to a function: {other:?}")),
            }
        })
        .await
    }

    async fn delete_mapping_of_former_stream(&self) -> Result<(), String> {
        let node = self.home().nodes().into_iter().find_map(|id| self.home().node(id)).ok_or("no node is up")?;
        let catalog = node.newest_catalog(node.deadline(CLIENT_TIMEOUT)).await;
        let table = catalog.table(TABLE).ok_or("the table does not exist")?;
        let label = table.stream().map(|stream| stream.label);
        let former = catalog
            .table_mappings()
            .iter()
            .find(|one| one.source.table == table.id && Some(one.source.stream) != label);
        let Some(id) = former.map(|mapping| mapping.id) else { return Ok(()) };
        let delete = Change::from(MappingChange::Delete { id });
        node.change(delete, node.deadline(CLIENT_TIMEOUT)).await.map_err(|error| error.to_string())?;
        Err("the mapping of an old stream is being deleted".to_owned())
    }

    /// Checks that the function receives every acknowledged put since the stream was last enabled.
    pub(super) async fn check_trigger(&self) -> Result<(), String> {
        let since = self.settings.lock().stream_since;
        if since == Duration::MAX {
            return Ok(());
        }
        self.map_function().await?;
        eventually(async || {
            let deliveries = self.home().world.deliveries(&functions::arn(TABLE));
            let delivered: BTreeSet<i64> = deliveries.iter().map(|delivery| delivery.v).collect();
            let missing = self.model.lock().acknowledged_values(since).find(|v| !delivered.contains(&(*v as i64)));
            missing.map_or(Ok(()), |value| Err(format!("the trigger never received the put of value {value}")))
        })
        .await
    }

    /// Checks that every node has the latest policy, and that all regions converge to the same indexes and TTL setting.
    pub(super) async fn check_settings(&self, regions: &Regions) -> Result<(), String> {
        eventually(async || {
            for node in self.home().nodes() {
                let (policy, settings) = (policy(self.home(), node).await?, self.settings.lock());
                let mut allowed = settings.pending_policies.iter().chain([&settings.policy]);
                if !allowed.any(|id| policy.contains(&format!("\"{id}\""))) {
                    return Err(format!("node {node} has the policy {policy}, not {}", settings.policy));
                }
            }
            let home = shared_settings(&regions.clusters[HOME]).await?;
            for cluster in &regions.clusters[1..] {
                let other = shared_settings(cluster).await?;
                if other != home {
                    return Err(format!(
                        "{} has the settings {other}, but the home region has {home}",
                        cluster.site.region
                    ));
                }
            }
            Ok(())
        })
        .await
    }
}

pub fn table_arn(cluster: &Cluster) -> String {
    format!("arn:aws:dynamodb:{}:000000000000:table/{TABLE}", cluster.site.region)
}

async fn policy(cluster: &Cluster, node: NodeId) -> Result<String, String> {
    let get = json!({"ResourceArn": table_arn(cluster)});
    let answer = ask_node(cluster, node, (Operation::GetResourcePolicy, &get), CLIENT_TIMEOUT).await;
    let policy = answer.as_ref().and_then(|(_, response)| response["Policy"].as_str());
    policy.map(str::to_owned).ok_or_else(|| format!("node {node} returned no policy: {answer:?}"))
}

/// Returns the settings that replicate between regions: the global indexes and time to live.
async fn shared_settings(cluster: &Cluster) -> Result<Json, String> {
    let table = retry_until_ok(cluster, Operation::DescribeTable, json!({"TableName": TABLE})).await?;
    let mut indexes = BTreeSet::new();
    for index in table["Table"]["GlobalSecondaryIndexes"].as_array().into_iter().flatten() {
        if index["IndexStatus"] != "ACTIVE" {
            return Err(format!("an index of {} never became active: {index}", cluster.site.region));
        }
        indexes.insert(index["IndexName"].to_string());
    }
    Ok(json!([indexes, retry_until_ok(cluster, Operation::DescribeTimeToLive, json!({"TableName": TABLE})).await?]))
}
