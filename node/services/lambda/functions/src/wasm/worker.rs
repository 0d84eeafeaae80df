//! The thread of a WebAssembly instance, which receives events and runs the module once for each.

use super::{
    host::{Host, MemoryLimiter, Stop, event_variables},
    modules::Program,
    start_thread,
};
use crate::{
    exchange::{Event, EventResult, Exchange, Exit},
    instance::{Instance, MemoryUsage},
    log::InstanceLog,
    pool::Lease,
    runtime_api::RESPONSE_MAX,
};
use stator_environment::Environment;
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use tokio::runtime::Handle;
use wasmtime::{Store, Trap, UpdateDeadline};

/// Interval between attempts to interrupt a cancelled WebAssembly module, repeated until the module has stopped.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(10);

/// Processes the events of one WebAssembly instance, and reports the instance's exit through its `Exchange`.
pub(crate) struct Worker {
    program: Arc<Program>,
    exchange: Arc<Exchange>,
    log: Arc<InstanceLog>,
    memory: Arc<MemoryUsage>,
    memory_mb: u32,
    /// Environment variables in the form `NAME=value`.
    variables: Vec<String>,
    environment: Environment,
    lease: Arc<Lease>,
}

impl Worker {
    /// Starts the instance's thread, and a task that interrupts the thread when the instance is stopped.
    pub fn spawn(instance: &Instance, program: Arc<Program>, variables: BTreeMap<String, String>) -> io::Result<()> {
        let worker = Worker {
            program,
            exchange: instance.exchange.clone(),
            log: instance.log.clone(),
            memory: instance.memory.clone(),
            memory_mb: instance.deployment.memory_mb,
            variables: variables.into_iter().map(|(name, value)| format!("{name}={value}")).collect(),
            environment: instance.environment.clone(),
            lease: instance.lease.clone(),
        };
        let (engine, exchange) = (worker.program.engine().clone(), worker.exchange.clone());
        let (stop_token, environment) = (worker.lease.stop_token().clone(), worker.environment.clone());
        let interrupt = async move {
            stop_token.cancelled().await;
            while !exchange.has_ended() {
                // Incrementing Wasmtime's epoch interrupts all running modules. Those that were not cancelled simply
                // continue.
                engine.increment_epoch();
                environment.sleep(INTERRUPT_INTERVAL).await;
            }
        };
        worker.environment.tasks.spawn("function instance", Box::pin(interrupt));
        let runtime = Handle::current();
        start_thread(move || worker.work(&runtime))
    }

    fn work(self, runtime: &Handle) {
        while let Some(event) = runtime.block_on(self.next()) {
            match self.run(&event, runtime) {
                // The caller may have stopped waiting.
                Ok(answer) => drop(self.exchange.answer(&event.request_id, answer)),
                Err(exit) => return self.exchange.end(exit),
            }
        }
    }

    async fn next(&self) -> Option<Event> {
        tokio::select! {
            biased;
            () = self.lease.stop_token().cancelled() => None,
            event = self.exchange.next() => event,
        }
    }

    /// Runs a fresh instance of the module for one event.
    fn run(&self, event: &Event, runtime: &Handle) -> Result<EventResult, Exit> {
        let stop_token = self.lease.stop_token().clone();
        let host = Host {
            arguments: vec![self.program.name.clone()],
            variables: event_variables(event).chain(self.variables.iter().cloned()).collect(),
            event: event.payload.clone(),
            response: Vec::new(),
            log: self.log.clone(),
            environment: self.environment.clone(),
            stop_token: stop_token.clone(),
            runtime: runtime.clone(),
            memory: MemoryLimiter::new(self.memory_mb),
        };
        let mut store = Store::new(self.program.engine(), host);
        store.limiter(|host| &mut host.memory);
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(move |_| {
            if stop_token.is_cancelled() { Err(Stop::Cancelled.into()) } else { Ok(UpdateDeadline::Continue(1)) }
        });
        let ended = self.program.run(&mut store);
        let host = store.into_data();
        self.memory.record_module_usage(host.memory.peak_bytes, ended.is_err() && host.memory.refused);
        let Err(error) = ended else { return Ok(EventResult::Response(host.response.into())) };
        match error.downcast_ref() {
            // A module that prints an error object and exits with a failure is treated like a handler that raised an
            // error.
            Some(Stop::Exit(_)) if is_error_object(&host.response) => Ok(EventResult::Error(host.response.into())),
            Some(Stop::Exit(code)) => Err(Exit::Code(*code)),
            Some(Stop::TooLarge) => Ok(EventResult::TooLarge(RESPONSE_MAX)),
            Some(Stop::Cancelled) => Err(Exit::Signal(libc::SIGKILL)),
            None if host.memory.refused => Err(Exit::Signal(libc::SIGKILL)),
            None => {
                // The debug format includes the WebAssembly backtrace.
                self.log.print(format!("{error:?}\n").as_bytes());
                let trap = error.downcast_ref::<Trap>().map(Trap::to_string);
                Err(Exit::Trapped(trap.unwrap_or_else(|| error.root_cause().to_string())))
            }
        }
    }
}

impl Drop for Worker {
    /// Reports the instance's exit to any waiting invocation, even if the thread panicked.
    fn drop(&mut self) {
        self.exchange.end(Exit::Signal(libc::SIGKILL));
    }
}

/// Returns whether a module's output is a Lambda error object, which is JSON with an `errorType`.
fn is_error_object(answer: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    struct Error {
        #[serde(rename = "errorType")]
        _kind: String,
    }
    serde_json::from_slice::<Error>(answer).is_ok()
}
