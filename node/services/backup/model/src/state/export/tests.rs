use super::*;
use crate::state::BackupCatalog;
use stator_catalog::{
    Change, Outcome,
    archive::{ArchiveChange, ChainChange, ClockChange, DAY_MS, needed_chains},
    testing::{cluster, create, description_mut, spec, step_at},
};

const CREATED_MS: u64 = 100 * DAY_MS;
const EARLIEST_MS: u64 = CREATED_MS + HOUR_MS;

struct Fixture {
    catalog: Catalog,
    now_ms: u64,
}

impl Fixture {
    /// Creates a catalog with one table whose point-in-time recovery started two days ago.
    fn new() -> Fixture {
        let mut fixture = Fixture { catalog: cluster(1), now_ms: CREATED_MS };
        let Ok(Outcome::Table(table)) = fixture.step(create(spec("music"))) else {
            panic!("CreateTable should return the table")
        };
        fixture.step(Change::TableReady { id: table.id, version: 1 }).unwrap();
        fixture.step(ArchiveChange::Recovery { table: "music".into(), days: Some(35) }).unwrap();
        let started = ChainChange::Started { from_ms: EARLIEST_MS, key: None };
        fixture.step(ArchiveChange::Chain(table.id, fixture.catalog.archive.last_chain, started)).unwrap();
        Fixture { now_ms: EARLIEST_MS + 2 * DAY_MS, ..fixture }
    }

    fn step(&mut self, change: impl Into<Change>) -> Result<Outcome, CatalogRefusal> {
        step_at(&mut self.catalog, change, self.now_ms)
    }

    fn start(&mut self, token: impl ToString, request: ExportRequest) -> Result<Arc<Export>, CatalogRefusal> {
        self.now_ms += 1;
        let request = ExportRequest { table: "music".into(), token: token.to_string(), ..request };
        let outcome = self.step(ExportChange::Start { request, number: 7, barrier_ms: self.now_ms + 5 })?;
        Ok(outcome.get::<Exports>().cloned().unwrap_or_else(|| panic!("{outcome:?}")))
    }

    fn fail(&mut self, id: JobId) {
        let progress = ExportProgress::Failed { code: String::new(), message: String::new() };
        assert_eq!(self.step(Change::from(ExportChange::Advance { id, progress })), Ok(Outcome::Done));
    }
}

fn period(from_ms: u64, time_ms: Option<u64>) -> ExportRequest {
    ExportRequest {
        incremental: Some(Incremental { from_ms, view: ExportView::NewImage }),
        time_ms,
        ..Default::default()
    }
}

#[test]
fn export_of_another_table_passes_the_backlog_of_one_table() {
    let mut fixture = Fixture::new();
    let mut exports = [0, 1, 2, 3].map(|token| (*fixture.start(token, ExportRequest::default()).unwrap()).clone());
    exports[3].table.0 += 1;
    let in_turns = |exports: &[Export]| {
        Exports(Arc::new(exports.iter().map(|export| (export.id, Arc::new(export.clone()))).collect())).in_turns()
    };
    assert_eq!(in_turns(&exports), [0, 3, 1, 2].map(|index| exports[index].id));
    exports[1].state = ExportState::Data(ExportPosition { partition: 1, after: None });
    assert_eq!(in_turns(&exports), [1, 0, 3, 2].map(|index| exports[index].id));
}

