//! `stator start`: a node of a cluster.

use super::serving_runtime;
use crate::{
    access_key::RootKey,
    assembly::{self, Joining, NodeSettings, Peers, Running},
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

/// Where DAX clients look for their cluster by default.
const DAX_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8111);
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(60);

/// `stores_nothing`: `stator accelerator`.
pub fn run(mut settings: StartSettings, stores_nothing: bool) -> Result<(), ServerError> {
    logging::start(&settings.logs, "info")?;
    settings.parent.map(shutdown::end_with_parent).transpose()?;
    if stores_nothing {
        // It is there for these clients.
        settings.accelerator.accelerator.get_or_insert(DAX_ADDRESS);
    }
    let cores = || thread::available_parallelism().map_or(2, |cores| cores.get().max(2));
    let threads = settings.threads.map_or_else(cores, usize::from);
    let node_settings = NodeSettings { stores_nothing, ..node_settings(settings)? };
    serving_runtime(threads)?.block_on(assembly::run(node_settings, greet))
}

fn node_settings(settings: StartSettings) -> Result<NodeSettings, ServerError> {
    let secrets = [&settings.tls_key, &settings.join_secret_file, &settings.root_secret_key_file];
    let secrets = secrets.into_iter().flatten().cloned().collect();
    let tls = tls(settings.tls_cert, settings.tls_key)?;
    let accelerator = settings.accelerator.accelerator.map(|address| ("--accelerator", address));
    for (flag, address) in [Some(("--listen", settings.listen)), accelerator].into_iter().flatten() {
        if tls.is_none() && !address.ip().is_loopback() && !settings.insecure_http {
            return Err(ServerError::Usage(format!(
                "{flag} {address} without TLS: whoever sees the traffic reads all data, and can send signed requests again. Give \
                 --tls-cert and --tls-key; or --insecure-http, where nobody else sees it or a proxy speaks HTTPS with clients"
            )));
        }
    }
    let join_secret = secret::read(settings.join_secret_file.as_deref(), "STATOR_JOIN_SECRET")?;
    let join_secret = join_secret.map(|text| text.parse()).transpose()?;
    let join = settings.join.map(|address| Joining { address, secret: join_secret });
    let memory = settings.memory.unwrap_or_else(memory_default);
    let stores = ObjectStores::new(&settings.archive, &settings.data, ARCHIVE_INTERVAL)?;
    Ok(NodeSettings {
        data: settings.data,
        listen: settings.listen,
        advertise: settings.advertise,
        accelerator: settings.accelerator,
        metrics_listen: settings.metrics_listen,
        peers: Some(Peers { listen: settings.peer_listen, advertise: settings.peer_advertise, join }),
        zone: settings.zone,
        stores_nothing: false,
        format: settings.format,
        place: settings.place,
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
        functions: settings.functions.guarded(secrets).hiding(&stores.secrets),
        stores,
    })
}

fn tls(certificate: Option<PathBuf>, key: Option<PathBuf>) -> Result<Option<TlsSettings>, ServerError> {
    match (certificate, key) {
        (None, None) => Ok(None),
        (Some(certificate), Some(key)) => Ok(Some(TlsSettings { certificate, key })),
        _ => Err(ServerError::Usage("--tls-cert and --tls-key go together: give both or none".to_owned())),
    }
}

fn greet(running: &Running) {
    show::welcome(&running.url);
    running.accelerator_url.iter().for_each(|url| show::accelerator(url));
    logging::announce(&running.data());
    if let Some(peers) = &running.peer_address {
        logging::announce(&format!("Other nodes join with --join {peers}"));
    }
    match &running.root_key {
        RootKey::Shown(pair) => {
            logging::announce(
                "\nPaste this into another terminal, and every AWS tool there uses it. The secret is shown only now:\n",
            );
            logging::announce(&show::access(&running.endpoint_url, &running.region, &pair.id, &pair.secret.0));
            if running.endpoint_url.starts_with("https:") {
                logging::announce(
                    "\nIf you signed the certificate yourself, also export AWS_CA_BUNDLE with the path of its file",
                );
            }
        }
        RootKey::Written(path) => {
            logging::announce(&format!(
                "The root access key is in {}, as lines for a shell: take it, and delete the file",
                path.display()
            ));
        }
        RootKey::Given => logging::announce("The root access key is the one that was given"),
        RootKey::NotNeeded => {
            let create = show::command("keys create", running.directory.path());
            logging::announce(&format!("Clients use the access keys of the cluster: {create} makes another one"));
        }
    }
}
