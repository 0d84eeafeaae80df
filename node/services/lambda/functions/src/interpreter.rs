//! Finds the interpreter for a runtime, and the host folders that the interpreter must be able to read.

use crate::{RunnerSettings, deployment::RunError, sandbox::plan::SYSTEM_FOLDERS};
use parking_lot::Mutex;
use serde::Deserialize;
use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

/// Timeout for the probe script that reports an interpreter's paths.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

/// A family of Lambda runtimes that are started in the same way.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RuntimeFamily {
    /// Python, with the runtime name, such as `python3.12`.
    Python(String),
    Node,
    /// A custom runtime: the zip file contains an executable named `bootstrap`.
    Provided,
    /// The zip file contains a WebAssembly module, which runs inside the server process.
    Wasm,
}

impl RuntimeFamily {
    pub fn of(runtime: &str) -> Option<RuntimeFamily> {
        match runtime {
            "provided" | "provided.al2" | "provided.al2023" => Some(RuntimeFamily::Provided),
            "provided.wasm" => Some(RuntimeFamily::Wasm),
            _ if runtime.starts_with("nodejs") => Some(RuntimeFamily::Node),
            _ => {
                let minor = runtime.strip_prefix("python3.")?;
                let digits = !minor.is_empty() && minor.len() <= 3 && minor.bytes().all(|byte| byte.is_ascii_digit());
                digits.then(|| RuntimeFamily::Python(runtime.to_owned()))
            }
        }
    }
}

/// Returns an error message if this binary was built without support for the runtime.
pub fn missing_runtime(runtime: &str) -> Option<&'static str> {
    let missing = cfg!(not(feature = "wasm")) && RuntimeFamily::of(runtime) == Some(RuntimeFamily::Wasm);
    missing.then_some(
        "this binary was built without WebAssembly support; build it with `make release` or `cargo build \
         --features wasm`",
    )
}

/// A Python or Node.js interpreter that is installed on this machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Interpreter {
    pub program: PathBuf,
    /// The folders that the interpreter needs in addition to the system folders.
    pub folders: Vec<PathBuf>,
    /// Whether AWS's runtime client (awslambdaric) is installed. Python only.
    pub aws_client: bool,
    /// The folders that contain installed packages. Node.js only.
    pub module_path: Vec<PathBuf>,
}

/// A cache of the interpreters found so far, by runtime name.
#[derive(Default)]
pub(crate) struct Interpreters {
    found: Mutex<HashMap<String, Arc<Interpreter>>>,
}

impl Interpreters {
    pub async fn python(&self, settings: &RunnerSettings, version: &str) -> Result<Arc<Interpreter>, RunError> {
        let candidates = match &settings.python {
            Some(program) => vec![program.clone()],
            None => vec![PathBuf::from(version), PathBuf::from("python3")],
        };
        self.find(settings, version, &candidates, &["-s", "-c", PYTHON_PROBE]).await
    }

    pub async fn node(&self, settings: &RunnerSettings) -> Result<Arc<Interpreter>, RunError> {
        let candidates = [settings.node.clone().unwrap_or_else(|| PathBuf::from("node"))];
        self.find(settings, "nodejs", &candidates, &["-e", NODE_PROBE]).await
    }

    /// Returns the first candidate interpreter that successfully runs the script that reports its paths. Caches only
    /// successes, because a missing interpreter may be installed at any time.
    async fn find(
        &self,
        settings: &RunnerSettings,
        runtime: &str,
        candidates: &[PathBuf],
        arguments: &[&str],
    ) -> Result<Arc<Interpreter>, RunError> {
        if let Some(found) = self.found.lock().get(runtime) {
            return Ok(found.clone());
        }
        let mut reason = String::new();
        for candidate in candidates {
            match probe(candidate, arguments).await {
                Ok(probe_output) => {
                    let interpreter = Arc::new(probe_output.into_interpreter(&settings.data));
                    tracing::info!(
                        runtime, program = %interpreter.program.display(), "found an interpreter for functions"
                    );
                    self.found.lock().insert(runtime.to_owned(), interpreter.clone());
                    return Ok(interpreter);
                }
                Err(error) => reason = format!("{}: {error}", candidate.display()),
            }
        }
        Err(RunError::RuntimeUnavailable { runtime: runtime.to_owned(), reason })
    }
}

/// The JSON output of the probe script, in which an interpreter reports its paths.
#[derive(Deserialize)]
struct ProbeOutput {
    program: PathBuf,
    folders: Vec<PathBuf>,
    #[serde(default)]
    aws_client: bool,
    #[serde(default)]
    module_path: Vec<PathBuf>,
}

