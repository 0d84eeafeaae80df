//! The parts of AWS's API models that tasks need. `make generate` writes `models.json`.

use serde::Deserialize;
use std::{collections::BTreeMap, sync::LazyLock};

/// The services by their names in `aws-sdk:` resources.
pub static SERVICES: LazyLock<BTreeMap<String, Service>> =
    LazyLock::new(|| serde_json::from_str(include_str!("models.json")).expect("the generated models are valid"));

#[derive(Deserialize)]
pub struct Service {
    /// The prefix of errors in `aws-sdk:` integrations, such as `DynamoDb`.
    pub error_prefix: String,
    pub signing_name: String,
    pub protocol: Protocol,
    /// The names of the model's exceptions, by their codes on the wire. Each ends in `Exception`.
    pub errors: BTreeMap<String, String>,
    /// The operations by their names in resources, such as `getItem`.
    pub operations: BTreeMap<String, Operation>,
    shapes: BTreeMap<String, Shape>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    Json {
        target_prefix: String,
        content_type: String,
    },
    Query {
        version: String,
    },
    RestJson,
    /// Only for operations whose requests have no XML.
    RestXml,
}

#[derive(Deserialize)]
pub struct Operation {
    pub name: String,
    pub method: String,
    /// The path with `{Name}` for its members, and optionally a query.
    pub uri: String,
    pub input: String,
    pub output: String,
}

/// A type. Lists, maps and members refer to other shapes by name.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    Structure(Vec<Member>),
    List(String),
    /// `key` and `value` are the names of an entry's parts in the query protocol.
    Map {
        of: String,
        key: String,
        value: String,
    },
    String,
    Blob,
    Timestamp,
    /// A number, a boolean, or any other value that is passed on unchanged.
    Other,
}

#[derive(Deserialize)]
pub struct Member {
    /// The name in the API model.
    pub name: String,
    /// The name in `aws-sdk:` integrations, if it differs.
    sdk_name: Option<String>,
    pub shape: String,
    #[serde(default)]
    pub is_required: bool,
    #[serde(default)]
    pub is_unsupported: bool,
    /// Whether SDKs fill the member with a token that makes retries idempotent.
    #[serde(default)]
    pub is_token: bool,
    /// Whether XML repeats the member's element for each item of its list.
    #[serde(default)]
    pub is_flattened: bool,
    /// Set if a REST protocol carries the member outside the body's document.
    pub location: Option<Location>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Location {
    Uri(String),
    Querystring(String),
    Header(String),
    /// A map, whose entries are the headers with this prefix.
    Headers(String),
    StatusCode,
    Payload,
}

impl Service {
    pub fn shape(&self, name: &str) -> &Shape {
        self.shapes.get(name).unwrap_or(&Shape::Other)
    }

    /// Returns the members of a structure, or none for another shape.
    pub fn members(&self, shape: &str) -> &[Member] {
        if let Shape::Structure(members) = self.shape(shape) { members } else { &[] }
    }
}

impl Member {
    /// Returns the name that AWS's Java SDK derives, such as `Md5OfBody` for `MD5OfBody`.
    pub fn sdk_name(&self) -> &str {
        self.sdk_name.as_deref().unwrap_or(&self.name)
    }

    /// Returns whether a task's parameter has this member's name. Parameters always start with a capital letter.
    pub fn is_named(&self, name: &str) -> bool {
        name == self.sdk_name() || (name == self.name && name.starts_with(char::is_uppercase))
    }
}
