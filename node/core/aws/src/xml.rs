//! Reads the tokens of XML documents and escapes their text, for the query and REST-XML protocols.

use quick_xml::{
    escape::{partial_escape, resolve_xml_entity},
    events::Event,
};

/// A part of a document. An empty element has a start and an end.
#[derive(PartialEq, Eq, Debug)]
pub enum Token {
    /// A start tag, with the name without its namespace prefix. Attributes are left out.
    Start(String),
    /// Some of an element's text, with its white space. The rest may follow in further tokens.
    Text(String),
    /// The end tag of the innermost open element.
    End,
    /// The end of the input, at which elements may still be open.
    Eof,
}

/// Reads a document in constant memory. The caller bounds its depth.
pub struct Reader<'a>(quick_xml::Reader<&'a [u8]>);

impl<'a> Reader<'a> {
    /// Returns `None` unless `xml` is UTF-8.
    pub fn new(xml: &'a [u8]) -> Option<Reader<'a>> {
        let mut reader = quick_xml::Reader::from_str(str::from_utf8(xml).ok()?);
        reader.config_mut().expand_empty_elements = true;
        Some(Reader(reader))
    }

    /// Returns `None` if the document is malformed or has a DTD.
    pub fn next_token(&mut self) -> Option<Token> {
        let text = match self.0.read_event().ok()? {
            Event::Start(start) => {
                return Some(Token::Start(str::from_utf8(start.local_name().into_inner()).ok()?.to_owned()));
            }
            Event::End(_) => return Some(Token::End),
            Event::Eof => return Some(Token::Eof),
            Event::Empty(_) | Event::DocType(_) => return None,
            Event::Text(text) => text.xml10_content().ok()?.into_owned(),
            Event::CData(text) => text.xml10_content().ok()?.into_owned(),
            Event::GeneralRef(reference) => match reference.resolve_char_ref().ok()? {
                Some(character) => character.to_string(),
                None => resolve_xml_entity(&reference.decode().ok()?)?.to_owned(),
            },
            Event::Comment(_) | Event::Decl(_) | Event::PI(_) => String::new(),
        };
        text.chars().all(is_allowed).then_some(Token::Text(text))
    }
}

/// Returns whether XML 1.0 can represent the character.
fn is_allowed(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// Escapes the text of an element. Characters that XML 1.0 cannot represent become U+FFFD, because clients could not
/// parse the response otherwise.
pub fn escape(text: &str) -> String {
    // A parser would turn a literal carriage return into a line feed.
    partial_escape(text).replace(|character| !is_allowed(character), "\u{fffd}").replace('\r', "&#xD;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(xml: &str) -> Option<String> {
        let (mut reader, mut all) = (Reader::new(xml.as_bytes())?, String::new());
        loop {
            match reader.next_token()? {
                Token::Text(text) => all.push_str(&text),
                Token::Eof => return Some(all),
                Token::Start(_) | Token::End => {}
            }
        }
    }

    #[test]
    fn reader_returns_escaped_text_unchanged_and_refuses_what_xml_cannot_have() {
        let escaped = escape(" <a>&\r\n\"\u{1}");
        assert_eq!(text_of(&format!("<a>{escaped}</a>")).as_deref(), Some(" <a>&\r\n\"\u{fffd}"));
        for xml in ["<!DOCTYPE a><a/>", "<a>&#1;</a>", "<a>&other;</a>", "<a></b>"] {
            assert_eq!(text_of(xml), None, "{xml}");
        }
    }
}
