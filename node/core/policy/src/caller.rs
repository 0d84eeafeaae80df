//! The identity of the caller of a request, in IAM's terms.

/// An IAM identity in the cluster's account: the root user, an IAM user or a role session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub(crate) account: String,
    /// The account's root ARN. As a principal, it matches every identity in the account.
    pub(crate) account_arn: String,
    /// The value of `aws:PrincipalArn`. For a role session, this is the role's ARN.
    pub(crate) principal_arn: String,
    /// The caller's own ARN, as shown in error messages.
    pub(crate) arn: String,
    /// The value of the condition key `aws:PrincipalType`.
    pub(crate) kind: &'static str,
    /// The value of the condition key `aws:username`. Only IAM users have one.
    pub(crate) user_name: Option<String>,
}

impl Caller {
    /// Returns the root user of `account`.
    pub fn root(account: &str) -> Caller {
        let arn = root_arn(account);
        Caller::new(account, arn.clone(), arn, "Account")
    }

    /// Returns the IAM user `name` of `account`.
    pub fn user(account: &str, name: &str) -> Caller {
        let arn = format!("arn:aws:iam::{account}:user/{name}");
        Caller { user_name: Some(name.to_owned()), ..Caller::new(account, arn.clone(), arn, "User") }
    }

    /// Returns the session named `session` of the role `role_arn`.
    pub fn session(account: &str, role_arn: &str, session: &str) -> Caller {
        // A session's ARN contains the role's name, but not the role's path.
        let role = role_arn.rsplit('/').next().unwrap_or_default();
        let arn = format!("arn:aws:sts::{account}:assumed-role/{role}/{session}");
        Caller::new(account, role_arn.to_owned(), arn, "AssumedRole")
    }

    fn new(account: &str, principal_arn: String, arn: String, kind: &'static str) -> Caller {
        let (account, account_arn) = (account.to_owned(), root_arn(account));
        Caller { account, account_arn, principal_arn, arn, kind, user_name: None }
    }

    /// Returns the caller's own ARN, as shown in error messages.
    pub fn arn(&self) -> &str {
        &self.arn
    }

    /// Returns the caller's unique id, which is also the `principalId` of its audit events: the account id for the
    /// root, the name for a user, and `role:session` for a role session.
    pub fn principal_id(&self) -> String {
        self.arn.split_once('/').map_or_else(|| self.account.clone(), |(_, names)| names.replace('/', ":"))
    }

    /// The role's ARN and the session's name, as given to [`Caller::session`]. `None` for the root and for users.
    pub fn role_session(&self) -> Option<(&str, &str)> {
        let (_, session) = self.arn.rsplit_once('/').filter(|_| self.kind == "AssumedRole")?;
        Some((&self.principal_arn, session))
    }

    /// Returns whether the caller is the account's root user.
    pub fn is_root(&self) -> bool {
        self.arn == self.account_arn
    }

    /// Returns all principal ARNs that identify the caller: its account, its user or role, and its own ARN.
    pub(crate) fn principals(&self) -> [&str; 3] {
        [&self.account_arn, &self.principal_arn, &self.arn]
    }
}

/// Returns the root ARN of `account`, which is how a policy names the account as a principal.
pub(crate) fn root_arn(account: &str) -> String {
    format!("arn:aws:iam::{account}:root")
}
