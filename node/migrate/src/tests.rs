//! Migrations between fake endpoints, in simulated time.

mod copy;
mod fake;
mod faults;
mod follow;
mod indexes;
mod late_writes;
mod spool;
mod verify;

use crate::{Error, Migration, Options, Phase, Side, Table, shards::HOUR_MS};
use fake::{Fake, now_ms};
use serde_json::json;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::sleep;

struct Fixture {
    source: Fake,
    target: Fake,
    options: Options,
    _folder: TempDir,
}

impl Fixture {
    /// A source with `items` items and a stream that was enabled after they were written, and no target table.
    fn new(items: u64) -> Fixture {
        let (source, target, folder) = (Fake::new("source"), Fake::new("target"), tempfile::tempdir().unwrap());
        source.create_table();
        (0..items).for_each(|id| source.put(id, 0));
        source.enable_stream("NEW_IMAGE");
        let options = Options {
            segments: 2,
            read_capacity: Some(1_000_000),
            enable_stream: false,
            copy_only: false,
            until_idle: Some(Duration::from_secs(2)),
            export: None,
            checkpoint_folder: folder.path().to_owned(),
            clock: now_ms,
            free_bytes: |_| u64::MAX,
        };
        Fixture { source, target, options, _folder: folder }
    }

    fn tables(&self) -> (Table<Fake>, Table<Fake>) {
        (Table::new(self.source.clone(), Side::Source, "t"), Table::new(self.target.clone(), Side::Target, "t"))
    }

    async fn open(&self) -> Result<Migration<Fake>, Error> {
        let (source, target) = self.tables();
        Migration::open(source, target, self.options.clone()).await
    }

    async fn run(&self) -> Result<(), Error> {
        run(&self.open().await?).await
    }

    /// Runs a migration that has to fail, and returns the error's message.
    async fn error(&self) -> String {
        self.run().await.unwrap_err().to_string()
    }

    #[track_caller]
    fn assert_equal(&self) {
        assert_eq!(self.target.state().items, self.source.state().items);
    }
}

async fn run(migration: &Migration<Fake>) -> Result<(), Error> {
    let run = migration.run(async { Err(Error::Import("there is no export".to_owned())) });
    tokio::time::timeout(Duration::from_secs(3_600), run).await.expect("the migration ends")
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}
