//! `stator start`: runs a cluster node.

use super::serving_runtime;
use crate::output;
use stator_cluster::admin::text;
use stator_gateway::{Authentication, TlsSettings};
use stator_server::{
    access_key::{RootKey, aws_env_commands},
    assembly::RunningNode,
    error::ServerError,
    logging,
    node_settings::{ClientSettings, JoinSettings, NodeSettings, PeerSettings, TableSettings},
    objects::ObjectStores,
    rebuild,
    settings::{ClientArgs, StartSettings, memory_default, secret},
    shutdown, trust,
};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    thread,
    time::Duration,
};

/// The default address on which a node listens for DAX clients.
const DAX_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8111);
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(60);

/// Runs a node. `is_accelerator` is `true` for `stator accelerator`.
pub fn run(mut settings: StartSettings, is_accelerator: bool) -> Result<(), ServerError> {
    logging::start(&settings.logs, "info")?;
    settings.cluster.parent.map(shutdown::end_with_parent).transpose()?;
    if is_accelerator {
        // An accelerator (cache-only) node exists to serve DAX clients, so its DAX port is enabled by default.
        settings.accelerator.accelerator.get_or_insert(DAX_ADDRESS);
    }
    let cores = || thread::available_parallelism().map_or(2, |cores| cores.get().max(2));
    let threads = settings.threads.map_or_else(cores, usize::from);
    let node_settings = node_settings(settings, is_accelerator)?;
    serving_runtime(threads)?.block_on(rebuild::run(node_settings, print_startup_banner))
}

fn node_settings(mut settings: StartSettings, is_accelerator: bool) -> Result<NodeSettings, ServerError> {
    let encryption = settings.storage.encryption.validate(&mut settings.archive, &settings.data, !is_accelerator)?;
    check_web_tls(&settings.clients)?;
    let secrets = secret_files(&settings);
    let tls = tls(settings.clients.tls_cert, settings.clients.tls_key)?;
    if tls.is_none() && !settings.clients.insecure_http {
        check_loopback(settings.clients.listen, settings.accelerator.accelerator)?;
    }
    let join_secret = secret::read(settings.cluster.join_secret_file.as_deref(), "STATOR_JOIN_SECRET")?;
    let join_secret = join_secret.map(|text| text.parse()).transpose()?;
    let join = settings.cluster.join.map(|address| JoinSettings { address, secret: join_secret });
    let stores = ObjectStores::new(&settings.archive, &settings.data, ARCHIVE_INTERVAL)?;
    Ok(NodeSettings {
        data: settings.data,
        clients: ClientSettings {
            listen: settings.clients.listen,
            advertise: settings.clients.advertise,
            metrics_listen: settings.clients.metrics_listen,
            authentication: Authentication::Verify,
            root_key: secret::root_key(
                settings.clients.root_access_key,
                settings.clients.root_secret_key_file.as_deref(),
            )?,
            isolation_timeout: settings.clients.isolation_timeout.0,
            allowed_origins: settings.browsers.allow_origin,
            allowed_hosts: Vec::new(),
            localnodes: settings.clients.localnodes,
            console: !settings.clients.no_console,
            allows_faults: settings.clients.allow_faults,
            tls,
            oidc_ca_file: settings.clients.oidc_ca_file.map(trust::check_oidc_ca_file).transpose()?,
            web: settings.clients.web,
        },
        accelerator: settings.accelerator,
        peers: Some(PeerSettings {
            listen: settings.cluster.peer_listen,
            advertise: settings.cluster.peer_advertise,
            join,
            balancer: settings.cluster.balancing.into(),
            is_disk_shared: settings.cluster.shared_disk,
            time_scale: stator_catalog::TimeScale(settings.cluster.time_scale),
        }),
        zone: settings.cluster.zone,
        is_accelerator,
        format: settings.cluster.format,
        arn: settings.arn,
        audit: settings.audit,
        memory: settings.memory.unwrap_or_else(memory_default),
        storage: (&settings.storage).into(),
        encryption,
        background_rate: settings.cluster.background_rate,
        tables: TableSettings {
            partitions: settings.partitions,
            tables_max: settings.tables_max,
            units_max: settings.capacity.table_capacity_max,
            throttling: settings.capacity.throttling.into(),
            stream_quota: settings.capacity.stream_quota,
            ttl_changes: settings.expiry.ttl_changes,
        },
        anti_entropy: settings.anti_entropy.into(),
        functions: settings.functions.hardened(secrets).with_hidden_paths(&stores.secrets),
        events: settings.events,
        stores,
    })
}

