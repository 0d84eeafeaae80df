//! An HTTP request to the Lambda API. Collects the request's fields from its path, query string and body.

use crate::{error_table::LambdaError, route::RouteMatch};
use stator_dynamodb_api::reader::{self, Structure};
use stator_item::json::Json;
use std::borrow::Cow;

/// The parts of a request that an operation reads.
#[derive(Clone, Copy, Debug)]
pub struct HttpRequest<'a> {
    /// The path parameters, as pairs of request field name and value.
    pub path: &'a [(&'static str, String)],
    /// The percent-decoded query parameters, in request order.
    pub query: &'a [(String, String)],
    /// The request headers, looked up by lower-case name.
    pub header: &'a dyn Header,
    /// The raw request body.
    pub body: &'a [u8],
}

/// A source of request headers.
pub trait Header: std::fmt::Debug + Sync {
    /// Returns the first value of the header `name`, if it is valid text. `name` must be in lower case.
    fn text(&self, name: &str) -> Option<&str>;
}

impl Header for Vec<(String, String)> {
    fn text(&self, name: &str) -> Option<&str> {
        self.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }
}

/// The request fields that an operation reads from the query string, each with its name and type.
pub(crate) type QueryMembers = &'static [(&'static str, QueryType)];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum QueryType {
    Text,
    Number,
}

impl<'a> HttpRequest<'a> {
    /// Creates a request that takes its path parameters from `routed`.
    pub fn new(
        routed: &'a RouteMatch,
        query: &'a [(String, String)],
        header: &'a dyn Header,
        body: &'a [u8],
    ) -> HttpRequest<'a> {
        HttpRequest { path: &routed.members, query, header, body }
    }

    /// Reads the request fields from the path, query string and JSON body, and validates them against the operation's
    /// `input` shape.
    pub(crate) fn read(
        &self,
        query_members: QueryMembers,
        input: &'static Structure,
    ) -> Result<reader::Request<'a>, LambdaError> {
        self.read_body(query_members, self.body, input)
    }

    /// Like [`read`](Self::read), but ignores the body. For operations without a JSON body.
    pub(crate) fn read_head(
        &self,
        query_members: QueryMembers,
        input: &'static Structure,
    ) -> Result<reader::Request<'a>, LambdaError> {
        self.read_body(query_members, &[], input)
    }

    fn read_body(
        &self,
        query_members: QueryMembers,
        body: &'a [u8],
        input: &'static Structure,
    ) -> Result<reader::Request<'a>, LambdaError> {
        let mut located: Vec<(&str, Json<'a>)> = Vec::new();
        for (name, value) in self.path {
            located.push((name, Json::String(Cow::Borrowed(value))));
        }
        for (name, query_type) in query_members {
            let Some(value) = self.query(name) else { continue };
            let json = match query_type {
                QueryType::Text => Json::String(Cow::Borrowed(value)),
                // Keep an unparsable number as a string, so that validation reports a type error.
                QueryType::Number => match value.parse::<i64>() {
                    Ok(number) => Json::Number(number.into()),
                    Err(_) => Json::String(Cow::Borrowed(value)),
                },
            };
            located.push((name, json));
        }
        Ok(reader::read_located(located, body, input)?)
    }

    /// Returns the value of the first query parameter called `name`.
    pub(crate) fn query(&self, name: &str) -> Option<&'a str> {
        self.query.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }
}
