//! Stores and checks passwords, and locks a user out after wrong ones.

use super::Context;
use crate::{
    api::{Answer, attributes::check_password, generated::errors, not_authorized},
    secrets, srp, store, unavailable,
};
use stator_aws::ErrorResponse;
use stator_catalog::Secret;
use stator_cognito_model::users::{Password, Purpose, Status, User, is_in_future};

/// The failure that starts a lockout of one second. Each further one doubles it. Source: Amazon Cognito Developer
/// Guide, "Lockout behavior for failed sign-in attempts".
const FIRST_LOCKING_FAILURE: u32 = 5;
/// The longest lockout. Failures are forgotten after this time without a lockout.
const LOCKOUT_MS_MAX: u64 = 900_000;
/// For each user and hour. It bounds the number of a user's sessions.
const SIGN_INS_MAX: u32 = 3_600;
const LABEL: &str = "verifier";

pub(super) fn incorrect() -> ErrorResponse {
    not_authorized("Incorrect username or password.")
}

async fn compute_verifier(cx: &Context<'_>, username: &str, password: &str, salt: [u8; 16]) -> Answer<Vec<u8>> {
    let (identity, password) = (srp::identity(&cx.pool.id, username), password.to_owned());
    cx.cognito.threads.run(&cx.pool.id, move || srp::verifier(&identity, &password, &salt)).await
}

/// Returns the stored form of a password that need not meet the pool's policy.
pub(super) async fn unchecked(cx: &Context<'_>, username: &str, password: &str) -> Answer<Password> {
    let salt = as_salt(cx.cognito.random());
    let verifier = compute_verifier(cx, username, password, salt).await?;
    let sealed_verifier = Secret(secrets::seal(cx.cognito, &cx.pool, LABEL, verifier)?);
    Ok(Password { salt, sealed_verifier, expires_ms: None })
}

/// Returns the stored form of a new password. Fails with `InvalidPasswordException`.
pub(super) async fn permanent(cx: &Context<'_>, username: &str, password: &str) -> Answer<Password> {
    check_password(&cx.pool.settings.password_policy, password)?;
    unchecked(cx, username, password).await
}

/// Like [`permanent`], for a password that must be changed at the first sign-in.
pub(super) async fn temporary(cx: &Context<'_>, username: &str, password: &str) -> Answer<Password> {
    let expires_ms = Some(cx.now_ms() + cx.pool.settings.password_policy.temporary_days * 86_400_000);
    Ok(Password { expires_ms, ..permanent(cx, username, password).await? })
}

/// Returns a random password that meets the pool's policy.
pub(super) fn generate(cx: &Context<'_>) -> String {
    let length = cx.pool.settings.password_policy.minimum_length.max(16) as usize;
    format!("Aa1-{}", secrets::random_text(&*cx.cognito.environment.random, secrets::LETTERS_AND_DIGITS, length))
}

/// Replaces a user's password, and sets the status that goes with it.
pub(super) fn set(cx: &Context<'_>, user: &mut User, password: &Password) {
    user.status = if password.expires_ms.is_some() { Status::ForceChangePassword } else { Status::Confirmed };
    (user.password, user.failures, user.modified_ms) = (password.clone(), 0, cx.now_ms());
    user.codes.remove(&Purpose::ResetPassword);
}

/// Clients disagree on the leading zeros of a salt, so it gets none.
pub(super) fn as_salt(mut random: [u8; 16]) -> [u8; 16] {
    random[0] |= 1;
    random
}

/// Returns the user's verifier. For a user who does not exist, it returns one whose password nobody knows.
pub(super) fn verifier(cx: &Context<'_>, user: Option<&User>) -> Answer<Vec<u8>> {
    let Some(user) = user else { return Ok(cx.cognito.random::<383>().to_vec()) };
    let opened = secrets::open(&cx.pool, LABEL, &user.password.sealed_verifier.0);
    opened.ok_or_else(|| unavailable("cannot decrypt a password verifier"))
}

/// Checks a password and [records the attempt](record_attempt). It computes as much for a user who does not exist.
pub(super) async fn verify(cx: &Context<'_>, user: Option<&User>, password: &str) -> Answer<User> {
    let (username, salt) = user.map_or(("", [1; 16]), |user| (&user.username, user.password.salt));
    let is_correct = secrets::is_equal(compute_verifier(cx, username, password, salt).await?, verifier(cx, user)?);
    record_attempt(cx, user.ok_or_else(incorrect)?, is_correct).await
}

fn lockout_ms(failures: u32) -> u64 {
    failures.checked_sub(FIRST_LOCKING_FAILURE).map_or(0, |doublings| LOCKOUT_MS_MAX.min(1_000 << doublings.min(10)))
}

/// Records an attempt with the password that `user` has, and returns the user's current state if it succeeds. The
/// outcome is revealed only after the write, so that concurrent guesses cannot evade the lockout.
pub(super) async fn record_attempt(cx: &Context<'_>, user: &User, is_correct: bool) -> Answer<User> {
    let record = |current: &mut User| {
        if is_in_future(current.last_failure_ms, cx.now_ms()) {
            current.failures = 0;
        }
        let (now_ms, end_ms) = (cx.now_ms(), current.last_failure_ms + lockout_ms(current.failures));
        if current.failures >= FIRST_LOCKING_FAILURE && now_ms < end_ms {
            return Err(not_authorized("Password attempts exceeded"));
        }
        if current.sign_ins.get(now_ms) >= SIGN_INS_MAX {
            return Err(errors::TOO_MANY_REQUESTS.response("The user signs in too often: use the refresh token."));
        }
        let is_accepted = is_correct && current.password.salt == user.password.salt;
        if is_accepted {
            current.failures = 0;
            current.sign_ins.add(now_ms);
        } else {
            let earlier = if now_ms < end_ms + LOCKOUT_MS_MAX { current.failures } else { 0 };
            (current.failures, current.last_failure_ms) = (earlier.saturating_add(1), now_ms);
        }
        Ok(is_accepted)
    };
    let (user, is_accepted) = store::update(cx, user, record).await?;
    if !is_accepted {
        cx.cognito.metrics.wrong_passwords.inc();
        return Err(incorrect());
    }
    Ok(user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lockout_doubles_from_the_fifth_failure_up_to_15_minutes() {
        assert_eq!([4, 5, 6, 14, 15, u32::MAX].map(lockout_ms), [0, 1_000, 2_000, 512_000, 900_000, 900_000]);
    }
}