/// Refuses to serve clients without TLS on an address that other machines can reach.
fn check_loopback(listen: SocketAddr, accelerator: Option<SocketAddr>) -> Result<(), ServerError> {
    let accelerator = accelerator.map(|address| ("--accelerator", address));
    match [("--listen", listen)].into_iter().chain(accelerator).find(|(_, address)| !address.ip().is_loopback()) {
        None => Ok(()),
        Some((flag, address)) => Err(ServerError::Usage(format!(
            "{flag} {address} without TLS: anyone who can see the traffic can read all data and replay signed \
             requests. Pass --tls-cert and --tls-key, or pass --insecure-http if the network is private or a proxy \
             terminates TLS"
        ))),
    }
}

/// Returns the files that functions must not read.
fn secret_files(settings: &StartSettings) -> Vec<PathBuf> {
    let StartSettings { clients, cluster, events, .. } = settings;
    let files = [&clients.tls_key, &cluster.join_secret_file, &clients.root_secret_key_file];
    files.into_iter().flatten().cloned().chain(events.secret_file()).chain(clients.web.secret_files()).collect()
}

fn check_web_tls(clients: &ClientArgs) -> Result<(), ServerError> {
    match clients.web.web_listen {
        Some(address) if !clients.web.has_tls() && !address.ip().is_loopback() && !clients.insecure_http => {
            Err(ServerError::Usage(format!(
                "--web-listen {address} without TLS exposes tokens and API keys. Pass --web-tls-cert and \
                 --web-tls-key, or --web-tls for custom domains only, or --insecure-http if the network is private or \
                 a proxy terminates TLS"
            )))
        }
        _ => Ok(()),
    }
}

fn tls(certificate: Option<PathBuf>, key: Option<PathBuf>) -> Result<Option<TlsSettings>, ServerError> {
    match (certificate, key) {
        (None, None) => Ok(None),
        (Some(certificate), Some(key)) => Ok(Some(TlsSettings { certificate, key })),
        _ => Err(ServerError::Usage("--tls-cert and --tls-key must be used together: pass both or neither".to_owned())),
    }
}

fn print_startup_banner(running: &RunningNode) {
    output::welcome(&running.url);
    running.console_url.iter().for_each(|url| output::console(url));
    running.accelerator_url.iter().for_each(|url| output::accelerator(url));
    running.web_url().into_iter().for_each(output::web);
    output::announce(&running.data());
    if let Some(peers) = &running.peer_address {
        output::announce(&format!("Other nodes join with --join {peers}"));
    }
    match &running.root_key {
        RootKey::Generated(pair) => {
            output::announce(
                "\nPaste this into another terminal to configure AWS tools. The secret is shown only once:\n",
            );
            output::announce(&aws_env_commands(&running.endpoint_url, &running.region, &pair.id, &pair.secret.0));
            if running.endpoint_url.starts_with("https:") {
                output::announce(
                    "\nIf the certificate is self-signed, also set AWS_CA_BUNDLE to the path of the certificate file",
                );
            }
        }
        RootKey::Written(path) => {
            output::announce(&format!(
                "The root access key was written to {} as shell commands: copy it, then delete the file",
                path.display()
            ));
        }
        RootKey::Encrypted => {
            let show = text::command("encryption root-key --master-key SOURCE", running.directory.path());
            output::announce(&format!("The root access key was written to an encrypted file: {show} prints it"));
        }
        RootKey::Given => output::announce("Using the root access key from the configuration"),
        RootKey::NotNeeded => {
            let create = text::command("keys create", running.directory.path());
            output::announce(&format!(
                "Clients use the cluster's existing access keys; run {create} to create another"
            ));
        }
    }
}
