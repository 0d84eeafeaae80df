//! Restores the users of user pools and the metadata of objects, which are items of system tables.
//!
//! Items are written before their pool or bucket is in the catalog, so no client can change them meanwhile. A repeated
//! restore skips the items of those that are in the catalog, so that it brings back nothing that a client has deleted.

use super::{Restorer, failure};
use crate::{
    files,
    state::scans::{Lines, Scanned},
};
use futures::{StreamExt, stream};
use stator_backup_service::ArchiveError;
use stator_catalog::{Catalog, SystemTable};
use stator_cluster::{
    admin::{CATALOG_TIMEOUT, text},
    system_tables::{self, SystemItems},
};
use stator_cognito_model::{
    state::UserPool,
    users::{self, Claim},
};
use stator_commands::Refusal;
use stator_expression::{Condition, Path, Test};
use stator_item::{Item, TableId};
use stator_s3_model::state::{Bucket, Buckets};
use stator_s3_store::StoredObject;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Maximum number of users or objects that are restored at once.
const CONCURRENT_ITEMS_MAX: usize = 64;
const ITEM_TIMEOUT: Duration = Duration::from_secs(30);
/// How often an item is tried while its partition is overloaded or unavailable.
const ATTEMPTS_MAX: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The pools and buckets of the snapshot that the catalog lacks, by id.
struct Owners<'a> {
    pools: BTreeMap<&'a str, &'a UserPool>,
    buckets: BTreeMap<u128, Arc<Bucket>>,
}

/// The numbers of the users or objects that were restored and that have failed.
type Counts = (u64, u64);

