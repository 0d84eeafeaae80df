//! Caches compiled WebAssembly modules, so that an invocation only has to instantiate one.

use super::{
    STACK_BYTES,
    host::{Host, Stop},
    start_thread, wasi,
};
use crate::code::{CodeHandle, safe_relative_path};
use parking_lot::Mutex;
use std::{collections::HashMap, fs::File, io::Read, path::Path, sync::Arc};
use tokio::sync::oneshot;
use wasmtime::{Config, Engine, InstancePre, Linker, Module, Store};

/// Maximum size of a module file. Compilation time and memory grow with the size.
const MODULE_BYTES_MAX: u64 = 32 << 20;
const START: &str = "_start";

/// Identifies a module by the zip file's SHA-256 and the file name inside it.
type Key = ([u8; 32], String);

/// A compiled and linked WebAssembly module, ready to be instantiated.
pub(crate) struct Program {
    ready: InstancePre<Host>,
    /// The module's file name.
    pub name: String,
    /// The size of the module's compiled code and data.
    bytes: usize,
}

struct CacheEntry {
    program: Arc<Program>,
    /// Logical time of the last use, for least-recently-used eviction.
    last_used: u64,
}

#[derive(Default)]
struct State {
    entries: HashMap<Key, CacheEntry>,
    clock: u64,
}

/// A node's cache of compiled WebAssembly modules.
pub(crate) struct Modules {
    pub engine: Engine,
    linker: Linker<Host>,
    bytes_max: usize,
    state: Mutex<State>,
    /// Allows only one compilation at a time, because each occupies a CPU that the node needs for other work.
    compiling: Arc<tokio::sync::Mutex<()>>,
}

impl Modules {
    /// Creates an empty cache of at most `bytes_max` bytes. Evicted modules that are still in use do not count.
    pub fn new(bytes_max: usize) -> wasmtime::Result<Modules> {
        let mut config = Config::new();
        config.epoch_interruption(true).max_wasm_stack(STACK_BYTES).async_stack_size(2 * STACK_BYTES);
        let engine = Engine::new(&config)?;
        let mut linker = Linker::new(&engine);
        wasi::define(&mut linker)?;
        Ok(Modules { engine, linker, bytes_max, state: Mutex::default(), compiling: Arc::default() })
    }

    /// Returns the module that `handler` names, compiling it on a cache miss. The error message describes why the
    /// module is unusable.
    pub async fn program(self: &Arc<Self>, code: &CodeHandle, handler: &str) -> Result<Arc<Program>, String> {
        let name = if handler.ends_with(".wasm") { handler.to_owned() } else { format!("{handler}.wasm") };
        let key = (code.sha256, name);
        if let Some(program) = self.get_cached(&key) {
            return Ok(program);
        }
        let compile_guard = self.compiling.clone().lock_owned().await;
        if let Some(program) = self.get_cached(&key) {
            return Ok(program);
        }
        let Some(inner) = safe_relative_path(&key.1) else {
            return Err(format!("{}: the path points outside the code folder", key.1));
        };
        let (path, modules) = (code.path().join(inner), self.clone());
        // The compilation finishes even if the caller stops waiting, so that the next invocation finds the module
        // cached.
        let (sender, compiled) = oneshot::channel();
        let work = move || {
            let program = modules.compile(&path, &key.1).map_err(|error| format!("{}: {error:#}", key.1));
            let _ = sender.send(program.map(|program| modules.insert(key, program)));
            drop(compile_guard);
        };
        start_thread(work).map_err(|error| error.to_string())?;
        compiled.await.unwrap_or_else(|_| Err("the WebAssembly compiler crashed".to_owned()))
    }

    fn get_cached(&self, key: &Key) -> Option<Arc<Program>> {
        let mut state = self.state.lock();
        state.clock += 1;
        let now = state.clock;
        let kept = state.entries.get_mut(key)?;
        kept.last_used = now;
        Some(kept.program.clone())
    }

    /// Caches a module, and evicts the least recently used ones until the cache fits its limit. Running instances keep
    /// their own references.
    fn insert(&self, key: Key, program: Program) -> Arc<Program> {
        let program = Arc::new(program);
        let mut state = self.state.lock();
        state.clock += 1;
        let last_used = state.clock;
        state.entries.insert(key, CacheEntry { program: program.clone(), last_used });
        let mut bytes: usize = state.entries.values().map(|kept| kept.program.bytes).sum();
        while bytes > self.bytes_max
            && let Some(oldest) =
                state.entries.iter().min_by_key(|(_, kept)| kept.last_used).map(|(key, _)| key.clone())
            && let Some(evicted) = state.entries.remove(&oldest)
        {
            bytes -= evicted.program.bytes;
        }
        program
    }

    fn compile(&self, path: &Path, name: &str) -> wasmtime::Result<Program> {
        let mut bytes = Vec::new();
        File::open(path)?.take(MODULE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        wasmtime::ensure!(bytes.len() as u64 <= MODULE_BYTES_MAX, "the module is larger than {MODULE_BYTES_MAX} bytes");
        let module = Module::from_binary(&self.engine, &bytes)?;
        let start = module.get_export(START).and_then(|export| export.func().cloned());
        let is_command = start.is_some_and(|start| start.params().len() == 0 && start.results().len() == 0);
        wasmtime::ensure!(is_command, "the module is not a WASI command: it exports no function {START}");
        let image = module.image_range();
        let bytes = image.end as usize - image.start as usize;
        Ok(Program { ready: self.linker.instantiate_pre(&module)?, name: name.to_owned(), bytes })
    }
}

impl Program {
    /// Instantiates the WebAssembly module and runs it until it exits.
    pub async fn run(&self, store: &mut Store<Host>) -> wasmtime::Result<()> {
        let instance = self.ready.instantiate_async(&mut *store).await?;
        let start = instance.get_typed_func::<(), ()>(&mut *store, START)?;
        match start.call_async(store, ()).await {
            Err(error) if error.downcast_ref() == Some(&Stop::Exit(0)) => Ok(()),
            ended => ended,
        }
    }

    pub fn engine(&self) -> &Engine {
        self.ready.module().engine()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_cache_evicts_least_recently_used() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("any.wasm");
        std::fs::write(&path, wat::parse_str(r#"(module (func (export "_start")))"#).unwrap()).unwrap();
        let compile = |modules: &Modules| modules.compile(&path, "any.wasm").unwrap();
        let bytes = compile(&Modules::new(0).unwrap()).bytes;
        let modules = Modules::new(2 * bytes).unwrap();
        let key = |name: &str| ([0; 32], name.to_owned());
        for name in ["a", "b"] {
            modules.insert(key(name), compile(&modules));
        }
        assert!(modules.get_cached(&key("a")).is_some());
        modules.insert(key("c"), compile(&modules));
        let kept = ["a", "b", "c"].map(|name| modules.get_cached(&key(name)).is_some());
        assert_eq!(kept, [true, false, true], "module b was least recently used and must be evicted");
    }
}
