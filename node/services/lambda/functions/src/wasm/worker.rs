//! The thread of a WebAssembly instance, which receives events and runs the module once for each.

use super::{
    host::{Host, MemoryLimiter, Stop, event_variables},
    modules::Program,
    start_thread,
    wasi::{self, Output},
};
use crate::{
    exchange::{Event, EventResult, Exchange, Exit},
    instance::{Instance, MemoryUsage},
    log::InstanceLog,
    pool::Lease,
    runtime_api::RESPONSE_MAX,
};
use parking_lot::Mutex;
use stator_environment::Environment;
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use tokio::runtime::Handle;
use wasmtime::{Store, Trap, UpdateDeadline};
use wasmtime_wasi::{p1::WasiP1Ctx, p2::pipe::MemoryInputPipe};

/// Interval between attempts to interrupt a cancelled WebAssembly module, repeated until the module has stopped.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(10);

/// Processes the events of one WebAssembly instance, and reports the instance's exit through its `Exchange`.
pub(crate) struct Worker {
    program: Arc<Program>,
    exchange: Arc<Exchange>,
    log: Arc<InstanceLog>,
    memory: Arc<MemoryUsage>,
    memory_mb: u32,
    variables: Vec<(String, String)>,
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
            variables: variables.into_iter().collect(),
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

    /// Connects standard input to the event, standard output to `response`, and standard error to the log.
    fn wasi_context(&self, event: &Event, response: Arc<Mutex<Vec<u8>>>) -> WasiP1Ctx {
        let respond = move |bytes: &[u8]| {
            let mut response = response.lock();
            if response.len() + bytes.len() > RESPONSE_MAX {
                return Err(Stop::TooLarge);
            }
            response.extend_from_slice(bytes);
            Ok(())
        };
        let (log, stop_token) = (self.log.clone(), self.lease.stop_token().clone());
        let print = move |bytes: &[u8]| {
            log.print(bytes);
            if stop_token.is_cancelled() { Err(Stop::Cancelled) } else { Ok(()) }
        };
        wasi::builder(self.environment.clock.clone())
            .arg(&self.program.name)
            .envs(&event_variables(event))
            .envs(&self.variables)
            .stdin(MemoryInputPipe::new(event.payload.clone()))
            .stdout(Output(Arc::new(respond)))
            .stderr(Output(Arc::new(print)))
            .build_p1()
    }

    /// Runs a fresh instance of the module for one event.
    fn run(&self, event: &Event, runtime: &Handle) -> Result<EventResult, Exit> {
        let stop_token = self.lease.stop_token().clone();
        let response = Arc::default();
        let host =
            Host { wasi: self.wasi_context(event, Arc::clone(&response)), memory: MemoryLimiter::new(self.memory_mb) };
        let mut store = Store::new(self.program.engine(), host);
        store.limiter(|host| &mut host.memory);
        store.set_hostcall_fuel(wasi::CALL_BYTES_MAX);
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(move |_| {
            if stop_token.is_cancelled() { Err(Stop::Cancelled.into()) } else { Ok(UpdateDeadline::Continue(1)) }
        });
        // The epoch interrupts a module that computes. Dropping the future stops one that sleeps.
        let ended = runtime.block_on(self.lease.stop_token().run_until_cancelled(self.program.run(&mut store)));
        let ended = ended.unwrap_or_else(|| Err(Stop::Cancelled.into()));
        let (host, response) = (store.into_data(), std::mem::take(&mut *response.lock()));
        self.memory.record_module_usage(host.memory.peak_bytes, ended.is_err() && host.memory.refused);
        let Err(error) = ended else { return Ok(EventResult::Response(response.into())) };
        match error.downcast_ref() {
            // A module that prints an error object and exits with a failure is treated like a handler that raised an
            // error.
            Some(Stop::Exit(_)) if is_error_object(&response) => Ok(EventResult::Error(response.into())),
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
