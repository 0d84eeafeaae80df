//! A damaged file in the memory rows.

use super::{Key, MemoryRows, Versions, version};
use bytes::Bytes;
use stator_environment::{DamagedFile, DiskError, Family, Files, KeyRange, RowFiles, Rows, StoredFile};

/// A file that holds the rows in its range as they were when it was damaged.
pub(super) struct InjectedDamage {
    file: DamagedFile,
    /// The rows in the damaged block.
    unreadable: KeyRange,
    /// The last batch that the file includes.
    batch: u64,
    /// Whether a read or a verification has met the damage.
    is_found: bool,
}

impl MemoryRows {
    /// Flushes the rows, and damages a file that holds `range`, in place of any earlier one. Reads of the rows in
    /// `unreadable` then fail, unless they are written again. Returns `false` if the disk has failed.
    pub fn damage_file(&self, family: Family, range: KeyRange, unreadable: KeyRange) -> bool {
        if self.flush().is_err() {
            return false;
        }
        let mut versions = self.versions.write();
        let file = DamagedFile { number: versions.last + 1, family, range };
        versions.damage = Some(InjectedDamage { file, unreadable, batch: versions.last, is_found: false });
        true
    }

    /// Returns whether the file of [`damage_file`](MemoryRows::damage_file) still exists.
    pub fn has_damaged_file(&self) -> bool {
        self.versions.read().damage.is_some()
    }

    /// Makes the damaged file intact again.
    pub fn undo_damage(&self) {
        self.versions.write().damage = None;
    }
}

impl Versions {
    /// Fails if the row is only in the damaged block.
    pub(super) fn check_damage(&mut self, key: &Key) -> Result<(), DiskError> {
        let Some(damage) = &mut self.damage else { return Ok(()) };
        let (KeyRange { start, end }, (family, row_key)) = (&damage.unreadable, key);
        let is_in_block = *family == damage.file.family && start <= row_key && end.iter().all(|end| row_key < end);
        let newest = self.rows.get(key).and_then(|row| row.back());
        if is_in_block && newest.is_some_and(|(batch, value)| *batch <= damage.batch && value.is_some()) {
            damage.is_found = true;
            return Err(DiskError::DamagedFile("checksum mismatch".to_owned()));
        }
        Ok(())
    }

    pub(super) fn check_view(&self, removals: u64) -> Result<(), DiskError> {
        if removals == self.removals { Ok(()) } else { Err(crate::error::outdated_view()) }
    }
}

/// Only a damaged file is listed, because the others would always pass.
impl Files for MemoryRows {
    fn list(&self) -> Result<Vec<StoredFile>, DiskError> {
        let versions = self.versions.read();
        Ok(versions.damage.iter().map(|damage| StoredFile { number: damage.file.number, bytes: 1 << 20 }).collect())
    }

    fn verify(&self, number: u64) -> Result<bool, DiskError> {
        let mut versions = self.versions.write();
        let Some(damage) = versions.damage.as_mut().filter(|it| it.file.number == number) else { return Ok(true) };
        damage.is_found = true;
        Ok(false)
    }

    fn may_have_damage(&self) -> bool {
        self.versions.read().damage.as_ref().is_some_and(|damage| damage.is_found)
    }
}

impl RowFiles for MemoryRows {
    fn damaged(&self) -> Result<Vec<DamagedFile>, DiskError> {
        let versions = self.versions.read();
        Ok(versions.damage.iter().filter(|damage| damage.is_found).map(|damage| damage.file.clone()).collect())
    }

    fn rewrite(&self, family: Family, range: &KeyRange) -> Result<(), DiskError> {
        let mut versions = self.versions.write();
        versions.check()?;
        let rows = versions.keys(family, range).map(|(key, row)| (key.clone(), version(row, versions.last)));
        let rows: Vec<(Key, Option<Bytes>)> = rows.collect();
        rows.iter().try_for_each(|(key, _)| versions.check_damage(key))?;
        versions.last += 1;
        rows.into_iter().for_each(|(key, value)| versions.set(key, value));
        Ok(())
    }

    /// Loses the rows in the file's range that were not written again.
    fn remove(&self, file: &DamagedFile) -> Result<(), DiskError> {
        self.flush()?;
        let mut versions = self.versions.write();
        let Some(damage) = versions.damage.take_if(|damage| damage.file == *file) else { return Ok(()) };
        let rows = versions.keys(file.family, &file.range);
        let lost = rows.filter(|(_, row)| row.iter().all(|(batch, _)| *batch <= damage.batch));
        for key in lost.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            versions.rows.remove(&key);
        }
        versions.removals += 1;
        Ok(())
    }

    fn compact_around(&self, _file: &DamagedFile) -> Result<(), DiskError> {
        Ok(())
    }
}
