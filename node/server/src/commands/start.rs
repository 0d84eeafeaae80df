//! `stator start`: runs a cluster node.

use super::serving_runtime;
use crate::{
    access_key::RootKey,
    assembly::{self, JoinSettings, NodeSettings, PeerSettings, RunningNode},
    error::ServerError,
    logging,
    objects::ObjectStores,
    settings::{StartSettings, memory_default, secret},
    show, shutdown,
};
use stator_gateway::{Authentication, TlsSettings};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    thread,
    time::Duration,
};

/// The default cluster address of DAX clients.
const DAX_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8111);
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(60);

/// Runs a node. `is_accelerator` is `true` for `stator accelerator`.
pub fn run(mut settings: StartSettings, is_accelerator: bool) -> Result<(), ServerError> {
    logging::start(&settings.logs, "info")?;
    settings.parent.map(shutdown::end_with_parent).transpose()?;
    if is_accelerator {
        // An accelerator node exists to serve DAX clients, so its DAX port is enabled by default.
        settings.accelerator.accelerator.get_or_insert(DAX_ADDRESS);
    }
    let cores = || thread::available_parallelism().map_or(2, |cores| cores.get().max(2));
    let threads = settings.threads.map_or_else(cores, usize::from);
    let node_settings = NodeSettings { is_accelerator, ..node_settings(settings)? };
    serving_runtime(threads)?.block_on(assembly::run(node_settings, print_startup_banner))
}

fn node_settings(settings: StartSettings) -> Result<NodeSettings, ServerError> {
    let secrets = [&settings.tls_key, &settings.join_secret_file, &settings.root_secret_key_file];
    let secrets = secrets.into_iter().flatten().cloned().collect();
    let tls = tls(settings.tls_cert, settings.tls_key)?;
    let accelerator = settings.accelerator.accelerator.map(|address| ("--accelerator", address));
    for (flag, address) in [Some(("--listen", settings.listen)), accelerator].into_iter().flatten() {
        if tls.is_none() && !address.ip().is_loopback() && !settings.insecure_http {
            return Err(ServerError::Usage(format!(
                "{flag} {address} without TLS: anyone who can see the traffic can read all data and replay signed requests. Pass --tls-cert and --tls-key, or pass --insecure-http if the network is private or a proxy terminates TLS"
            )));
        }
    }
    let join_secret = secret::read(settings.join_secret_file.as_deref(), "STATOR_JOIN_SECRET")?;
    let join_secret = join_secret.map(|text| text.parse()).transpose()?;
    let join = settings.join.map(|address| JoinSettings { address, secret: join_secret });
    let memory = settings.memory.unwrap_or_else(memory_default);
    let stores = ObjectStores::new(&settings.archive, &settings.data, ARCHIVE_INTERVAL)?;
    Ok(NodeSettings {
        data: settings.data,
        listen: settings.listen,
        advertise: settings.advertise,
        accelerator: settings.accelerator,
        metrics_listen: settings.metrics_listen,
        peers: Some(PeerSettings { listen: settings.peer_listen, advertise: settings.peer_advertise, join }),
        zone: settings.zone,
        is_accelerator: false,
        format: settings.format,
        arn: settings.arn,
        audit: settings.audit,
        memory,
        storage: stator_storage::Settings {
            reserve_bytes: settings.disk_reserve.map(|size| size.0),
            durability: settings.durability.into(),
            ..Default::default()
        },
        partitions: settings.partitions,
        tables_max: settings.tables_max,
        throttling: settings.capacity.throttling.into(),
        stream_quota: settings.capacity.stream_quota,
        ttl_changes: settings.expiry.ttl_changes,
        anti_entropy: settings.anti_entropy.into(),
        authentication: Authentication::Verify,
        root_key: secret::root_key(settings.root_access_key, settings.root_secret_key_file.as_deref())?,
        tls,
        allowed_origins: settings.browsers.allow_origin,
        allowed_hosts: Vec::new(),
        localnodes: settings.localnodes,
        functions: settings.functions.hardened(secrets).with_hidden_paths(&stores.secrets),
        stores,
    })
}

fn tls(certificate: Option<PathBuf>, key: Option<PathBuf>) -> Result<Option<TlsSettings>, ServerError> {
    match (certificate, key) {
        (None, None) => Ok(None),
        (Some(certificate), Some(key)) => Ok(Some(TlsSettings { certificate, key })),
        _ => Err(ServerError::Usage("--tls-cert and --tls-key must be used together: pass both or neither".to_owned())),
    }
}

fn print_startup_banner(running: &RunningNode) {
    show::welcome(&running.url);
    running.accelerator_url.iter().for_each(|url| show::accelerator(url));
    logging::announce(&running.data());
    if let Some(peers) = &running.peer_address {
        logging::announce(&format!("Other nodes join with --join {peers}"));
    }
    match &running.root_key {
        RootKey::Generated(pair) => {
            logging::announce(
                "\nPaste this into another terminal to configure AWS tools. The secret is shown only once:\n",
            );
            logging::announce(&show::aws_env_commands(
                &running.endpoint_url,
                &running.region,
                &pair.id,
                &pair.secret.0,
            ));
            if running.endpoint_url.starts_with("https:") {
                logging::announce(
                    "\nIf the certificate is self-signed, also set AWS_CA_BUNDLE to the path of the certificate file",
                );
            }
        }
        RootKey::Written(path) => {
            logging::announce(&format!(
                "The root access key was written to {} as shell commands: copy it, then delete the file",
                path.display()
            ));
        }
        RootKey::Given => logging::announce("Using the root access key from the configuration"),
        RootKey::NotNeeded => {
            let create = show::command("keys create", running.directory.path());
            logging::announce(&format!(
                "Clients use the cluster's existing access keys; run {create} to create another"
            ));
        }
    }
}
