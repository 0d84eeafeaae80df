//! A node's data directory: its layout, its format version, and the lock that prevents use by a second process.

use crate::raft_log::has_segments;
use rustix::fs::{FlockOperation, flock};
use stator_format::PRE_RELEASE_ADVICE;
use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// The newest directory format version that this program can read.
const FORMAT_VERSION: u32 = ENCRYPTED_FORMAT;
/// The oldest format that this program can read. Pre-release builds wrote 1 to 16, and refuse anything higher.
const PLAIN_FORMAT: u32 = 17;
/// The format of a directory that may contain encrypted files, so that a lost key file is noticed.
const ENCRYPTED_FORMAT: u32 = 18;
/// The file with the data keys of an encrypted directory.
pub const KEY_FILE: &str = "encryption-keys";
const FORMAT_PREFIX: &str = "stator data directory, format ";
const LOCK: &str = "lock";
const RAFT_LOG: &str = "raft-log";
const ROWS: &str = "rows";

/// The reason why a data directory cannot be used. The messages tell the operator what to do.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error(
        "{path} is in use by another stator process{by}: stop that process, or choose a different directory with --data"
    )]
    InUse { path: String, by: String },
    #[error(
        "{path} has data format {found}, but this program only supports up to {FORMAT_VERSION}: start the newer \
         stator that wrote it"
    )]
    Newer { path: String, found: u32 },
    #[error("{path} was written by a pre-release build, and this stator cannot read it. {PRE_RELEASE_ADVICE}")]
    PreRelease { path: String },
    #[error("{path} is not empty and is not a stator data directory: specify an empty or new directory with --data")]
    NotOurs { path: String },
    #[error("{path} is a file: specify a directory with --data")]
    File { path: String },
    #[error("{path} is damaged: {reason}. Remove this node from the cluster and let it rejoin with an empty directory")]
    Damaged { path: String, reason: String },
    #[error("{path} cannot be written: {reason}. Grant write permission to the user that runs stator")]
    NotWritable { path: String, reason: String },
    #[error("the disk that holds {path} is full: free some space, then start the node again")]
    Full { path: String },
    #[error("failed to {action} in {path}: {reason}")]
    Failed { path: String, action: &'static str, reason: String },
}

/// A locked data directory. No other process can open the directory until this value is dropped.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    is_new: bool,
    _lock: File,
}

impl DataDirectory {
    /// Fails if another process has locked the directory. Does not modify the directory.
    pub fn check_free(path: &Path) -> Result<(), DirectoryError> {
        match OpenOptions::new().read(true).write(true).open(path.join(LOCK)) {
            Ok(file) => try_lock(path, &file),
            // Any other problem is reported later, when the directory is opened.
            Err(_) => Ok(()),
        }
    }

    /// Fails if the directory has a format that this program cannot read. Does not modify the directory.
    pub fn check_supported(path: &Path) -> Result<(), DirectoryError> {
        if path.is_dir() { read_format(path).map(drop) } else { Ok(()) }
    }

    /// Locks the directory and checks its format version. Creates the directory if it does not exist.
    pub fn open(path: &Path) -> Result<DataDirectory, DirectoryError> {
        let failed = |action| move |error: io::Error| classify(path, action, &error);
        if path.is_file() {
            return Err(DirectoryError::File { path: show(path) });
        }
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed("create the directory"))?;
        // Locking writes to the lock file, so check first: a refused directory must stay unchanged.
        DataDirectory::check_supported(path)?;
        if !path.join(LOCK).exists() {
            check_format(path)?;
        }
        let lock = lock(path)?;
        let is_new = check_format(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(failed("set permissions"))?;
        let directory = DataDirectory { path: path.to_owned(), is_new, _lock: lock };
        for part in [directory.log_path(), directory.rows_path()] {
            DirBuilder::new().recursive(true).mode(0o700).create(part).map_err(failed("create a directory"))?;
        }
        if is_new {
            sync_ancestors(path).map_err(failed("sync the parent directories"))?;
            write_format(path, PLAIN_FORMAT).map_err(failed("write the format version"))?;
        }
        // Sync at every start, because the previous process may have crashed between creating a file and syncing its
        // directory entry.
        File::open(path).and_then(|directory| directory.sync_all()).map_err(failed("sync the directory"))?;
        directory.check_log()?;
        Ok(directory)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the directory was empty when it was opened.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    pub fn log_path(&self) -> PathBuf {
        self.path.join(RAFT_LOG)
    }

    pub fn rows_path(&self) -> PathBuf {
        self.path.join(ROWS)
    }

    /// Fails if the directory has rows but no Raft log. The log is always created first, so it must have been lost,
    /// together with this node's votes.
    fn check_log(&self) -> Result<(), DirectoryError> {
        let failed = |error: io::Error| classify(&self.path, "list the files", &error);
        if self.rows_path().join("CURRENT").try_exists().map_err(failed)?
            && !has_segments(&self.log_path()).map_err(failed)?
        {
            return Err(DirectoryError::Damaged { path: show(&self.path), reason: "the Raft log is missing".into() });
        }
        Ok(())
    }
}

/// Syncs all ancestors of a new directory, because an earlier start that was killed may have created any of them.
fn sync_ancestors(path: &Path) -> io::Result<()> {
    let path = path.canonicalize()?;
    let device = path.metadata()?.dev();
    for ancestor in path.ancestors().skip(1) {
        // Stop at an ancestor that is unreadable or on another file system, because an earlier start of the node cannot
        // have created it.
        match File::open(ancestor) {
            Ok(directory) if directory.metadata()?.dev() == device => directory.sync_all()?,
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
            _ => break,
        }
    }
    Ok(())
}

fn lock(path: &Path) -> Result<File, DirectoryError> {
    let failed = |error: io::Error| classify(path, "lock the directory", &error);
    let mut options = OpenOptions::new();
    let mut file = options.read(true).write(true).create(true).mode(0o600).open(path.join(LOCK)).map_err(failed)?;
    try_lock(path, &file)?;
    // Writing the process ID also detects a read-only or full disk before anything else is modified.
    file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())).map_err(failed)?;
    Ok(file)
}

