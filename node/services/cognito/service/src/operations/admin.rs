//! An administrator's operations on one user.

use super::{
    Context,
    account::{change_attributes, emptied, end_sessions},
    listing::{describe_user, group_id},
    passwords, recovery, sign_up,
};
use crate::{
    api::{
        Answer,
        attributes::{Writer, given_attributes},
        generated::*,
        require, unsupported,
    },
    codes, store,
};
use stator_cognito_model::users::{Purpose, Status, User};

/// AWS's quota.
const GROUPS_OF_USER_MAX: usize = 100;

/// Changes the user with this username or alias.
async fn change<T>(cx: &Context<'_>, name: &str, edit: impl Fn(&mut User) -> Answer<T>) -> Answer<(User, T)> {
    let edit = |user: &mut User| {
        user.modified_ms = cx.now_ms();
        edit(user)
    };
    store::update(cx, &cx.user(name).await?, edit).await
}

pub(crate) async fn create(cx: Context<'_>, input: AdminCreateUserRequest) -> Answer<AdminCreateUserResponse> {
    let cx = &Context { metadata: input.client_metadata, forces_alias: input.force_alias_creation == Some(true), ..cx };
    let (action, mediums) = (input.message_action.as_deref(), input.desired_delivery_mediums.unwrap_or_default());
    let is_sent = action != Some("SUPPRESS");
    if is_sent && mediums.iter().any(|medium| medium == "SMS") {
        return Err(unsupported("Delivery by SMS"));
    }
    let given = given_attributes(input.user_attributes.unwrap_or_default());
    let mut user = match action {
        Some("RESEND") => cx.user(&input.username).await?,
        _ => sign_up::new_user(cx, &input.username, given, Writer::Admin)?,
    };
    let temporary_password = input.temporary_password.filter(|password| !password.is_empty());
    if is_sent && user.email().is_some() {
        codes::check_can_send(cx)?;
    } else if is_sent {
        require(mediums.is_empty(), "No email provided but desired delivery medium was Email")?;
    }
    let temporary_password = temporary_password.unwrap_or_else(|| passwords::generate(cx));
    let password = passwords::temporary(cx, &user.username, &temporary_password).await?;
    let cx = &cx.with_outside_call(is_sent && user.email().is_some())?;
    if action == Some("RESEND") {
        let renew = |user: &mut User| {
            if user.status != Status::ForceChangePassword {
                let message = "Resend not possible. The user's status is not FORCE_CHANGE_PASSWORD.";
                return Err(errors::UNSUPPORTED_USER_STATE.response(message));
            }
            passwords::set(cx, user, &password);
            Ok(())
        };
        user = store::update(cx, &user, renew).await?.0;
    } else {
        sign_up::pre_sign_up(cx, "PreSignUp_AdminCreateUser", &user, input.validation_data).await?;
        passwords::set(cx, &mut user, &password);
        store::create(cx, &user).await?;
    }
    if is_sent {
        codes::send_invitation(cx, &user, &temporary_password).await?;
    }
    Ok(AdminCreateUserResponse { user: Some(describe_user(&user)) })
}

pub(crate) async fn get(cx: Context<'_>, input: AdminGetUserRequest) -> Answer<AdminGetUserResponse> {
    let user = cx.user(&input.username).await?;
    let UserType { attributes, enabled, user_create_date, user_last_modified_date, user_status, .. } =
        describe_user(&user);
    Ok(AdminGetUserResponse {
        enabled,
        user_attributes: attributes,
        user_create_date,
        user_last_modified_date,
        user_status,
        username: user.username,
        ..Default::default()
    })
}

pub(crate) async fn delete(cx: Context<'_>, input: AdminDeleteUserRequest) -> Answer<()> {
    store::delete(&cx, &cx.user(&input.username).await?).await
}

