//! Who asks, as IAM names them.

/// Somebody of the cluster's account.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub(crate) account: String,
    /// The account as a principal, which stands for everybody in it.
    pub(crate) account_arn: String,
    /// `aws:PrincipalArn`: of a session, its role.
    pub(crate) principal_arn: String,
    /// As error texts name them.
    pub(crate) arn: String,
    /// `aws:PrincipalType`
    pub(crate) kind: &'static str,
    /// `aws:username`
    pub(crate) user_name: Option<String>,
}

impl Caller {
    /// The account itself.
    pub fn root(account: &str) -> Caller {
        let arn = root_arn(account);
        Caller::new(account, arn.clone(), arn, "Account")
    }

    pub fn user(account: &str, name: &str) -> Caller {
        let arn = format!("arn:aws:iam::{account}:user/{name}");
        Caller { user_name: Some(name.to_owned()), ..Caller::new(account, arn.clone(), arn, "User") }
    }

    /// A session of a role, which is given by its ARN.
    pub fn session(account: &str, role_arn: &str, session: &str) -> Caller {
        // The path before a role's name is not in its sessions' ARNs.
        let role = role_arn.rsplit('/').next().unwrap_or_default();
        let arn = format!("arn:aws:sts::{account}:assumed-role/{role}/{session}");
        Caller::new(account, role_arn.to_owned(), arn, "AssumedRole")
    }

    fn new(account: &str, principal_arn: String, arn: String, kind: &'static str) -> Caller {
        let (account, account_arn) = (account.to_owned(), root_arn(account));
        Caller { account, account_arn, principal_arn, arn, kind, user_name: None }
    }

    pub fn arn(&self) -> &str {
        &self.arn
    }

    /// The role's ARN and the session's name, as given to [`Caller::session`]. `None` for the root and for users.
    pub fn role_session(&self) -> Option<(&str, &str)> {
        let (_, session) = self.arn.rsplit_once('/').filter(|_| self.kind == "AssumedRole")?;
        Some((&self.principal_arn, session))
    }

    /// Whether it is the account itself.
    pub fn is_root(&self) -> bool {
        self.arn == self.account_arn
    }

    /// All principals that the caller is at once.
    pub(crate) fn principals(&self) -> [&str; 3] {
        [&self.account_arn, &self.principal_arn, &self.arn]
    }
}

/// An account as a principal.
pub(crate) fn root_arn(account: &str) -> String {
    format!("arn:aws:iam::{account}:root")
}
