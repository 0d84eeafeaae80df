//! Arguments of `stator regions`.

use super::anti_entropy;
use clap::Subcommand;
use stator_server::settings::values::{host_and_port, lifetime};
use std::{path::PathBuf, time::Duration};

#[derive(Subcommand, Debug)]
pub enum RegionsCommand {
    /// Create a region secret, which lets one other cluster link to this one
    Secret {
        /// How long the secret is valid, such as 90m, 1h30m or 2d
        #[arg(long, default_value = "24h", value_name = "TIME", value_parser = lifetime)]
        expires: Duration,
        /// Replicate IAM and access keys between the two clusters; `stator regions add` must pass this flag too
        #[arg(long)]
        with_keys: bool,
    },
    /// Link this cluster, in both directions, to another cluster and to all regions linked to it
    Add {
        /// The --peer-listen address of a node in the other cluster, or a load balancer in front of its nodes
        #[arg(value_name = "HOST:PORT", value_parser = host_and_port)]
        address: String,
        /// File containing the output of `stator regions secret` from the other cluster [default:
        /// $STATOR_REGION_SECRET]
        #[arg(long, env = "STATOR_REGION_SECRET_FILE", value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// Replicate IAM and access keys between the two clusters; the secret must have been created with this flag.
        /// Link before you create users: users and groups that have the same name in both are denied everything
        #[arg(long)]
        with_keys: bool,
    },
    /// List the linked regions and check whether each is reachable
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show writes from other regions to a global table that lost to later writes in this region
    Conflicts {
        /// Name of the global table
        table: String,
        /// Keep printing new conflicts
        #[arg(long)]
        follow: bool,
        /// Also show the item of each losing write
        #[arg(long)]
        values: bool,
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
    },
    /// Compare a global table across its regions now, and repair the differences that item versions can resolve
    Verify(anti_entropy::Verify),
    /// List the items that differ between regions and must be resolved manually
    Differences {
        /// Name of the global table
        table: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Resolve differing items by keeping or deleting them in all regions
    Resolve(anti_entropy::Resolve),
    /// Make a strongly consistent global table an ordinary table here, after the loss of both other regions
    ///
    /// The table lacks the writes that had not reached its replica in this region. Refused while a second region
    /// answers.
    Detach {
        /// The table's name
        table: String,
    },
    /// Unlink this cluster and another region, on both sides
    Remove {
        /// Name of the region, as shown by `stator regions list`
        name: String,
    },
}
