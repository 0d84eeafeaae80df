//! The codes and invitations that users get by email.

use crate::{
    api::{
        Answer,
        generated::{CodeDeliveryDetailsType, errors},
    },
    operations::Context,
    secrets, store,
};
use stator_aws::ErrorResponse;
use stator_catalog::Secret;
use stator_cognito_model::users::{Code, EMAIL, Purpose, User};
use stator_mail::{Mail, MailError};
use stator_mutants::Mutant;

// For each user and hour. The first is also the limit of an unverified address, and the second that of one code.
const CODES_SENT_MAX: u32 = 10;
const WRONG_CODES_MAX: u32 = 5;
const HOUR_MS: u64 = 3_600_000;
/// Stands for the code or the temporary password in a message.
pub(crate) const PLACEHOLDER: &str = "{####}";

/// A code that is to be sent once the user has been stored.
pub(crate) struct NewCode {
    code: String,
    email: String,
}

fn limit_exceeded() -> ErrorResponse {
    errors::LIMIT_EXCEEDED.response("Attempt limit exceeded, please try after some time.")
}

pub(crate) fn mismatch() -> ErrorResponse {
    errors::CODE_MISMATCH.response("Invalid verification code provided, please try again.")
}

fn not_delivered(error: MailError) -> ErrorResponse {
    errors::CODE_DELIVERY_FAILURE.response(error.to_string())
}

/// Fails if the node cannot send mail. Call it before a change that is useless without the mail.
pub(crate) fn check_can_send(cx: &Context<'_>) -> Answer<()> {
    if cx.cognito.mailer.can_send() { Ok(()) } else { Err(not_delivered(MailError::NotConfigured)) }
}

fn digest(cx: &Context<'_>, user: &User, code: &str) -> [u8; 32] {
    secrets::digest(&cx.pool, "code", [&user.sub, code].concat().as_bytes())
}

/// Counts a code for an address that anybody can name, before the code is stored. Otherwise new users would give
/// unlimited mails and guesses.
pub(crate) async fn count_recipient(cx: &Context<'_>, email: Option<&str>) -> Answer<()> {
    let Some(email) = email else { return Ok(()) };
    let key = hex::encode(secrets::digest(&cx.pool, "recipient", email.to_lowercase().as_bytes()));
    if store::count(cx, &key, CODES_SENT_MAX).await? { Ok(()) } else { Err(limit_exceeded()) }
}

/// Resets a user's limits, which anybody can use up. Call it only for a request that the guesser cannot cause: triggers
/// and backends often change attributes on behalf of anybody.
pub(crate) fn reset_limits(user: &mut User) {
    (user.codes_sent, user.wrong_codes) = Default::default();
}

/// Gives the user a code, which replaces an earlier one for this purpose.
pub(crate) fn add(cx: &Context<'_>, user: &mut User, purpose: Purpose, email: String) -> Answer<NewCode> {
    check_can_send(cx)?;
    if user.codes_sent.get(cx.now_ms()) >= CODES_SENT_MAX {
        return Err(limit_exceeded());
    }
    user.codes_sent.add(cx.now_ms());
    let code = secrets::random_text(&*cx.cognito.environment.random, "0123456789", 6);
    let expires_ms = cx.now_ms() + if purpose == Purpose::ResetPassword { HOUR_MS } else { 24 * HOUR_MS };
    let stored = Code { digest: Secret(digest(cx, user, &code)), email: email.clone(), wrong_guesses: 0, expires_ms };
    user.codes.insert(purpose, stored);
    Ok(NewCode { code, email })
}

/// Removes a correct code from the user, and returns the address that got it. For a wrong one, it counts the attempt
/// and returns `None`. Call it only within [`attempt`].
pub(crate) fn redeem(cx: &Context<'_>, user: &mut User, purpose: Purpose, given: &str) -> Answer<Option<String>> {
    if user.wrong_codes.get(cx.now_ms()) >= WRONG_CODES_MAX {
        return Err(limit_exceeded());
    }
    let expired = || errors::EXPIRED_CODE.response("Invalid code provided, please request a code again.");
    match user.codes.get(&purpose) {
        Some(code) if secrets::is_equal(code.digest.0, digest(cx, user, given)) => {
            if stator_mutants::is(Mutant::KeepRedeemedCode) {
                return Ok(Some(code.email.clone()));
            }
            let code = user.codes.remove(&purpose).filter(|code| cx.now_ms() < code.expires_ms);
            code.map(|code| Some(code.email)).ok_or_else(expired)
        }
        None if !cx.hides_user_existence() => Err(expired()),
        None => Err(mismatch()),
        Some(_) => {
            user.wrong_codes.add(cx.now_ms());
            user.codes.entry(purpose).and_modify(|code| code.wrong_guesses += 1);
            user.codes.retain(|_, code| code.wrong_guesses < WRONG_CODES_MAX);
            Ok(None)
        }
    }
}

