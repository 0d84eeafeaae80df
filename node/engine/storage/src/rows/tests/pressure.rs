//! Tests that a backlog is reported as a delay for writers, and that RocksDB itself blocks none.

use super::*;
use crate::rows::pressure::LEVEL_0_FILES;
use stator_environment::WRITES_STOPPED;

#[test]
fn writes_slow_down_and_stop_while_level_0_grows_but_never_block() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    let (database, items) = (&*rows.database, rows.database.family(Family::Items).expect("get the column family"));
    let disable_compactions =
        |value| database.db.set_options_cf(items, &[("disable_auto_compactions", value)]).expect("set");
    disable_compactions("true");
    let mut rates = Vec::new();
    for _ in 0..LEVEL_0_FILES.end {
        apply(&rows, 1);
        database.db.flush_cf(items).expect("flushed");
        rates.push(database.write_rate_max());
    }
    let (free, slowed) = rates.split_at(LEVEL_0_FILES.start as usize - 1);
    assert!(free.iter().all(Option::is_none) && slowed.is_sorted_by(|a, b| a > b), "{rates:?}");
    (0..300).for_each(|index| apply(&rows, index));
    assert_eq!(rows.write_delay(), WRITES_STOPPED);
    disable_compactions("false");
    let deadline = Instant::now() + Duration::from_secs(60);
    while !rows.write_delay().is_zero() {
        assert!(Instant::now() < deadline, "writes did not resume in time");
        thread::sleep(Duration::from_millis(10));
    }
}
