//! Encryption of the audit log. Each line is sealed on its own and stored as a line of base64.
//!
//! A cipher for the whole file would reuse its key stream, because a start cuts off a torn line and appends another.
//! Hashes and signatures cover the plain lines, so rewriting a file with another key keeps them valid.

use crate::{
    Audit,
    chain::{files, lines},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_encryption::{Backlog, Encryption, EncryptionError, FileId, HEADER_BYTES, KeyId};
use std::{
    borrow::Cow,
    fs::{self, File},
    io::{self, BufWriter, Read, Write},
    path::Path,
};

const LABEL: &str = "audit log line";
/// The number of base64 characters that cover the header of a sealed line.
const HEADER_CHARACTERS: usize = HEADER_BYTES.div_ceil(3) * 4;
/// The file that a rewrite fills before it replaces the original.
const REWRITTEN: &str = "rewritten.new";

/// Returns the stored form of a line. Both forms end with a line feed.
pub(crate) fn encode<'a>(encryption: &Encryption, line: &'a [u8]) -> Cow<'a, [u8]> {
    if !encryption.is_on() {
        return Cow::Borrowed(line);
    }
    Cow::Owned((STANDARD.encode(encryption.seal(LABEL, line)) + "\n").into_bytes())
}

/// Returns the plain form of a stored line, which need not be encrypted.
pub(crate) fn decode<'a>(encryption: &Encryption, stored: &'a [u8]) -> Result<Cow<'a, [u8]>, EncryptionError> {
    if data_key(stored).is_none() {
        return Ok(Cow::Borrowed(stored));
    }
    let sealed = STANDARD.decode(stored.trim_ascii_end()).map_err(|_| EncryptionError::NotAuthentic)?;
    Ok(Cow::Owned(encryption.open(LABEL, &sealed)?.to_vec()))
}

/// Returns the data key of the line at the start of `stored`, or `None` if it is plain.
fn data_key(stored: &[u8]) -> Option<KeyId> {
    let header = STANDARD.decode(stored.get(..HEADER_CHARACTERS)?).ok()?;
    FileId::from_header(&header).map(|id| id.key)
}

/// Returns the data key of a file's first line (`None` if it is plain), and the file's size. Later lines never have an
/// older key. A deleted file counts as empty.
pub(crate) fn key_and_size(path: &Path) -> io::Result<(Option<KeyId>, u64)> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((None, 0)),
        file => file?,
    };
    let (bytes, mut start) = (file.metadata()?.len(), Vec::new());
    file.take(HEADER_CHARACTERS as u64).read_to_end(&mut start)?;
    Ok((data_key(&start), bytes))
}

impl Audit {
    /// Returns the size of the files that are plain or have an old data key.
    pub fn backlog(&self) -> io::Result<Backlog> {
        let mut backlog = Backlog::default();
        fs::create_dir_all(&self.settings.folder)?;
        for path in files(&self.settings.folder)?.values() {
            let (key, bytes) = key_and_size(path)?;
            backlog.add(&self.settings.encryption, key, bytes);
        }
        Ok(backlog)
    }

    /// Rewrites one outdated file with the current data key, and returns its size. Returns `None` if no file is ready
    /// for that. Blocks for up to a few seconds. Must not be called concurrently.
    pub fn rewrite_outdated_file(&self) -> io::Result<Option<u64>> {
        let (folder, encryption) = (&self.settings.folder, &self.settings.encryption);
        let mut closed = files(folder)?;
        // The writer appends to the newest file. It starts another within a second if that one is outdated.
        closed.pop_last();
        for path in closed.values() {
            let (key, bytes) = key_and_size(path)?;
            if bytes == 0 || !encryption.is_outdated(key) {
                continue;
            }
            let rewritten = folder.join(REWRITTEN);
            copy_with_current_key(encryption, path, &rewritten)?;
            let guard = self.files_lock.lock();
            if path.try_exists()? {
                fs::rename(&rewritten, path)?;
            } else {
                fs::remove_file(&rewritten)?;
            }
            drop(guard);
            File::open(folder)?.sync_all()?;
            return Ok(Some(bytes));
        }
        Ok(None)
    }
}

fn copy_with_current_key(encryption: &Encryption, from: &Path, to: &Path) -> io::Result<()> {
    let (source, mut target) = (File::open(from)?, BufWriter::new(File::create(to)?));
    for stored in lines(&source) {
        let stored = stored?;
        // Keep a damaged line as evidence. Verification still rejects it.
        let line = decode(encryption, &stored).unwrap_or(Cow::Borrowed(stored.as_slice()));
        target.write_all(&encode(encryption, &line))?;
    }
    target.flush()?;
    target.get_ref().sync_all()
}
