//! Invoke: chooses the version, checks the limits on concurrency, and calls the function.

use crate::functions::{Answer, Functions, RequestContext, forget_deleted};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use stator_api::arn::Owner;
use stator_catalog::{Alias, Authorities, Function, FunctionVersion, LATEST, ResolvedQualifier};
use stator_changelog::HOPS_MAX;
use stator_functions::{CodeError, Deployment, FailureKind, Invocation, Invoked, Outcome, RunError};
use stator_lambda::{
    FunctionReference, LambdaError, ThrottleReason, lineage,
    operation::{InvocationType, Invoke},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// How long an invocation may take beyond the function's own timeout, to start an instance and to pass on event and answer.
const BEYOND_TIMEOUT: Duration = Duration::from_secs(30);
/// A function with this tag may open connections to anywhere, and not to Stator only.
const NETWORK_TAG: (&str, &str) = ("stator:network", "open");
/// The payload that the function gets if the request has none.
const NO_PAYLOAD: &[u8] = b"{}";

const LOOPED: &str = "Lambda detected your function being invoked in a recursive loop with other AWS resources and stopped your \
    function's invocation.";

/// An event, and the facts about its request that the function sees.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub request_id: String,
    pub payload: Bytes,
    pub trace_id: String,
    pub client_context: Option<String>,
}

/// The outcome of a call, and the version that was called.
pub(crate) struct Ran {
    pub invoked: Invoked,
    /// `$LATEST` or a number.
    pub version: String,
}

impl Functions {
    /// Answers Invoke.
    pub(crate) async fn invoke(
        &self,
        input: Invoke,
        payload: &[u8],
        context: RequestContext<'_>,
    ) -> Result<Answer, LambdaError> {
        input.function.check(&self.owner()?)?;
        let deadline = self.deadline(self.settings.control_time_max);
        let function = self.known(&input.function, deadline).await?;
        let event = Event {
            request_id: context.request_id.to_owned(),
            payload: if payload.is_empty() { Bytes::from_static(NO_PAYLOAD) } else { Bytes::copy_from_slice(payload) },
            trace_id: context.trace_id.map_or_else(|| self.new_trace(), str::to_owned),
            client_context: input.client_context,
        };
        match input.invocation_type {
            InvocationType::DryRun => Ok(Answer { status: 204, headers: Vec::new(), body: Bytes::new() }),
            InvocationType::Event => {
                self.accept(&function, input.function.qualifier.as_deref(), event, deadline).await?;
                Ok(Answer { status: 202, headers: Vec::new(), body: Bytes::new() })
            }
            InvocationType::RequestResponse => {
                let ran = self.run(function, input.function.qualifier, event).await?;
                Ok(answer(ran, input.with_log))
            }
        }
    }

    /// Calls a function with an event. The call continues if the caller stops waiting.
    pub(crate) async fn run(
        &self,
        function: Arc<Function>,
        qualifier: Option<String>,
        event: Event,
    ) -> Result<Ran, LambdaError> {
        let Some(me) = self.me() else { return Err(LambdaError::internal()) };
        let (reply_to, reply) = oneshot::channel();
        let running = async move {
            let ran = me.run_here(&function, qualifier.as_deref(), event).await;
            forget_deleted(&me, &function.name);
            // An error says that the caller is gone.
            let _ = reply_to.send(ran);
        };
        self.environment.tasks.spawn("invocation", Box::pin(running));
        reply.await.unwrap_or_else(|_| Err(LambdaError::internal()))
    }

    /// Calls a function with an event. Dropping the future ends the call and its instance.
    pub(crate) async fn run_here(
        &self,
        function: &Function,
        qualifier: Option<&str>,
        event: Event,
    ) -> Result<Ran, LambdaError> {
        let owner = self.owner()?;
        let (number, version) = self.choose(function, qualifier)?;
        let catalog = self.tables.catalog();
        let execution = self.concurrency.begin(function, &catalog).map_err(|reason| {
            self.metrics.throttled(&function.name);
            LambdaError::TooManyRequests(reason)
        })?;
        let mut deployment = deployment(function, number, &version, &owner);
        // An instance has its credentials for life, and those of a former authority do not hold much longer.
        deployment.revision += &format!("-{:x}", Authorities::of(&catalog).renewed_ms().unwrap_or(0));
        let deployment = Arc::new(deployment);
        let shown_version = deployment.version.clone();
        let deadline = self.environment.clock.elapsed() + deployment.timeout + BEYOND_TIMEOUT;
        let Event { request_id, payload, trace_id, client_context } = event;
        let trace_id = self.trace_of_call(function, &trace_id)?;
        let invocation = Invocation { request_id, payload, deadline, trace_id, client_context };
        let outcome = self.runner.run(deployment, invocation).await;
        drop(execution);
        match outcome {
            Ok(invoked) => Ok(Ran { invoked, version: shown_version }),
            Err(error) => Err(not_run(error)),
        }
    }

    /// The trace that the function gets, which counts one call more.
    ///
    /// # Errors
    /// `RecursiveInvocation` if this would be more than `HOPS_MAX` calls in a row.
    fn trace_of_call(&self, function: &Function, trace: &str) -> Result<String, LambdaError> {
        let hops = lineage::hops(trace).saturating_add(1);
        if hops > HOPS_MAX && !function.allows_recursion {
            self.metrics.looped(&function.name);
            tracing::warn!(function = %function.name, hops, "a loop of functions was stopped");
            return Err(LambdaError::RecursiveInvocation(LOOPED.to_owned()));
        }
        Ok(lineage::with_hops(trace, &function.name, hops))
    }

