//! A standalone sandbox helper for this crate's tests. The `stator` binary contains the same entry point.

use std::process::ExitCode;

fn main() -> ExitCode {
    stator_functions::sandbox::entry().unwrap_or_else(|| {
        eprintln!("do not run this sandbox helper directly: the server starts it with the argument `sandbox-exec`");
        ExitCode::from(2)
    })
}
