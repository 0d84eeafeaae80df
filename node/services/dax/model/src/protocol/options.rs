//! Decodes the optional parameters of a DAX request, which arrive as a map from option ids to values.

use crate::protocol::{
    cbor::{Head, Reader, WireError},
    expression::{read_condition, read_projection, read_update},
};
use bytes::Bytes;
use stator_expression::{Condition, Kind, Projection, Update};

/// The value of a DAX option that corresponds to a scalar request field in DynamoDB's API.
#[derive(Clone, PartialEq, Debug)]
pub enum Setting {
    /// A boolean, such as `ConsistentRead`.
    Flag(bool),
    /// An integer, such as `Limit`.
    Number(i64),
    /// A string or an enum value, such as `IndexName` or `Select`.
    Text(String),
}

/// The optional parameters of a request, that is, everything except its table, keys and item.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Options {
    /// The scalar options, each with its field name in DynamoDB's API.
    pub settings: Vec<(&'static str, Setting)>,
    /// The decoded `ProjectionExpression`.
    pub projection: Option<Projection>,
    /// The decoded `ConditionExpression`.
    pub condition: Option<Condition>,
    /// The decoded `FilterExpression`.
    pub filter: Option<Condition>,
    /// The decoded `UpdateExpression`.
    pub update: Option<Update>,
    /// The `ExclusiveStartKey`, as the previous page returned it: an encoded key, or an attribute map when reading an
    /// index.
    pub start_key: Option<Bytes>,
}

const CONDITION: u64 = 4;

/// The encoding of a scalar option's value.
enum OptionType {
    Flag,
    Number,
    Text,
    /// An enum, encoded as an index into these names.
    Enum(&'static [&'static str]),
}

/// Returns the DynamoDB request field name and the type of a scalar option, or `None` for any other option id.
fn member(option: u64) -> Option<(&'static str, OptionType)> {
    Some(match option {
        2 => ("ConsistentRead", OptionType::Flag),
        3 => ("ReturnConsumedCapacity", OptionType::Enum(&["NONE", "TOTAL", "INDEXES"])),
        6 => ("ReturnItemCollectionMetrics", OptionType::Enum(&["NONE", "SIZE"])),
        7 => ("ReturnValues", OptionType::Enum(&["", "NONE", "ALL_OLD", "UPDATED_OLD", "ALL_NEW", "UPDATED_NEW"])),
        11 => ("IndexName", OptionType::Text),
        13 => ("Limit", OptionType::Number),
        14 => ("ScanIndexForward", OptionType::Flag),
        15 => {
            let names = &["", "ALL_ATTRIBUTES", "ALL_PROJECTED_ATTRIBUTES", "COUNT", "SPECIFIC_ATTRIBUTES"];
            ("Select", OptionType::Enum(names))
        }
        16 => ("Segment", OptionType::Number),
        17 => ("TotalSegments", OptionType::Number),
        19 => ("ClientRequestToken", OptionType::Text),
        _ => return None,
    })
}

/// Decodes the options map, which is the last argument of a request.
pub(crate) fn read_options(bytes: &[u8]) -> Result<Options, WireError> {
    let mut reader = Reader::new(bytes);
    let (mut options, mut has_condition) = (Options::default(), false);
    let mut pairs = match reader.head()? {
        Head::Null => Some(0),
        Head::Map(pairs) => pairs,
        _ => return Err(WireError::Unexpected("the request options are not a map")),
    };
    while pairs != Some(0) {
        pairs = pairs.map(|pairs| pairs - 1);
        match reader.head()? {
            Head::Break if pairs.is_none() => break,
            Head::Unsigned(option) => {
                has_condition |= option == CONDITION;
                options.read(option, &mut reader)?;
            }
            _ => return Err(WireError::Unexpected("an option id is not an unsigned integer")),
        }
    }
    reader.end()?;
    if has_condition && options.condition.is_none() {
        return Err(WireError::Unexpected("a condition was sent as text only, without its syntax tree"));
    }
    Ok(options)
}

