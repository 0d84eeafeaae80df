use super::*;

/// Format version 1 of the `Street` test record.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct OldStreet {
    name: String,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Street {
    name: String,
    is_closed: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Town {
    #[serde(with = "versioned")]
    street: Street,
    people: u64,
}

first_version!(1, OldStreet => "street", Town => "town");

impl Record for Street {
    const NAME: &'static str = "street";
    const VERSION: u8 = 2;
    type Former = OldStreet;

    fn from_former(OldStreet { name }: OldStreet) -> Street {
        Street { name, is_closed: false }
    }

    fn to_former(&self) -> Option<OldStreet> {
        (!self.is_closed).then(|| OldStreet { name: self.name.clone() })
    }
}

fn street(is_closed: bool) -> Street {
    Street { name: "Elm".to_owned(), is_closed }
}

#[test]
fn encode_uses_oldest_version_that_can_represent_the_record() {
    let (open, closed) = (encode(&street(false), 9), encode(&street(true), 9));
    assert_eq!((open[0], closed[0]), (1, 2));
    assert_eq!(
        decode::<OldStreet>(&open),
        Ok(OldStreet { name: "Elm".to_owned() }),
        "the previous release must be able to decode the record"
    );
    assert_eq!(decode(&open), Ok(street(false)));
    assert_eq!(decode(&closed), Ok(street(true)));
    assert_eq!(decode::<OldStreet>(&closed), Err(FormatError::UnknownVersion { record_name: "street", version: 2 }));
}

#[test]
fn nested_record_can_change_its_format_version_while_the_outer_record_keeps_its_own() {
    for is_closed in [false, true] {
        let town = Town { street: street(is_closed), people: 300 };
        let bytes = encode(&town, 9);
        assert_eq!(bytes[..2], [1, 1 + u8::from(is_closed)]);
        assert_eq!(decode(&bytes), Ok(town));
    }
    let mut newer = encode(&Town { street: street(true), people: 300 }, 9);
    newer[1] = 3;
    assert!(matches!(decode::<Town>(&newer), Err(FormatError::Damaged { record_name: "town", .. })));
}

#[test]
fn decoding_empty_input_unknown_version_or_trailing_bytes_fails() {
    assert!(matches!(decode::<Street>(&[]), Err(FormatError::Damaged { .. })));
    assert_eq!(decode::<Street>(&[0, 1]), Err(FormatError::UnknownVersion { record_name: "street", version: 0 }));
    let mut longer = encode(&street(true), 9);
    longer.push(0);
    assert!(matches!(decode::<Street>(&longer), Err(FormatError::Damaged { .. })));
}
