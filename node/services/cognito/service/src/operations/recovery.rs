//! Resets a forgotten password with a code.

use super::{Context, Request, check_enabled, check_secret_hash, passwords, sign_up::find_or_migrate};
use crate::{
    api::{Answer, generated::*, invalid, not_authorized},
    codes, store,
    triggers::Event,
};
use stator_cognito_model::users::{Purpose, Status, User};

/// Returns the address that gets the code for a new password.
pub(super) fn recovery_email(user: &User) -> Answer<String> {
    check_enabled(user)?;
    if matches!(user.status, Status::ForceChangePassword) {
        return Err(not_authorized("User password cannot be reset in the current state."));
    }
    let message = "Cannot reset password for the user as there is no registered/verified email or phone_number";
    let email = user.verified_email().filter(|_| user.status != Status::Unconfirmed);
    email.map(str::to_owned).ok_or_else(|| invalid(message))
}

pub(super) fn check_allowed(cx: &Context<'_>) -> Answer<()> {
    let mechanisms = &cx.pool.settings.recovery;
    let is_allowed = mechanisms.is_empty() || mechanisms.iter().any(|(name, _)| name == "verified_email");
    if is_allowed { Ok(()) } else { Err(not_authorized("Contact administrator to reset password.")) }
}

pub(crate) async fn forgot(request: Request<'_>, input: ForgotPasswordRequest) -> Answer<ForgotPasswordResponse> {
    let (cx, client) = &request.with_client(&input.client_id, input.client_metadata).await?;
    check_secret_hash(client, &input.username, input.secret_hash.as_ref())?;
    check_allowed(cx)?;
    codes::check_can_send(cx)?;
    let user = cx.report_missing(find_or_migrate(cx, &input.username, None).await?)?;
    let add = |user: &mut User| {
        let email = recovery_email(user)?;
        codes::add(cx, user, Purpose::ResetPassword, email)
    };
    let details = match user.filter(|user| !cx.hides_user_existence() || recovery_email(user).is_ok()) {
        Some(user) => store::update(cx, &user, add).await?.1.send(cx).await?,
        None => codes::simulated_delivery(cx, &input.username),
    };
    Ok(ForgotPasswordResponse { code_delivery_details: Some(details) })
}

pub(crate) async fn confirm(request: Request<'_>, input: ConfirmForgotPasswordRequest) -> Answer<()> {
    let (cx, client) = &request.with_client(&input.client_id, input.client_metadata).await?;
    check_secret_hash(client, &input.username, input.secret_hash.as_ref())?;
    let user = cx.report_missing(store::find(cx, &input.username).await?)?;
    let password = passwords::permanent(cx, user.as_ref().map_or("", |user| &user.username), &input.password).await?;
    let reset = |user: &mut User| {
        if !cx.hides_user_existence() {
            check_enabled(user)?;
        }
        let email = codes::redeem(cx, user, Purpose::ResetPassword, &input.confirmation_code)?;
        if email.is_none() || email != recovery_email(user).ok() {
            return Ok(false);
        }
        passwords::set(cx, user, &password);
        // Whoever knew the old password must lose access.
        user.sign_outs += 1;
        Ok(true)
    };
    let cx = &cx.with_post_confirmation()?;
    let user = codes::attempt(cx, &user.ok_or_else(codes::mismatch)?, reset).await?;
    let event = Event::about("PostConfirmation_ConfirmForgotPassword", &user);
    event.invoke(cx, &cx.pool.settings.triggers.post_confirmation).await.map(drop)
}
