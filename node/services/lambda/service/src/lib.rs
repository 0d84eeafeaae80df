//! Invokes functions: resolves names to versions, limits concurrency, stores code, and queues asynchronous events.
//!
//! Guarantees: an accepted event is stored in a system table. Some node processes it until the function succeeds, the
//! retries are exhausted or the event expires, and then delivers the outcome to its destinations. Events are therefore
//! delivered at least once. Code that a function version refers to is never deleted.
//!
//! HTTP, sandboxes and processes are handled by other crates.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod backlog;
mod catalog_lease;
mod code;
mod concurrency;
mod control;
mod credentials;
mod destinations;
mod events;
mod functions;
mod invoke;
mod invoker;
mod logs;
mod mappings;
mod metrics;
mod queue;
mod settings;
mod slots;
mod system_items;

pub use code::{CODE_PATH, StoredCode};
pub use credentials::FunctionCredentials;
pub use destinations::denies_put_item;
pub use functions::{FunctionRunner, Functions, FunctionsDeps, LambdaResponse, RequestContext};
pub use invoke::log_group;
pub use invoker::{InvokeError, InvokeOutcome, Invoker};
pub use logs::{EventPage, FoundEvent, Logs};
pub use settings::Settings;
