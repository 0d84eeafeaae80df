//! Builds the small `LD_PRELOAD` libraries for nodes with the local C compiler, at the start of a run.

use crate::error::Error;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Compiles the C source `text` into the shared library `name` in `directory`, and returns its path.
pub(crate) fn build(directory: &Path, name: &str, text: &str) -> Result<PathBuf, Error> {
    let (source, library) = (directory.join(name).with_extension("c"), directory.join(name).with_extension("so"));
    fs::write(&source, text).map_err(Error::io(format!("write {}", source.display())))?;
    let mut command = Command::new("cc");
    command.args(["-O1", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source).args(["-ldl", "-lpthread"]);
    let output = command.output().map_err(|error| {
        Error::Usage(format!(
            "disk and power faults need the C compiler `cc` ({error}): install it, or run without these faults"
        ))
    })?;
    if output.status.success() {
        Ok(library)
    } else {
        Err(Error::Cluster(format!("{name}.c does not compile: {}", String::from_utf8_lossy(&output.stderr))))
    }
}
