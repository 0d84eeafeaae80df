//! Opens the audit log in the data directory.

use crate::{
    encryption::files, error::ServerError, identity::Membership, node_settings::NodeSettings,
    settings::audit::AuditMode,
};
use prometheus_client::registry::Registry;
use stator_audit::{Audit, SealKey, Settings};
use stator_encryption::Encryption;
use stator_environment::Environment;
use std::{io, path::Path, sync::Arc};

pub const FOLDER: &str = "audit";
/// The file with the key that makes the audit log tamper-evident. It is outside the log folder, so that copies of the
/// log do not include it.
pub(crate) const KEY_FILE: &str = "audit.key";

pub fn open(
    NodeSettings { data, audit: options, storage, .. }: &NodeSettings,
    member: &Membership,
    environment: &Environment,
    registry: &mut Registry,
) -> Result<Arc<Audit>, ServerError> {
    let path = data.join(KEY_FILE);
    if !path.exists() {
        let mut seed = [0; 32];
        environment.random.fill(&mut seed);
        files::write(&path, &storage.encryption, &seed)
            .map_err(ServerError::io(format!("cannot write {}", path.display())))?;
    }
    let names = |tables: &[String]| tables.iter().map(|name| name.trim().to_owned()).collect();
    let settings = Settings {
        folder: data.join(FOLDER),
        bytes_max: options.audit_size.0,
        reads: names(&options.audit_reads),
        writes: names(&options.audit_writes),
        is_required: options.audit == AuditMode::Required,
        region: member.region.clone(),
        account_id: member.account_id.clone(),
        node: member.node().0,
        encryption: storage.encryption.clone(),
    };
    Audit::start(settings, read_key(data, &storage.encryption)?, environment.clone(), registry)
        .map_err(ServerError::io("cannot start the audit log"))
}

pub fn read_key(data: &Path, encryption: &Encryption) -> Result<SealKey, ServerError> {
    let path = data.join(KEY_FILE);
    let damaged = || {
        io::Error::other(
            "the file is corrupt: move it and the audit log elsewhere, and the next start creates new ones",
        )
    };
    let key = files::read(&path, encryption).and_then(|seed| SealKey::from_seed(&seed).ok_or_else(damaged));
    key.map_err(ServerError::io(format!("cannot read {}", path.display())))
}
