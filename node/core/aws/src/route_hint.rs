//! Stator's `x-stator-route` header, from which a client learns the nodes of a partition. See `docs/design/routing.md`.
//!
//! A client opts in by sending the header with any value. In a reply it looks like this:
//!
//! ```text
//! x-stator-route: first=4000000000000000; last=7fffffffffffffff; key=pk; nodes=10.0.0.2:8000,10.0.0.3:8000
//! ```

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use stator_item::Token;
use std::{fmt, ops::RangeInclusive};

/// The header's name, in requests and in replies.
pub const ROUTE_HEADER: &str = "x-stator-route";
/// Maximum number of nodes that are read from a hint. Further nodes are ignored.
pub const NODES_MAX: usize = 8;
/// DynamoDB allows 255 characters in the name of a key attribute, and a character has at most four bytes.
const KEY_BYTES_MAX: usize = 255 * 4;

/// The nodes that serve one partition without forwarding. [`Display`](fmt::Display) writes the header's value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteHint {
    /// The partition's tokens. Never empty.
    pub tokens: RangeInclusive<Token>,
    /// The name of the table's partition key attribute.
    pub key: String,
    /// Client addresses as `host:port`: first the leader, then the followers that serve eventually consistent reads.
    /// Empty if several partitions share the tokens.
    pub nodes: Vec<String>,
}

impl RouteHint {
    /// Parses the header's value. Returns `None` if a field is missing or invalid. Unknown fields are ignored, so that
    /// later versions can add some.
    pub fn parse(text: &str) -> Option<RouteHint> {
        let field = |name: &str| text.split(';').find_map(|field| field.trim().strip_prefix(name)?.strip_prefix('='));
        let token = |name: &str| u64::from_str_radix(field(name)?, 16).ok().map(Token);
        let tokens = token("first")?..=token("last")?;
        let key = percent_decode_str(field("key")?).decode_utf8().ok()?.into_owned();
        let nodes: Vec<String> =
            field("nodes")?.split_terminator(',').take(NODES_MAX).map(|node| node.trim().into()).collect();
        let is_valid =
            !tokens.is_empty() && (1..=KEY_BYTES_MAX).contains(&key.len()) && nodes.iter().all(|node| !node.is_empty());
        is_valid.then_some(RouteHint { tokens, key, nodes })
    }
}

impl fmt::Display for RouteHint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.tokens.start().0, self.tokens.end().0);
        let key = utf8_percent_encode(&self.key, NON_ALPHANUMERIC);
        write!(f, "first={first:016x}; last={last:016x}; key={key}; nodes={}", self.nodes.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parse_ignores_unknown_fields_and_rejects_invalid_ones() {
        let hint = RouteHint { tokens: Token(1)..=Token(255), key: "a b".into(), nodes: vec!["[::1]:80".into()] };
        assert_eq!(RouteHint::parse("keys=x; nodes=[::1]:80;key=a%20b; last=ff; first=1; more"), Some(hint));
        for text in [
            "",
            "first=2; last=1; key=k; nodes=a:1",
            "first=0; last=10000000000000000; key=k; nodes=a:1",
            "first=0; last=1; key=; nodes=a:1",
            "first=0; last=1; key=%ff; nodes=a:1",
            "first=0; last=1; key=k; nodes=,",
            "first=0; last=1; key=k",
        ] {
            assert_eq!(RouteHint::parse(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn hint_with_any_key_name_is_printable_ascii_and_parses_back(
            one in any::<u64>(),
            other in any::<u64>(),
            key in "(?s).{1,255}",
            nodes in prop::collection::vec("[a-z0-9.]{1,20}:[0-9]{1,5}", 1..=NODES_MAX),
        ) {
            let hint = RouteHint { tokens: Token(one.min(other))..=Token(one.max(other)), key, nodes };
            let text = hint.to_string();
            prop_assert!(text.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
            prop_assert_eq!(RouteHint::parse(&text), Some(hint));
        }

        #[test]
        fn parse_of_arbitrary_fields_returns_only_valid_hints(
            text in "first=[0-9a-g]{0,17}; last=[0-9a-g]{0,17}; key=[%0-9a-fé;]{0,6}; nodes=(a:1,){0,12}.{0,4}",
        ) {
            if let Some(hint) = RouteHint::parse(&text) {
                prop_assert!(!hint.tokens.is_empty() && !hint.key.is_empty());
                prop_assert!(hint.nodes.len() <= NODES_MAX && !hint.nodes.contains(&String::new()));
            }
        }
    }
}