#[test]
fn export_is_rejected_if_its_time_or_period_is_outside_the_allowed_range() {
    let at = |time_ms| ExportRequest { time_ms, ..Default::default() };
    let now_ms = Fixture::new().now_ms + 1;
    let hour_from = |from_ms| period(from_ms, Some(from_ms + HOUR_MS));
    for (request, expected) in [
        (at(None), Ok(now_ms + 5)),
        (at(Some(EARLIEST_MS)), Ok(EARLIEST_MS)),
        (at(Some(EARLIEST_MS - 1)), Err(ExportRefusal::OutsideWindow)),
        (at(Some(now_ms + 1)), Err(ExportRefusal::OutsideWindow)),
        (period(now_ms - HOUR_MS, None), Ok(now_ms + 5)),
        (hour_from(EARLIEST_MS), Ok(EARLIEST_MS + HOUR_MS - 1)),
        (hour_from(EARLIEST_MS - 1), Err(ExportRefusal::BeforeWindow { earliest_ms: EARLIEST_MS })),
        (hour_from(CREATED_MS - 1), Err(ExportRefusal::BeforeCreation { created_ms: CREATED_MS })),
        (hour_from(now_ms - 1), Err(ExportRefusal::InFuture { now_ms })),
        (period(now_ms - HOUR_MS / 4 + 1, Some(now_ms)), Err(ExportRefusal::PeriodTooShort)),
        (period(u64::MAX, Some(0)), Err(ExportRefusal::PeriodTooShort)),
        (period(now_ms - DAY_MS - 1, Some(now_ms)), Err(ExportRefusal::PeriodTooLong)),
    ] {
        let last_read_ms = Fixture::new().start("t", request.clone()).map(|export| export.chains[0].1);
        assert_eq!(last_read_ms, expected.map_err(CatalogRefusal::from), "{request:?}");
    }
}

#[test]
fn client_token_is_valid_until_eight_hours_after_export_ends() {
    let mut fixture = Fixture::new();
    let first = fixture.start("t", ExportRequest::default()).unwrap().id;
    fixture.now_ms += DAY_MS;
    fixture.fail(first);
    fixture.now_ms += TOKEN_VALIDITY_MS - 2;
    assert_eq!(fixture.start("t", ExportRequest::default()).unwrap().id, first);
    let other = ExportRequest { bucket: "other".into(), ..Default::default() };
    assert_eq!(fixture.start("t", other.clone()), Err(ExportRefusal::Conflict.into()));
    assert_ne!(fixture.start("t", other).unwrap().id, first);
    assert!(fixture.catalog.exports().get(first, fixture.now_ms + 89 * DAY_MS).is_some());
    assert!(fixture.catalog.exports().get(first, fixture.now_ms + 90 * DAY_MS).is_none());
    assert_eq!(Catalog::decode(&fixture.catalog.encode()), Ok(fixture.catalog));
}

#[test]
fn backup_chain_is_kept_until_the_export_that_reads_it_ends() {
    let mut fixture = Fixture::new();
    let id = fixture.start("t", ExportRequest::default()).unwrap().id;
    fixture.step(ArchiveChange::Recovery { table: "music".into(), days: None }).unwrap();
    assert_eq!(fixture.start("u", ExportRequest::default()), Err(ExportRefusal::NoRecovery("music".into()).into()));
    assert_eq!(needed_chains(&fixture.catalog, fixture.now_ms).len(), 1);
    fixture.fail(id);
    assert_eq!(needed_chains(&fixture.catalog, fixture.now_ms).len(), 0);
}

#[test]
fn incremental_export_over_two_backup_chains_keeps_the_start_of_its_period_in_both() {
    let mut fixture = Fixture::new();
    let from_ms = fixture.now_ms - HOUR_MS;
    let started = fixture.start("t", period(from_ms, None)).unwrap();
    let chains = vec![(ChainId(1), from_ms + 5), (ChainId(2), from_ms + 9)];
    let export = Export { chains, ..Export::clone(&started) };
    let exports = Exports(Arc::new([(started.id, Arc::new(export))].into()));
    let in_use = stator_catalog::section::Section::chains_in_use(&exports);
    assert!(in_use.contains(&(ChainId(1), from_ms - 1)) && in_use.contains(&(ChainId(2), from_ms - 1)), "{in_use:?}");
}

