//! Writes, reads and deletes the file that stores an object. Each path component is opened relative to its parent
//! folder, so that a symbolic link cannot lead outside the store.

use super::listing::{ListingCache, entries};
use crate::KEY_BYTES_MAX;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::{
    fs::{
        AtFlags, FileType, Mode, OFlags, RenameFlags, Stat, fstat, fsync, linkat, mkdirat, open, openat, renameat,
        renameat_with, statat, unlinkat,
    },
    io::Errno,
};
use stator_environment::{ObjectError, Random, SystemRandom};
use std::{
    fs::File,
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    ops::Range,
    os::fd::OwnedFd,
    path::PathBuf,
    time::{Duration, Instant, SystemTime},
};

/// Name prefix of files that are still being written. They are kept in the root folder, so that one listing finds all
/// leftovers of a crash.
pub(super) const TEMP_FILE_PREFIX: &str = ".stator+writing-";
/// Age at which a temporary file is considered abandoned, because no write takes this long.
const TEMPORARY_AGE_MAX: Duration = Duration::from_secs(3_600);
/// Maximum attempts to move a file into place. Retries are needed because a concurrent delete can remove a folder that
/// the write has just created.
const ATTEMPTS_MAX: usize = 100;
const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// The behavior of a write when its key already exists.
#[derive(Clone, Copy)]
pub(super) enum IfExists {
    Replace,
    Fail,
}

pub(super) struct Folder {
    pub path: PathBuf,
    pub listings: ListingCache,
    /// The file without which the folder accepts no other.
    pub marker: Option<&'static str>,
    /// When the folder was last scanned for abandoned temporary files.
    cleaned: Mutex<Option<Instant>>,
}

impl Folder {
    pub fn new(path: PathBuf) -> Folder {
        Folder { path, listings: ListingCache::default(), marker: None, cleaned: Mutex::new(None) }
    }

    pub fn open_root(&self) -> Result<OwnedFd, ObjectError> {
        open(&self.path, FOLDER, Mode::empty()).map_err(|error| match error {
            Errno::NOENT | Errno::NOTDIR => {
                ObjectError::NoSuchBucket(format!("the folder {} does not exist", self.path.display()))
            }
            error => self.failed("open", "", &error.into()),
        })
    }

    pub fn failed(&self, action: &str, key: &str, error: &io::Error) -> ObjectError {
        let text = format!("failed to {action} {}: {error}", self.name_of(key));
        let is_link = error.raw_os_error() == Some(Errno::LOOP.raw_os_error());
        match error.kind() {
            ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::NotADirectory
            | ErrorKind::IsADirectory
            | ErrorKind::CrossesDevices
            | ErrorKind::InvalidFilename => ObjectError::Denied(text),
            _ if is_link => ObjectError::Denied(text),
            _ => ObjectError::Unavailable(text),
        }
    }

    fn name_of(&self, key: &str) -> String {
        format!("{}/{key}", self.path.display())
    }

