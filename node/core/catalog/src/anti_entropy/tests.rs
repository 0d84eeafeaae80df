use super::*;
use crate::{
    GlobalTable, ReplicaStatus, TableReplica,
    global_table::settings::SharedSettings,
    step::tests::{cluster, create, done, spec},
};

const OTHER: RegionId = RegionId(1 << 31 | 9);

struct Region {
    catalog: Catalog,
    table: TableId,
}

impl Region {
    /// Creates a region with one global table whose first anti-entropy pass has started.
    fn new() -> Region {
        let mut catalog = cluster(1);
        done(&mut catalog, create(spec("t")));
        let (table, own) = (
            catalog.table("t").expect("the table was just created").id,
            catalog.regions().own().expect("an initialised cluster has a region id"),
        );
        let replicas = [own, OTHER].map(|id| (id, TableReplica::new(id.to_string(), ReplicaStatus::Active))).into();
        let global = GlobalTable { group: 1, replicas, settings: SharedSettings::default(), lost: Default::default() };
        catalog.replication.global_tables.insert(table, Arc::new(global));
        let mut region = Region { catalog, table };
        assert!(region.change(1_000, PassChange::Start { number: 1, resolution: None }));
        region
    }

    fn change(&mut self, now_ms: u64, change: PassChange) -> bool {
        let outcome = self.catalog.step(change.of(self.table), &Stamp { now_ms }).expect("the table is global");
        assert_eq!(Catalog::decode(&self.catalog.encode()).as_ref().ok(), Some(&self.catalog));
        outcome == Outcome::Done
    }

    fn advance(&mut self, step: u64, next: Option<&'static [u8]>, undecided: Vec<UndecidedItem>) -> bool {
        let counts = PassCounts { compared: 10, undecided: undecided.len() as u64, ..PassCounts::default() };
        let checkpoint = Checkpoint { watermark_ms: 900, next: next.map(Bytes::from_static), counts, undecided };
        self.change(2_000, PassChange::Advance { number: 1, step, checkpoint })
    }

    fn passes(&self) -> &TablePasses {
        &self.catalog.anti_entropy.tables[&self.table]
    }
}

fn item(id: u64) -> UndecidedItem {
    let key = Key { hash: KeyPart::String(format!("{id:1000}")), range: None };
    UndecidedItem { id, key, version: Timestamp::MIN, holders: vec![OTHER], contents_differ: false }
}

#[test]
fn checkpoint_from_a_former_leader_or_a_superseded_anti_entropy_pass_is_ignored() {
    let mut region = Region::new();
    assert!(region.advance(0, Some(&[0x80, 0, 0, 0, 0, 0, 0, 0]), Vec::new()));
    assert!(!region.advance(0, None, Vec::new()));
    assert!(!region.change(2_000, PassChange::Repairing { number: 1, step: 0, count: 1 }));
    assert_eq!(
        region.passes().running.as_ref().map(|pass| (pass.counts.compared, pass.fraction_done())),
        Some((10, 0.5))
    );
    assert!(!region.change(3_000, PassChange::Start { number: 1, resolution: None }));
    assert!(region.change(3_000, PassChange::Start { number: 2, resolution: None }));
    assert!(!region.advance(0, None, Vec::new()));
    assert_eq!(region.passes().finished, None);
}

#[test]
fn repaired_items_are_counted_immediately_and_only_once_when_the_report_is_retried() {
    let mut region = Region::new();
    for count in [5, 2] {
        assert!(region.change(1_500, PassChange::Repairing { number: 1, step: 0, count }));
        assert_eq!(region.catalog.anti_entropy.differences_total, 5);
    }
    assert!(region.advance(0, None, vec![item(1)]));
    assert_eq!(region.passes().finished.as_ref().map(|pass| pass.counts.repaired), Some(5));
    assert_eq!(region.catalog.anti_entropy.differences_total, 6);
}

#[test]
fn unresolved_differences_beyond_the_size_limit_are_counted_but_not_listed() {
    let mut region = Region::new();
    assert!(region.advance(0, Some(b"next"), (0..50).map(item).collect()));
    assert!(region.advance(1, None, (50..100).map(item).collect()));
    let listed = LISTED_BYTES_MAX / item(0).bytes();
    assert_eq!((region.passes().undecided().len(), region.passes().undecided_count()), (listed, 100));
    assert!(region.change(3_000, PassChange::Forget { ids: vec![0, 1, 99] }));
    assert_eq!((region.passes().undecided().len(), region.passes().undecided_count()), (listed - 2, 98));
    assert!(!region.change(3_000, PassChange::Forget { ids: vec![0] }));
}

#[test]
fn failing_or_restarting_an_anti_entropy_pass_does_not_count_as_progress() {
    let mut region = Region::new();
    assert!(region.change(5_000, PassChange::Fail { number: 1, step: 0, problem: "no answer".to_owned() }));
    assert!(region.change(6_000, PassChange::Start { number: 2, resolution: None }));
    assert_eq!(region.passes().stalled_ms(9_000), 8_000);
    assert!(region.change(9_000, PassChange::Advance { number: 2, step: 0, checkpoint: Checkpoint::default() }));
    assert_eq!(region.passes().stalled_ms(99_000), 0);
}

#[test]
fn anti_entropy_ends_for_a_table_whose_last_remote_replica_is_removed() {
    let Region { mut catalog, table } = Region::new();
    Arc::make_mut(catalog.replication.global_tables.get_mut(&table).expect("the table is global"))
        .replicas
        .remove(&OTHER);
    reconcile(&mut catalog);
    assert_eq!(catalog.anti_entropy, AntiEntropy::default());
    let start = PassChange::Start { number: 1, resolution: None }.of(table);
    assert!(catalog.step(start, &Stamp { now_ms: 1 }).is_err());
}
