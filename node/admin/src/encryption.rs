//! The admin interface of encryption at rest: a node's status, and the rotation of its keys.

use stator_admin_common::RpcResult;
use stator_catalog::{Catalog, encryption::EncryptionStatus};
use stator_environment::BoxFuture;
use stator_proto::admin::{
    NodeEncryption, RotateEncryptionKeysReply, RotateEncryptionKeysRequest, key_rotation_server::KeyRotation,
};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The encryption of this node's data directory. `stator-server` implements it.
pub trait EncryptionControl: Send + Sync + 'static {
    /// Returns the state without reading the disk.
    fn status(&self) -> NodeEncryption;

    /// Encrypts the data keys with the current master key, after adding a new one if `data_key` is set. The error is
    /// for the operator.
    fn rotate(&self, data_key: bool) -> BoxFuture<'_, Result<(), String>>;
}

/// Returns a notice if the nodes encrypt their data, but the archive still has backups without encryption.
pub(super) fn plain_backups_notice(catalog: &Catalog) -> Option<String> {
    EncryptionStatus::of_cluster(catalog)?;
    catalog.archive.kept_chains().any(|chain| chain.key.is_none()).then(|| {
        "the archive has backups that Stator did not encrypt, and they stay so until they expire or are deleted. \
         docs/backups.md#encryption"
            .to_owned()
    })
}

pub(super) struct KeyRotationService(pub Arc<dyn EncryptionControl>);

#[tonic::async_trait]
impl KeyRotation for KeyRotationService {
    async fn rotate_encryption_keys(
        &self,
        request: Request<RotateEncryptionKeysRequest>,
    ) -> RpcResult<RotateEncryptionKeysReply> {
        self.0.rotate(request.into_inner().data_key).await.map_err(Status::failed_precondition)?;
        Ok(Response::new(RotateEncryptionKeysReply {}))
    }
}
