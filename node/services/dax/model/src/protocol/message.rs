//! The messages that a DAX client sends on a connection: a handshake, then requests. Each message is a sequence of CBOR
//! items.

use crate::protocol::{
    cbor::{Head, Reader, WireError},
    frame::Framer,
};
use bytes::Bytes;

/// The magic string that starts the client's handshake.
const MAGIC: &str = "J7yne5G";
/// The number of CBOR items in the handshake: magic, layering, session, user agent and mode.
const HANDSHAKE_ITEMS: usize = 5;
/// The number of CBOR items that suffices for every message except TransactWriteItems.
const USUAL_ITEMS: usize = 8;
/// The constant that every request starts with.
const REQUEST: u64 = 1;

macro_rules! methods {
    ($($method:ident = $id:literal, $arguments:literal;)+) => {
        /// The operation that a DAX request invokes.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Method {
            $(#[doc = concat!("The method with the id ", stringify!($id), " on the wire.")] $method),+
        }

        impl Method {
            /// All methods, for use in metrics.
            pub const ALL: &'static [Method] = &[$(Method::$method),+];

            /// Returns the method's name for metrics and logs. It matches the DynamoDB operation name, if there is one.
            pub fn name(self) -> &'static str {
                match self {
                    $(Method::$method => stringify!($method)),+
                }
            }

            fn from_id(id: i64) -> Option<Method> {
                match id {
                    $($id => Some(Method::$method),)+
                    _ => None,
                }
            }

            /// Returns the number of arguments that the method takes.
            fn arguments(self) -> usize {
                match self {
                    $(Method::$method => $arguments),+
                }
            }
        }
    };
}

methods! {
    AuthorizeConnection = 1_489_122_155, 5;
    BatchGetItem = -697_851_100, 2;
    BatchWriteItem = 116_217_951, 2;
    DefineAttributeList = 670_678_385, 1;
    DefineAttributeListId = -1_230_579_644, 1;
    DefineKeySchema = -742_646_399, 1;
    DeleteItem = 1_013_539_361, 3;
    Endpoints = 455_855_874, 0;
    GetItem = 263_244_906, 3;
    PutItem = -2_106_490_455, 4;
    Query = -931_250_863, 3;
    Scan = -1_875_390_620, 2;
    TransactGetItems = 1_866_287_579, 4;
    TransactWriteItems = -1_160_037_738, 9;
    UpdateItem = 1_425_579_023, 3;
}

/// Incrementally finds the end of a DAX message. Each call resumes where the previous one stopped, so the total work
/// does not depend on how the input is chunked.
#[derive(Debug)]
pub struct MessageFramer {
    bytes_max: usize,
    framer: Framer,
    /// The end offset of each CBOR item that is complete so far.
    ends: Vec<usize>,
    method: Option<Method>,
}

impl MessageFramer {
    /// Creates a framer for a message of at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> MessageFramer {
        let ends = Vec::with_capacity(USUAL_ITEMS);
        MessageFramer { bytes_max, framer: Framer::new(bytes_max), ends, method: None }
    }

    /// Returns the length in bytes of the client's handshake and its user agent, or `None` if the handshake is still
    /// incomplete. `bytes` must hold everything received so far.
    pub fn handshake(&mut self, bytes: &[u8]) -> Result<Option<(usize, String)>, WireError> {
        // Check the magic string first, so that a client with another protocol is rejected without waiting for more
        // input.
        if self.scan_items(bytes, 1)? && item(bytes, &self.ends, 0)?.text()? != MAGIC {
            return Err(WireError::Unexpected("expected a DAX handshake"));
        }
        if !self.scan_items(bytes, HANDSHAKE_ITEMS)? {
            return Ok(None);
        }
        Ok(Some((self.end(), user_agent(item(bytes, &self.ends, 3)?)?)))
    }

    /// Returns the length in bytes of the request and its method, or `None` if the request is still incomplete. `bytes`
    /// must hold everything received since the start of the request.
    pub fn request(&mut self, bytes: &[u8]) -> Result<Option<(usize, Method)>, WireError> {
        if !self.scan_items(bytes, 2)? {
            return Ok(None);
        }
        let method = match self.method {
            Some(method) => method,
            None => {
                if item(bytes, &self.ends, 0)?.unsigned()? != REQUEST {
                    return Err(WireError::Unexpected("expected a request"));
                }
                *self.method.insert(read_method(item(bytes, &self.ends, 1)?)?)
            }
        };
        let is_complete = self.scan_items(bytes, 2 + method.arguments())?;
        Ok(is_complete.then(|| (self.end(), method)))
    }

    /// Scans `bytes` until `count` CBOR items are complete. Returns `false` if more input is needed.
    fn scan_items(&mut self, bytes: &[u8], count: usize) -> Result<bool, WireError> {
        while self.ends.len() < count {
            let start = self.end();
            let Some(length) = self.framer.end(bytes.get(start..).unwrap_or_default())? else { return Ok(false) };
            self.ends.push(start + length);
            self.framer = Framer::new(self.bytes_max - (start + length));
        }
        Ok(true)
    }

    fn end(&self) -> usize {
        self.ends.last().copied().unwrap_or_default()
    }

    /// Splits a complete request into its arguments.
    pub fn arguments(&self, request: &Bytes) -> Vec<Bytes> {
        let starts = self.ends.iter().skip(1);
        starts.zip(self.ends.iter().skip(2)).map(|(start, end)| request.slice(*start..*end)).collect()
    }
}

