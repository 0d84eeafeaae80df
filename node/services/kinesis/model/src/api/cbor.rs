//! Converts between JSON and the CBOR (RFC 8949) of `application/x-amz-cbor-1.1`, which AWS's SDKs for Java send.
//!
//! The two protocols have the same structure, except for two types. A blob is a byte string instead of base64. A
//! timestamp is tag 1 around an integer of **milliseconds**, although the RFC says seconds. In Kinesis's model, the
//! only blob is named `Data` and the name of every timestamp ends with `Timestamp`.

use base64::{Engine, engine::general_purpose::STANDARD};
use minicbor::{
    Decoder, Encoder,
    data::{IanaTag, Type},
};
use stator_aws::{Error, model::Json, render};
use std::borrow::Cow;

/// [`to_json`] returns at most this many bytes for each byte of its input, as for `false,` or `\u0000`.
pub const EXPANSION_MAX: usize = 6;
/// The deepest nesting that is accepted. Valid requests have three levels.
const DEPTH_MAX: usize = 32;

fn is_timestamp(member: &str) -> bool {
    member.ends_with("Timestamp")
}

/// Converts a request to JSON.
///
/// # Errors
/// `SerializationException` unless the body is one well-formed data item that JSON can represent.
pub fn to_json(body: &[u8]) -> Result<Vec<u8>, Error> {
    let (mut reader, mut out) = (Reader(Decoder::new(body)), Vec::with_capacity(body.len() + body.len() / 2));
    match reader.item(false, DEPTH_MAX, &mut out) {
        Some(()) if reader.0.position() == body.len() => Ok(out),
        _ => Err(Error::serialization("The request body is not valid CBOR.")),
    }
}

/// Each method returns `None` if the input is malformed.
struct Reader<'b>(Decoder<'b>);

impl<'b> Reader<'b> {
    /// Returns whether another element follows, and counts it in `left` or consumes the final break.
    fn has_next(&mut self, left: &mut Option<u64>) -> Option<bool> {
        match left {
            Some(left) => Some(left.checked_sub(1).map(|fewer| *left = fewer).is_some()),
            None if self.0.datatype().ok()? == Type::Break => self.0.skip().ok().map(|()| false),
            None => Some(true),
        }
    }

    /// Java's encoder sends long texts, such as policies, in chunks.
    fn text(&mut self) -> Option<Cow<'b, str>> {
        self.0.str_iter().ok()?.try_fold(Cow::Borrowed(""), |joined, chunk| Some(joined + chunk.ok()?))
    }

    fn item(&mut self, is_time: bool, depth_left: usize, out: &mut Vec<u8>) -> Option<()> {
        let depth_left = depth_left.checked_sub(1)?;
        match self.0.datatype().ok()? {
            Type::U8 | Type::U16 | Type::U32 | Type::U64 | Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::Int => {
                let number = i128::from(self.0.int().ok()?);
                out.extend((number < 0).then_some(b'-'));
                let write = if is_time { render::seconds } else { render::integer };
                write(number.unsigned_abs().try_into().ok()?, out);
            }
            Type::F32 | Type::F64 => {
                let number = self.0.f64().ok().filter(|number| number.is_finite())?;
                render::number(if is_time { number / 1_000.0 } else { number }, out);
            }
            Type::Bytes => write_base64(self.0.bytes().ok()?, out)?,
            Type::BytesIndef => {
                let mut joined = Vec::new();
                for chunk in self.0.bytes_iter().ok()? {
                    joined.extend_from_slice(chunk.ok()?);
                }
                write_base64(&joined, out)?;
            }
            Type::String | Type::StringIndef => render::string(&self.text()?, out),
            Type::Array | Type::ArrayIndef => {
                let (mut left, mut list) = (self.0.array().ok()?, render::List::begin(out));
                while self.has_next(&mut left)? {
                    self.item(false, depth_left, list.element())?;
                }
                list.end();
            }
            Type::Map | Type::MapIndef => {
                let (mut left, mut object) = (self.0.map().ok()?, render::Object::begin(out));
                while self.has_next(&mut left)? {
                    let key = self.text()?;
                    self.item(is_timestamp(&key), depth_left, object.member(&key))?;
                }
                object.end();
            }
            Type::Tag if self.0.tag().ok()? == IanaTag::Timestamp => self.item(is_time, depth_left, out)?,
            Type::Bool => render::flag(self.0.bool().ok()?, out),
            Type::Null => {
                self.0.null().ok()?;
                out.extend_from_slice(b"null");
            }
            _ => return None,
        }
        Some(())
    }
}

fn write_base64(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.push(b'"');
    let start = out.len();
    out.resize(start + base64::encoded_len(bytes.len(), true)?, 0);
    STANDARD.encode_slice(bytes, out.get_mut(start..)?).ok()?;
    out.push(b'"');
    Some(())
}

