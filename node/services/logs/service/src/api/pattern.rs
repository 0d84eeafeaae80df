//! Filter patterns, which select the log events that a search returns.
//!
//! Source: CloudWatch Logs User Guide, "Filter pattern syntax". Terms match as case-sensitive substrings. Unlike in
//! that syntax, terms with non-alphanumeric characters do not need quotes.

mod json;
mod terms;

use json::Expression;
use terms::Terms;

/// An error in parsing a filter pattern.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PatternError {
    /// The pattern has a syntax error, which the text describes.
    #[error("Invalid filter pattern: {0}")]
    Invalid(&'static str),
    /// The pattern uses the named feature, which is not implemented.
    #[error("{0} in filter patterns are not supported yet")]
    Unsupported(&'static str),
}

/// A parsed CloudWatch Logs filter pattern.
#[derive(Clone, PartialEq, Debug)]
pub enum FilterPattern {
    /// The empty pattern, which matches every event.
    Everything,
    /// Terms to look for in the message text.
    Terms(Terms),
    /// A condition on the fields of a JSON message.
    Json(Expression),
}

impl FilterPattern {
    /// Parses the `filterPattern` of a request.
    pub fn parse(text: &str) -> Result<FilterPattern, PatternError> {
        let text = text.trim();
        match text.chars().next() {
            None => Ok(FilterPattern::Everything),
            Some('{') => Expression::parse(text).map(FilterPattern::Json),
            Some('[') => Err(PatternError::Unsupported("space-delimited fields")),
            Some('%') => Err(PatternError::Unsupported("regular expressions")),
            Some(_) => Terms::parse(text).map(FilterPattern::Terms),
        }
    }

    /// Returns whether an event with this message matches the pattern.
    pub fn matches(&self, message: &str) -> bool {
        match self {
            FilterPattern::Everything => true,
            FilterPattern::Terms(terms) => terms.matches(message),
            FilterPattern::Json(expression) => {
                serde_json::from_str(message).is_ok_and(|json| expression.matches(&json))
            }
        }
    }
}
