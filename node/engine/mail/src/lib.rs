//! Sends mail through the operator's SMTP server. Nothing is queued: a caller learns whether the server took its mail.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

use lettre::{
    Address, AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor,
    message::{Mailbox, header::ContentType},
    transport::smtp::authentication::Credentials,
};
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_environment::{Environment, FairPool, Holder};
use std::time::Duration;
use url::Url;

/// The time limit for one mail, including the wait for a connection.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The limit on concurrent connections. Each carries one mail.
const CONNECTIONS_MAX: usize = 16;
/// The time for which the status reports a failure, unless a later mail is accepted.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(15 * 60);

stator_environment::metrics! {
    struct Metrics in "stator_mail" {
        sent: Counter => "Mails that the SMTP server accepted",
        failures: Counter => "Mails that the SMTP server refused or did not accept in time",
    }
}

/// One mail to one recipient.
#[derive(Clone, Copy)]
pub struct Mail<'a> {
    /// The resource that sends the mail, such as a user pool. Each gets a share of the connections.
    pub sender_id: &'a str,
    /// The recipient's address, without a name.
    pub to: &'a str,
    /// An address with an optional name.
    pub reply_to: Option<&'a str>,
    /// The subject.
    pub subject: &'a str,
    /// HTML if it has a closing or empty tag, and otherwise plain text.
    pub body: &'a str,
}

/// The reason why a mail was not sent. Any client may see the message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MailError {
    /// The node has no SMTP server.
    #[error("This cluster cannot send mail. Its operator must start the nodes with --smtp and --smtp-from")]
    NotConfigured,
    /// The recipient or the reply address is malformed.
    #[error("The mail address is invalid")]
    InvalidAddress,
    /// The server refused the mail or did not respond. After a timeout it may still deliver it.
    #[error("The mail server did not accept the mail. Try again later")]
    NotAccepted,
}

/// An SMTP server and the sender of its mail.
#[derive(Clone)]
pub struct SmtpServer {
    transport: AsyncSmtpTransport<Tokio1Executor>,
    from: Mailbox,
}

impl std::fmt::Debug for SmtpServer {
    /// Leaves out the transport, which has the password.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SmtpServer").field("from", &self.from).finish_non_exhaustive()
    }
}

impl SmtpServer {
    /// `url` is `smtps://HOST`, `smtp://HOST?tls=required` for STARTTLS, or `smtp://HOST` without encryption, each with
    /// an optional port. `login` is a user's name and password. The error is for the operator, and quotes no input.
    pub fn new(url: &str, from: &str, login: Option<(String, String)>) -> Result<SmtpServer, &'static str> {
        const FORMS: &str = "use smtps://HOST, smtp://HOST?tls=required or smtp://HOST, with an optional port";
        let parsed = Url::parse(url).map_err(|_| FORMS)?;
        if !parsed.username().is_empty() || parsed.password().is_some() {
            return Err("the URL must not contain a user or a password");
        }
        // An attacker on the path can turn lettre's `tls=opportunistic` off.
        if parsed.query().is_some_and(|query| query != "tls=required") {
            return Err(FORMS);
        }
        let is_encrypted = parsed.scheme() == "smtps" || parsed.query().is_some();
        let mut builder = AsyncSmtpTransport::<Tokio1Executor>::from_url(url).map_err(|_| FORMS)?;
        if let Some((user, password)) = login {
            if !is_encrypted {
                return Err("a password needs an encrypted connection: use smtps://HOST or smtp://HOST?tls=required");
            }
            builder = builder.credentials(Credentials::new(user, password));
        }
        let from = from.parse().map_err(|_| "the sender must look like a@example.com or Name <a@example.com>")?;
        Ok(SmtpServer { transport: builder.build(), from })
    }
}

/// The destination of a node's mail. The default refuses all mail.
#[derive(Default)]
pub struct Mailer(Destination);

