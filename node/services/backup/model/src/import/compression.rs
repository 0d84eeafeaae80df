//! Streaming decompression of import files, in bounded steps.

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use std::io::{self, BufRead, Read};

/// The largest zstd window that is accepted, because the window is held in memory. Compression level 21 uses this size,
/// and levels up to 19 use 8 MB.
const WINDOW_BYTES_MAX: u64 = 64 << 20;
/// The gzip decoder is fed input in aligned blocks of this size, so that a damaged file decompresses to the same text
/// regardless of the chunk sizes in which it was received.
const STEP_BYTES: u64 = 4_096;
/// The maximum size of a zstd frame header.
const HEADER_BYTES_MAX: usize = 18;

/// The compression of an import file. A gzip or zstd file may consist of several concatenated members (frames).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Compression {
    /// The file is not compressed.
    None,
    /// The gzip format (`GZIP`).
    Gzip,
    /// The Zstandard format (`ZSTD`).
    Zstd,
}

/// Buffers the file's raw bytes that have been received but not yet consumed.
#[derive(Default)]
pub(crate) struct InputBuffer {
    bytes: Vec<u8>,
    at: usize,
    /// The number of bytes consumed since the start of the file.
    pub consumed: u64,
    pub is_ended: bool,
}

impl InputBuffer {
    pub(crate) fn push(&mut self, chunk: &[u8]) {
        self.bytes.drain(..std::mem::take(&mut self.at));
        self.bytes.extend_from_slice(chunk);
    }

    /// Returns the next `count` bytes without consuming them, or fewer at the end of the file. Fails with `WouldBlock`
    /// if more input is needed.
    fn peek(&self, count: usize) -> io::Result<&[u8]> {
        let rest = &self.bytes[self.at..];
        rest.get(..count).or(self.is_ended.then_some(rest)).ok_or(io::ErrorKind::WouldBlock.into())
    }
}

impl BufRead for InputBuffer {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.peek((STEP_BYTES - self.consumed % STEP_BYTES) as usize)
    }

    fn consume(&mut self, count: usize) {
        self.at += count;
        self.consumed += count as u64;
    }
}

impl Read for InputBuffer {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.consume(count);
        Ok(count)
    }
}

pub(crate) enum Decompressor {
    None(InputBuffer),
    Gzip(Box<MultiGzDecoder<InputBuffer>>),
    Zstd(Box<Zstd>),
}

impl Decompressor {
    pub(crate) fn new(compression: Compression) -> Decompressor {
        match compression {
            Compression::None => Decompressor::None(InputBuffer::default()),
            Compression::Gzip => Decompressor::Gzip(Box::new(MultiGzDecoder::new(InputBuffer::default()))),
            Compression::Zstd => Decompressor::Zstd(Box::default()),
        }
    }

    pub(crate) fn stored(&self) -> &InputBuffer {
        match self {
            Decompressor::None(stored) => stored,
            Decompressor::Gzip(gzip) => gzip.get_ref(),
            Decompressor::Zstd(zstd) => &zstd.stored,
        }
    }

    pub(crate) fn stored_mut(&mut self) -> &mut InputBuffer {
        match self {
            Decompressor::None(stored) => stored,
            Decompressor::Gzip(gzip) => gzip.get_mut(),
            Decompressor::Zstd(zstd) => &mut zstd.stored,
        }
    }

    /// Reads decompressed text like [`Read::read`]. Fails with `WouldBlock` if more input is needed.
    pub(crate) fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        // A zero-byte file is valid and empty, whichever compression was specified.
        if self.stored().consumed == 0 && self.stored().peek(1)?.is_empty() {
            return Ok(0);
        }
        let named = |name: &str, error: io::Error| match error.kind() {
            io::ErrorKind::WouldBlock => error,
            _ => io::Error::other(format!("The file is not in {name} format, or is damaged: {error}")),
        };
        match self {
            Decompressor::None(stored) => stored.read(out),
            Decompressor::Gzip(gzip) => gzip.read(out).map_err(|error| named("gzip", error)),
            Decompressor::Zstd(zstd) => zstd.read(out).map_err(|error| named("zstd", error)),
        }
    }
}

/// A streaming zstd decoder. It passes only complete headers and blocks (RFC 8878, section 3.1) to `ruzstd`, which
/// cannot pause in the middle of one.
#[derive(Default)]
pub(crate) struct Zstd {
    stored: InputBuffer,
    frame: FrameDecoder,
    state: ZstdState,
}

#[derive(Clone, Copy, Default)]
enum ZstdState {
    #[default]
    BetweenFrames,
    /// Inside a skippable frame, with the number of bytes left to skip.
    Skipping(usize),
    InFrame {
        has_checksum: bool,
    },
}

impl Zstd {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.state {
                ZstdState::BetweenFrames if self.stored.peek(1)?.is_empty() => return Ok(0),
                ZstdState::BetweenFrames => self.begin_frame()?,
                ZstdState::Skipping(0) => self.state = ZstdState::BetweenFrames,
                ZstdState::Skipping(left) => {
                    let count = self.stored.fill_buf()?.len().min(left);
                    if count == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    self.stored.consume(count);
                    self.state = ZstdState::Skipping(left - count);
                }
                ZstdState::InFrame { .. } if self.frame.can_collect() > 0 => return self.frame.read(out),
                ZstdState::InFrame { has_checksum } if self.frame.is_finished() => {
                    if has_checksum && self.frame.get_checksum_from_data() != self.frame.get_calculated_checksum() {
                        return Err(io::Error::other("checksum mismatch"));
                    }
                    self.state = ZstdState::BetweenFrames;
                }
                ZstdState::InFrame { has_checksum } => self.decode_block(has_checksum)?,
            }
        }
    }

    fn begin_frame(&mut self) -> io::Result<()> {
        let header = self.stored.peek(HEADER_BYTES_MAX)?;
        let (state, length) = match *header {
            [0x50..=0x5f, 0x2a, 0x4d, 0x18, a, b, c, d, ..] => {
                (ZstdState::Skipping(u32::from_le_bytes([a, b, c, d]) as usize), 8)
            }
            _ => {
                let mut rest = header;
                self.frame.set_max_window_size(WINDOW_BYTES_MAX);
                self.frame.reset(&mut rest).map_err(io::Error::other)?;
                let has_checksum = header.get(4).is_some_and(|descriptor| descriptor & 0b100 != 0);
                (ZstdState::InFrame { has_checksum }, header.len() - rest.len())
            }
        };
        self.stored.consume(length);
        self.state = state;
        Ok(())
    }

    fn decode_block(&mut self, has_checksum: bool) -> io::Result<()> {
        let &[a, b, c] = self.stored.peek(3)? else { return Err(io::ErrorKind::UnexpectedEof.into()) };
        let header = u32::from_le_bytes([a, b, c, 0]) as usize;
        let (is_last, is_one_byte_repeated) = (header & 1 == 1, header >> 1 & 3 == 1);
        let content = if is_one_byte_repeated { 1 } else { header >> 3 };
        let block = self.stored.peek(3 + content + if is_last && has_checksum { 4 } else { 0 })?;
        let length = block.len();
        self.frame.decode_blocks(block, BlockDecodingStrategy::UptoBlocks(1)).map_err(io::Error::other)?;
        self.stored.consume(length);
        Ok(())
    }
}