/// Takes an exclusive lock on `file`, which is held until the file is closed.
fn try_lock(path: &Path, mut file: &File) -> Result<(), DirectoryError> {
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut holder = String::new();
            // The holder's process ID is only needed for the error message, so ignore read errors.
            let _ = Read::by_ref(&mut file).take(20).read_to_string(&mut holder);
            let by = if holder.is_empty() { holder } else { format!(" ({})", holder.trim()) };
            Err(DirectoryError::InUse { path: show(path), by })
        }
        Err(error) => Err(classify(path, "lock the directory", &error.into())),
    }
}

/// Returns whether the directory is new. Fails if it is neither new nor a data directory in a supported format.
fn check_format(path: &Path) -> Result<bool, DirectoryError> {
    match read_format(path)? {
        Some(_) => Ok(false),
        None => check_new(path).map(|()| true),
    }
}

/// Returns the directory's format, or `None` if it has no `format` file. Fails if the format is not supported.
fn read_format(path: &Path) -> Result<Option<u32>, DirectoryError> {
    match fs::read_to_string(path.join("format")) {
        Ok(text) => match text.trim_end().strip_prefix(FORMAT_PREFIX).and_then(|version| version.parse().ok()) {
            Some(found) if found < PLAIN_FORMAT => Err(DirectoryError::PreRelease { path: show(path) }),
            Some(found) if found > FORMAT_VERSION => Err(DirectoryError::Newer { path: show(path), found }),
            Some(found) => Ok(Some(found)),
            None => Err(DirectoryError::Damaged { path: show(path), reason: "the file `format` is unreadable".into() }),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(DirectoryError::Damaged { path: show(path), reason: "the file `format` is unreadable".into() })
        }
        Err(error) => Err(classify(path, "read the format version", &error)),
    }
}

/// Checks that a directory without a `format` file is new. Leftovers of an interrupted first start and `lost+found` are
/// allowed. Log or row data means that the directory is damaged, because the `format` file is written before any data.
fn check_new(path: &Path) -> Result<(), DirectoryError> {
    let failed = |error: io::Error| classify(path, "list the files", &error);
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        match entry.file_name().to_str() {
            Some(LOCK | "format.new" | "lost+found") => {}
            Some(RAFT_LOG | ROWS) => {
                if fs::read_dir(entry.path()).map_err(failed)?.next().is_some() {
                    let reason = "the file `format` is missing".into();
                    return Err(DirectoryError::Damaged { path: show(path), reason });
                }
            }
            _ => return Err(DirectoryError::NotOurs { path: show(path) }),
        }
    }
    Ok(())
}

