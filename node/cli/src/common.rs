//! The code that the subcommands of `stator` and its demo share: clients for a running node, and printing.

pub mod connection;
pub mod output;
pub mod target;
pub mod temporary;
