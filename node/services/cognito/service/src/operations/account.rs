//! The operations of a signed-in user on the user's own account.

use super::{Context, Request, passwords};
use crate::{
    api::{
        Answer,
        attributes::{self, Writer, attribute_list, given_attributes},
        generated::*,
        invalid, not_authorized, require, unsupported,
    },
    codes, sessions, store,
};
use stator_cognito_model::{
    state::AppClient,
    users::{Attributes, EMAIL, EMAIL_VERIFIED, Purpose, Status, User},
};
use std::sync::Arc;

async fn authenticate<'a>(request: Request<'a>, token: &str) -> Answer<(Context<'a>, Arc<AppClient>, User)> {
    let invalid_token = || not_authorized("Invalid Access Token");
    let client_id = sessions::client_id_of(token).ok_or_else(invalid_token)?;
    let (cx, client) = request.find_client(&client_id).await?.ok_or_else(invalid_token)?;
    let user = sessions::authenticate(&cx, token).await?;
    Ok((cx, client, user))
}

pub(crate) async fn get(request: Request<'_>, input: GetUserRequest) -> Answer<GetUserResponse> {
    let (_, client, user) = authenticate(request, &input.access_token).await?;
    let user_attributes = attribute_list(attributes::readable(&client, &user));
    Ok(GetUserResponse { user_attributes, username: user.username, ..Default::default() })
}

/// Changes attributes, of which an empty one is deleted. Sends a code to a new address that is to be verified.
pub(crate) async fn change_attributes(
    cx: &Context<'_>,
    user: &User,
    given: Attributes,
    writer: Writer<'_>,
) -> Answer<Option<CodeDeliveryDetailsType>> {
    let set = |user: &mut User| {
        let unverified = attributes::set(&cx.pool, user, &given, writer, false);
        unverified.map(|email| email.filter(|_| cx.pool.settings.verifies_email))
    };
    let counted = set(&mut user.clone())?;
    let cx = &cx.with_outside_call(counted.is_some())?;
    codes::count_recipient(cx, counted.as_deref()).await?;
    let change = |user: &mut User| {
        let unverified = set(user)?;
        if unverified.is_some() && unverified != counted {
            return Err(store::conflict());
        }
        user.modified_ms = cx.now_ms();
        let purpose = if user.status == Status::Unconfirmed { Purpose::ConfirmSignUp } else { Purpose::VerifyEmail };
        unverified.map(|email| codes::add(cx, user, purpose, email)).transpose()
    };
    let (_, code) = store::update(cx, user, change).await?;
    if let Some(code) = code { code.send(cx).await.map(Some) } else { Ok(None) }
}

/// Returns the change that deletes attributes.
pub(super) fn emptied(names: Vec<String>) -> Attributes {
    names.into_iter().map(|name| (name, String::new())).collect()
}

pub(crate) async fn update_attributes(
    request: Request<'_>,
    input: UpdateUserAttributesRequest,
) -> Answer<UpdateUserAttributesResponse> {
    let (cx, client, user) = &authenticate(request, &input.access_token).await?;
    let details = change_attributes(cx, user, given_attributes(input.user_attributes), Writer::User(client)).await?;
    Ok(UpdateUserAttributesResponse { code_delivery_details_list: details.map(|details| vec![details]) })
}

pub(crate) async fn delete_attributes(request: Request<'_>, input: DeleteUserAttributesRequest) -> Answer<()> {
    let (cx, client, user) = &authenticate(request, &input.access_token).await?;
    change_attributes(cx, user, emptied(input.user_attribute_names), Writer::User(client)).await.map(drop)
}

fn check_is_email(attribute_name: &str) -> Answer<()> {
    if attribute_name == "phone_number" {
        return Err(unsupported("Verification by SMS"));
    }
    require(attribute_name == EMAIL, "Only the attribute email can be verified.")
}

fn email_to_verify(user: &User) -> Option<&str> {
    user.codes.get(&Purpose::VerifyEmail).map(|code| code.email.as_str()).or(user.email())
}

pub(crate) async fn send_code(
    request: Request<'_>,
    input: GetUserAttributeVerificationCodeRequest,
) -> Answer<GetUserAttributeVerificationCodeResponse> {
    let (cx, _, user) = &authenticate(request, &input.access_token).await?;
    check_is_email(&input.attribute_name)?;
    let counted = email_to_verify(user).ok_or_else(|| invalid("The user has no email address."))?;
    codes::count_recipient(cx, Some(counted)).await?;
    let add = |user: &mut User| {
        let email = email_to_verify(user).filter(|email| *email == counted).ok_or_else(store::conflict)?.to_owned();
        codes::add(cx, user, Purpose::VerifyEmail, email)
    };
    let details = store::update(cx, user, add).await?.1.send(cx).await?;
    Ok(GetUserAttributeVerificationCodeResponse { code_delivery_details: Some(details) })
}

pub(crate) async fn verify_attribute(request: Request<'_>, input: VerifyUserAttributeRequest) -> Answer<()> {
    let (cx, _, user) = &authenticate(request, &input.access_token).await?;
    check_is_email(&input.attribute_name)?;
    let verify = |user: &mut User| {
        let Some(email) = codes::redeem(cx, user, Purpose::VerifyEmail, &input.code)? else { return Ok(false) };
        user.codes.retain(|_, code| code.email == email);
        user.attributes.extend([(EMAIL.to_owned(), email), (EMAIL_VERIFIED.to_owned(), "true".to_owned())]);
        user.modified_ms = cx.now_ms();
        Ok(true)
    };
    codes::attempt(cx, user, verify).await.map(drop)
}

pub(crate) async fn change_password(request: Request<'_>, input: ChangePasswordRequest) -> Answer<()> {
    let (cx, _, user) = &authenticate(request, &input.access_token).await?;
    let previous = input.previous_password.ok_or_else(|| invalid("Missing required parameter PreviousPassword"))?;
    let password = passwords::permanent(cx, &user.username, &input.proposed_password).await?;
    passwords::verify(cx, Some(user), &previous).await?;
    let change = |current: &mut User| {
        if current.password.salt != user.password.salt || current.sign_outs != user.sign_outs {
            return Err(passwords::incorrect());
        }
        passwords::set(cx, current, &password);
        Ok(())
    };
    store::update(cx, user, change).await.map(drop)
}

pub(super) async fn end_sessions(cx: &Context<'_>, user: &User) -> Answer<()> {
    let sign_out = |user: &mut User| {
        user.sign_outs += 1;
        Ok(())
    };
    store::update(cx, user, sign_out).await.map(drop)
}

pub(crate) async fn sign_out(request: Request<'_>, input: GlobalSignOutRequest) -> Answer<()> {
    let (cx, _, user) = &authenticate(request, &input.access_token).await?;
    end_sessions(cx, user).await
}

pub(crate) async fn delete(request: Request<'_>, input: DeleteUserRequest) -> Answer<()> {
    let (cx, _, user) = &authenticate(request, &input.access_token).await?;
    store::delete(cx, user).await
}
