use super::*;
use crate::{
    Change,
    archive::{ArchiveChange, ChainChange, DAY_MS, needed_chains},
    step::tests::{
        cluster, create,
        samples::{described, step_at},
        spec,
    },
};

const CREATED_MS: u64 = 100 * DAY_MS;
const EARLIEST_MS: u64 = CREATED_MS + HOUR_MS;

struct World {
    catalog: Catalog,
    now_ms: u64,
}

impl World {
    /// Point-in-time recovery began two days ago.
    fn new() -> World {
        let mut world = World { catalog: cluster(1), now_ms: CREATED_MS };
        let Ok(Outcome::Table(table)) = world.step(create(spec("music"))) else { panic!("a table is made") };
        world.step(Change::TableReady { id: table.id, version: 1 }).unwrap();
        world.step(ArchiveChange::Recovery { table: "music".into(), days: Some(35) }).unwrap();
        let begun = ChainChange::Begun { from_ms: EARLIEST_MS, key: None };
        world.step(ArchiveChange::Chain(table.id, world.catalog.archive.last_chain, begun)).unwrap();
        World { now_ms: EARLIEST_MS + 2 * DAY_MS, ..world }
    }

    fn step(&mut self, change: impl Into<Change>) -> Result<Outcome, CatalogRefusal> {
        step_at(&mut self.catalog, change, self.now_ms)
    }

    fn start(&mut self, token: impl ToString, request: ExportRequest) -> Result<Arc<Export>, CatalogRefusal> {
        self.now_ms += 1;
        let request = ExportRequest { table: "music".into(), token: token.to_string(), ..request };
        match self.step(Change::Export(Box::new(ExportChange::Start {
            request,
            number: 7,
            cut_ms: self.now_ms + 5,
        })))? {
            Outcome::Export(export) => Ok(export),
            other => panic!("{other:?}"),
        }
    }