/// Writes the `format` file atomically.
fn write_format(path: &Path, version: u32) -> io::Result<()> {
    let new = path.join("format.new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    writeln!(file, "{FORMAT_PREFIX}{version}")?;
    file.sync_all()?;
    fs::rename(new, path.join("format"))
}

/// Returns the key file of the directory at `path`, or `None` if the directory is not encrypted or does not exist.
/// Needs no lock, and changes nothing.
pub fn read_key_file(path: &Path) -> Result<Option<Vec<u8>>, DirectoryError> {
    if !path.is_dir() {
        return Ok(None);
    }
    let format = read_format(path)?.unwrap_or(PLAIN_FORMAT);
    match fs::read(path.join(KEY_FILE)) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(classify(path, "read the data keys", &error)),
        Err(_) if format == ENCRYPTED_FORMAT => {
            let reason = format!("it is encrypted, but the file `{KEY_FILE}` is missing");
            Err(DirectoryError::Damaged { path: show(path), reason })
        }
        Err(_) => Ok(None),
    }
}

/// Durably stores the key file, and then marks the directory as encrypted. The caller must hold the directory's lock,
/// and may use the keys only after this returns. Writes nothing if the directory is already in that state.
pub fn save_key_file(path: &Path, content: &[u8]) -> Result<(), DirectoryError> {
    let failed = |error: io::Error| classify(path, "save the data keys", &error);
    if read_key_file(path)?.as_deref() != Some(content) {
        replace_file(&path.join(KEY_FILE), content).map_err(failed)?;
    }
    if read_format(path)? != Some(ENCRYPTED_FORMAT) {
        write_format(path, ENCRYPTED_FORMAT).and_then(|()| File::open(path)?.sync_all()).map_err(failed)?;
    }
    Ok(())
}

fn classify(path: &Path, action: &'static str, error: &io::Error) -> DirectoryError {
    let (path, reason) = (show(path), error.to_string());
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DirectoryError::Full { path },
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            DirectoryError::NotWritable { path, reason }
        }
        _ => DirectoryError::Failed { path, action, reason },
    }
}

fn show(path: &Path) -> String {
    path.display().to_string()
}

