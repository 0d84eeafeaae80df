//! Finds the console's files: in the binary, or in a directory during development.

use bytes::Bytes;
use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// In debug builds, this variable names a directory that is served instead of the embedded files.
const DIRECTORY_VARIABLE: &str = "STATOR_CONSOLE_DIR";

/// A file of `console/dist/`. Both encodings are embedded, so that an unauthenticated request costs neither memory nor
/// time for decompression.
pub(crate) struct EmbeddedFile {
    /// The path relative to `console/dist/`.
    pub name: &'static str,
    pub identity: &'static [u8],
    pub gzip: &'static [u8],
}

pub(crate) static EMBEDDED: &[EmbeddedFile] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The content of a file, as it is sent.
pub(crate) struct Content {
    pub bytes: Bytes,
    pub is_gzip: bool,
}

/// The location of the files.
pub(crate) enum Source {
    Embedded(&'static [EmbeddedFile]),
    /// A directory that is read for each request.
    Directory(PathBuf),
}

impl Source {
    pub fn from_environment() -> Source {
        let directory = if cfg!(debug_assertions) { env::var_os(DIRECTORY_VARIABLE) } else { None };
        match directory {
            Some(directory) if !directory.is_empty() => Source::Directory(directory.into()),
            _ => Source::Embedded(EMBEDDED),
        }
    }

    /// Returns the file at the relative path `name`, or `None` if there is no such file.
    pub fn read(&self, name: &str, accepts_gzip: bool) -> Option<Content> {
        match self {
            Source::Embedded(files) => {
                let file = files.iter().find(|file| file.name == name)?;
                let bytes = Bytes::from_static(if accepts_gzip { file.gzip } else { file.identity });
                Some(Content { bytes, is_gzip: accepts_gzip })
            }
            Source::Directory(directory) => {
                Some(Content { bytes: read_inside(directory, name)?.into(), is_gzip: false })
            }
        }
    }
}

/// Reads a file, unless `..` or a symbolic link leads out of `directory`.
fn read_inside(directory: &Path, name: &str) -> Option<Vec<u8>> {
    let directory = directory.canonicalize().ok()?;
    let path = directory.join(name).canonicalize().ok().filter(|path| path.starts_with(&directory))?;
    fs::read(path).ok()
}
