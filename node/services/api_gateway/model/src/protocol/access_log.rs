//! The lines of a stage's access log.
//!
//! Source: API Gateway Developer Guide, "CloudWatch log formats for API Gateway".

use crate::{protocol::Context, state::ControlError};
use std::fmt::Write;

/// The maximum size of a format. It is AWS's quota.
const FORMAT_BYTES_MAX: usize = 3 << 10;
/// Longer values are truncated, which bounds the size of a line.
const VALUE_CHARACTERS_MAX: usize = 1_024;
/// The number of characters at the end of an API key that are not masked.
const API_KEY_VISIBLE_CHARACTERS: usize = 6;

/// A compiled format: text with `$context.NAME` variables.
#[derive(Debug)]
pub struct LogFormat {
    prefix: String,
    /// The name of each variable, and the text that follows it.
    parts: Vec<(String, String)>,
}

impl LogFormat {
    /// Compiles a format. Fails unless it is one line of at most 3 KiB with the request id.
    pub fn new(format: &str) -> Result<LogFormat, ControlError> {
        let format = format.trim_end_matches(['\r', '\n']);
        let has_id = format.contains("$context.requestId") || format.contains("$context.extendedRequestId");
        if format.len() > FORMAT_BYTES_MAX || format.contains('\n') || !has_id {
            return Err(ControlError::BadRequest(format!(
                "An access log format must be one line of at most {FORMAT_BYTES_MAX} bytes that includes \
                 $context.requestId or $context.extendedRequestId."
            )));
        }
        let mut parts = format.split("$context.");
        let prefix = parts.next().unwrap_or_default().to_owned();
        let parts = parts.map(|part| {
            let length = part.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"._".contains(byte)).count();
            let name = part[..length].trim_end_matches('.');
            (name.to_owned(), part[name.len()..].to_owned())
        });
        Ok(LogFormat { prefix, parts: parts.collect() })
    }

    /// Returns the line of a request, with `-` for each variable without a value. Values are escaped as in a JSON
    /// string, including `<`, so that a client can forge neither a line, a quoted field nor an XML element.
    pub fn render(&self, context: &Context<'_>) -> String {
        let mut line = self.prefix.clone();
        for (name, text) in &self.parts {
            let value = |name| context.variable(name).unwrap_or("-".into());
            match name.as_str() {
                "error.messageString" => {
                    line.push('"');
                    push_escaped(&mut line, value("error.message").chars());
                    line.push('"');
                }
                "identity.apiKey" => {
                    let key = value(name);
                    let masked = key.chars().count().saturating_sub(API_KEY_VISIBLE_CHARACTERS);
                    push_escaped(&mut line, std::iter::repeat_n('*', masked).chain(key.chars().skip(masked)));
                }
                name => push_escaped(&mut line, value(name).chars()),
            }
            line.push_str(text);
        }
        line
    }
}

fn push_escaped(line: &mut String, value: impl Iterator<Item = char>) {
    for character in value.take(VALUE_CHARACTERS_MAX) {
        match character {
            '"' | '\\' => line.extend(['\\', character]),
            '\0'..='\x1f' | '\x7f'..='\u{9f}' | '<' | '\u{2028}' | '\u{2029}' => {
                let _ = write!(line, "\\u{:04x}", u32::from(character));
            }
            _ => line.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{EndpointKind, GatewayError, context::ApiKeyIdentity, testing};

    #[test]
    fn render_escapes_values_and_masks_the_api_key() {
        let request = testing::request("GET /prod", &[("user-agent", "\"\t<$context.stage")]);
        let stage = testing::stage(EndpointKind::Rest);
        let mut context = Context::new(&request, &stage);
        context.outcome.error = Some(GatewayError::Unauthorized);
        context.api_key = Some(ApiKeyIdentity { id: "id".into(), value: "123456789".into() });
        let format = "$context.requestId $context.identity.userAgent $context.status. $context.error.messageString \
            $context.identity.apiKey\n";
        let expected = format!(r#"{} \"\u0009\u003c$context.stage -. "Unauthorized" ***456789"#, request.id);
        assert_eq!(LogFormat::new(format).unwrap().render(&context), expected);
    }

    #[test]
    fn new_rejects_formats_without_a_request_id_or_with_several_lines() {
        assert!(LogFormat::new("$context.status").is_err() && LogFormat::new("a\n$context.requestId").is_err());
    }
}
