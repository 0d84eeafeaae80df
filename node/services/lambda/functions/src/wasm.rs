//! The `provided.wasm` runtime, which runs WebAssembly modules inside the server process.
//!
//! A module is a WASI preview 1 command: it reads the event from standard input, writes its response to standard output
//! and exits. Each event gets a fresh instance of the module ([`worker`]), so no state carries over. The pool keeps a
//! warm thread that waits for events on an [`Exchange`](crate::exchange::Exchange), as a process would. Compiled
//! modules are cached in [`modules`].

mod host;
mod modules;
mod wasi;
mod worker;

pub(crate) use modules::Modules;
pub(crate) use worker::Worker;

use std::{io, thread};

/// Maximum stack size of a WebAssembly module.
const STACK_BYTES: usize = 1 << 20;
/// The nice value of WebAssembly threads, which gives them a lower priority than the server's threads.
const NICE: i32 = 5;

/// Starts a low-priority thread that runs or compiles a WebAssembly module.
fn start_thread(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let work = move || {
        // If this fails, the module still runs.
        let _ = stator_environment::os::set_thread_nice(NICE);
        work();
    };
    thread::Builder::new().name("function".to_owned()).stack_size(2 * STACK_BYTES).spawn(work).map(drop)
}
