//! The binary encoding of stored states and events.
//!
//! Numbers are LEB128, and fields follow each other in the order that [`codec!`] lists. The first byte of a row is the
//! version; a change of any list needs a new one. This is not serde because payloads are shared: each is written once
//! or is in a row of its own, and its other uses are references.

use std::{collections::BTreeMap, sync::Arc};

use crate::language::{Failure, Json};

const VERSION: u8 = 1;

/// The reason why stored bytes cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A newer release wrote the bytes.
    #[error("the execution is stored in format {0}, which this release cannot read; upgrade this node")]
    UnknownVersion(u8),
    /// The root row names a row that was not supplied.
    #[error("row {0} of the execution's state is missing")]
    MissingRow(u64),
    /// The bytes are damaged.
    #[error("the stored execution is corrupt")]
    Corrupt,
}

pub(crate) struct Writer {
    pub bytes: Vec<u8>,
    /// The row of each payload that is stored separately, by identity.
    pub rows: BTreeMap<usize, u64>,
    /// The position of each payload that was written, by identity.
    written: BTreeMap<usize, usize>,
}

impl Writer {
    pub fn new() -> Self {
        let mut bytes = Vec::with_capacity(256);
        bytes.push(VERSION);
        Self { bytes, rows: BTreeMap::new(), written: BTreeMap::new() }
    }

    fn text(&mut self, text: &str) {
        text.len().write(self);
        self.bytes.extend_from_slice(text.as_bytes());
    }
}

pub(crate) struct Reader<'a> {
    pub bytes: &'a [u8],
    /// The payloads that are stored separately, by row.
    pub rows: BTreeMap<u64, Json>,
    payloads: Vec<Json>,
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        match bytes.split_first() {
            Some((&VERSION, bytes)) => Ok(Self { bytes, rows: BTreeMap::new(), payloads: Vec::new() }),
            Some((&version, _)) => Err(DecodeError::UnknownVersion(version)),
            None => Err(DecodeError::Corrupt),
        }
    }

    /// Reads a value that must use all remaining bytes.
    pub fn read_to_end<T: Codec>(&mut self) -> Result<T, DecodeError> {
        let value = T::read(self)?;
        if self.bytes.is_empty() { Ok(value) } else { Err(DecodeError::Corrupt) }
    }

    fn text(&mut self) -> Result<&'a str, DecodeError> {
        let length = usize::read(self)?;
        let bytes = self.bytes.split_off(..length).ok_or(DecodeError::Corrupt)?;
        str::from_utf8(bytes).map_err(|_| DecodeError::Corrupt)
    }
}

pub(crate) trait Codec: Sized {
    fn write(&self, writer: &mut Writer);
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// Implements [`Codec`] for a struct from the list of its fields.
macro_rules! codec {
    ($name:ident { $($field:ident),* $(,)? }) => {
        impl $crate::language::codec::Codec for $name {
            fn write(&self, writer: &mut $crate::language::codec::Writer) {
                $($crate::language::codec::Codec::write(&self.$field, writer);)*
            }

            fn read(reader: &mut $crate::language::codec::Reader<'_>) -> Result<Self, $crate::language::DecodeError> {
                Ok(Self { $($field: $crate::language::codec::Codec::read(reader)?),* })
            }
        }
    };
}
pub(crate) use codec;

codec!(Failure { error, cause });

impl Codec for u64 {
    fn write(&self, writer: &mut Writer) {
        let mut rest = *self;
        while rest >= 0x80 {
            writer.bytes.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        writer.bytes.push(rest as u8);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = *reader.bytes.split_off_first().ok_or(DecodeError::Corrupt)?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(DecodeError::Corrupt)
    }
}

macro_rules! integer_codec {
    ($($name:ty),*) => {$(
        impl Codec for $name {
            fn write(&self, writer: &mut Writer) {
                (*self as u64).write(writer);
            }

            fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
                u64::read(reader)?.try_into().map_err(|_| DecodeError::Corrupt)
            }
        }
    )*};
}
integer_codec!(u8, u16, u32, usize);

impl Codec for bool {
    fn write(&self, writer: &mut Writer) {
        u8::from(*self).write(writer);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(u8::read(reader)? != 0)
    }
}

impl Codec for String {
    fn write(&self, writer: &mut Writer) {
        writer.text(self);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.text().map(Into::into)
    }
}

impl Codec for Arc<str> {
    fn write(&self, writer: &mut Writer) {
        writer.text(self);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.text().map(Into::into)
    }
}

impl Codec for Json {
    fn write(&self, writer: &mut Writer) {
        if let Some(&position) = writer.written.get(&self.identity()) {
            (1_u8, position).write(writer);
        } else if let Some(&row) = writer.rows.get(&self.identity()) {
            (2_u8, row).write(writer);
        } else {
            writer.written.insert(self.identity(), writer.written.len());
            0_u8.write(writer);
            writer.text(self.text());
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let payload = match u8::read(reader)? {
            0 => {
                let payload = Self::from_text(String::read(reader)?);
                reader.payloads.push(payload);
                reader.payloads.last()
            }
            1 => usize::read(reader).map(|position| reader.payloads.get(position))?,
            2 => u64::read(reader).map(|row| reader.rows.get(&row))?,
            _ => None,
        };
        payload.cloned().ok_or(DecodeError::Corrupt)
    }
}

impl<T: Codec> Codec for Option<T> {
    fn write(&self, writer: &mut Writer) {
        self.is_some().write(writer);
        if let Some(value) = self {
            value.write(writer);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        bool::read(reader)?.then(|| T::read(reader)).transpose()
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
        self.1.write(writer);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok((A::read(reader)?, B::read(reader)?))
    }
}

/// Writes `items` in the encoding of a `Vec`.
pub(crate) fn write_slice<T: Codec>(items: &[T], writer: &mut Writer) {
    items.len().write(writer);
    items.iter().for_each(|item| item.write(writer));
}

impl<T: Codec> Codec for Vec<T> {
    fn write(&self, writer: &mut Writer) {
        write_slice(self, writer);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        (0..usize::read(reader)?).map(|_| T::read(reader)).collect()
    }
}

impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn write(&self, writer: &mut Writer) {
        self.len().write(writer);
        for (key, value) in self {
            key.write(writer);
            value.write(writer);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        (0..usize::read(reader)?).map(|_| <(K, V)>::read(reader)).collect()
    }
}
