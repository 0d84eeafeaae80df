//! The messages between the server and its child. A frame is a big-endian `u32` length and a postcard value. Both
//! processes run the same binary, so the format has no version.

use crate::functions::{CPU_TIME_MAX, Output, RunError};
use serde::{Deserialize, Serialize};
use std::io;

/// The argument that makes the binary act as the child.
pub const WORKER_ARGUMENT: &str = "javascript-worker";
/// The limit on the code and the event together, and on the result.
pub const PAYLOAD_BYTES_MAX: usize = 512 << 10;
/// CloudFront's limit on the log of one run. The end of an entry counts as one byte.
pub const LOG_BYTES_MAX: usize = 10 << 10;
pub const MESSAGE_BYTES_MAX: usize = 1 << 10;
const FRAME_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + 2 * LOG_BYTES_MAX;

#[derive(Serialize, Deserialize)]
pub struct Request<'a> {
    pub code: &'a [u8],
    pub event_json: &'a [u8],
    /// The time that `Date` reports.
    pub now_ms: u64,
}

pub type Reply = Result<Output, RunError>;

pub fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let body = postcard::to_stdvec(message).map_err(io::Error::other)?;
    Ok([&(body.len() as u32).to_be_bytes()[..], &body[..]].concat())
}

/// Allocates the buffer for a frame's body, unless the frame is too long.
pub fn body_buffer(length: u32) -> io::Result<Vec<u8>> {
    if length as usize > FRAME_BYTES_MAX {
        return Err(io::Error::other("a message is too long"));
    }
    Ok(vec![0; length as usize])
}

/// Decodes a reply and checks its limits again, because the child may be compromised.
pub fn decode_reply(body: &[u8]) -> io::Result<Reply> {
    let reply: Reply = postcard::from_bytes(body).map_err(io::Error::other)?;
    let is_valid = match &reply {
        Err(RunError::Function { message, .. } | RunError::Unavailable(message))
            if message.len() > MESSAGE_BYTES_MAX =>
        {
            false
        }
        Ok(Output { logs, duration, .. }) | Err(RunError::Function { logs, duration, .. }) => {
            *duration <= CPU_TIME_MAX && logs.iter().map(|entry| entry.len() + 1).sum::<usize>() <= LOG_BYTES_MAX
        }
        Err(RunError::Unavailable(_)) => true,
        Err(RunError::Throttled) => false,
    };
    if is_valid { Ok(reply) } else { Err(io::Error::other("the child process sent an invalid reply")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn reply_over_a_limit_is_refused() {
        let is_accepted = |message_bytes, entries, duration| {
            let (message, logs) = ("x".repeat(message_bytes), vec![String::new(); entries]);
            let reply: Reply = Err(RunError::Function { message, logs, duration });
            decode_reply(&encode(&reply).unwrap()[4..]).is_ok()
        };
        assert!(is_accepted(MESSAGE_BYTES_MAX, LOG_BYTES_MAX, CPU_TIME_MAX));
        assert!(!is_accepted(MESSAGE_BYTES_MAX + 1, 0, CPU_TIME_MAX));
        assert!(!is_accepted(0, LOG_BYTES_MAX + 1, CPU_TIME_MAX));
        assert!(!is_accepted(0, 0, Duration::MAX));
        assert!(body_buffer(u32::MAX).is_err());
    }
}
