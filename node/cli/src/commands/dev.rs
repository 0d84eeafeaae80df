//! `stator dev`: one node on one machine, for development.

use super::{serving_runtime, temporary};
use crate::output;
use stator_format::CLUSTER_FORMAT;
use stator_gateway::Authentication;
use stator_server::{
    access_key::{RootKey, aws_env_commands},
    assembly::{self, RunningNode},
    error::ServerError,
    logging,
    node_settings::{ClientSettings, NodeSettings, TableSettings},
    objects::ObjectStores,
    settings::{DevSettings, data_directory},
};
use std::time::Duration;

const THREADS: usize = 2;
/// A small Raft log segment size, so that an empty table does not take 64 MB of a developer's disk.
const SEGMENT_BYTES: u64 = 16 << 20;
/// A short interval for archiving changes for point-in-time recovery, so that a developer who tries a restore does not
/// have to wait a minute.
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(5);

pub fn run(mut settings: DevSettings) -> Result<(), ServerError> {
    // Without --smtp, the log is the only place where the codes of user pools appear.
    logging::start(&settings.logs, "warn,stator_mail=info")?;
    let accelerator = settings.accelerator.accelerator.map(|address| ("--accelerator", address));
    let web = settings.web.web_listen.map(|address| ("--web-listen", address));
    let redirect = settings.web.web_redirect_listen.map(|address| ("--web-redirect-listen", address));
    for (flag, address) in [Some(("--listen", settings.listen)), accelerator, web, redirect].into_iter().flatten() {
        if !address.ip().is_loopback() {
            return Err(ServerError::Usage(format!(
                "{flag} {address}: `stator dev` does not authenticate clients by default, and listens only on loopback \
                 addresses such as 127.0.0.1; for other addresses, use `stator start`"
            )));
        }
    }
    let temporary = settings.ephemeral.then(|| temporary::directory("dev")).transpose()?;
    let data = match &temporary {
        Some(temporary) => temporary.path().to_owned(),
        None => data_directory(settings.data)?,
    };
    let encryption = settings.encryption.validate(&mut settings.archive, &data, true)?;
    let stores = ObjectStores::new(&settings.archive, &data, ARCHIVE_INTERVAL)?;
    let secrets = [stores.secrets.clone(), Vec::from_iter(settings.events.secret_file()), settings.web.secret_files()];
    let node_settings = NodeSettings {
        data,
        clients: ClientSettings {
            listen: settings.listen,
            advertise: None,
            metrics_listen: None,
            authentication: if settings.enforce_policies { Authentication::Verify } else { Authentication::Anyone },
            root_key: None,
            isolation_timeout: None,
            allowed_origins: settings.browsers.allow_origin,
            allowed_hosts: settings.allow_host,
            localnodes: false,
            console: true,
            allows_faults: true,
            tls: None,
            oidc_ca_file: None,
            web: settings.web,
        },
        accelerator: settings.accelerator,
        peers: None,
        zone: String::new(),
        is_accelerator: false,
        format: CLUSTER_FORMAT,
        arn: settings.arn,
        audit: settings.audit,
        memory: settings.memory,
        storage: stator_storage::Settings { segment_bytes: SEGMENT_BYTES, ..Default::default() },
        encryption,
        background_rate: None,
        tables: TableSettings {
            partitions: None,
            tables_max: None,
            units_max: settings.capacity.table_capacity_max,
            throttling: settings.capacity.throttling.into(),
            stream_quota: settings.capacity.stream_quota,
            ttl_changes: settings.expiry.ttl_changes,
        },
        anti_entropy: Default::default(),
        functions: settings.functions.with_hidden_paths(&secrets.concat()),
        events: settings.events,
        stores,
    };
    // The Tokio runtime is dropped at the end of this statement, before the temporary data directory is deleted.
    serving_runtime(THREADS)?
        .block_on(assembly::run(node_settings, |running| print_startup_banner(running, settings.ephemeral)))
}

fn print_startup_banner(running: &RunningNode, is_ephemeral: bool) {
    let data_note = if is_ephemeral { "data is deleted on exit".to_owned() } else { running.data() };
    running.console_url.iter().for_each(|url| output::console(url));
    output::welcome(&running.url);
    running.accelerator_url.iter().for_each(|url| output::accelerator(url));
    running.web_url().into_iter().for_each(output::web);
    output::announce(&format!("Press Ctrl-C to stop; {data_note}"));
    let commands =
        |key_id: &str, secret: &str| aws_env_commands(&running.endpoint_url, &running.region, key_id, secret);
    if let RootKey::Generated(root) = &running.root_key {
        output::announce("IAM policies are enforced");
        running.unrestricted_notice().iter().for_each(|notice| output::announce(&format!("Note: {notice}")));
        output::announce("\nPaste this into another terminal to use this node with its root key:\n");
        // Do not use `announce`, which would write the secret to the log if logs are JSON.
        output::line(&commands(&root.id, &root.secret.0));
    } else {
        output::announce("\nPaste this into another terminal to point AWS tools at this node:\n");
        output::announce(&commands("any", "any"));
    }
}
