//! Two empty files, such as `oldest-00000007` and `newest-0000000a`, whose names record the ends of the log.
//!
//! Segment headers reveal a gap between two segments, but a log that has lost its first or last segment looks complete.
//! The node would then forget votes and acknowledged entries, and could help to elect a leader that lacks them.

use super::segment::{self, sync_directory};
use crate::error::file_error;
use stator_environment::DiskError;
use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

#[derive(Clone, Copy)]
pub(crate) enum Marker {
    /// Names the oldest segment. Updated before a segment is deleted, so a crash can leave an older segment behind.
    Oldest,
    /// Names the newest segment. It is updated only after a new segment is durable, so after a crash a newer segment
    /// may exist.
    Newest,
}

impl Marker {
    /// Returns the segment number in the marker's file name, or `None` if the log is new.
    pub fn get(self, directory: &Path) -> Result<Option<u32>, DiskError> {
        let failed = |error: io::Error| file_error("list the log segments", directory, &error);
        let mut number = None;
        for entry in fs::read_dir(directory).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            let digits = name.to_str().and_then(|name| name.strip_prefix(self.prefix()));
            number = number.max(digits.and_then(|digits| u32::from_str_radix(digits, 16).ok()));
        }
        Ok(number)
    }

    /// Makes this marker file name segment `number`. The change is durable when this returns.
    pub fn set(self, directory: &Path, number: u32) -> Result<(), DiskError> {
        let path = self.path(directory, number);
        let result = match self.get(directory)? {
            Some(previous) if previous == number => Ok(()),
            Some(previous) => fs::rename(self.path(directory, previous), &path),
            None => OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).map(drop),
        };
        result.map_err(|error| file_error("update a marker file of the Raft log", &path, &error))?;
        sync_directory(directory)
    }

    fn prefix(self) -> &'static str {
        match self {
            Marker::Oldest => "oldest-",
            Marker::Newest => "newest-",
        }
    }

    fn path(self, directory: &Path, number: u32) -> PathBuf {
        directory.join(format!("{}{number:08x}", self.prefix()))
    }
}

/// Fails with `Damaged` if `segments`, sorted by number, lack the oldest or the newest segment.
pub(crate) fn check(directory: &Path, segments: &[(u32, PathBuf)]) -> Result<(), DiskError> {
    let missing = |number: u32| {
        let path = segment::path(directory, number);
        DiskError::Damaged(format!("log segment {} is missing: restore the file, or replace this node", path.display()))
    };
    let Some(newest) = Marker::Newest.get(directory)? else { return Ok(()) };
    let (first, last) = (segments.first().map(|(number, _)| *number), segments.last().map(|(number, _)| *number));
    if last < Some(newest) {
        return Err(missing(newest));
    }
    match Marker::Oldest.get(directory)? {
        Some(oldest) if first > Some(oldest) => Err(missing(oldest)),
        _ => Ok(()),
    }
}
