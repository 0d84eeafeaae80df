//! Which files are meant, and their records.

use super::{CompressionName, FormatName, ImportArgs, export::Export, table::Table};
use crate::{error::ServerError, show};
use stator_import::{
    Compression, Csv, Entry, Format, Next, Reader, Unreadable, guess_compression, guess_format,
    manifest::METADATA_FILES,
};
use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    time::SystemTime,
};

const CHUNK_BYTES: u64 = 1 << 20;
/// A format is guessed by at most so many stored bytes: zstd gives no text before its window is full.
const BEGINNING_BYTES_MAX: usize = 128 << 20;

#[derive(Debug)]
pub struct File {
    pub path: PathBuf,
    pub bytes: u64,
    pub modified: Option<SystemTime>,
    /// The number of its items, if an export's manifest lists the file.
    pub listed_items: Option<u64>,
}

/// In the order in which they were named; those of a folder by their names, without hidden ones. The files of an export
/// are verified against its manifests.
pub fn find(named: &[PathBuf]) -> Result<Vec<File>, ServerError> {
    if let Some(url) = named.iter().find(|path| path.starts_with("s3:/")) {
        let advice = "this command reads local files: download them, or have the cluster read them with `aws dynamodb import-table`";
        return Err(ServerError::Usage(format!("{}: {advice}", url.display())));
    }
    let mut files = Vec::new();
    for path in named {
        let (mut found, export) = walk(path)?;
        if let Some(export) = export {
            export.verify(&mut found)?;
        }
        files.append(&mut found);
    }
    if files.is_empty() {
        return Err(ServerError::Usage("there are no files in those folders".to_owned()));
    }
    Ok(files)
}

/// The files at or below a path, and the export that is among them.
fn walk(named: &Path) -> Result<(Vec<File>, Option<Export>), ServerError> {
    let (mut files, mut export) = (Vec::new(), Export::of_data_folder(named)?);
    let mut waiting = vec![named.to_owned()];
    while let Some(path) = waiting.pop() {
        let failed = || ServerError::io(format!("read {}", path.display()));
        let metadata = fs::metadata(&path).map_err(failed())?;
        if metadata.is_file() {
            files.push(File { bytes: metadata.len(), modified: metadata.modified().ok(), listed_items: None, path });
        } else if metadata.is_dir() {
            let entries = fs::read_dir(&path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            let mut inside: Vec<PathBuf> = entries.map_err(failed())?;
            inside.sort();
            if let Some(other) = Export::in_folder(&path)?.and_then(|found| export.replace(found)) {
                let (other, path) = (other.folder.display(), path.display());
                let text = format!("{other} and {path} are two exports, which would be mixed: name the folder of one");
                return Err(ServerError::Usage(text));
            }
            waiting.extend(inside.into_iter().rev().filter(|path| is_meant(path)));
        } else {
            return Err(ServerError::Usage(format!("{} is neither a file nor a folder", path.display())));
        }
    }
    Ok((files, export))
}

fn is_meant(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // A link to a folder could lead in a circle.
    let is_linked_folder = path.is_symlink() && path.is_dir();
    !name.starts_with('.') && !METADATA_FILES.contains(&&*name) && !is_linked_folder
}

pub struct OpenFile<'f> {
    path: &'f Path,
    file: fs::File,
    listed_items: Option<u64>,
    pub reader: Reader,
    /// Why it has ended early.
    pub unreadable: Option<Unreadable>,
}

impl<'f> OpenFile<'f> {
    /// Behind its first `skipped` records.
    pub fn new(
        file: &'f File,
        arguments: &ImportArgs,
        table: &Table,
        skipped: u64,
    ) -> Result<OpenFile<'f>, ServerError> {
        let (path, listed_items) = (&file.path, file.listed_items);
        let mut file = fs::File::open(path).map_err(ServerError::io(format!("read {}", path.display())))?;
        let mut beginning = chunk(&mut file, path)?;
        let compression = match arguments.compression {
            None => guess_compression(&beginning),
            Some(CompressionName::None) => Compression::None,
            Some(CompressionName::Gzip) => Compression::Gzip,
            Some(CompressionName::Zstd) => Compression::Zstd,
        };
        let mut is_whole = false;
        let guessed = loop {
            if let Some(format) = guess_format(&beginning, is_whole, compression) {
                break format;
            }
            let more = chunk(&mut file, path)?;
            is_whole = more.is_empty() || beginning.len() >= BEGINNING_BYTES_MAX;
            beginning.extend(more);
        };
        let mut reader = Reader::new(format(guessed, arguments, table), compression).skipping(skipped);
        reader.push(&beginning);
        Ok(OpenFile { path, file, listed_items, reader, unreadable: None })
    }

    /// Why the file is damaged, once it has ended after so many records.
    pub fn damage(&self, records: u64) -> Option<String> {
        match (&self.unreadable, self.listed_items) {
            (Some(Unreadable::Damaged(reason)), _) => Some(reason.clone()),
            (None, Some(listed)) if listed != records => Some(format!(
                "The file has {}, but the export's manifest lists {listed}",
                show::counted(records, "records")
            )),
            _ => None,
        }
    }

    pub fn next(&mut self) -> Result<Option<Entry>, ServerError> {
        loop {
            match self.reader.read() {
                Next::Entry(entry) => return Ok(Some(entry)),
                Next::More => {}
                Next::NeedsChunk => self.reader.push(&chunk(&mut self.file, self.path)?),
                Next::Ended => return Ok(None),
                Next::Unreadable(unreadable) => {
                    self.unreadable = Some(unreadable);
                    return Ok(None);
                }
            }
        }
    }
}

pub fn chunk(file: &mut fs::File, path: &Path) -> Result<Vec<u8>, ServerError> {
    let mut chunk = Vec::new();
    file.take(CHUNK_BYTES).read_to_end(&mut chunk).map_err(ServerError::io(format!("read {}", path.display())))?;
    Ok(chunk)
}

fn format(guessed: Format, arguments: &ImportArgs, table: &Table) -> Format {
    let csv = |guessed: u8| {
        let delimiter = arguments.delimiter.unwrap_or(guessed);
        Format::Csv(Csv {
            delimiter,
            has_quoting: !arguments.no_quoting,
            header: arguments.header.clone(),
            types: table.types.clone(),
        })
    };
    match (arguments.format, guessed) {
        (None | Some(FormatName::Csv), Format::Csv(guessed)) => csv(guessed.delimiter),
        (None, guessed) | (Some(FormatName::DynamodbJson), guessed @ Format::TypedJson(_)) => guessed,
        (Some(FormatName::Csv), _) => csv(b','),
        (Some(FormatName::Json), _) => Format::Json,
        (Some(FormatName::DynamodbJson), _) => Format::DynamoDbJson,
        (Some(FormatName::Ion), _) => Format::Ion,
    }
}
