//! Checks that a node uses the cluster's store, and chooses the prefix under which the cluster writes and deletes.
//!
//! A cluster takes a new prefix whenever its rows may no longer name all bytes that somebody needs: after `stator
//! clone`, a restore or `stator recover`, and when it finds that it runs on an old copy of its data directories.

use crate::{
    StoreError,
    blob::Writer,
    rows::{Collection, Rows, VERSION, equals, id_text, is_absent, item_of, record_of},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stator_catalog::recovery::recovery_epoch;
use stator_environment::{ObjectError, Objects};
use stator_item::Value;
use std::{sync::Arc, time::Duration};

/// The object that holds the store's random id. It moves with the store, unlike a path or a URL.
pub const MARKER: &str = "stator-store-id";
/// Both keys of the registration's row.
const ROW: &str = "store";
/// How long a node writes without reading the registration and the marker again.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the status waits for the registration's row, and for the store.
const STATUS_TIMEOUTS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(3));

/// The cluster id and the recovery epoch.
type Owner = (u128, u64);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Registration {
    store_id: String,
    owner: Owner,
    writer: Writer,
    /// Counts the garbage collections. The store has a copy, which is ahead only if the rows were rolled back.
    generation: u64,
    /// Random for each write of the row.
    version: u128,
}

stator_format::first_version!(1, Registration => "registration of the object store");

pub(crate) struct Location {
    rows: Rows,
    pub objects: Arc<dyn Objects>,
    is_local: bool,
    /// The last result of [`Location::writer`], and when it was checked.
    checked: Mutex<Option<(Owner, Writer, Duration)>>,
}

impl Location {
    pub fn new(rows: Rows, objects: Arc<dyn Objects>, is_local: bool) -> Location {
        Location { rows, objects, is_local, checked: Mutex::default() }
    }

    /// Returns the cluster's prefix. Fails if this node does not reach the cluster's store.
    pub async fn writer(&self) -> Result<Writer, StoreError> {
        let (owner, now) = (self.owner()?, self.rows.environment.clock.elapsed());
        let checked = *self.checked.lock();
        if let Some((_, writer, _)) = checked.filter(|(of, _, at)| *of == owner && now < *at + CHECK_INTERVAL) {
            return Ok(writer);
        }
        let registration = self.register().await?;
        *self.checked.lock() = Some((registration.owner, registration.writer, now));
        Ok(registration.writer)
    }

    /// Returns why this node cannot use the cluster's store, if it knows a reason. Writes nothing.
    pub async fn check(&self) -> Option<StoreError> {
        let environment = &self.rows.environment;
        // Other warnings report a cluster that cannot read its rows.
        let registration = environment.timeout(STATUS_TIMEOUTS.0, self.registration()).await?.ok()??;
        let checked = environment.timeout(STATUS_TIMEOUTS.1, self.check_marker(&registration)).await;
        self.owner().and(checked.unwrap_or_else(|| Err(self.no_response()))).err()
    }

    /// Returns the prefix in which the cluster may delete unreferenced bytes now, or `None` if it has just taken a new
    /// one or another node collects garbage too.
    pub async fn start_collection(&self) -> Result<Option<Writer>, StoreError> {
        let current = self.register().await?;
        let name = hex::encode(current.writer);
        let (generation_key, shared_key) = (format!("writers/{name}.generation"), format!("writers/{name}.shared"));
        let stamp = |of: &Registration| format!("{:020}-{}", of.generation, id_text(of.version));
        let (stored, own) = (self.read(&generation_key).await?.unwrap_or_default(), stamp(&current));
        let is_foreign = stored != own && stored.get(..20) >= own.get(..20);
        if self.registration().await?.as_ref() != Some(&current) {
            return Ok(None);
        }
        if is_foreign || self.read(&shared_key).await?.is_some() {
            tracing::warn!(
                prefix = name,
                "this cluster or another one runs on an old copy of the data directories, so the bytes of the objects \
                 that were written until now will never be deleted"
            );
            // The other copy must stop deleting too, because this one still reads these bytes.
            self.objects.put(&shared_key, "shared".into()).await.map_err(store_failed)?;
            self.replace(Some(&current), self.new_registration(current.store_id.clone(), current.owner)).await?;
            return Ok(None);
        }
        let version = self.rows.environment.random.next_u128();
        let next = Registration { generation: current.generation + 1, version, ..current.clone() };
        let text = stamp(&next);
        let raised = match self.replace(Some(&current), next).await {
            Ok(false) => return Ok(None),
            Ok(true) => self.objects.put(&generation_key, text.into()).await.map(drop).map_err(store_failed),
            Err(error) => Err(error),
        };
        // A full disk or store refuses these writes, and only the collection can free it.
        if let Err(error) = raised {
            tracing::warn!(%error, "cannot record a garbage collection of objects; continuing with it");
        }
        Ok(Some(current.writer))
    }

