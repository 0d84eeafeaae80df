//! Scans schedules, users and objects, and writes their files. Snapshots never wait for a scan: each names the files of
//! the last complete one.

use super::{POLL_INTERVAL, Writer};
use crate::{
    files, messages,
    state::scans::{Lines, Scanned, ScannedFiles},
};
use bytes::Bytes;
use stator_backup_service::ArchiveError;
use stator_catalog::{KeySpan, SystemTable};
use stator_cluster::{Consistency, Node, system_tables::text};
use stator_cognito_model::users;
use stator_commands::{
    Refusal,
    items::{ItemsAs, Page, PageRange, Position},
};
use stator_environment::ObjectError;
use stator_item::{IndexNumber, KeyPosition, TableId, row::decode_item};
use stator_scheduler_service::list_schedules;
use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
const PAGE_BYTES_MAX: u64 = 256 << 10;
/// The pause after a scan is at least this multiple of its duration, which bounds the load on the partitions.
const PAUSE_FACTOR: u32 = 10;
/// The pause also grows by a millisecond for each this many bytes that the scan has caused. At 10 kB/s, rows that
/// change constantly take about 31 GB in the 36 days for which their files are kept.
const BYTES_PER_MS: u64 = 10;

enum ScanError {
    Read(String),
    Write(ArchiveError),
}

fn read_error(error: impl ToString) -> ScanError {
    ScanError::Read(error.to_string())
}

/// The state of one scan. It holds one file at a time.
struct Scan {
    kind: Scanned,
    keys: Vec<String>,
    lines: Lines,
    /// The size of the files that the scan has written.
    bytes: u64,
}

/// A position in the scan of a table: in a partition, and after an item.
type Cursor = (KeyPosition, Option<Position>);

/// Reads one page of encoded items. Also returns the start of the next page, if there is one.
async fn read_page(
    node: &Node,
    table: TableId,
    (first, after): Cursor,
) -> Result<(Vec<Bytes>, Option<Cursor>), Refusal> {
    let client = node.partition_client();
    let last = client.partition_of(table, first).ok_or(Refusal::NoSuchTable)?.span.last;
    let page = Page {
        index: IndexNumber::ITEMS,
        range: PageRange::Span(Box::new(KeySpan { first, last })),
        after,
        from: None,
        backward: false,
        items_max: None,
        bytes_max: PAGE_BYTES_MAX,
        filter: None,
        projection: None,
        fetch_items: false,
        items_as: ItemsAs::Encoded,
    };
    let page = client.ask((table, first), page, Consistency::Strong, node.deadline(PAGE_TIMEOUT)).await?;
    let next = match page.stopped {
        Some(stopped) => Some((stopped.key.position(), Some(stopped))),
        None => last.next().map(|first| (first, None)),
    };
    Ok((page.items, next))
}

impl Writer {
    pub(super) async fn scan_periodically(&self, kind: Scanned) {
        if kind.has_secrets() && self.archive.store.keys.key_id().is_none() {
            return;
        }
        let (environment, mut due, data) = (self.node.environment(), Duration::ZERO, kind.name());
        loop {
            environment.sleep(POLL_INTERVAL).await;
            let started = environment.clock.elapsed();
            if !self.is_active() {
                due = Duration::ZERO;
            }
            if started < due || !self.is_active() {
                continue;
            }
            let Some(table) = self.node.catalog().system_table(kind.table()).map(|table| table.id) else { continue };
            let _scanning = self.scan_lock.read().await;
            let mut scan = Scan { kind, keys: Vec::new(), lines: Lines::default(), bytes: 0 };
            match self.scan(&mut scan, table).await {
                Ok(scanned) => {
                    if self.scanned.borrow().get(&kind).is_some_and(|previous| previous.keys != scanned.keys) {
                        scan.bytes += self.snapshot_bytes.load(Ordering::Relaxed);
                    }
                    tracing::debug!(data, files = scanned.keys.len(), bytes = scan.bytes, "completed a scan");
                    self.scanned.send_modify(|all| _ = all.insert(kind, scanned));
                }
                // This node is waiting for the lease, or no longer leads the catalog.
                Err(ScanError::Write(ArchiveError::NotYet(_))) => continue,
                Err(ScanError::Write(error)) => {
                    self.metrics.scan_failures.inc();
                    self.archive.record_failure(&error);
                }
                Err(ScanError::Read(error)) => {
                    self.metrics.scan_failures.inc();
                    tracing::warn!(%error, "cannot read the {data}, so the archive has older ones; will retry");
                }
            }
            let (now, for_bytes) = (environment.clock.elapsed(), Duration::from_millis(scan.bytes / BYTES_PER_MS));
            due = now + (now.saturating_sub(started) * PAUSE_FACTOR).max(for_bytes).max(self.archive.settings.interval);
        }
    }

