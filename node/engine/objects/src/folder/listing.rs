//! Lists one page of a folder store's keys, in byte order. Reads only the subfolders that can contain keys of that
//! page.

use super::files::{Folder, TEMP_FILE_PREFIX, age_of, etag_of, is_file, is_missing, open_folder};
use crate::KEY_BYTES_MAX;
use parking_lot::Mutex;
use rustix::{
    fs::{AtFlags, Dir, FileType, fstat, statat},
    io::Errno,
};
use stator_environment::{Object, ObjectError, objects::LISTED_OBJECTS_MAX};
use std::{collections::VecDeque, os::fd::OwnedFd, sync::Arc, time::Duration};

/// Maximum number of large folders whose sorted listings are cached for the next page.
const CACHED_LISTINGS_MAX: usize = 4;

/// Caches the sorted entry names of recently listed large folders, together with each folder's path and ETag at that
/// time. Without this cache, every page would read and sort the whole folder again.
#[derive(Default)]
pub(super) struct ListingCache(Mutex<VecDeque<(String, String, Names)>>);

type Names = Arc<Vec<String>>;

impl ListingCache {
    fn sorted(&self, folder: &OwnedFd, path: &str, is_first_page: bool) -> Result<Names, Errno> {
        let status = fstat(folder)?;
        let etag = etag_of(&status);
        if !is_first_page && let Some((.., names)) = self.0.lock().iter().find(|kept| kept.0 == path && kept.1 == etag)
        {
            return Ok(names.clone());
        }
        // Do not cache a folder that was just modified, because a second change within the same tick of the file
        // system's clock would not change its ETag.
        let step = Duration::from_millis(if status.st_mtime_nsec == 0 { 2_000 } else { 50 });
        let is_cacheable = age_of(&status) > step;
        let mut names = entries(folder)?;
        names.sort_unstable();
        let names = Arc::new(names);
        if is_cacheable && names.len() > LISTED_OBJECTS_MAX {
            let mut kept = self.0.lock();
            kept.retain(|kept| kept.0 != path);
            kept.truncate(CACHED_LISTINGS_MAX - 1);
            kept.push_front((path.to_owned(), etag, names.clone()));
        }
        Ok(names)
    }
}

/// Returns the names in a folder that are valid UTF-8. Subfolder names get a trailing `/`, so that they sort like the
/// keys inside them.
pub(super) fn entries(folder: &OwnedFd) -> Result<Vec<String>, Errno> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        let Some(name) = entry.file_name().to_str().ok().filter(|name| !matches!(*name, "." | "..")) else { continue };
        let kind = match entry.file_type() {
            FileType::Unknown => match statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                status => FileType::from_raw_mode(status?.st_mode),
            },
            kind => kind,
        };
        names.push(if kind == FileType::Directory { format!("{name}/") } else { name.to_owned() });
    }
    Ok(names)
}

struct Page<'a> {
    listings: &'a ListingCache,
    prefix: &'a str,
    after: Option<&'a str>,
    objects: Vec<Object>,
}

impl Page<'_> {
    /// Adds the matching objects in `folder` to the page, recursively. `path` is empty or ends in `/`. The maximum key
    /// length bounds the recursion depth.
    fn fill(&mut self, folder: &OwnedFd, path: &str) -> Result<(), Errno> {
        let rest = self.prefix.strip_prefix(path).unwrap_or_default();
        if let Some((name, _)) = rest.split_once('/') {
            return self.enter(folder, path, name);
        }
        let names = self.listings.sorted(folder, path, self.after.is_none())?;
        let after = self.after.and_then(|after| after.strip_prefix(path)).unwrap_or_default();
        let holds_after = |name: &str| name.ends_with('/') && after.starts_with(name);
        let first =
            names.partition_point(|name| name.as_str() < rest || (name.as_str() <= after && !holds_after(name)));
        for name in names[first..].iter().take_while(|name| name.starts_with(rest)) {
            if self.objects.len() == LISTED_OBJECTS_MAX {
                break;
            }
            match name.strip_suffix('/') {
                Some(name) => self.enter(folder, path, name)?,
                None => self.add(folder, path, name)?,
            }
        }
        Ok(())
    }

    fn enter(&mut self, folder: &OwnedFd, path: &str, name: &str) -> Result<(), Errno> {
        let path = format!("{path}{name}/");
        let is_passed = self.after.is_some_and(|after| after > path.as_str() && !after.starts_with(&path));
        let is_name = !matches!(name, "" | "." | "..") && !name.contains('\0');
        if is_passed || !is_name || path.len() >= KEY_BYTES_MAX {
            return Ok(());
        }
        match open_folder(folder, name).and_then(|folder| self.fill(&folder, &path)) {
            // The root of a mounted file system contains `lost+found`, which is usually unreadable. Skip it.
            Err(Errno::ACCESS) if path == "lost+found/" => Ok(()),
            Err(error) if is_missing(error) => Ok(()),
            filled => filled,
        }
    }

    fn add(&mut self, folder: &OwnedFd, path: &str, name: &str) -> Result<(), Errno> {
        let key = format!("{path}{name}");
        if name.starts_with(TEMP_FILE_PREFIX) || key.len() > KEY_BYTES_MAX {
            return Ok(());
        }
        match statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(status) if is_file(&status) => {
                self.objects.push(Object { key, bytes: status.st_size as u64, etag: etag_of(&status) });
            }
            Ok(_) | Err(Errno::NOENT) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl Folder {
    pub fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Object>, ObjectError> {
        let mut page = Page { listings: &self.listings, prefix, after, objects: Vec::new() };
        page.fill(&self.open_root()?, "").map_err(|error| self.failed("list", prefix, &error.into()))?;
        Ok(page.objects)
    }
}