/// Changes a user with `edit`, which [redeems](redeem) a code and returns whether it is correct. It must not fail
/// because the code is correct. Returns the changed user, or fails with the [`mismatch`].
///
/// A correct code first gets a write without effect. The change itself may fail before it writes the user, as with
/// `AliasExistsException`, and that would reveal the code to guesses that are never counted: concurrent ones, and those
/// on a full disk.
pub(crate) async fn attempt(cx: &Context<'_>, user: &User, edit: impl Fn(&mut User) -> Answer<bool>) -> Answer<User> {
    let count_if_wrong = |user: &mut User| if edit(&mut user.clone())? { Ok(true) } else { edit(user).map(|_| false) };
    if store::update(cx, user, count_if_wrong).await?.1
        && let (user, true) = store::update(cx, user, edit).await?
    {
        return Ok(user);
    }
    Err(mismatch())
}

async fn send_mail(cx: &Context<'_>, to: &str, subject: &str, body: &str) -> Answer<()> {
    let mail = Mail { sender_id: &cx.pool.id, to, reply_to: cx.pool.settings.reply_to.as_deref(), subject, body };
    let _admitted = cx.with_outside_call(true)?;
    cx.cognito.mailer.send(mail).await.map_err(not_delivered)
}

impl NewCode {
    pub async fn send(self, cx: &Context<'_>) -> Answer<CodeDeliveryDetailsType> {
        let template = &cx.pool.settings.verification;
        let subject = template.subject.as_deref().unwrap_or("Your verification code");
        let body = template.message.as_deref().unwrap_or("Your verification code is {####}.");
        send_mail(cx, &self.email, subject, &body.replace(PLACEHOLDER, &self.code)).await?;
        Ok(delivery(&self.email))
    }
}

/// Sends a temporary password.
pub(crate) async fn send_invitation(cx: &Context<'_>, user: &User, password: &str) -> Answer<()> {
    let (Some(email), template) = (user.email(), &cx.pool.settings.invitation) else { return Ok(()) };
    let subject = template.subject.as_deref().unwrap_or("Your temporary password");
    let body = template.message.as_deref().unwrap_or("Your username is {username} and temporary password is {####}");
    let name = if cx.pool.names.email_is_username { email } else { &user.username };
    send_mail(cx, email, subject, &body.replace("{username}", name).replace(PLACEHOLDER, password)).await
}

fn delivery(email: &str) -> CodeDeliveryDetailsType {
    let (name, domain) = email.rsplit_once('@').unwrap_or_default();
    CodeDeliveryDetailsType {
        attribute_name: Some(EMAIL.to_owned()),
        delivery_medium: Some("EMAIL".to_owned()),
        destination: Some(format!("{name:.1}***@{domain:.1}***")),
    }
}

/// Returns the response for a user who gets no code, which `PreventUserExistenceErrors` makes look like any other.
pub(crate) fn simulated_delivery(cx: &Context<'_>, name: &str) -> CodeDeliveryDetailsType {
    if name.contains('@') {
        return delivery(name);
    }
    let [letter, ..] = secrets::digest(&cx.pool, "delivery", cx.pool.names.normalize(name).as_bytes());
    delivery(&format!("{name}@{}", char::from(b'a' + letter % 26)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{operations::Request, tests::Fixture};

    #[tokio::test]
    async fn code_expires_after_a_day_or_for_a_new_password_after_an_hour() {
        let fixture = Fixture::new();
        let request = Request { cognito: &fixture.cognito, lineage: Default::default(), network: None };
        let cx = &request.in_pool(Default::default());
        for (purpose, hours) in [(Purpose::ConfirmSignUp, 24), (Purpose::VerifyEmail, 24), (Purpose::ResetPassword, 1)]
        {
            let mut user = User::default();
            fixture.clock.set_ahead(0);
            let NewCode { code, email } = add(cx, &mut user, purpose, "ada@example.com".to_owned()).unwrap();
            let redeem_after = |ms| {
                fixture.clock.set_ahead(ms);
                redeem(cx, &mut user.clone(), purpose, &code).map_err(|error| error.short_name())
            };
            assert_eq!(redeem_after(hours * 3_600_000 - 1), Ok(Some(email)));
            assert_eq!(redeem_after(hours * 3_600_000), Err("ExpiredCodeException"));
        }
    }
}