pub(crate) async fn set_password(cx: Context<'_>, input: AdminSetUserPasswordRequest) -> Answer<()> {
    let user = cx.user(&input.username).await?;
    let password = match input.permanent {
        Some(true) => passwords::permanent(&cx, &user.username, &input.password).await?,
        _ => passwords::temporary(&cx, &user.username, &input.password).await?,
    };
    let set = |user: &mut User| {
        passwords::set(&cx, user, &password);
        Ok(())
    };
    store::update(&cx, &user, set).await.map(drop)
}

pub(crate) async fn reset_password(cx: Context<'_>, input: AdminResetUserPasswordRequest) -> Answer<()> {
    recovery::check_allowed(&cx)?;
    let reset = |user: &mut User| {
        let email = recovery::recovery_email(user)?;
        (user.status, user.sign_outs) = (Status::ResetRequired, user.sign_outs + 1);
        codes::reset_limits(user);
        codes::add(&cx, user, Purpose::ResetPassword, email)
    };
    let user = cx.user(&input.username).await?;
    store::update(&cx, &user, reset).await?.1.send(&cx).await.map(drop)
}

pub(crate) async fn confirm(cx: Context<'_>, input: AdminConfirmSignUpRequest) -> Answer<()> {
    let cx = &Context { metadata: input.client_metadata, ..cx }.with_post_confirmation()?;
    let confirm = |user: &mut User| sign_up::check_unconfirmed(user).map(|()| user.status = Status::Confirmed);
    let (user, ()) = change(cx, &input.username, confirm).await?;
    sign_up::post_confirmation(cx, &user).await
}

pub(crate) async fn update_attributes(cx: Context<'_>, input: AdminUpdateUserAttributesRequest) -> Answer<()> {
    let user = cx.user(&input.username).await?;
    change_attributes(&cx, &user, given_attributes(input.user_attributes), Writer::Admin).await.map(drop)
}

pub(crate) async fn delete_attributes(cx: Context<'_>, input: AdminDeleteUserAttributesRequest) -> Answer<()> {
    let user = cx.user(&input.username).await?;
    change_attributes(&cx, &user, emptied(input.user_attribute_names), Writer::Admin).await.map(drop)
}

pub(crate) async fn enable(cx: Context<'_>, input: AdminEnableUserRequest) -> Answer<()> {
    let enable = |user: &mut User| {
        user.is_disabled = false;
        Ok(())
    };
    change(&cx, &input.username, enable).await.map(drop)
}

pub(crate) async fn disable(cx: Context<'_>, input: AdminDisableUserRequest) -> Answer<()> {
    let disable = |user: &mut User| {
        (user.is_disabled, user.sign_outs) = (true, user.sign_outs + 1);
        Ok(())
    };
    change(&cx, &input.username, disable).await.map(drop)
}

pub(crate) async fn sign_out(cx: Context<'_>, input: AdminUserGlobalSignOutRequest) -> Answer<()> {
    end_sessions(&cx, &cx.user(&input.username).await?).await
}

pub(crate) async fn add_to_group(cx: Context<'_>, input: AdminAddUserToGroupRequest) -> Answer<()> {
    let (id, pool) = (group_id(&cx.pool, &input.group_name)?, &cx.pool);
    let add = |user: &mut User| {
        // Forget deleted groups. A newer id is of a group that was created during this request.
        user.groups.retain(|id| *id > pool.last_group_id || pool.groups.values().any(|group| group.id == *id));
        user.groups.insert(id);
        let too_many = || errors::LIMIT_EXCEEDED.response(format!("A user can be in {GROUPS_OF_USER_MAX} groups."));
        if user.groups.len() > GROUPS_OF_USER_MAX { Err(too_many()) } else { Ok(()) }
    };
    change(&cx, &input.username, add).await.map(drop)
}

pub(crate) async fn remove_from_group(cx: Context<'_>, input: AdminRemoveUserFromGroupRequest) -> Answer<()> {
    let id = group_id(&cx.pool, &input.group_name)?;
    change(&cx, &input.username, |user| Ok(user.groups.remove(&id))).await.map(drop)
}
