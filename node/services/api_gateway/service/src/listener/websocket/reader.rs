//! Assembles a client's frames into messages.

use super::{Close, Reader, Sender};
use crate::listener::Reservation;
use bytes::Bytes;
use std::io::Cursor;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio_tungstenite::tungstenite::protocol::frame::{
    FrameHeader,
    coding::{CloseCode, Control, Data, OpCode},
};

const CONTROL_BYTES_MAX: usize = 125;

fn protocol_error() -> Close {
    Close::new(1002, "Protocol error")
}

fn over_budget() -> Close {
    Close::new(1013, "Try again later")
}

fn text(bytes: &[u8]) -> Result<&str, Close> {
    str::from_utf8(bytes).map_err(|_| Close::new(1007, "The text is not UTF-8"))
}

/// Reads one text message, or returns `None` after a ping or pong between messages.
pub(super) async fn read_message(input: &mut Reader, sender: &Sender) -> Result<Option<Bytes>, Close> {
    let (mut message, mut expected) = (Vec::new(), Data::Text);
    let mut memory = sender.budget.reserve(0).ok_or_else(over_budget)?;
    loop {
        // Tokio counts only the reads of the socket, and each of them can hold hundreds of frames.
        tokio::task::consume_budget().await;
        let (header, length) = read_header(input).await?;
        let mask = header.mask.filter(|_| !(header.rsv1 || header.rsv2 || header.rsv3)).ok_or_else(protocol_error)?;
        match header.opcode {
            OpCode::Control(control) if header.is_final && length <= CONTROL_BYTES_MAX => {
                let mut payload = Vec::new();
                read_payload(input, (length, mask), &mut payload, &mut memory).await?;
                match control {
                    Control::Close => return Err(parse_close(&payload)?),
                    // A client whose queue is full is not reading, so it does not miss the pong.
                    Control::Ping => _ = sender.send_frame(OpCode::Control(Control::Pong), &payload),
                    Control::Pong => {}
                    Control::Reserved(_) => return Err(protocol_error()),
                }
                if expected == Data::Text {
                    return Ok(None);
                }
            }
            OpCode::Data(Data::Binary) => return Err(Close::new(1003, "Binary is not supported")),
            OpCode::Data(data) if data == expected => {
                if length > sender.limits.frame_bytes_max.min(sender.limits.message_bytes_max - message.len()) {
                    return Err(Close::new(1009, "Message too big"));
                }
                read_payload(input, (length, mask), &mut message, &mut memory).await?;
                if header.is_final {
                    text(&message)?;
                    drop(memory);
                    return sender.budget.track(message.into_boxed_slice().into()).map(Some).map_err(|_| over_budget());
                }
                expected = Data::Continue;
            }
            _ => return Err(protocol_error()),
        }
    }
}

async fn read_header(input: &mut Reader) -> Result<(FrameHeader, usize), Close> {
    let mut bytes = Vec::new();
    loop {
        bytes.push(input.read_u8().await?);
        if let Some((header, length)) = FrameHeader::parse(&mut Cursor::new(&bytes)).map_err(|_| protocol_error())? {
            return Ok((header, usize::try_from(length).unwrap_or(usize::MAX)));
        }
    }
}

/// Appends an unmasked payload to `output`. Memory is reserved as data arrives, never by the declared length.
async fn read_payload(
    input: &mut Reader,
    (mut remaining, mask): (usize, [u8; 4]),
    output: &mut Vec<u8>,
    memory: &mut Reservation,
) -> Result<(), Close> {
    let start = output.len();
    while remaining > 0 {
        let available = input.fill_buf().await?;
        let count = available.len().min(remaining);
        if count == 0 {
            return Err(Close::abnormal());
        }
        if !memory.grow_buffer(output, count) {
            return Err(over_budget());
        }
        output.extend_from_slice(&available[..count]);
        input.consume(count);
        remaining -= count;
    }
    output[start..].iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
    Ok(())
}

