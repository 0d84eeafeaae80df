//! The `Filter` of ListUsers: `NAME = "VALUE"` or `NAME ^= "PREFIX"`.

use super::{Answer, invalid, require};
use stator_cognito_model::{
    state::SignInNames,
    users::{EMAIL, User},
};

const SEARCHABLE: &str =
    "username email phone_number name given_name family_name preferred_username cognito:user_status status sub";

/// A condition on one attribute.
#[derive(PartialEq, Debug)]
pub struct Filter {
    name: String,
    is_prefix: bool,
    value: String,
}

impl Filter {
    /// Parses a filter. An empty one gives `None`.
    pub fn parse(text: &str) -> Answer<Option<Filter>> {
        if text.trim().is_empty() {
            return Ok(None);
        }
        let malformed = || invalid(r#"Error while parsing filter: write NAME = "VALUE" or NAME ^= "PREFIX"."#);
        let (name, quoted) = text.split_once('=').ok_or_else(malformed)?;
        let (name, is_prefix) = name.strip_suffix('^').map_or((name, false), |name| (name, true));
        let name = name.trim().trim_matches('"');
        require(SEARCHABLE.split(' ').any(|one| one == name), &format!("A filter can search only: {SEARCHABLE}."))?;
        let (mut characters, mut value) = (quoted.trim().chars(), String::new());
        let quote = characters.next().filter(|quote| matches!(quote, '"' | '\'')).ok_or_else(malformed)?;
        loop {
            match characters.next().ok_or_else(malformed)? {
                '\\' => value.push(characters.next().ok_or_else(malformed)?),
                character if character == quote => break,
                character => value.push(character),
            }
        }
        let filter = Filter { name: name.to_owned(), is_prefix, value };
        if characters.next().is_some() { Err(malformed()) } else { Ok(Some(filter)) }
    }

    /// Returns the username or alias that any matching user must have.
    pub(crate) fn unique_name(&self, names: SignInNames) -> Option<&str> {
        let is_unique = self.name == "username" || names.email_is_username && matches!(&*self.name, EMAIL | "sub");
        (is_unique && !self.is_prefix).then_some(&self.value)
    }

    /// Returns the text with which the username of any matching user starts.
    pub(crate) fn username_prefix(&self, names: SignInNames) -> String {
        if self.name == "username" { names.normalize(&self.value).chars().take(128).collect() } else { String::new() }
    }

    pub(crate) fn matches(&self, names: SignInNames, user: &User) -> bool {
        let (actual, expected) = match self.name.as_str() {
            "username" => (user.username.clone(), names.normalize(&self.value)),
            "sub" => (user.sub.clone(), self.value.clone()),
            "status" => (if user.is_disabled { "disabled" } else { "enabled" }.to_owned(), self.value.to_lowercase()),
            "cognito:user_status" => (user.status.name().to_owned(), self.value.to_uppercase()),
            name => match user.attributes.get(name) {
                Some(value) => (value.to_lowercase(), self.value.to_lowercase()),
                None => return false,
            },
        };
        if self.is_prefix { actual.starts_with(&expected) } else { actual == expected }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_reads_escapes_and_refuses_anything_after_the_value() {
        let expected = Filter { name: "name".into(), is_prefix: true, value: r#"a"=b"#.into() };
        assert_eq!(Filter::parse(r#" name^= "a\"=b" "#).unwrap(), Some(expected));
        for text in ["name", "name = a", r#"name = "a"#, r#"name = "a" or sub = "b""#, r#"custom:a = "a""#] {
            assert!(Filter::parse(text).is_err(), "{text}");
        }
    }
}
