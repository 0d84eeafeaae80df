//! `stator tail TABLE`: the records of a table's stream as they come, a line of JSON each.

use super::connection::{reach, told};
use crate::{error::ServerError, settings::AnyTarget, show, shutdown::Signals};
use stator_proto::admin::{
    StreamRecord, TailRequest,
    tail_request::{Place, Start},
};
use std::{
    io::{self, BufWriter, Write},
    time::Duration,
};

/// The node says more often that it is there.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// What is asked for.
pub struct Wanted {
    pub table: String,
    /// `latest`, `beginning`, or a resume token.
    pub from: String,
    /// `None`: as many records as come.
    pub limit: Option<u64>,
}

pub async fn run(target: AnyTarget, wanted: Wanted) -> Result<(), ServerError> {
    let mut client = reach(&target).await?;
    let mut signals = Signals::listen()?;
    let place = match wanted.from.as_str() {
        "latest" => Place::Start(Start::Latest.into()),
        "beginning" => Place::Start(Start::Beginning.into()),
        token => Place::ResumeToken(token.to_owned()),
    };
    let request = |place, shown| TailRequest {
        table: wanted.table.clone(),
        place: Some(place),
        records_max: wanted.limit.map_or(0, |limit| limit.saturating_sub(shown)),
    };
    let mut replies = client.tail(request(place, 0)).await.map_err(told)?.into_inner();
    let (mut shown, mut resume_token) = (0, String::new());
    let mut call_again = false;
    let outcome = loop {
        let next = async {
            if call_again {
                replies = client.tail(request(Place::ResumeToken(resume_token.clone()), shown)).await?.into_inner();
            }
            replies.message().await
        };
        let reply = tokio::select! {
            biased;
            () = signals.next() => break Ok(()),
            reply = tokio::time::timeout(SILENCE_MAX, next) => reply,
        };
        match reply {
            Ok(Ok(Some(reply))) => {
                show::record(print(&reply.records));
                match show::check_output() {
                    Ok(()) => {}
                    // No token, because the reader may have left records unread in the pipe.
                    Err(error @ ServerError::OutputClosed) => return Err(error),
                    Err(error) => break Err(error),
                }
                shown += reply.records.len() as u64;
                resume_token = reply.resume_token;
                call_again = reply.call_again && wanted.limit != Some(shown);
            }
            Ok(Ok(None)) if wanted.limit == Some(shown) => break Ok(()),
            Ok(Ok(None)) => {
                eprintln!("the stream has ended: it was disabled, or its table deleted");
                return Ok(());
            }
            Ok(Err(status)) => break Err(told(status)),
            Err(_) => break Err(ServerError::Administration("the node does not answer any more".to_owned())),
        }
    };
    if !resume_token.is_empty() {
        eprintln!("go on with --from {resume_token}");
    }
    outcome
}

fn print(records: &[StreamRecord]) -> io::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    for record in records {
        out.write_all(&record.json)?;
        out.write_all(b"\n")?;
    }
    out.flush()
}