#[test]
fn backup_chain_cannot_be_ended_before_the_point_in_time_of_a_running_export() {
    let mut fixture = Fixture::new();
    let export = fixture.start("a", ExportRequest::default()).unwrap();
    let [(chain, at_ms)] = export.chains[..] else { panic!("{:?}", export.chains) };
    fixture.step(ArchiveChange::Recovery { table: "music".into(), days: None }).unwrap();
    let end = |until_ms| ArchiveChange::Chain(export.table, chain, ChainChange::End { until_ms });
    assert_eq!(fixture.step(end(at_ms - 1)), Ok(Outcome::Unchanged));
    assert_eq!(fixture.step(end(at_ms)), Ok(Outcome::Done));
}

#[test]
fn exports_are_bounded_in_number_and_bytes() {
    let mut fixture = Fixture::new();
    let started = (0..400).map_while(|token| fixture.start(token, ExportRequest::default()).ok()).count();
    assert_eq!(started, EXPORTS_IN_PROGRESS_MAX);

    let mut fixture = Fixture::new();
    let large = ExportRequest { prefix: Some("p".repeat(EXPORTS_BYTES_MAX / 3)), ..Default::default() };
    let ids = ["a", "b"].map(|token| fixture.start(token, large.clone()).unwrap().id);
    ids.iter().for_each(|id| fixture.fail(*id));
    assert!(matches!(fixture.start("c", large.clone()), Err(CatalogRefusal::LimitExceeded(_))));
    fixture.now_ms += TOKEN_VALIDITY_MS;
    fixture.start("c", large).unwrap();
    assert_eq!(ids.map(|id| fixture.catalog.exports().get(id, fixture.now_ms).is_some()), [false, true]);
}

#[test]
fn export_accepts_times_exactly_at_the_allowed_bounds() {
    let now_ms = Fixture::new().now_ms + 1;
    for request in [
        ExportRequest { time_ms: Some(now_ms), ..Default::default() },
        period(now_ms - HOUR_MS / 4, Some(now_ms)),
        period(now_ms - DAY_MS, Some(now_ms)),
    ] {
        assert!(Fixture::new().start("t", request.clone()).is_ok(), "{request:?}");
    }
    let refusal = ExportRefusal::BeforeWindow { earliest_ms: EARLIEST_MS };
    assert_eq!(Fixture::new().start("t", period(CREATED_MS, None)), Err(refusal.into()));
    // `stator export` has no minimum period length, but the period must not be empty.
    let empty = ExportRequest { table: "music".into(), ..period(now_ms, Some(now_ms)) };
    let result = Export::new(&Fixture::new().catalog, JobId { created_ms: now_ms, number: 0 }, empty, 0);
    assert_eq!(result, Err(ExportRefusal::PeriodTooShort.into()));
}

#[test]
fn export_of_a_time_before_the_pitr_period_is_rejected_even_if_still_archived() {
    let mut fixture = Fixture::new();
    fixture.step(ArchiveChange::Recovery { table: "music".into(), days: Some(1) }).unwrap();
    let early = ExportRequest { time_ms: Some(fixture.now_ms - DAY_MS), ..Default::default() };
    assert_eq!(fixture.start("t", early), Err(ExportRefusal::OutsideWindow.into()));
}

#[test]
fn incremental_export_uses_both_backup_chains_if_its_period_spans_two() {
    let mut fixture = Fixture::new();
    let (table, first) = (fixture.catalog.table("music").unwrap().id, fixture.catalog.archive.last_chain);
    fixture.step(ArchiveChange::Chain(table, first, ChainChange::RequestRollover)).unwrap();
    let (second, until_ms) = (fixture.catalog.archive.last_chain, EARLIEST_MS + DAY_MS);
    for (chain, change) in [
        (second, ChainChange::Started { from_ms: until_ms - 5, key: None }),
        (second, ChainChange::ManifestWritten { version: 1 }),
        (first, ChainChange::End { until_ms }),
    ] {
        assert_eq!(fixture.step(ArchiveChange::Chain(table, chain, change)), Ok(Outcome::Done));
    }
    let last_ms = until_ms + HOUR_MS;
    let mut chains = |from_ms| fixture.start(from_ms, period(from_ms, Some(last_ms + 1))).unwrap().chains.clone();
    assert_eq!(
        chains(until_ms),
        [(first, until_ms), (second, last_ms)],
        "the start of the export period must be inclusive"
    );
    assert_eq!(chains(until_ms + 1), [(second, last_ms)]);
    fixture.step(ArchiveChange::Recovery { table: "music".into(), days: None }).unwrap();
    let later = fixture.catalog.exports().in_progress().last().unwrap().id;
    fixture.fail(later);
    assert_eq!(needed_chains(&fixture.catalog, fixture.now_ms), [first, second].into());
}

