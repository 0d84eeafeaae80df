//! Settings of user pools: the mail server, and the issuer of their tokens.

use super::{secret, values};
use crate::error::ServerError;
use clap::Args;
use stator_mail::SmtpServer;
use std::path::PathBuf;

const HEADING: &str = "User pools";
const PASSWORD_VARIABLE: &str = "STATOR_SMTP_PASSWORD";

#[derive(Args, Debug)]
pub struct UserPoolSettings {
    /// Send codes through this mail server: smtps://HOST, smtp://HOST?tls=required or smtp://HOST [default: none; dev:
    /// mail is logged]
    #[arg(long, env = "STATOR_SMTP", value_name = "URL", help_heading = HEADING, requires = "smtp_from")]
    pub smtp: Option<String>,
    /// Sender of the mail, such as "Shop <no-reply@example.com>"
    #[arg(long, env = "STATOR_SMTP_FROM", value_name = "ADDRESS", help_heading = HEADING, requires = "smtp")]
    pub smtp_from: Option<String>,
    /// User name for --smtp
    #[arg(long, env = "STATOR_SMTP_USER", value_name = "NAME", help_heading = HEADING, requires = "smtp")]
    pub smtp_user: Option<String>,
    /// File containing the password of --smtp-user; or set STATOR_SMTP_PASSWORD
    #[arg(long, env = "STATOR_SMTP_PASSWORD_FILE", value_name = "FILE", help_heading = HEADING)]
    #[arg(requires = "smtp_user")]
    pub smtp_password_file: Option<PathBuf>,
    /// URL before the pool's id in the issuer of tokens; use the same value on all nodes [default: AWS's URL]
    #[arg(long, env = "STATOR_USER_POOL_ISSUER", value_name = "URL", help_heading = HEADING, value_parser = issuer)]
    pub user_pool_issuer: Option<String>,
    /// Set by [`UserPoolSettings::load`].
    #[arg(skip)]
    pub(crate) smtp_server: Option<SmtpServer>,
}

impl UserPoolSettings {
    /// Validates the flags of the mail server, and reads its password.
    pub(crate) fn load(&mut self) -> Result<(), ServerError> {
        let (Some(url), Some(from)) = (&self.smtp, &self.smtp_from) else { return Ok(()) };
        let login = match (&self.smtp_user, secret::read(self.smtp_password_file.as_deref(), PASSWORD_VARIABLE)?) {
            (None, None) => None,
            (Some(user), Some(password)) => Some((user.clone(), password)),
            _ => {
                let advice = format!("pass --smtp-user together with --smtp-password-file or {PASSWORD_VARIABLE}");
                return Err(ServerError::Usage(advice));
            }
        };
        let server = SmtpServer::new(url, from, login);
        self.smtp_server = Some(server.map_err(|advice| ServerError::Usage(format!("--smtp: {advice}")))?);
        Ok(())
    }
}

fn issuer(text: &str) -> Result<String, &'static str> {
    let url = values::origin(text.trim_end_matches('/')).ok();
    url.filter(|url| url.starts_with("http://") || url.starts_with("https://"))
        .ok_or("use https://HOST[:PORT], without a path")
}