const PYTHON_PROBE: &str = r#"
import importlib.util, json, os, sys
folders = [p for p in sys.path if p]
for prefix in {sys.prefix, sys.exec_prefix, sys.base_prefix, sys.base_exec_prefix}:
    folders += [os.path.join(prefix, name) for name in ("bin", "lib", "lib64", "pyvenv.cfg")]
folders.append(os.path.dirname(os.path.realpath(sys.executable)))
print(json.dumps({"program": sys.executable, "folders": folders,
                  "aws_client": importlib.util.find_spec("awslambdaric") is not None}))
"#;

const NODE_PROBE: &str = r#"
const path = require('path');
const prefix = path.dirname(path.dirname(process.execPath));
const modules = [...(process.env.NODE_PATH || '').split(':'),
  path.join(prefix, 'lib/node_modules'), '/usr/share/nodejs'];
const module_path = modules.filter((folder) => folder && require('fs').existsSync(folder));
const folders = [path.dirname(process.execPath), path.join(prefix, 'lib'), ...module_path];
console.log(JSON.stringify({ program: process.execPath, folders, module_path }));
"#;

async fn probe(program: &Path, arguments: &[&str]) -> Result<ProbeOutput, String> {
    let mut command = tokio::process::Command::new(program);
    // Functions do not inherit the server's Python environment variables, so the script that reports the interpreter's
    // paths must not see them either.
    command.args(arguments).env_remove("PYTHONPATH").env_remove("PYTHONHOME").current_dir("/").kill_on_drop(true);
    command.stdin(Stdio::null()).stderr(Stdio::null());
    let output = tokio::time::timeout(PROBE_TIMEOUT, command.output())
        .await
        .map_err(|_| "the interpreter did not respond in time".to_owned())?
        .map_err(|error| error.to_string())?;
    if !output.status.success() {
        return Err(output.status.to_string());
    }
    serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
}

impl ProbeOutput {
    /// Converts the paths that an interpreter reported to an `Interpreter`. Drops folders that are missing, relative,
    /// system folders, or nested in another listed folder. Also drops every folder that contains the data directory,
    /// such as `/`.
    fn into_interpreter(self, data: &Path) -> Interpreter {
        let data = data.canonicalize().unwrap_or_else(|_| data.to_path_buf());
        let is_system = |path: &Path| SYSTEM_FOLDERS.iter().any(|system| path.starts_with(system));
        let mut folders: Vec<PathBuf> = self
            .folders
            .into_iter()
            .filter(|path| path.is_absolute() && path.exists() && !is_system(path) && !data.starts_with(path))
            .collect();
        folders.sort();
        // After sorting, each folder precedes its subfolders.
        let mut kept: Vec<PathBuf> = Vec::new();
        for folder in folders {
            if !kept.iter().any(|outer| folder.starts_with(outer)) {
                kept.push(folder);
            }
        }
        Interpreter { program: self.program, folders: kept, aws_client: self.aws_client, module_path: self.module_path }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtime_names_map_to_their_family() {
        assert_eq!(RuntimeFamily::of("python3.12"), Some(RuntimeFamily::Python("python3.12".to_owned())));
        assert_eq!(RuntimeFamily::of("nodejs22.x"), Some(RuntimeFamily::Node));
        assert_eq!(RuntimeFamily::of("provided.al2023"), Some(RuntimeFamily::Provided));
        assert_eq!(RuntimeFamily::of("provided.wasm"), Some(RuntimeFamily::Wasm));
        for unknown in ["python2.7", "python3.", "python3.1/../x", "java21", "dotnet8", "ruby3.4", ""] {
            assert_eq!(RuntimeFamily::of(unknown), None, "{unknown}");
        }
    }

    #[test]
    fn folders_exposed_to_an_interpreter_never_contain_the_data_directory() {
        let data = tempfile::tempdir().unwrap();
        let inner = data.path().join("inner");
        std::fs::create_dir_all(inner.join("deep")).unwrap();
        let root = PathBuf::from("/");
        let parent = data.path().to_path_buf();
        let probe_output = ProbeOutput {
            program: PathBuf::from("/usr/bin/python3"),
            folders: vec![
                root,
                parent,
                inner.join("deep"),
                inner.clone(),
                PathBuf::from("/usr/lib/python3"),
                PathBuf::from("x"),
            ],
            aws_client: false,
            module_path: Vec::new(),
        };
        assert_eq!(probe_output.into_interpreter(data.path()).folders, [inner]);
    }
}