    /// Writes an object atomically, through a temporary file, and returns its ETag.
    pub fn write(&self, key: &str, bytes: &[u8], if_exists: IfExists) -> Result<String, ObjectError> {
        let Some((parent, name)) = split_key(key) else {
            return Err(ObjectError::Denied(format!(
                "the key {key:?} is not a valid file path in {}",
                self.path.display()
            )));
        };
        let top = self.open_root()?;
        if let Some(marker) = self.marker.filter(|marker| *marker != key) {
            statat(&top, marker, AtFlags::empty()).map_err(|error| {
                let path = self.path.display();
                ObjectError::Unavailable(format!("{path} is not the store, or is not mounted: {marker}: {error}"))
            })?;
        }
        self.remove_stale_temp_files(&top);
        let temporary = format!("{TEMP_FILE_PREFIX}{:016x}", SystemRandom.next_u64());
        let written = write_file(&top, &temporary, bytes).and_then(|etag| {
            let mut placed = Err(Errno::NOENT);
            for _ in 0..ATTEMPTS_MAX {
                placed = move_into_place(&top, &temporary, (&parent, name), if_exists);
                if placed != Err(Errno::NOENT) {
                    break;
                }
            }
            Ok(placed.map(|()| etag)?)
        });
        // After a rename, the temporary file no longer exists. If this unlink fails otherwise,
        // `remove_stale_temp_files` removes the file later.
        let _ = unlinkat(&top, &temporary, AtFlags::empty());
        written.map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => ObjectError::AlreadyExists(self.name_of(key)),
            _ => self.failed("write", key, &error),
        })
    }

    pub fn read(&self, key: &str, range: Range<u64>, etag: Option<&str>) -> Result<Bytes, ObjectError> {
        let (top, missing) = (self.open_root()?, || ObjectError::NotFound(self.name_of(key)));
        let (parent, name) = split_key(key).ok_or_else(missing)?;
        // Without `NONBLOCK`, opening a named pipe would block until it has a writer.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let opened = descend(&top, &parent, false)
            .and_then(|folders| openat(folders.last().unwrap_or(&top), name, flags, Mode::empty()))
            .and_then(|file| Ok((fstat(&file)?, File::from(file))));
        let (status, mut file) = match opened {
            Ok((status, file)) if is_file(&status) => (status, file),
            Err(error) if !is_missing(error) => return Err(self.failed("open", key, &error.into())),
            _ => return Err(missing()),
        };
        let length = range.end.min(status.st_size as u64).saturating_sub(range.start);
        let mut bytes = Vec::new();
        let mut read = || -> io::Result<Stat> {
            if length > 0 {
                bytes.try_reserve_exact(length as usize)?;
                file.seek(SeekFrom::Start(range.start))?;
                (&file).take(length).read_to_end(&mut bytes)?;
            }
            Ok(fstat(&file)?)
        };
        // Check the ETag after reading, because other programs may modify files in place.
        let status = read().map_err(|error| self.failed("read", key, &error))?;
        if etag.is_some_and(|etag| etag != etag_of(&status)) {
            return Err(ObjectError::Changed(self.name_of(key)));
        }
        Ok(bytes.into())
    }

    pub fn delete(&self, key: &str) -> Result<(), ObjectError> {
        let top = self.open_root()?;
        let Some((parent, name)) = split_key(key) else { return Ok(()) };
        let deleted = descend(&top, &parent, false).and_then(|mut folders| {
            unlinkat(folders.last().unwrap_or(&top), name, AtFlags::empty())?;
            fsync(folders.last().unwrap_or(&top))?;
            for name in parent.iter().rev() {
                folders.pop();
                if unlinkat(folders.last().unwrap_or(&top), *name, AtFlags::REMOVEDIR).is_err() {
                    break;
                }
            }
            Ok(())
        });
        match deleted {
            Err(error) if !is_missing(error) => Err(self.failed("delete", key, &error.into())),
            _ => Ok(()),
        }
    }

    /// Removes temporary files left by crashes, at most once an hour. Errors are ignored, because a leftover file only
    /// wastes space.
    fn remove_stale_temp_files(&self, top: &OwnedFd) {
        {
            let mut cleaned = self.cleaned.lock();
            if cleaned.is_some_and(|cleaned| cleaned.elapsed() < TEMPORARY_AGE_MAX) {
                return;
            }
            *cleaned = Some(Instant::now());
        }
        let is_old = |status: Stat| age_of(&status) > TEMPORARY_AGE_MAX;
        for name in entries(top).unwrap_or_default().iter().filter(|name| name.starts_with(TEMP_FILE_PREFIX)) {
            if statat(top, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(is_old) {
                let _ = unlinkat(top, name, AtFlags::empty());
            }
        }
    }
}