/// Atomically replaces a file, making it readable only by its owner. The contents are durable when this returns.
pub fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    match path.parent() {
        Some(directory) => File::open(directory)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(path: &Path) -> String {
        DataDirectory::open(path).expect_err("opening the directory should fail").to_string()
    }

    #[test]
    fn open_creates_layout_once_with_owner_only_permissions() {
        let parent = tempfile::tempdir().expect("create a temp directory");
        let path = parent.path().join("a/b");
        let first = DataDirectory::open(&path).expect("new");
        assert!(first.is_new() && first.log_path().is_dir() && first.rows_path().is_dir());
        assert_eq!(fs::metadata(&path).expect("read the metadata").permissions().mode() & 0o777, 0o700);
        drop(first);
        assert!(!DataDirectory::open(&path).expect("again").is_new());
    }

    #[test]
    fn open_rejects_unusable_directory_with_specific_error() {
        let parent = tempfile::tempdir().expect("create a temp directory");
        let path = parent.path().join("data");
        DataDirectory::check_free(&path).expect("the directory should not be locked");
        assert!(!path.exists(), "check_free should not create the directory");
        let open = DataDirectory::open(&path).expect("new");
        assert!(matches!(DataDirectory::check_free(&path), Err(DirectoryError::InUse { .. })));
        let in_use = error(&path);
        assert!(in_use.contains("in use") && in_use.contains(&std::process::id().to_string()), "{in_use}");
        drop(open);

        fs::write(path.join("format"), format!("{FORMAT_PREFIX}{}\n", FORMAT_VERSION + 1)).expect("write");
        assert!(error(&path).contains("start the newer stator"));
        fs::write(path.join("format"), b"\xff\xfe").expect("write");
        assert!(error(&path).contains("damaged"));
        fs::write(path.join("format"), format!("{FORMAT_PREFIX}{FORMAT_VERSION}\n")).expect("write");
        fs::write(path.join("rows/CURRENT"), "x").expect("write");
        assert!(error(&path).contains("the Raft log is missing"));
        fs::remove_file(path.join("format")).expect("remove");
        assert!(error(&path).contains("`format` is missing"));

        let foreign = parent.path().join("foreign");
        fs::create_dir(&foreign).expect("create");
        fs::write(foreign.join("photo.jpg"), "x").expect("write");
        assert!(error(&foreign).contains("not a stator data directory"));
        assert_eq!(
            fs::read_dir(&foreign).expect("readable").count(),
            1,
            "an unrelated directory should not be modified"
        );
        let file = parent.path().join("file");
        fs::write(&file, "x").expect("write");
        assert!(error(&file).contains("is a file"));
    }

    #[test]
    fn open_accepts_an_interrupted_first_start_but_rejects_a_directory_with_missing_files() {
        let format = format!("{FORMAT_PREFIX}{FORMAT_VERSION}\n");
        let (segment, current) = ("raft-log/00000001.log", "rows/CURRENT");
        for (files, expected) in [
            (&["lock", "format.new", "lost+found/", "raft-log/", "rows/"][..], "new: true"),
            (&["format"], "new: false"),
            (&["format", segment], "new: false"),
            (&["format", segment, current], "new: false"),
            (&["format", "raft-log/prepared", current], "the Raft log is missing"),
            (&[segment], "`format` is missing"),
            (&["lock", current], "`format` is missing"),
            (&["lock", "photo.jpg"], "not a stator data directory"),
        ] {
            let directory = tempfile::tempdir().expect("create a temp directory");
            for file in files {
                let (folder, name) = file.split_once('/').unwrap_or(("", file));
                fs::create_dir_all(directory.path().join(folder)).expect("create");
                if !name.is_empty() {
                    fs::write(directory.path().join(file), &format).expect("write");
                }
            }
            let opened = DataDirectory::open(directory.path());
            let outcome = opened.map_or_else(|error| error.to_string(), |open| format!("new: {}", open.is_new()));
            assert!(outcome.contains(expected), "{files:?}: {outcome}");
        }
    }

    #[test]
    fn open_of_existing_directory_restricts_permissions_and_replaces_stale_pid() {
        let directory = tempfile::tempdir().expect("create a temp directory");
        let path = directory.path();
        fs::set_permissions(path, Permissions::from_mode(0o755)).expect("make the directory world-readable");
        fs::write(path.join(LOCK), "1234567890123\n").expect("write");
        let _open = DataDirectory::open(path).expect("a stale lock file should not prevent opening");
        assert_eq!(fs::metadata(path).expect("read the metadata").permissions().mode() & 0o777, 0o700);
        for _ in 0..2 {
            assert!(error(path).contains(&format!("({})", std::process::id())), "{}", error(path));
        }
    }

    #[test]
    fn saving_the_key_file_raises_the_format_and_makes_its_loss_an_error() {
        let parent = tempfile::tempdir().expect("create a temp directory");
        let path = parent.path().join("data");
        assert_eq!(read_key_file(&path).expect("a missing directory is plain"), None);
        let _open = DataDirectory::open(&path).expect("new");
        assert_eq!(read_format(&path).expect("readable"), Some(PLAIN_FORMAT));
        for content in [b"one", b"two"] {
            save_key_file(&path, content).expect("saved");
            assert_eq!(read_key_file(&path).expect("readable"), Some(content.to_vec()));
        }
        assert_eq!(read_format(&path).expect("readable"), Some(ENCRYPTED_FORMAT));
        fs::remove_file(path.join(KEY_FILE)).expect("remove");
        assert!(matches!(read_key_file(&path), Err(DirectoryError::Damaged { .. })));
    }

    #[test]
    fn directory_of_an_unsupported_format_is_refused_and_left_unchanged() {
        for (format, advice) in [(1, PRE_RELEASE_ADVICE), (16, PRE_RELEASE_ADVICE), (FORMAT_VERSION + 1, "newer")] {
            let directory = tempfile::tempdir().expect("create a temp directory");
            let path = directory.path();
            fs::write(path.join("format"), format!("{FORMAT_PREFIX}{format}\n")).expect("write");
            assert!(error(path).contains(advice), "{}", error(path));
            assert_eq!(read_key_file(path).expect_err("refused").to_string(), error(path));
            assert_eq!(fs::read_dir(path).expect("readable").count(), 1);
            fs::write(path.join(LOCK), "old").expect("write");
            assert!(error(path).contains(advice), "{}", error(path));
            assert_eq!(fs::read_to_string(path.join(LOCK)).expect("readable"), "old");
        }
    }

    #[test]
    fn unparsable_format_file_is_reported_as_damaged() {
        for text in ["", "1", FORMAT_PREFIX] {
            let directory = tempfile::tempdir().expect("create a temp directory");
            fs::write(directory.path().join("format"), text).expect("write");
            assert!(matches!(DataDirectory::open(directory.path()), Err(DirectoryError::Damaged { .. })), "{text}");
        }
    }

    #[test]
    fn io_error_classification_distinguishes_full_disk_from_missing_permission() {
        use io::ErrorKind::*;
        let error_for = |kind: io::ErrorKind| classify(Path::new("data"), "write", &kind.into());
        assert!(matches!(
            [StorageFull, QuotaExceeded].map(error_for),
            [DirectoryError::Full { .. }, DirectoryError::Full { .. }]
        ));
        for kind in [PermissionDenied, ReadOnlyFilesystem] {
            assert!(matches!(error_for(kind), DirectoryError::NotWritable { .. }), "{kind}");
        }
        assert!(matches!(error_for(TimedOut), DirectoryError::Failed { .. }));
    }
}
