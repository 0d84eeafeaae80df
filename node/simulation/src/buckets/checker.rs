//! The checks of the workload `buckets` after the faults have ended.

use super::{BUCKET, Buckets, ENDED_UPLOAD, Request, content, elements};
use crate::client::{POLL_INTERVAL, POLLS_MAX};
use bytes::Bytes;
use http::{Method, Response};
use stator_cluster_backup_service::RetainedObjects;
use stator_linearizability::{OperationId, Verdict, check, register::Register};
use stator_s3_store::Retention;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

const SEARCH_STEPS_MAX: u64 = 2_000_000;
/// The time in which the collector must delete all unused bytes. After a slow pass, it pauses many times as long.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(600);
const COLLECTION_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Returns the value that a GetObject has read.
pub(super) fn value_of(response: &Response<Bytes>) -> Result<u64, String> {
    let size = response.body().len() as u64;
    if *response.body() == content(size) {
        Ok(size)
    } else {
        Err(format!("no client wrote the {size} bytes of a read"))
    }
}

/// Returns the ids of the blobs whose segments have these keys in the store.
fn blob_ids<'a>(keys: impl Iterator<Item = &'a String>) -> BTreeSet<u128> {
    keys.filter_map(|key| u128::from_str_radix(key.rsplit('/').next()?.split_once('-')?.0, 16).ok()).collect()
}

impl Buckets {
    /// `completion` completes the upload that was started before the faults.
    pub(super) async fn check(&self, completion: &Request) -> Result<(), String> {
        self.check_histories()?;
        self.check_raced_buckets().await?;
        for path in self.uploads.take() {
            self.retry(&Request::new(Method::DELETE, &path, ENDED_UPLOAD)).await?;
        }
        self.await_collection().await?;
        let deleted = blob_ids(self.api.cluster.stores.deleted_keys.lock().iter());
        let count = deleted.len() - self.without_backed_up(&deleted).await?.len();
        if count > 0 {
            return Err(format!("the collector has deleted {count} blobs that a backup names"));
        }
        self.retry(&Request { errors: &[], ..completion.clone() }).await?;
        let late = self.retry(&Request::new(Method::GET, &format!("{BUCKET}/late"), &[])).await?;
        late.as_ref().map(value_of).transpose()?;
        let keys = Vec::from_iter(self.histories.borrow().keys().copied());
        for key in keys {
            while self.get(key).await?.is_none() {}
        }
        self.check_histories()
    }

    fn check_histories(&self) -> Result<(), String> {
        self.histories.borrow().iter().try_for_each(|(key, history)| {
            match check(&Register, history, SEARCH_STEPS_MAX) {
                Verdict::Linearizable(_) => Ok(()),
                Verdict::Unknown { steps } => Err(format!("key {key} is undecided after {steps} steps")),
                Verdict::Violation { prefix, stuck } => {
                    let describe = |id: &OperationId| format!("{:?}", history.operations[id.0]);
                    let (last, stuck) = (prefix.last().map(describe), Vec::from_iter(stuck.iter().map(describe)));
                    Err(format!("key {key} is not linearizable: after {last:?}, none of these can follow: {stuck:#?}"))
                }
            }
        })
    }

    /// Checks that each raced bucket with an acknowledged write has its object, and then deletes them all.
    pub async fn check_raced_buckets(&self) -> Result<(), String> {
        for (bucket, is_acknowledged) in self.raced_buckets.take() {
            let object = |method| Request::new(method, &format!("{bucket}/key"), &["NoSuchBucket", "NoSuchKey"]);
            if is_acknowledged && self.retry(&object(Method::GET)).await?.is_none() {
                return Err(format!("an acknowledged object was lost to the deletion of the bucket {bucket}"));
            }
            // A write with an unknown outcome may still arrive.
            while self.retry(&Request::new(Method::HEAD, &bucket, &["NoSuchBucket"])).await?.is_some() {
                self.retry(&object(Method::DELETE)).await?;
                self.retry(&Request::new(Method::DELETE, &bucket, &["NoSuchBucket", "BucketNotEmpty"])).await?;
            }
        }
        Ok(())
    }

    /// Waits until the store has only the blobs of the objects, of the backups and of the upload in progress.
    async fn await_collection(&self) -> Result<(), String> {
        let cluster = &self.api.cluster;
        let (deadline, has_backups) =
            (cluster.world.now() + COLLECTION_TIMEOUT, cluster.world.services.lock().has_cluster_backups);
        loop {
            let listing = self.retry(&Request::new(Method::GET, &format!("{BUCKET}?list-type=2"), &[])).await?;
            // Each object has one blob, which the next backup names.
            let used = 1 + listing.filter(|_| !has_backups).map_or(0, |listing| elements(&listing, "Key").len());
            let stored = self.without_backed_up(&blob_ids(cluster.stores.objects.contents().keys())).await?.len();
            if stored <= used {
                return Ok(());
            }
            if cluster.world.now() > deadline {
                return Err(format!("{} unused blobs are left {COLLECTION_TIMEOUT:?} after the faults", stored - used));
            }
            sleep(COLLECTION_POLL_INTERVAL).await;
        }
    }

    async fn without_backed_up(&self, blobs: &BTreeSet<u128>) -> Result<BTreeSet<u128>, String> {
        let (cluster, mut result) = (&self.api.cluster, Err("no node is up".to_owned()));
        for attempt in 0..POLLS_MAX {
            let nodes = cluster.nodes();
            if let Some(node) = cluster.node(nodes[attempt % nodes.len()]) {
                let (archive, mut rest) = (cluster.stores.open(node.id(), &node), blobs.clone());
                let searched = RetainedObjects::new(&node, &archive).remove_retained(&mut rest).await;
                result = searched.map(|()| rest);
            }
            if result.is_ok() {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        result
    }
}
