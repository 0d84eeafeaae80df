//! Ensures that an archive belongs to one cluster, and that all nodes of that cluster use the same archive.
//!
//! The first node that needs the archive writes a claim file with the cluster's id and a random number, and records the
//! number in the catalog. A directory with the same path on another machine has no claim file, or one with a different
//! number.

use crate::{Archive, ArchiveError};
use serde::{Deserialize, Serialize};
use stator_backup_model::archive::{
    FileError, Folder,
    layout::{CLAIM, PROBE},
};
use stator_catalog::{AcceleratorView, archive::ArchiveChange};
use stator_environment::ObjectError;

const CLAIM_BYTES_MAX: u64 = 4_096;

/// The contents of the claim file, which marks a cluster as the archive's owner: the cluster's id and a random number,
/// both in hexadecimal.
#[derive(Serialize, Deserialize)]
struct Claim {
    cluster: String,
    claim: String,
}

impl Archive {
    /// Checks that the object store is reachable, suitable and this cluster's archive. If no cluster owns it yet, marks
    /// this cluster as its owner. Call this before treating a file as missing.
    pub async fn check(&self) -> Result<(), ArchiveError> {
        let catalog = self.tables.catalog();
        if self.is_default && AcceleratorView(&catalog).storage_nodes().count() > 1 {
            return Err(ArchiveError::NotSet);
        }
        let another = || ArchiveError::Mismatch { location: self.store.objects.location() };
        let stored = self.claim().await?;
        if stored.is_none() && catalog.archive.has_files() {
            return Err(another());
        }
        self.store.objects.check_create(PROBE).await?;
        let stored = match stored {
            Some(stored) => stored,
            None => self.write_claim().await?,
        };
        let claim = u128::from_str_radix(&stored.claim, 16).map_err(|_| another())?;
        if catalog.archive.claim != Some(claim) && !catalog.archive.has_files() {
            self.change(ArchiveChange::Claim(claim)).await?;
        }
        if self.tables.catalog().archive.claim == Some(claim) { Ok(()) } else { Err(another()) }
    }

    /// Checks that the archive's object store is reachable, has conditional writes and is not owned by another cluster,
    /// without claiming it. Used before the archive is first needed.
    pub async fn probe(&self) -> Result<(), ArchiveError> {
        self.claim().await?;
        Ok(self.store.objects.check_create(PROBE).await?)
    }

    /// Fails if the archive is encrypted but this node was started without a key, so that it never stores items
    /// unencrypted.
    pub fn check_encryption(&self) -> Result<(), ArchiveError> {
        if self.store.keys.key_id().is_some() { Ok(()) } else { self.check_keys() }
    }

    /// Checks that this node has the encryption keys of all retained backup chains.
    pub fn check_keys(&self) -> Result<(), ArchiveError> {
        let catalog = self.tables.catalog();
        let mut kept = catalog.archive.kept_chains();
        kept.try_for_each(|chain| self.store.chain_key(chain.key.as_ref(), &Folder::from(&**chain).data()).map(drop))
    }

    fn cluster(&self) -> String {
        format!("{:032x}", self.tables.catalog().identity().map_or(0, |identity| identity.cluster_id))
    }

    /// Reads the claim file that names the archive's owner, if there is one. Fails if the owner is another cluster.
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

    /// Creates the claim file that marks this cluster as the archive's owner, and returns the stored contents. They
    /// come from another node if that node was first.
    async fn write_claim(&self) -> Result<Claim, ArchiveError> {
        let claim = Claim { cluster: self.cluster(), claim: format!("{:032x}", self.environment.random.next_u128()) };
        let text = serde_json::to_vec(&claim).expect("two strings always serialize to JSON");
        match self.store.objects.create(CLAIM, text.into()).await {
            Ok(()) | Err(ObjectError::AlreadyExists(_)) => {}
            Err(error) => return Err(error.into()),
        }
        self.claim()
            .await?
            .ok_or(ArchiveError::NotYet("the claim file that was just written to the archive is not visible yet"))
    }
}
