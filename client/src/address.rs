//! The address at which a node listens for DynamoDB requests.

use crate::Error;
use std::{fmt, sync::Arc};

/// `host:port` of a node's DynamoDB port, reached over plain HTTP. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Address(Arc<str>);

impl Address {
    /// Parses `host:port` or `http://host:port`, with an optional trailing slash.
    pub fn parse(text: &str) -> Result<Address, Error> {
        let refused = |reason| Error::Address { text: text.to_owned(), reason };
        let rest = match text.trim().split_once("://") {
            None => text.trim(),
            Some(("http", rest)) => rest,
            Some(_) => return Err(refused("only http:// is supported")),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) =
            rest.rsplit_once(':').ok_or_else(|| refused("the port is missing (example: 127.0.0.1:8000)"))?;
        if host.is_empty() || !host.bytes().all(|byte| byte.is_ascii_graphic() && !b"/@?#".contains(&byte)) {
            return Err(refused("the host is missing or invalid"));
        }
        match port.parse::<u16>() {
            Ok(port) if port != 0 => Ok(Address(rest.into())),
            _ => Err(refused("the port must be a number from 1 to 65535")),
        }
    }

    /// Returns `host:port`, without a scheme.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_accepts_host_and_port_and_rejects_other_forms() {
        for (text, address) in [
            ("127.0.0.1:8000", Some("127.0.0.1:8000")),
            (" http://localhost:8000/ ", Some("localhost:8000")),
            ("http://[::1]:8000", Some("[::1]:8000")),
            ("https://localhost:8000", None),
            ("localhost", None),
            (":8000", None),
            ("localhost:0", None),
            ("localhost:65536", None),
            ("http://user@localhost:80", None),
            ("http://localhost:8000/path", None),
            ("local\r\nhost:8000", None),
            ("", None),
        ] {
            assert_eq!(Address::parse(text).ok().as_ref().map(Address::as_str), address, "{text}");
        }
    }
}