#[test]
fn export_requires_an_active_or_updating_table() {
    use TableStatus::{Active, Creating, Deleting, Updating};
    let started = [Creating, Active, Updating, Deleting].map(|status| {
        let mut fixture = Fixture::new();
        let table = fixture.catalog.table("music").unwrap().id;
        description_mut(&mut fixture.catalog, table).status = status;
        let export = fixture.start("t", ExportRequest::default()).ok()?;
        Some(export.id == JobId { created_ms: fixture.now_ms, number: 7 } && export.table_created_ms == CREATED_MS)
    });
    assert_eq!(started, [None, Some(true), Some(true), None]);
}

#[test]
fn export_ignores_duplicate_and_out_of_order_progress_reports() {
    let mut fixture = Fixture::new();
    let id = fixture.start("t", ExportRequest::default()).unwrap().id;
    let position = |partition, after: Option<u8>| ExportPosition { partition, after: after.map(|key| vec![key]) };
    let file = |items| DataFile { items, bytes: 100 * items, md5: [0; 16] };
    let step = |from, to, file, read_bytes| ExportProgress::Step(ExportStep { from, to, file, read_bytes });
    let (start, middle, next, ended_ms) =
        (position(0, None), position(0, Some(7)), position(1, None), fixture.now_ms + 3);
    let steps = [
        (step(start, Some(middle.clone()), Some(file(2)), 10), ExportState::Data(middle.clone()), vec![file(2)], 2, 10),
        (step(middle, Some(next.clone()), None, 20), ExportState::Data(next.clone()), vec![file(2)], 2, 30),
        (step(next, None, Some(file(3)), 40), ExportState::Manifests { ended_ms }, vec![file(2), file(3)], 5, 70),
        (ExportProgress::Completed, ExportState::Completed { ended_ms }, Vec::new(), 5, 70),
    ];
    let advance = |progress: &ExportProgress| Change::from(ExportChange::Advance { id, progress: progress.clone() });
    let failure = ExportProgress::Failed { code: "code".into(), message: "message".into() };
    for (progress, state, files, items, read_bytes) in &steps {
        fixture.now_ms += 1;
        for (other, ..) in steps.iter().filter(|(other, ..)| other != progress) {
            assert_eq!(fixture.step(advance(other)), Ok(Outcome::Unchanged), "{other:?} before {progress:?}");
        }
        // Mark a copy of the export as failed, at a time from a clock that is behind. The recorded end time must not
        // precede the export's start.
        let mut failed =
            Export::clone(fixture.catalog.exports().in_progress().next().expect("the export is in progress"));
        assert!(failed.advance(failure.clone(), 0) && !failed.advance(failure.clone(), 0) && failed.files.is_empty());
        let (code, message) = ("code".into(), "message".into());
        assert_eq!(failed.state, ExportState::Failed { ended_ms: id.created_ms, code, message });

        assert_eq!(fixture.step(advance(progress)), Ok(Outcome::Done));
        let export = fixture.catalog.exports().get(id, fixture.now_ms).unwrap();
        assert_eq!(
            (&export.state, &export.files, &export.items, &export.read_bytes),
            (state, files, items, read_bytes)
        );
    }
    assert_eq!(fixture.step(advance(&failure)), Ok(Outcome::Unchanged));
}