    async fn scan(&self, scan: &mut Scan, table: TableId) -> Result<ScannedFiles, ScanError> {
        let scanned_ms = self.node.environment().clock.wall_ms();
        match scan.kind {
            Scanned::Schedules => self.scan_schedules(scan).await?,
            Scanned::Users | Scanned::Objects => self.scan_items(scan, table).await?,
        }
        if !scan.lines.is_empty() {
            self.end_file(scan).await?;
        }
        Ok(ScannedFiles { keys: std::mem::take(&mut scan.keys), scanned_ms, is_pending: false })
    }

    async fn scan_schedules(&self, scan: &mut Scan) -> Result<(), ScanError> {
        let (messages, mut from) = (messages(&self.node), None);
        loop {
            self.check_active().map_err(ScanError::Write)?;
            let page = list_schedules(&messages, from, messages.deadline(PAGE_TIMEOUT)).await.map_err(read_error)?;
            for (_, schedule) in &page.schedules {
                if scan.lines.push(&schedule.name, schedule) {
                    self.end_file(scan).await?;
                }
            }
            from = page.next;
            if from.is_none() {
                return Ok(());
            }
        }
    }

    async fn scan_items(&self, scan: &mut Scan, table: TableId) -> Result<(), ScanError> {
        let mut next = Some((KeySpan::ALL.first, None));
        while let Some(cursor) = next {
            self.check_active().map_err(ScanError::Write)?;
            let page = read_page(&self.node, table, cursor).await.map_err(read_error)?;
            for encoded in page.0 {
                let item = decode_item(&encoded).map_err(read_error)?;
                if scan.kind == Scanned::Users && !users::is_backed_up(&item) {
                    continue;
                }
                let name = [SystemTable::HASH, SystemTable::RANGE].map(|name| text(&item, name).unwrap_or_default());
                if scan.lines.push(&name.concat(), &hex::encode(&encoded)) {
                    self.end_file(scan).await?;
                }
            }
            next = page.1;
        }
        Ok(())
    }

    async fn end_file(&self, scan: &mut Scan) -> Result<(), ScanError> {
        let written = self.write_lines(scan.kind, std::mem::take(&mut scan.lines), &mut scan.bytes).await;
        scan.keys.push(written.map_err(ScanError::Write)?);
        Ok(())
    }

    /// Writes a file unless the archive has it, and returns its object key.
    async fn write_lines(&self, kind: Scanned, lines: Lines, bytes: &mut u64) -> Result<String, ArchiveError> {
        let (environment, store) = (self.node.environment(), &self.archive.store);
        self.archive.check_encryption()?;
        let keys = store.keys.clone();
        let hash = move || Ok((lines.key(kind, keys.key_id()), lines));
        let (key, lines) = files::blocking(environment, kind.name(), hash).await?;
        match store.objects.get(&key, 0..1, None).await {
            Ok(_) => return Ok(key),
            Err(ObjectError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
        self.archive.check_writable().await?;
        let content = files::blocking(environment, &key, move || Ok(lines.compress())).await?;
        *bytes += content.len() as u64;
        self.put(&key, content.into(), BTreeSet::new()).await?;
        Ok(key)
    }
}