    fn owner(&self) -> Result<Owner, StoreError> {
        let catalog = self.rows.items.tables.catalog();
        if self.is_local && catalog.joined_nodes().count() > 1 {
            return Err(StoreError::Unavailable(
                "a cluster of several nodes needs a shared store for objects: start every node with --object-store \
                 FOLDER or --object-store s3://BUCKET/PREFIX"
                    .to_owned(),
            ));
        }
        Ok((catalog.identity().map_or(0, |identity| identity.cluster_id), recovery_epoch(&catalog)))
    }

    async fn register(&self) -> Result<Registration, StoreError> {
        for _ in 0..3 {
            let stored = self.registration().await?;
            let store_id = match &stored {
                Some(stored) => self.check_marker(stored).await.map(|()| stored.store_id.clone())?,
                None => self.create_marker().await?,
            };
            let owner = self.owner()?;
            // A higher epoch means that this node's catalog is behind.
            let is_current = |stored: &&Registration| stored.owner.0 == owner.0 && stored.owner.1 >= owner.1;
            if let Some(stored) = stored.as_ref().filter(is_current) {
                return Ok(stored.clone());
            }
            let new = self.new_registration(store_id, owner);
            if self.replace(stored.as_ref(), new.clone()).await? {
                return Ok(new);
            }
        }
        Err(StoreError::Unavailable("other nodes are registering the store for objects: try again".to_owned()))
    }

    fn new_registration(&self, store_id: String, owner: Owner) -> Registration {
        let random = &self.rows.environment.random;
        Registration {
            store_id,
            owner,
            writer: random.next_u64().to_be_bytes(),
            generation: 0,
            version: random.next_u128(),
        }
    }

    async fn registration(&self) -> Result<Option<Registration>, StoreError> {
        self.rows.get(&Collection::named(ROW), ROW).await?.as_ref().map(record_of).transpose()
    }

    async fn replace(&self, old: Option<&Registration>, new: Registration) -> Result<bool, StoreError> {
        let mut item = item_of(&new);
        item.insert(VERSION.to_owned(), Value::String(id_text(new.version)));
        let condition = old.map_or_else(is_absent, |old| equals(VERSION, &id_text(old.version)));
        *self.checked.lock() = None;
        self.rows.put(&Collection::named(ROW), ROW, item, Some(condition)).await
    }

    /// Returns the store's id, and gives it one if it has none.
    async fn create_marker(&self) -> Result<String, StoreError> {
        if let Some(id) = self.read(MARKER).await? {
            return Ok(id);
        }
        match self.objects.create(MARKER, id_text(self.rows.environment.random.next_u128()).into()).await {
            Ok(()) | Err(ObjectError::AlreadyExists(_)) => {}
            Err(error) => return Err(store_failed(error)),
        }
        self.read(MARKER).await?.ok_or_else(|| store_failed(ObjectError::NotFound(MARKER.to_owned())))
    }

    async fn check_marker(&self, registration: &Registration) -> Result<(), StoreError> {
        if self.read(MARKER).await?.as_ref() == Some(&registration.store_id) {
            return Ok(());
        }
        Err(StoreError::Unavailable(format!(
            "{} is not the store that holds this cluster's objects: mount it, or correct --object-store. If that store \
             is lost for good, write {} to the file {MARKER} in this one",
            self.objects.location(),
            registration.store_id
        )))
    }

    fn no_response(&self) -> StoreError {
        store_failed(ObjectError::Unavailable(format!("{} does not respond", self.objects.location())))
    }

    async fn read(&self, key: &str) -> Result<Option<String>, StoreError> {
        let read = self.rows.environment.timeout(READ_TIMEOUT, self.objects.get(key, 0..128, None)).await;
        match read.ok_or_else(|| self.no_response())? {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).trim().to_owned())),
            Err(ObjectError::NotFound(_)) => Ok(None),
            Err(error) => Err(store_failed(error)),
        }
    }
}

pub(crate) fn store_failed(error: ObjectError) -> StoreError {
    StoreError::Unavailable(format!("the store for objects (--object-store) has failed: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_of_a_registration_is_stable() {
        let stored = Registration { store_id: "s".into(), owner: (2, 3), writer: [4; 8], generation: 5, version: 6 };
        assert_eq!(stator_format::encode(&stored, 0), [1, 1, b's', 2, 3, 4, 4, 4, 4, 4, 4, 4, 4, 5, 6]);
    }
}