/// Converts a response, an error or an event to CBOR. Returns `None` unless it is JSON whose numbers are unsigned
/// integers or timestamps, like all of Kinesis's.
pub fn from_json(json: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(json.len());
    write_item("", &Json::parse(json)?, &mut Encoder::new(&mut out))?;
    Some(out)
}

fn write_item(member: &str, json: &Json<'_>, out: &mut Encoder<&mut Vec<u8>>) -> Option<()> {
    let written = match json {
        Json::Null => out.null(),
        Json::Bool(flag) => out.bool(*flag),
        Json::Number(seconds) if is_timestamp(member) => {
            out.tag(IanaTag::Timestamp).ok()?.u64((seconds.as_f64()? * 1_000.0).round() as u64)
        }
        Json::Number(number) => out.u64(number.as_u64()?),
        Json::String(text) if member == "Data" => out.bytes(&STANDARD.decode(&**text).ok()?),
        Json::String(text) => out.str(text),
        Json::Array(elements) => {
            out.array(elements.len() as u64).ok()?;
            return elements.iter().try_for_each(|element| write_item("", element, out));
        }
        Json::Object(members) => {
            out.map(members.len() as u64).ok()?;
            return members.iter().try_for_each(|(name, value)| write_item(name, value, out.str(name).ok()?));
        }
    };
    written.ok().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    fn parsed(cbor: &[u8]) -> Option<Value> {
        to_json(cbor).ok().map(|json| serde_json::from_slice(&json).unwrap())
    }

    #[test]
    fn to_json_reads_indefinite_lengths_blobs_and_millisecond_timestamps() {
        let cbor = b"\xbf\x64Data\x42\x00\xff\x69Timestamp\xc1\x1b\x00\x00\x01\x53\xe2\xd9\x36\x70\
                     \x66Policy\x7f\x62ab\x61c\xff\x61L\x9f\x01\x20\xf5\xf6\xfa\x3f\xc0\x00\x00\xff\xff";
        let seconds = 0x0153_e2d9_3670_u64 as f64 / 1_000.0;
        let expected = json!({"Data": "AP8=", "Timestamp": seconds, "Policy": "abc", "L": [1, -1, true, null, 1.5]});
        assert_eq!(parsed(cbor), Some(expected));
    }

    #[test]
    fn to_json_joins_chunked_names_texts_and_blobs_and_rejects_each_truncation() {
        let cbor = b"\xbf\x7f\x62Da\x62ta\xff\x5f\x41\x00\x41\xff\xff\x61P\x7f\x62\xc3\xa9\x60\x61c\xff\xff";
        assert_eq!(parsed(cbor), Some(json!({"Data": "AP8=", "P": "éc"})));
        assert!((0..cbor.len()).all(|end| parsed(&cbor[..end]).is_none()));
    }

    #[test]
    fn to_json_rejects_malformed_and_deeply_nested_input() {
        let huge_array = b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff";
        let malformed: [&[u8]; 9] =
            [b"", b"\xbf", b"\xa0\x00", b"\xa1\x01\x01", b"\x61\xff", b"\x7f\x41a\xff", b"\xff", b"\x1f", huge_array];
        for cbor in malformed.into_iter().chain([&[0x81; 100_000][..], &[0xc1; 100_000], b"\xfa\x7f\xc0\x00\x00"]) {
            assert_eq!(parsed(cbor), None, "{cbor:x?}");
        }
    }

    #[test]
    fn from_json_writes_a_timestamp_as_an_integer_of_milliseconds() {
        let cbor = from_json(br#"{"Data":"AP8=","XTimestamp":1.5}"#).unwrap();
        assert_eq!(cbor, b"\xa2\x64Data\x42\x00\xff\x6aXTimestamp\xc1\x19\x05\xdc");
    }

    proptest! {
        #[test]
        fn record_survives_conversion_to_cbor_and_back(
            data in any::<Vec<u8>>(), key in any::<String>(), ms in 0..1_u64 << 43, number in any::<u64>(),
        ) {
            let record = json!({"Data": STANDARD.encode(data), "Key": key, "Timestamp": ms as f64 / 1_000.0});
            let json = json!({"Records": [record], "Number": number, "Flag": false});
            prop_assert_eq!(parsed(&from_json(json.to_string().as_bytes()).unwrap()), Some(json));
        }

        #[test]
        fn to_json_returns_json_of_bounded_size_or_fails(cbor in any::<Vec<u8>>()) {
            if let Ok(json) = to_json(&cbor) {
                prop_assert!(Json::parse(&json).is_some() && json.len() <= cbor.len() * EXPANSION_MAX);
            }
        }
    }
}
