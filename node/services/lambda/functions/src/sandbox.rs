//! The sandbox that isolates a function. The server prepares it (`launch`, `cgroup`), and a helper process completes it
//! from the inside before executing the function's program ([`entry`] and the modules that it uses).
//!
//! The helper is this same binary, run as `stator sandbox-exec`. It is a separate process because almost nothing is
//! safe after forking a multi-threaded server. The helper receives its `Plan` over a control socket on its standard
//! input. When the server dies, that socket closes, and the helper exits together with all of the function's processes.

pub(crate) mod cgroup;
pub(crate) mod control;
mod helper;
mod landlock;
pub(crate) mod launch;
mod limits;
mod mounts;
mod namespaces;
mod network;
pub(crate) mod plan;
mod privileges;
mod seccomp;

pub use helper::entry;
