//! Compresses the files in `console/dist/`, and generates the table that embeds them.

use flate2::{Compression, write::GzEncoder};
use std::{
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

/// The console's built files, relative to this crate.
const DIST: &str = "../../console/dist";

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed={DIST}");
    assert!(Path::new(DIST).join("index.html").is_file(), "console/dist/index.html is missing: restore it with git");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut names = list_files("")?;
    // The order of directory entries varies, and the build must be reproducible.
    names.sort();
    let mut table = String::from("&[\n");
    for (number, name) in names.iter().enumerate() {
        let content = fs::read(Path::new(DIST).join(name))?;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&content)?;
        fs::write(out.join(format!("{number}.gz")), encoder.finish()?)?;
        fs::write(out.join(format!("{number}.bin")), content)?;
        let include = |extension: &str| format!(r#"include_bytes!(concat!(env!("OUT_DIR"), "/{number}.{extension}"))"#);
        let (identity, gzip) = (include("bin"), include("gz"));
        table.push_str(&format!("    EmbeddedFile {{ name: {name:?}, identity: {identity}, gzip: {gzip} }},\n"));
    }
    table.push_str("]\n");
    fs::write(out.join("files.rs"), table)
}

/// Returns the paths of all files below `folder`, which is empty or ends with `/`. Paths are relative to [`DIST`].
fn list_files(folder: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(Path::new(DIST).join(folder))? {
        let entry = entry?;
        let name = format!("{folder}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            names.extend(list_files(&format!("{name}/"))?);
        } else {
            names.push(name);
        }
    }
    Ok(names)
}
