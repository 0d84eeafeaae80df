//! S3's XML documents. The element names are those of botocore's model.
//!
//! Requests are read into a tree, so that a parser can refuse the elements that it does not know, and keep the white
//! space around a key.

use stator_aws::{
    ErrorResponse,
    tags::Tags,
    xml::{Reader, Token, escape},
};
use std::{fmt::Display, str::FromStr};

/// The first line of every document.
const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
/// The depth of a filter rule's value in a notification configuration, counted from the document.
const DEPTH_MAX: usize = 7;
/// Fits the 10,000 parts of CompleteMultipartUpload, and bounds the memory of a tree.
const ELEMENTS_MAX: usize = 50_000;

/// An element of a request's document, without its attributes.
#[derive(Default, Debug)]
pub struct Element {
    /// The name without its namespace prefix.
    pub name: String,
    /// The text outside the children.
    pub text: String,
    /// The child elements, in order.
    pub children: Vec<Element>,
}

impl Element {
    /// Returns the root of a document, or `None` if the document is malformed, is too large or deep, or has a DTD.
    pub fn parse(xml: &[u8]) -> Option<Element> {
        let (mut reader, mut open, mut count) = (Reader::new(xml)?, vec![Element::default()], 0);
        loop {
            match reader.next_token()? {
                Token::Start(name) if open.len() < DEPTH_MAX && count < ELEMENTS_MAX => {
                    open.push(Element { name, ..Element::default() });
                    count += 1;
                }
                Token::Start(_) => return None,
                Token::Text(text) => open.last_mut()?.text.push_str(&text),
                Token::End => {
                    let closed = open.pop()?;
                    open.last_mut()?.children.push(closed);
                }
                Token::Eof => break,
            }
        }
        let mut document = open.pop().filter(|document| open.is_empty() && document.children.len() == 1)?;
        document.children.pop()
    }

    /// Parses a document whose root must be `name`. Fails with `MalformedXML`.
    pub fn root(xml: &[u8], name: &str) -> Result<Element, ErrorResponse> {
        Element::parse(xml).filter(|root| root.name == name).ok_or_else(malformed)
    }

    /// Returns the children with this name.
    pub fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Element> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// Returns the text of the first child with this name.
    pub fn child_text(&self, name: &str) -> Option<&str> {
        self.all(name).next().map(|child| child.text.as_str())
    }

    /// Parses the text of the first child with this name, if there is one. Fails with `MalformedXML`.
    pub fn value<T: FromStr>(&self, name: &str) -> Result<Option<T>, ErrorResponse> {
        self.child_text(name).map(|text| text.trim().parse().map_err(|_| malformed())).transpose()
    }

    /// Fails with `MalformedXML`, and names the child, unless all children have one of these names.
    pub fn only(&self, names: &[&str]) -> Result<&Element, ErrorResponse> {
        let Some(other) = self.children.iter().find(|child| !names.contains(&child.name.as_str())) else {
            return Ok(self);
        };
        let message = format!("The element {:.64} is not supported in {:.64}: remove it.", other.name, self.name);
        Err(ErrorResponse::new(400, "MalformedXML", message))
    }
}

/// Returns an element with this text. Characters that XML cannot represent become U+FFFD.
pub fn element(name: &str, text: impl Display) -> String {
    format!("<{name}>{}</{name}>", escape(&text.to_string()))
}

/// Like [`element`], or an empty string without a text.
pub fn optional(name: &str, text: Option<impl Display>) -> String {
    text.map(|text| element(name, text)).unwrap_or_default()
}

/// Returns an element with these children, which must be XML.
pub fn parent(name: &str, children: impl IntoIterator<Item = String>) -> String {
    format!("<{name}>{}</{name}>", String::from_iter(children))
}

/// Returns a document in S3's namespace, whose root has these children.
pub fn document(name: &str, children: impl IntoIterator<Item = String>) -> String {
    let children = String::from_iter(children);
    format!("{DECLARATION}<{name} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{children}</{name}>")
}

/// Returns a list of `Tag` elements.
pub fn tag_list(name: &str, tags: &Tags) -> String {
    parent(name, tags.iter().map(|(key, value)| parent("Tag", [element("Key", key), element("Value", value)])))
}

/// Returns the error for a request's document that does not have the expected form.
pub fn malformed() -> ErrorResponse {
    let message = "The XML you provided was not well-formed or did not validate against our published schema";
    ErrorResponse::new(400, "MalformedXML", message)
}

/// Returns the body of an error response.
pub fn error_xml(code: &str, message: &str, request_id: &str) -> String {
    let fields = [element("Code", code), element("Message", message), element("RequestId", request_id)];
    format!("{DECLARATION}{}", parent("Error", fields))
}
