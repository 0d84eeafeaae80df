//! The ways in which a command line can name a principal.

use stator_aws::arn::Arn;
use std::str::FromStr;

/// A principal as a user of the command names it. Names are case-insensitive, as in IAM.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Principal {
    /// The root user of the account with this id.
    Root(String),
    /// The user with this name.
    User(String),
    /// A role, or one of its sessions.
    Role {
        /// The role's name, without its path.
        name: String,
        /// The session's name.
        session: Option<String>,
    },
    /// The name of a user or role, or the id of an access key.
    Name(String),
}

impl FromStr for Principal {
    type Err = String;

    fn from_str(text: &str) -> Result<Principal, String> {
        let arn = Arn::parse(text);
        let parts: Vec<&str> = arn.map_or(text, |arn| arn.resource).split('/').collect();
        match (arn, &parts[..]) {
            (Some(arn), ["root"]) => Ok(Principal::Root(arn.account_id.to_owned())),
            (_, ["user", .., name]) if !name.is_empty() => Ok(Principal::User((*name).to_owned())),
            (_, ["role", .., name]) if !name.is_empty() => {
                Ok(Principal::Role { name: (*name).to_owned(), session: None })
            }
            (_, ["assumed-role", name, session]) => {
                Ok(Principal::Role { name: (*name).to_owned(), session: Some((*session).to_owned()) })
            }
            (None, [name]) if !name.is_empty() => Ok(Principal::Name((*name).to_owned())),
            _ => Err(format!("{text} is not a principal: use the name or ARN of a user or role, or an access key id")),
        }
    }
}

/// Returns the error for a name that both a user and a role have.
pub(crate) fn ambiguous(name: &str) -> String {
    format!("{name} is the name of a user and of a role: use user/{name} or role/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_is_parsed_from_names_and_arns_with_paths() {
        let role = |session: Option<&str>| Principal::Role { name: "app".into(), session: session.map(Into::into) };
        for (text, expected) in [
            ("root", Principal::Name("root".into())),
            ("arn:aws:iam::1:root", Principal::Root("1".into())),
            ("arn:aws:iam::1:user/team/ada", Principal::User("ada".into())),
            ("role/app", role(None)),
            ("arn:aws:sts::1:assumed-role/app/one", role(Some("one"))),
        ] {
            assert_eq!(text.parse(), Ok(expected));
        }
        for text in ["", "user/", "group/staff", "arn:aws:iam::1:ada"] {
            assert!(text.parse::<Principal>().is_err(), "{text}");
        }
    }
}