fn parse_close(payload: &[u8]) -> Result<Close, Close> {
    match payload.split_first_chunk().map(|(code, reason)| (u16::from_be_bytes(*code), reason)) {
        Some((code, reason)) if CloseCode::from(code).is_allowed() => Ok(Close::new(code, text(reason)?)),
        None if payload.is_empty() => Ok(Close::new(1005, "")),
        _ => Err(protocol_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listener::{Budget, websocket::SocketLimits};
    use proptest::{collection::vec, prelude::*, sample::Index};
    use stator_environment::Environment;
    use std::time::Duration;

    async fn read(frames: &'static [u8]) -> Result<Option<Bytes>, u16> {
        let (idle_timeout, duration_max) = (Duration::MAX, Duration::MAX);
        let limits = SocketLimits { frame_bytes_max: 2, message_bytes_max: 3, idle_timeout, duration_max };
        let sender = Sender::new(Environment::system(), Budget::new(0, Default::default()), limits);
        read_message(&mut Reader::new(Box::new(frames)), &sender).await.map_err(|close| close.code)
    }

    #[tokio::test]
    async fn read_message_unmasks_and_joins_fragments_around_a_ping() {
        assert_eq!(read(b"\x01\x82 \0\0\0Ab\x89\x80\0\0\0\0\x80\x81 \0\0\0C").await, Ok(Some("abc".into())));
    }

    #[tokio::test]
    async fn read_message_with_an_invalid_frame_returns_its_close_code() {
        assert_eq!(read(b"\x81\x01a").await, Err(1002), "unmasked");
        assert_eq!(read(b"\x80\x80\0\0\0\0").await, Err(1002), "continuation without a start");
        assert_eq!(read(b"\x88\x82\0\0\0\0\x03\xee").await, Err(1002), "reserved close code");
        assert_eq!(read(b"\x81\x82\0\0\0\0a").await, Err(1006), "truncated");
        assert_eq!(read(b"\x81\x81\0\0\0\0\xff").await, Err(1007), "not UTF-8");
        assert_eq!(read(b"\x01\x82\0\0\0\0ab\x80\x82\0\0\0\0").await, Err(1009), "long message");
    }

    #[tokio::test]
    async fn read_message_with_many_buffered_frames_yields_to_other_tasks() {
        let frames = [b"\x01\x80\0\0\0\0".to_vec(), b"\x00\x80\0\0\0\0".repeat(1_000)].concat();
        assert_eq!(futures::FutureExt::now_or_never(read(frames.leak())), None);
    }

    const MESSAGE_BYTES_MAX: usize = 1_024;

    /// Reads `bytes` in pieces of `read_bytes`, and returns the messages and the close code.
    fn read_all(bytes: Vec<u8>, read_bytes: usize) -> (Vec<Bytes>, u16) {
        let limits = SocketLimits {
            frame_bytes_max: MESSAGE_BYTES_MAX,
            message_bytes_max: MESSAGE_BYTES_MAX,
            idle_timeout: Duration::MAX,
            duration_max: Duration::MAX,
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let sender = Sender::new(Environment::system(), Budget::new(0, Default::default()), limits);
            let mut input = Reader::with_capacity(read_bytes, Box::new(Cursor::new(bytes)));
            let mut messages = Vec::new();
            loop {
                match read_message(&mut input, &sender).await {
                    Ok(message) => messages.extend(message),
                    Err(close) => return (messages, close.code),
                }
            }
        })
    }

    fn frame(first_byte: u8, mask: [u8; 4], payload: &[u8]) -> Vec<u8> {
        let mut bytes = match u16::try_from(payload.len()).unwrap().to_be_bytes() {
            [0, length @ 0..126] => vec![first_byte, 0x80 | length],
            [high, low] => vec![first_byte, 0xfe, high, low],
        };
        bytes.extend(mask);
        bytes.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        bytes
    }

    /// Mixes random bytes with frames, because random bytes alone rarely pass the checks of the first header.
    fn arbitrary_input() -> impl Strategy<Value = Vec<u8>> {
        let first_byte = proptest::sample::select(vec![0x00_u8, 0x01, 0x80, 0x81, 0x88, 0x89, 0x8a]);
        let payload = prop_oneof![vec(any::<u8>(), 0..8), vec(0..128_u8, 0..MESSAGE_BYTES_MAX)];
        let framed = (first_byte, payload).prop_map(|(first, payload): (u8, Vec<u8>)| frame(first, [1; 4], &payload));
        vec(prop_oneof![1 => vec(any::<u8>(), 0..32), 3 => framed], 0..8).prop_map(|parts: Vec<Vec<u8>>| parts.concat())
    }

    proptest! {
        #[test]
        fn read_message_with_arbitrary_bytes_never_panics(bytes in arbitrary_input(), read_bytes in 1..64_usize) {
            for message in read_all(bytes, read_bytes).0 {
                prop_assert!(message.len() <= MESSAGE_BYTES_MAX && text(&message).is_ok());
            }
        }

        #[test]
        fn read_message_with_any_fragmentation_returns_the_message(
            characters in vec(any::<char>(), 0..MESSAGE_BYTES_MAX / 4),
            fragments in vec(any::<(Index, [u8; 4], bool)>(), 0..8),
            last_mask in any::<[u8; 4]>(),
            read_bytes in 1..512_usize,
        ) {
            let message = Bytes::from(String::from_iter(characters));
            let (mut rest, mut bytes, mut opcode) = (message.clone(), Vec::<u8>::new(), 1);
            for (length, mask, has_ping) in fragments {
                let length = length.index(rest.len() + 1);
                bytes.extend(frame(opcode, mask, &rest.split_to(length)));
                if has_ping {
                    bytes.extend(frame(0x89, mask, b"ping"));
                }
                opcode = 0;
            }
            bytes.extend(frame(0x80 | opcode, last_mask, &rest));
            prop_assert_eq!(read_all(bytes, read_bytes), (vec![message], 1006));
        }
    }
}
