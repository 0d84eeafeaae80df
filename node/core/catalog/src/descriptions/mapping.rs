//! The types of Lambda's event source mappings that partitions need, because partitions store each mapping's read
//! position. The mappings themselves are in the catalog state that the Lambda service owns.

use serde::{Deserialize, Serialize};
use stator_item::Uuid;
use std::{fmt, str::FromStr};

/// The id of an event source mapping (the API's `UUID`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct MappingId(pub u128);

/// The error for a string that is not a valid UUID.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a UUID")]
pub struct MappingIdError;

impl MappingId {
    /// Builds a version 4 UUID (RFC 9562) from the given random bits.
    pub fn of_random(bits: u128) -> MappingId {
        MappingId(Uuid::random(bits).0)
    }
}

impl fmt::Display for MappingId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Uuid(self.0).fmt(f)
    }
}

impl FromStr for MappingId {
    type Err = MappingIdError;

    fn from_str(text: &str) -> Result<MappingId, MappingIdError> {
        Uuid::parse(text).map(|id| MappingId(id.0)).ok_or(MappingIdError)
    }
}

/// The `StartingPosition` of an event source mapping. DynamoDB streams do not support AT_TIMESTAMP (Lambda Developer
/// Guide, "Parameters for DynamoDB").
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StartingPosition {
    /// Start at the oldest record in the stream.
    TrimHorizon,
    /// Start after the newest record in the stream.
    Latest,
}

impl StartingPosition {
    /// Returns the starting position's name in the Lambda API.
    pub fn name(self) -> &'static str {
        match self {
            StartingPosition::TrimHorizon => "TRIM_HORIZON",
            StartingPosition::Latest => "LATEST",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn mapping_id_is_a_v4_uuid_and_round_trips_through_text(bits in any::<u128>()) {
            let id = MappingId::of_random(bits);
            let text = id.to_string();
            prop_assert_eq!(text.len(), 36);
            prop_assert_eq!(&text[14..15], "4");
            prop_assert!("89ab".contains(&text[19..20]));
            prop_assert_eq!(text.parse(), Ok(id));
            prop_assert_eq!(text.to_uppercase().parse(), Ok(id));
        }

        #[test]
        fn mapping_id_parses_only_from_well_formed_uuid(text in "[0-9a-f-]{0,40}") {
            if let Ok(id) = text.parse::<MappingId>() {
                prop_assert_eq!(id.to_string(), text);
            }
        }
    }
}