impl Options {
    fn read(&mut self, option: u64, reader: &mut Reader<'_>) -> Result<(), WireError> {
        if let Some((name, option_type)) = member(option) {
            let setting = option_type.read(reader)?;
            self.settings.push((name, setting));
            return Ok(());
        }
        match option {
            0 => self.projection = Some(read_projection(&reader.bytes()?)?),
            CONDITION => {
                let bytes = reader.bytes()?;
                // The Python DAX client sends this expression twice: first as text, then as a syntax tree.
                if is_tree(&bytes) {
                    self.condition = Some(read_condition(&bytes, Kind::Condition)?);
                }
            }
            8 => self.update = Some(read_update(&reader.bytes()?)?),
            9 => self.start_key = Some(reader.bytes()?),
            10 => self.filter = Some(read_condition(&reader.bytes()?, Kind::Filter)?),
            // Skip other options, such as placeholder names and values, which the syntax trees already contain.
            _ => reader.skip()?,
        }
        Ok(())
    }
}

/// Returns whether `bytes` holds a syntax tree (a CBOR array) rather than expression text. Text never starts with the
/// byte of an array head.
fn is_tree(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| first >> 5 == 4)
}

impl OptionType {
    fn read(&self, reader: &mut Reader<'_>) -> Result<Setting, WireError> {
        if matches!(self, OptionType::Text) {
            return reader.name().map(|text| Setting::Text(text.to_owned()));
        }
        let number = match reader.head()? {
            Head::False => 0,
            Head::True => 1,
            Head::Unsigned(number) => i64::try_from(number).unwrap_or(i64::MAX),
            Head::Negative(magnitude) => i64::try_from(magnitude).map_or(i64::MIN, |magnitude| -1 - magnitude),
            _ => return Err(WireError::Unexpected("an option value is neither an integer nor a boolean")),
        };
        Ok(match self {
            OptionType::Flag => Setting::Flag(number != 0),
            OptionType::Enum(names) => {
                let name = usize::try_from(number).ok().and_then(|number| names.get(number));
                // Pass an unknown enum index on as text, so that the validation error shows the value.
                Setting::Text(name.map_or_else(|| number.to_string(), |name| (*name).to_owned()))
            }
            OptionType::Number | OptionType::Text => Setting::Number(number),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_ids_are_mapped_to_dynamodb_request_field_names() {
        let options = read_options(b"\xbf\x02\x01\x03\x02\x0b\x43abc\x0d\x20\x0f\x18\x63\xff").expect("options");
        let text = |text: &str| Setting::Text(text.to_owned());
        let expected = [
            ("ConsistentRead", Setting::Flag(true)),
            ("ReturnConsumedCapacity", text("INDEXES")),
            ("IndexName", text("abc")),
            ("Limit", Setting::Number(-1)),
            ("Select", text("99")),
        ];
        assert_eq!(options.settings, expected);
        assert_eq!(read_options(b"\xf6"), Ok(Options::default()));
        for bytes in [&b"\xbf\x02\x01"[..], b"\xbf\x60\x01\xff", b"\x01", b"\xf6\x00", b"\xa1\x0d\x60", b"\xa1\x02\xff"]
        {
            assert!(read_options(bytes).is_err(), "{bytes:02x?}");
        }
    }

    #[test]
    fn condition_is_read_from_its_syntax_tree_and_rejected_if_sent_only_as_text() {
        let tree = b"\x83\x01\x82\x0c\x82\x12\x62pk\x80";
        let bytes = [b"\xbf\x04\x58\x18attribute_not_exists(pk)\x04\x4a", &tree[..], b"\xff"].concat();
        let options = read_options(&bytes).expect("options");
        assert_eq!(
            options.condition,
            Some(read_condition(tree, Kind::Condition).expect("the condition should be valid"))
        );
        // A condition without a syntax tree must be rejected, or the write would run unconditionally.
        assert!(read_options(b"\xbf\x04\x41a\xff").is_err());
    }
}