#[derive(Default)]
enum Destination {
    #[default]
    None,
    Local(Box<dyn Fn(Mail<'_>) + Send + Sync>),
    Smtp(Box<SmtpClient>),
}

struct SmtpClient {
    server: SmtpServer,
    environment: Environment,
    connections: FairPool,
    metrics: Metrics,
    /// The monotonic time and the reason, if the last mail failed for a reason other than its recipient.
    failure: Mutex<Option<(Duration, String)>>,
}

impl Mailer {
    /// Returns a mailer that writes each mail to the log, with its codes and passwords. For development only.
    pub fn logging() -> Mailer {
        Mailer::local(|Mail { to, subject, body, .. }| {
            tracing::info!(to, subject, body, "a mail was not sent, because the node has no --smtp");
        })
    }

    /// Returns a mailer that passes each mail to `receive` instead of sending it.
    pub fn local(receive: impl Fn(Mail<'_>) + Send + Sync + 'static) -> Mailer {
        Mailer(Destination::Local(Box::new(receive)))
    }

    /// Returns a mailer that sends through `server`, and registers its metrics.
    pub fn smtp(server: SmtpServer, environment: Environment, registry: &mut Registry) -> Mailer {
        let (connections, metrics) = (FairPool::new(CONNECTIONS_MAX), Metrics::new(registry));
        let client = SmtpClient { server, environment, connections, metrics, failure: Mutex::default() };
        Mailer(Destination::Smtp(Box::new(client)))
    }

    /// Returns whether [`send`](Mailer::send) can ever succeed.
    pub fn can_send(&self) -> bool {
        !matches!(self.0, Destination::None)
    }

    /// Returns once the server has accepted the mail, and after four seconds at the latest.
    pub async fn send(&self, mail: Mail<'_>) -> Result<(), MailError> {
        match &self.0 {
            Destination::None => Err(MailError::NotConfigured),
            Destination::Local(receive) => {
                receive(mail);
                Ok(())
            }
            Destination::Smtp(client) => client.send(mail).await,
        }
    }

    /// Describes the failure of the last mail for `stator status`, if it is recent.
    pub fn describe_failure(&self) -> Option<String> {
        let Destination::Smtp(client) = &self.0 else { return None };
        let (failed_at, reason) = client.failure.lock().clone()?;
        let is_recent = client.environment.clock.elapsed() < failed_at + FAILURE_AGE_MAX;
        is_recent.then(|| format!("user pools cannot send mail through --smtp: {reason:.300}"))
    }
}

impl SmtpClient {
    async fn send(&self, mail: Mail<'_>) -> Result<(), MailError> {
        let message = message(&self.server.from, mail).ok_or(MailError::InvalidAddress)?;
        let sending = async {
            let _connection = self.connections.take(Holder::of(mail.sender_id), 1).await;
            self.server.transport.send(message).await
        };
        let (reason, is_about_recipient) = match self.environment.timeout(TIMEOUT, sending).await {
            Some(Ok(_)) => {
                self.metrics.sent.inc();
                *self.failure.lock() = None;
                return Ok(());
            }
            // Anybody can sign up with an address that the server cannot take, which must not raise an alarm.
            Some(Err(error)) => {
                let is_rejected = error.status().is_some_and(|code| matches!(code.into(), 501 | 550..=553u16));
                (error.to_string(), is_rejected || (error.is_client() && !mail.to.is_ascii()))
            }
            None => (format!("no response within {TIMEOUT:?}"), false),
        };
        self.metrics.failures.inc();
        tracing::warn!(sender = mail.sender_id, reason, "the SMTP server did not accept a mail");
        if !is_about_recipient {
            *self.failure.lock() = Some((self.environment.clock.elapsed(), reason));
        }
        Err(MailError::NotAccepted)
    }
}

fn message(from: &Mailbox, mail: Mail<'_>) -> Option<Message> {
    let is_html = ["</", "/>", "<br>"].iter().any(|tag| mail.body.contains(tag));
    let to = Mailbox::new(None, mail.to.parse::<Address>().ok()?);
    let mut builder = Message::builder().from(from.clone()).to(to).subject(mail.subject).message_id(None);
    if let Some(address) = mail.reply_to {
        builder = builder.reply_to(address.parse().ok()?);
    }
    builder
        .header(if is_html { ContentType::TEXT_HTML } else { ContentType::TEXT_PLAIN })
        .body(mail.body.to_owned())
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_server_with_an_exposed_password_fails() {
        let login = || Some(("user".to_owned(), "password".to_owned()));
        for url in ["smtp://host", "smtp://host?tls=opportunistic", "smtps://user:password@host"] {
            assert!(SmtpServer::new(url, "a@example.com", login()).is_err(), "{url}");
        }
        assert!(SmtpServer::new("smtp://host:2525", "App <a@example.com>", None).is_ok());
    }

    #[test]
    fn message_with_line_breaks_in_its_headers_gets_no_other_recipient() {
        let from = "a@example.com".parse().unwrap();
        let subject = "Code\r\nBcc: c@example.com";
        let mail = Mail { sender_id: "pool", to: "b@example.com", reply_to: None, subject, body: "1" };
        let text = String::from_utf8(message(&from, mail).unwrap().formatted()).unwrap();
        assert!(!text.contains("\nBcc:"), "{text}");
        for to in ["b@example.com\r\nBcc: c@example.com", "b@example.com, c@example.com", "b <c@example.com>"] {
            assert!(message(&from, Mail { to, ..mail }).is_none(), "{to}");
        }
    }
}
