//! Finds the files to import and reads their records.

use super::{CompressionName, FormatName, ImportArgs, export::Export, table::Table};
use stator_backup_model::import::{
    Compression, CsvOptions, Entry, FileReadError, Format, ReadStep, Reader, guess_compression, guess_format,
    manifest::METADATA_FILES,
};
use stator_cluster::admin::text;
use stator_server::error::ServerError;
use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    time::SystemTime,
};

const CHUNK_BYTES: u64 = 1 << 20;
/// Maximum number of raw file bytes read to detect the format. It is large because zstd produces no output until its
/// window is full.
const FORMAT_DETECTION_BYTES_MAX: usize = 128 << 20;

#[derive(Debug)]
pub struct File {
    pub path: PathBuf,
    pub bytes: u64,
    pub modified: Option<SystemTime>,
    /// The file's item count according to the export manifest, if a manifest lists the file.
    pub listed_items: Option<u64>,
}

/// Returns the files to import, in argument order. Directories are expanded in name order, skipping hidden files. Files
/// that belong to an export are verified against its manifests.
pub fn find(paths: &[PathBuf]) -> Result<Vec<File>, ServerError> {
    if let Some(url) = paths.iter().find(|path| path.starts_with("s3:/")) {
        let advice = "this command reads local files: download them, or let the cluster import them with `aws dynamodb \
             import-table`";
        return Err(ServerError::Usage(format!("{}: {advice}", url.display())));
    }
    let mut files = Vec::new();
    for path in paths {
        let (mut found, export) = walk(path)?;
        if let Some(export) = export {
            export.verify(&mut found)?;
        }
        files.append(&mut found);
    }
    if files.is_empty() {
        return Err(ServerError::Usage("the given directories contain no files to import".to_owned()));
    }
    Ok(files)
}

/// Returns the content of `manifest-summary.json` of the export at or below `path`, or `None` if there is no export.
pub fn export_summary(path: &Path) -> Result<Option<Vec<u8>>, ServerError> {
    let (files, Some(export)) = walk(path)? else { return Ok(None) };
    if let Some(other) = files.iter().find(|file| !file.path.starts_with(&export.data)) {
        return Err(ServerError::Usage(format!(
            "{} is not part of the export: move it elsewhere",
            other.path.display()
        )));
    }
    let summary = export.folder.join("manifest-summary.json");
    fs::read(&summary).map(Some).map_err(ServerError::io(format!("cannot read {}", summary.display())))
}

/// Returns the files at or below a path, and the DynamoDB table export that they contain, if any.
fn walk(root: &Path) -> Result<(Vec<File>, Option<Export>), ServerError> {
    let (mut files, mut export) = (Vec::new(), Export::of_data_folder(root)?);
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let failed = || ServerError::io(format!("cannot read {}", path.display()));
        let metadata = fs::metadata(&path).map_err(failed())?;
        if metadata.is_file() {
            files.push(File { bytes: metadata.len(), modified: metadata.modified().ok(), listed_items: None, path });
        } else if metadata.is_dir() {
            let entries = fs::read_dir(&path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            let mut inside: Vec<PathBuf> = entries.map_err(failed())?;
            inside.sort();
            if let Some(other) = Export::in_folder(&path)?.and_then(|found| export.replace(found)) {
                let (other, path) = (other.folder.display(), path.display());
                let text = format!(
                    "{other} and {path} are two exports, which must not be mixed: specify the directory of only one"
                );
                return Err(ServerError::Usage(text));
            }
            pending.extend(inside.into_iter().rev().filter(|path| should_import(path)));
        } else {
            return Err(ServerError::Usage(format!("{} is neither a file nor a directory", path.display())));
        }
    }
    Ok((files, export))
}

fn should_import(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // Skip symbolic links to directories, because they could form a cycle.
    let is_linked_folder = path.is_symlink() && path.is_dir();
    !name.starts_with('.') && !METADATA_FILES.contains(&&*name) && !is_linked_folder
}

pub struct OpenFile<'f> {
    path: &'f Path,
    file: fs::File,
    listed_items: Option<u64>,
    pub reader: Reader,
    /// The error that stopped reading before the end of the file, if any.
    pub unreadable: Option<FileReadError>,
}

impl<'f> OpenFile<'f> {
    /// Opens the file and skips its first `skipped` records.
    pub fn new(
        file: &'f File,
        arguments: &ImportArgs,
        table: &Table,
        skipped: u64,
    ) -> Result<OpenFile<'f>, ServerError> {
        let (path, listed_items) = (&file.path, file.listed_items);
        let mut file = fs::File::open(path).map_err(ServerError::io(format!("cannot read {}", path.display())))?;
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
            is_whole = more.is_empty() || beginning.len() >= FORMAT_DETECTION_BYTES_MAX;
            beginning.extend(more);
        };
        let mut reader = Reader::new(format(guessed, arguments, table), compression).skipping(skipped);
        reader.push(&beginning);
        Ok(OpenFile { path, file, listed_items, reader, unreadable: None })
    }

    /// Returns the reason if the file is damaged. Call it at the end of the file, with the total number of `records`
    /// read.
    pub fn damage(&self, records: u64) -> Option<String> {
        match (&self.unreadable, self.listed_items) {
            (Some(FileReadError::Damaged(reason)), _) => Some(reason.clone()),
            (None, Some(listed)) if listed != records => Some(format!(
                "The file has {}, but the export's manifest lists {listed}",
                text::counted(records, "records")
            )),
            _ => None,
        }
    }

    pub fn next(&mut self) -> Result<Option<Entry>, ServerError> {
        loop {
            match self.reader.read() {
                ReadStep::Entry(entry) => return Ok(Some(entry)),
                ReadStep::More => {}
                ReadStep::NeedsChunk => self.reader.push(&chunk(&mut self.file, self.path)?),
                ReadStep::Ended => return Ok(None),
                ReadStep::Unreadable(unreadable) => {
                    self.unreadable = Some(unreadable);
                    return Ok(None);
                }
            }
        }
    }
}

pub fn chunk(file: &mut fs::File, path: &Path) -> Result<Vec<u8>, ServerError> {
    let mut chunk = Vec::new();
    file.take(CHUNK_BYTES)
        .read_to_end(&mut chunk)
        .map_err(ServerError::io(format!("cannot read {}", path.display())))?;
    Ok(chunk)
}

fn format(guessed: Format, arguments: &ImportArgs, table: &Table) -> Format {
    let csv = |guessed: u8| {
        let delimiter = arguments.delimiter.unwrap_or(guessed);
        Format::Csv(CsvOptions {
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
