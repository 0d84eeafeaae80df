use super::*;
use crate::LATE_WRITE_DELAY_MAX;
use tokio::time::{Instant, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Deletes the item 0, and executes the target's first write again shortly before that becomes impossible.
async fn delete_and_repeat_first_write(fixture: &Fixture) {
    sleep(SECOND).await;
    fixture.source.delete(0);
    sleep(LATE_WRITE_DELAY_MAX - 10 * SECOND).await;
    fixture.target.execute("BatchWriteItem", &fixture.target.requests("BatchWriteItem")[0]);
}

#[tokio::test(start_paused = true)]
async fn failed_write_that_takes_effect_after_a_later_delete_is_corrected_before_the_stream_is_idle() {
    for is_in_copy in [true, false] {
        let fixture = Fixture::new(is_in_copy.into());
        let migration = fixture.open().await.unwrap();
        if !is_in_copy {
            fixture.source.put(0, 1);
        }
        fixture.target.fail("BatchWriteItem", "InternalServerError", 1);
        tokio::join!(run(&migration), delete_and_repeat_first_write(&fixture)).0.unwrap();
        fixture.assert_equal();
    }
}

#[tokio::test(start_paused = true)]
async fn failed_write_is_corrected_after_a_crash() {
    let fixture = Fixture::new(1);
    fixture.target.fail("BatchWriteItem", "InternalServerError", 1);
    assert!(timeout(3 * SECOND, fixture.run()).await.is_err());
    tokio::join!(fixture.run(), delete_and_repeat_first_write(&fixture)).0.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn write_that_no_checkpoint_has_when_the_migration_is_killed_is_corrected() {
    let fixture = Fixture::new(0);
    let migration = fixture.open().await.unwrap();
    fixture.source.put(0, 1);
    let kill = async {
        while fixture.target.requests("BatchWriteItem").is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = kill => {}
        result = run(&migration) => panic!("the migration ended: {result:?}"),
    }
    drop(migration);
    tokio::join!(fixture.run(), delete_and_repeat_first_write(&fixture)).0.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn write_that_has_no_response_when_the_migration_is_interrupted_is_corrected() {
    let fixture = Fixture::new(1);
    let migration = fixture.open().await.unwrap();
    let interrupt = async {
        while fixture.target.requests("BatchWriteItem").is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
        migration.save().unwrap();
    };
    tokio::select! {
        biased;
        () = interrupt => {}
        result = run(&migration) => panic!("the migration ended: {result:?}"),
    }
    drop(migration);
    tokio::join!(fixture.run(), delete_and_repeat_first_write(&fixture)).0.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn copy_only_waits_for_a_write_with_an_unknown_outcome_but_not_for_a_throttled_one() {
    for (code, waits) in [("InternalServerError", true), ("ThrottlingException", false)] {
        let (mut fixture, started) = (Fixture::new(1), Instant::now());
        fixture.options.copy_only = true;
        fixture.target.fail("BatchWriteItem", code, 1);
        fixture.run().await.unwrap();
        assert_eq!(started.elapsed() >= LATE_WRITE_DELAY_MAX, waits, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn migration_that_stops_writing_before_it_ends_leaves_no_uncertain_items() {
    let fixture = Fixture::new(1_000);
    let migration = fixture.open().await.unwrap();
    let stop = async {
        while fixture.target.requests("BatchWriteItem").is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
        migration.stop_writing().await;
    };
    tokio::select! {
        biased;
        () = stop => {}
        result = run(&migration) => panic!("the migration ended: {result:?}"),
    }
    assert_eq!(migration.status().uncertain_items, 0);
}
