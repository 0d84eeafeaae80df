//! Runs code in QuickJS. Each run gets a new heap, so no state passes between runs. Code is compiled once, in a
//! separate context: the context that runs it has no compiler, which disables `eval` and every function constructor.

#[cfg(test)]
mod tests;

use crate::functions::{
    Output, RunError,
    builtins::{self, Log},
    protocol::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX, Reply, Request},
};
use rquickjs::{
    Coerced, Context, Ctx, Error, Exception, Function, Module, Runtime, Value, WriteOptions,
    context::intrinsic::{Date, Json, MapSet, RegExp, TypedArrays},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

type JavascriptPromise = rquickjs::context::intrinsic::Promise; // vocabulary: allow
type MaybeJavascriptPromise<'js> = rquickjs::promise::MaybePromise<'js>; // vocabulary: allow

/// CloudFront's limit on a function's memory. The built-in objects do not count.
const HEAP_BYTES_MAX: usize = 2 << 20;
const COMPILER_HEAP_BYTES_MAX: usize = 8 << 20;
const STACK_BYTES_MAX: usize = 512 << 10;
const CACHE_BYTES_MAX: usize = 16 << 20;
/// Appended to the code, which declares its handler without exporting it.
const EXPORT_HANDLER: &[u8] = b"\n;export const __handler = typeof handler === 'function' ? handler : undefined;";

/// A module that this process compiled. QuickJS does not validate bytecode, so it must have no other source.
struct Bytecode(Vec<u8>);

impl Bytecode {
    fn compile(name: &str, source: &[u8]) -> Result<Bytecode, String> {
        let context = Runtime::new().and_then(|runtime| Context::full(&runtime)).map_err(|error| error.to_string())?;
        context.runtime().set_memory_limit(COMPILER_HEAP_BYTES_MAX);
        context.runtime().set_max_stack_size(STACK_BYTES_MAX);
        enter(&context, |ctx| {
            // The compiler only checks that imported modules exist.
            for (name, _) in builtins::MODULES {
                Module::declare(ctx.clone(), name, "")?;
            }
            let options = WriteOptions { strip_source: true, ..WriteOptions::default() };
            Module::declare(ctx.clone(), name, source)?.write(options).map(Bytecode)
        })
    }

    #[allow(unsafe_code)]
    fn load<'js>(&self, ctx: &Ctx<'js>) -> rquickjs::Result<Module<'js>> {
        // SAFETY: `compile` produced the bytes with the same QuickJS, which copies them.
        unsafe { Module::load(ctx.clone(), &self.0) }
    }

    /// Runs the module and returns one of its exports.
    fn evaluate<'js>(&self, ctx: &Ctx<'js>, export: &str) -> rquickjs::Result<Value<'js>> {
        let (module, completion) = self.load(ctx)?.eval()?;
        completion.finish::<()>()?;
        module.get(export)
    }
}

pub struct Interpreter {
    cpu_time_max: Duration,
    builtins: Bytecode,
    modules: Vec<Bytecode>,
    /// The size of a heap that holds only the built-in objects.
    baseline_bytes: usize,
    /// Compiled functions by their source.
    cache: BTreeMap<Vec<u8>, Rc<Bytecode>>,
    cache_bytes: usize,
}

impl Interpreter {
    pub fn new(cpu_time_max: Duration) -> Result<Interpreter, String> {
        let modules = builtins::MODULES.into_iter().map(|(name, source)| Bytecode::compile(name, source.as_bytes()));
        let mut interpreter = Interpreter {
            cpu_time_max,
            builtins: Bytecode::compile("builtins.js", builtins::SOURCE.as_bytes())?,
            modules: modules.collect::<Result<_, _>>()?,
            baseline_bytes: 0,
            cache: BTreeMap::new(),
            cache_bytes: 0,
        };
        let context = interpreter.new_context(0, Rc::default())?;
        interpreter.baseline_bytes = context.runtime().memory_usage().malloc_size as usize;
        Ok(interpreter)
    }

