//! Progress display for an export. Stored keys start with the uniformly distributed hash of the partition key, so the
//! last key read gives an estimate of the remaining work.

use crate::commands::meter::Meter;
use stator_backup_model::{
    export::ItemChange,
    state::export::{Export, ExportState},
};
use stator_proto::backups::Progress;

/// Returns a callback that updates the progress display for each batch read, starting from the export's current
/// position. `unit` is the plural noun shown for the items.
pub fn progress_callback(export: &Export, unit: &'static str) -> impl FnMut(&[ItemChange]) + Send + use<> {
    let is_at_start = export.state == ExportState::Data(Default::default());
    let (mut items, mut bytes) = if is_at_start { (0, 0) } else { (export.items, export.read_bytes) };
    let mut meter = Meter::default();
    move |entries| {
        let Some(token) = entries.last().and_then(|last| last.key.first_chunk()) else { return };
        items += entries.len() as u64;
        bytes += entries.iter().map(|entry| (entry.bytes() - entry.key.len()) as u64).sum::<u64>();
        let bytes_expected = (bytes as f64 * u64::MAX as f64 / u64::from_be_bytes(*token).max(1) as f64) as u64;
        meter.update(unit, Progress { items, bytes, bytes_expected }, "");
    }
}
