//! Changes of the table's settings. They go on during the faults, so nodes and regions often miss some of them.

use super::{CrossFeature, HOME, TABLE, eventually};
use crate::{
    client::{CLIENT_WAIT, Client, ask, ask_node, done, until},
    cluster::Cluster,
    functions,
    regions::Regions,
    wire,
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::{Accelerated, Acceleration, AcceleratorChange, Change, MappingChange, Promise};
use stator_item::NodeId;
use stator_workloads::{Answer, Client as _, MappingShape};
use std::{collections::BTreeSet, time::Duration};

/// A setting of the cache that is known to be in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheLevel {
    pub acceleration: Acceleration,
    /// Counts the changes.
    pub number: u64,
    /// The catalog has the setting from this revision on.
    revision: u64,
}

#[derive(Default)]
pub struct Settings {
    /// `None` during a change, and after one with an unknown outcome.
    cache_level: Option<CacheLevel>,
    /// The statement ids of the last acknowledged policy, and of those whose requests may still arrive.
    policy: String,
    pending_policies: BTreeSet<String>,
    /// The table's current stream has all writes that were sent after this time.
    stream_since: Duration,
    /// The labels of the streams that were disabled.
    disabled_streams: BTreeSet<String>,
}

impl CrossFeature {
    pub(super) async fn change_settings(&self) -> Result<(), String> {
        let others = async {
            while self.pause(2_500).await {
                match self.below(3) {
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

    /// The level that a node of the home region applies now, if that is certain.
    pub(super) fn cache_level(&self, node: NodeId) -> Option<CacheLevel> {
        let (level, catalog) = (self.settings.lock().cache_level?, self.home().node(node)?.catalog());
        let applied = Accelerated(&catalog).table(catalog.table(TABLE)?.id);
        (catalog.revision() >= level.revision && applied == level.acceleration).then_some(level)
    }

    async fn change_cache_level(&self) -> Result<(), String> {
        const PROMISES: [Promise; 5] = [Promise::Dax, Promise::Dax, Promise::Bounded, Promise::Fresh, Promise::Strong];
        for number in 0.. {
            let nodes = self.home().nodes();
            if let Some(node) = self.home().node(nodes[number as usize % nodes.len()]) {
                let acceleration =
                    Acceleration { promise: PROMISES[self.below(5) as usize], is_for_http: self.below(8) > 0 };
                self.settings.lock().cache_level = None;
                let change = AcceleratorChange::Accelerate { table: TABLE.to_owned(), acceleration };
                let changed = node.change(Change::Accelerator(change), node.deadline(CLIENT_WAIT));
                // The node may die meanwhile.
                if let Ok(Ok(_)) = tokio::time::timeout(CLIENT_WAIT, changed).await {
                    let revision = self.home().newest_catalog().map_or(u64::MAX, |catalog| catalog.revision());
                    self.settings.lock().cache_level = Some(CacheLevel { acceleration, number, revision });
                }
                self.home().world.note(|| format!("cache level {:?}", self.settings.lock().cache_level));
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
            let enabled = ask(self.home(), self.below(7) as usize, Operation::UpdateTimeToLive, &update(true)).await;
            self.home().world.note(|| format!("enabling time to live: {enabled:?}"));
            match enabled {
                Some((200, _)) => {}
                Some((400, _)) => {
                    self.model.lock().expiry_periods.pop();
                    continue;
                }
                // The request may still arrive, so the period has no end.
                _ => return Ok(()),
            }
            self.pause(4_000).await;
            let is_disabled = |status, said: &Json| {
                (status == 200 || said.to_string().contains("TimeToLive is already disabled")).then_some(())
            };
            until(self.home(), (Operation::UpdateTimeToLive, update(false)), is_disabled).await?;
            let is_disabled =
                |_, said: &Json| (said["TimeToLiveDescription"]["TimeToLiveStatus"] == "DISABLED").then_some(());
            until(self.home(), describe(), is_disabled).await?;
            self.home().world.note(|| "time to live is disabled".to_owned());
            if let Some((_, end)) = self.model.lock().expiry_periods.last_mut() {
                *end = Some(self.now());
            }
            // Items whose time comes now must survive, unless time to live is enabled again.
            if self.below(3) > 0 {
                break;
            }
        }
        Ok(())
    }

    /// In any region. The request is often refused, because another change is under way.
    async fn add_or_drop_index(&self) {
        let table = TABLE.to_owned();
        let (operation, body) = wire::request(&match self.below(2) {
            0 => stator_workloads::Operation::AddIndex { table },
            _ => stator_workloads::Operation::DropIndex { table },
        });
        let cluster = &self.regions.clusters[self.below(self.regions.clusters.len() as u64) as usize];
        let body = serde_json::from_slice(&body).expect("requests are JSON");
        let answer = ask(cluster, self.below(7) as usize, operation, &body).await.map(|(status, _)| status);
        self.home().world.note(|| format!("{}: {body}: {answer:?}", cluster.place.region));
    }

    pub(super) async fn put_policy(&self) -> Result<(), String> {
        let (arn, id) = (table_arn(self.home()), format!("At{}", self.now().as_micros()));
        let statement =
            json!({"Sid": id, "Effect": "Allow", "Principal": "*", "Action": "dynamodb:GetItem", "Resource": arn});
        let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
        let put = json!({"ResourceArn": arn, "Policy": policy.to_string()});
        loop {
            match ask(self.home(), self.below(7) as usize, Operation::PutResourcePolicy, &put).await {
                Some((200, _)) => self.settings.lock().policy = id.clone(),
                Some((400, _)) => {}
                _ => drop(self.settings.lock().pending_policies.insert(id.clone())),
            }
            // New replicas copy the policy, so the table needs one from the start.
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
        let disabled = ask(self.home(), self.below(7) as usize, Operation::UpdateTable, &disable).await;
        if !matches!(disabled, Some((200 | 400, _))) {
            // The request may still arrive and end any later stream.
            return Ok(());
        }
        let label = disabled.as_ref().and_then(|(_, said)| said["TableDescription"]["LatestStreamLabel"].as_str());
        self.settings.lock().disabled_streams.extend(label.map(str::to_owned));
        let enable = update(json!({"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"}));
        let has_stream =
            |status, said: &Json| (status == 200 || said.to_string().contains("already has")).then_some(());
        until(self.home(), (Operation::UpdateTable, enable), has_stream).await?;
        let is_active = |_, said: &Json| {
            let table = &said["Table"];
            let is_enabled = table["TableStatus"] == "ACTIVE" && table["StreamSpecification"]["StreamEnabled"] == true;
            // DescribeTable is eventually consistent: a node that is cut off still shows a former stream as enabled.
            let is_former = self.settings.lock().disabled_streams.contains(table["LatestStreamLabel"].as_str()?);
            if is_enabled && is_former {
                self.home().world.note(|| "DescribeTable shows a former stream".to_owned());
            }
            (is_enabled && !is_former).then_some(())
        };
        until(self.home(), (Operation::DescribeTable, json!({"TableName": TABLE})), is_active).await?;
        self.settings.lock().stream_since = self.now();
        Ok(())
    }

    /// Has a function called with all records of the table's current stream.
    pub(super) async fn map_function(&self) -> Result<(), String> {
        let client = Client { cluster: self.home().clone(), number: 0, node: None };
        let mapping = MappingShape { enabled: true, batch_size: 100, parallelization: 1, bisects: false };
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
        let catalog = node.newest_catalog(node.deadline(CLIENT_WAIT)).await;
        let table = catalog.table(TABLE).ok_or("the table is gone")?;
        let label = table.stream().map(|stream| stream.label);
        let former = catalog.mappings().iter().find(|one| one.table == table.id && Some(one.stream) != label);
        let Some(id) = former.map(|mapping| mapping.id) else { return Ok(()) };
        let delete = Change::Mapping(Box::new(MappingChange::Delete { id }));
        node.change(delete, node.deadline(CLIENT_WAIT)).await.map_err(|error| error.to_string())?;
        Err("the mapping of a former stream is being deleted".to_owned())
    }

    /// The function gets every acknowledged put since the stream was last enabled.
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
            missing.map_or(Ok(()), |value| Err(format!("the trigger never gets the put of {value}")))
        })
        .await
    }

    /// Every node has the last policy, and all regions end up with the same indexes and time to live.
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
                        "{} has the settings {other}, and the home region {home}",
                        cluster.place.region
                    ));
                }
            }
            Ok(())
        })
        .await
    }
}

