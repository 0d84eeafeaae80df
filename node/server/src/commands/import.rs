//! `stator import`: the records of local files, put into a table by BatchWriteItem.

mod export;
mod files;
mod progress;
mod table;
mod writer;

use super::connection::dynamodb::DynamoDb;
use crate::{error::ServerError, settings::AnyTarget, show};
use clap::{Args, ValueEnum};
use files::{File, OpenFile};
use progress::{Place, Progress};
use stator_import::Unreadable;
use std::{path::PathBuf, process::ExitCode};
use table::{KeyColumn, Table};
use writer::Writer;

/// So many records that are all invalid at the beginning show that file and table do not belong together.
const HOPELESS_ERRORS: u64 = 100;

const EXAMPLES: &str = "Examples:
  stator import users.csv --table users --key id
  stator import events/ --table events --key device,time:N

An import that was interrupted goes on when the same command is given again.
Exit status: 0 all records are in, 3 some are not and were named, 1 the import failed or a file is damaged.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    /// Files, and folders of them
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[arg(long, value_name = "NAME")]
    table: String,
    /// Make the table if it is not there: its partition key, and after a comma its sort key. Types are S (the default), N and B
    #[arg(long, value_name = "NAME[:TYPE]", value_delimiter = ',')]
    key: Vec<KeyColumn>,
    /// [default: by how each file begins]
    #[arg(long)]
    format: Option<FormatName>,
    /// [default: by how each file begins]
    #[arg(long)]
    compression: Option<CompressionName>,
    /// Between the fields of CSV [default: of comma, tab, semicolon and bar the most frequent in the first line]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// Treat quotes in CSV as ordinary characters, as most tab-separated files need
    #[arg(long)]
    no_quoting: bool,
    /// The names of the columns, for CSV whose first line does not have them
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    header: Option<Vec<String>>,
    /// Begin anew, although the same import was interrupted before
    #[arg(long)]
    restart: bool,
    #[command(flatten)]
    target: AnyTarget,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum FormatName {
    Csv,
    /// {"id":"a"} on each line, or one list of such
    Json,
    /// {"Item":{"id":{"S":"a"}}} on each line as in exports, bare items, the output of Scan, or BatchWriteItem's input
    DynamodbJson,
    /// {Item:{id:"a"}}, as text
    Ion,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum CompressionName {
    None,
    Gzip,
    Zstd,
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        br"\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err(r"give one character of ASCII, or \t"),
    }
}

pub async fn run(arguments: ImportArgs) -> Result<ExitCode, ServerError> {
    let files = files::find(&arguments.files)?;
    let mut client = DynamoDb::reach(&arguments.target).await?;
    let table = Table::find_or_create(&mut client, &arguments.table, &arguments.key).await?;
    let mut progress = Progress::begin(&arguments, &table, &files);
    let mut writer = Writer::new(&client, &table);
    while let Some(file) = files.get(progress.place.file) {
        let imported = import_file(file, &arguments, &mut writer, &mut progress).await;
        if let Some(reason) = imported.inspect_err(|_| progress.interrupted())? {
            return Err(damaged(file, &reason, &table, &progress.place));
        }
    }
    table.check_not_replaced(&mut client).await?;
    let place = progress.end();
    show::line(&format!("{} put into {}", items_were(place.items), table.name));
    if place.errors > 0 {
        show::line(&format!("{}: not all records are in", show::counted(place.errors, "errors")));
        return Ok(ExitCode::from(3));
    }
    Ok(ExitCode::SUCCESS)
}

/// "1 item was", "2 items were".
fn items_were(count: u64) -> String {
    format!("{} {}", show::counted(count, "items"), if count == 1 { "was" } else { "were" })
}

/// The error for a file that cannot be trusted, with the items that are in the table already.
fn damaged(file: &File, reason: &str, table: &Table, place: &Place) -> ServerError {
    let advice = match place.file_items {
        0 => "none of them from this file. Replace the file, and import again".to_owned(),
        count => format!(
            "{} of them from this file, and those may be wrong. Replace the file, and import into an empty table",
            show::count(count)
        ),
    };
    let (path, written) = (file.path.display(), items_were(place.items));
    ServerError::Administration(format!("{path}: {reason}. {written} already put into {}, {advice}", table.name))
}

/// Returns why the file is damaged, if it is.
async fn import_file(
    file: &File,
    arguments: &ImportArgs,
    writer: &mut Writer<'_>,
    progress: &mut Progress,
) -> Result<Option<String>, ServerError> {
    let mut open = OpenFile::new(file, arguments, writer.table, progress.place.records)?;
    loop {
        let (mut count, mut is_ended) = (0, false);
        while !writer.is_full() && !is_ended {
            match open.next()? {
                Some(entry) => {
                    writer.add(entry);
                    count += 1;
                }
                None => is_ended = true,
            }
        }
        // Before the flush, so that the records which are still waiting are not written.
        if is_ended && let Some(reason) = open.damage(progress.place.records + count) {
            return Ok(Some(reason));
        }
        let errors = writer.flush().await?;
        for (index, text) in &errors {
            progress.error(&format!("{}: record {}: {text}", file.path.display(), index + 1));
        }
        progress.place.records += count;
        progress.place.items += count - errors.len() as u64;
        progress.place.file_items += count - errors.len() as u64;
        if progress.place.items == 0 && progress.place.errors >= HOPELESS_ERRORS {
            progress.forget();
            let advice = "none of the first records fits the table: check its keys, --format and --header";
            return Err(ServerError::Administration(advice.to_owned()));
        }
        if !is_ended {
            progress.advance(open.reader.stored_bytes());
            continue;
        }
        if let Some(unreadable) = open.unreadable {
            let hint = match unreadable {
                Unreadable::Quoting(_) => ". If quotes are ordinary characters in this file, use --no-quoting",
                _ => "",
            };
            let (path, record) = (file.path.display(), progress.place.records + 1);
            progress.error(&format!("{path}: record {record}: {unreadable}{hint}"));
        }
        progress.next_file(file);
        return Ok(None);
    }
}
