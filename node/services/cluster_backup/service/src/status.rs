//! The lines about cluster backups in `stator status`.

use crate::{state::ClusterBackup, writer::is_backed_up};
use stator_backup_service::Archive;
use stator_catalog::Catalog;
use stator_cluster::admin::text;

/// How much longer than its interval a pass may take before the copy counts as late.
const COPY_GRACE_MS: u64 = 3_600_000;

/// Returns the problems, each in the form "problem: advice".
pub fn warnings(catalog: &Catalog, now_ms: u64) -> Vec<String> {
    let (state, mut warnings) = (catalog.section::<ClusterBackup>(), Vec::new());
    if let Some(restore) = &state.restore {
        warnings.push(format!(
            "the restore of this cluster is unfinished, so its metadata is not backed up: if the command has stopped, \
             run `stator archive restore-cluster {}` again",
            restore.origin.location
        ));
    }
    if let Some(copy) = &state.copy {
        let (location, page) = (&copy.location, "docs/operations/backups.md#copy-the-archive");
        if let Some(failure) = &copy.failure {
            warnings.push(format!("the archive's copy in {location} fails: {failure}. {page}"));
        } else if copy.lag_ms(now_ms) > copy.interval_ms.saturating_add(COPY_GRACE_MS) {
            warnings.push(format!("the archive's copy in {location} is late: {page}"));
        }
    }
    warnings
}

/// Returns the lines that need no action.
pub fn notices(catalog: &Catalog, archive: &Archive, now_ms: u64) -> Vec<String> {
    let mut notices = Vec::new();
    if is_backed_up(catalog) && archive.store.keys.key_id().is_none() {
        let text = "backups leave out secret access keys, HTTP subscriptions, APIs, certificates, user pools, \
                    objects, and the code and variables of functions, because the archive has no key: see \
                    docs/operations/backups.md#encryption";
        notices.push(text.to_owned());
    }
    if let Some(copy) = &catalog.section::<ClusterBackup>().copy {
        let state = match copy.copied_ms {
            Some(_) => format!("the copy is {} behind", text::duration(copy.lag_ms(now_ms))),
            None => "the copy is not complete yet".to_owned(),
        };
        let every = text::duration(copy.interval_ms);
        notices.push(format!("the archive is copied to {} every {every}; {state}", copy.location));
    }
    notices
}
