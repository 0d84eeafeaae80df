use super::*;

fn minutes(count: u64) -> Duration {
    Duration::from_secs(60 * count)
}

fn work(kind: WorkKind, unit: u128) -> PendingWork {
    PendingWork::new(WorkId::new(kind, unit), format!("work {unit}"))
}

/// Updates at that minute, and returns the state and the age in minutes of each report.
fn update(progress: &Progress, minute: u64, pending: &[PendingWork]) -> Vec<(WorkState, u64)> {
    progress.update(pending.to_vec(), minutes(minute));
    progress.reports().iter().map(|report| (report.state, report.age.as_secs() / 60)).collect()
}

#[test]
fn slow_work_is_stalled_only_while_its_position_does_not_change() {
    let (progress, at) = (Progress::default(), |position: u64| [work(WorkKind::IndexBackfill, 1).at(position)]);
    for step in 0..100 {
        assert_eq!(update(&progress, 9 * step, &at(step)), [(WorkState::Running, 9 * step)]);
    }
    assert_eq!(update(&progress, 902, &at(99)), [(WorkState::Stalled, 902)]);
    assert_eq!(update(&progress, 903, &at(100)), [(WorkState::Running, 903)]);
    assert!(update(&progress, 904, &[]).is_empty());
}

#[test]
fn time_spent_paused_or_waiting_does_not_count_towards_a_stall() {
    let mapping = work(WorkKind::Mapping, 1);
    for (held, state) in
        [(mapping.clone().paused_if(true), WorkState::Paused), (mapping.clone().waiting_if(true), WorkState::Waiting)]
    {
        let (progress, held, running) = (Progress::default(), [held], [mapping.clone()]);
        update(&progress, 0, &held);
        assert_eq!(update(&progress, 100, &held), [(state, 100)]);
        assert_eq!(update(&progress, 130, &running), [(WorkState::Running, 130)]);
        assert_eq!(update(&progress, 131, &running), [(WorkState::Stalled, 131)]);
    }
}

#[test]
fn queued_job_is_stalled_only_if_the_running_job_is_too() {
    let (progress, jobs) = (Progress::default(), [work(WorkKind::Export, 1), work(WorkKind::Export, 2)]);
    update(&progress, 0, &jobs);
    progress.advance(WorkId::new(WorkKind::Export, 1));
    assert_eq!(update(&progress, 40, &jobs), [(WorkState::Running, 40); 2]);
    assert_eq!(update(&progress, 80, &jobs), [(WorkState::Stalled, 80); 2]);
}

#[test]
fn age_of_a_busy_consumer_is_that_of_its_oldest_record() {
    let (progress, feed) = (Progress::default(), |done, last| [work(WorkKind::IndexFeed, 1).in_log(done, last)]);
    for minute in 0..200_u64 {
        let reports = update(&progress, minute, &feed(minute.saturating_sub(3), minute + 1));
        assert_eq!(reports, [(WorkState::Running, minute.min(3))]);
    }
    for minute in 200..400 {
        update(&progress, minute, &feed(196, minute + 1));
    }
    assert_eq!(update(&progress, 400, &feed(196, 401)), [(WorkState::Stalled, 204)]);
    assert!(progress.tracked.lock().values().all(|item| item.log_samples.len() <= LOG_SAMPLES_MAX));
}

#[test]
fn one_stalled_partition_makes_the_whole_work_stalled() {
    let progress = Progress::default();
    let partition = |id, position: u64| {
        let id = WorkId::in_partition(WorkKind::IndexBackfill, PartitionId(id), 7);
        PendingWork::new(id, "backfill".to_owned()).at(position)
    };
    update(&progress, 0, &[partition(1, 0), partition(2, 0)]);
    assert_eq!(update(&progress, 11, &[partition(1, 1), partition(2, 0)]), [(WorkState::Stalled, 11)]);
}

#[test]
fn old_timestamp_does_not_make_work_stalled() {
    let expired = [work(WorkKind::Expiry, 0).with_age(minutes(1_000))];
    assert_eq!(update(&Progress::default(), 0, &expired), [(WorkState::Running, 1_000)]);
}
