//! The channels between openraft's tasks. A replica has about twenty, and few tasks wait on each.
//!
//! tokio's are made for many waiters: a watch channel locks eight lists for each value, and a queue allocates room for
//! 32 messages. With them, a put takes about 10 % more CPU time. `tests/channels.rs` checks ours with loom.

mod monitor;
mod mpsc;
mod watch;

pub(crate) use mpsc::MpscChannel;
pub(crate) use watch::WatchChannel;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
