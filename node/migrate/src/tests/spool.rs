use super::{fake::skip_ms, *};
use std::{
    cell::Cell,
    fs::{self, File},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    time::SystemTime,
};
use tokio::time::timeout;

/// Returns a fixture whose copy takes more than a minute.
fn slow_copy() -> Fixture {
    let mut fixture = Fixture::new(100);
    fixture.options.read_capacity = Some(1);
    fixture
}

/// Runs a migration until it has spooled some changes, and kills it. Returns the spool's folder.
async fn crash_with_spool(fixture: &Fixture) -> PathBuf {
    let migration = fixture.open().await.unwrap();
    (0..100).for_each(|id| fixture.source.put(id, 1));
    assert!(timeout(Duration::from_secs(5), run(&migration)).await.is_err());
    assert!(migration.status().spooled_bytes > 0 && migration.status().applied_records == 0);
    migration.spool_path().unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn copy_that_outlasts_the_stream_is_completed_from_the_spool_despite_crashes() {
    let fixture = slow_copy();
    for round in 0..8 {
        let migration = fixture.open().await.unwrap();
        for id in 0..20 {
            if id % 8 == round { fixture.source.delete(id) } else { fixture.source.put(id, round + 1) }
        }
        fixture.source.roll_over(1);
        assert!(timeout(Duration::from_secs(8), run(&migration)).await.is_err());
        assert!(matches!(migration.status().phase, Phase::Copying { .. }));
        // The source drops the shards that were closed, and five hours pass.
        fixture.source.state().shards.iter_mut().rev().skip(2).for_each(|shard| shard.trimmed = usize::MAX);
        skip_ms(5 * HOUR_MS);
    }
    let migration = fixture.open().await.unwrap();
    let folder = migration.spool_path().unwrap().to_owned();
    run(&migration).await.unwrap();
    fixture.assert_equal();
    assert_eq!((migration.status().applied_records, folder.exists()), (160, false));
}

#[tokio::test(start_paused = true)]
async fn spool_is_private_and_its_files_are_deleted_as_they_are_applied() {
    let mut fixture = slow_copy();
    let folder = crash_with_spool(&fixture).await;
    let files = || fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>();
    assert!(files().len() > 1);
    for path in files().iter().chain([&folder]) {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }
    fixture.options.read_capacity = Some(1_000_000);
    let migration = fixture.open().await.unwrap();
    let watch = async {
        while migration.status().applied_records < 70 {
            sleep(Duration::from_millis(1)).await;
        }
        migration.save().unwrap();
        assert!(folder.exists() && !folder.join("0").exists());
    };
    tokio::join!(run(&migration), watch).0.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn spool_is_removed_although_the_source_is_written_all_the_time() {
    let mut fixture = Fixture::new(100);
    fixture.options.until_idle = None;
    let migration = fixture.open().await.unwrap();
    let write = async {
        for version in 0..2_000 {
            fixture.source.put(version % 50, version);
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        result = run(&migration) => panic!("the migration ended: {result:?}"),
        () = write => assert_eq!(migration.spool_path(), None),
    }
}

#[tokio::test(start_paused = true)]
async fn full_spool_pauses_the_stream_until_the_copy_is_complete() {
    thread_local!(static FREE_BYTES: Cell<u64> = const { Cell::new(u64::MAX) });
    let mut fixture = slow_copy();
    fixture.options.free_bytes = |_| FREE_BYTES.get();
    crash_with_spool(&fixture).await;
    FREE_BYTES.set(1 << 20);
    fixture.source.put(1, 2);
    let migration = fixture.open().await.unwrap();
    let before = migration.status().spooled_bytes;
    let check = async {
        sleep(Duration::from_secs(10)).await;
        assert_eq!((migration.status().is_spool_full, migration.status().spooled_bytes), (true, before));
    };
    tokio::join!(run(&migration), check).0.unwrap();
    fixture.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn damaged_or_missing_spool_fails_the_migration() {
    let mut fixture = slow_copy();
    let folder = crash_with_spool(&fixture).await;
    let mut bytes = fs::read(folder.join("0")).unwrap();
    bytes[60] ^= 1;
    fs::write(folder.join("0"), bytes).unwrap();
    fixture.options.read_capacity = Some(1_000_000);
    assert_contains(&fixture.error().await, "it is damaged");
    fs::remove_dir_all(folder).unwrap();
    assert_contains(&fixture.error().await, "cannot use the spool");
}

#[tokio::test(start_paused = true)]
async fn spool_is_removed_once_its_migration_cannot_be_resumed() {
    let fixture = slow_copy();
    let folder = crash_with_spool(&fixture).await;
    fixture.source.enable_stream("NEW_IMAGE");
    assert!(matches!(fixture.run().await, Err(Error::StreamReplaced)));
    assert!(!folder.exists());

    let fixture = slow_copy();
    let folder = crash_with_spool(&fixture).await;
    fixture.target.create_table();
    for (hours, exists) in [(23, true), (26, false)] {
        let saved_at = SystemTime::now() - Duration::from_millis(hours * HOUR_MS);
        File::open(folder.with_extension("json")).unwrap().set_modified(saved_at).unwrap();
        drop(fixture.open().await.unwrap());
        assert_eq!(folder.exists(), exists);
    }
}
