//! The admin interface of encryption at rest: a node's status, and the rotation of its keys.

use stator_catalog::{Catalog, archive::Chain, encryption::EncryptionStatus};
use stator_cluster::admin::RpcResult;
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

/// Returns a notice if the nodes encrypt their data, but the archive still has files without encryption.
pub(super) fn plain_backups_notice(catalog: &Catalog) -> Option<String> {
    EncryptionStatus::of_cluster(catalog)?;
    // A chain gets its key and `from_ms` when it starts, and has no files before that.
    let is_plain = |chain: &Arc<Chain>| chain.key.is_none() && chain.from_ms != 0;
    let notice = if catalog.archive.kept_chains().any(is_plain) {
        "the archive has backups or point-in-time recovery files that Stator did not encrypt, and they stay so until \
         they expire or are deleted"
    } else if catalog.archive.chains.values().any(is_plain) {
        "the archive has files that Stator did not encrypt and no longer needs. They are deleted an hour after they \
         were last needed"
    } else {
        return None;
    };
    Some(format!("{notice}. docs/operations/encryption.md#plain-backups"))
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