pub fn table_arn(cluster: &Cluster) -> String {
    format!("arn:aws:dynamodb:{}:000000000000:table/{TABLE}", cluster.place.region)
}

async fn policy(cluster: &Cluster, node: NodeId) -> Result<String, String> {
    let get = json!({"ResourceArn": table_arn(cluster)});
    let answer = ask_node(cluster, node, (Operation::GetResourcePolicy, &get), CLIENT_WAIT).await;
    let policy = answer.as_ref().and_then(|(_, said)| said["Policy"].as_str());
    policy.map(str::to_owned).ok_or_else(|| format!("node {node} returns no policy: {answer:?}"))
}

/// The settings that follow from region to region.
async fn shared_settings(cluster: &Cluster) -> Result<Json, String> {
    let table = done(cluster, Operation::DescribeTable, json!({"TableName": TABLE})).await?;
    let mut indexes = BTreeSet::new();
    for index in table["Table"]["GlobalSecondaryIndexes"].as_array().into_iter().flatten() {
        if index["IndexStatus"] != "ACTIVE" {
            return Err(format!("an index of {} never becomes active: {index}", cluster.place.region));
        }
        indexes.insert(index["IndexName"].to_string());
    }
    Ok(json!([indexes, done(cluster, Operation::DescribeTimeToLive, json!({"TableName": TABLE})).await?]))
}
