//! Creates users, and confirms their sign-up.

use super::{Context, Request, check_enabled, check_secret_hash, passwords};
use crate::{
    api::{
        Answer,
        attributes::{self, Writer, given_attributes, is_email},
        generated::*,
        invalid, is_name, not_authorized, require,
    },
    codes,
    public::Network,
    secrets, store,
    triggers::Event,
};
use serde_json::{Value, json};
use stator_cognito_model::users::{Attributes, EMAIL, EMAIL_VERIFIED, PREFERRED_USERNAME, Purpose, Status, User};
use stator_item::Uuid;

// Anybody can sign up, and users do not expire, so these bound how fast a pool can fill the disk.
const SIGN_UP_BYTES_MAX: usize = 4 << 10;
const HOURLY_SIGN_UPS_MAX: u32 = 10_000;
const HOURLY_SIGN_UPS_OF_ADDRESS_MAX: u32 = 200;
/// The hourly limit is divided among counters, so that concurrent sign-ups seldom conflict.
const SIGN_UP_COUNTERS: u8 = 8;

async fn count_sign_up(cx: &Context<'_>, network: Network) -> Answer<()> {
    if let Some(network) = network {
        // Two bytes of the hash bound the number of counters, although a client may have billions of addresses.
        let hash = secrets::digest(&cx.pool, "client address", network.to_string().as_bytes());
        let name = format!("sign-ups-from/{}", hex::encode(&hash[..2]));
        if !store::count(cx, &name, HOURLY_SIGN_UPS_OF_ADDRESS_MAX).await? {
            let message = "Too many sign-ups have come from this IP address in this hour: try again later.";
            return Err(errors::LIMIT_EXCEEDED.response(message));
        }
    }
    let [random] = cx.cognito.random::<1>();
    let name = format!("sign-ups/{}", random % SIGN_UP_COUNTERS);
    if store::count(cx, &name, HOURLY_SIGN_UPS_MAX / u32::from(SIGN_UP_COUNTERS)).await? {
        return Ok(());
    }
    Err(errors::LIMIT_EXCEEDED.response("The user pool has had too many sign-ups in this hour: try again later."))
}

/// Returns an unconfirmed user without a password, who is not stored yet.
pub(super) fn new_user(cx: &Context<'_>, name: &str, mut given: Attributes, writer: Writer<'_>) -> Answer<User> {
    let (names, now_ms) = (cx.pool.names, cx.now_ms());
    require(is_name(name) && name.chars().count() <= 128, "A username has 1 to 128 characters, and no spaces.")?;
    let sub = Uuid::random(cx.cognito.environment.random.next_u128()).to_string();
    let mut username = names.normalize(name);
    if names.email_is_username {
        require(is_email(name), "Username should be an email.")?;
        let email = given.entry(EMAIL.to_owned()).or_insert_with(|| name.to_owned());
        require(names.normalize(email) == username, "The username and the attribute email must be the same.")?;
        username.clone_from(&sub);
    }
    let message = "Username cannot be of email format, since user pool is configured for email alias.";
    require(!names.email_is_alias || !is_email(name), message)?;
    let mut user = User { username, sub, created_ms: now_ms, modified_ms: now_ms, ..User::default() };
    attributes::set(&cx.pool, &mut user, &given, writer, true)?;
    Ok(user)
}

/// Invokes the trigger PreSignUp, and returns its response.
pub(super) async fn pre_sign_up(
    cx: &Context<'_>,
    source: &str,
    user: &User,
    validation_data: Option<Vec<AttributeType>>,
) -> Answer<Value> {
    let validation_data = validation_data.map(given_attributes);
    let request = json!({"userAttributes": user.attributes, "validationData": validation_data});
    let response = json!({"autoConfirmUser": false, "autoVerifyEmail": false, "autoVerifyPhone": false});
    let event = Event { source, username: &user.username, request, response };
    event.invoke(cx, &cx.pool.settings.triggers.pre_sign_up).await
}

