//! The audit log's place in the data directory, and events of what does not pass the gateway.

use crate::{
    assembly::NodeSettings,
    error::ServerError,
    identity::{Membership, replace},
    settings::audit::AuditMode,
};
use prometheus_client::registry::Registry;
use stator_audit::{Audit, Event, OUTCOME_UNKNOWN, SealKey, Settings};
use stator_environment::Environment;
use std::{fs, io, mem, path::Path, sync::Arc};

pub const FOLDER: &str = "audit";
/// Beside the folder, so that it is not copied with it.
const KEY_FILE: &str = "audit.key";

pub fn open(
    NodeSettings { data, audit: chosen, .. }: &NodeSettings,
    member: &Membership,
    environment: &Environment,
    registry: &mut Registry,
) -> Result<Arc<Audit>, ServerError> {
    let path = data.join(KEY_FILE);
    if !path.exists() {
        let mut seed = [0; 32];
        environment.random.fill(&mut seed);
        replace(&path, &seed).map_err(ServerError::io(format!("write {}", path.display())))?;
    }
    let names = |tables: &[String]| tables.iter().map(|name| name.trim().to_owned()).collect();
    let settings = Settings {
        folder: data.join(FOLDER),
        bytes_max: chosen.audit_size.0,
        reads: names(&chosen.audit_reads),
        writes: names(&chosen.audit_writes),
        is_required: chosen.audit == AuditMode::Required,
        region: member.region.clone(),
        account_id: member.account_id.clone(),
        node: member.node().0,
    };
    Audit::start(settings, read_key(data)?, environment.clone(), registry)
        .map_err(ServerError::io("start the audit log"))
}

pub fn read_key(data: &Path) -> Result<SealKey, ServerError> {
    let path = data.join(KEY_FILE);
    let damaged = || io::Error::other("it is damaged: move it and the audit log away, and the next start begins anew");
    let key = fs::read(&path).and_then(|seed| SealKey::of(&seed).ok_or_else(damaged));
    key.map_err(ServerError::io(format!("read {}", path.display())))
}

/// A call that is recorded when this is dropped, also where its caller hangs up before the end.
pub struct Recorded {
    audit: Arc<Audit>,
    pub event: Event,
}

impl Recorded {
    pub fn begin(audit: &Arc<Audit>, event: Event) -> Recorded {
        Recorded { audit: audit.clone(), event: Event { error_code: Some(OUTCOME_UNKNOWN.to_owned()), ..event } }
    }

    /// `error`: its name, if the call failed.
    pub fn end(mut self, error: Option<String>) {
        self.event.error_code = error;
    }
}

impl Drop for Recorded {
    fn drop(&mut self) {
        self.audit.record(mem::take(&mut self.event));
    }
}
