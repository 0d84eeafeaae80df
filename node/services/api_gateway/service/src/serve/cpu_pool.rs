//! Runs templates, schema validation and the conversion of large bodies off the async workers, so that they do not
//! delay other requests.

use super::{Result, endpoints::CompiledStage, unavailable};
use stator_api_gateway_model::protocol::{Context, EndpointKind, definition::CompiledRoute};
use stator_environment::{Environment, FairPool, Holder};
use std::{sync::Arc, time::Duration};

/// Bodies up to this size are converted on the async worker, because that takes well under a millisecond.
pub const INLINE_BYTES_MAX: usize = 32 << 10;
/// The limit on running jobs. It also bounds their memory: a template or a validation can allocate 64 MiB.
const JOBS_MAX: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

pub struct CpuPool {
    environment: Environment,
    threads: FairPool,
}

impl CpuPool {
    pub fn new(environment: Environment) -> CpuPool {
        CpuPool { environment, threads: FairPool::taking_turns(JOBS_MAX) }
    }

    /// Runs `job` on a blocking thread, in turn with those of other endpoints. Fails if it cannot start in time.
    pub async fn run<T: Send + 'static>(
        &self,
        endpoint: &str,
        job: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let output = self.threads.run(&self.environment, (Holder::of(endpoint), QUEUE_TIMEOUT), job).await;
        output.ok_or_else(|| unavailable("too many requests are waiting for the conversion of their bodies"))?
    }

    /// Like [`run`](Self::run), with a copy of `context`. The job also gets the route, unless it is for a function URL.
    pub async fn run_with_context<T: Send + 'static>(
        &self,
        stage: &Arc<CompiledStage>,
        context: &Context<'_>,
        job: impl FnOnce(&Context<'_>, Option<&CompiledRoute>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Context { request, iam, api_key, authorizer, outcome, .. } = context.clone();
        let (request, stage) = (Box::new(request.clone()), stage.clone());
        let with_context = move || {
            let mut context = Context { iam, api_key, authorizer, outcome, ..Context::new(&request, &stage.context) };
            let route = match stage.context.kind {
                EndpointKind::FunctionUrl => None,
                _ => Some(stage.definition.router.route(&mut context)?.1),
            };
            job(&context, route)
        };
        // The future is boxed, because it would enlarge the future of every request.
        Box::pin(self.run(&context.stage.api_id, with_context)).await
    }
}
