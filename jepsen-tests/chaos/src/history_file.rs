//! Stores a history as JSON lines. It is streamed to disk during the run, and can be read back even if the run was
//! killed.

use serde::Serialize;
use stator_workloads::history::{Event, Line, events_of};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Write},
    path::Path,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Interval between flushes. If the harness is killed, only the lines since the last flush are lost.
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);

/// Writes history lines from many clients. A write error is only reported by `close`, so that it does not abort the
/// run.
pub struct HistoryFile {
    state: Mutex<State>,
}

struct State {
    file: BufWriter<File>,
    flushed: Instant,
    error: Option<io::Error>,
}

impl HistoryFile {
    pub fn create(path: &Path) -> io::Result<HistoryFile> {
        let state = State { file: BufWriter::new(File::create(path)?), flushed: Instant::now(), error: None };
        Ok(HistoryFile { state: Mutex::new(state) })
    }

    pub fn write(&self, line: &Line) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let is_due = now - state.flushed >= FLUSH_INTERVAL;
        let mut written = put(&mut state.file, line);
        if is_due {
            written = written.and_then(|()| state.file.flush());
            state.flushed = now;
        }
        if let Err(error) = written {
            state.error.get_or_insert(error);
        }
    }

    /// Flushes the buffered lines. Returns an error if the flush or any earlier write failed.
    pub fn close(&self) -> io::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.file.flush()?;
        state.error.take().map_or(Ok(()), Err)
    }
}

fn put(file: &mut impl Write, line: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *file, line)?;
    file.write_all(b"\n")
}

/// The contents of a history file.
#[derive(Debug, Default)]
pub struct LoadedHistory {
    pub events: Vec<Event>,
    /// Number of lines that could not be parsed, such as the last line of a killed run.
    pub malformed_lines: u64,
}

/// Reads a history file, which may be truncated.
pub fn read(path: &Path) -> io::Result<LoadedHistory> {
    let mut malformed_lines = 0;
    let mut lines = Vec::new();
    for line in BufReader::new(File::open(path)?).split(b'\n') {
        let line = line?;
        match serde_json::from_slice::<Line>(&line) {
            Ok(line) => lines.push(line),
            Err(_) if line.is_empty() => {}
            Err(_) => malformed_lines += 1,
        }
    }
    Ok(LoadedHistory { events: events_of(lines), malformed_lines })
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_workloads::{
        client::{Answer, Operation},
        history::History,
    };
    use std::{fs, sync::Arc};

    fn operation() -> Operation {
        Operation::DescribeTable { table: "t".to_owned() }
    }

    #[test]
    fn history_is_read_back_from_complete_and_truncated_files() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let path = directory.path().join("history.jsonl");
        let file = Arc::new(HistoryFile::create(&path).expect("writable"));
        let listener = file.clone();
        let history = History::with_listener(move |line| listener.write(line));
        let first = history.begin(1, 0, 10, operation());
        history.begin(2, 0, 20, operation());
        history.end(first, 30, 0, Ok(Answer::NoSuchTable));
        file.close().expect("writable");
        let whole = read(&path).expect("readable");
        assert_eq!((whole.events, whole.malformed_lines), (history.events(), 0));

        let bytes = fs::read(&path).expect("readable");
        fs::write(&path, &bytes[..bytes.len() - 9]).expect("writable");
        let truncated = read(&path).expect("readable");
        assert_eq!((truncated.events.len(), truncated.malformed_lines), (2, 1));
        assert!(
            truncated.events.iter().all(|event| event.outcome.is_none()),
            "the outcome should be lost with the truncated line"
        );
    }
}