    fn fail(&mut self, id: JobId) {
        let progress = ExportProgress::Failed { code: String::new(), message: String::new() };
        assert_eq!(self.step(Change::Export(Box::new(ExportChange::Advance { id, progress }))), Ok(Outcome::Done));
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
fn times_lie_within_the_window_and_a_period_does_not_have_its_end() {
    let at = |time_ms| ExportRequest { time_ms, ..Default::default() };
    let now_ms = World::new().now_ms + 1;
    let hour_from = |from_ms| period(from_ms, Some(from_ms + HOUR_MS));
    for (request, expected) in [
        (at(None), Ok(now_ms + 5)),
        (at(Some(EARLIEST_MS)), Ok(EARLIEST_MS)),
        (at(Some(EARLIEST_MS - 1)), Err(ExportRefusal::TimeOutside)),
        (at(Some(now_ms + 1)), Err(ExportRefusal::TimeOutside)),
        (period(now_ms - HOUR_MS, None), Ok(now_ms + 5)),
        (hour_from(EARLIEST_MS), Ok(EARLIEST_MS + HOUR_MS - 1)),
        (hour_from(EARLIEST_MS - 1), Err(ExportRefusal::BeforeWindow { earliest_ms: EARLIEST_MS })),
        (hour_from(CREATED_MS - 1), Err(ExportRefusal::BeforeCreation { created_ms: CREATED_MS })),
        (hour_from(now_ms - 1), Err(ExportRefusal::InFuture { now_ms })),
        (period(now_ms - HOUR_MS / 4 + 1, Some(now_ms)), Err(ExportRefusal::PeriodTooShort)),
        (period(u64::MAX, Some(0)), Err(ExportRefusal::PeriodTooShort)),
        (period(now_ms - DAY_MS - 1, Some(now_ms)), Err(ExportRefusal::PeriodTooLong)),
    ] {
        let last_moment = World::new().start("t", request.clone()).map(|export| export.chains[0].1);
        assert_eq!(last_moment, expected.map_err(CatalogRefusal::Export), "{request:?}");
    }
}

#[test]
fn a_token_stands_for_its_export_until_eight_hours_after_the_end() {
    let mut world = World::new();
    let first = world.start("t", ExportRequest::default()).unwrap().id;
    world.now_ms += DAY_MS;
    world.fail(first);
    world.now_ms += TOKEN_MS - 2;
    assert_eq!(world.start("t", ExportRequest::default()).unwrap().id, first);
    let other = ExportRequest { bucket: "other".into(), ..Default::default() };
    assert_eq!(world.start("t", other.clone()), Err(ExportRefusal::Conflict.into()));
    assert_ne!(world.start("t", other).unwrap().id, first);
    assert!(world.catalog.exports.get(first, world.now_ms + 89 * DAY_MS).is_some());
    assert!(world.catalog.exports.get(first, world.now_ms + 90 * DAY_MS).is_none());
    assert_eq!(Catalog::decode(&world.catalog.encode()), Ok(world.catalog));
}

#[test]
fn its_chain_is_needed_until_it_ends() {
    let mut world = World::new();
    let id = world.start("t", ExportRequest::default()).unwrap().id;
    world.step(ArchiveChange::Recovery { table: "music".into(), days: None }).unwrap();
    assert_eq!(world.start("u", ExportRequest::default()), Err(ExportRefusal::NoRecovery("music".into()).into()));
    assert_eq!(needed_chains(&world.catalog, world.now_ms).len(), 1);
    world.fail(id);
    assert_eq!(needed_chains(&world.catalog, world.now_ms).len(), 0);
}

#[test]
fn its_chain_does_not_end_before_its_time() {
    let mut world = World::new();
    let export = world.start("a", ExportRequest::default()).unwrap();
    let [(chain, at_ms)] = export.chains[..] else { panic!("{:?}", export.chains) };
    world.step(ArchiveChange::Recovery { table: "music".into(), days: None }).unwrap();
    let end = |until_ms| ArchiveChange::Chain(export.table, chain, ChainChange::End { until_ms });
    assert_eq!(world.step(end(at_ms - 1)), Ok(Outcome::Unchanged));
    assert_eq!(world.step(end(at_ms)), Ok(Outcome::Done));
}

#[test]
fn exports_are_bounded_in_number_and_bytes() {
    let mut world = World::new();
    let started = (0..400).map_while(|token| world.start(token, ExportRequest::default()).ok()).count();
    assert_eq!(started, EXPORTS_IN_PROGRESS_MAX);

    let mut world = World::new();
    let large = ExportRequest { prefix: Some("p".repeat(EXPORTS_BYTES_MAX / 3)), ..Default::default() };
    let ids = ["a", "b"].map(|token| world.start(token, large.clone()).unwrap().id);
    ids.iter().for_each(|id| world.fail(*id));
    assert!(matches!(world.start("c", large.clone()), Err(CatalogRefusal::LimitExceeded(_))));
    world.now_ms += TOKEN_MS;
    world.start("c", large).unwrap();
    assert_eq!(ids.map(|id| world.catalog.exports.get(id, world.now_ms).is_some()), [false, true]);
}

#[test]
fn times_may_lie_at_their_very_bounds() {
    let now_ms = World::new().now_ms + 1;
    for request in [
        ExportRequest { time_ms: Some(now_ms), ..Default::default() },
        period(now_ms - HOUR_MS / 4, Some(now_ms)),
        period(now_ms - DAY_MS, Some(now_ms)),
    ] {
        assert!(World::new().start("t", request.clone()).is_ok(), "{request:?}");
    }
    let refusal = ExportRefusal::BeforeWindow { earliest_ms: EARLIEST_MS };
    assert_eq!(World::new().start("t", period(CREATED_MS, None)), Err(refusal.into()));
    // `stator export` knows no shortest period, but it needs one.
    let empty = ExportRequest { table: "music".into(), ..period(now_ms, Some(now_ms)) };
    let made = Export::new(&World::new().catalog, JobId { created_ms: now_ms, number: 0 }, empty, 0);
    assert_eq!(made, Err(ExportRefusal::PeriodTooShort.into()));
}

#[test]
fn the_window_begins_with_the_recovery_period_though_its_chain_has_more() {
    let mut world = World::new();
    world.step(ArchiveChange::Recovery { table: "music".into(), days: Some(1) }).unwrap();
    let early = ExportRequest { time_ms: Some(world.now_ms - DAY_MS), ..Default::default() };
    assert_eq!(world.start("t", early), Err(ExportRefusal::TimeOutside.into()));
}

#[test]
fn a_period_over_two_chains_reads_and_holds_both() {
    let mut world = World::new();
    let (table, first) = (world.catalog.table("music").unwrap().id, world.catalog.archive.last_chain);
    world.step(ArchiveChange::Chain(table, first, ChainChange::Outgrown)).unwrap();
    let (second, until_ms) = (world.catalog.archive.last_chain, EARLIEST_MS + DAY_MS);
    for (chain, change) in [
        (second, ChainChange::Begun { from_ms: until_ms - 5, key: None }),
        (second, ChainChange::Described { version: 1 }),
        (first, ChainChange::End { until_ms }),
    ] {
        assert_eq!(world.step(ArchiveChange::Chain(table, chain, change)), Ok(Outcome::Done));
    }
    let last_ms = until_ms + HOUR_MS;
    let mut chains = |from_ms| world.start(from_ms, period(from_ms, Some(last_ms + 1))).unwrap().chains.clone();
    assert_eq!(chains(until_ms), [(first, until_ms), (second, last_ms)], "its first moment belongs to the period");
    assert_eq!(chains(until_ms + 1), [(second, last_ms)]);
    world.step(ArchiveChange::Recovery { table: "music".into(), days: None }).unwrap();
    let later = world.catalog.exports.in_progress().last().unwrap().id;
    world.fail(later);
    assert_eq!(needed_chains(&world.catalog, world.now_ms), [first, second].into());
}

#[test]
fn only_a_table_that_serves_is_exported() {
    use TableStatus::{Active, Creating, Deleting, Updating};
    let started = [Creating, Active, Updating, Deleting].map(|status| {
        let mut world = World::new();
        let table = world.catalog.table("music").unwrap().id;
        described(&mut world.catalog, table).status = status;
        let export = world.start("t", ExportRequest::default()).ok()?;
        Some(export.id == JobId { created_ms: world.now_ms, number: 7 } && export.table_created_ms == CREATED_MS)
    });
    assert_eq!(started, [None, Some(true), Some(true), None]);
}

#[test]
fn progress_counts_once_and_only_where_the_export_stands() {
    let mut world = World::new();
    let id = world.start("t", ExportRequest::default()).unwrap().id;
    let position = |partition, after: Option<u8>| ExportPosition { partition, after: after.map(|key| vec![key]) };
    let file = |items| DataFile { items, bytes: 100 * items, md5: [0; 16] };
    let step = |from, to, file, read_bytes| ExportProgress::Step(ExportStep { from, to, file, read_bytes });
    let (start, middle, next, ended_ms) =
        (position(0, None), position(0, Some(7)), position(1, None), world.now_ms + 3);
    let story = [
        (step(start, Some(middle.clone()), Some(file(2)), 10), ExportState::Data(middle.clone()), vec![file(2)], 2, 10),
        (step(middle, Some(next.clone()), None, 20), ExportState::Data(next.clone()), vec![file(2)], 2, 30),
        (step(next, None, Some(file(3)), 40), ExportState::Manifests { ended_ms }, vec![file(2), file(3)], 5, 70),
        (ExportProgress::Completed, ExportState::Completed { ended_ms }, Vec::new(), 5, 70),
    ];
    let advance =
        |progress: &ExportProgress| Change::Export(Box::new(ExportChange::Advance { id, progress: progress.clone() }));
    let failure = ExportProgress::Failed { code: "code".into(), message: "message".into() };
    for (progress, state, files, items, read_bytes) in &story {
        world.now_ms += 1;
        for (other, ..) in story.iter().filter(|(other, ..)| other != progress) {
            assert_eq!(world.step(advance(other)), Ok(Outcome::Unchanged), "{other:?} before {progress:?}");
        }
        // By a clock that is behind.
        let mut failed = Export::clone(world.catalog.exports.in_progress().next().expect("it is in progress"));
        assert!(failed.advance(failure.clone(), 0) && !failed.advance(failure.clone(), 0) && failed.files.is_empty());
        let (code, message) = ("code".into(), "message".into());
        assert_eq!(failed.state, ExportState::Failed { ended_ms: id.created_ms, code, message });

        assert_eq!(world.step(advance(progress)), Ok(Outcome::Done));
        let export = world.catalog.exports.get(id, world.now_ms).unwrap();
        assert_eq!(
            (&export.state, &export.files, &export.items, &export.read_bytes),
            (state, files, items, read_bytes)
        );
    }
    assert_eq!(world.step(advance(&failure)), Ok(Outcome::Unchanged));
}

#[test]
fn exports_that_ended_make_room_and_go_after_ninety_days() {
    let mut world = World::new();
    let start = |world: &mut World, token| world.start(token, ExportRequest::default()).unwrap().id;
    let ids: Vec<_> = (0..EXPORTS_IN_PROGRESS_MAX).map(|token| start(&mut world, token)).collect();
    world.fail(ids[0]);
    let listed = |days| world.catalog.exports.iter(world.now_ms + days * DAY_MS).next().map(|export| export.id);
    assert_eq!([90, 91].map(listed), [Some(ids[0]), Some(ids[1])]);
    world.now_ms += 89 * DAY_MS;
    assert_eq!(start(&mut world, 1), ids[1], "a token holds as long as its export runs");
    start(&mut world, 1_000);
    assert!(world.catalog.exports.get(ids[0], world.now_ms).is_some());
    world.fail(ids[1]);
    world.now_ms += DAY_MS;
    start(&mut world, 1_001);
    assert_eq!(world.catalog.exports.0.keys().next(), Some(&ids[1]));
}

#[test]
fn no_export_takes_the_place_of_another() {
    let mut world = World::new();
    world.start("t", ExportRequest::default()).unwrap();
    world.now_ms -= 1;
    assert!(matches!(world.start("u", ExportRequest::default()), Err(CatalogRefusal::LimitExceeded(_))));
}

#[test]
fn objects_lie_in_the_folder_of_their_export_behind_the_prefix() {
    for (prefix, expected) in [(None, ""), (Some(""), ""), (Some("a"), "a/"), (Some("a/"), "a/")] {
        let request = ExportRequest { prefix: prefix.map(str::to_owned), ..Default::default() };
        let export = World::new().start("t", request).unwrap();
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
