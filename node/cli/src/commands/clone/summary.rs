//! Prints how a cloned cluster differs from the original cluster.

use crate::output;
use stator_backup_model::state::BackupCatalog;
use stator_catalog::{Catalog, SystemTable, global_table::is_backfilling, loading::is_loading};
use stator_cluster::admin::text;
use stator_eventbridge_model::state::Buses;
use stator_firehose_service::state::DeliveryStreams;
use stator_lambda_model::state::LambdaCatalog;
use stator_object_events_service::state::{NotifyingBuckets, Source};
use stator_s3_model::state::Buckets;
use stator_server::identity::Membership;
use stator_sns_model::state::Topics;
use std::path::Path;

pub fn print(original: &Catalog, clone: &Membership, data: &Path) {
    output::line(&format!("created cluster {}, with node {} as its only node", clone.cluster_name(), clone.node));
    let archive = &original.archive;
    let jobs = original.exports().in_progress().count()
        + original.imports().in_progress().count()
        + original.bulk_operations().in_progress().count();
    let mappings = original.mappings().iter().filter(|mapping| mapping.enabled).count();
    for (change, count) in [
        ("region links removed", original.regions().linked().len()),
        (
            "backups that stay with the original cluster",
            archive.backups.values().filter(|backup| backup.is_kept()).count(),
        ),
        ("backup schedules removed", archive.schedules.len()),
        ("tables with point-in-time recovery turned off", archive.recovery_days.len()),
        ("event source mappings disabled", mappings),
        ("Firehose streams paused", original.section::<DeliveryStreams>().iter().count()),
        ("exports, imports and bulk operations aborted", jobs),
    ] {
        if count > 0 {
            output::line(&format!("  - {change}: {count}"));
        }
    }
    if original.system_table(SystemTable::MESSAGES).is_some() {
        output::line("  - queued asynchronous invocations, messages, schedules and executions discarded");
    }
    for (name, rule) in original.section::<Buses>().stored.values().flat_map(|bus| &bus.rules) {
        if rule.active_schedule().is_some() {
            output::line(&format!("  - scheduled rule {name} disabled"));
        }
    }
    for topic in original.section::<Topics>().iter() {
        for webhook in topic.webhooks() {
            output::line(&format!("  - HTTP subscription {} of topic {} removed", webhook.id, topic.name));
        }
    }
    let buckets = original.section::<NotifyingBuckets>().0.iter();
    for (name, _) in buckets.filter(|(_, one)| !matches!(one.source, Source::Off | Source::Own { .. })) {
        output::line(&format!("  - events of bucket {name} turned off"));
    }
    if original.section::<Buckets>().iter().next().is_some() {
        output::line(&format!(
            "  - the bytes of objects are NOT copied: give the clone the original's --object-store or a copy of it. \
             Without that setting, copy the original's folder objects to {}",
            text::path(&data.join("objects"))
        ));
    }
    for table in original.tables() {
        if is_loading(original, table.id) {
            output::line(&format!("  - table {} deleted: it was being restored or imported", table.name));
        } else if is_backfilling(original, table.id) {
            output::line(&format!("  - table {} is INCOMPLETE: it was being copied from another region", table.name));
        }
    }
    output::line(&format!(
        "\nStart it with {}. The original cluster's access keys also work in the clone.",
        text::command("start", data)
    ));
}
