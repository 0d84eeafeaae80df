//! `stator iam suggest`: streams audit logs, and prints the least policy that covers a principal's requests.

use crate::output;
use clap::Args;
use stator_iam_tools::{Activity, Principal, Selection};
use stator_server::{
    audit::FOLDER,
    error::ServerError,
    settings::{data_directory, time::timestamp_ms, variable},
};
use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
};

/// A longer line is read in parts, which are reported as invalid. No node writes such a line.
const LINE_BYTES_MAX: u64 = 16 << 20;

const EXAMPLES: &str = "Example:
  stator iam suggest ada --since 7d --folder node-1 --folder node-2 >policy.json

Each node logs only the requests that it receives, so pass the logs of all nodes.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct SuggestArgs {
    /// Name or ARN of a user or role, or an access key id
    principal: Principal,
    /// Data directory of a node; repeat it for more nodes [default: STATOR_DATA, or the one used by `stator dev`]
    #[arg(long, value_name = "DIR")]
    data: Vec<PathBuf>,
    /// Directory with a copy of one node's audit files; repeat it for more nodes
    #[arg(long, value_name = "DIR")]
    folder: Vec<PathBuf>,
    /// Ignore requests before this time: a timestamp such as 2026-03-01T14:05:00Z, or a time ago such as 7d
    #[arg(long, value_name = "TIME", value_parser = timestamp_ms)]
    since: Option<u64>,
    /// Ignore requests after this time
    #[arg(long, value_name = "TIME", value_parser = timestamp_ms)]
    until: Option<u64>,
    /// Also allow the requests that were denied
    #[arg(long)]
    include_denied: bool,
}

pub fn run(arguments: SuggestArgs) -> Result<(), ServerError> {
    let SuggestArgs { principal, mut data, folder, since, until, include_denied } = arguments;
    if data.is_empty() && folder.is_empty() {
        data.push(data_directory(variable("STATOR_DATA").map(PathBuf::from))?);
    }
    let (since_ms, until_ms) = (since.unwrap_or(0), until.unwrap_or(u64::MAX));
    let mut activity = Activity::new(Selection { principal, since_ms, until_ms, includes_denied: include_denied });
    for folder in data.iter().map(|data| data.join(FOLDER)).chain(folder) {
        let action = format!("cannot read the audit log in {}", folder.display());
        read_log(&folder, &mut activity).map_err(|source| ServerError::Io { action, source })?;
    }
    activity.warnings().iter().for_each(|text| output::warning(text));
    output::line(&activity.policy().map_err(ServerError::Administration)?);
    Ok(())
}

fn read_log(folder: &Path, activity: &mut Activity) -> io::Result<()> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
    if paths.is_empty() {
        return Err(io::Error::other("there are no .jsonl files"));
    }
    // The names are sequence numbers of equal length.
    paths.sort();
    let mut line = Vec::new();
    for path in paths {
        let mut reader = BufReader::new(File::open(path)?);
        while reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? > 0 {
            // Skip an unterminated last line, because the node is still writing it.
            if line.ends_with(b"\n") || line.len() as u64 == LINE_BYTES_MAX {
                activity.add_line(&line);
            }
            line.clear();
        }
    }
    activity.end_log();
    Ok(())
}
