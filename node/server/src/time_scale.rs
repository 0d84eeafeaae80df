//! The list of the retention periods and background schedules that `--time-scale` shortens. Add each new one here, so
//! that the endurance test (`docs/design/endurance.md`) exercises it.

use stator_assembly::AllSettings;
use stator_catalog::TimeScale;
use std::time::Duration;

pub(crate) fn shorten_jobs(settings: &mut AllSettings, scale: TimeScale) {
    let periods = [
        &mut settings.dynamodb.streams_poll_interval,
        &mut settings.dynamodb.shard_rollover_age,
        &mut settings.dynamodb.shard_retention,
        &mut settings.global_tables.anti_entropy.interval,
        &mut settings.jobs.balancer.merge_after,
        &mut settings.cluster.scrub_interval,
        &mut settings.cluster.forecast_window,
    ];
    shorten(periods, scale);
}

pub(crate) fn shorten_archive(settings: &mut stator_backup_service::Settings, scale: TimeScale) {
    settings.time_scale = scale;
    let periods = [
        &mut settings.interval,
        &mut settings.chain_age_min,
        &mut settings.uncompacted_age_max,
        &mut settings.compaction_interval,
        &mut settings.deletion_delay,
    ];
    shorten(periods, scale);
}

pub(crate) fn shorten_object_store(settings: &mut stator_s3_store::Settings, scale: TimeScale) {
    shorten([&mut settings.collection_interval, &mut settings.grace_period], scale);
    // An upload fails if it pauses for half of this time.
    settings.grace_period = settings.grace_period.max(Duration::from_secs(20));
}

fn shorten<const COUNT: usize>(periods: [&mut Duration; COUNT], scale: TimeScale) {
    for period in periods {
        *period = scale.shorten(*period);
    }
}
