//! Invokes functions: resolves names to versions, limits concurrency, stores code, and queues asynchronous events.
//!
//! Guarantees: an accepted event is in a system table. Some node works on it until the function has answered it, or until its retries are
//! used up or it is too old, and until its destinations have the outcome. So a function gets each event at least once. Code that a version
//! refers to is never removed.
//!
//! Not here: HTTP, sandboxes, processes.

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
pub use functions::{Answer, Functions, FunctionsParts, RequestContext, Runs};
pub use invoke::log_group;
pub use invoker::{InvokeError, Invoked, Invoker};
pub use logs::{EventPage, FoundEvent, Logs};
pub use settings::Settings;
