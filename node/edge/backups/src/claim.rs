//! An archive belongs to one cluster, and all nodes of that cluster have the same one.
//!
//! The first node that needs it writes a file with the cluster's id and a random number, and gives the number to the catalog. A folder of
//! the same name on another machine has no such file, or one with another number.

use crate::{Archive, ArchiveError};
use serde::{Deserialize, Serialize};
use stator_archive::{FileError, Folder, layout::CLAIM};
use stator_catalog::{Accelerated, archive::ArchiveChange};
use stator_environment::ObjectError;

const CLAIM_BYTES_MAX: u64 = 4_096;

/// Both in hexadecimal digits.
#[derive(Serialize, Deserialize)]
struct Claim {
    cluster: String,
    claim: String,
}

impl Archive {
    /// Proves that the store answers and is the cluster's. Called before a file is taken for missing.
    pub async fn check(&self) -> Result<(), ArchiveError> {
        let catalog = self.tables.catalog();
        if self.is_default && Accelerated(&catalog).storing_nodes().count() > 1 {
            return Err(ArchiveError::NotSet);
        }
        let another = || ArchiveError::Another { location: self.store.objects.location() };
        let stored = match self.claim().await? {
            Some(stored) => stored,
            None if catalog.archive.has_files() => return Err(another()),
            None => self.write_claim().await?,
        };
        let claim = u128::from_str_radix(&stored.claim, 16).map_err(|_| another())?;
        if catalog.archive.claim != Some(claim) && !catalog.archive.has_files() {
            self.change(ArchiveChange::Claim(claim)).await?;
        }
        if self.tables.catalog().archive.claim == Some(claim) { Ok(()) } else { Err(another()) }
    }

    /// Proves that the store answers and is no other cluster's, and writes nothing: for an archive that is not used yet.
    pub async fn probe(&self) -> Result<(), ArchiveError> {
        self.claim().await.map(drop)
    }

    /// A node that was started without the cluster's key must not store the items as they are.
    pub fn check_encryption(&self) -> Result<(), ArchiveError> {
        if self.store.keys.key_id().is_some() { Ok(()) } else { self.check_keys() }
    }

    /// Whether this node can read all that the cluster keeps.
    pub fn check_keys(&self) -> Result<(), ArchiveError> {
        let catalog = self.tables.catalog();
        let mut kept = catalog.archive.kept_chains();
        kept.try_for_each(|chain| self.store.chain_key(chain.key.as_ref(), &Folder::from(&**chain).data()).map(drop))
    }

    fn cluster(&self) -> String {
        format!("{:032x}", self.tables.catalog().identity().map_or(0, |identity| identity.cluster_id))
    }

    /// An error if it is another cluster's.
    async fn claim(&self) -> Result<Option<Claim>, ArchiveError> {
        let damaged = |error: serde_json::Error| {
            let error = FileError::Damaged(error.to_string());
            ObjectError::Denied(format!("{CLAIM} of {} cannot be read: {error}", self.store.objects.location()))
        };
        let claim: Claim = match self.store.objects.get(CLAIM, 0..CLAIM_BYTES_MAX, None).await {
            Err(ObjectError::NotFound(_)) => return Ok(None),
            stored => serde_json::from_slice(&stored?).map_err(damaged)?,
        };
        if claim.cluster != self.cluster() {
            return Err(ArchiveError::Foreign { location: self.store.objects.location(), cluster: claim.cluster });
        }
        Ok(Some(claim))
    }

    /// Returns the one that stands then, which may be another node's.
    async fn write_claim(&self) -> Result<Claim, ArchiveError> {
        let claim = Claim { cluster: self.cluster(), claim: format!("{:032x}", self.environment.random.next_u128()) };
        let text = serde_json::to_vec(&claim).expect("two texts are JSON");
        match self.store.objects.create(CLAIM, text.into()).await {
            Ok(()) | Err(ObjectError::AlreadyExists(_)) => {}
            Err(error) => return Err(error.into()),
        }
        self.claim().await?.ok_or(ArchiveError::NotYet("the archive does not show what was written to it"))
    }
}
