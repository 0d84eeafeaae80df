//! From a deployment to processes: code, interpreter, credentials, sandbox, Runtime API.

use crate::{
    RunnerSettings, SandboxMode,
    code::{CodeCache, Held},
    deployment::{Credentials, Deployment, Endpoint, LogSink, RunError, SessionCredentials},
    exchange::{Exchange, Started},
    instance::{Instance, Memory},
    interpreter::{Family, Interpreter, Interpreters, missing_runtime},
    keeper::{Keeper, remove_when_empty, serve_endpoint},
    log::InstanceLog,
    machine::{FILES, Machine, NODE_BOOTSTRAP, PYTHON_BOOTSTRAP, bare_plan, furnish, user},
    metrics::Metrics,
    pool::Lease,
    runtime_api,
    sandbox::{
        cgroup::{Cgroups, Group, Share},
        launch::{self, Launched},
        plan::{Bind, ENDPOINT_PORT, Limits, Plan, RUNTIME_API_PORT},
    },
    variables::{Places, variables},
};
#[cfg(feature = "wasm")]
use crate::{
    exchange::Exit,
    variables::module_variables,
    wasm::{Modules, Worker},
};
use stator_environment::Environment;
use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::{DirBuilderExt, chown},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{net::TcpListener, sync::OnceCell, sync::oneshot, task::JoinSet};

/// How long each part of a start may take. None takes more than a second where nothing is wrong.
const PART_MAX: Duration = Duration::from_secs(60);
/// Where a function sees its code, and what runs it.
const TASK_ROOT: &str = "/var/task";
const RUNTIME_ROOT: &str = "/var/runtime";

/// All that it takes to start an instance.
pub(crate) struct Starter {
    settings: RunnerSettings,
    environment: Environment,
    metrics: Arc<Metrics>,
    code: Arc<CodeCache>,
    credentials: Arc<dyn Credentials>,
    logs: Arc<dyn LogSink>,
    endpoint: Arc<dyn Endpoint>,
    interpreters: Interpreters,
    machine: OnceCell<Machine>,
    /// Made for the first module: its engine handles signals of the whole process.
    #[cfg(feature = "wasm")]
    modules: OnceCell<Arc<Modules>>,
}

/// Processes on their way to ask for an event.
pub(crate) struct Birth {
    pub instance: Instance,
    pub started: oneshot::Receiver<Started>,
}

/// Where the function's program finds things: as it sees them, which differs with the layers of the sandbox.
struct Layout {
    task: PathBuf,
    runtime: PathBuf,
    scratch: PathBuf,
    binds: Vec<Bind>,
    ports: [u16; 2],
    /// Without a network namespace, the server's own.
    listeners: Option<[TcpListener; 2]>,
}

impl Starter {
    pub fn new(
        settings: RunnerSettings,
        environment: Environment,
        metrics: Arc<Metrics>,
        code: Arc<CodeCache>,
        credentials: Arc<dyn Credentials>,
        logs: Arc<dyn LogSink>,
        endpoint: Arc<dyn Endpoint>,
    ) -> io::Result<Starter> {
        furnish(&settings.folder)?;
        Ok(Starter {
            settings,
            environment,
            metrics,
            code,
            credentials,
            logs,
            endpoint,
            interpreters: Interpreters::default(),
            machine: OnceCell::new(),
            #[cfg(feature = "wasm")]
            modules: OnceCell::new(),
        })
    }

