//! Types that describe the service's API model. Request bodies are validated against these descriptions.

/// A structure in the API model, such as an operation's input.
#[derive(Debug)]
pub struct Structure {
    /// The structure's name in the API model. Error messages use it as a Java class name.
    pub name: &'static str,
    /// The members, in the order in which their violations are reported.
    pub members: &'static [Member],
}

/// A member of a structure in the API model.
#[derive(Clone, Copy, Debug)]
pub struct Member {
    /// The member's JSON key, such as `TableName`.
    pub name: &'static str,
    /// Type and constraints of the member's value.
    pub shape: &'static Shape,
    /// Whether the member is required, optional or unsupported.
    pub support: Support,
}

/// Whether a request must, may or must not include a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Support {
    /// A request without the member is rejected.
    Required,
    /// The member may be absent or null.
    Optional,
    /// The member is in the API model, but Stator does not support it yet. A request that includes it is rejected.
    NotYet,
}

impl Member {
    /// Declares a member that every request must include.
    pub const fn required(name: &'static str, shape: &'static Shape) -> Member {
        Member { name, shape, support: Support::Required }
    }

    /// Declares a member that a request may omit.
    pub const fn optional(name: &'static str, shape: &'static Shape) -> Member {
        Member { name, shape, support: Support::Optional }
    }

    /// Declares a member that Stator does not support yet.
    pub const fn not_yet(name: &'static str) -> Member {
        Member { name, shape: &Shape::Anything, support: Support::NotYet }
    }
}

/// The constraint on the value of a string member.
#[derive(Debug)]
pub enum StringRule {
    /// Any string is allowed.
    Any,
    /// Minimum and maximum length, in UTF-16 code units.
    Length(usize, usize),
    /// A resource name: 3 to 255 characters from `[a-zA-Z0-9_.-]`.
    Name,
    /// A table name or a table ARN.
    TableNameOrArn,
    /// One of the listed values. List them in the order of DynamoDB's error message.
    Enum(&'static [&'static str]),
    /// Like `Enum`, but a violation is reported without the member's path and suppresses all other violations.
    EnumAlone(&'static [&'static str]),
    /// A string that matches a pattern and has a length within bounds.
    Pattern {
        /// The regular expression, used only in error messages.
        regex: &'static str,
        /// Returns whether a string matches the pattern.
        matches: fn(&str) -> bool,
        /// Minimum length, in UTF-16 code units.
        min: usize,
        /// Maximum length, in UTF-16 code units.
        max: usize,
    },
}

/// The type and constraints of a value. All bounds are inclusive.
#[derive(Debug)]
pub enum Shape {
    /// A string that satisfies the given constraint.
    String(StringRule),
    /// A 32-bit signed integer.
    Integer {
        /// Smallest allowed value, if there is a lower bound.
        min: Option<i64>,
        /// Largest allowed value, if there is an upper bound.
        max: Option<i64>,
    },
    /// A 64-bit signed integer.
    Long {
        /// Smallest allowed value, if there is a lower bound.
        min: Option<i64>,
        /// Largest allowed value, if there is an upper bound.
        max: Option<i64>,
    },
    /// Seconds since the Unix epoch, possibly with a fractional part.
    Timestamp,
    /// A floating-point number.
    Double,
    /// A JSON `true` or `false`.
    Boolean,
    /// Bytes, encoded as a base64 string.
    Binary,
    /// A JSON array whose elements all have the same shape.
    List {
        /// Shape of each element.
        of: &'static Shape,
        /// Minimum number of elements.
        min: usize,
        /// Maximum number of elements.
        max: usize,
    },
    /// A JSON object with arbitrary keys, whose values all have the same shape.
    Map {
        /// Shape of each key.
        keys: &'static Shape,
        /// Shape of each value.
        of: &'static Shape,
        /// Minimum number of entries.
        min: usize,
        /// Maximum number of entries.
        max: usize,
    },
    /// A nested structure with named members.
    Structure(&'static Structure),
    /// A DynamoDB attribute value. The reader checks only its JSON types.
    Value,
    /// Any JSON value. It is not validated.
    Anything,
}

impl Shape {
    /// A string without constraints.
    pub const TEXT: Shape = Shape::String(StringRule::Any);
    /// A table name or a table ARN.
    pub const TABLE_NAME: Shape = Shape::String(StringRule::TableNameOrArn);
    /// A resource name, such as an index name: 3 to 255 characters from `[a-zA-Z0-9_.-]`.
    pub const NAME: Shape = Shape::String(StringRule::Name);
    /// An attribute name. It has no constraints here, because the code that reads it validates it with its own error
    /// messages.
    pub const ATTRIBUTE_NAME: Shape = Shape::TEXT;
    /// A map from attribute names to attribute values: an item or a key.
    pub const ITEM: Shape = Shape::map(&Shape::ATTRIBUTE_NAME, &Shape::Value);

    /// Returns the shape of a list of any length.
    pub const fn list(of: &'static Shape) -> Shape {
        Shape::List { of, min: 0, max: usize::MAX }
    }

    /// Returns the shape of a map with any number of entries.
    pub const fn map(keys: &'static Shape, of: &'static Shape) -> Shape {
        Shape::Map { keys, of, min: 0, max: usize::MAX }
    }

    /// Returns the Java class name that DynamoDB's error message mentions when the JSON has an array instead of this
    /// shape.
    pub(super) fn class(&self) -> String {
        match self {
            Shape::String(_) => "java.lang.String".into(),
            Shape::Integer { .. } => "java.lang.Integer".into(),
            Shape::Long { .. } => "java.lang.Long".into(),
            Shape::Timestamp => "java.util.Date".into(),
            Shape::Double => "java.lang.Double".into(),
            Shape::Boolean => "java.lang.Boolean".into(),
            Shape::Binary => "java.nio.ByteBuffer".into(),
            Shape::List { of, .. } => format!("java.util.List<{}>", of.class()),
            Shape::Map { keys, of, .. } => format!("java.util.Map<{}, {}>", keys.class(), of.class()),
            Shape::Structure(structure) => format!("com.amazonaws.dynamodb.v20120810.{}", structure.name),
            Shape::Value => format!("com.amazonaws.dynamodb.v20120810.{}", ATTRIBUTE_VALUE.name),
            Shape::Anything => "java.lang.Object".into(),
        }
    }
}

/// The `AttributeValue` structure, with one member for each of the ten data types. `L` and `M` are recursive.
pub static ATTRIBUTE_VALUE: Structure = Structure {
    name: "AttributeValue",
    members: &[
        Member::optional("S", &Shape::TEXT),
        Member::optional("N", &Shape::TEXT),
        Member::optional("B", &Shape::Binary),
        Member::optional("SS", &Shape::list(&Shape::TEXT)),
        Member::optional("NS", &Shape::list(&Shape::TEXT)),
        Member::optional("BS", &Shape::list(&Shape::Binary)),
        Member::optional("M", &Shape::ITEM),
        Member::optional("L", &Shape::list(&Shape::Value)),
        Member::optional("NULL", &Shape::Boolean),
        Member::optional("BOOL", &Shape::Boolean),
    ],
};