pub(super) async fn post_confirmation(cx: &Context<'_>, user: &User) -> Answer<()> {
    let event = Event::about("PostConfirmation_ConfirmSignUp", user);
    event.invoke(cx, &cx.pool.settings.triggers.post_confirmation).await.map(drop)
}

pub(super) fn check_unconfirmed(user: &User) -> Answer<()> {
    let message = || format!("User cannot be confirmed. Current status is {}", user.status.name());
    if user.status == Status::Unconfirmed { Ok(()) } else { Err(not_authorized(message())) }
}

pub(crate) async fn sign_up(request: Request<'_>, input: SignUpRequest) -> Answer<SignUpResponse> {
    let (cx, client) = &request.with_client(&input.client_id, input.client_metadata).await?;
    check_secret_hash(client, &input.username, input.secret_hash.as_ref())?;
    if cx.pool.settings.is_admin_create_only {
        return Err(not_authorized("SignUp is not permitted for this user pool"));
    }
    let given = given_attributes(input.user_attributes.unwrap_or_default());
    let bytes: usize = given.iter().map(|(name, value)| name.len() + value.len()).sum();
    require(bytes <= SIGN_UP_BYTES_MAX, "SignUp takes at most 4 KiB of attributes: set the others after signing in.")?;
    let has_alias = cx.pool.names.preferred_username_is_alias && given.contains_key(PREFERRED_USERNAME);
    require(!has_alias, "An unconfirmed user cannot have a preferred_username, because it is an alias.")?;
    let mut user = new_user(cx, &input.username, given, Writer::User(client))?;
    attributes::check_required(&cx.pool, &user)?;
    user.password = passwords::permanent(cx, &user.username, &input.password.unwrap_or_default()).await?;
    let response = pre_sign_up(cx, "PreSignUp_SignUp", &user, input.validation_data).await?;
    for (member, name) in [("autoVerifyEmail", EMAIL), ("autoVerifyPhone", "phone_number")] {
        if response[member] == true {
            require(user.attributes.contains_key(name), &format!("The trigger set {member}, but there is no {name}."))?;
            user.attributes.insert(format!("{name}_verified"), "true".to_owned());
        }
    }
    let user_confirmed = response["autoConfirmUser"] == true;
    if user_confirmed {
        user.status = Status::Confirmed;
    }
    let email = user.email().filter(|_| cx.pool.settings.verifies_email && !user_confirmed).map(str::to_owned);
    let cx = &if user_confirmed { cx.with_post_confirmation()? } else { cx.with_outside_call(email.is_some())? };
    count_sign_up(cx, request.network).await?;
    codes::count_recipient(cx, email.as_deref()).await?;
    let code = email.map(|email| codes::add(cx, &mut user, Purpose::ConfirmSignUp, email)).transpose()?;
    store::create(cx, &user).await?;
    if user_confirmed {
        post_confirmation(cx, &user).await?;
    }
    let code_delivery_details = if let Some(code) = code { Some(code.send(cx).await?) } else { None };
    Ok(SignUpResponse { code_delivery_details, user_confirmed, user_sub: user.sub, session: None })
}

/// Finds a user. If the client hides whether users exist, one who cannot be confirmed is `None` like a missing one.
async fn find_to_confirm(cx: &Context<'_>, name: &str) -> Answer<Option<User>> {
    let is_hidden = |user: &User| cx.hides_user_existence() && (user.is_disabled || user.status != Status::Unconfirmed);
    Ok(cx.report_missing(store::find(cx, name).await?)?.filter(|user| !is_hidden(user)))
}

