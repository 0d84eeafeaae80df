//! The messages between the server and a child: one line of JSON each. Both processes run the same binary, so the
//! format has no version.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stator_step_functions_model::expressions::{
    MAX_BYTES,
    jsonata::{BINDING_BYTES_MAX, Failure},
};
use std::{
    io::{self, BufRead, Read, Write},
    time::Duration,
};

/// The argument that makes the binary act as a child.
pub const WORKER_ARGUMENT: &str = "jsonata-worker";
/// AWS's limit for one expression. Here it applies to all expressions of a field together, and to processor time, so
/// that a busy machine fails no execution.
pub const CPU_TIME_MAX: Duration = Duration::from_secs(1);
pub const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// Leaves room for the expressions and variable names of the largest definition.
pub const REQUEST_BYTES_MAX: usize = BINDING_BYTES_MAX + (4 << 20);
/// Leaves room for the punctuation that the limit on results does not count.
pub const REPLY_BYTES_MAX: usize = 3 * MAX_BYTES;

#[derive(Serialize, Deserialize)]
pub struct Reply {
    pub outcome: Result<Vec<Value>, Failure>,
    pub cpu_time: Duration,
}

pub fn write(output: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    output.write_all(&line)?;
    output.flush()
}

/// Fails with `UnexpectedEof` if the other process has gone, and with `InvalidData` if the line is too long.
pub fn read_line(input: &mut impl BufRead, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    input.take(max_bytes as u64).read_until(b'\n', &mut line)?;
    match line.last() {
        Some(b'\n') => Ok(line),
        _ if line.len() < max_bytes => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "a message is too long")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_line_distinguishes_a_whole_line_from_a_cut_one_and_a_long_one() {
        let read = |mut input: &[u8]| read_line(&mut input, 4).map_err(|error| error.kind());
        assert_eq!(read(b"123\n4"), Ok(b"123\n".to_vec()));
        assert_eq!(read(b"12"), Err(io::ErrorKind::UnexpectedEof));
        assert_eq!(read(b"1234\n"), Err(io::ErrorKind::InvalidData));
    }
}