    /// Starts the processes of an instance.
    pub async fn start(&self, deployment: &Arc<Deployment>, lease: Arc<Lease>) -> Result<Birth, RunError> {
        let unavailable = |reason: &str| RunError::RuntimeUnavailable {
            runtime: deployment.runtime.clone(),
            reason: reason.to_owned(),
        };
        let family = Family::of(&deployment.runtime).ok_or_else(|| unavailable("it is not known"))?;
        if let Some(reason) = missing_runtime(&deployment.runtime) {
            return Err(unavailable(reason));
        }
        #[cfg(feature = "wasm")]
        if family == Family::Wasm {
            return self.start_module(deployment, lease).await;
        }
        let machine = self.machine().await?;
        let interpreter = match &family {
            Family::Python(version) => Some(self.interpreters.python(&self.settings, version).await?),
            Family::Node => Some(self.interpreters.node(&self.settings).await?),
            Family::Provided | Family::Wasm => None,
        };
        let held = self.part("code", machine.code.hold(deployment.code_sha256)).await?;
        let credentials = self.part("credentials", self.credentials.issue(deployment.function_id)).await?;
        let id = format!("{:032x}", self.environment.random.next_u128());
        let stream = self.stream(deployment, &id);
        let start = |error: io::Error| RunError::Start(error.to_string());
        let layout = self.layout(deployment, machine, &held, interpreter.as_deref(), &id).await.map_err(start)?;
        let plan = self.plan(deployment, machine, &layout, &family, interpreter.as_deref(), &credentials, &stream);
        let share = Share {
            memory_mb: deployment.memory_mb,
            scratch_mb: deployment.ephemeral_mb,
            processes: self.settings.processes_max,
        };
        let group = machine.cgroups.make(&id, share).map_err(start)?;
        let launch =
            async { launch::launch(&self.settings.helper, &plan, group.as_ref()).await.map_err(RunError::from) };
        let mut launched = match self.part("sandbox", launch).await {
            Ok(launched) => launched,
            Err(error) => {
                if let Some(group) = group {
                    tokio::spawn(async move { remove_when_empty(&group).await });
                }
                return Err(error);
            }
        };
        let listeners = match layout.listeners {
            Some(listeners) => listeners,
            None => take_listeners(&mut launched).map_err(start)?,
        };
        let pipe = launched.log.take().ok_or_else(|| RunError::Start("the log has no pipe".to_owned()))?;
        let log = InstanceLog::new(
            Some(pipe),
            self.logs.clone(),
            self.environment.clock.clone(),
            deployment.log_group.clone(),
            stream,
        )
        .map_err(start)?;
        let scratch = (!machine.layers.namespaces).then_some(layout.scratch);
        Ok(self.keep(deployment, lease, credentials.expires_at_ms, log, launched, group, listeners, held, scratch))
    }

    /// Starts a thread that runs a module. What holds it in is the module's own engine.
    #[cfg(feature = "wasm")]
    async fn start_module(&self, deployment: &Arc<Deployment>, lease: Arc<Lease>) -> Result<Birth, RunError> {
        let start = |error: io::Error| RunError::Start(error.to_string());
        let modules = || async { Modules::new(self.settings.module_cache_bytes).map(Arc::new) };
        let modules =
            self.modules.get_or_try_init(modules).await.map_err(|error| RunError::Start(error.to_string()))?;
        let held = self.part("code", self.code.hold(deployment.code_sha256)).await?;
        let program = async { Ok::<_, RunError>(modules.program(&held, &deployment.handler).await) };
        let program = self.part("compile", program).await?;
        let stream = self.stream(deployment, &format!("{:032x}", self.environment.random.next_u128()));
        let variables = module_variables(deployment, &self.settings.region, &stream);
        let (clock, group) = (self.environment.clock.clone(), deployment.log_group.clone());
        let log = InstanceLog::new(None, self.logs.clone(), clock, group, stream).map_err(start)?;
        let (exchange, started) = Exchange::new();
        // Without credentials, as it could not use them: they never end.
        let instance = self.instance(deployment, lease, exchange, log, Memory::new(None, None), u64::MAX);
        match program {
            Ok(program) => Worker::begin(&instance, program, variables).map_err(start)?,
            Err(reason) => instance.exchange.end(Exit::NotStarted(reason)),
        }
        Ok(Birth { instance, started })
    }