#[test]
fn finished_exports_free_their_quota_and_expire_after_ninety_days() {
    let mut fixture = Fixture::new();
    let start = |fixture: &mut Fixture, token| fixture.start(token, ExportRequest::default()).unwrap().id;
    let ids: Vec<_> = (0..EXPORTS_IN_PROGRESS_MAX).map(|token| start(&mut fixture, token)).collect();
    fixture.fail(ids[0]);
    let listed = |days| fixture.catalog.exports().iter(fixture.now_ms + days * DAY_MS).next().map(|export| export.id);
    assert_eq!([90, 91].map(listed), [Some(ids[0]), Some(ids[1])]);
    fixture.now_ms += 89 * DAY_MS;
    assert_eq!(start(&mut fixture, 1), ids[1], "a client token must stay valid while its export is running");
    start(&mut fixture, 1_000);
    assert!(fixture.catalog.exports().get(ids[0], fixture.now_ms).is_some());
    fixture.fail(ids[1]);
    fixture.now_ms += DAY_MS;
    start(&mut fixture, 1_001);
    assert_eq!(fixture.catalog.exports().0.keys().next(), Some(&ids[1]));
}

#[test]
fn export_with_duplicate_id_is_rejected() {
    let mut fixture = Fixture::new();
    fixture.start("t", ExportRequest::default()).unwrap();
    fixture.now_ms -= 1;
    assert!(matches!(fixture.start("u", ExportRequest::default()), Err(CatalogRefusal::LimitExceeded(_))));
}

#[test]
fn object_keys_consist_of_prefix_export_folder_and_name() {
    for (prefix, expected) in [(None, ""), (Some(""), ""), (Some("a"), "a/"), (Some("a/"), "a/")] {
        let request = ExportRequest { prefix: prefix.map(str::to_owned), ..Default::default() };
        let export = Fixture::new().start("t", request).unwrap();
        assert_eq!(export.summary_key(), format!("{expected}AWSDynamoDB/{}/manifest-summary.json", export.id));
    }
    assert_eq!(
        [ExportRequest::default(), period(0, None)].map(|of| of.type_name()),
        ["FULL_EXPORT", "INCREMENTAL_EXPORT"]
    );
    let formats = [ExportFormat::Json, ExportFormat::Ion, ExportFormat::Parquet];
    assert_eq!(formats.map(ExportFormat::name), ["DYNAMODB_JSON", "ION", "PARQUET"]);
    assert_eq!(
        [ExportView::NewImage, ExportView::default()].map(ExportView::name),
        ["NEW_IMAGE", "NEW_AND_OLD_IMAGES"]
    );
}

#[test]
fn export_is_rejected_if_clocks_were_skewed_at_the_requested_point_in_time() {
    let mut fixture = Fixture::new();
    let (base, id) = (fixture.now_ms, JobId { created_ms: fixture.now_ms + 100, number: 0 });
    let table = fixture.catalog.table("music").unwrap().id;
    for change in [
        ClockChange::AddSkew { table, from_ms: base + 10, until_ms: base + 20 },
        ClockChange::CloseSkews { table, now_ms: base + 30 },
    ] {
        assert_eq!(fixture.step(ArchiveChange::Clock(change)), Ok(Outcome::Done));
    }
    let refusal = |from: Option<u64>, time: Option<u64>| {
        let incremental = from.map(|ms| Incremental { from_ms: base + ms, view: Default::default() });
        let time_ms = time.map(|ms| base + ms);
        let request = ExportRequest { table: "music".into(), time_ms, incremental, ..ExportRequest::default() };
        Export::new(&fixture.catalog, id, request, base + 25).err()
    };
    let skewed = Some(ExportRefusal::ClockSkew { from_ms: base + 10, until_ms: base + 30 }.into());
    for (from, time) in [(None, Some(15)), (Some(15), Some(40)), (Some(5), Some(15))] {
        assert_eq!(refusal(from, time), skewed);
    }
    for (from, time) in [(None, None), (None, Some(10)), (Some(5), Some(40))] {
        assert_eq!(refusal(from, time), None);
    }
}