impl Restorer<'_> {
    /// Restores the items, with one file in memory at a time. Returns how many files and items have failed.
    pub(super) async fn restore_items(&self) -> Result<u64, ArchiveError> {
        let owners = self.owners(&self.node.catalog());
        let mut failed = 0;
        if !owners.pools.is_empty() {
            failed += self.restore_files(Scanned::Users, &owners).await?;
        }
        if !owners.buckets.is_empty() {
            failed += self.restore_files(Scanned::Objects, &owners).await?;
        }
        Ok(failed)
    }

    fn owners(&self, catalog: &Catalog) -> Owners<'_> {
        let snapshot = &self.plan.snapshot;
        let pools = snapshot.user_pools.missing(catalog).into_iter().map(|pool| (pool.id.as_str(), &**pool));
        let mut buckets = stator_s3_model::state::backed_up_buckets(&snapshot.independent);
        buckets.retain(|bucket| catalog.section::<Buckets>().with_id(bucket.id).is_none());
        Owners { pools: pools.collect(), buckets: buckets.into_iter().map(|bucket| (bucket.id, bucket)).collect() }
    }

    async fn restore_files(&self, kind: Scanned, owners: &Owners<'_>) -> Result<u64, ArchiveError> {
        let (name, mut restored, mut failed) = (kind.name(), 0, 0);
        for key in self.plan.files(kind) {
            self.output.progress(text::counted(restored, name)).await;
            let items = match files::read_lines(&self.store, self.node.environment(), key, Lines::items).await {
                Ok(items) => items,
                Err(error) => {
                    failed += self.skip_or_count_failure(format!("some {name}"), error).await?;
                    continue;
                }
            };
            self.check_not_cancelled()?;
            let table = self.items().table(kind.table(), self.node.deadline(CATALOG_TIMEOUT)).await?;
            let restores: Vec<_> =
                items.into_iter().map(|item| self.restore_item((kind, table), owners, item)).collect();
            let mut restores = stream::iter(restores).buffer_unordered(CONCURRENT_ITEMS_MAX);
            while let Some(counts) = restores.next().await {
                let counts = counts?;
                (restored, failed) = (restored + counts.0, failed + counts.1);
            }
        }
        let count = text::counted(restored, name);
        let line = match self.plan.snapshot.scanned(kind).scanned_ms {
            0 => format!("the backup has no {name}"),
            ms => {
                format!("restored {count}, from the scan that began at {}. Later changes are lost", text::timestamp(ms))
            }
        };
        self.output.line(line).await;
        Ok(failed)
    }

    async fn restore_item(
        &self,
        (kind, table): (Scanned, TableId),
        owners: &Owners<'_>,
        item: Item,
    ) -> Result<Counts, ArchiveError> {
        if kind == Scanned::Objects {
            return self.restore_object(table, owners, item).await;
        }
        match users::pool_of(&item).and_then(|id| owners.pools.get(id)) {
            Some(pool) => self.restore_user(table, pool, item).await,
            None => Ok((0, 0)),
        }
    }

    async fn restore_user(&self, table: TableId, pool: &UserPool, item: Item) -> Result<Counts, ArchiveError> {
        let name = format!("user {:?} of pool {}", key_of(&item).1.split_once('/').unwrap_or_default().1, pool.id);
        let Some(items) = users::restored_items(pool, item) else {
            return self.not_restored(name, "its record is damaged, or needs a newer release").await;
        };
        for item in &items {
            if users::is_backed_up(item) {
                self.put(table, item, None).await?;
            } else if !self.put_claim(table, item).await? {
                let line = format!("{name} has an alias that signs in another user, because it moved during the scan");
                self.output.line(line).await;
            }
        }
        Ok((1, 0))
    }

    /// Writes the claim of an alias. Returns `false` if another user has it.
    async fn put_claim(&self, table: TableId, item: &Item) -> Result<bool, ArchiveError> {
        let is_absent = Condition::test(Test::NotExists(Path::attribute(SystemTable::HASH)));
        if self.put(table, item, Some(is_absent)).await? {
            return Ok(true);
        }
        let stored = self.items().get(table, key_of(item), self.node.deadline(ITEM_TIMEOUT)).await;
        let stored = stored.or_else(|error| failure(format!("cannot read an alias: {error}")))?;
        let claim = |item: &Item| users::record_of::<Claim>(item).ok().flatten();
        Ok(stored.as_ref().and_then(claim) == claim(item))
    }

    async fn restore_object(&self, table: TableId, owners: &Owners<'_>, item: Item) -> Result<Counts, ArchiveError> {
        let (bucket_id, key) = key_of(&item);
        let Some(bucket) = u128::from_str_radix(bucket_id, 16).ok().and_then(|id| owners.buckets.get(&id)) else {
            return Ok((0, 0));
        };
        let name = format!("object {key:?} in bucket {}", bucket.name);
        let Some(object) = StoredObject::from_item(&item) else {
            return self.not_restored(name, "its record is damaged, or needs a newer release").await;
        };
        match self.objects.has_bytes(&object).await {
            Ok(true) => self.put(table, &item, None).await.map(|_| (1, 0)),
            Ok(false) => self.not_restored(name, "its bytes are not in this cluster's --object-store").await,
            Err(error) => failure(format!("cannot look for the bytes of {name}: {error}")),
        }
    }

    async fn not_restored(&self, name: String, reason: &str) -> Result<Counts, ArchiveError> {
        Ok((0, self.skip_or_count_failure(name, ArchiveError::Lost(reason.to_owned())).await?))
    }

    /// Returns `false` if the condition fails.
    async fn put(&self, table: TableId, item: &Item, condition: Option<Condition>) -> Result<bool, ArchiveError> {
        let (items, mut attempts) = (self.items(), 1);
        loop {
            let by = self.node.deadline(ITEM_TIMEOUT);
            match items.put_if(table, key_of(item), item.clone(), condition.clone(), by).await {
                Ok(is_written) => return Ok(is_written),
                Err(error) if attempts < ATTEMPTS_MAX && !matches!(error, Refusal::Invalid(_)) => attempts += 1,
                Err(error) => return failure(format!("cannot write a user or an object: {error}")),
            }
            self.node.environment().sleep(RETRY_DELAY).await;
        }
    }

    fn items(&self) -> SystemItems {
        SystemItems { partition_client: self.node.partition_client(), tables: self.node.clone() }
    }
}

fn key_of(item: &Item) -> (&str, &str) {
    let part = |name| system_tables::text(item, name).unwrap_or_default();
    (part(SystemTable::HASH), part(SystemTable::RANGE))
}
