//! The Cognito user pools API, whose requests are recognized by their `X-Amz-Target` header.

mod control;

use crate::{
    Cognito,
    api::{self, Answer, Operation, generated::SIGNING_NAME, invalid},
    operations::{Context, Request, account, admin, listing, recovery, sign_in, sign_up},
};
use control::Control;
use http::{Response, request};
use serde_json::Value;
use stator_aws::{
    Error, ErrorResponse, memory,
    model::{Input, ToJson},
};
use stator_environment::BoxFuture;
use stator_gateway::{
    Allowlist, Call, Category, ErrorReply, Gateway, Guarded, Handler, ReplyBody, RequestMemory, Service, is_json,
    reply::{self, JSON_1_1},
    target,
};
use std::{borrow::Cow, sync::Arc};
use tokio::sync::oneshot;

/// The most bytes in the body of an operation that anybody can call.
const UNSIGNED_BODY_BYTES_MAX: usize = 128 << 10;
const BODY_BYTES_MAX: usize = 512 << 10;
/// As in CloudTrail, usernames and attributes are not logged.
const AUDITED_FIELDS: Allowlist = Allowlist {
    strings: "UserPoolId ClientId PoolName ClientName GroupName RoleArn Identifier Domain ResourceArn AuthFlow \
              ChallengeName MessageAction DeletionProtection",
    others: "LambdaConfig Policies ExplicitAuthFlows AllowedOAuthFlows AllowedOAuthScopes Permanent UserPoolTags Tags",
};

/// The Cognito user pools service.
pub struct CognitoApi(pub Guarded<Arc<Cognito>>);

impl Handler for CognitoApi {
    const NAME: &'static str = SIGNING_NAME;
    /// The operation, or the error for an unsupported operation.
    type Request = Answer<Operation>;
    type Reply = Response<ReplyBody>;
    type Error = ErrorResponse;

    fn operation(request: &Self::Request) -> Option<Cow<'static, str>> {
        request.as_ref().ok().map(|operation| operation.name().into())
    }

    fn category(request: &Self::Request) -> Category {
        if is_unsigned(request) { Category::Data } else { Category::Management }
    }

    async fn answer(&self, request: &mut Self::Request, call: &Call<'_>) -> Answer<Self::Reply> {
        let (body, operation) = (&call.admitted()?.body.bytes[..], request.clone()?);
        if call.is_unsigned() && !api::is_unsigned(operation) {
            return Err(Error::MissingAuthenticationToken.into());
        }
        let _memory = RequestMemory::new(call.gateway, memory::of_json(body)).await?;
        let json = if api::is_unsigned(operation) {
            let cognito = self.0.get(call.allow_anyone()?).clone();
            let (network, admitted) = cognito.addresses.admit(call)?;
            let (lineage, body) = (call.lineage(), call.admitted()?.body.bytes.clone());
            let answer = async move {
                let _admitted = admitted;
                answer_unsigned(Request { cognito: &cognito, lineage, network }, operation, &body).await
            };
            if may_confirm_user(operation) { detached(call, answer).await? } else { answer.await? }
        } else {
            Control::new(call, &self.0, operation, body).await?.answer().await?
        };
        Ok(reply::typed(200, json, JSON_1_1))
    }

    fn audit_parameters(&self, _: (&str, Category), _: &request::Parts, body: &[u8]) -> Value {
        AUDITED_FIELDS.parameters(body).into()
    }
}

impl Service for CognitoApi {
    const ACCEPTS_UNSIGNED: bool = true;

    fn claim(&self, head: &request::Parts) -> Option<Self::Request> {
        let own = target(head).filter(|target| target.starts_with(Operation::TARGET_PREFIX) && is_json(head));
        own.map(api::operation_of)
    }

    fn refuse(_: &Self::Request, _: &Gateway, error: ErrorResponse) -> ErrorReply {
        let name = http::HeaderValue::from_static(error.short_name());
        let mut reply = reply::json_error(error, JSON_1_1);
        // Amplify and amazon-cognito-identity-js read the error's name from this header.
        reply.1.headers_mut().insert("x-amzn-errortype", name);
        reply
    }

    fn body_bytes_max(request: &Self::Request) -> usize {
        if is_unsigned(request) { UNSIGNED_BODY_BYTES_MAX } else { BODY_BYTES_MAX }
    }
}

fn is_unsigned(request: &Answer<Operation>) -> bool {
    request.as_ref().is_ok_and(|operation| api::is_unsigned(*operation))
}

fn may_confirm_user(operation: Operation) -> bool {
    matches!(operation, Operation::SignUp | Operation::ConfirmSignUp | Operation::ConfirmForgotPassword)
}

/// Runs an operation to its end even if the client disconnects, which would otherwise skip PostConfirmation.
async fn detached(call: &Call<'_>, answer: impl Future<Output = Answer<Vec<u8>>> + Send + 'static) -> Answer<Vec<u8>> {
    let (sender, result) = oneshot::channel();
    call.gateway.environment.tasks.spawn("user pool request", Box::pin(async move { drop(sender.send(answer.await)) }));
    result.await.map_err(crate::unavailable)?
}

