//! `stator dev`: one node on one machine, for development.

use super::{serving_runtime, temporary::TemporaryDirectory};
use crate::{
    assembly::{self, NodeSettings, Running},
    error::ServerError,
    logging,
    objects::ObjectStores,
    settings::{DevSettings, data_directory},
    show,
};
use stator_format::CLUSTER_FORMAT;
use stator_gateway::Authentication;
use std::time::Duration;

const THREADS: usize = 2;
/// A developer's disk does not want 64 MB for an empty table.
const SEGMENT_BYTES: u64 = 16 << 20;
/// Who tries a restore does not wait a minute for it.
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(5);

pub fn run(settings: DevSettings) -> Result<(), ServerError> {
    logging::start(&settings.logs, "warn")?;
    let accelerator = settings.accelerator.accelerator.map(|address| ("--accelerator", address));
    for (flag, address) in [Some(("--listen", settings.listen)), accelerator].into_iter().flatten() {
        if !address.ip().is_loopback() {
            return Err(ServerError::Usage(format!(
                "{flag} {address}: `stator dev` serves anybody and therefore listens on loopback only, such as 127.0.0.1; on \
                 other addresses use `stator start`"
            )));
        }
    }
    let temporary = settings.ephemeral.then(|| TemporaryDirectory::make("dev")).transpose()?;
    let data = match &temporary {
        Some(temporary) => temporary.path().to_owned(),
        None => data_directory(settings.data)?,
    };
    let stores = ObjectStores::new(&settings.archive, &data, ARCHIVE_INTERVAL)?;
    let node_settings = NodeSettings {
        data,
        listen: settings.listen,
        advertise: None,
        accelerator: settings.accelerator,
        metrics_listen: None,
        peers: None,
        zone: String::new(),
        stores_nothing: false,
        format: CLUSTER_FORMAT,
        place: settings.place,
        audit: settings.audit,
        memory: settings.memory,
        storage: stator_storage::Settings { segment_bytes: SEGMENT_BYTES, ..Default::default() },
        partitions: None,
        tables_max: None,
        throttling: settings.capacity.throttling.into(),
        stream_quota: settings.capacity.stream_quota,
        ttl_changes: settings.expiry.ttl_changes,
        anti_entropy: Default::default(),
        authentication: Authentication::Anyone,
        root_key: None,
        allowed_origins: settings.browsers.allow_origin,
        allowed_hosts: settings.allow_host,
        localnodes: false,
        tls: None,
        functions: settings.functions.hiding(&stores.secrets),
        stores,
    };
    // The runtime ends before the temporary directory does.
    serving_runtime(THREADS)?.block_on(assembly::run(node_settings, |running| greet(running, settings.ephemeral)))
}

fn greet(running: &Running, is_ephemeral: bool) {
    let place = if is_ephemeral { "no data is kept".to_owned() } else { running.data() };
    show::welcome(&running.url);
    running.accelerator_url.iter().for_each(|url| show::accelerator(url));
    logging::announce(&format!("Ctrl-C stops it; {place}"));
    logging::announce("\nPaste this into another terminal, and every AWS tool there uses it:\n");
    logging::announce(&show::access(&running.endpoint_url, &running.region, "any", "any"));
}
