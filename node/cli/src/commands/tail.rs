//! `stator tail TABLE`: prints a table's stream records as they arrive, one JSON object per line.

use super::connection::{call_failed, connect_any};
use crate::{args::AnyTarget, output};
use stator_proto::admin::{
    StreamRecord, TailRequest,
    tail_request::{Position, Start},
};
use stator_server::{error::ServerError, shutdown::Signals};
use std::{
    io::{self, BufWriter, IsTerminal, Write},
    time::Duration,
};

/// Timeout for the next reply. The node sends heartbeats more often than this, even if the stream is idle.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Options of `stator tail`.
pub struct TailOptions {
    pub table: String,
    /// The start position: `latest`, `beginning`, or a resume token.
    pub from: String,
    /// Maximum number of records to print, or `None` for no limit.
    pub limit: Option<u64>,
}

pub async fn run(target: AnyTarget, options: TailOptions) -> Result<(), ServerError> {
    let mut client = connect_any(&target).await?;
    let mut signals = Signals::listen()?;
    let position = match options.from.as_str() {
        "latest" => Position::Start(Start::Latest.into()),
        "beginning" => Position::Start(Start::Beginning.into()),
        token => Position::ResumeToken(token.to_owned()),
    };
    let request = |position, printed| TailRequest {
        table: options.table.clone(),
        position: Some(position),
        records_max: options.limit.map_or(0, |limit| limit.saturating_sub(printed)),
    };
    let mut replies = client.tail(request(position, 0)).await.map_err(call_failed)?.into_inner();
    let (mut printed, mut resume_token) = (0, String::new());
    let mut call_again = false;
    let outcome = loop {
        let next = async {
            if call_again {
                replies =
                    client.tail(request(Position::ResumeToken(resume_token.clone()), printed)).await?.into_inner();
            }
            replies.message().await
        };
        let reply = tokio::select! {
            biased;
            () = signals.next() => break Ok(()),
            reply = tokio::time::timeout(REPLY_TIMEOUT, next) => reply,
        };
        match reply {
            Ok(Ok(Some(reply))) => {
                output::record(print(&reply.records));
                match output::check_output() {
                    Ok(()) => {}
                    // Do not print a resume token, because the program reading the pipe may have exited without reading
                    // all records.
                    Err(error @ ServerError::OutputClosed) => return Err(error),
                    Err(error) => break Err(error),
                }
                printed += reply.records.len() as u64;
                resume_token = reply.resume_token;
                call_again = reply.call_again && options.limit != Some(printed);
            }
            Ok(Ok(None)) if options.limit == Some(printed) => break Ok(()),
            Ok(Ok(None)) => {
                eprintln!("the stream has ended: it was disabled, or its table was deleted");
                return Ok(());
            }
            Ok(Err(status)) => break Err(call_failed(status)),
            Err(_) => break Err(ServerError::Administration("the node stopped responding".to_owned())),
        }
    };
    if !resume_token.is_empty() {
        eprintln!("resume with --from {resume_token}");
    }
    outcome
}

fn print(records: &[StreamRecord]) -> io::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    let is_terminal = io::stdout().is_terminal();
    for record in records {
        if is_terminal {
            // JSON allows unescaped DEL and C1 control characters, which some terminals interpret.
            out.write_all(output::escape_controls(&String::from_utf8_lossy(&record.json)).as_bytes())?;
        } else {
            out.write_all(&record.json)?;
        }
        out.write_all(b"\n")?;
    }
    out.flush()
}