/// Splits a key into its parent folder names and its file name. Returns `None` if the key is not a valid file path.
fn split_key(key: &str) -> Option<(Vec<&str>, &str)> {
    let mut names: Vec<&str> = key.split('/').collect();
    let is_name =
        |name: &&str| !matches!(*name, "" | "." | "..") && !name.contains('\0') && !name.starts_with(TEMP_FILE_PREFIX);
    if key.len() > KEY_BYTES_MAX || !names.iter().all(is_name) {
        return None;
    }
    let name = names.pop()?;
    Some((names, name))
}

pub(super) fn open_folder(parent: &OwnedFd, name: &str) -> Result<OwnedFd, Errno> {
    openat(parent, name, FOLDER | OFlags::NOFOLLOW, Mode::empty())
}

/// Opens each folder along a path. Creates missing folders if `create` is set.
fn descend(top: &OwnedFd, names: &[&str], create: bool) -> Result<Vec<OwnedFd>, Errno> {
    let mut folders: Vec<OwnedFd> = Vec::new();
    for name in names {
        let parent = folders.last().unwrap_or(top);
        let folder = match open_folder(parent, name) {
            Err(Errno::NOENT) if create => match mkdirat(parent, *name, Mode::from_raw_mode(0o777)) {
                Ok(()) | Err(Errno::EXIST) => open_folder(parent, name),
                Err(error) => Err(error),
            },
            opened => opened,
        };
        folders.push(folder?);
    }
    Ok(folders)
}

/// Creates, writes and syncs a new file, and returns its ETag.
fn write_file(top: &OwnedFd, name: &str, bytes: &[u8]) -> io::Result<String> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = File::from(openat(top, name, flags, Mode::from_raw_mode(0o666))?);
    file.write_all(bytes)?;
    // Set a precise mtime, because the kernel's timestamps advance in steps of milliseconds and two files could get the
    // same ETag. Errors are ignored, because some mounts do not allow this.
    let _ = file.set_modified(SystemTime::now());
    file.sync_all()?;
    Ok(etag_of(&fstat(&file)?))
}

/// Durably moves a fully written temporary file to its final path.
fn move_into_place(
    top: &OwnedFd,
    temporary: &str,
    (parent, name): (&[&str], &str),
    if_exists: IfExists,
) -> Result<(), Errno> {
    let folders = descend(top, parent, true)?;
    let folder = folders.last().unwrap_or(top);
    let placed = match if_exists {
        IfExists::Replace => renameat(top, temporary, folder, name),
        IfExists::Fail => match renameat_with(top, temporary, folder, name, RenameFlags::NOREPLACE) {
            // NFS does not support `RENAME_NOREPLACE`, so fall back to a hard link.
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
                linkat(top, temporary, folder, name, AtFlags::empty())
            }
            renamed => renamed,
        },
    };
    if matches!(placed, Ok(()) | Err(Errno::EXIST)) {
        // Sync every parent folder, even if the file already existed, because the writer that created the folders may
        // not have synced them.
        folders.iter().rev().chain([top]).try_for_each(fsync)?;
    }
    placed
}

/// Returns whether `error` means that no file exists for the key.
pub(super) fn is_missing(error: Errno) -> bool {
    matches!(error, Errno::NOENT | Errno::NOTDIR | Errno::ISDIR | Errno::LOOP | Errno::NAMETOOLONG)
}

pub(super) fn is_file(status: &Stat) -> bool {
    FileType::from_raw_mode(status.st_mode) == FileType::RegularFile
}

/// Derives an ETag from the inode number, mtime and size. It changes whenever the file or folder is modified or
/// replaced, but it is not a checksum.
pub(super) fn etag_of(status: &Stat) -> String {
    format!("{:x}-{:x}.{:x}-{:x}", status.st_ino, status.st_mtime, status.st_mtime_nsec, status.st_size)
}

/// Returns the time since the file or folder was last modified.
pub(super) fn age_of(status: &Stat) -> Duration {
    let changed = Duration::from_secs(status.st_mtime.max(0) as u64) + Duration::from_nanos(status.st_mtime_nsec as _);
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(changed)
}
