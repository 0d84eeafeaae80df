//! Sends Streams, Lambda and other raw requests through the SDK's DynamoDB client. An interceptor replaces a
//! placeholder request before it is signed, and captures the reply after the SDK has read it. Node selection, signing,
//! timeouts and error handling are therefore the same as for all other requests.

use aws_sdk_dynamodb::{
    config::{
        ConfigBag, Intercept, RuntimeComponents,
        interceptors::{AfterDeserializationInterceptorContextRef, BeforeTransmitInterceptorContextMut},
    },
    error::BoxError,
};
use aws_types::SigningName;
use serde_json::Value as Json;
use std::sync::{Arc, Mutex, PoisonError};

/// An interceptor that replaces the SDK's request with another one, and captures the reply.
#[derive(Clone, Debug)]
pub(crate) struct RequestOverride {
    route: Route,
    body: String,
    reply: Arc<Mutex<Option<Vec<u8>>>>,
}

/// How a request names its operation: by the `x-amz-target` header, by HTTP method and path, or in IAM's form.
#[derive(Clone, Debug)]
enum Route {
    Target(String),
    Path { method: &'static str, path: String },
    IamForm,
}

impl RequestOverride {
    pub fn with_target(target: impl Into<String>, body: &Json) -> RequestOverride {
        RequestOverride { route: Route::Target(target.into()), body: body.to_string(), reply: Arc::default() }
    }

    /// Creates an override for a Lambda API request. A null `body` sends an empty body.
    pub fn with_path(method: &'static str, path: &str, body: &Json) -> RequestOverride {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        RequestOverride { route: Route::Path { method, path: path.to_owned() }, body, reply: Arc::default() }
    }

    /// Creates an override for an IAM request. `form` is URL-encoded, and has the action and its parameters.
    pub fn with_iam_form(form: &str) -> RequestOverride {
        RequestOverride { route: Route::IamForm, body: format!("Version=2010-05-08&{form}"), reply: Arc::default() }
    }

    /// Takes the captured reply body as text, which is empty if there is none.
    pub fn reply_text(&self) -> String {
        let reply = self.reply.lock().unwrap_or_else(PoisonError::into_inner).take();
        String::from_utf8_lossy(&reply.unwrap_or_default()).into_owned()
    }

    /// Takes the captured reply body. Returns `None` if there is none or it is not JSON.
    pub fn reply(&self) -> Option<Json> {
        let reply = self.reply.lock().unwrap_or_else(PoisonError::into_inner).take()?;
        serde_json::from_slice(&reply).ok()
    }
}

impl Intercept for RequestOverride {
    fn name(&self) -> &'static str {
        "RequestOverride"
    }

    fn modify_before_signing(
        &self,
        context: &mut BeforeTransmitInterceptorContextMut<'_>,
        _components: &RuntimeComponents,
        config: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let request = context.request_mut();
        match &self.route {
            Route::Target(target) => _ = request.headers_mut().insert("x-amz-target", target.clone()),
            Route::Path { method, path } => {
                config.interceptor_state().store_put(SigningName::from_static("lambda"));
                request.headers_mut().remove("x-amz-target");
                request.set_method(method)?;
                let uri = format!("{}{path}", request.uri().trim_end_matches('/'));
                request.set_uri(uri.as_str())?;
            }
            Route::IamForm => {
                config.interceptor_state().store_put(SigningName::from_static("iam"));
                request.headers_mut().remove("x-amz-target");
                request.headers_mut().insert("content-type", "application/x-www-form-urlencoded");
            }
        }
        request.headers_mut().insert("content-length", self.body.len().to_string());
        *request.body_mut() = self.body.clone().into();
        Ok(())
    }

    fn read_after_deserialization(
        &self,
        context: &AfterDeserializationInterceptorContextRef<'_>,
        _components: &RuntimeComponents,
        _config: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let body = context.response().body().bytes().map(<[u8]>::to_vec);
        *self.reply.lock().unwrap_or_else(PoisonError::into_inner) = body;
        Ok(())
    }
}