    /// The version that a qualifier names. An alias with weights chooses one by chance.
    fn choose(
        &self,
        function: &Function,
        qualifier: Option<&str>,
    ) -> Result<(Option<u64>, Arc<FunctionVersion>), LambdaError> {
        let missing = || LambdaError::no_such_function(&function.name, qualifier);
        let number = match function.resolve_qualifier(qualifier.unwrap_or(LATEST)).ok_or_else(missing)? {
            ResolvedQualifier::Latest(_) => None,
            ResolvedQualifier::Version(number, _) => Some(number),
            ResolvedQualifier::Alias(alias) => weighed(alias, self.environment.random.next_u64()),
        };
        Ok((number, function.version(number).ok_or_else(missing)?.clone()))
    }

    /// A new trace id, in AWS's form.
    pub(crate) fn new_trace(&self) -> String {
        let seconds = self.environment.clock.wall_ms() / 1_000;
        let random = self.environment.random.next_u128();
        let digits = format!("{random:032x}");
        format!("Root=1-{seconds:08x}-{};Sampled=0", digits.get(..24).unwrap_or_default())
    }
}

/// Chooses one of an alias' versions by their weights.
fn weighed(alias: &Alias, random: u64) -> Option<u64> {
    // 53 bits, the precision of an `f64`.
    let fraction = (random >> 11) as f64 / (1_u64 << 53) as f64;
    match alias.additional {
        Some((number, weight)) if fraction < weight => Some(number),
        _ => alias.version,
    }
}

/// The log group of a function's version. Without a version, the default group of the function.
pub fn log_group(function: &str, version: Option<&FunctionVersion>) -> String {
    let group = version.and_then(|version| version.configuration.logging.group.clone());
    group.unwrap_or_else(|| format!("/aws/lambda/{function}"))
}

fn deployment(function: &Function, number: Option<u64>, version: &FunctionVersion, owner: &Owner) -> Deployment {
    let configuration = &version.configuration;
    let shown = number.map_or_else(|| LATEST.to_owned(), |number| number.to_string());
    let open_network = function.tags.get(NETWORK_TAG.0).is_some_and(|value| value == NETWORK_TAG.1);
    Deployment {
        arn: owner.function_arn(&function.name, Some(&shown)),
        name: function.name.clone(),
        function_id: function.id.0,
        version: shown,
        runtime: configuration.runtime.clone(),
        handler: configuration.handler.clone(),
        timeout: Duration::from_secs(u64::from(configuration.timeout_s)),
        memory_mb: configuration.memory_mb,
        ephemeral_mb: configuration.ephemeral_mb,
        environment: configuration.environment.as_ref().map_or_else(BTreeMap::new, |variables| variables.0.clone()),
        code_sha256: version.code.sha256,
        // Has the function's id, as another function may get the same name, and the tag, which does not change the version.
        revision: format!("{:x}-{:032x}-{}", function.id.0, version.revision, u8::from(open_network)),
        open_network,
        log_group: log_group(&function.name, Some(version)),
    }
}

/// Why there is no answer of the function.
fn not_run(error: RunError) -> LambdaError {
    let text = error.to_string();
    match error {
        RunError::NoRoom => LambdaError::TooManyRequests(ThrottleReason::Region),
        RunError::RuntimeUnavailable { .. } => LambdaError::InvalidRuntime(text),
        RunError::Code(CodeError::NotFound | CodeError::Invalid(_)) => LambdaError::InvalidZipFile(text),
        RunError::Code(CodeError::Unavailable(_))
        | RunError::Credentials(_)
        | RunError::DeadlineExceeded
        | RunError::Sandbox(_)
        | RunError::Start(_) => LambdaError::Service(text),
        RunError::Closed => LambdaError::Stopping(text),
    }
}

fn answer(ran: Ran, with_log: bool) -> Answer {
    let mut headers = vec![("x-amz-executed-version", ran.version)];
    if with_log {
        headers.push(("x-amz-log-result", STANDARD.encode(&ran.invoked.log_tail)));
    }
    let body = match ran.invoked.outcome {
        Outcome::Answered { payload } => payload,
        Outcome::Failed { kind, payload } => {
            headers.push(("x-amz-function-error", failure(kind).to_owned()));
            payload
        }
    };
    Answer { status: 200, headers, body }
}

/// The value of `X-Amz-Function-Error`.
pub(crate) fn failure(kind: FailureKind) -> &'static str {
    match kind {
        FailureKind::Handled => "Handled",
        FailureKind::Unhandled => "Unhandled",
    }
}

/// Parses the names of an event's function and qualifier.
pub(crate) fn reference(name: &str, qualifier: Option<&str>) -> Option<FunctionReference> {
    FunctionReference::parse(&match qualifier {
        Some(qualifier) => format!("{name}:{qualifier}"),
        None => name.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_divide_invocations() {
        let alias = |additional| Alias { version: Some(1), description: String::new(), additional, revision: 0 };
        assert_eq!(weighed(&alias(None), 0), Some(1));
        assert_eq!(weighed(&alias(Some((2, 0.0))), 0), Some(1));
        assert_eq!(weighed(&alias(Some((2, 1.0))), u64::MAX), Some(2));
        assert_eq!(weighed(&alias(Some((2, 0.25))), u64::MAX / 4 - (1 << 12)), Some(2));
        assert_eq!(weighed(&alias(Some((2, 0.25))), u64::MAX / 4 + (1 << 12)), Some(1));
    }
}
