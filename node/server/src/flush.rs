//! Flushes a row store on a blocking thread.

use stator_environment::DiskError;
use stator_storage::RocksRows;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// Interval between calls of [`RocksRows::maintain`]. Its flushes let the Raft log be purged and keep restarts short.
const FLUSH_INTERVAL: Duration = Duration::from_secs(30);

pub async fn flush_periodically(rows: Arc<RocksRows>, failure: Arc<watch::Sender<Option<String>>>) {
    loop {
        tokio::time::sleep(FLUSH_INTERVAL).await;
        if let Err(error) = flush(&rows, RocksRows::maintain).await {
            failure.send_replace(Some(format!("cannot flush the row store: {error}")));
            return;
        }
    }
}

pub async fn flush(rows: &Arc<RocksRows>, run: fn(&RocksRows) -> Result<(), DiskError>) -> Result<(), String> {
    let rows = rows.clone();
    match tokio::task::spawn_blocking(move || run(&rows)).await {
        Ok(flushed) => flushed.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