    /// Has a part of a start counted, and given up when it takes too long.
    async fn part<T, E>(&self, part: &'static str, work: impl Future<Output = Result<T, E>>) -> Result<T, RunError>
    where
        RunError: From<E>,
    {
        let begun = self.environment.clock.elapsed();
        let done = self.environment.timeout(PART_MAX, work).await;
        self.metrics.start_part(part, self.environment.clock.elapsed().saturating_sub(begun));
        Ok(done.ok_or_else(|| RunError::Start(format!("{part} took too long")))??)
    }

    /// What this machine gives, if functions are to run with it.
    pub async fn machine(&self) -> Result<&Machine, RunError> {
        let machine = self.machine.get_or_try_init(|| Machine::find(&self.settings, &self.code)).await?;
        self.refusal().map_or(Ok(machine), Err)
    }

    /// Why functions in processes do not run on this machine; `None` also as long as nobody wanted one to.
    pub fn refusal(&self) -> Option<RunError> {
        let missing = self.machine.get()?.missing.clone()?;
        (self.settings.sandbox == SandboxMode::Required).then_some(RunError::Sandbox(missing))
    }

    /// The end of the runner: no instance is left.
    pub fn close(&self) {
        let Some(machine) = self.machine.get() else { return };
        machine.cgroups.remove();
        if machine.folder != self.settings.folder
            && let Err(error) = fs::remove_dir_all(&machine.folder)
        {
            tracing::warn!(%error, "the folder of functions cannot be removed");
        }
    }

    /// The name of an instance's log stream, as Lambda has it.
    fn stream(&self, deployment: &Deployment, id: &str) -> String {
        let now = crate::report::timestamp(self.environment.clock.wall_ms());
        let day = now.get(..10).unwrap_or_default().replace('-', "/");
        format!("{day}/[{}]{id}", deployment.version)
    }

    async fn layout(
        &self,
        deployment: &Deployment,
        machine: &Machine,
        held: &Held,
        interpreter: Option<&Interpreter>,
        id: &str,
    ) -> io::Result<Layout> {
        let runtime = machine.folder.join("runtime");
        let folders = interpreter.map_or(&[][..], |found| &found.folders);
        let mut binds: Vec<Bind> =
            folders.iter().map(|path| Bind { source: path.clone(), target: path.clone() }).collect();
        let listeners = if machine.layers.namespaces && !deployment.open_network {
            None
        } else {
            let listen = || TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
            Some([listen().await?, listen().await?])
        };
        let ports = match &listeners {
            None => [RUNTIME_API_PORT, ENDPOINT_PORT],
            Some([api, endpoint]) => [api.local_addr()?.port(), endpoint.local_addr()?.port()],
        };
        if machine.layers.namespaces {
            let (task, inner_runtime) = (PathBuf::from(TASK_ROOT), PathBuf::from(RUNTIME_ROOT));
            binds.push(Bind { source: absolute(&held.path())?, target: task.clone() });
            binds.push(Bind { source: absolute(&runtime)?, target: inner_runtime.clone() });
            return Ok(Layout {
                task,
                runtime: inner_runtime,
                scratch: PathBuf::from("/tmp"),
                binds,
                ports,
                listeners,
            });
        }
        let (task, runtime) = (absolute(&held.path())?, absolute(&runtime)?);
        let scratch = machine.folder.join("scratch").join(id);
        fs::DirBuilder::new().mode(0o700).create(&scratch)?;
        if let Some(user) = user(&self.settings) {
            chown(&scratch, Some(user), Some(user))?;
        }
        let scratch = absolute(&scratch)?;
        binds.extend([&task, &runtime].map(|path| Bind { source: path.clone(), target: path.clone() }));
        Ok(Layout { task, runtime, scratch, binds, ports, listeners })
    }

    #[allow(clippy::too_many_arguments)]
    fn plan(
        &self,
        deployment: &Deployment,
        machine: &Machine,
        layout: &Layout,
        family: &Family,
        interpreter: Option<&Interpreter>,
        credentials: &SessionCredentials,
        stream: &str,
    ) -> Plan {
        let places = Places {
            task: &layout.task,
            runtime: &layout.runtime,
            scratch: &layout.scratch,
            runtime_api: format!("127.0.0.1:{}", layout.ports[0]),
            endpoint: format!("127.0.0.1:{}", layout.ports[1]),
        };
        let (program, arguments) = command(deployment, layout, family, interpreter);
        // Node reserves far more than it uses, and is given a bound of its own.
        let limit_data = machine.cgroups == Cgroups::None && *family != Family::Node;
        Plan {
            probe: false,
            layers: machine.layers,
            program,
            arguments,
            environment: variables(deployment, &places, credentials, interpreter, &self.settings.region, stream),
            directory: layout.task.clone(),
            binds: layout.binds.clone(),
            scratch: layout.scratch.clone(),
            scratch_bytes: u64::from(deployment.ephemeral_mb) << 20,
            open_network: deployment.open_network,
            ports: layout.ports.to_vec(),
            limits: Limits {
                processes: self.settings.processes_max,
                files: FILES,
                data_bytes: limit_data.then(|| u64::from(deployment.memory_mb) << 20),
            },
            ..bare_plan(&self.settings)
        }
    }

    /// Makes the instance, and the task that sees to its end.
    #[allow(clippy::too_many_arguments)]
    fn keep(
        &self,
        deployment: &Arc<Deployment>,
        lease: Arc<Lease>,
        credentials_end_ms: u64,
        log: InstanceLog,
        launched: Launched,
        group: Option<Group>,
        [api, endpoint]: [TcpListener; 2],
        held: Held,
        scratch: Option<PathBuf>,
    ) -> Birth {
        let (exchange, started) = Exchange::new();
        let memory = Memory::new(group, launched.helper_id());
        let instance = self.instance(deployment, lease, exchange, log, memory, credentials_end_ms);
        let mut servers = JoinSet::new();
        servers.spawn(runtime_api::serve(api, instance.exchange.clone()));
        servers.spawn(serve_endpoint(endpoint, self.endpoint.clone()));
        let follow = instance.log.clone();
        servers.spawn(async move { follow.follow().await });
        let keeper = Keeper {
            exchange: instance.exchange.clone(),
            log: instance.log.clone(),
            memory: instance.memory.clone(),
            lease: instance.lease.clone(),
            held,
            scratch,
        };
        self.environment.tasks.spawn("function instance", Box::pin(keeper.keep(launched, servers)));
        Birth { instance, started }
    }

    fn instance(
        &self,
        deployment: &Arc<Deployment>,
        lease: Arc<Lease>,
        exchange: Exchange,
        log: InstanceLog,
        memory: Memory,
        credentials_end_ms: u64,
    ) -> Instance {
        Instance {
            deployment: deployment.clone(),
            exchange: Arc::new(exchange),
            log: Arc::new(log),
            memory: Arc::new(memory),
            credentials_end_ms,
            environment: self.environment.clone(),
            _end: lease.end().clone().drop_guard(),
            lease,
        }
    }
}

/// The program and its arguments.
fn command(
    deployment: &Deployment,
    layout: &Layout,
    family: &Family,
    interpreter: Option<&Interpreter>,
) -> (PathBuf, Vec<String>) {
    let Some(interpreter) = interpreter else { return (layout.task.join("bootstrap"), Vec::new()) };
    let bootstrap = |name: &str| layout.runtime.join(name).to_string_lossy().into_owned();
    let handler = deployment.handler.clone();
    let arguments = match family {
        Family::Python(_) if interpreter.aws_client => {
            vec!["-s".to_owned(), "-m".to_owned(), "awslambdaric".to_owned(), handler]
        }
        Family::Node => {
            let heap_mb = u64::from(deployment.memory_mb) * 9 / 10;
            vec![format!("--max-old-space-size={heap_mb}"), bootstrap(NODE_BOOTSTRAP), handler]
        }
        _ => vec!["-s".to_owned(), bootstrap(PYTHON_BOOTSTRAP), handler],
    };
    (interpreter.program.clone(), arguments)
}

fn absolute(path: &Path) -> io::Result<PathBuf> {
    path.canonicalize()
}

/// The sockets that the helper made in the network namespace.
fn take_listeners(launched: &mut Launched) -> io::Result<[TcpListener; 2]> {
    let listeners = std::mem::take(&mut launched.listeners)
        .into_iter()
        .map(TcpListener::from_std)
        .collect::<io::Result<Vec<_>>>()?;
    listeners.try_into().map_err(|_| io::Error::other("the helper made no sockets"))
}
