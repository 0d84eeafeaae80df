//! Finds out whether another history of a partition has been stored in its chain.
//!
//! A cluster that goes back to older data, or runs beside a copy of itself, gives the same sequence numbers to other changes. A reader cannot
//! tell the two apart, and would restore a mix. So whoever has stored a segment looks at the others that begin at the same record, before his
//! cursor moves: of two that fork at once, at least one sees the other. What an earlier leader has left there agrees with the log.

use super::session::READ_BYTES_MAX;
use crate::runner::Led;
use futures::future::try_join;
use stator_archive::{Folder, ItemChange, Segment};
use stator_backups::{ArchiveError, Store};
use stator_catalog::archive::Chain;
use stator_partition::archive::{LogProgress, ReadChanges};
use std::collections::BTreeSet;

/// Whether somebody has marked a fork, or there is one behind the cursor. `own` is not compared.
pub(super) async fn is_forked(
    (store, chain): (&Store, &Chain),
    led: &Led,
    cursor: &LogProgress,
    own: Option<&Segment>,
) -> Result<bool, ArchiveError> {
    let folder = Folder::from(chain);
    let (mark, differs) = try_join(store.forked_ms(&folder), differs((store, chain), led, cursor, own)).await?;
    Ok(mark.is_some() || differs)
}

/// Whether a segment behind the cursor says something else than the partition's log.
async fn differs(
    (store, chain): (&Store, &Chain),
    led: &Led,
    cursor: &LogProgress,
    own: Option<&Segment>,
) -> Result<bool, ArchiveError> {
    let (folder, partition) = (Folder::from(chain), led.replica.description().id.0);
    let key = store.chain_key(chain.key.as_ref(), &folder.data())?;
    let is_unknown =
        |other: &Segment| Some(other) != own && (other.up_to > cursor.up_to || other.settled_ms > cursor.settled_ms);
    // The histories may part only behind a segment that both have.
    let mut beginnings = BTreeSet::from([cursor.up_to]);
    while let Some(after) = beginnings.pop_first() {
        for other in store.segments(&folder, partition, Some(after)).await?.into_iter().filter(is_unknown) {
            let changes = match store.changes((&folder, partition), &other, &key).await {
                // It is no history at all, and whoever needs it says so.
                Err(error) if error.is_damage() => continue,
                changes => changes?,
            };
            if !agrees(led, &other, &changes).await? {
                return Ok(true);
            }
            beginnings.extend((other.up_to > after).then_some(other.up_to));
        }
    }
    Ok(false)
}

/// Only a leader gets answers, so a log that ends before the segment does is not merely behind.
async fn agrees(led: &Led, segment: &Segment, mut changes: &[ItemChange]) -> Result<bool, ArchiveError> {
    let is_global = led.replica.applied(|state| state.regions().next().is_some()) == Some(true);
    let (mut after, mut bytes_max) = (segment.after, READ_BYTES_MAX);
    while after < segment.up_to {
        let read = led.ask(ReadChanges { after, bytes_max }).await?;
        if read.up_to > segment.up_to && bytes_max > 1 {
            bytes_max = bytes_max.div_ceil(8);
            continue;
        }
        match changes.split_at_checked(read.changes.len()) {
            Some((stored, rest)) if read.up_to > after && are_equal(stored, &read.changes, is_global) => {
                (changes, after) = (rest, read.up_to);
            }
            _ => return Ok(false),
        }
    }
    let later = led.ask(ReadChanges { after, bytes_max: READ_BYTES_MAX }).await?.changes;
    Ok(changes.is_empty() && later.iter().all(|change| change.at_ms > segment.settled_ms))
}

/// The times of a global table's changes are not compared, because the previous release dated some of them differently.
fn are_equal(stored: &[ItemChange], logged: &[ItemChange], is_global: bool) -> bool {
    stored.iter().zip(logged).all(|(one, other)| {
        (&one.key, &one.old, &one.new) == (&other.key, &other.old, &other.new)
            && (is_global || one.at_ms == other.at_ms)
    })
}
