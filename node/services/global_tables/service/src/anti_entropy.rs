//! Anti-entropy: compares a global table between its regions and repairs differences (`docs/design/anti-entropy.md`).
//!
//! A *pass* is one complete comparison of a table. One node coordinates it, and sends the same requests to every
//! region, including its own. The answering side keeps no state, so any node of a region can answer, and every request
//! may be repeated.

mod answer;
mod compare;
mod pass;
mod protocol;
mod rate_limit;
mod repair;
mod replicas;

pub(crate) use answer::answer_region;
pub use pass::{Limits, continue_pass};
pub use protocol::{Request, Response};
pub use rate_limit::RateLimit;
pub use repair::resolve;

use stator_cluster::ChangeError;

/// The reason why an anti-entropy pass cannot continue now. The messages are shown to operators.
#[derive(Debug, thiserror::Error)]
pub enum PassError {
    #[error("{0}")]
    NotReady(String),
    #[error("region {region} {reason}")]
    Region { region: String, reason: String },
    #[error(
        "region {0} has not yet replicated its writes to all other regions. Run `stator regions list` in that region"
    )]
    Backlog(String),
    #[error(
        "items are being written too often to be compared or repaired across regions: try again when there are fewer \
         writes"
    )]
    Contended,
    #[error("another node has continued or replaced this anti-entropy pass")]
    Superseded,
    #[error("cannot save the anti-entropy pass in the catalog: {0}")]
    Catalog(#[from] ChangeError),
}