fn item<'b>(bytes: &'b [u8], ends: &[usize], index: usize) -> Result<Reader<'b>, WireError> {
    let start = index.checked_sub(1).and_then(|before| ends.get(before)).copied().unwrap_or_default();
    let end = ends.get(index).copied().unwrap_or_default();
    bytes.get(start..end).map(Reader::new).ok_or(WireError::Truncated)
}

fn read_method(mut item: Reader<'_>) -> Result<Method, WireError> {
    let id = match item.head()? {
        Head::Unsigned(id) => i64::try_from(id).ok(),
        Head::Negative(magnitude) => i64::try_from(magnitude).ok().map(|magnitude| -1 - magnitude),
        _ => None,
    };
    id.and_then(Method::from_id).ok_or(WireError::Unexpected("unknown method id"))
}

/// Returns the `UserAgent` entry of the handshake's map, ignoring other entries. Returns an empty string if there is
/// none.
fn user_agent(mut item: Reader<'_>) -> Result<String, WireError> {
    let Head::Map(Some(pairs)) = item.head()? else { return Ok(String::new()) };
    for _ in 0..pairs {
        let is_user_agent = item.name()? == "UserAgent";
        if is_user_agent {
            return item.name().map(str::to_owned);
        }
        item.skip()?;
    }
    Ok(String::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANDSHAKE: &[u8] = b"\x67J7yne5G\x00\x50................\xa1\x69UserAgent\x75DaxPythonClient-2.1.0\x00";
    /// A GetItem request for the key ("a", 1) in the table `songs`.
    const GET: &[u8] = b"\x01\x1a\x0f\xb0\xcc\x6a\x45songs\x46\x61a\xc1\x1c\x00\x00\xf6";

    #[test]
    fn handshake_yields_the_user_agent_for_any_chunking() {
        let bytes = [HANDSHAKE, GET].concat();
        let mut framer = MessageFramer::new(100);
        for prefix_len in 0..HANDSHAKE.len() {
            assert_eq!(framer.handshake(&bytes[..prefix_len]), Ok(None), "{prefix_len}");
        }
        let expected = Ok(Some((HANDSHAKE.len(), "DaxPythonClient-2.1.0".to_owned())));
        assert_eq!(framer.handshake(&bytes), expected);
        assert_eq!(MessageFramer::new(100).handshake(&bytes), expected);
        // The Go DAX client sends the handshake's session field as a text string instead of a byte string.
        let go = b"\x67J7yne5G\x00\x610\xa1\x69UserAgent\x74DaxGoV2Client-1.0.3.\x00";
        assert!(MessageFramer::new(100).handshake(go).is_ok_and(|handshake| handshake.is_some()));
        assert!(MessageFramer::new(100).handshake(b"GET / HTTP/1.1\r\n").is_err());
    }

    #[test]
    fn request_frame_ends_after_its_last_argument() {
        let bytes = [GET, GET].concat();
        let mut framer = MessageFramer::new(100);
        for prefix_len in 0..GET.len() {
            assert_eq!(framer.request(&bytes[..prefix_len]), Ok(None), "{prefix_len}");
        }
        assert_eq!(framer.request(&bytes), Ok(Some((GET.len(), Method::GetItem))));
        let arguments = framer.arguments(&Bytes::copy_from_slice(&bytes[..GET.len()]));
        assert_eq!(arguments, [&b"\x45songs"[..], b"\x46\x61a\xc1\x1c\x00\x00", b"\xf6"]);
    }

    #[test]
    fn invalid_request_is_rejected_before_all_its_bytes_have_arrived() {
        for bytes in [&b"\x02\x00"[..], b"\x01\x07", b"\x01\x60", b"\x01\x1b\xff\xff\xff\xff\xff\xff\xff\xff"] {
            assert!(matches!(MessageFramer::new(100).request(bytes), Err(WireError::Unexpected(_))), "{bytes:02x?}");
        }
        let gigabyte = b"\x01\x1a\x0f\xb0\xcc\x6a\x5a\x3b\x9a\xca\x00";
        assert!(matches!(MessageFramer::new(1_000).request(gigabyte), Err(WireError::TooLong { .. })));
    }
}