    pub fn run(&mut self, request: &Request) -> Reply {
        let invalid = |message| RunError::Function { message, logs: Vec::new(), duration: Duration::ZERO };
        let bytecode = self.compiled(request.code).map_err(invalid)?;
        let log = Rc::<RefCell<Log>>::default();
        let context = self.new_context(request.now_ms, log.clone()).map_err(RunError::Unavailable)?;
        context.runtime().set_memory_limit(self.baseline_bytes + HEAP_BYTES_MAX);
        context.runtime().set_max_stack_size(STACK_BYTES_MAX);

        let (start, limit) = (cpu_time(), self.cpu_time_max);
        let timed_out = Rc::new(Cell::new(false));
        let flag = timed_out.clone();
        context.runtime().set_interrupt_handler(Some(Box::new(move || {
            flag.set(cpu_time() > start + limit);
            flag.get()
        })));
        let result = enter(&context, |ctx| call_handler(ctx, &bytecode, request.event_json));
        let (logs, duration) = (log.take().entries, cpu_time().saturating_sub(start).min(limit));
        let message = match result {
            _ if timed_out.get() => format!("the function exceeded the limit of {limit:?} of processor time"),
            Ok(json) if json.len() <= PAYLOAD_BYTES_MAX => {
                return Ok(Output { result_json: json.into(), logs, duration });
            }
            Ok(_) => format!("the result exceeds the limit of {PAYLOAD_BYTES_MAX} bytes"),
            Err(message) => message,
        };
        Err(RunError::Function { message, logs, duration })
    }

    fn compiled(&mut self, code: &[u8]) -> Result<Rc<Bytecode>, String> {
        if let Some(bytecode) = self.cache.get(code) {
            return Ok(bytecode.clone());
        }
        let bytecode = Rc::new(Bytecode::compile("function.js", &[code, EXPORT_HANDLER].concat())?);
        let bytes = code.len() + bytecode.0.len();
        // The cache fills only with replaced versions, so it is cheap to compile the current ones again.
        if self.cache_bytes + bytes > CACHE_BYTES_MAX {
            self.cache.clear();
            self.cache_bytes = 0;
        }
        self.cache_bytes += bytes;
        self.cache.insert(code.to_vec(), bytecode.clone());
        Ok(bytecode)
    }

    fn new_context(&self, now_ms: u64, log: Rc<RefCell<Log>>) -> Result<Context, String> {
        let context = Runtime::new()
            .and_then(|runtime| {
                Context::custom::<(Date, RegExp, Json, MapSet, TypedArrays, JavascriptPromise)>(&runtime)
            })
            .map_err(|error| error.to_string())?;
        enter(&context, |ctx| {
            // SAFETY: the context is alive and locked. rquickjs has no wrapper for this intrinsic (`atob` and `btoa`).
            #[allow(unsafe_code)]
            let status = unsafe { rquickjs::qjs::JS_AddIntrinsicAToB(ctx.as_raw().as_ptr()) };
            if status != 0 {
                return Err(Error::Allocation);
            }
            for module in &self.modules {
                module.load(ctx)?;
            }
            let install: Function = self.builtins.evaluate(ctx, "default")?.get()?;
            install.call::<_, ()>((builtins::host(ctx, now_ms, log)?,))
        })?;
        Ok(context)
    }
}

fn call_handler(ctx: &Ctx<'_>, bytecode: &Bytecode, event_json: &[u8]) -> rquickjs::Result<String> {
    let Some(handler) = bytecode.evaluate(ctx, "__handler")?.into_function() else {
        return Err(Exception::throw_reference(ctx, "the code must declare a function named handler"));
    };
    let result: Value = handler.call::<_, MaybeJavascriptPromise>((ctx.json_parse(event_json)?,))?.finish()?;
    ctx.json_stringify(result)?.map_or_else(|| Ok("null".to_owned()), |json| json.to_string())
}

/// Runs `work` in a context, and converts its error to a message of bounded length.
fn enter<T>(context: &Context, work: impl FnOnce(&Ctx<'_>) -> rquickjs::Result<T>) -> Result<T, String> {
    context.with(|ctx| {
        work(&ctx).map_err(|error| {
            let message = match error {
                Error::Exception => describe(&ctx.catch()),
                Error::WouldBlock => "the function waits for a promise that never settles".to_owned(),
                other => other.to_string(),
            };
            message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned()
        })
    })
}

/// Returns the text of an exception, with its position in the function's code.
fn describe(thrown: &Value<'_>) -> String {
    // QuickJS throws `null` if it cannot allocate the error.
    let Some(Coerced(text)) = thrown.get::<Coerced<String>>().ok().filter(|_| !thrown.is_null()) else {
        return "the function ran out of memory, or threw a value that has no text".to_owned();
    };
    let stack = thrown.as_exception().and_then(Exception::stack).unwrap_or_default();
    match stack.lines().find(|frame| frame.contains("function.js")) {
        Some(frame) => format!("{text} {}", frame.trim()),
        None => text,
    }
}

/// Returns this thread's processor time, which does not advance while other processes run.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
