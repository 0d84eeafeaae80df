use super::{fake::skip_ms, *};
use std::cell::Cell;

/// Changes and deletes a few items for 20 seconds, while the shards roll over and split.
async fn write_randomly(source: &Fake, seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    for version in 1..=400 {
        let id = rng.u64(0..60);
        if rng.u8(0..4) == 0 {
            source.delete(id)
        } else {
            source.put(id, version)
        }
        if version % 70 == 0 {
            source.roll_over(if version == 140 { 2 } else { 1 });
        }
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn migration_under_writes_and_crashes_converges_for_every_view_type() {
    for (seed, view_type) in (0..9).zip(["NEW_IMAGE", "KEYS_ONLY", "OLD_IMAGE"].into_iter().cycle()) {
        let fixture = Fixture::new(300);
        fixture.source.enable_stream(view_type);
        fixture.source.state().batch_limit = Some(3);
        fixture.target.state().batch_limit = Some(4);
        let is_writing = Cell::new(true);
        let write = async {
            write_randomly(&fixture.source, seed).await;
            is_writing.set(false);
        };
        let crash_repeatedly = async {
            let mut rng = fastrand::Rng::with_seed(seed);
            while is_writing.get() {
                // Dropping the future saves no checkpoint, like SIGKILL.
                let ended = tokio::time::timeout(Duration::from_millis(rng.u64(50..4_000)), fixture.run()).await;
                assert!(!matches!(ended, Ok(Err(_))), "{ended:?}");
            }
        };
        tokio::join!(write, crash_repeatedly);
        fixture.run().await.unwrap();
        fixture.assert_equal();
    }
}

#[tokio::test(start_paused = true)]
async fn running_migration_finds_shards_that_open_later() {
    let fixture = Fixture::new(100);
    let (result, ()) = tokio::join!(fixture.run(), write_randomly(&fixture.source, 0));
    result.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn shards_that_closed_before_the_copy_are_not_read() {
    let fixture = Fixture::new(4);
    fixture.source.put(1, 1);
    fixture.source.roll_over(1);
    fixture.source.put(1, 2);
    let migration = fixture.open().await.unwrap();
    run(&migration).await.unwrap();
    fixture.assert_equal();
    assert_eq!(migration.status().applied_records, 1);
}

#[tokio::test(start_paused = true)]
async fn child_shard_waits_for_a_parent_that_is_slow_or_listed_late() {
    let fixture = Fixture::new(1);
    drop(fixture.open().await.unwrap());
    fixture.source.roll_over(1);
    (1..100).for_each(|version| fixture.source.put(0, version));
    fixture.source.roll_over(1);
    fixture.source.put(0, 100);
    fixture.source.state().shards[2].is_hidden = true;
    let migration = fixture.open().await.unwrap();
    let list_parent = async {
        sleep(Duration::from_secs(20)).await;
        fixture.source.state().shards[2].is_hidden = false;
    };
    tokio::join!(run(&migration), list_parent).0.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn finished_shard_that_one_listing_lacks_is_not_applied_again() {
    let fixture = Fixture::new(1);
    drop(fixture.open().await.unwrap());
    for version in 1..=3 {
        fixture.source.put(0, version);
        fixture.source.roll_over(1);
    }
    for is_hidden in [false, true, false] {
        fixture.source.state().shards.iter_mut().take(4).for_each(|shard| shard.is_hidden = is_hidden);
        fixture.run().await.unwrap();
        fixture.assert_equal();
    }
}

#[tokio::test(start_paused = true)]
async fn stream_is_not_idle_while_a_closed_shard_has_no_listed_child() {
    let fixture = Fixture::new(1);
    drop(fixture.open().await.unwrap());
    fixture.source.roll_over(1);
    fixture.source.state().shards[2].is_hidden = true;
    let migration = fixture.open().await.unwrap();
    assert!(tokio::time::timeout(Duration::from_secs(60), run(&migration)).await.is_err());
    assert!(matches!(migration.status().phase, Phase::Following { .. }));
}

#[tokio::test(start_paused = true)]
async fn records_after_many_empty_pages_are_applied_before_the_stream_is_idle() {
    let mut fixture = Fixture::new(1);
    fixture.options.until_idle = Some(Duration::ZERO);
    fixture.run().await.unwrap();
    (1..20).for_each(|version| fixture.source.put(0, version));
    fixture.source.state().empty_pages = 80;
    skip_ms(HOUR_MS);
    fixture.run().await.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn expired_iterator_is_replaced_after_the_last_applied_record() {
    let fixture = Fixture::new(1);
    let migration = fixture.open().await.unwrap();
    let expire = async {
        for version in 1..10 {
            fixture.source.put(0, version);
            fixture.source.fail("GetRecords", "ExpiredIteratorException", 2);
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::join!(run(&migration), expire).0.unwrap();
    fixture.assert_equal();
    assert_eq!(migration.status().applied_records, 9);
}

#[tokio::test(start_paused = true)]
async fn status_shows_the_age_of_the_oldest_change_that_may_be_missing() {
    let fixture = Fixture::new(1);
    fixture.run().await.unwrap();
    skip_ms(21 * HOUR_MS);
    let status = fixture.open().await.unwrap().status();
    assert!(matches!(status.phase, Phase::Following { lag } if lag.as_secs() / 3_600 == 21), "{status:?}");
    assert!(status.may_outlast_stream);
}

#[tokio::test(start_paused = true)]
async fn outage_of_the_source_does_not_count_as_idle_time() {
    let mut fixture = Fixture::new(1);
    fixture.options.until_idle = None;
    let migration = fixture.open().await.unwrap();
    let interrupt_source = async {
        sleep(Duration::from_secs(20)).await;
        assert!(matches!(migration.status().phase, Phase::Idle { .. }));

        fixture.source.fail("GetRecords", "InternalServerError", u64::MAX);
        sleep(Duration::from_secs(5)).await;
        assert!(matches!(migration.status().phase, Phase::Following { .. }), "{:?}", migration.status());

        sleep(Duration::from_secs(60)).await;
        fixture.source.state().faults.clear();
        sleep(Duration::from_secs(10)).await;
        let status = migration.status();
        assert!(matches!(status.phase, Phase::Idle { idle } if idle.as_secs() <= 10), "{status:?}");
    };
    tokio::select! {
        result = run(&migration) => panic!("the migration ended: {result:?}"),
        () = interrupt_source => {}
    }
}
