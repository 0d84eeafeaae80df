//! Connects the web console's files to the gateway.

use crate::node_settings::ClientSettings;
use stator_console::{Config, PATH, respond};
use stator_gateway::{Authentication, StaticFiles};
use std::sync::Arc;

/// Returns the handler for the console's files, or `None` if the console is disabled.
pub fn files(clients: &ClientSettings, region: &str) -> Option<StaticFiles> {
    let authentication = match clients.authentication {
        Authentication::Verify => stator_console::Authentication::Key,
        Authentication::Anyone => stator_console::Authentication::None,
    };
    let region = region.to_owned();
    let files: StaticFiles =
        Arc::new(move |head: &http::request::Parts| respond(head, &Config { authentication, region: &region }));
    clients.console.then_some(files)
}

/// Returns the console's URL on the node at `endpoint_url`, or `None` if the console is disabled.
pub fn url(clients: &ClientSettings, endpoint_url: &str) -> Option<String> {
    clients.console.then(|| format!("{endpoint_url}{PATH}"))
}