/// The result of an operation, which is a structure or nothing.
trait Output {
    fn json(&self) -> Vec<u8>;
}

impl Output for () {
    fn json(&self) -> Vec<u8> {
        b"{}".to_vec()
    }
}

macro_rules! outputs {
    ($($name:ident)*) => {$(
        impl Output for api::generated::$name {
            fn json(&self) -> Vec<u8> {
                self.to_json()
            }
        }
    )*};
}

outputs! {
    AdminCreateUserResponse AdminGetUserResponse AdminListGroupsForUserResponse ForgotPasswordResponse
    GetTokensFromRefreshTokenResponse GetUserAttributeVerificationCodeResponse GetUserResponse InitiateAuthResponse
    ListUsersInGroupResponse ListUsersResponse ResendConfirmationCodeResponse SignUpResponse
    UpdateUserAttributesResponse
}

/// Parses a request. The error for a violated constraint leaves out the value, which may be a password.
fn parse<I: Input>(body: &[u8]) -> Answer<I> {
    I::parse(body).map_err(|error| match error {
        Error::Validation(message) => invalid(match message.rsplit_once("' at '") {
            Some((_, rest)) => format!("1 validation error detected: Value at '{rest}"),
            None => message,
        }),
        other => other.into(),
    })
}

/// Runs an operation. The future is boxed, so that the caller's does not have the size of the largest.
fn run<'a, C, I: Input, O: Output, F: Future<Output = Answer<O>> + Send + 'a>(
    context: C,
    body: &[u8],
    operation: impl FnOnce(C, I) -> F,
) -> BoxFuture<'a, Answer<Vec<u8>>> {
    let running = parse(body).map(|input| operation(context, input));
    Box::pin(async move { Ok(running?.await?.json()) })
}

fn answer_unsigned<'a>(request: Request<'a>, operation: Operation, body: &[u8]) -> BoxFuture<'a, Answer<Vec<u8>>> {
    match operation {
        Operation::SignUp => run(request, body, sign_up::sign_up),
        Operation::ConfirmSignUp => run(request, body, sign_up::confirm),
        Operation::ResendConfirmationCode => run(request, body, sign_up::resend_code),
        Operation::InitiateAuth => run(request, body, sign_in::initiate),
        Operation::RespondToAuthChallenge => run(request, body, sign_in::respond),
        Operation::GetTokensFromRefreshToken => run(request, body, sign_in::get_tokens),
        Operation::RevokeToken => run(request, body, sign_in::revoke),
        Operation::ForgotPassword => run(request, body, recovery::forgot),
        Operation::ConfirmForgotPassword => run(request, body, recovery::confirm),
        Operation::GetUser => run(request, body, account::get),
        Operation::UpdateUserAttributes => run(request, body, account::update_attributes),
        Operation::DeleteUserAttributes => run(request, body, account::delete_attributes),
        Operation::GetUserAttributeVerificationCode => run(request, body, account::send_code),
        Operation::VerifyUserAttribute => run(request, body, account::verify_attribute),
        Operation::ChangePassword => run(request, body, account::change_password),
        Operation::GlobalSignOut => run(request, body, account::sign_out),
        Operation::DeleteUser => run(request, body, account::delete),
        _ => Box::pin(async { Err(Error::UnknownOperation.into()) }),
    }
}

/// Answers a signed operation on users, which has been authorized on the context's pool.
fn answer_admin<'a>(cx: Context<'a>, operation: Operation, body: &[u8]) -> BoxFuture<'a, Answer<Vec<u8>>> {
    match operation {
        Operation::AdminCreateUser => run(cx, body, admin::create),
        Operation::AdminGetUser => run(cx, body, admin::get),
        Operation::AdminDeleteUser => run(cx, body, admin::delete),
        Operation::AdminSetUserPassword => run(cx, body, admin::set_password),
        Operation::AdminResetUserPassword => run(cx, body, admin::reset_password),
        Operation::AdminConfirmSignUp => run(cx, body, admin::confirm),
        Operation::AdminUpdateUserAttributes => run(cx, body, admin::update_attributes),
        Operation::AdminDeleteUserAttributes => run(cx, body, admin::delete_attributes),
        Operation::AdminEnableUser => run(cx, body, admin::enable),
        Operation::AdminDisableUser => run(cx, body, admin::disable),
        Operation::AdminUserGlobalSignOut => run(cx, body, admin::sign_out),
        Operation::AdminAddUserToGroup => run(cx, body, admin::add_to_group),
        Operation::AdminRemoveUserFromGroup => run(cx, body, admin::remove_from_group),
        Operation::AdminInitiateAuth => run(cx, body, sign_in::admin_initiate),
        Operation::AdminRespondToAuthChallenge => run(cx, body, sign_in::admin_respond),
        Operation::AdminListGroupsForUser => run(cx, body, listing::groups_of_user),
        Operation::ListUsers => run(cx, body, listing::users),
        Operation::ListUsersInGroup => run(cx, body, listing::members),
        _ => Box::pin(async { Err(Error::UnknownOperation.into()) }),
    }
}