pub(crate) async fn confirm(request: Request<'_>, input: ConfirmSignUpRequest) -> Answer<()> {
    let (cx, client) = request.with_client(&input.client_id, input.client_metadata).await?;
    let cx = &Context { forces_alias: input.force_alias_creation == Some(true), ..cx };
    check_secret_hash(&client, &input.username, input.secret_hash.as_ref())?;
    let user = find_to_confirm(cx, &input.username).await?.ok_or_else(codes::mismatch)?;
    let confirm = |user: &mut User| {
        check_enabled(user)?;
        check_unconfirmed(user)?;
        let email = codes::redeem(cx, user, Purpose::ConfirmSignUp, &input.confirmation_code)?;
        let is_correct = email.is_some() && email.as_deref() == user.email();
        if is_correct {
            (user.status, user.modified_ms) = (Status::Confirmed, cx.now_ms());
            user.attributes.insert(EMAIL_VERIFIED.to_owned(), "true".to_owned());
        }
        Ok(is_correct)
    };
    let cx = &cx.with_post_confirmation()?;
    post_confirmation(cx, &codes::attempt(cx, &user, confirm).await?).await
}

pub(crate) async fn resend_code(
    request: Request<'_>,
    input: ResendConfirmationCodeRequest,
) -> Answer<ResendConfirmationCodeResponse> {
    let (cx, client) = &request.with_client(&input.client_id, None).await?;
    check_secret_hash(client, &input.username, input.secret_hash.as_ref())?;
    require(cx.pool.settings.verifies_email, "Cannot resend codes. Auto verification not turned on.")?;
    let add = |user: &mut User| {
        check_enabled(user)?;
        require(user.status == Status::Unconfirmed, "User is already confirmed.")?;
        let email = user.email().ok_or_else(|| invalid("The user has no email address."))?.to_owned();
        codes::add(cx, user, Purpose::ConfirmSignUp, email)
    };
    let details = match find_to_confirm(cx, &input.username).await? {
        Some(user) => {
            codes::count_recipient(cx, user.email()).await?;
            store::update(cx, &user, add).await?.1.send(cx).await?
        }
        None => codes::simulated_delivery(cx, &input.username),
    };
    Ok(ResendConfirmationCodeResponse { code_delivery_details: Some(details) })
}

/// Finds a user, or creates one from the response of the trigger UserMigration. `password` is `None` for
/// ForgotPassword.
pub(super) async fn find_or_migrate(cx: &Context<'_>, name: &str, password: Option<&str>) -> Answer<Option<User>> {
    let (found, function) = (store::find(cx, name).await?, &cx.pool.settings.triggers.user_migration);
    if found.is_some() || function.is_none() {
        return Ok(found);
    }
    let (source, request) = match password {
        Some(password) => {
            ("UserMigration_Authentication", json!({"password": password, "validationData": cx.metadata}))
        }
        None => ("UserMigration_ForgotPassword", json!({})),
    };
    let response = match (Event { source, username: name, request, response: json!({}) }).invoke(cx, function).await {
        // A function reports an unknown user by failing.
        Err(error) if error.short_name() == "UserLambdaValidationException" => return Ok(None),
        response => response?,
    };
    let Some(returned) = response["userAttributes"].as_object() else { return Ok(None) };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let given = returned.iter().filter(|(_, value)| !value.is_null());
    let mut given: Attributes = given.map(|(name, value)| (name.clone(), text(value))).collect();
    let username = given.remove("username").filter(|_| !cx.pool.names.email_is_username);
    let mut user = new_user(cx, username.as_deref().unwrap_or(name), given, Writer::Admin)?;
    let is_confirmed = password.is_some() && response["finalUserStatus"] == "CONFIRMED";
    user.status = if is_confirmed { Status::Confirmed } else { Status::ResetRequired };
    user.password = passwords::unchecked(cx, &user.username, password.unwrap_or(&passwords::generate(cx))).await?;
    let forcing = Context { forces_alias: response["forceAliasCreation"] == true, ..cx.clone() };
    match store::create(&forcing, &user).await {
        Ok(()) => Ok(Some(user)),
        // A concurrent request may have migrated the user.
        Err(error) => store::find(cx, name).await?.map(Some).ok_or(error),
    }
}
